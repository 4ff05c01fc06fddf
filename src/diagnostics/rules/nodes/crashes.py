"""Report the nodes that booted without a prior shutdown on record."""

from collections import defaultdict
from collections.abc import Iterator

from ....cluster.history.boots import (
    Boot,
    fetch_boots,
)
from ....cluster.history.lifetimes import existed_at
from ....cluster.history.locations import find_likely_node_at
from ....cluster.tasks.task_lists import TaskHistory
from ....text.formatting import (
    format_command_advice,
    join_truncated,
)
from ....text.times import DAY, WEEK
from ....transport.endpoints import HA_STATUS
from ....transport.reader import ClusterReader
from ...explanations.stops import UNCLEAN_BOOT
from ..base import Finding, RuleContext, Severity, Topic, format_occasions

MIN_RECURRING_CRASHES = 3
RECURRING_CRASH_PERIOD = 90 * DAY  # up to the latest crash, so that the finding lasts
MAX_RECURRING_CRASH_AGE = 30 * DAY  # of the latest one


def check_crashes(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes that appear to have crashed in the last week, or that keep crashing."""
    reader = context.reader
    history = context.fetch_history()
    crashes_by_severity: dict[Severity, dict[str, list[Boot]]] = defaultdict(dict)
    for node in sorted(context.node_names):
        crashes = _select_crashes(fetch_boots(history, node), reader.now)
        if any(_probe_relevant(context, crash) for crash in crashes):
            crashes_by_severity[_choose_crash_severity(crashes, reader.now)][node] = crashes
    for severity, crashes_by_node in crashes_by_severity.items():
        nodes = list(crashes_by_node)
        text = _explain_crashes(history, crashes_by_node)
        times = [boot.time for crashes in crashes_by_node.values() for boot in crashes]
        if any(len(crashes) >= MIN_RECURRING_CRASHES for crashes in crashes_by_node.values()):
            text += _explain_crash_dates(reader, times)
        if severity is not Severity.INFO:
            if len(nodes) > 1 and _probe_ha_in_use(reader):
                text += " HA also resets nodes that lose quorum."
            is_last_boot = all(
                crashes == fetch_boots(history, node)[-1:]
                for node, crashes in crashes_by_node.items()
            )
            command = "journalctl -b -1 -e" if is_last_boot else "journalctl --list-boots"
            text += f" {format_command_advice(nodes, command)}"
        yield Finding(severity, text, times=times)


def _select_crashes(boots: list[Boot], now: float) -> list[Boot]:
    """Return a node's recurring crashes, or else those of the last week."""
    crashes = [boot for boot in boots if boot.is_crash]
    series = [crash for crash in crashes if crash.time > crashes[-1].time - RECURRING_CRASH_PERIOD]
    if len(series) >= MIN_RECURRING_CRASHES and series[-1].time > now - MAX_RECURRING_CRASH_AGE:
        return series
    return [crash for crash in crashes if crash.time > now - WEEK]


def _choose_crash_severity(crashes: list[Boot], now: float) -> Severity:
    age = now - crashes[-1].time
    if len(crashes) == 1:
        return Severity.WARNING if age < DAY else Severity.INFO
    return Severity.WARNING if age < WEEK else Severity.NOTICE


def _explain_crash_dates(reader: ClusterReader, times: list[float]) -> str:
    """List the dates, with a leading space, unless the first and last time show them all."""
    dates = sorted(set(map(reader.fetch_time_formatter().format_date, times)), reverse=True)
    return f" Dates: {join_truncated(dates)}." if len(dates) > 2 else ""


def _probe_relevant(context: RuleContext, crash: Boot) -> bool:
    """Whether the call is about a crashed node, or about a machine that was probably on it."""
    history = context.fetch_history()
    return context.topic >= Topic.NODE or any(
        find_likely_node_at(history, machine, crash.time) == crash.node
        and existed_at(history, machine, crash.time)
        for machine in context.fetch_machines()
    )


def _explain_crashes(history: TaskHistory, crashes_by_node: dict[str, list[Boot]]) -> str:
    occasions = {
        node: _explain_occasions(history, crashes) for node, crashes in crashes_by_node.items()
    }
    if len(occasions) == 1:
        ((node, when),) = occasions.items()
        return f"Node {node} booted {when} {UNCLEAN_BOOT}."
    boot_times = join_truncated(f"{node} {when}" for node, when in occasions.items())
    return f"{len(occasions)} nodes booted {UNCLEAN_BOOT}: {boot_times}."


def _explain_occasions(history: TaskHistory, crashes: list[Boot]) -> str:
    """Say when a node booted after crashes, and how often. A bulk shutdown can hide another."""
    node = crashes[0].node
    moments = [boot.time for boot in crashes]
    times = history.reader.fetch_time_formatter()
    if any(
        b.may_hide_crash for b in fetch_boots(history, node) if moments[0] < b.time < moments[-1]
    ):
        is_recurring = len(crashes) >= MIN_RECURRING_CRASHES
        count = f"{len(crashes)} or more times" if is_recurring else "repeatedly"
        return f"{count} {times.format_when(*moments)}"
    return format_occasions(moments, times, min(moments) < history.find_start_of_record([node]))


def _probe_ha_in_use(reader: ClusterReader) -> bool:
    return any(row.get("type") == "service" for row in reader.fetch_list(HA_STATUS))
