"""The cluster's own Ceph: its status, its monitors and OSDs, and whether they may be stopped."""

import re
from collections.abc import Iterator
from typing import NamedTuple, TypedDict

from ...models import ProxmoxError
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import OPTIONAL, Endpoint
from ...transport.reader import ClusterReader
from ...transport.throttle import MAX_CONCURRENT_REQUESTS
from ...transport.values import Row, parse_bool, parse_rows
from ..history.stop_times import fetch_serving_node


class CephStatus(TypedDict, total=False):
    """The response of ceph/status."""

    health: Row
    osdmap: dict[str, int]
    pgmap: Row


class CephMetadata(TypedDict, total=False):
    """The response of cluster/ceph/metadata."""

    node: Row  # by the name of each node that has Ceph


class OsdTree(TypedDict, total=False):
    """The response of nodes/{node}/ceph/osd."""

    root: Row  # the CRUSH hierarchy, whose leaves are the OSDs
    flags: str  # Example: noout,sortbitwise


class Daemon(NamedTuple):
    """A Ceph monitor or OSD."""

    service: str  # mon or osd
    id: str
    node: str

    @property
    def name(self) -> str:
        return f"{self.service}.{self.id}"


class Refusal(NamedTuple):
    """Ceph's response that a daemon must not be stopped. `reason` may be empty."""

    daemon: Daemon
    reason: str


# Only a node with Ceph installed can report its status, but every node knows the Ceph hosts.
CEPH_STATUS: Endpoint[CephStatus] = Endpoint(
    "cluster/ceph/status", OPTIONAL, cache_ttl=Ttl.CEPH_STATUS
)
CEPH_HOSTS: Endpoint[CephMetadata] = Endpoint(
    "cluster/ceph/metadata?scope=versions", "Ceph", cache_ttl=Ttl.CEPH_HOSTS
)
CEPH_TIMEOUT = 8.0  # a node waits 5 s for Ceph before it responds with an error
NODE_CEPH_STATUS: Endpoint[CephStatus] = Endpoint(
    "nodes/{node}/ceph/status", OPTIONAL, CEPH_TIMEOUT
)
MONITORS: Endpoint[list[Row]] = Endpoint("nodes/{node}/ceph/mon", OPTIONAL, CEPH_TIMEOUT)
OSD_TREE: Endpoint[OsdTree] = Endpoint("nodes/{node}/ceph/osd", OPTIONAL, CEPH_TIMEOUT)
CEPH_POOLS: Endpoint[list[Row]] = Endpoint("nodes/{node}/ceph/pool", "Ceph pools", CEPH_TIMEOUT)
NOT_INSTALLED_PATTERN = re.compile("not installed|not initialized")


def fetch_ceph_nodes(reader: ClusterReader) -> set[str]:
    """Return the nodes on which Ceph is set up. Using an external Ceph does not count."""
    return set(reader.fetch_dict(CEPH_HOSTS).get("node") or ())


def _probe_installed_on_serving_node(reader: ClusterReader) -> bool:
    error = reader.fetch_error(CEPH_STATUS)
    return not (error and NOT_INSTALLED_PATTERN.search(error.detail))


def fetch_ceph_host(reader: ClusterReader) -> str:
    """Return the node to ask about Ceph, or "" if no online node has Ceph."""
    if _probe_installed_on_serving_node(reader) and (node := fetch_serving_node(reader)):
        return node
    return min(fetch_ceph_nodes(reader).intersection(reader.online), default="")


def fetch_ceph_status(reader: ClusterReader) -> CephStatus | ProxmoxError | None:
    """Return Ceph's status, or None if no node has Ceph. A failed request returns its error."""
    if _probe_installed_on_serving_node(reader):
        return reader.fetch(CEPH_STATUS)
    host = fetch_ceph_host(reader)
    return reader.fetch(NODE_CEPH_STATUS, host) if host else None


def fetch_daemons(reader: ClusterReader, host: str) -> list[Daemon]:
    """Return the monitors, then the OSDs. The list lacks those whose request failed."""
    reader.prefetch(MONITORS, OSD_TREE, nodes=[host])
    monitors = [
        Daemon("mon", sanitize(row["name"]), str(row.get("host")))
        for row in reader.fetch_list(MONITORS, host)
    ]
    osds = set(_parse_osds(reader.fetch_dict(OSD_TREE, host).get("root", {})))
    return sorted(monitors) + sorted(osds, key=lambda osd: int(osd.id))


def _parse_osds(bucket: Row) -> Iterator[Daemon]:
    if bucket.get("type") == "osd":
        yield Daemon("osd", str(bucket["id"]), str(bucket.get("host")))
    for child in parse_rows(bucket.get("children")):
        yield from _parse_osds(child)


def fetch_refusal(
    reader: ClusterReader, host: str, daemons: list[Daemon]
) -> Refusal | ProxmoxError | None:
    """Ask Ceph whether each daemon may stop. Return None only if Ceph agrees for all of them.

    Each request occupies a pvedaemon worker, and a node can have dozens of OSDs. So only a few
    are sent at a time, and none after a refusal, an error or the call's deadline.
    """
    for start in range(0, len(daemons), MAX_CONCURRENT_REQUESTS):
        if reader.is_out_of_time:
            return ProxmoxError(f"Only {start} of {len(daemons)} were checked in time")
        batch = daemons[start : start + MAX_CONCURRENT_REQUESTS]
        responses = reader.fetch_many({d: _build_safety_endpoint(host, d) for d in batch})
        for daemon, response in responses.items():
            if isinstance(response, dict) and not parse_bool(response.get("safe")):
                return Refusal(daemon, sanitize(response.get("status") or ""))
        for response in responses.values():
            if isinstance(response, ProxmoxError):
                return response
    return None


def _build_safety_endpoint(host: str, daemon: Daemon) -> Endpoint[Row]:
    """The response has `safe`, which is 0 or 1 before Proxmox VE 9, and perhaps a `status`."""
    path = f"nodes/{host}/ceph/cmd-safety?service={daemon.service}&id={daemon.id}&action=stop"
    return Endpoint(path, OPTIONAL, CEPH_TIMEOUT, throttle_per_node=True, parse=dict)
