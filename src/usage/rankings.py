"""Ranks machines by their resource usage in a period, and finds the idle machines."""

from collections.abc import Collection, Iterator
from heapq import nlargest
from typing import NamedTuple

from ..models import Machine, Usage
from ..text.formatting import (
    format_bytes,
    format_names_or_ids,
    format_percent,
    format_rate,
    join_present,
    join_truncated,
    pluralize,
)
from .figures import (
    LABELS,
    METRIC_LABELS,
    ON_NODE,
    format_change,
    format_running_share,
    format_statistic,
)
from .samples import Metric, UsageSummary

MAX_RANKED_MACHINES = 3
MAX_NAMED_MACHINES = 25  # a longer list has only their IDs
# A machine with a lower peak is not ranked, because its figures would be shown as 0.
MIN_PEAK_FOR_RANKING = {
    Metric.CORES: 0.05,
    Metric.MEMORY: 1024**2,
    Metric.DISK: 1024,
    Metric.NETWORK: 1024,
}
MAX_OVERSIZED_MACHINES = 5
MIN_UNUSED_MEMORY, MIN_UNUSED_MEMORY_SHARE = 512 * 1024**2, 0.25
MAX_IDLE_CPU_PEAK = 0.2
MAX_IDLE_IO_RATE = 200 * 1024  # bytes per second
MAX_IDLE_AVERAGES = {
    Metric.CPU: 0.05,
    Metric.CORES: 0.5,  # 5% of a large machine is real work
    Metric.DISK: MAX_IDLE_IO_RATE,
    Metric.NETWORK: MAX_IDLE_IO_RATE,
}
MIN_IDLE_RUNNING_SHARE = 0.9  # allows for reboots


class MachineUsage(NamedTuple):
    """A machine's usage in a period.

    Attributes:
        is_complete: Whether the data is complete enough for "throughout" and "never".
    """

    machine: Machine
    summary: UsageSummary
    usage: Usage
    is_complete: bool

    @property
    def has_all_peaks(self) -> bool:
        """Whether the guest ran for nearly the whole period, and its peaks are known."""
        has_run = (self.usage.running_share or 0) >= MIN_IDLE_RUNNING_SHARE
        return has_run and self.is_complete and self.usage.cpu_peak is not None


def describe_busiest_machines(measured: list[MachineUsage], machine_count: int) -> Iterator[str]:
    """Name the machines that used the most CPU, memory, disk IO and network in the period."""
    missing = machine_count - sum(bool(item.summary.measured_seconds) for item in measured)
    remark = f" Not counted: {pluralize(missing, 'machine')} without data." if missing else ""
    for metric in MIN_PEAK_FOR_RANKING:
        ranked = [item for item in measured if _has_enough_usage_to_rank(item.summary, metric)]
        ranked.sort(key=lambda item: -item.summary.total(item.summary.prefer_on_node(metric)))
        if texts := [_format_ranked_machine(item, metric) for item in ranked[:MAX_RANKED_MACHINES]]:
            yield f"Heaviest {LABELS[metric]} use: {'; '.join(texts)}.{remark}"


def _has_enough_usage_to_rank(summary: UsageSummary, metric: Metric) -> bool:
    statistic = summary.statistics.get(metric)
    return statistic is not None and statistic.peak >= MIN_PEAK_FOR_RANKING[metric]


def _format_ranked_machine(item: MachineUsage, metric: Metric) -> str:
    machine, summary, usage, _ = item
    shown = summary.prefer_on_node(metric)
    average, peak, _ = summary.statistics[shown]
    place = f" {ON_NODE}" if shown is Metric.MEMORY_ON_NODE else ""
    figures = format_statistic(metric, average, peak if summary.has_exact_peaks else None)
    share = usage.running_share != 1 and format_running_share(usage)
    return join_present(f"{machine.short}{place} {figures}", share)


def describe_unused_memory(measured: list[MachineUsage], scope: str) -> Iterator[str]:
    """Rank the machines by how far their memory peak stayed below their size."""
    unused_by_text = {}
    for item in measured:
        total, peak = item.machine.memory_total, item.usage.memory_peak
        # The node's figure leaves out huge pages, so it does not show what a guest never used.
        if total and peak and item.has_all_peaks and not item.usage.memory_is_on_node:
            unused = total - peak
            if unused >= max(MIN_UNUSED_MEMORY, MIN_UNUSED_MEMORY_SHARE * total):
                unused_by_text[f"{item.machine.short} {format_bytes(total, unused)}"] = unused
    if texts := nlargest(MAX_OVERSIZED_MACHINES, unused_by_text, key=unused_by_text.__getitem__):
        yield f"Memory never used in this period{scope}, not even at a peak: {'; '.join(texts)}."


def describe_changes(measured: list[MachineUsage]) -> Iterator[str]:
    """Name the machines whose usage has changed lastingly."""
    texts = [
        f"{item.machine.short} {change}"
        for item in measured
        for metric in METRIC_LABELS
        if (change := format_change(item.usage, metric))
    ]
    if texts:
        yield f"Lasting changes: {join_truncated(texts, '; ')}."


def describe_missing_disk_io(
    measured: list[MachineUsage], zfs_nodes: Collection[str]
) -> Iterator[str]:
    if any(
        machine.type == "lxc" and machine.node in zfs_nodes
        for machine, summary, *_ in measured
        if summary.running_seconds and not summary.total(Metric.DISK)
    ):
        yield "Proxmox records no disk IO for containers on ZFS, so 0 can mean unknown."


def describe_idle_machines(
    measured: list[MachineUsage], machine_count: int, scope: str
) -> list[str]:
    """Name the machines that were idle or stopped for the whole period.

    `scope` is a remark on when the RRD data ends, if that is before the end of the period.
    """
    known = [
        item
        for item in measured
        if item.is_complete
        and item.usage.running_share is not None
        and not item.summary.lacks_maxima
    ]
    idle = [item.machine for item in known if _is_idle(item)]
    stopped = [item.machine for item in known if not item.usage.running_share]
    unknown_count = machine_count - len(known)
    lines = []
    if idle:
        lines.append(
            f"Idle throughout{scope}: {format_names_or_ids(idle, MAX_NAMED_MACHINES)}. "
            f"Idle means CPU below {format_percent(MAX_IDLE_AVERAGES[Metric.CPU])} on average and "
            f"{format_percent(MAX_IDLE_CPU_PEAK)} at its peak, and disk and network below "
            f"{format_rate(MAX_IDLE_IO_RATE)} on average."
        )
    elif machine_count > 1 and not unknown_count:
        lines.append("No machine was idle throughout.")
    if stopped and machine_count > 1:
        lines.append(f"Stopped throughout: {format_names_or_ids(stopped, MAX_NAMED_MACHINES)}.")
    if lines and unknown_count:
        machines = pluralize(unknown_count, "machine")
        lines.append(f"Too little is known about {machines} to tell if idle or stopped.")
    return lines


def _is_idle(item: MachineUsage) -> bool:
    statistics = item.summary.statistics
    is_quiet = all(
        statistics[metric].average < limit
        for metric, limit in MAX_IDLE_AVERAGES.items()
        if metric in statistics
    )
    return item.has_all_peaks and is_quiet and statistics[Metric.CPU].peak < MAX_IDLE_CPU_PEAK
