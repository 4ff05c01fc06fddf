"""Ranks machines by their resource usage in a period, and finds the idle machines."""

from collections.abc import Mapping

from ..models import Machine
from ..text.formatting import format_percent, format_rate, pluralize
from ..text.period import Span
from .figures import format_statistic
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
MAX_IDLE_CPU_AVERAGE = 0.05
MAX_IDLE_CPU_PEAK = 0.2
MAX_IDLE_CORES = 0.5  # 5% of a large machine is real work
MAX_IDLE_IO_RATE = 200 * 1024  # bytes per second
MIN_IDLE_RUNNING_SHARE = 0.9  # allows for reboots
MIN_IDLE_COVERAGE = 0.8  # with less data, a machine may have been busy unnoticed


def describe_busiest_machines(
    machines: list[Machine], summaries: Mapping[int, UsageSummary]
) -> list[str]:
    """Name the machines that used the most CPU, memory, disk IO and network in the period."""
    measured = [(m, summaries[m.vm_id]) for m in machines if m.vm_id in summaries]
    lines = []
    for metric, resource in RANKED_METRIC_LABELS.items():
        ranked = [
            (machine, summary)
            for machine, summary in measured
            if _has_enough_usage_to_rank(summary, metric)
        ]
        ranked.sort(key=lambda pair: -pair[1].total(metric))
        texts = [_format_ranked_machine(*pair, metric) for pair in ranked[:MAX_RANKED_MACHINES]]
        if texts and len(measured) > 1:
            lines.append(f"Heaviest {resource} use: {'; '.join(texts)}.")
    containers = [s for machine, s in measured if machine.type == "lxc" and s.running_seconds]
    if any(not summary.total(Metric.DISK) for summary in containers):
        lines.append("Proxmox records no disk IO for containers on ZFS, so 0 can mean unknown.")
    return lines


def _has_enough_usage_to_rank(summary: UsageSummary, metric: Metric) -> bool:
    statistic = summary.statistics.get(metric)
    return statistic is not None and statistic.peak >= MIN_PEAK_FOR_RANKING[metric]


def _format_ranked_machine(machine: Machine, summary: UsageSummary, metric: Metric) -> str:
    statistic = summary.statistics[metric]
    peak = statistic.peak if summary.has_exact_peaks else None
    text = f"{machine.short} {format_statistic(metric, statistic.average, peak)}"
    if summary.running_seconds < summary.measured_seconds:
        share = summary.running_seconds / summary.measured_seconds
        text += f", ran {format_percent(share)} of the time"
    return text


def describe_idle_machines(
    machines: list[Machine], summaries: Mapping[int, UsageSummary], period: Span
) -> list[str]:
    """Name the machines that were idle or stopped for the whole period."""
    measured = [(m, summaries[m.vm_id]) for m in machines if m.vm_id in summaries]
    covered = [
        (machine, summary) for machine, summary in measured if _can_judge_idleness(summary, period)
    ]
    if not covered:
        return []
    idle = [machine for machine, summary in covered if _is_idle(summary)]
    stopped = [machine for machine, summary in covered if not summary.running_seconds]
    criteria = (
        f"Idle means CPU below {format_percent(MAX_IDLE_CPU_AVERAGE)} on average and "
        f"{format_percent(MAX_IDLE_CPU_PEAK)} at its peak, and disk and network below "
        f"{format_rate(MAX_IDLE_IO_RATE)} on average."
    )
    lines = [f"Idle throughout: {format_names_or_ids(idle) or 'none'}. {criteria}"]
    if unknown_count := len(machines) - len(covered):
        lines[0] += f" For {pluralize(unknown_count, 'machine')}, there is too little data to tell."
    if stopped:
        lines.append(f"Stopped throughout: {format_names_or_ids(stopped)}.")
    return lines


def _can_judge_idleness(summary: UsageSummary, period: Span) -> bool:
    has_peaks = summary.has_exact_peaks or not summary.running_seconds
    return has_peaks and summary.measured_seconds >= MIN_IDLE_COVERAGE * period.duration


def _is_idle(summary: UsageSummary) -> bool:
    limits = {
        Metric.CPU: MAX_IDLE_CPU_AVERAGE,
        Metric.CORES: MAX_IDLE_CORES,
        Metric.DISK: MAX_IDLE_IO_RATE,
        Metric.NETWORK: MAX_IDLE_IO_RATE,
    }
    statistics = summary.statistics
    if summary.running_seconds < MIN_IDLE_RUNNING_SHARE * summary.measured_seconds:
        return False
    is_quiet = all(statistics[m].average < limit for m, limit in limits.items() if m in statistics)
    return is_quiet and statistics[Metric.CPU].peak < MAX_IDLE_CPU_PEAK


def format_names_or_ids(machines: list[Machine]) -> str:
    """List all machines by name, or only by ID if there are more than MAX_NAMED_MACHINES."""
    if len(machines) > MAX_NAMED_MACHINES:
        return f"machines {', '.join(str(machine.vm_id) for machine in machines)}"
    return ", ".join(machine.short for machine in machines)
