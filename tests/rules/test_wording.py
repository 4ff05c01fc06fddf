"""Test the phrases for several machines that share a finding."""

from src.models import Machine
from src.rules.wording import describe_with_details, join_machine_labels


def vms(*nodes):
    return [
        Machine(vm_id=vm_id, name="a", node=node, type="qemu", status="running")
        for vm_id, node in enumerate(nodes, 100)
    ]


def test_each_node_is_named_once():
    text = join_machine_labels(vms("pve1", "pve2", "pve1"))
    assert text == "VM 100 (a), VM 102 (a) on pve1 and VM 101 (a) on pve2"


def test_machines_that_are_only_counted_get_a_node_only_if_all_share_it():
    assert join_machine_labels(vms(*["pve1"] * 12)).endswith("VM 109 (a) and 2 more on pve1")
    assert join_machine_labels(vms(*["pve1"] * 11, "pve2")).endswith(
        "VM 109 (a) on pve1 and 2 more"
    )


def test_itemized_machines_on_different_nodes_each_name_their_node():
    text = describe_with_details(vms("pve1", "pve2"), "stopped", ["at 13:55", "at 13:57"])
    assert text == "2 machines stopped: VM 100 (a) on pve1 at 13:55, VM 101 (a) on pve2 at 13:57."
