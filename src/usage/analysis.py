"""Analyses the past resource usage of nodes and machines, and what ran during load peaks."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import chain, zip_longest
from typing import NamedTuple

from ..models import Machine
from ..tasks.history import TaskHistory
from ..tasks.task import Task
from ..tasks.task_types import Operation
from ..text.period import Span
from ..transport.reader import ClusterReader
from .peaks import Peak, rank_peaks
from .placement import Placement, list_placements
from .records import MachineRecord, fetch_exact_peaks, fetch_machine_records, fetch_node_records
from .samples import UsageSummary

MAX_EXPLAINED_PEAKS = 3
MAX_EXTRA_MACHINES = 60  # for machines that are only needed to explain peaks

PlacementsByMachine = Mapping[int, list[Placement]]  # by vm_id


class PeakContext(NamedTuple):
    """The machines and tasks that were active on a node during one of its load peaks.

    Attributes:
        loads: The usage of each machine while it was on the node during the peak.
        unchecked: The machines that were on the node, but whose usage was not fetched.
        unlocated: The machines that may have been running on the node. The task history does not
            show where they were.
        tasks: The tasks that were running on the node, sorted by their overlap with the peak.
        has_all_tasks: Whether the node's task history reaches back to the peak.
    """

    peak: Peak
    loads: list[tuple[Machine, UsageSummary]]
    unchecked: list[Machine]
    unlocated: list[Machine]
    tasks: list[Task]
    has_all_tasks: bool


@dataclass(frozen=True)
class UsageAnalysis:
    """The resource usage of nodes and machines during one period.

    A node or machine is omitted if its RRD data could not be fetched.
    """

    nodes: dict[str, UsageSummary]
    machines: dict[int, UsageSummary]
    explained_peaks: list[PeakContext]
    other_peaks: list[Peak]

    @property
    def resolution(self) -> int | None:
        """The duration of the coarsest RRD row in seconds, or None without any data."""
        summaries = [*self.nodes.values(), *self.machines.values()]
        return int(max((summary.step for summary in summaries), default=0)) or None


def fetch_cluster_analysis(
    reader: ClusterReader, period: Span, history: TaskHistory, all_machines: list[Machine]
) -> UsageAnalysis:
    """Return every node's resource usage and load peaks during a period."""
    records = fetch_node_records(reader, period, reader.nodes)
    peaks = rank_peaks(record.peaks for record in records.values())
    contexts, _ = _fetch_peak_contexts(reader, period, history, all_machines, [], peaks)
    by_path = {f"nodes/{node}": record.summary for node, record in records.items()}
    exact = fetch_exact_peaks(reader, period, by_path)
    nodes = {node: exact[f"nodes/{node}"] for node in records}
    return UsageAnalysis(nodes, {}, contexts, peaks[MAX_EXPLAINED_PEAKS:])


def fetch_machine_analysis(
    reader: ClusterReader,
    period: Span,
    history: TaskHistory,
    all_machines: list[Machine],
    selected: list[Machine],
) -> UsageAnalysis:
    """Return the selected machines' usage, and the load peaks of the nodes that hosted them."""
    nodes = {machine.node for machine in selected}
    for placements in _list_placements_by_machine(reader, history, selected).values():
        nodes.update(placement.node for placement in placements if placement.span.overlap(*period))
    node_records = fetch_node_records(reader, period, nodes & reader.nodes.keys())
    peaks = rank_peaks(record.peaks for record in node_records.values())
    contexts, records = _fetch_peak_contexts(reader, period, history, all_machines, selected, peaks)
    measured = [machine for machine in selected if machine.vm_id in records]
    exact = fetch_exact_peaks(reader, period, {m.path: records[m.vm_id].summary for m in measured})
    machines = {machine.vm_id: exact[machine.path] for machine in measured}
    node_summaries = {node: record.summary for node, record in node_records.items()}
    return UsageAnalysis(node_summaries, machines, contexts, peaks[MAX_EXPLAINED_PEAKS:])


def _fetch_peak_contexts(
    reader: ClusterReader,
    period: Span,
    history: TaskHistory,
    all_machines: list[Machine],
    selected: list[Machine],
    ranked_peaks: list[Peak],
) -> tuple[list[PeakContext], dict[int, MachineRecord]]:
    """Find out which machines and tasks were active during the most important load peaks.

    Also return the usage records that were fetched, by vm_id. The records include every `selected`
    machine, so the caller need not fetch them again.
    """
    peaks = sorted(ranked_peaks[:MAX_EXPLAINED_PEAKS], key=lambda peak: peak.span)
    machines = [machine for machine in all_machines if not machine.template] if peaks else selected
    placements = _list_placements_by_machine(reader, history, machines)
    machines_on_node = [
        [m for m in machines if _was_on_node(placements[m.vm_id], peak)] for peak in peaks
    ]
    unlocated = [
        [m for m in machines if _may_have_been_on_node(m, placements[m.vm_id], peak)]
        for peak in peaks
    ]
    extra = _choose_machines_to_explain_peaks(machines_on_node, unlocated, selected)
    records = fetch_machine_records(reader, period, selected, extra, peaks, placements)
    contexts = []
    for index, peak in enumerate(peaks):
        usage = {vm_id: record.during_peaks[index] for vm_id, record in records.items()}
        task_index = history.indexes.get(peak.node)
        has_all_tasks = task_index is not None and task_index.complete_since <= peak.span.start
        context = PeakContext(
            peak,
            loads=[(m, usage[m.vm_id]) for m in machines_on_node[index] if m.vm_id in usage],
            unchecked=[m for m in machines_on_node[index] if m.vm_id not in usage],
            unlocated=[
                m for m in unlocated[index] if not _was_stopped_throughout(usage.get(m.vm_id), peak)
            ],
            tasks=_list_tasks_during_peak(history, placements, peak),
            has_all_tasks=has_all_tasks and not history.is_empty,
        )
        contexts.append(context)
    return contexts, records


def _list_placements_by_machine(
    reader: ClusterReader, history: TaskHistory, machines: Iterable[Machine]
) -> PlacementsByMachine:
    return {m.vm_id: list_placements(m, history, reader.nodes, reader.now) for m in machines}


def _was_on_node(placements: list[Placement], peak: Peak) -> bool:
    return any(
        placement.node == peak.node and placement.span.overlap(*peak.span)
        for placement in placements
    )


def _may_have_been_on_node(machine: Machine, placements: list[Placement], peak: Peak) -> bool:
    """Whether the task history leaves open that a machine was on a node during its load peak."""
    if any(placement.span.overlap(*peak.span) for placement in placements):
        return False
    # A machine leaves a node with a migration task there, unless HA recovers it.
    return machine.managed or peak.node in (
        machine.node,
        *(placement.node for placement in placements),
    )


def _was_stopped_throughout(summary: UsageSummary | None, peak: Peak) -> bool:
    """Whether a machine's RRD data shows that the machine was stopped for the whole peak."""
    if summary is None:
        return False
    return summary.measured_seconds >= peak.span.duration and not summary.running_seconds


def _choose_machines_to_explain_peaks(
    machines_on_node: list[list[Machine]], unlocated: list[list[Machine]], selected: list[Machine]
) -> list[Machine]:
    """Choose the additional machines whose RRD data is needed to explain the load peaks."""
    # Take one machine for each peak in turn, preferring running machines with many cores.
    queues = [
        sorted(group, key=lambda m: (not m.runs, -(m.cpus or 0))) for group in machines_on_node
    ]
    in_turns = filter(None, chain.from_iterable(zip_longest(*queues)))
    selected_ids = {machine.vm_id for machine in selected}
    # Unlocated machines come last: their data can at best show that they were stopped.
    extra = {m.vm_id: m for m in chain(in_turns, *unlocated) if m.vm_id not in selected_ids}
    return list(extra.values())[:MAX_EXTRA_MACHINES]


def _list_tasks_during_peak(
    history: TaskHistory, placements: PlacementsByMachine, peak: Peak
) -> list[Task]:
    """Return the tasks that ran on a node during its load peak, including incoming migrations."""

    def overlap_seconds(task: Task) -> float:
        return peak.span.overlap(task.start_time, task.end_time or math.inf)

    def is_incoming_migration(task: Task) -> bool:
        arrivals = [
            (placement.node, placement.span.start)
            for placement in placements.get(task.vm_id or 0, ())
        ]
        return task.operation is Operation.MIGRATE and (peak.node, task.end_time) in arrivals

    tasks = [
        task for task in history.list_tasks_active_since(peak.span.start) if overlap_seconds(task)
    ]
    tasks = [task for task in tasks if task.node == peak.node or is_incoming_migration(task)]
    tasks = [
        task for task in tasks if task in history.list_tasks(task.id)
    ]  # omit migration subtasks
    return sorted(tasks, key=lambda task: (-overlap_seconds(task), task.upid))
