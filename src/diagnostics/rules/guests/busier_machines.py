"""Point out the busiest machines whose CPU usage has risen in the last month.

The absence of this observation promises nothing, so a failed or late request is no gap. A machine
is missed if it is locked or under 25% now, has under seven earlier full days, or now runs under 60%
of the day. The overview of a period omits this check.
"""

from collections.abc import Iterator

from ....cluster.history.lifetimes import get_lifetime
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import format_percent
from ....text.times import DAY
from ....transport.cache import Ttl
from ....transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...usage.cpu_rises import CpuRise, DailyCpu, find_last_cpu_rise, parse_daily_cpu
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait

MIN_CPU_RATIO = 0.25
MAX_MACHINES = 3
FORMER_MACHINE_CAVEAT = (
    " Some older tasks are missing, so the earlier figure may be that of a former machine with "
    "this ID."
)


def check_busier_machines(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    # A backup counts as a VM's own work, so a locked machine may not be busy itself.
    busy = [m for m in context.fetch_machines() if (m.cpu or 0) >= MIN_CPU_RATIO and not m.lock]
    busy.sort(key=lambda machine: -(machine.cpu or 0))
    deadline = reader.elapsed + DETAIL_TIMEOUT
    # One at a time, because the node that we connect to serves all RRD data with its three workers.
    for machine in busy[:MAX_MACHINES]:
        timeout = deadline - reader.elapsed
        if timeout <= 0 or reader.is_out_of_time:
            return
        days = reader.peek(_build_endpoint(machine), timeout=timeout) or []
        history = context.fetch_history()
        if rise := find_last_cpu_rise(_select_own_days(history, machine, days)):
            yield Finding(Severity.INFO, _explain_rise(history, machine, rise))


def _build_endpoint(machine: Machine) -> Endpoint[list[DailyCpu]]:
    path = f"{machine.path}/rrddata?timeframe=month"
    return Endpoint(path, NO_GAP, DETAIL_TIMEOUT, Ttl.DAILY_CPU, parse=parse_daily_cpu)


def _select_own_days(
    history: TaskHistory, machine: Machine, days: list[DailyCpu]
) -> list[DailyCpu]:
    """Return the days of this machine's lifetime, or none unless the latest day is a full one."""
    if not days or not days[-1].is_full or abs(history.reader.now - days[-1].span.end) >= DAY:
        return []
    created = get_lifetime(history, machine).start
    return [day for day in days if day.span.start >= created]


def _explain_rise(history: TaskHistory, machine: Machine, rise: CpuRise) -> str:
    times = history.reader.fetch_time_formatter()
    # A new machine inherits the RRD data of its ID. Only the tasks or the uptime rule that out.
    known_since = min(history.complete_since, times.now - (machine.uptime or 0))
    caveat = FORMER_MACHINE_CAVEAT if known_since > rise.last_calm_day else ""
    return (
        f"{machine.label} has become busier: it has used {format_percent(rise.since)} of its CPUs "
        f"on average since about {times.format_date(rise.time)}, and {format_percent(rise.before)} "
        f"before.{caveat} For its usage and events by day, use list_machines with its name and "
        "since=30d."
    )


RULES = (
    Rule(
        "changes in CPU usage",
        Topic.CLUSTER,
        check_busier_machines,
        trait=Trait.OBSERVES_PAST,
    ),
)
