"""The cluster's own Ceph: which nodes have it, its status and its pools."""

from typing import TypedDict

from ...models import ProxmoxError, share
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_int, parse_rows


class CephStatus(TypedDict, total=False):
    """The response of ceph/status."""

    health: Row
    monmap: Row
    osdmap: dict[str, int]
    pgmap: Row
    fsmap: Row


class CephMetadata(TypedDict, total=False):
    """The response of cluster/ceph/metadata."""

    node: Row  # by the name of each node that has Ceph
    osd: list[Row]  # missing with scope=versions


# Only a node with Ceph installed can report its status, but every node knows the Ceph hosts.
CEPH_STATUS: Endpoint[CephStatus] = Endpoint(
    "cluster/ceph/status", NO_GAP, cache_ttl=Ttl.CEPH_STATUS
)
CEPH_HOSTS: Endpoint[CephMetadata] = Endpoint(
    "cluster/ceph/metadata?scope=versions", "Ceph", cache_ttl=Ttl.CEPH_HOSTS
)
CEPH_TIMEOUT = 8.0  # a node waits 5 s for Ceph before it responds with an error
NODE_CEPH_STATUS: Endpoint[CephStatus] = Endpoint("nodes/{node}/ceph/status", NO_GAP, CEPH_TIMEOUT)
CEPH_POOLS: Endpoint[list[Row]] = Endpoint("nodes/{node}/ceph/pool", "Ceph pools", CEPH_TIMEOUT)
MISSING_BINARY_ERROR = "not installed"  # on one node
MISSING_CONFIG_ERROR = "not initialized"  # in the whole cluster


def fetch_ceph_nodes(reader: ClusterReader) -> set[str]:
    """Return the nodes on which Ceph is set up. Using an external Ceph does not count."""
    return set(reader.fetch_dict(CEPH_HOSTS).get("node") or ())


def is_not_installed(error: ProxmoxError | None) -> bool:
    """Whether a node lacks the monitor's binary or Ceph's configuration, as after a removal."""
    detail = error.detail if error else ""
    return MISSING_BINARY_ERROR in detail or MISSING_CONFIG_ERROR in detail


def _probe_installed_on_serving_node(reader: ClusterReader) -> bool:
    return not is_not_installed(reader.fetch_error(CEPH_STATUS))


def fetch_ceph_host(reader: ClusterReader) -> str:
    """Return the node to ask about Ceph, or "" if no online node is listed as having Ceph.

    A node stays listed after Ceph was removed from it, so it is chosen only if all are like that.
    """
    if _probe_installed_on_serving_node(reader) and (node := reader.fetch_serving_node()):
        return node
    nodes = sorted(fetch_ceph_nodes(reader).intersection(reader.online))
    for node in nodes:
        error = reader.fetch_error(NODE_CEPH_STATUS, node)
        if not (error and MISSING_BINARY_ERROR in error.detail):
            return node
    return min(nodes, default="")


def fetch_ceph_status(reader: ClusterReader) -> CephStatus | ProxmoxError | None:
    """Return Ceph's status, or None if no node has Ceph. A failed request returns its error."""
    if _probe_installed_on_serving_node(reader):
        return reader.fetch(CEPH_STATUS)
    host = fetch_ceph_host(reader)
    return reader.fetch(NODE_CEPH_STATUS, host) if host else None


def parse_raw_fullness(status: CephStatus) -> float:
    """Return the used fraction of all OSDs together, or 0 if it is unknown."""
    figures = status.get("pgmap", {})
    return share(parse_int(figures.get("bytes_used")), parse_int(figures.get("bytes_total")))


def list_placement_group_states(status: CephStatus) -> list[tuple[set[str], int]]:
    """Return each combination of states, such as active+clean, with its number of groups."""
    rows = parse_rows(status.get("pgmap", {}).get("pgs_by_state"))
    return [(set(row["state_name"].split("+")), row["count"]) for row in rows]


def get_check_summary(check: Row) -> str:
    """Return a health check's summary. Only some summaries end with a full stop, so none does."""
    return sanitize(check.get("summary", {}).get("message", "")).removesuffix(".")


def list_check_details(check: Row) -> list[str]:
    return [sanitize(row.get("message"), 120) for row in parse_rows(check.get("detail"))]
