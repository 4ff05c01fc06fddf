"""Wait for the outcome of a power action."""

import time

from ..models import PowerResult
from ..transport.deadlines import POWER_TIMEOUT
from .outcome import build_restart_error, explain_failure, explain_success, explain_unfinished
from .progress import (
    Failure,
    Progress,
    fetch_progress,
    find_failure,
    is_confirmed,
    may_still_succeed,
    was_started_again,
)
from .request import PowerRequest

# A container whose start has failed briefly appears to run, and a new process may be that of HA's
# next attempt. So a failure is reported only once the tasks and the status have settled.
FAILED_TASK_GRACE_SECONDS = 2.0


def wait_for_outcome(request: PowerRequest, start_time: float) -> PowerResult:
    """Poll until the task has ended and the machine is in the requested state.

    Some tasks end before the action is complete: a VM's reboot task ends when the guest is down,
    and an HA task ends when the request is queued. The machine's later tasks are therefore checked
    for failures too.

    `start_time` is the value of time.monotonic() when the action began.
    """
    api = request.reader.api
    progress = Progress(request.before)
    last_failure: Failure | None = None
    was_reached = False  # when `last_failure` was last seen
    unchanged_since = 0.0  # since when both have been the same
    while True:
        previous = progress
        progress = _keep_if_cut_off(request, previous, fetch_progress(api, request, previous))
        machine = progress.machine
        elapsed = time.monotonic() - start_time
        is_reached = request.has_reached_target_status(machine, elapsed)
        if is_reached and is_confirmed(request, progress):
            message = explain_success(api, request, progress, elapsed)
            return request.build_result(machine, message)
        if was_started_again(request, previous, progress):
            raise build_restart_error(request, progress)
        if failure := find_failure(request, progress):
            if (failure, is_reached) != (last_failure, was_reached):
                last_failure, was_reached, unchanged_since = failure, is_reached, elapsed
            may_succeed = may_still_succeed(request, progress, is_reached)
            if _is_final(request, failure, may_succeed, elapsed - unchanged_since, elapsed):
                raise explain_failure(api, request, progress, failure)
        if elapsed > POWER_TIMEOUT:
            return explain_unfinished(api, request, progress, last_failure, POWER_TIMEOUT)
        time.sleep(min(1.0, 0.1 + elapsed / 4))
        if machine.status == "unknown":  # only waiting may move to another node of the cluster
            api = api.with_url(api.route.urls[0])


def _keep_if_cut_off(request: PowerRequest, previous: Progress, latest: Progress) -> Progress:
    """Return the latest progress, unless it lacks the status because the call ran out of time."""
    is_cut_off = (
        latest.machine.status == "unknown" and time.monotonic() >= request.reader.api.deadline
    )
    has_polled = previous.machine is not request.before
    # The previous status is outdated once a task has ended or failed.
    has_ended = latest.exit_status and not previous.exit_status
    has_failed = find_failure(request, latest) and not find_failure(request, previous)
    return previous if is_cut_off and has_polled and not (has_ended or has_failed) else latest


def _is_final(
    request: PowerRequest, failure: Failure, may_succeed: bool, age: float, elapsed: float
) -> bool:
    """Whether to report a failure now. Nothing has changed for `age` seconds."""
    if elapsed > POWER_TIMEOUT:  # an attempt that HA will repeat leaves the action unfinished
        return failure.upid == request.task or not may_succeed
    return age > FAILED_TASK_GRACE_SECONDS and not may_succeed
