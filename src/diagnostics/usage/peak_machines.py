"""Selects the machines that were on a node during one of its load peaks, and their loads."""

from collections.abc import Container
from itertools import chain, zip_longest
from typing import NamedTuple

from ...cluster.history.lifetimes import get_lifetime
from ...cluster.history.runs import Run, fetch_runs
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.period import Span
from .peaks import Peak
from .records import MachineQuery, Records
from .samples import Metric, UsageSummary

MAX_EXTRA_MACHINES = 60  # for machines that are only needed to explain peaks
MAX_MACHINES_PER_BRIEF_PEAK = 8  # their maxima take another request each

type Loads = list[tuple[Machine, UsageSummary]]


class PeakMachines(NamedTuple):
    """The machines that were, or may have been, on a node during one of its load peaks.

    Attributes:
        present: The machines that were on the node.
        unlocated: The machines that may have run on the node. The history does not show where.
    """

    peak: Peak
    present: list[Machine]
    unlocated: list[Machine]

    def list_loads(self, records: Records) -> Loads:
        """Return the usage of each present machine while it was on the node, if it was fetched."""
        return [
            (machine, record.during_peaks[self.peak])
            for machine in self.present
            if (record := records.get(machine.path))
        ]


def fetch_peak_machines(history: TaskHistory, machines: list[Machine], peak: Peak) -> PeakMachines:
    """Find the machines of a peak among the existing machines."""
    nodes = history.reader.nodes
    has_all_tasks = history.complete_since <= peak.span.start
    present = []
    unlocated = []
    for machine in machines:
        lifetime = get_lifetime(history, machine)
        # A machine leaves a node with a migration task there, unless HA recovers it.
        candidates = {machine.node, *(task.node for task in lifetime.tasks)}
        if machine.managed:
            candidates.update(nodes)
        if machine.template or lifetime.start >= peak.span.end or peak.node not in candidates:
            continue
        runs = fetch_runs(history, machine)
        hosts = {run.node for run in runs if peak.span.overlap(run.start, run.end)}
        if hosts and peak.node not in hosts:
            continue
        # Without a run on record, the machine was stopped or its start task has been discarded.
        if hosts or len(nodes) == 1 or (has_all_tasks and len(candidates) == 1):
            present.append(machine)
        elif not (has_all_tasks and runs and runs[0].end <= peak.span.start):
            unlocated.append(machine)
    return PeakMachines(peak, present, unlocated)


def fetch_machine_query(
    history: TaskHistory, machine: Machine, span: Span, peaks: list[Peak]
) -> MachineQuery:
    """Return the times for which a machine's RRD data is to be summarised."""
    runs = fetch_runs(history, machine)
    during_peaks = {peak: _clip_peak_to_runs(peak, runs) for peak in peaks}
    return MachineQuery(span, get_lifetime(history, machine).start, during_peaks)


def _clip_peak_to_runs(peak: Peak, runs: list[Run]) -> Span:
    """Return a peak's span. If a machine also ran elsewhere, return its longest run on the node."""
    start, end = peak.span
    runs = [run for run in runs if peak.span.overlap(run.start, run.end)]
    parts = [Span(max(r.start, start), min(r.end, end)) for r in runs if r.node == peak.node]
    if 0 < len(parts) < len(runs):
        return max(parts, key=lambda part: part.duration)
    return peak.span


def choose_machines_to_fetch(groups: list[PeakMachines], known: Container[str]) -> list[Machine]:
    """Choose the additional machines whose RRD data is needed to explain the load peaks.

    `known` has the API paths of the machines whose data is fetched anyway.
    """
    # Take one machine for each peak in turn, preferring running machines with many cores.
    queues = [sorted(group.present, key=lambda m: (not m.runs, -(m.cpus or 0))) for group in groups]
    in_turns = filter(None, chain.from_iterable(zip_longest(*queues)))
    # Unlocated machines come last: their data can at best show that they were stopped.
    candidates = chain(in_turns, *(group.unlocated for group in groups))
    extra = {machine.vm_id: machine for machine in candidates if machine.path not in known}
    return list(extra.values())[:MAX_EXTRA_MACHINES]


def choose_machines_for_maxima(group: PeakMachines, records: Records) -> list[Machine]:
    """Choose the machines whose maxima are needed to explain a peak, by their average load."""
    if not group.peak.is_brief:
        return []
    metric = Metric.CORES if Metric.CPU in group.peak.levels else Metric.DISK
    loads = sorted(group.list_loads(records), key=lambda load: -load[1].total(metric))
    return [machine for machine, _ in loads[:MAX_MACHINES_PER_BRIEF_PEAK]]
