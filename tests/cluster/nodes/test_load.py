"""Test which nodes are queried through cluster/metrics/export when a machine waits for disk I/O."""

import pytest

from tests.support.overrides import set_resource, set_response, set_row, set_vm_disks
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.transcripts import run_scenario

ALL_NODES_PATH = "/cluster/metrics/export?history=1"
ONE_NODE_PATH = f"{ALL_NODES_PATH}&node-list=pve1"
SHARED_STORAGE = set_resource("storage/pve1/local", shared=1)
NODE_LIST_UNSUPPORTED = set_response(ONE_NODE_PATH, None, 400, "Parameter verification failed.")


def set_write_rate(path, mib_per_second):
    """Make the metrics endpoint `path` report that VM 112 writes to its disk at this rate."""
    counter = {"id": "qemu/112", "metric": "disk_write"}
    rows = [
        counter | {"timestamp": NOW + seconds, "value": seconds * mib_per_second << 20}
        for seconds in (0, 10)
    ]
    return set_response(path, {"data": rows})


def keep_only_pve1(recorded):
    nodes = recorded["before"]["/nodes"]
    nodes["data"] = [node for node in nodes["data"] if node["node"] == "pve1"]


def fetch_text_for_vm_waiting_for_io(monkeypatch, *overrides):
    """Return the text of list_machines for VM 100, which is waiting for disk I/O.

    The text shows 111 MiB/s if only pve1 was queried, and 333 MiB/s if all nodes were queried.
    """
    scenario = healthy_scenario(
        "",
        "list_machines",
        set_row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=40),
        set_vm_disks("qemu/100", "local"),
        set_write_rate(ONE_NODE_PATH, 111),
        set_write_rate(ALL_NODES_PATH, 333),
        *overrides,
        name="100",
    )
    return run_scenario(scenario, monkeypatch)[0].text


def test_only_the_machines_node_is_queried_if_its_disks_are_local(monkeypatch):
    assert "111.0 MiB/s" in fetch_text_for_vm_waiting_for_io(monkeypatch)


@pytest.mark.parametrize(
    "override",
    [SHARED_STORAGE, keep_only_pve1, NODE_LIST_UNSUPPORTED],
    ids=["shared", "standalone", "before 9.0.8"],
)
def test_all_nodes_are_queried_if_a_filter_by_node_is_unsuitable_or_unsupported(
    monkeypatch, override
):
    assert "333.0 MiB/s" in fetch_text_for_vm_waiting_for_io(monkeypatch, override)


def test_the_other_nodes_are_not_queried_after_a_timeout(monkeypatch):
    def hang(recorded):
        recorded["before"][ONE_NODE_PATH]["hangs"] = True

    assert "MiB/s" not in fetch_text_for_vm_waiting_for_io(monkeypatch, hang)
