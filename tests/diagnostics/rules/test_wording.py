"""Test the wording of a finding that affects several machines."""

from src.models import Machine
from src.text.names import describe_shared_problem, join_machine_labels


def build_vms_on_nodes(*nodes):
    return [
        Machine(vm_id=vm_id, name="a", node=node, type="qemu", status="running")
        for vm_id, node in enumerate(nodes, 100)
    ]


def test_joined_machine_labels_mention_each_node_once():
    text = join_machine_labels(build_vms_on_nodes("pve1", "pve2", "pve1"))
    assert text == "VM 100 (a), VM 102 (a) on pve1 and VM 101 (a) on pve2"


def test_more_than_ten_machines_are_counted():
    assert join_machine_labels(build_vms_on_nodes(*["pve1"] * 12)) == "12 machines on pve1"
    spread = build_vms_on_nodes(*["pve1", "pve2"] * 6)
    assert join_machine_labels(spread) == "12 machines on pve1, pve2"


def test_a_finding_about_machines_on_different_nodes_gives_the_node_of_each_machine():
    text = describe_shared_problem(
        build_vms_on_nodes("pve1", "pve2"), "stopped", ["at 13:55", "at 13:57"]
    )
    assert text == "2 machines stopped: VM 100 (a) on pve1 at 13:55, VM 101 (a) on pve2 at 13:57."
