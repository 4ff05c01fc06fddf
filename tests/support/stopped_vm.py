"""Overrides that stop VM 100 of the healthy cluster."""

from functools import cache

from tests.support.events import ROOT, START, add_task_at, set_boot_time
from tests.support.overrides import set_machine, set_response
from tests.support.periods import list_section
from tests.support.rrd import build_guest_metrics, build_rrd_rows, stopped_episode
from tests.support.scenarios import NOW
from tests.support.tasks import DAY

NO_ONBOOT = set_response("/nodes/pve1/qemu/100/config", {"onboot": 0})
TIMEOUT = "VM quit/powerdown failed - got timeout"
LONG_RUN = (
    set_machine("qemu/100", status="stopped"),
    set_boot_time(-60 * DAY),
    add_task_at(-60 * DAY + 20, "startall", user=ROOT, uptime=20, seconds=60),
    add_task_at(-60 * DAY + 30, "qmstart", 100, ROOT),
)
USAGE = {"cpu": 0.1, "maxcpu": 1, "mem": 1, "maxmem": 2}

# The tests have many stop times, but all need the same 10,000 minutes.
_running_at = cache(build_guest_metrics(USAGE))
_stopped_at = cache(build_guest_metrics(USAGE, [stopped_episode(0)]))


@cache
def set_metrics_until(stop, version=9, machine="qemu/100", timeframes=("day", "week")):
    """Give a machine RRD data that shows it as running until `stop`, and as stopped since."""

    def metrics(moment):
        return _stopped_at(moment) if moment > START + stop else _running_at(moment)

    return [
        set_response(
            f"/nodes/pve1/{machine}/rrddata?timeframe={timeframe}",
            build_rrd_rows(metrics, {"timeframe": timeframe}, NOW, version),
        )
        for timeframe in timeframes
    ]


def list_problems_of_vm(answer):
    return [line for line in list_section(answer, "Problems") if "VM 100" in line]


def remove_tasks(*nodes):
    paths = ["/cluster/tasks", *(f"/nodes/{node}/tasks?source=all" for node in nodes)]
    return [set_response(path, []) for path in paths]
