"""RBD and CephFS storages, and which of them are on the cluster's own Ceph."""

import re
from collections.abc import Collection
from typing import NamedTuple

from ...models import ProxmoxError
from ...transport.endpoints import CLUSTER_STATUS
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS
from ...transport.values import parse_list, parse_rows
from ..guests.networks import parse_ip
from .ceph import CephStatus, is_not_installed

CEPH_TYPES = ("rbd", "cephfs")
NO_MONITOR_ERROR = "rados_connect failed"  # as after the removal of the last monitor
REJECTED_ERROR = "Permission denied"  # a monitor has answered


class OwnStorages(NamedTuple):
    """The node and the name of each storage on the cluster's own Ceph.

    Attributes:
        certain: Those that name no monitors, or the cluster's own.
        possible: Those whose monitors cannot be compared: they are given as DNS names, or Ceph's
            status is missing.
    """

    certain: list[tuple[str, str]]
    possible: list[tuple[str, str]]


def fetch_ceph_storages(
    reader: ClusterReader, types: Collection[str] = CEPH_TYPES
) -> list[tuple[str, str]]:
    """Return the node and the name of each Ceph storage."""
    rows = reader.fetch_list(CLUSTER_STORAGE)
    return [(row["node"], row["storage"]) for row in rows if row.get("plugintype") in types]


def fetch_ceph_pools_by_storage(reader: ClusterReader) -> dict[str, set[str]]:
    """Return the pools of the cluster's own Ceph that each RBD or CephFS storage writes to."""
    pools = {}
    for row in reader.fetch_list(STORAGE_CONFIGS):
        if row.get("type") == "rbd" and "monhost" not in row:
            pool = row.get("pool", "rbd")
            pools[row["storage"]] = {pool, row.get("data-pool", pool)}
        elif row.get("type") == "cephfs" and "monhost" not in row:
            pools[row["storage"]] = {f"{row.get('fs-name', 'cephfs')}_data"}  # as Proxmox names it
    return pools


def fetch_own_ceph_storages(
    reader: ClusterReader, status: CephStatus, types: Collection[str] = CEPH_TYPES
) -> OwnStorages:
    """Return the Ceph storages that are not known to be external.

    A storage on an external Ceph names its monitors. One on the cluster's own Ceph may do so too.
    """
    storages = fetch_ceph_storages(reader, types)
    if not storages:
        return OwnStorages([], [])
    node_addresses = (row["ip"] for row in reader.fetch_list(CLUSTER_STATUS) if "ip" in row)
    own_monitors = {*reader.nodes, *node_addresses}
    for monitor in parse_rows(status.get("monmap", {}).get("mons")):
        own_monitors |= {monitor["name"], _parse_host(monitor["addr"])}
    monitors_by_storage = {
        row["storage"]: set(map(_parse_host, parse_list(row["monhost"])))
        for row in reader.fetch_list(STORAGE_CONFIGS)
        if "monhost" in row
    }
    result = OwnStorages([], [])
    for node, name in storages:
        monitors = monitors_by_storage.get(name)
        if not monitors or monitors & own_monitors:
            result.certain.append((node, name))
        elif not (status and all(map(parse_ip, monitors))):
            result.possible.append((node, name))
    return result


def _parse_host(address: str) -> str:
    """Return an IP address or a short host name. Examples: 10.0.0.1:6789/0, [fd00::1], pve1.lan."""
    host = address.partition("/")[0]
    if host.startswith("["):
        return host[1:].partition("]")[0]
    if host.count(":") == 1:
        host = host.partition(":")[0]
    return host if re.fullmatch(r"[\d.]+", host) else host.partition(".")[0]


def probe_storages_known(reader: ClusterReader) -> bool:
    """Whether a storage that is not listed does not exist."""
    if reader.fetch_error(CLUSTER_STORAGE):
        return False
    return not reader.probe_lacks_privilege("/storage", "Datastore.Audit")


def probe_abandoned(reader: ClusterReader, error: ProxmoxError) -> bool:
    """Whether the error of a request for Ceph's status comes from a Ceph that nothing uses."""
    is_removed = is_not_installed(error)
    has_no_monitor = NO_MONITOR_ERROR in error.detail and REJECTED_ERROR not in error.detail
    if not (is_removed or has_no_monitor) or not probe_storages_known(reader):
        return False
    storages = fetch_own_ceph_storages(reader, status={})
    if storages.certain:
        return False
    # A storage that works without the cluster's own monitors is external.
    available = {
        (row["node"], row["storage"])
        for row in reader.fetch_list(CLUSTER_STORAGE)
        if row["type"] == "storage" and row.get("status") == "available"
    }
    return is_removed or all(
        key in available for key in storages.possible if key[0] in reader.online
    )
