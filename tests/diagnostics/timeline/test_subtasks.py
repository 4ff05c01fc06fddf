"""Test how far a node's clock widens the time in which a subtask can follow its parent."""

import pytest

from src.diagnostics.timeline.entry import Entry
from src.diagnostics.timeline.subtasks import attach_subtasks

OFFSETS = {"pve1": 0, "pve2": 420, "pve3": 0}


@pytest.mark.parametrize(
    ("parent_type", "vm_id", "node", "is_attached"),
    [
        ("vzmigrate", 100, "pve2", True),
        ("vzmigrate", 100, "pve3", False),
        ("bulk-start", None, "pve2", False),
    ],
    ids=["its node leads", "another node leads", "a bulk action"],
)
def test_only_a_machines_own_subtask_gets_the_lead_of_its_node(
    parent_type, vm_id, node, is_attached
):
    parent = Entry(type=parent_type, time=0, end_time=5, node="pve1", vm_id=vm_id, user="root@pam")
    start = Entry(
        type="vzstart",
        time=300,
        end_time=302,
        node=node,
        vm_id=100,
        user="root@pam",
        is_managed=True,
    )
    attach_subtasks([parent, start], OFFSETS)
    assert (start.parent is parent) is is_attached
