"""The cluster's quorum: whether it exists, its votes, and which nodes HA resets without it.

These facts are in the transport, because failover depends on them.
"""

import re
from typing import NamedTuple, TypedDict

from ..text.times import MINUTE
from .api import Api
from .connection import CONNECT_TIMEOUT
from .endpoint import DETAIL_TIMEOUT, OPTIONAL, Endpoint
from .endpoints import CLUSTER_STATUS, HA_STATUS, HaStatusRow
from .errors import NotProxmoxError
from .reader import ClusterReader
from .route import Membership
from .values import Number, parse_bool, parse_int, parse_text


class CorosyncNode(TypedDict, total=False):
    """A row of cluster/config/nodes."""

    node: str
    quorum_votes: Number


QDeviceStatus = TypedDict(
    "QDeviceStatus", {"State": str, "Algorithm": str, "QNetd host": str}, total=False
)

COROSYNC_NODES: Endpoint[list[CorosyncNode]] = Endpoint(
    "cluster/config/nodes", OPTIONAL, DETAIL_TIMEOUT
)
# Proxmox returns {} if there is no QDevice, and also if the queried node does not run it.
QDEVICE: Endpoint[QDeviceStatus] = Endpoint("cluster/config/qdevice", "QDevice")
QDEVICE_CONNECTED = "Connected"
# In the status of a node's LRM. Older versions do not mention the watchdog, which an active LRM
# always holds. An LRM stays active while its HA machines are stopped.
ACTIVE_WATCHDOG_PATTERN = re.compile(r"watchdog active|\(active,")
IDLE_SERVICE_STATES = ("stopped", "disabled", "ignored", "error", "freeze")
OLD_TIMESTAMP_MARKER = "old timestamp"  # in an HA daemon's status if its timestamp is 30 s old
MAX_RESET_DELAY = 5 * MINUTE  # a node that is still up this long without quorum has no watchdog


class Votes(NamedTuple):
    """The quorum votes that are present, and those of the whole cluster."""

    present: int
    total: int

    @property
    def is_quorate(self) -> bool:
        return self.present > self.total / 2


def fetch_quorum(reader: ClusterReader) -> tuple[str | None, bool | None]:
    """Return the cluster's name and whether the cluster has quorum.

    Both values are None for a standalone host. The name is also None if corosync is not running.
    """
    for row in reader.fetch_list(CLUSTER_STATUS):
        if row.get("type") == "cluster":
            return parse_text(row.get("name")), parse_bool(row.get("quorate"))
    # Without corosync, /cluster/status makes a cluster node look standalone. The HA status still
    # reports the missing quorum.
    if any(row.get("quorate") == 0 for row in reader.fetch_list(HA_STATUS)):
        return None, False
    return None, None


def fetch_membership(api: Api) -> Membership:
    """Ask the node at the Api's URL about its cluster. Raises ProxmoxError if that fails."""
    reader = ClusterReader(api, CONNECT_TIMEOUT + 1)
    if error := reader.fetch_error(CLUSTER_STATUS):
        if error.status != 403 or isinstance(error, NotProxmoxError):
            raise error
        reader.fetch_nodes()  # all that a token without Sys.Audit can see
        return Membership(None, None, set(reader.nodes))
    rows = reader.fetch_list(CLUSTER_STATUS)
    nodes = {str(row.get("name")) for row in rows if row.get("type") == "node"}
    return Membership(*fetch_quorum(reader), nodes)


def fetch_votes_without(reader: ClusterReader, nodes: set[str]) -> Votes:
    """Count the votes that remain without these nodes and the offline ones."""
    votes = {
        row["node"]: parse_int(row.get("quorum_votes", 1)) or 0
        for row in reader.fetch_list(COROSYNC_NODES)
    }
    total = sum(votes.values())
    present = sum(votes[name] for name in votes.keys() - nodes - reader.offline)
    if qdevice := reader.fetch_dict(QDEVICE):
        # With "LMS" (last man standing), the QDevice has enough votes to keep one node quorate.
        qdevice_votes = total - 1 if "LMS" in qdevice.get("Algorithm", "") else 1
        total += qdevice_votes
        present += qdevice_votes if qdevice.get("State") == QDEVICE_CONNECTED else 0
    return Votes(present, total)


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
