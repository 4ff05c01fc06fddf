"""Ranks machines by their resource usage in a period, and finds the idle machines."""

from collections.abc import Collection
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
from .figures import ON_NODE, format_change, format_running_share, format_statistic
from .samples import Metric, UsageSummary

MAX_RANKED_MACHINES = 3
MAX_NAMED_MACHINES = 25  # a longer list has only their IDs
RANKED_METRIC_LABELS = {
    Metric.CORES: "CPU",
    Metric.MEMORY: "memory",
    Metric.DISK: "disk",
    Metric.NETWORK: "network",
}
# A machine with a lower peak is not ranked, because its figures would be shown as 0.
MIN_PEAK_FOR_RANKING = {
    Metric.CORES: 0.05,
    Metric.MEMORY: 1024**2,
    Metric.DISK: 1024,
    Metric.NETWORK: 1024,
}
MAX_OVERSIZED_MACHINES = 5
MIN_UNUSED_MEMORY, MIN_UNUSED_MEMORY_SHARE = 512 * 1024**2, 0.25
MAX_IDLE_CPU_AVERAGE = 0.05
MAX_IDLE_CPU_PEAK = 0.2
MAX_IDLE_CORES = 0.5  # 5% of a large machine is real work
MAX_IDLE_IO_RATE = 200 * 1024  # bytes per second
MIN_IDLE_RUNNING_SHARE = 0.9  # allows for reboots


class MachineUsage(NamedTuple):
    """A machine's usage in a period. `is_complete` is that of RunningTime."""

    machine: Machine
    summary: UsageSummary
    usage: Usage
    is_complete: bool

    @property
    def has_all_peaks(self) -> bool:
        """Whether the guest ran for nearly the whole period, and its peaks are known."""
        has_run = (self.usage.running_share or 0) >= MIN_IDLE_RUNNING_SHARE
        # A paused or frozen VM has a process, and so has RRD data.
        is_active = has_run and not self.machine.trouble
        return is_active and self.is_complete and Metric.CPU in self.exact_peaks

    @property
    def exact_peaks(self) -> dict[Metric, float]:
        statistics = self.summary.statistics if self.summary.has_exact_peaks else {}
        return {metric: statistic.peak for metric, statistic in statistics.items()}


def describe_busiest_machines(measured: list[MachineUsage], machine_count: int) -> list[str]:
    """Name the machines that used the most CPU, memory, disk IO and network in the period."""
    missing = machine_count - sum(bool(item.summary.measured_seconds) for item in measured)
    remark = f" Not counted: {pluralize(missing, 'machine')} without data." if missing else ""
    lines = []
    for metric, resource in RANKED_METRIC_LABELS.items():
        ranked = [item for item in measured if _has_enough_usage_to_rank(item.summary, metric)]
        ranked.sort(key=lambda item: -item.summary.total(item.summary.prefer_on_node(metric)))
        if texts := [_format_ranked_machine(item, metric) for item in ranked[:MAX_RANKED_MACHINES]]:
            lines.append(f"Heaviest {resource} use: {'; '.join(texts)}.{remark}")
    return lines


def _has_enough_usage_to_rank(summary: UsageSummary, metric: Metric) -> bool:
    statistic = summary.statistics.get(metric)
    return statistic is not None and statistic.peak >= MIN_PEAK_FOR_RANKING[metric]


def _format_ranked_machine(item: MachineUsage, metric: Metric) -> str:
    shown = item.summary.prefer_on_node(metric)
    average = item.summary.statistics[shown].average
    place = f" {ON_NODE}" if shown is Metric.MEMORY_ON_NODE else ""
    figures = format_statistic(metric, average, item.exact_peaks.get(shown))
    text = f"{item.machine.short}{place} {figures}"
    return join_present(text, item.usage.running_share != 1 and format_running_share(item.usage))


def describe_unused_memory(measured: list[MachineUsage], scope: str) -> list[str]:
    """Rank the machines by how far their memory peak stayed below their size."""
    sizes = []
    for item in measured:
        total, peak = item.machine.memory_total, item.usage.memory_peak
        # The node's figure leaves out huge pages, so it does not show what a guest never used.
        if total and peak and item.has_all_peaks and not item.usage.memory_is_on_node:
            sizes.append((total - peak, total, item.machine.short))
    texts = [
        f"{name} {format_bytes(total, unused)}"
        for unused, total, name in sorted(sizes, key=lambda size: -size[0])
        if unused >= max(MIN_UNUSED_MEMORY, MIN_UNUSED_MEMORY_SHARE * total)
    ]
    heading = f"Memory never used in this period{scope}, not even at a peak"
    return [f"{heading}: {'; '.join(texts[:MAX_OVERSIZED_MACHINES])}."] if texts else []


def describe_changes(measured: list[MachineUsage]) -> list[str]:
    """Name the machines whose usage has changed lastingly."""
    texts = [
        f"{item.machine.short} {change}"
        for item in measured
        for metric in (Metric.CPU, Metric.MEMORY)
        if (change := format_change(item.usage, metric))
    ]
    return [f"Lasting changes: {join_truncated(texts, '; ')}."] if texts else []


def describe_missing_disk_io(measured: list[MachineUsage], zfs_nodes: Collection[str]) -> list[str]:
    is_affected = any(
        item.machine.type == "lxc" and item.machine.node in zfs_nodes
        for item in measured
        if item.summary.running_seconds and not item.summary.total(Metric.DISK)
    )
    note = "Proxmox records no disk IO for containers on ZFS, so 0 can mean unknown."
    return [note] if is_affected else []


def describe_idle_machines(
    measured: list[MachineUsage], machine_count: int, scope: str
) -> list[str]:
    """Name the machines that were idle or stopped for the whole period.

    `scope` is a remark on when the RRD data ends, if that is before the end of the period.
    """
    idle = [item.machine for item in measured if _is_idle(item)]
    stopped = [
        item.machine for item in measured if item.is_complete and item.usage.running_share == 0
    ]
    unknown_count = machine_count - sum(
        item.is_complete and item.usage.running_share is not None and not item.summary.lacks_maxima
        for item in measured
        if not item.machine.trouble
    )
    lines = []
    if idle:
        lines.append(
            f"Idle throughout{scope}: {format_names_or_ids(idle, MAX_NAMED_MACHINES)}. "
            f"Idle means CPU below {format_percent(MAX_IDLE_CPU_AVERAGE)} on average and "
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
    limits = {
        Metric.CPU: MAX_IDLE_CPU_AVERAGE,
        Metric.CORES: MAX_IDLE_CORES,
        Metric.DISK: MAX_IDLE_IO_RATE,
        Metric.NETWORK: MAX_IDLE_IO_RATE,
    }
    statistics = item.summary.statistics
    is_quiet = all(statistics[m].average < limit for m, limit in limits.items() if m in statistics)
    return item.has_all_peaks and is_quiet and statistics[Metric.CPU].peak < MAX_IDLE_CPU_PEAK
