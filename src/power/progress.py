"""Read how far a power action has come, and decide what that shows."""

import math
from dataclasses import replace
from typing import NamedTuple, TypedDict

from ..cluster.guests.heartbeat import parse_freeze_age
from ..cluster.guests.machines import build_live_status_endpoint, parse_live_status
from ..cluster.guests.starts import (
    LOCK_ERROR,
    StartEvidence,
    StartResult,
    has_qemu_responded,
    judge_start,
)
from ..cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ..cluster.tasks.task import (
    ALREADY_RUNNING,
    Task,
    build_task_path,
    is_success,
    parse_exit_status,
    parse_start_time,
)
from ..models import Machine
from ..transport.api import Api, wait_for_result
from ..transport.endpoint import Endpoint
from ..transport.failover import choose_url
from ..transport.reader import ClusterReader
from .request import TASK_TYPES_WITH_FOLLOW_UP, PowerRequest, fetch_machine, fetch_power_tasks

LOOKUP_TIMEOUT = 1.0
GUEST_SHUTDOWN_TYPES = ("qmshutdown", "vzshutdown", "qmreboot")  # these end when the guest is off
VM_STOP_TYPES = ("qmstop", "qmshutdown")


class TaskStatus(TypedDict, total=False):
    """The response of nodes/{node}/tasks/{upid}/status."""

    status: str  # running or stopped
    exitstatus: str


class Progress(NamedTuple):
    """What one round of polling has shown.

    Attributes:
        exit_status: That of the action's task. It is "" while the task is running, and None if
            the task's status is unknown.
        qemu_responds: Whether the VM's QEMU answered when `machine` was read.
        other_tasks: The machine's other power tasks, newest first. None if they were not needed,
            or if the request failed.
        freeze_age: The seconds since the VM's last sign of life, if it may be frozen.
    """

    machine: Machine
    exit_status: str | None = None
    qemu_responds: bool = False
    other_tasks: list[Task] | None = None
    freeze_age: int | None = None


class Failure(NamedTuple):
    """A task of the action that has failed."""

    upid: str
    exit_status: str


def fetch_progress(api: Api, request: PowerRequest, previous: Progress) -> Progress:
    """Read the action's task and the machine's status, and its other tasks if they matter.

    For a start, the status is read after the other tasks, because an older status could show the
    process of a start that has failed since. For a stop it is the other way round, because an
    older list could lack the task that is still stopping the machine.
    """
    if request.target_status == "running" and _needs_other_tasks(request, previous):
        progress = previous
    else:
        progress = _fetch_statuses(api, request, previous)
    if not _needs_other_tasks(request, progress):
        return progress
    tasks = fetch_power_tasks(api, progress.machine)
    if tasks is not None:
        tasks = [task for task in tasks if task.upid != request.task]
    if request.target_status == "running":
        progress = _fetch_statuses(api, request, progress)
    return progress._replace(other_tasks=tasks)


def _needs_other_tasks(request: PowerRequest, progress: Progress) -> bool:
    """Whether the action's task has ended without settling the outcome."""
    exit_status = progress.exit_status
    if not exit_status:
        return False
    # A forced stop also ends with OK if another task has shut the guest down first.
    if request.task_type in TASK_TYPES_WITH_FOLLOW_UP or request.action == "stop":
        return True
    if not is_success(exit_status) or exit_status.endswith(ALREADY_RUNNING):
        return True
    may_start_again = progress.machine.managed or request.action == "reboot"
    return may_start_again and progress.machine.status != request.target_status


def _fetch_statuses(api: Api, request: PowerRequest, previous: Progress) -> Progress:
    """Read the machine's status and, until it has ended, that of the action's task."""
    reader = ClusterReader(api)
    machine = previous.machine
    machine_endpoint = build_live_status_endpoint(machine)
    reader.prefetch(machine_endpoint)
    exit_status = previous.exit_status or _fetch_exit_status(reader, request.task)
    if status := reader.fetch_dict(machine_endpoint):
        return Progress(
            parse_live_status(status, machine),
            exit_status,
            has_qemu_responded(status),
            freeze_age=parse_freeze_age(request.first_status, status, api.now),
        )
    # HA may have moved the machine, or another address in PROXMOX_URL may still reach it.
    lookup = api.submit(lambda: fetch_machine(choose_url(api), machine.vm_id))
    located = wait_for_result(lookup, LOOKUP_TIMEOUT)
    node = located.node if isinstance(located, Machine) else machine.node
    return Progress(replace(machine, node=node, status="unknown"), exit_status)


def _fetch_exit_status(reader: ClusterReader, upid: str) -> str | None:
    endpoint: Endpoint[TaskStatus] = Endpoint(f"{build_task_path(upid)}/status", timeout=5.0)
    task = reader.fetch_dict(endpoint)
    if task.get("status") == "stopped":
        return parse_exit_status(task["exitstatus"])
    return "" if task else None


def is_confirmed(request: PowerRequest, progress: Progress) -> bool:
    """Whether the action is complete, given that the machine has the requested status."""
    if not progress.exit_status:
        return False
    if request.target_status == "running":
        evidence = _collect_start_evidence(request, progress)
        return judge_start(progress.machine, evidence) is StartResult.BOOTED
    if request.task_type not in TASK_TYPES_WITH_FOLLOW_UP:
        return True
    # A machine that HA stops is off before HA's task ends, which would make a start wait. The
    # machine is stopped in any case, so a lost task list is no reason to wait.
    tasks = progress.other_tasks or []
    return not any(task.is_running and task.type in STOP_TYPES for task in tasks)


def _collect_start_evidence(request: PowerRequest, progress: Progress) -> StartEvidence:
    since = parse_start_time(request.task)
    starts = [task for task in progress.other_tasks or [] if task.type in START_TYPES]
    if request.action == "reboot":  # an earlier start launched the process that was shut down
        starts = [task for task in starts if task.start_time >= since]
    exit_statuses = [task.status for task in starts if task.is_running or task.end_time >= since]
    only_requests_start = request.task_type in TASK_TYPES_WITH_FOLLOW_UP
    has_failed = not is_success(progress.exit_status or "")
    if not only_requests_start or has_failed:
        exit_statuses.append(progress.exit_status)
    # Only a start task launches a process. After any other failed task, QEMU may be the old one.
    may_be_new_process = not has_failed or request.task_type in START_TYPES
    return StartEvidence(exit_statuses, progress.qemu_responds and may_be_new_process)


def find_failure(request: PowerRequest, progress: Progress) -> Failure | None:
    """Return the action's task if it has failed, or else the task that followed it and failed."""
    if not progress.exit_status:
        return None
    if not is_success(progress.exit_status):
        return Failure(request.task, progress.exit_status)
    tasks = _list_later_tasks(request, progress)
    later = [task for task in tasks if not _was_locked_out_by_start(task, tasks)]
    if later and later[0].status and later[0].failed:
        return Failure(later[0].upid, later[0].status)
    return None


def _was_locked_out_by_start(task: Task, tasks: list[Task]) -> bool:
    """Whether a task did nothing because a start held the lock. That start decides the outcome."""
    return _has_lock_error(task) and any(
        other.type in START_TYPES and other.overlaps(task.end_time, task.end_time)
        for other in tasks
        if not _has_lock_error(other)
    )


def _has_lock_error(task: Task) -> bool:
    return bool(LOCK_ERROR.search(task.status or ""))


def may_still_succeed(request: PowerRequest, progress: Progress, is_reached: bool) -> bool:
    """Whether the action may be completed although one of its tasks has failed."""
    if progress.exit_status and not is_success(progress.exit_status):
        # Another user's forced stop aborts our task at once, but a container takes a few more
        # seconds to stop.
        return any(task.is_running for task in _list_later_tasks(request, progress))
    # HA tries again, unless it has given up or takes a hanging process for a running machine.
    machine = progress.machine
    return machine.managed and machine.ha != "error" and not is_reached


def was_started_again(request: PowerRequest, previous: Progress, progress: Progress) -> bool:
    """Whether a VM has a new process after the task that was to stop it has ended with success.

    The task must have ended in the `previous` round, or the status could be older than its end.
    """
    vm = progress.machine
    uptime = vm.uptime if vm.status == "running" else None  # a backup starts a paused QEMU too
    has_stopped = request.task_type in VM_STOP_TYPES and is_success(previous.exit_status or "")
    return has_stopped and uptime is not None and uptime < (request.before.uptime or 0)


def find_guest_shutdown(request: PowerRequest, progress: Progress) -> Task | None:
    """Return a shutdown or a VM's reboot that ran beside the action's task, and has not failed."""
    since = parse_start_time(request.task)
    running_before = [task for task in request.earlier_tasks if task.is_running]
    upids = {task.upid for task in running_before}
    for task in running_before if progress.other_tasks is None else progress.other_tasks:
        is_concurrent = task.upid in upids or task.overlaps(since, math.inf)
        if task.type in GUEST_SHUTDOWN_TYPES and is_concurrent and not task.failed:
            return task
    return None


def _list_later_tasks(request: PowerRequest, progress: Progress) -> list[Task]:
    """Examples are the start that follows a VM's reboot task, and the tasks that HA runs."""
    since = parse_start_time(request.task)
    return [task for task in progress.other_tasks or [] if task.start_time >= since]
