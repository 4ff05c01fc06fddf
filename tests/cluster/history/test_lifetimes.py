"""Test what a machine's tasks show about it."""

import math

import pytest

from src.cluster.history.lifetimes import Lifetime
from src.cluster.tasks.task import parse_task


@pytest.mark.parametrize(
    ("task_types", "kind"),
    [
        (["qmstart", "vzdump"], "qemu"),
        (["hastart", "vzstart"], "lxc"),
        (["vzdump"], None),
        (["qmstart", "vzstart"], None),  # the ID was reused, and the deletion is not on record
    ],
)
def test_the_guest_type_is_known_only_if_the_tasks_agree(task_types, kind):
    tasks = [parse_task({"type": task_type, "id": "100"}) for task_type in task_types]
    assert Lifetime(100, 0, math.inf, tasks, {}).kind == kind


@pytest.mark.parametrize(("status", "is_step"), [("OK", False), ("migration problems", True)])
def test_a_stop_within_the_clocks_difference_belongs_only_to_a_failed_migration(status, is_step):
    fields = {"id": "100", "user": "root@pam", "status": "OK"}
    migration = parse_task(
        fields
        | {"type": "qmigrate", "node": "pve1", "starttime": 1000, "endtime": 1010, "status": status}
    )
    stop = parse_task(
        fields | {"type": "qmstop", "node": "pve2", "starttime": 1045, "endtime": 1046}
    )
    lifetime = Lifetime(100, 0, math.inf, [migration, stop], {"pve1": 0, "pve2": 40})
    assert (stop in lifetime.migration_by_step) is is_step
