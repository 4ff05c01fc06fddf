"""Whether a running task explains why a machine is off."""

from ...models import Machine
from ...text.times import HOUR
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .boots import fetch_boots

TASK_GRACE_PERIOD = HOUR
# These can stop or start their machine, however long they take.
POWER_OPERATIONS = (
    Operation.START,
    Operation.SHUTDOWN,
    Operation.STOP,
    Operation.REBOOT,
    Operation.HIBERNATE,
    Operation.CREATE,
    Operation.RESTORE,
    Operation.MIGRATE,
    Operation.ROLLBACK,
)


def probe_excused_by_task(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine has a running task that can stop or start it, or is under an hour old."""
    if not machine.task:
        return False
    if machine.task.since > history.reader.now - TASK_GRACE_PERIOD:
        return True
    return any(
        _probe_controls_power(history, task, machine)
        for task in history.running
        if task.vm_id == machine.vm_id or (not task.id and task.node == machine.node)
    )


def fetch_overdue_startall(history: TaskHistory, node: str) -> Task | None:
    """Return the startall task of a node's boot if it has been running for over an hour.

    That task waits for quorum, and for the starts of earlier machines, without a time limit.
    """
    boots = fetch_boots(history, node)
    task = boots[-1].startup if boots else None
    if task and task.is_running and task.start_time < history.reader.now - TASK_GRACE_PERIOD:
        return task
    return None


def _probe_controls_power(history: TaskHistory, task: Task, machine: Machine) -> bool:
    if task.operation is not Operation.BACKUP:
        return task.operation in POWER_OPERATIONS
    # A backup starts only a guest that it has stopped itself (`exec_backup_task` in VZDump.pm).
    log = fetch_vzdump_logs(history.reader, [task])[task]
    return bool(log.fetch_error) or machine.vm_id in log.stopped_ids
