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


def test_truncated_machine_labels_end_with_a_node_only_if_all_machines_share_that_node():
    assert join_machine_labels(build_vms_on_nodes(*["pve1"] * 12)).endswith(
        "VM 109 (a) and 2 more on pve1"
    )
    assert join_machine_labels(build_vms_on_nodes(*["pve1"] * 11, "pve2")).endswith(
        "VM 109 (a) on pve1 and 2 more"
    )


def test_a_finding_about_machines_on_different_nodes_gives_the_node_of_each_machine():
    text = describe_shared_problem(
        build_vms_on_nodes("pve1", "pve2"), "stopped", ["at 13:55", "at 13:57"]
    )
    assert text == "2 machines stopped: VM 100 (a) on pve1 at 13:55, VM 101 (a) on pve2 at 13:57."
