"""Descriptions of who or what stopped a machine."""

import math

from ..inventory.stops import LastRun, StopCause, StopInfo
from ..models import FULL
from ..tasks.task import Operation
from ..text.formatting import format_percent
from ..text.times import TimeFormatter

CAUSE_TEXTS = {
    StopCause.UNKNOWN: "",
    StopCause.NEVER_RAN: "has never run",
    StopCause.RESTORED: "not started since it was restored",
    StopCause.DURING_TASK: "while a task runs on it, which may start it again",
    StopCause.WITH_NODE: "went down with its node",
    StopCause.NO_STOP_TASK: "nobody stopped it through Proxmox",
}
# These stop a machine only as a step, and may be expected to start it again.
RESTARTING_OPERATIONS = (Operation.MIGRATE, Operation.REBOOT, Operation.ROLLBACK)


def describe_stop(run: LastRun, stop: StopInfo, times: TimeFormatter) -> str:
    """Describe who or what stopped a machine, or return "" if that is unknown.

    Example: shutdown by admin@pve.
    """
    task = stop.task
    text = CAUSE_TEXTS.get(stop.cause, "")
    if stop.cause in (StopCause.BY_TASK, StopCause.IN_BULK) and task:
        bulk = " in a bulk shutdown" if stop.cause is StopCause.IN_BULK else ""
        text = f"{'failed ' if task.failed else ''}{task.label} by {task.user}{bulk}"
        if task.operation in RESTARTING_OPERATIONS:
            text = f"after its {text}"
    elif task and task.operation is Operation.BACKUP:
        text += f"; a backup by {task.user} had shut it down"
    elif stop.cause is StopCause.NO_STOP_TASK and not stop.node_boot_time:
        text += ": shut down from inside, or its process ended"
    if stop.node_memory_ratio >= FULL:
        usage = format_percent(stop.node_memory_ratio)
        text += f"; {run.node}'s memory was {usage} full then, so Linux may have killed it"
    if stop.node_boot_time == math.inf:
        text += f"; {run.node} is offline"
    elif stop.node_boot_time:
        text += f"; {run.node} booted at about {times.format(stop.node_boot_time)}"
    return text
