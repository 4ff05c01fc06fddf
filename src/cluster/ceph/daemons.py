"""Ceph's monitors, OSDs and metadata servers: where they run, and whether they may be stopped."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypedDict

from ...models import ProxmoxError
from ...text.sanitize import sanitize
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.throttle import MAX_CONCURRENT_REQUESTS
from ...transport.values import Row, parse_bool, parse_rows
from .ceph import CEPH_TIMEOUT, CephMetadata, CephStatus


class OsdTree(TypedDict, total=False):
    """The response of nodes/{node}/ceph/osd."""

    root: Row  # the CRUSH hierarchy, whose leaves are the OSDs
    flags: str  # Example: noout,sortbitwise


class Daemon(NamedTuple):
    """A Ceph monitor, OSD or metadata server.

    Attributes:
        service: mon, osd or mds.
        node: The host that runs the daemon, or "" if that is unknown.
        crush_host: An OSD's host bucket in the CRUSH map, which usually has the node's name.
        is_standby: Whether this is a metadata server that serves no file system.
    """

    service: str
    id: str
    node: str
    crush_host: str = ""
    is_standby: bool = False

    @property
    def name(self) -> str:
        return f"{self.service}.{self.id}"


class Refusal(NamedTuple):
    """Ceph's response that a daemon must not be stopped. `reason` may be empty."""

    daemon: Daemon
    reason: str


MONITORS: Endpoint[list[Row]] = Endpoint("nodes/{node}/ceph/mon", NO_GAP, CEPH_TIMEOUT)
OSD_TREE: Endpoint[OsdTree] = Endpoint("nodes/{node}/ceph/osd", NO_GAP, CEPH_TIMEOUT)
METADATA_SERVERS: Endpoint[list[Row]] = Endpoint("nodes/{node}/ceph/mds", NO_GAP, CEPH_TIMEOUT)
DAEMON_METADATA: Endpoint[CephMetadata] = Endpoint("cluster/ceph/metadata", NO_GAP, CEPH_TIMEOUT)


def has_active_metadata_server(status: CephStatus) -> bool:
    return bool(status.get("fsmap", {}).get("by_rank"))


def fetch_monitors(reader: ClusterReader, host: str) -> list[Daemon] | ProxmoxError:
    rows = reader.fetch(MONITORS, host)
    if isinstance(rows, ProxmoxError):
        return rows
    return sorted(Daemon("mon", sanitize(row["name"]), row.get("host") or "") for row in rows)


def fetch_metadata_servers(reader: ClusterReader, host: str) -> list[Daemon] | ProxmoxError:
    """Return the metadata servers that are running."""
    rows = reader.fetch(METADATA_SERVERS, host)
    if isinstance(rows, ProxmoxError):
        return rows
    return sorted(
        Daemon(
            "mds",
            sanitize(row["name"]),
            row.get("host") or "",
            is_standby=row["state"] == "up:standby",
        )
        for row in rows
        if row.get("state", "").startswith("up:")
    )


def fetch_osds(reader: ClusterReader, host: str) -> list[Daemon] | ProxmoxError:
    """Return the OSDs by ID. If a CRUSH host is not a node, the OSDs' metadata names their node."""
    tree = reader.fetch(OSD_TREE, host)
    if isinstance(tree, ProxmoxError):
        return tree
    osds = sorted(set(_parse_osds(tree.get("root", {}))), key=lambda osd: int(osd.id))
    if all(osd.crush_host in reader.nodes for osd in osds):
        return osds
    rows = parse_rows(reader.fetch_dict(DAEMON_METADATA).get("osd"))
    hostnames = {str(row["id"]): row.get("hostname", "").partition(".")[0] for row in rows}
    return [
        osd if osd.crush_host in reader.nodes else osd._replace(node=hostnames.get(osd.id, ""))
        for osd in osds
    ]


def _parse_osds(bucket: Row) -> Iterator[Daemon]:
    if bucket.get("type") == "osd":
        crush_host = bucket.get("host", "")
        yield Daemon("osd", str(bucket["id"]), node=crush_host, crush_host=crush_host)
    for child in parse_rows(bucket.get("children")):
        yield from _parse_osds(child)


def prefetch_verdicts(reader: ClusterReader, host: str, daemons: Iterable[Daemon]) -> None:
    reader.prefetch(*(_build_safety_endpoint(host, daemon) for daemon in daemons))


def fetch_refusal(
    reader: ClusterReader, host: str, daemons: list[Daemon]
) -> Refusal | ProxmoxError | None:
    """Ask Ceph whether each daemon may stop alone. Return None only if Ceph agrees for all.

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
    return Endpoint(path, NO_GAP, CEPH_TIMEOUT, throttle_per_node=True, parse=dict)
