"""Trace a container's bind mounts to the storages that they are on."""

from pathlib import PurePosixPath
from typing import NamedTuple

from ...transport.reader import ClusterReader
from ...transport.storage_config import (
    DIRECTORY_TYPES,
    STORAGE_CONFIGS,
    StorageConfig,
    is_configured_for,
)
from ...transport.values import parse_bool
from .config import GuestConfig

TYPES_WITH_PATH = (*DIRECTORY_TYPES, "nfs", "cifs", "cephfs", "glusterfs")


class StorageMount(NamedTuple):
    """A bind mount at or below a storage's path."""

    storage: str
    is_required: bool  # otherwise the container may start without the storage, with an empty mount


def fetch_storage_mounts(
    reader: ClusterReader, node: str, config: GuestConfig
) -> list[StorageMount]:
    """Trace the bind mounts. If one storage is inside another, a mount can be on both."""
    optional = {device.name for device in config.devices if device.is_optional}
    mounts = []
    for _, source in config.bind_mounts:
        path = PurePosixPath(source)
        for storage in reader.fetch_list(STORAGE_CONFIGS):
            if _provides_path(storage, node) and path.is_relative_to(storage["path"]):
                is_top = path == PurePosixPath(storage["path"])  # the mount point always exists
                mounts.append(StorageMount(storage["storage"], not (is_top or source in optional)))
    return mounts


def fetch_mounted_storages(reader: ClusterReader, node: str, config: GuestConfig) -> set[str]:
    return {mount.storage for mount in fetch_storage_mounts(reader, node, config)}


def fetch_needed_storages(reader: ClusterReader, node: str, config: GuestConfig) -> set[str]:
    """Name the storages of a machine's disks, ISOs and bind mounts."""
    return config.required_storages | fetch_mounted_storages(reader, node, config)


def _provides_path(storage: StorageConfig, node: str) -> bool:
    """A directory exists even if its storage is disabled, whereas a share is then not mounted."""
    if storage.get("type") in DIRECTORY_TYPES and parse_bool(storage.get("disable")):
        return False
    return "path" in storage and is_configured_for(storage, node)
