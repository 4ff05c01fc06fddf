"""Whether the cluster has quorum, and which nodes HA resets without it.

These facts are in the transport, because failover depends on them.
"""

import re
from collections.abc import Collection

from ..text.times import MINUTE
from .api import Api
from .connection import CONNECT_TIMEOUT
from .endpoints import CLUSTER_STATUS, HA_STATUS, HaStatusRow
from .errors import NotProxmoxError
from .reader import ClusterReader
from .route import Membership
from .values import parse_bool, parse_text

QUORUM_ENDPOINTS = (CLUSTER_STATUS, HA_STATUS)
QUORUM_TIMEOUT = CONNECT_TIMEOUT + 1  # for a reader that needs only these
# In the status of a node's LRM. Older versions do not mention the watchdog, which an active LRM
# always holds. An LRM stays active while its HA machines are stopped.
ACTIVE_WATCHDOG_PATTERN = re.compile(r"watchdog active|\(active,")
IDLE_SERVICE_STATES = ("stopped", "disabled", "ignored", "error", "freeze")
OLD_TIMESTAMP_MARKER = "old timestamp"  # in an HA daemon's status if its timestamp is 30 s old
MAX_RESET_DELAY = 5 * MINUTE  # a node that is still up this long without quorum has no watchdog


def fetch_quorum(reader: ClusterReader) -> tuple[str | None, bool | None]:
    """Return the cluster's name and whether the cluster has quorum.

    Both values are None for a standalone host. The name is also None if corosync is not running.

    The HA status decides, even in a cluster that does not use HA. /cluster/status is updated only
    when a node joins or leaves, so it misses that a QDevice's vote has come or gone.
    """
    reader.prefetch(*QUORUM_ENDPOINTS)
    is_quorate = fetch_quorum_from_ha(reader)
    for row in reader.fetch_list(CLUSTER_STATUS):
        if row.get("type") == "cluster":
            if is_quorate is None:
                is_quorate = parse_bool(row.get("quorate"))
            return parse_text(row.get("name")), is_quorate
    # Without corosync, /cluster/status makes a cluster node look standalone. HA reports a real
    # standalone host as quorate.
    if is_quorate is False:
        return None, False
    return None, None


def fetch_quorum_from_ha(reader: ClusterReader) -> bool | None:
    """Whether the cluster has quorum. True on a standalone host, and None if the request fails."""
    for row in reader.fetch_list(HA_STATUS):
        if row.get("type") == "quorum":
            return parse_bool(row.get("quorate"))
    return None


def probe_isolated(reader: ClusterReader, nodes: Collection[str]) -> bool:
    """Whether the node that we connect to has lost corosync.

    /cluster/status then names no cluster. Without that response, only a list of one node shows it.
    """
    has_evidence = len(nodes) == 1 or not reader.fetch_error(CLUSTER_STATUS)
    return fetch_quorum(reader) == (None, False) and has_evidence


def probe_may_lack_members(reader: ClusterReader, nodes: Collection[str]) -> bool:
    """Whether a node that is not among the listed `nodes` may still be in the cluster."""
    _, is_quorate = fetch_quorum(reader)
    is_unknown = is_quorate is None and fetch_quorum_from_ha(reader) is None
    return is_quorate is False or (is_unknown and len(nodes) == 1)


def fetch_membership(api: Api) -> Membership:
    """Ask the node at the Api's URL about its cluster. Raises ProxmoxError if that fails."""
    reader = ClusterReader(api, QUORUM_TIMEOUT)
    reader.prefetch(*QUORUM_ENDPOINTS)
    if error := reader.fetch_error(CLUSTER_STATUS):
        if error.status != 403 or isinstance(error, NotProxmoxError):
            raise error
        reader.fetch_nodes()  # all that a token without Sys.Audit can see
        return Membership(None, None, set(reader.nodes))
    rows = reader.fetch_list(CLUSTER_STATUS)
    nodes = {str(row.get("name")) for row in rows if row.get("type") == "node"}
    return Membership(*fetch_quorum(reader), nodes)


def fetch_nodes_with_active_watchdog(reader: ClusterReader) -> set[str]:
    """Return the online nodes that reset themselves about a minute after they lose quorum."""
    return {
        row["node"]
        for row in reader.fetch_list(HA_STATUS)
        if row.get("type") == "lrm" and row["node"] in reader.online
        if ACTIVE_WATCHDOG_PATTERN.search(row["status"]) or _probe_hidden_watchdog(reader, row)
        # A drained node has released its watchdog, although Proxmox prints "watchdog active".
        if "maintenance mode" not in row["status"] or _probe_active_machines(reader, row["node"])
    }


def _probe_active_machines(reader: ClusterReader, node: str) -> bool:
    return any(
        row.get("type") == "service" and row.get("state") not in IDLE_SERVICE_STATES
        for row in reader.fetch_list(HA_STATUS)
        if row.get("node") == node
    )


def _probe_hidden_watchdog(reader: ClusterReader, lrm: HaStatusRow) -> bool:
    """Whether an LRM with HA machines was running when its node lost quorum a short while ago.

    Without quorum, an LRM cannot write its timestamp. After 30 s, Proxmox therefore prints "old
    timestamp - dead?, watchdog standby", although the watchdog runs until it resets the node.
    """
    if OLD_TIMESTAMP_MARKER not in lrm["status"] or fetch_quorum(reader)[1] is not False:
        return False
    earliest = max(reader.fetch_boot_time(lrm["node"]), reader.now - MAX_RESET_DELAY)
    return _probe_active_machines(reader, lrm["node"]) and lrm["timestamp"] > earliest
