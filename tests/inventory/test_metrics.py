"""Test which nodes cluster/metrics/export is asked to query when a machine waits for its disk."""

import pytest

from tests.support.overrides import set_resource, set_response, set_row, set_vm_disks
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.transcripts import run_scenario

ALL_NODES = "/cluster/metrics/export?history=1"
ONE_NODE = f"{ALL_NODES}&node-list=pve1"
SHARED = set_resource("storage/pve1/local", shared=1)
BEFORE_9_0_8 = set_response(ONE_NODE, None, 400, "Parameter verification failed.")


def write_rate(path, mib_per_second):
    """Make `path` report that VM 112 writes at this rate."""
    counter = {"id": "qemu/112", "metric": "disk_write"}
    rows = [
        counter | {"timestamp": NOW + seconds, "value": seconds * mib_per_second << 20}
        for seconds in (0, 10)
    ]
    return set_response(path, {"data": rows})


def standalone(recorded):
    nodes = recorded["before"]["/nodes"]
    nodes["data"] = [node for node in nodes["data"] if node["node"] == "pve1"]


def list_waiting_vm(monkeypatch, *overrides):
    """List VM 100 while it waits for its disk. The reported rate shows which path was used."""
    scenario = healthy_scenario(
        "",
        "list_machines",
        set_row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=40),
        set_vm_disks("qemu/100", "local"),
        write_rate(ONE_NODE, 111),
        write_rate(ALL_NODES, 333),
        *overrides,
        name="100",
    )
    return run_scenario(scenario, monkeypatch)[0].text


def test_only_the_machines_node_is_queried_if_its_disks_are_local(monkeypatch):
    assert "111.0 MiB/s" in list_waiting_vm(monkeypatch)


@pytest.mark.parametrize(
    "override", [SHARED, standalone, BEFORE_9_0_8], ids=["shared", "standalone", "before 9.0.8"]
)
def test_node_list_is_omitted_if_it_is_too_narrow_or_unsupported(monkeypatch, override):
    assert "333.0 MiB/s" in list_waiting_vm(monkeypatch, override)


def test_the_other_nodes_are_not_queried_after_a_timeout(monkeypatch):
    def hang(recorded):
        recorded["before"][ONE_NODE]["hangs"] = True

    assert "MiB/s" not in list_waiting_vm(monkeypatch, hang)
