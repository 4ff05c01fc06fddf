"""Who or what stopped a machine."""

import math

from ..inventory.stops import How, Run, Stop
from ..models import FULL
from ..text.formatting import percent
from ..text.times import write_time

TOLD = {
    How.UNKNOWN: "",
    How.NEVER_RAN: "has never run",
    How.RESTORED: "not started since it was restored",
    How.MEANWHILE: "while a task runs on it, which may start it again",
    How.WITH_NODE: "went down with its node",
    How.ALONE: "nobody stopped it through Proxmox",
}


def write_stop(run: Run, stop: Stop) -> str:
    """Write who or what stopped a machine, "" if that is unknown.

    shutdown by admin@pve, went down with its node; pve1 booted at about 2026-12-17 20:01 UTC
    """
    task, text = stop.task, TOLD.get(stop.how, "")
    if stop.how in (How.BY_TASK, How.IN_BULK) and task:
        bulk = " in a bulk shutdown" if stop.how is How.IN_BULK else ""
        text = f"{'failed ' if task.failed else ''}{task.word} by {task.user}{bulk}"
        if task.word in ("migration", "reboot", "rollback"):  # it was to run again afterwards
            text = f"after its {text}"
    elif task and task.word == "backup":
        text += f"; a backup by {task.user} had shut it down"
    elif stop.how is How.ALONE and not stop.booted:
        text += ": shut down from inside, or its process ended"
    if stop.memory >= FULL:
        full = f"{run.node}'s memory was {percent(stop.memory)} full then"
        text += f"; {full}, so Linux may have killed it"
    if stop.booted == math.inf:
        return f"{text}; {run.node} is offline"
    return f"{text}; {run.node} booted at about {write_time(stop.booted)}" if stop.booted else text
