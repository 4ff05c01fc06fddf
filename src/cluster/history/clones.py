"""Whether a machine may be a clone. A clone task has the ID of its source, not the new one."""

import math

from ...models import Machine
from ...text.period import Span
from ..tasks.log_details import CLONE_TYPES
from ..tasks.logs import fetch_log_details, probe_log_details_lost
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import get_lifetime

MAX_CLONE_LOGS = 100


def fetch_cloned_ids(
    history: TaskHistory, machine: Machine, since: float, until: float = math.inf
) -> set[int | None]:
    """Return the IDs that the clones of other machines of the same type got between two times.

    None stands for an ID that is unknown, because the log lacks it or was not read.
    """
    clones = _list_clones(history, machine, since, until)
    ids = {log.new_vm_id for log in fetch_log_details(history.reader, clones[:MAX_CLONE_LOGS])}
    return ids | {None} if len(clones) > MAX_CLONE_LOGS else ids


def probe_clone_log_lost(history: TaskHistory, machine: Machine, period: Span) -> bool:
    """Whether a request of `fetch_cloned_ids` got no response."""
    clones = _list_clones(history, machine, *period)[:MAX_CLONE_LOGS]
    return any(probe_log_details_lost(history.reader, clone) for clone in clones)


def _list_clones(history: TaskHistory, machine: Machine, since: float, until: float) -> list[Task]:
    return [
        task
        for task in history.list_tasks_active_since(since, CLONE_TYPES)
        if task.start_time <= until and not task.failed
        if task.guest_type == machine.type and task.vm_id != machine.vm_id
    ]


def probe_created_after(history: TaskHistory, machine: Machine, time: float) -> bool:
    """Whether a machine whose ID was used before is known not to have existed yet at a time."""
    lifetime = get_lifetime(history, machine)
    if lifetime.start > time:
        return True
    first = lifetime.first_task
    if (first and first.start_time <= time) or history.complete_since > lifetime.start:
        return False
    return fetch_cloned_ids(history, machine, lifetime.start, time).isdisjoint(
        {machine.vm_id, None}
    )
