"""Test which node a machine is known to have been on."""

import pytest

from tests.support.events import (
    ROOT,
    STARTED_BY_HA_LINE,
    add_task_at,
    forget_tasks_before,
    set_boot_time,
)
from tests.support.scenarios import put_under_ha
from tests.support.tasks import DAY


@pytest.mark.parametrize("has_all_tasks", [True, False])
def test_a_migration_without_a_start_shows_its_target_only_if_no_task_is_missing(
    ask, has_all_tasks
):
    """If pve3 has forgotten the migration's start, HA has since recovered the VM from there."""
    forgotten = [] if has_all_tasks else [forget_tasks_before(-DAY, "pve3")]
    answer = ask(
        put_under_ha("qemu/300", "pve2"),
        add_task_at(-20 * DAY, "startall", user=ROOT, node="pve2", uptime=20),
        add_task_at(-2 * DAY, "qmigrate", 300, seconds=20),
        add_task_at(20, "startall", user=ROOT, node="pve2", uptime=20),
        set_boot_time(0, "pve2"),
        add_task_at(600, "qmstart", 300, ROOT, node="pve2", log=[STARTED_BY_HA_LINE]),
        *forgotten,
        tool="list_machines",
        name="300",
    )
    assert any("Node pve2 booted" in line for line in answer.data["notes"]) is has_all_tasks
