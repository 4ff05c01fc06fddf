"""Ranks machines by their resource usage in a period."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from ...models import Machine, Usage
from ...text.formatting import (
    join_truncated,
    pluralize,
)
from .figures import (
    LABELS,
    METRIC_LABELS,
    ON_NODE,
    format_change,
    format_silence,
    format_statistic,
)
from .samples import Metric, UsageSummary

MAX_RANKED_MACHINES = 3
MIN_COVERAGE = 0.5  # the share of the period for which a machine needs data to be ranked reliably
# A machine with a lower peak is not ranked, because its figures would be shown as 0.
MIN_PEAK_FOR_RANKING = {
    Metric.CORES: 0.05,
    Metric.MEMORY: 1024**2,
    Metric.DISK: 1024,
    Metric.NETWORK: 1024,
}


class MachineUsage(NamedTuple):
    """A machine's usage in a period."""

    machine: Machine
    summary: UsageSummary
    usage: Usage


def describe_busiest_machines(measured: list[MachineUsage], machine_count: int) -> Iterator[str]:
    """Name the machines that used the most CPU, memory, disk IO and network in the period."""
    for metric, min_peak in MIN_PEAK_FOR_RANKING.items():
        ranked = [
            item
            for item in measured
            if (statistic := item.summary.statistics.get(metric)) and statistic.peak >= min_peak
        ]
        ranked.sort(key=lambda item: -item.summary.total(item.summary.prefer_on_node(metric)))
        if texts := [_format_ranked_machine(item, metric) for item in ranked[:MAX_RANKED_MACHINES]]:
            yield f"Heaviest {LABELS[metric]} use: {'; '.join(texts)}."
    if missing := machine_count - sum(item.usage.coverage > MIN_COVERAGE for item in measured):
        yield f"Not ranked reliably: {pluralize(missing, 'machine')} with little or no data."


def _format_ranked_machine(item: MachineUsage, metric: Metric) -> str:
    machine, summary, _ = item
    shown = summary.prefer_on_node(metric)
    average, peak, _ = summary.statistics[shown]
    place = f" {ON_NODE}" if shown is Metric.MEMORY_ON_NODE else ""
    figures = format_statistic(metric, average, peak if summary.has_exact_peaks else None)
    remark = " while it ran" if summary.state_changes else ""
    return f"{machine.short}{place} {figures}{remark}"


def describe_changes(measured: list[MachineUsage]) -> Iterator[str]:
    """List silences and lasting changes on separate lines, because a long line is cut off."""
    silences = [
        f"{item.machine.short} {silence}"
        for item in measured
        if (silence := format_silence(item.usage))
    ]
    if silences:
        yield f"Silent VMs: {join_truncated(silences, '; ')}."
    changes = [
        f"{item.machine.short} {change}"
        for item in measured
        for metric in METRIC_LABELS
        if (change := format_change(item.usage, metric))
    ]
    if changes:
        yield f"Lasting changes (only CPU and memory are checked): {join_truncated(changes, '; ')}."


def describe_missing_disk_io(
    measured: list[MachineUsage], zfs_nodes: Collection[str]
) -> Iterator[str]:
    if any(
        machine.type == "lxc" and machine.node in zfs_nodes
        for machine, summary, _ in measured
        if summary.running_seconds and not summary.total(Metric.DISK)
    ):
        yield "Proxmox records no disk IO for containers on ZFS, so 0 can mean unknown."
