"""Fetch the past resource usage of the listed machines."""

from ....cluster.history.runs import fetch_runs
from ....cluster.storage.storages import fetch_zfs_node_names
from ....diagnostics.usage import rankings
from ....diagnostics.usage.analysis import fetch_analysis, fetch_usage
from ....diagnostics.usage.root_disk import build_measurement
from ....diagnostics.usage.running_time import (
    fetch_running_share,
    fetch_stopped_before,
    may_have_been_off,
)
from ....diagnostics.usage.silence import build_silence
from ....diagnostics.usage.table import format_usage_table
from ....text.period import Span
from ..selection import Details, Selection


def fetch_machine_usage(period: Span, selection: Selection) -> Details:
    """Fetch the past usage of the listed machines, and rank the machines by usage.

    Also explain the usage peaks of the nodes that hosted these machines.
    """
    reader = selection.reader
    history = selection.history
    machines = selection.without_templates
    runs = [*fetch_runs(history, machine) for machine in machines]
    hosts = {run.node for run in runs if period.overlap(run.start, run.end)}
    node = selection.filters.whole_node
    nodes = {node} if node else reader.nodes.keys() & hosts.union(m.node for m in machines)
    analysis = fetch_analysis(
        history, period, nodes, selection.all_machines, machines, selection.has_few_machines
    )
    usage_by_path = fetch_usage(reader, period, analysis.machines)
    stopped_ids = fetch_stopped_before(history, machines, period.start)
    times = reader.fetch_time_formatter()

    details = Details(peaks=analysis.peaks, resolution=analysis.resolution)
    measured = []
    tables = []
    for machine in machines:
        if usage := usage_by_path.get(machine.path):
            record = analysis.machines[machine.path]
            summary = record.summary
            usage.running_share = fetch_running_share(
                history, machine, summary, machine.vm_id in stopped_ids
            )
            if usage.running_share is None and usage.coverage and not summary.running_seconds:
                usage.may_have_run = True
            root_disk = record.root_disk
            if root_disk and machine.type == "lxc" and selection.has_few_machines:
                usage.root_disk_first = build_measurement(root_disk.first, times)
                usage.root_disk_last = build_measurement(root_disk.last, times)
            silence = record.silence
            # A container on ZFS never shows disk I/O. Coarse rows can hide a stop before a backup.
            if silence and machine.type == "qemu" and not machine.runs_only_for_backup:
                usage.silence = build_silence(silence, times)
            was_off = may_have_been_off(history, machine, summary)
            if table := format_usage_table(machine, record, period, times, was_off):
                tables.append(table)
            measured.append(rankings.MachineUsage(machine, summary, usage))
            details.update(machine, usage=usage)

    details.usage_tables += [table.text for table in tables]
    details.table_disk_waits += [table.disk_wait for table in tables]
    if len(measured) > 1:
        details.usage += rankings.describe_busiest_machines(measured, len(machines))
    if (where := selection.filters.node) and len(reader.nodes) > 1:
        details.usage.append(f"Rankings and rows cover only the machines that are on {where} now.")
    if selection.has_many_machines:  # a short list has the changes in its rows
        details.usage += rankings.describe_changes(measured)
    details.usage += rankings.describe_missing_disk_io(measured, fetch_zfs_node_names(reader))
    return details
