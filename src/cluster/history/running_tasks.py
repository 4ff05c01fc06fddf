"""Whether a running task explains why a machine is off.

A stopped VM whose QEMU runs only for a backup counts as off only if the backup's log can be read.
"""

import math

from ...models import Machine
from ...text.times import HOUR
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TYPES_LEAVING_MACHINE_RUNNING, TaskHistory
from ..tasks.task_types import Operation
from .boots import fetch_boots

TASK_GRACE_PERIOD = HOUR
MAX_STATUS_AGE = 30  # seconds; /cluster/resources lags by up to 15 s, and a call takes time too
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
    """Whether a machine has a running task, and may be about to start or may just have started.

    A task other than a backup counts for an hour, or for as long as it runs if it can start the
    machine, as a migration can. A backup counts if it has shut the machine down, or if its log
    cannot be read. A start in the last 30 s counts too, because the status can lag.
    """
    if not machine.task:
        return False
    own_tasks = (task for task in history.running if task.vm_id == machine.vm_id)
    has_new_task = any(_probe_in_grace_period(history, task) for task in own_tasks)
    if has_new_task or _has_just_started(history, machine):
        return True
    return probe_task_controls_power(history, machine)


def probe_runs_only_for_backup(history: TaskHistory, machine: Machine) -> bool:
    """Whether a VM's guest is off, although it has a QEMU process.

    vzdump starts a paused QEMU to back up a stopped VM or a template. Stop mode takes a running VM
    through the same state, but then resumes it.
    """
    if not (machine.status == "prelaunch" and machine.lock == "backup" and machine.task):
        return False
    return not (_has_just_started(history, machine) or probe_task_controls_power(history, machine))


def _probe_in_grace_period(history: TaskHistory, task: Task) -> bool:
    """A backup is judged by its log, so it has only a moment in which to log its command."""
    age = history.reader.now - task.start_time
    if task.operation is not Operation.BACKUP:
        return age < TASK_GRACE_PERIOD
    return age < MAX_STATUS_AGE and not fetch_vzdump_logs(history.reader, [task])[task].command


def _has_just_started(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine's status may be older than its start. Resume also boots a paused QEMU."""
    return any(
        task.overlaps(history.reader.now - MAX_STATUS_AGE, math.inf)
        for task in history.list_tasks(machine.vm_id)
        if task.type in TYPES_LEAVING_MACHINE_RUNNING and not task.failed
    )


def probe_task_controls_power(history: TaskHistory, machine: Machine) -> bool:
    """Whether a running task can stop or start a machine."""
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
