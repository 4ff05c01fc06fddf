"""What keeps a machine from migrating to another node."""

import re
from operator import attrgetter

from ...models import Machine, Storage
from ...text.formatting import group_by, join_truncated
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from ..backups.replication import fetch_replica_nodes
from ..guests.config import GuestConfig
from ..guests.volumes import Volume, VolumeKind
from ..storage.storages import fetch_node_storages
from .ha_rules import fetch_ha_targets

# Examples: tank:base-900-disk-0/vm-101-disk-0, local:900/base-900-disk-0.qcow2/101/vm-101-...
# A clone on LVM-thin does not name its base, and can migrate.
LINKED_CLONE = re.compile(r"[:/]base(vol)?-\d+-[^/]+/")


def fetch_migration_obstacles(
    reader: ClusterReader,
    machine: Machine,
    config: GuestConfig | None,
    targets: set[str],
    all_machines: list[Machine],
) -> list[str]:
    """Name what keeps a machine from migrating to the `targets`. No obstacle is no guarantee."""
    obstacles = [f"lock {quote(machine.lock)}"] if machine.lock else []
    if machine.managed:
        targets = fetch_ha_targets(reader, machine, targets, all_machines)
    if not targets:
        obstacles.append("HA rules that allow no available node")
    if not config:
        return [*obstacles, "a configuration that could not be read"]
    obstacles += (device.label for device in config.devices)
    storages = group_by(fetch_node_storages(reader, []), attrgetter("storage"))
    for volume in config.volumes:
        # An administrator can move disks to another storage during a migration, but HA cannot.
        if volume.storage in storages and (machine.managed or volume.kind is VolumeKind.ISO):
            copies = storages[volume.storage]
            if text := _fetch_volume_obstacle(reader, machine, config, volume, copies, targets):
                obstacles.append(f"{volume.kind.value} {text}")
    return list(dict.fromkeys(obstacles))


def _fetch_volume_obstacle(
    reader: ClusterReader,
    machine: Machine,
    config: GuestConfig,
    volume: Volume,
    storages: list[Storage],
    targets: set[str],
) -> str:
    """Say why a volume cannot move, or return "". `storages` has its storage once for each node.

    HA copies local disks and cloud-init drives to the storage of the same name on the target. It
    ignores storages when it chooses the target, and chooses the same way after a failure, so one
    unsuitable target is enough to keep the machine from moving.
    """
    usable = {storage.nodes[0] for storage in storages if storage.active is not False}
    lacking = targets - usable
    is_shared = any(storage.shared for storage in storages)
    if is_shared and not lacking:
        return ""
    if is_shared or volume.kind is VolumeKind.ISO:
        return f"on unshared storage {volume.storage}"
    if lacking and lacking == targets:
        return f"on storage {volume.storage} that no target node has"
    if lacking:
        return f"on storage {volume.storage} that is missing on {join_truncated(sorted(lacking))}"
    if LINKED_CLONE.search(volume.name):
        return f"of a linked clone on local storage {volume.storage}"
    if volume.kind is VolumeKind.CLOUD_INIT or not config.has_snapshots:
        return ""
    # A container is stopped for its migration, so ZFS and Btrfs can send its snapshots along.
    if machine.type == "lxc" and storages[0].type in ("zfspool", "btrfs"):
        return ""
    replicas = fetch_replica_nodes(reader, machine) if volume.replicate else set()
    return _describe_snapshot_obstacle(volume, targets, replicas)


def _describe_snapshot_obstacle(volume: Volume, targets: set[str], replicas: set[str]) -> str:
    """A local volume with snapshots can move only to a node that has a replica of it."""
    text = f"on local storage {volume.storage} with snapshots and no replica"
    if not replicas:
        return text
    lacking = join_truncated(sorted(targets - replicas))
    return f"{text} on {lacking}" if lacking else ""
