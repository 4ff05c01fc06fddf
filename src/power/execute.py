"""Start, stop, shut down or reboot one machine, and report the outcome.

The steps are: fetch the machine's state, refuse an action that cannot work, send one POST, and
wait for the result.
"""

import re
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import replace

from ..cluster.guests.machines import parse_live_status
from ..cluster.guests.saved_memory import has_failed_resume
from ..cluster.guests.starts import (
    StartEvidence,
    StartResult,
    has_qemu_responded,
    judge_start,
    list_starts_of_process,
)
from ..cluster.tasks.task import Task
from ..cluster.tasks.task_lists import fetch_machine_tasks
from ..diagnostics.explanations.start_failures import UNCONFIRMED_BOOT
from ..models import HIBERNATION_LOCK, Action, Machine, PowerResult, ProxmoxError
from ..text.formatting import join_present
from ..transport.api import Api
from ..transport.deadlines import CALL_TIMEOUT, REBOOT_CHECK_TIMEOUT
from ..transport.endpoints import RESOURCES
from ..transport.errors import NotProxmoxError
from ..transport.failover import choose_url
from ..transport.permissions import POWER_PRIVILEGE
from ..transport.reader import ClusterReader, send_by_deadline
from .advice import advise_checking_later
from .audit import UNEXPECTED_ERROR, PowerActionAudit
from .hibernation import format_leftover_warning, refuse_if_memory_lacks_lock
from .next_start import refuse_if_start_would_fail
from .overlap import PowerCall
from .preflight import (
    describe_open_checks,
    refuse_if_busy,
    refuse_if_ha_is_stopping,
    refuse_if_impossible,
)
from .request import (
    ACTION_BY_TASK_TYPE,
    TASK_TYPES_WITH_FOLLOW_UP,
    PowerRequest,
    fetch_live_status,
    fetch_machine,
    fetch_power_tasks,
    format_action,
)
from .timeouts import fetch_timeout
from .wait import wait_for_outcome

TIMEOUT_CHOICE_SECONDS = 3.0  # for the requests that choose the time that a guest gets
MAX_AGE_OF_LIVE_STATE = 1.0  # seconds; after slower checks, it is read again before the POST
FOLLOW_UP_WINDOW = 30  # seconds within which Proxmox continues after a task with a follow-up
MIN_SECONDS_FOR_POST = 10.0  # with less time left, the response could be cut off
# The node, the process and its start, the time, and then the task's type, ID and user.
UPID = re.compile(r"UPID:[\w.-]{1,63}(:\w{1,16}){2}:[\dA-Fa-f]{1,16}(:[^:\s/]{0,200}){2,4}")
# `fork_worker` in pve-common lets the task run, and only then adds it to the node's task list. No
# other step after that point can fail the request. Its errors name the list or the list's lock.
TASK_LIST_ERROR = re.compile(r"/var/log/pve/tasks/(active|\.active\.lock)")
# Any other error about this folder concerns the task's log, which is created before the task runs.
TASK_LOG_FOLDER = "/var/log/pve/tasks/"
# The shell in the web interface is a task too, so it does not open then.
TASK_LOG_ADVICE = (
    "Node {node} cannot write its task logs. Log in to it over SSH or at its console, and run "
    "df -h /var/log and dmesg."
)
# Before Proxmox VE 8.3, an error's message is only in the reason phrase, which a proxy may replace.
REPLACED_REASONS = ("", "Internal Server Error")


def execute_power_action(
    api: Api, node: str, vm_id: int, action: Action, cancelled: Callable[[], bool] | None
) -> PowerResult:
    """Carry out the action, and wait for its outcome. The call ends after CALL_TIMEOUT.

    Nothing is sent once `cancelled` returns True. Raises ProxmoxError if the action is refused or
    fails, or if its outcome is unknown.
    """
    start_time = time.monotonic()
    api = api.for_power_action(start_time + CALL_TIMEOUT)
    call = PowerCall(api.settings.urls, vm_id, action)
    audit = PowerActionAudit(action, vm_id, node)
    try:
        request = _prepare_request(api, node, vm_id, call, cancelled)
        if request.must_be_sent:
            audit.write("sending request")
            request.task = _post_action(request)
            audit.write("in progress", request.task)
            result = _wait_for_sent_action(request, start_time)
        elif request.was_in_progress:
            audit.write("in progress", request.task)
            result = _wait_for_joined_action(request, start_time)
        else:
            result = request.build_result(request.before, _explain_no_op(request))
    except BaseException as error:
        call.close()
        call.outcome.set_exception(error)
        audit.close(
            f"error: {error.cause}" if isinstance(error, ProxmoxError) else UNEXPECTED_ERROR
        )
        raise
    call.close()
    call.outcome.set_result(result)
    audit.close(result.message)
    return result


def _prepare_request(
    api: Api, node: str, vm_id: int, call: PowerCall, cancelled: Callable[[], bool] | None
) -> PowerRequest:
    """Decide whether to send the action, to join one that is in progress, or to do nothing.

    Raises ProxmoxError if the action is refused.
    """
    try:
        api = choose_url(api)
        machine = fetch_machine(api, vm_id, node)
        request = PowerRequest(call.action, machine, ClusterReader(api))
        call.join(request)
        if not request.was_in_progress:
            _run_checks(request)
            if request.must_be_sent and cancelled and cancelled():
                raise ProxmoxError(f"The {request} was cancelled")
            if request.must_be_sent and api.deadline - time.monotonic() < MIN_SECONDS_FOR_POST:
                raise ProxmoxError(f"Proxmox answered the checks before the {request} too slowly")
            call.admit(request)
        return request
    except ProxmoxError as error:
        cause = f"{error.cause} Nothing was sent"
        advice = error.advice or advise_checking_later(vm_id)
        raise _reword(error, cause, advice, lost=False) from None


def _reword(error: ProxmoxError, cause: str, advice: str, lost: bool) -> ProxmoxError:
    """Return an error with another message, but with the same facts from Proxmox."""
    return ProxmoxError(
        cause, advice, error.status, lost, error.privilege, error.detail, error.task
    )


def _run_checks(request: PowerRequest) -> None:
    """Complete the request. Raises ProxmoxError if the action cannot work."""
    _check_live_state(request)
    checked_at = time.monotonic()
    if request.must_be_sent:
        refuse_if_impossible(request)
        _check_configuration(request)
    if request.must_be_sent and time.monotonic() - checked_at > MAX_AGE_OF_LIVE_STATE:
        checked_state = _get_checked_state(request)
        _check_live_state(request)  # somebody else may have begun an action meanwhile
        if request.must_be_sent and _get_checked_state(request) != checked_state:
            refuse_if_impossible(request)


def _get_checked_state(request: PowerRequest) -> tuple[object, ...]:
    """Return what `refuse_if_impossible` decides by."""
    machine = request.before
    return machine.status, machine.lock, machine.ha, request.earlier_tasks


def _check_live_state(request: PowerRequest) -> None:
    """Update the request with the machine's live state, and with any task for the same action.

    Raises ProxmoxError if a conflicting action is in progress.
    """
    api = request.reader.api
    status = fetch_live_status(api, request.before)
    machine = parse_live_status(status, request.before)
    request.before = machine
    request.first_status = status
    if request.must_be_sent and request.target_status == "running":
        # The action changes both responses, so request them now.
        request.reader.prefetch(request.pending_changes_endpoint, RESOURCES)
    # A backup runs its own shutdown and start tasks, which look like a user's.
    if machine.lock != "backup":
        tasks = fetch_machine_tasks(ClusterReader(api), machine)
        if tasks is not None:
            request.earlier_tasks, request.has_read_tasks = tasks, True
    if task := _find_active_task(machine, request.earlier_tasks, api.now):
        if ACTION_BY_TASK_TYPE[task.type] == request.action:
            request.task = task.upid
            request.was_in_progress = True
        else:
            refuse_if_busy(request, ACTION_BY_TASK_TYPE[task.type])
    if not request.was_in_progress:
        refuse_if_ha_is_stopping(request)


def _check_configuration(request: PowerRequest) -> None:
    """Choose the request's timeout. Raises ProxmoxError if a start would fail or do harm."""
    api = request.reader.api
    timeout = api.submit(fetch_timeout, _open_brief_reader(api, TIMEOUT_CHOICE_SECONDS), request)
    reboot_reader = _open_brief_reader(api, REBOOT_CHECK_TIMEOUT)  # the next wait counts too
    refuse_if_memory_lacks_lock(request)
    if request.action == "reboot":
        refuse_if_start_would_fail(reboot_reader, request)
    request.timeout = timeout.result()


def _open_brief_reader(api: Api, seconds: float) -> ClusterReader:
    """Return a reader whose requests share one limit, without a grace for late ones."""
    return ClusterReader(api.with_deadline(min(api.deadline, time.monotonic() + seconds)))


def _wait_for_sent_action(request: PowerRequest, start_time: float) -> PowerResult:
    """Wait for the action. Its result or error ends with what the checks had to leave open."""
    note = describe_open_checks(request)
    try:
        result = wait_for_outcome(request, start_time)
    except ProxmoxError as error:
        advice = join_present(error.advice, note, separator=" ")
        raise _reword(error, error.cause, advice, error.lost) from None
    return replace(result, message=join_present(result.message, note, separator=" "))


def _wait_for_joined_action(request: PowerRequest, start_time: float) -> PowerResult:
    """Wait for an action that was already in progress. Its result or error gets a note."""
    note = f"A {format_action(request.action)} was already in progress, so this call sent nothing."
    try:
        if request.joined_outcome:
            result = _wait_for_other_call(request, request.joined_outcome)
        else:
            result = wait_for_outcome(request, start_time)
    except ProxmoxError as error:
        raise _reword(error, f"{note} {error.cause}", error.advice, error.lost) from None
    return replace(result, message=f"{note} {result.message}")


def _wait_for_other_call(request: PowerRequest, outcome: Future[PowerResult]) -> PowerResult:
    """Return the result of the call that sent the action. That call may have a later deadline."""
    try:
        return outcome.result(request.reader.api.deadline - time.monotonic())
    except TimeoutError:
        message = f"The {request} has not finished. {advise_checking_later(request.before.vm_id)}"
        result = request.build_result(request.before, message, finished=False)
        return replace(result, status="unknown")


def _find_active_task(machine: Machine, tasks: list[Task], now: float) -> Task | None:
    """Return the task of the power action that is in progress on the machine, if any.

    The task itself may already have ended. For example, a VM's reboot task ends before the VM
    starts again. A lost task list does not hold up an action: the machine's lock in Proxmox
    keeps two tasks apart.
    """
    tasks = [task for task in tasks if task.type in ACTION_BY_TASK_TYPE]
    if not tasks:
        return None
    if running := [task for task in tasks if task.is_running]:
        return running[0]
    latest = tasks[0]
    if latest.status != "OK" or latest.type not in TASK_TYPES_WITH_FOLLOW_UP:
        return None
    is_recent = abs(now - latest.end_time) < FOLLOW_UP_WINDOW
    should_run = latest.type != "hastop"
    return latest if is_recent and machine.runs != should_run else None


def _explain_no_op(request: PowerRequest) -> str:
    machine = request.before
    message = f"{machine.label} is already {machine.status}. Nothing was sent."
    if machine.status == "stopped":
        if machine.ha in ("started", "migrate", "relocate"):
            message += " HA may start the machine again: Datacenter > HA says that it should run."
        if machine.lock == "backup":
            message += " A backup is in progress and may start the machine again."
        return message
    api = request.reader.api
    tasks = fetch_power_tasks(api, machine)
    starts = list_starts_of_process(tasks or [], machine, api.now)
    qemu_responded = has_qemu_responded(request.first_status)
    evidence = StartEvidence([task.status for task in starts], qemu_responded)
    result = judge_start(machine, evidence)
    if result is StartResult.FAILED:
        message = f"The last start of {machine.label} failed. {UNCONFIRMED_BOOT} Nothing was sent."
    if result is StartResult.UNCONFIRMED and tasks is None:
        message += " Whether it has booted is not confirmed: its tasks could not be read."
    if machine.lock == HIBERNATION_LOCK and has_failed_resume(request.earlier_tasks):
        message += f" {format_leftover_warning(machine)}"
    return message


def _post_action(request: PowerRequest) -> str:
    """POST the action once, to the URL at which it was checked, and return the task's UPID."""
    api = request.reader.api
    machine = request.before
    path = f"{machine.path}/status/{request.action}"
    try:
        if request.action == "stop" and not machine.managed:
            return _post_forced_stop(api, path)
        if request.timeout:
            return _post(api, path, timeout=request.timeout)
        return _post(api, path)
    except ProxmoxError as error:
        raise _build_post_error(request, error) from None


def _build_post_error(request: PowerRequest, error: ProxmoxError) -> ProxmoxError:
    """Say whether a POST that failed was refused, or may still be carried out."""
    machine = request.before
    if error.status == 403 and not error.lost and error.privilege != POWER_PRIVILEGE:
        return _reword(
            error,
            f"The {request} was denied with HTTP 403",
            f"Check that the token has {POWER_PRIVILEGE} on /vms/{machine.vm_id}, and that no "
            "proxy or firewall blocks POST requests.",
            lost=False,
        )
    advice = f'Call list_machines(name="{machine.vm_id}") before you try again.'
    if error.lost:
        event = f"The response to the {request} was lost"
        if isinstance(error, NotProxmoxError):
            advice += f" {error.advice}"
    elif TASK_LIST_ERROR.search(error.detail):
        event = f"The task for the {request} began but was not recorded"
        if "No space left" in error.detail:
            advice = f"{TASK_LOG_ADVICE.format(node=machine.node)} {advice}"
    elif error.status == 500 and error.detail in REPLACED_REASONS:
        event = f"The {request} got an error without a reason"
    else:
        cause = f"Proxmox did not carry out the {request}. {error.cause}"
        advice = error.advice or advise_checking_later(machine.vm_id)
        if TASK_LOG_FOLDER in error.detail:
            advice = TASK_LOG_ADVICE.format(node=machine.node)
        return _reword(error, cause, advice, lost=False)
    cause = f"{event}, so the outcome is unknown: Proxmox may still carry it out. {error.cause}"
    return _reword(error, cause, advice, lost=True)


def _post_forced_stop(api: Api, path: str) -> str:
    """POST a forced stop that also aborts any shutdown task holding the machine's lock."""
    try:
        return _post(api, path, **{"overrule-shutdown": 1})
    except ProxmoxError as error:
        # Before Proxmox VE 8.2, the parameter is rejected with HTTP 400 and nothing is done.
        if error.status != 400 or error.lost:
            raise
        return _post(api, path)


def _post(api: Api, path: str, **params: int) -> str:
    upid = str(send_by_deadline(api, lambda: api.post(path, **params)))
    if not (UPID.fullmatch(upid) and upid.isprintable()):  # it goes into paths and the audit log
        raise ProxmoxError(f"The response from {api.url} names no task", lost=True)
    return upid
