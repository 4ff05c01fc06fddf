"""Name the containers whose root disks are not yet full enough for a warning.

There is no forecast, because a small disk's harmless swings, as from an update, look like growth.
"""

from collections.abc import Iterator

from ....cluster.history.lifetimes import get_lifetime
from ....cluster.parsing import RrdRow
from ....cluster.tasks.task_lists import TaskHistory
from ....models import FULL, Machine, share
from ....text.formatting import format_bytes, format_percent, join_truncated, pluralize
from ....text.period import Span
from ....text.times import DAY, WEEK
from ....transport.cache import Ttl
from ....transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ....transport.values import parse_rows
from ...usage.root_disk import build_measurement, parse_root_disk
from ..base import Finding, Rule, RuleContext, Severity, Topic

MIN_USAGE_RATIO = 0.8
MAX_CONTAINERS = 5
EXT4_NOTE = "An unprivileged container on ext4 is full at about 94%."


def check_filling_root_disks(context: RuleContext) -> Iterator[Finding]:
    containers = [
        machine
        for machine in context.fetch_machines()
        if machine.type == "lxc" and MIN_USAGE_RATIO <= _get_fullness(machine) < FULL
    ]
    if not containers:
        return
    containers.sort(key=_get_fullness, reverse=True)
    context.reader.prefetch(*map(_build_week_endpoint, containers[:MAX_CONTAINERS]))
    descriptions = [
        f"{container.short} at {_format_usage(_get_fullness(container), container.disk_total)}"
        for container in containers
    ]
    for position, container in enumerate(containers[:MAX_CONTAINERS]):
        descriptions[position] += _explain_past_usage(context.fetch_history(), container)
    text = (
        f"Containers whose root disk is {format_percent(MIN_USAGE_RATIO)} to {format_percent(FULL)}"
        f" full: {join_truncated(descriptions, limit=MAX_CONTAINERS)}. {EXT4_NOTE}"
    )
    yield Finding(Severity.INFO, text)


def _get_fullness(container: Machine) -> float:
    return share(container.disk_used, container.disk_total)


def _format_usage(fullness: float, total: int | None) -> str:
    return f"{format_percent(fullness)} of {format_bytes(total or 0)}"


def _build_week_endpoint(container: Machine) -> Endpoint[list[RrdRow]]:
    path = f"{container.path}/rrddata?timeframe=week"
    return Endpoint(path, NO_GAP, DETAIL_TIMEOUT, Ttl.STORAGE_GROWTH, parse=parse_rows)


def _explain_past_usage(history: TaskHistory, container: Machine) -> str:
    """Give the oldest figure of the week, with a leading space, if that is at least a day old."""
    reader = history.reader
    now = reader.now
    # A task that is missing may have reused the ID, but not during the present run.
    same_since = min(history.complete_since, now - (container.uptime or 0))
    created = max(get_lifetime(history, container).start, same_since)
    rows = reader.peek(_build_week_endpoint(container))
    root_disk = parse_root_disk(rows, Span(now - WEEK, now - DAY), created)
    if not root_disk:
        return ""
    past = build_measurement(root_disk.first, reader.fetch_time_formatter())
    age = pluralize(round((now - past.measured_at) / DAY), "day")
    return f" (was {_format_usage(past.fullness, past.total)} {age} ago)"


RULES = (Rule("containers' root disks", Topic.CLUSTER, check_filling_root_disks),)
