"""The cluster-wide list of storages, and their configuration."""

from collections.abc import Collection
from dataclasses import replace
from typing import TypedDict

from .endpoint import DETAIL_TIMEOUT, Endpoint
from .endpoints import RESOURCES
from .values import Flag, Number

DEFAULT_STORAGE = "local"
DIRECTORY_TYPES = ("dir", "btrfs")  # Proxmox does not mount these itself
GUEST_CONTENT_TYPES = ("images", "rootdir")
# Since Proxmox VE 9.3, a storage can be restricted to the disks of VMs, their saved states, or the
# volumes of containers. A storage list that asks for the general type touches it too.
GENERAL_CONTENT_TYPES = {"vm-vol": "images", "vm-state": "images", "ct-vol": "rootdir"}

# A row of /storage.
StorageConfig = TypedDict(
    "StorageConfig",
    {
        "storage": str,
        "type": str,
        "disable": Flag,
        "nodes": str,  # comma-separated; missing means all nodes
        "path": str,  # for a directory
        "vgname": str,  # for LVM
        "base": str,  # for LVM on iSCSI: the LUN's volume ID
        "thinpool": str,  # for LVM-thin
        "pool": str,  # for ZFS, such as rpool/data, and for Ceph RBD
        "sparse": Flag,  # for ZFS: new VM disks reserve no space
        "data-pool": str,  # for Ceph RBD with erasure coding
        "fs-name": str,  # for CephFS
        "monhost": str,  # for an external Ceph
        "server": str,  # an address or a host name
        "port": Number,
        "server2": str,  # a fallback, for GlusterFS in Proxmox VE 8
        "portal": str,  # the same for iSCSI, with an optional port
        "portals": str,  # for NVMe over Fabrics: a list of addresses, each with an optional port
        "datastore": str,  # of a Backup Server
    },
    total=False,
)
STORAGE_CONFIGS: Endpoint[list[StorageConfig]] = Endpoint(
    "storage", "storage configuration", DETAIL_TIMEOUT
)
# The storage rows alone are faster to fetch than all of /cluster/resources.
CLUSTER_STORAGE = replace(RESOURCES, path="cluster/resources?type=storage")


def is_configured_for(config: StorageConfig, node: str) -> bool:
    return node in str(config.get("nodes") or node).split(",")


def has_content(content: Collection[str], wanted: Collection[str]) -> bool:
    """Whether a storage has any of the `wanted` content types, or a restricted form of one."""
    return any(GENERAL_CONTENT_TYPES.get(name, name) in wanted for name in content)


def is_touched_by(path: str, content: Collection[str]) -> bool:
    """Whether the storage list at an API path touches a storage with these content types."""
    wanted = path.partition("?content=")[2]
    return not wanted or has_content(content, wanted.split(","))


def parse_pool(config: StorageConfig) -> str:
    """Return a storage's volume group or ZFS pool, if the storage is in one."""
    return parse_pool_from_path(
        config.get("vgname") or config.get("pool") or config.get("path") or ""
    )


def parse_pool_from_path(path: str) -> str:
    """Return the ZFS pool that a dataset or directory would be in. Pools are mounted at /NAME."""
    return path.strip("/").partition("/")[0]
