"""Wait for the outcome of a power action, and describe it."""

import time
from dataclasses import replace
from typing import TypedDict

from ..cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ..cluster.inventory.guest_agent import fetch_addresses
from ..cluster.inventory.guest_config import build_pending_changes_endpoint, fetch_config
from ..cluster.inventory.machines import build_live_status_endpoint, parse_live_status
from ..cluster.tasks.failure_reasons import fetch_failure_reason, fetch_log_tail
from ..cluster.tasks.task import build_task_path, is_success, parse_exit_status, parse_start_time
from ..cluster.tasks.task_lists import fetch_machine_tasks
from ..diagnostics.explanations.start_failures import (
    NO_MEMORY_ERROR,
    UNCONFIRMED_BOOT,
    compare_with_free_memory,
    describe_full_storages,
    explain_last_start_failure,
    explain_start_error,
)
from ..models import Machine, PowerResult, ProxmoxError
from ..text.formatting import inflect, join_truncated
from ..text.sanitize import quote_proxmox
from ..transport.api import Api, wait_for_result
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.failover import choose_url
from ..transport.reader import ClusterReader
from .advice import (
    advise_after_failure,
    advise_forced_stop,
    advise_on_held_lock,
    describe_pending_outcome,
    describe_status,
)
from .request import (
    TASK_TYPES_WITH_FOLLOW_UP,
    PowerRequest,
    fetch_later_tasks,
    fetch_machine,
    fetch_power_tasks,
)

POWER_TIMEOUT = 45.0  # seconds; MCP clients commonly give up after 60
# A container whose start has failed briefly appears to run, so its status needs time to settle.
FAILED_TASK_GRACE_SECONDS = 2.0


class TaskStatus(TypedDict, total=False):
    """The response of nodes/{node}/tasks/{upid}/status."""

    status: str  # running or stopped
    exitstatus: str


def wait_for_outcome(request: PowerRequest, start_time: float) -> PowerResult:
    """Poll until the task has ended and the machine is in the requested state.

    Some tasks end before the action is complete: a VM's reboot task ends when the guest is down,
    and an HA task ends when the request is queued. The machine's later tasks are therefore checked
    for failures too.

    `start_time` is the value of time.monotonic() when the action began.
    """
    api = request.reader.api
    machine = request.before
    exit_status: str | None = None
    follow_up_error = ""
    task_duration = 0.0
    while True:
        machine, exit_status = _fetch_progress(api, request, machine, exit_status)
        elapsed = time.monotonic() - start_time
        is_reached = request.has_reached_target_status(machine, elapsed)
        if exit_status and is_reached and _probe_complete(api, request, machine, exit_status):
            message = _explain_success(api, request, machine, exit_status, elapsed)
            return request.build_result(machine, message)
        if not exit_status:
            task_duration = elapsed
        elif not is_success(exit_status):
            # Another user's forced stop aborts our task at once, but a container takes a few
            # more seconds to stop.
            later_tasks = fetch_later_tasks(api, machine, request.task)
            is_stopping = any(task.is_running for task in later_tasks)
            has_settled = elapsed > task_duration + FAILED_TASK_GRACE_SECONDS and not is_stopping
            if has_settled or elapsed > POWER_TIMEOUT:
                raise _explain_failure(api, request, machine, exit_status, request.task)
        elif machine.managed or request.action == "reboot":
            later_tasks = fetch_later_tasks(api, machine, request.task)
            if later_tasks and later_tasks[0].failed:
                follow_up = later_tasks[0]
                follow_up_error = str(follow_up.status)
                will_ha_retry = machine.managed and machine.ha != "error" and not is_reached
                if not will_ha_retry:
                    raise _explain_failure(api, request, machine, follow_up_error, follow_up.upid)
        if elapsed > POWER_TIMEOUT:
            return _explain_unfinished(api, request, machine, exit_status, follow_up_error)
        time.sleep(min(1.0, 0.1 + elapsed / 4))
        if machine.status == "unknown":  # only waiting may move to another node of the cluster
            api = api.with_url(api.route.urls[0])


def _probe_complete(api: Api, request: PowerRequest, machine: Machine, exit_status: str) -> bool:
    """Whether the tasks confirm the machine's new status.

    The status "running" only means that a process exists: QEMU may hang while it opens a disk. And
    a machine that HA stops is off before the task ends, which would make a start wait.
    """
    has_follow_up = request.task.split(":")[5] in TASK_TYPES_WITH_FOLLOW_UP
    is_stop = request.target_status == "stopped"
    if not has_follow_up and (is_stop or is_success(exit_status)):
        return True
    reader = ClusterReader(api)
    since = parse_start_time(request.task)
    tasks = [t for t in fetch_machine_tasks(reader, machine) if t.is_running or t.end_time >= since]
    if is_stop:
        return not any(task.is_running and task.type in STOP_TYPES for task in tasks)
    if starts := [task for task in tasks if task.type in START_TYPES]:
        return any(task.succeeded for task in starts)
    # A token without Sys.Audit does not see the start that root runs on its behalf.
    return is_success(exit_status) and not reader.timeouts


def _fetch_progress(
    api: Api, request: PowerRequest, machine: Machine, exit_status: str | None
) -> tuple[Machine, str | None]:
    """Return the machine's live state and the task's exit status.

    The exit status is "" while the task is running, and None if the task's status is unknown.
    """
    reader = ClusterReader(api)
    task_endpoint: Endpoint[TaskStatus] = Endpoint(
        f"{build_task_path(request.task)}/status", timeout=5.0
    )
    machine_endpoint = build_live_status_endpoint(machine)
    reader.prefetch(task_endpoint, machine_endpoint)
    task = reader.fetch_dict(task_endpoint)
    live_status = reader.fetch_dict(machine_endpoint)
    if task.get("status") == "stopped":
        exit_status = parse_exit_status(str(task["exitstatus"]))
    elif not exit_status:
        exit_status = "" if task else None
    if live_status:
        return parse_live_status(live_status, machine), exit_status
    # HA may have moved the machine, or another address in PROXMOX_URL may still reach it.
    lookup = api.submit(lambda: fetch_machine(choose_url(api), machine.vm_id))
    located = wait_for_result(lookup, 1.0)
    node = located.node if isinstance(located, Machine) else machine.node
    return replace(machine, node=node, status="unknown"), exit_status


def _explain_success(
    api: Api, request: PowerRequest, after: Machine, exit_status: str, elapsed: float
) -> str:
    """Return the message that reports a successful power action."""
    state = f"{after.label} is {after.status}"
    # After a failed task or a forced stop, something else may have brought about this state.
    if is_success(exit_status) and not (request.was_in_progress or request.was_interrupted):
        duration = f"the {request.action} took {max(1, round(elapsed))} s"
        state += ": it was forced off" if request.action == "stop" else f": {duration}"
    sentences = [f"{state}."]
    if after.status == "running":
        addresses = fetch_addresses(ClusterReader(api), [after], timeout=0.5)[after.vm_id]
        if addresses and isinstance(addresses, tuple):
            label = inflect(addresses, "IP address", "IP addresses")
            sentences.append(f"{label}: {join_truncated(addresses)}.")
        sentences += _explain_start_effects(api, request)
    if exit_status != "OK":
        reason = fetch_failure_reason(
            ClusterReader(api), build_task_path(request.task), exit_status
        )
        sentences.append(f"{quote_proxmox(reason)}.")
    return " ".join(sentences)


def _explain_unfinished(
    api: Api, request: PowerRequest, after: Machine, exit_status: str | None, follow_up_error: str
) -> PowerResult:
    """Return the result of an action that has not finished within POWER_TIMEOUT.

    Raises ProxmoxError if the machine's node is not responding.
    """
    if after.status == "unknown":
        raise ProxmoxError(
            f"Proxmox accepted the {request}, but the outcome is unknown: {after.node} is not "
            "reporting the machine's status",
            "Call list_infrastructure to see what is wrong.",
            lost=True,
        )
    is_unconfirmed = exit_status is None or (exit_status and after.status == request.target_status)
    progress = "is not confirmed" if is_unconfirmed else "has not finished"
    message = f"The {request} {progress} after {POWER_TIMEOUT:.0f} s. {describe_status(after)}"
    detail = follow_up_error
    if exit_status == "":
        # A VM's shutdown task fails only after 60 s, but logs at once if the agent is not running.
        detail = fetch_log_tail(ClusterReader(api, DETAIL_TIMEOUT), build_task_path(request.task))
    if detail:
        message += f" {quote_proxmox(detail)}."
    outlook = describe_pending_outcome(request, after, exit_status)
    return request.build_result(after, f"{message} {outlook}", finished=False)


def _explain_failure(
    api: Api, request: PowerRequest, after: Machine, exit_status: str, upid: str
) -> ProxmoxError:
    """Return the error for a failed task, with the reason from its log and the next step."""
    reader = ClusterReader(api)
    reason = fetch_failure_reason(reader, build_task_path(upid), exit_status)
    sentences = [f"The {request} failed. {quote_proxmox(reason)}."]
    if request.target_status == "running":
        if ":hastart:" in upid:  # the HA task does not log why the start failed
            explanation = explain_last_start_failure(reader, after)
        else:
            explanation = explain_start_error(reader, after, request.before.node, reason)
        has_memory_figures = NO_MEMORY_ERROR in reason + explanation
        sentences += [explanation, *_explain_start_effects(api, request, has_memory_figures)]
    status = describe_status(after)
    if "can't lock" in exit_status:
        advice = advise_on_held_lock(request, fetch_power_tasks(api, after))
    elif "start:" in upid and after.status == "running":
        status = UNCONFIRMED_BOOT
        advice = f"If the guest hangs, {advise_forced_stop(request)}"
    else:
        advice = advise_after_failure(request, after, exit_status)
    return ProxmoxError(" ".join(filter(None, sentences)), f"{status} {advice}")


def _explain_start_effects(
    api: Api, request: PowerRequest, has_memory_figures: bool = False
) -> list[str]:
    """Return notes on a start or reboot: applied configuration changes and resource shortages."""
    machine = request.before
    reader = request.reader
    notes = []
    # The outcome does not show whether the changes were applied: a start can fail afterwards, and
    # a hibernated VM resumes with its old configuration.
    endpoint = build_pending_changes_endpoint(machine)
    changes = reader.fetch_list(endpoint)
    if changes and isinstance(remaining := ClusterReader(api).fetch(endpoint), list):
        verdict = "Changes still pending" if remaining else "Changes applied"
        notes.append(f"{verdict}: {join_truncated(remaining or changes)}.")
    if request.action == "start":
        config = fetch_config(reader, machine)
        storages = config.storages if config else ()
        resources = reader.fetch_list(RESOURCES)
        is_short, memory = compare_with_free_memory(machine, resources)
        if is_short and not has_memory_figures:
            notes.append(memory)
        notes += describe_full_storages(machine, storages, resources)
    return notes
