"""Summarise the file systems, snapshots and storages when list_machines shows many machines.

The summary covers all matching machines, even if the size limit removes some from the table.
"""

from collections import defaultdict

from ..models import FULL, FileSystem, Machine
from ..text.formatting import format_names_or_ids, format_percent, join_truncated, pluralize
from ..text.sanitize import quote

MIN_LISTED_FILE_SYSTEMS = 5  # more are listed if more are nearly full


def summarize_machine_details(machines: list[Machine]) -> list[str]:
    """Name the fullest file systems, the oldest snapshots, and the machines on each storage."""
    return [
        *_describe_file_systems(machines),
        *_describe_snapshots(machines),
        *_describe_storages(machines),
    ]


def _describe_file_systems(machines: list[Machine]) -> list[str]:
    running = [machine for machine in machines if machine.runs]
    known = [(machine, disk) for machine in running if (disk := find_fullest_file_system(machine))]
    known.sort(key=lambda item: -item[1].fullness)
    count = max(MIN_LISTED_FILE_SYSTEMS, sum(disk.fullness >= FULL for _, disk in known))
    fullest = ", ".join(
        f"{machine.short} {quote(disk.mountpoint)} {format_percent(disk.fullness)}"
        for machine, disk in known[:count]
    )
    lines = [f"Fullest guest file systems: {fullest}."] if fullest else []
    return lines + _describe_machines_without_data(
        "File system usage is", len(running) - len(known), "running "
    )


def find_fullest_file_system(machine: Machine) -> FileSystem | None:
    """Return the fullest known file system. Of a container, only the root disk is known."""
    if machine.fullest_disk or not (machine.disk_used and machine.disk_total):
        return machine.fullest_disk
    return FileSystem("/", machine.disk_used, machine.disk_total)


def _describe_snapshots(machines: list[Machine]) -> list[str]:
    owners = [machine for machine in machines if machine.oldest_snapshot]
    owners.sort(key=lambda machine: machine.oldest_snapshot or 0)
    oldest = join_truncated(f"{m.short} from {m.oldest_snapshot_time}" for m in owners)
    unknown_count = sum(machine.snapshots is None for machine in machines)
    lines = _describe_machines_without_data("Snapshots are", unknown_count)
    if oldest:
        return [f"Oldest snapshots: {oldest}.", *lines]
    return lines or ["No listed machine has a snapshot."]


def _describe_storages(machines: list[Machine]) -> list[str]:
    machines_by_storage: dict[str, list[Machine]] = defaultdict(list)
    for machine in machines:
        for storage in machine.storages:
            machines_by_storage[storage].append(machine)
    lines = [
        f"Disks on storage {quote(storage)}: {format_names_or_ids(users)}."
        for storage, users in sorted(machines_by_storage.items())
    ]
    unknown_count = sum(machine.disks_on is None for machine in machines)
    return lines + _describe_machines_without_data("Storages are", unknown_count)


def _describe_machines_without_data(subject: str, count: int, adjective: str = "") -> list[str]:
    return [f"{subject} unknown for {pluralize(count, f'{adjective}machine')}."] if count else []
