"""Where to look for the cause of a stop that has no task: the node's memory and its journal."""

from ....cluster.history.locations import find_node_at
from ....cluster.history.stop_times import StopWindow
from ....cluster.history.stops import Stop, StopCause
from ....cluster.nodes.load import NODE_RRD_DAY, fetch_memory_before
from ....cluster.tasks.task_lists import TaskHistory
from ....models import ProxmoxError, share
from ....text.formatting import format_bytes, format_percent
from ....text.times import MINUTE, TimeFormatter
from ....transport.reader import ClusterReader

HIGH_MEMORY_RATIO = 0.9
MAX_MEMORY_FIGURES = 3  # in one finding
JOURNAL_MARGIN = 5 * MINUTE


def explain_memory_before_stops(history: TaskHistory, stops: list[Stop]) -> str:
    """Give the memory usage of the nodes just before their VMs stopped, where it was high."""
    reader = history.reader
    vm_stops = [
        (stop, _find_node(history, stop))
        for stop, window in _list_unexplained(stops)
        if stop.machine.type == "qemu" and window.is_exact
        if not stop.time_range or stop.cause is StopCause.NO_STOP_TASK  # a backup's range
    ]
    reader.prefetch(NODE_RRD_DAY, nodes={node for _, node in vm_stops})
    sentences = []
    for stop, node in vm_stops:
        memory = fetch_memory_before(reader, node, stop.time)
        ratio = share(memory.total - memory.free, memory.total) if memory else 0
        if memory and ratio >= HIGH_MEMORY_RATIO:
            figure = f"the memory of {node} was {format_percent(ratio)} used"
            if memory.zfs_cache:
                figure += f", including {format_bytes(memory.zfs_cache)} of ZFS cache"
            name = f" of {stop.machine.short}" if len(stops) > 1 else ""
            event = f"the process{name} ended" if stop.time_range else f"the stop{name}"
            sentences.append(f"Just before {event}, {figure}.")
    return " ".join(sentences[:MAX_MEMORY_FIGURES])


def explain_journal_search(history: TaskHistory, stops: list[Stop]) -> str:
    """Give the command that shows the journal around the latest unexplained stop, if there is one.

    With -k, journalctl would show only the current boot, and no messages of QEMU or LXC.
    """
    unexplained = _list_unexplained(stops)
    if not unexplained:
        return ""
    stop, window = max(unexplained, key=lambda pair: pair[0].time)
    reader = history.reader
    node = _find_node(history, stop)
    earliest, latest = stop.time_range or (window.earliest, window.latest)
    since = _explain_journal_time(reader, node, earliest - JOURNAL_MARGIN)
    until = _explain_journal_time(reader, node, latest + JOURNAL_MARGIN)
    process = f"the process of {stop.machine.short}" if len(stops) > 1 else "its process"
    return (
        f"To look for a kill or an exit of {process}, run on {node}: "
        f'journalctl --since "{since}" --until "{until}"'
    )


def _find_node(history: TaskHistory, stop: Stop) -> str:
    """Return the node on which a machine stopped. It may have been migrated since."""
    if stop.run.start_task:
        return stop.run.node
    return find_node_at(history, stop.machine, stop.time) or stop.run.node


def _list_unexplained(stops: list[Stop]) -> list[tuple[Stop, StopWindow]]:
    return [
        (stop, stop.window)
        for stop in stops
        if stop.cause in (StopCause.NO_STOP_TASK, StopCause.UNKNOWN)
        if stop.window and stop.time and not (stop.expired_request or stop.node_boot_time)
    ]


def _explain_journal_time(reader: ClusterReader, node: str, time: float) -> str:
    """journalctl reads a time in its node's zone, which may not be the cluster's."""
    zone = reader.fetch_time_zone()
    if isinstance(zone, ProxmoxError) or node in zone.other_zones:
        return f"{TimeFormatter(reader.now).format_for_command(time)} UTC"
    return reader.fetch_time_formatter().format_for_command(time)
