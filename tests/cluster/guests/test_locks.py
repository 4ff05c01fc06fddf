"""Test which locks are reported as stale."""

import pytest

from src.cluster.guests.machines import fetch_machines_with_tasks
from src.cluster.tasks.task import Task
from src.cluster.tasks.task_lists import TaskHistory
from src.models import Machine
from tests.support.cluster import build_stub_reader
from tests.support.events import START, add_task_at
from tests.support.overrides import set_machine, set_response
from tests.support.scenarios import NOW


@pytest.mark.parametrize("lock", ["backup", "snapshot", "fstrim", "mounted", "suspended"])
def test_backup_and_snapshot_locks_are_stale_if_no_task_is_running(lock: str) -> None:
    machine = Machine(vm_id=200, node="pve1", type="lxc", status="stopped", lock=lock)
    reader = build_stub_reader({"pve1": {}}, {"nodes/pve1/status": {"uptime": 9999}})
    task = Task("UPID:pve1:1", "qmstart", "OK", 1, 2, "pve1", "100", "root@pam")
    (result,) = fetch_machines_with_tasks(reader, [machine], TaskHistory(reader, [task], {}))
    assert result.lock_without_task == (lock in ("backup", "snapshot"))


def test_a_lock_is_not_called_stale_if_the_token_sees_no_tasks() -> None:
    machine = Machine(vm_id=200, node="pve1", type="lxc", status="stopped", lock="backup")
    reader = build_stub_reader({"pve1": {}}, {"nodes/pve1/status": {"uptime": 9999}})
    (result,) = fetch_machines_with_tasks(reader, [machine], TaskHistory(reader, [], {}))
    assert not result.lock_without_task


def test_the_lock_that_a_hibernation_has_just_left_is_not_stale(ask):
    hibernation = add_task_at(NOW - START - 122, "qmsuspend", 100, seconds=120)
    later = {"status": "stopped", "lock": "suspended"}
    status = set_response("/nodes/pve1/qemu/100/status/current", later)
    text = ask(set_machine("qemu/100", lock="suspending"), hibernation, status).text
    assert "vmstate" not in text
    assert "qm unlock" not in text
