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
