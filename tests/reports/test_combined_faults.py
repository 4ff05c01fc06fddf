"""Test the lists when a request hangs while something else is wrong."""

import pytest

from src.cluster.nodes.nodes import probe_hung
from src.transport.endpoints import NODE_STATUS, NODES
from src.transport.reader import ClusterReader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at
from tests.support.faults import PVE3_OFFLINE, STANDALONE, delay_response
from tests.support.outcomes import Outcome
from tests.support.overrides import ensure_response, set_response, set_row
from tests.support.scenarios import healthy_recording

HA_STATUS = "/cluster/ha/status/current"


def hang_with_a_backup(node):
    paths = ("status", "lxc", "qemu", "disks/zfs", "tasks?source=all")

    def hang_log(recorded):
        for path, response in recorded["before"].items():
            if path.startswith(f"/nodes/{node}/tasks/"):
                response["hangs"] = True

    return [
        set_row("/nodes", "node", node, status="online"),
        add_task_at(0, "vzdump", node=node, status=None),
        hang_log,
        *(delay_response(f"/nodes/{node}/{path}", 60) for path in paths),
    ]


def test_nodes_that_hang_during_backups_do_not_cost_a_lookup_its_details(ask):
    hung = [*hang_with_a_backup(node) for node in ("pve2", "pve3")]
    answer = ask(*hung, tool="list_machines", name="100")
    assert answer.data["machines"][0]["snapshots"] == 0
    assert "used up its time" not in answer.text


def test_they_do_not_cost_a_lookup_the_finding_on_its_node(ask):
    hung = [*hang_with_a_backup(node) for node in ("pve2", "pve3")]
    assert "CRITICAL: Node pve2 is" in ask(*hung, tool="list_machines", name="300").text


def test_a_probe_that_was_not_sent_has_not_passed(monkeypatch):
    cluster = ChangingCluster(healthy_recording())
    cluster.start(monkeypatch)
    cluster.clock.sleep(1)
    reader = ClusterReader(new_client().api, timeout=0)
    reader.fetch(NODES)
    cluster.clock.sleep(5)
    assert probe_hung(reader, "pve2", NODE_STATUS.path)
    assert not cluster.requests_to("/nodes/pve2/status")


def test_a_lack_of_quorum_is_reported_without_the_clusters_status(ask):
    no_quorum = set_row(HA_STATUS, "type", "quorum", quorate=0)
    text = ask(no_quorum, PVE3_OFFLINE, delay_response("/cluster/status", 60)).text
    assert "CRITICAL: The cluster has NO QUORUM" in text
    assert "cut off" not in text


def list_only_pve1(recorded):
    for path in ("/nodes", "/cluster/resources"):
        rows = ensure_response(recorded, path)["data"]
        rows[:] = [row for row in rows if row["node"] == "pve1" or "vmid" in row]


START = {"tool": "start_machine", "vm_id": 300, "node": "pve2", "expect": Outcome.ERROR}


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines"}, START], ids=str)
@pytest.mark.parametrize(
    ("ha_status", "is_advised"),
    [
        (delay_response(HA_STATUS, 60), False),
        (set_response(HA_STATUS, [{"type": "quorum", "quorate": 1}]), True),
    ],
    ids=["corosync may be down", "a standalone host"],
)
def test_nobody_is_told_to_move_files_while_the_quorum_is_unknown(ask, ha_status, is_advised, call):
    text = ask(STANDALONE, list_only_pve1, ha_status, **call).text
    assert ("no longer in the cluster" in text) is is_advised
