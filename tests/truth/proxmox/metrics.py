"""What pvestatd measured of each node, guest and storage, as it reached the RRD files."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import pairwise

from tests.truth.cluster.backups import STORAGE
from tests.truth.cluster.history import ENTRY_NODE, FOREVER, MIB, NODE_CORES, Guest, History, Span
from tests.truth.proxmox.rrd import Segment

NODE_MEMORY, GUEST_MEMORY, DISK_SIZE = 64 * 1024 * MIB, 4096 * MIB, 32 * 1024 * MIB
NODE_OWN_CPU, NODE_OWN_MEMORY = 0.01, 1500 * MIB
IO_WAIT_PER_GUEST, MAX_IO_WAIT = 0.02, 0.09  # too low for a peak
STORAGE_SIZE = 100 * DISK_SIZE
SPACE_PER_BACKUP_TASK = 12 * DISK_SIZE  # an archive is written before the old one is pruned
HEARTBEAT = 120  # RRDtool fills a gap of up to this many seconds with the next values
PVESTATD_DELAY = 15  # seconds from a boot to the first measurement
PRESSURES = ("cpusome", "iosome", "iofull", "memorysome", "memoryfull")

type Values = dict[str, float]


def is_measured(history: History, node: str, time: int) -> bool:
    """Whether the entry node got a node's figures. It answers `rrddata` from its own files."""
    return not history.nodes[node].is_cut_off(time) and all(
        any(up.start + PVESTATD_DELAY <= time < up.end for up in history.nodes[name].uptimes)
        for name in (node, ENTRY_NODE)
    )


def measure_guest(history: History, guest: Guest, time: int) -> Values:
    """Return a guest's figures. Only a guest that has a process has `cpu`."""
    values: Values = {
        "maxcpu": guest.cores,
        "maxmem": GUEST_MEMORY,
        "maxdisk": DISK_SIZE,
        "disk": 0,
    }
    if any(run.has(time) for run in guest.runs):
        cpu = guest.cpu_at(time)
    elif any(process.has(time) for process in guest.backup_processes):
        cpu = 0.0002
    else:
        return values
    values |= {"cpu": cpu, "mem": guest.memory}
    values |= dict.fromkeys(("netin", "netout", "diskread", "diskwrite"), round(cpu * MIB))
    if history.version == 9:
        values |= {f"pressure{name}": 0 for name in (*PRESSURES, "cpufull")}
        values["pressureiosome"] = 100 * cpu
        values |= {"memhost": guest.memory} if guest.kind == "qemu" else {}
    return values


def measure_node(history: History, node: str, time: int) -> Values:
    guests = [g for g in history.guests if any(r.has(time) and r.node == node for r in g.runs)]
    cores = sum(guest.cpu_at(time) * guest.cores for guest in guests)
    memory = NODE_OWN_MEMORY + sum(guest.memory for guest in guests)
    values = {"cpu": min(1, NODE_OWN_CPU + cores / NODE_CORES), "maxcpu": NODE_CORES}
    io_wait = min(0.002 + IO_WAIT_PER_GUEST * len(guests), MAX_IO_WAIT)
    sent = 0 if any(silence.has(time) for silence in history.nodes[node].silences) else 40_000
    values |= {"loadavg": cores, "iowait": io_wait, "netin": 40_000, "netout": sent}
    values |= {"memtotal": NODE_MEMORY, "memused": memory, "swaptotal": 0, "swapused": 0}
    values |= {"roottotal": DISK_SIZE, "rootused": DISK_SIZE // 10}
    if history.version == 9:
        values |= {"memavailable": NODE_MEMORY - memory, "arcsize": 0}
        values |= {f"pressure{name}": 0 for name in PRESSURES}
    return values


def measure_storage(history: History, storage: str, time: int) -> Values:
    tasks = sum(task.type == "vzdump" and task.span.has(time) for task in history.tasks)
    archives = tasks * SPACE_PER_BACKUP_TASK if storage == STORAGE else 0
    return {"total": STORAGE_SIZE, "used": DISK_SIZE + archives}


def list_storage_segments(history: History, node: str, storage: str) -> list[Segment]:
    """Return the measurements in a node's own file. A lost mount leaves no gap in them."""
    uptimes = [Span(up.start + PVESTATD_DELAY, up.end) for up in history.nodes[node].uptimes]
    backups = [task.span for task in history.tasks if task.type == "vzdump"]
    with_backups = replace(history, tasks=[task for task in history.tasks if task.type == "vzdump"])

    def measure(time: int) -> Values:
        is_up = any(uptime.has(time) for uptime in uptimes)
        return measure_storage(with_backups, storage, time) if is_up else {}

    changes = {0, FOREVER, *(time for span in uptimes + backups for time in (span.start, span.end))}
    return _fill_short_gaps(sample(measure, changes))


def list_guest_segments(history: History, vm_id: int) -> list[Segment]:
    """Return the measurements of an ID. All guests that ever had the ID share one file."""
    guests = [guest for guest in history.guests if guest.vm_id == vm_id]

    def measure(time: int) -> Values:
        for guest in guests:
            if guest.life.has(time) and is_measured(history, guest.node_at(time), time):
                return measure_guest(history, guest, time)
        return {}

    return _fill_short_gaps(sample(measure, list_changes(history, guests)))


def list_node_segments(history: History, node: str) -> list[Segment]:
    def measure(time: int) -> Values:
        return measure_node(history, node, time) if is_measured(history, node, time) else {}

    guests = [guest for guest in history.guests if any(run.node == node for run in guest.runs)]
    return _fill_short_gaps(sample(measure, list_changes(history, guests)))


def list_changes(history: History, guests: Iterable[Guest]) -> set[int]:
    """Return all times at which a figure of these guests, or of their nodes, can change."""
    uptimes = [*node.uptimes for node in history.nodes.values()]
    silences = [*node.silences for node in history.nodes.values()]
    disconnections = [*node.disconnections for node in history.nodes.values()]
    spans: list[Span] = [*uptimes, *silences, *disconnections]
    times = {0, FOREVER, *(uptime.start + PVESTATD_DELAY for uptime in uptimes)}
    for guest in guests:
        spans += [guest.life, *guest.runs, *guest.backup_processes, *guest.bursts]
        times |= {guest.frozen_since, *(since for since, _ in guest.placements)}
    return times | {time for span in spans for time in (span.start, span.end)}


def sample(measure: Callable[[int], Values], changes: set[int]) -> list[Segment]:
    """Measure once after each change, and join neighbours that have the same values."""
    segments: list[Segment] = []
    for start, end in pairwise(sorted(changes)):
        values = measure(start)
        if segments and segments[-1].values == values:
            start = segments.pop().start
        segments.append(Segment(start, end, values))
    return segments


def _fill_short_gaps(segments: list[Segment]) -> list[Segment]:
    filled = [
        segment._replace(values=following.values)
        if not segment.values and segment.end - segment.start <= HEARTBEAT
        else segment
        for segment, following in pairwise(segments)
    ]
    return [*filled, segments[-1]]
