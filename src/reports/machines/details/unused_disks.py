"""The unused disks in a list with details: disks that a machine lists, but has not attached.

Only that machine's configuration is read. Another guest can have the volume attached, and the
volume or its storage may no longer exist.
"""

from collections import Counter, defaultdict

from ....cluster.guests.config import fetch_machines_with_configs
from ....cluster.guests.volumes import Volume
from ....models import Machine
from ....text.formatting import MAX_NAMES
from ....text.names import format_names_or_ids
from ....text.sanitize import quote
from ..selection import Details, Selection

UNUSED_DISKS_NOTE = (
    "An unused disk is in a machine's configuration, but that machine has not attached it, and "
    "does not back it up. Before removing it, check that no other guest has it attached. Removing "
    "it erases its data, which may exist nowhere else."
)


def fetch_unused_disks(selection: Selection) -> Details:
    """Fetch each machine's unused disks, and name the machines that have some on each storage."""
    details = Details()
    machines_by_storage: dict[str, list[Machine]] = defaultdict(list)
    for machine, config in fetch_machines_with_configs(selection.reader, selection.live):
        if config.is_complete and config.unused_disks:
            details.update(machine, unused_disks=_format_disks(config.unused_disks))
            details.notes = [UNUSED_DISKS_NOTE]
            for storage in {disk.storage for disk in config.unused_disks}:
                machines_by_storage[storage].append(machine)
    details.unused_disks = [
        f"Disks on storage {quote(storage)} are listed as unused by {format_names_or_ids(owners)}."
        for storage, owners in sorted(machines_by_storage.items())
    ]
    return details


def _format_disks(disks: list[Volume]) -> tuple[str, ...]:
    """Name the first disks, and count the rest by storage, so that no storage is left out."""
    disks = sorted(disks, key=lambda disk: (len(disk.option), disk.option))  # unused10 follows 9
    rest = Counter(disk.storage for disk in disks[MAX_NAMES:])
    return (
        *(f"{disk.option} on {disk.storage}" for disk in disks[:MAX_NAMES]),
        *(f"{count} more on {storage}" for storage, count in rest.items()),
    )
