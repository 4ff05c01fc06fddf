"""Test which locks are reported as stale."""

import pytest

from src.inventory.machines import add_tasks
from src.models import Machine
from src.tasks.history import History
from src.tasks.task import Task
from tests.support.cluster import stub_view


@pytest.mark.parametrize("lock", ["backup", "snapshot", "fstrim", "mounted", "suspended"])
def test_a_lock_is_stale_only_if_it_needs_a_task_and_none_is_running(lock: str) -> None:
    machine = Machine(vm_id=200, node="pve1", type="lxc", status="stopped", lock=lock)
    view = stub_view({"pve1": {}}, {"nodes/pve1/status": {"uptime": 9999}})
    task = Task("UPID:pve1:1", "qmstart", "OK", 1, 2, "pve1", "100", "root@pam")
    add_tasks(view, [machine], History([task]))
    assert machine.lock_without_task == (lock in ("backup", "snapshot"))
    add_tasks(view, [machine], History([]))  # the token may lack permission to see tasks
    assert not machine.lock_without_task
