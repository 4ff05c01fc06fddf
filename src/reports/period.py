"""Support for the `since` and `until` arguments of list_infrastructure and list_machines."""

import math
from collections.abc import Collection
from typing import Any

from ..cluster.ceph.ceph import fetch_ceph_nodes
from ..cluster.ceph.storages import fetch_ceph_storages
from ..cluster.history.clones import probe_created_after
from ..cluster.nodes.apt_history import APT_GAP_LABEL
from ..cluster.tasks.task_lists import TaskHistory
from ..diagnostics.explanations.packages import explain_apt_runs_of_period
from ..diagnostics.rules.base import record_errors_as_unchecked
from ..diagnostics.timeline.build import Timeline, fetch_timeline
from ..diagnostics.timeline.scope import split_lifetimes
from ..diagnostics.usage.samples import is_too_coarse
from ..models import Machine, Period
from ..text.formatting import MAX_NAMES, format_duration
from ..text.period import Span, parse_period
from ..text.times import MINUTE, TimeFormatter
from ..transport.api import Api
from ..transport.deadlines import LIST_TIMEOUT, LONGER_LIST_TIMEOUT
from ..transport.endpoint import Endpoint
from ..transport.endpoints import VERSION
from ..transport.failover import open_reader, select_nodes
from ..transport.reader import ClusterReader
from .sections import Section

MAX_PERIOD_EVENTS = 25  # keeps the timeline of a busy week below 6,000 characters
PEAKS = "Peaks"
PERIOD_ACTIVITY = "Activity in this period"
HIDDEN_TASKS_NOTE = (
    "Consoles, shells and Proxmox's successful daily update of the package lists are not shown."
)
NO_TASK_NOTE = "Package upgrades and most configuration changes leave no task."


def open_list_reader(
    api: Api,
    endpoints: Collection[Endpoint[Any]],
    since: str | None,
    until: str | None,
    only_node: str | None = None,
    timeout: float = LIST_TIMEOUT,
) -> tuple[ClusterReader, Span | None]:
    """Open a ClusterReader, parse the period if there is one, and then prefetch `endpoints`.

    A period extends the timeout. Raises ProxmoxError if the period is invalid.
    """
    if not (since or until):
        return open_reader(api, timeout, endpoints, only_node), None
    reader = open_reader(api, LONGER_LIST_TIMEOUT, [VERSION])
    period = parse_period(since, until, reader.now, reader.fetch_time_formatter().zone)
    reader.throttle.shares_rrd_queue = True
    reader.prefetch(*endpoints, nodes=select_nodes(reader.online, only_node))
    return reader, period


def _record_missing_history(reader: ClusterReader) -> None:
    """Keep a period without events from suggesting that Ceph was healthy throughout."""
    if fetch_ceph_storages(reader) and fetch_ceph_nodes(reader):
        reader.gaps.add("Ceph's past health", "not available")


def fetch_period_timeline(
    history: TaskHistory,
    machines: list[Machine],
    period: Span,
    vm_ids: Collection[int] | None = None,
    node: str | None = None,
) -> Timeline:
    """Return the timeline of a period, whose notes begin with APT's runs.

    If the period has no events, a note says so.
    """
    reader = history.reader
    nodes = [node] if node else _list_nodes_since(history, machines, vm_ids, period.start)
    apt_worker = reader.api.submit(_explain_apt_runs, reader, nodes, period)
    _record_missing_history(reader)
    timeline = fetch_timeline(
        history,
        machines,
        *period,
        vm_ids=vm_ids,
        node=node,
        limit=MAX_PERIOD_EVENTS,
        is_period=True,
    )
    apt_runs = apt_worker.result()
    if timeline.events:
        return timeline._replace(notes=apt_runs + timeline.notes)
    caveat = ", apart from any successful backups" if timeline.may_omit_backups else ""
    notes = []
    if vm_ids and len(vm_ids) <= MAX_NAMES:
        notes = [
            note
            for vm_id in vm_ids
            if (note := _explain_reused_id(history, machines, vm_id, period, caveat))
        ]
    if not vm_ids or len(notes) < len(vm_ids):
        notes.insert(0, _describe_empty_period(timeline.is_complete, bool(apt_runs), caveat))
    return timeline._replace(notes=apt_runs + notes + timeline.notes)


def _list_nodes_since(
    history: TaskHistory, machines: list[Machine], vm_ids: Collection[int] | None, start: float
) -> Collection[str]:
    """Return the nodes of some machines and of their tasks since a time, or else all nodes."""
    if vm_ids is None:
        return history.reader.nodes
    node_by_id = {machine.vm_id: machine.node for machine in machines}
    nodes = {node_by_id[vm_id] for vm_id in vm_ids if vm_id in node_by_id}
    for vm_id in vm_ids:
        _, lifetimes = split_lifetimes(history, vm_id, exists=vm_id in node_by_id)
        tasks = [*lifetime.tasks for lifetime in lifetimes]
        nodes.update(task.node for task in tasks if task.overlaps(start, math.inf))
    return sorted(nodes & history.reader.nodes.keys())


def _explain_apt_runs(reader: ClusterReader, nodes: Collection[str], period: Span) -> list[str]:
    with record_errors_as_unchecked(reader, APT_GAP_LABEL):
        return explain_apt_runs_of_period(reader, nodes, period)
    return []


def _describe_empty_period(is_complete: bool, has_apt_runs: bool, caveat: str) -> str:
    if not is_complete:
        subject = "What else" if has_apt_runs else "What"
        return f"{subject} happened in this period is unknown, because tasks may be missing."
    subject = "No other events" if has_apt_runs else "No events"
    return f"{subject} are on record for this period{caveat}. {HIDDEN_TASKS_NOTE} {NO_TASK_NOTE}"


def _explain_reused_id(
    history: TaskHistory, machines: list[Machine], vm_id: int, period: Span, caveat: str
) -> str:
    """Say where to find the period's events of earlier machines with the ID, if there are any."""
    machine = next((machine for machine in machines if machine.vm_id == vm_id), None)
    earlier, _ = split_lifetimes(history, vm_id, exists=machine is not None)
    nodes = {task.node for lifetime in earlier for task in lifetime.tasks if task.overlaps(*period)}
    if not nodes:
        return ""
    subject = machine.short if machine else f"The last machine with ID {vm_id}"
    if machine and probe_created_after(history, machine, period.end):
        state = "did not exist yet in this period."
    else:
        state = f"has no events on record in this period{caveat}. {HIDDEN_TASKS_NOTE}"
    return (
        f"{subject} {state} For the events of an earlier machine with that ID, call "
        f"list_machines with node {' or '.join(sorted(nodes))} and the same period."
    )


def build_period_and_section(
    span: Span, resolution: int | None, times: TimeFormatter
) -> tuple[Period, Section]:
    """Give the time range and the resolution of usage data, as a model and as a section."""
    since, until = map(int, span)
    covered = f"{times.format_span(since, until)} ({format_duration(until - since)})"
    lines = [f"This answer covers {covered}. Problems and statuses are current."]
    if resolution:
        step = format_duration(resolution)
        line = f"Usage has a resolution of {step}."
        if is_too_coarse(span, resolution):
            line += " Its figures are those of whole rows, including time outside the period."
        elif resolution > MINUTE:
            line += f" Times, and the edges of the period, can be off by up to {step}."
        lines.append(line)
    period = Period(
        since=since,
        since_time=times.format(since),
        until=until,
        until_time=times.format_with_day(until),
        resolution=resolution,
    )
    return period, Section("Period", lines)
