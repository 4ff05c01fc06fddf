"""The votes that make up corosync's quorum: those of the nodes and that of a QDevice."""

from collections.abc import Collection
from typing import NamedTuple, TypedDict

from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Number, parse_int


class CorosyncNode(TypedDict, total=False):
    """A row of cluster/config/nodes."""

    node: str
    quorum_votes: Number


QDeviceStatus = TypedDict(
    "QDeviceStatus", {"State": str, "Algorithm": str, "QNetd host": str}, total=False
)

COROSYNC_NODES: Endpoint[list[CorosyncNode]] = Endpoint(
    "cluster/config/nodes", NO_GAP, DETAIL_TIMEOUT
)
# The response describes only the serving node's own link to the QDevice. It is {} if there is no
# QDevice, and also if that node does not run corosync-qdevice. It does not name that node, and a
# load balancer can send each request to another one.
QDEVICE: Endpoint[QDeviceStatus] = Endpoint("cluster/config/qdevice", "QDevice")
QDEVICE_CONNECTED = "Connected"
DEFAULT_QDEVICE_ALGORITHM = "Fifty-Fifty split"  # ffsplit


class Votes(NamedTuple):
    """The votes that are present, and those of the whole cluster, as the serving node sees them.

    Attributes:
        of_nodes: The votes of the nodes that are present.
        of_qdevice: The QDevice's votes if it is connected, otherwise 0.
    """

    of_nodes: int
    of_qdevice: int
    total: int

    @property
    def present(self) -> int:
        return self.of_nodes + self.of_qdevice

    @property
    def needed(self) -> int:
        return self.total // 2 + 1

    @property
    def is_quorate(self) -> bool:
        return self.present >= self.needed

    @property
    def rests_on_qdevice(self) -> bool:
        return self.is_quorate and self.of_nodes < self.needed


def fetch_votes_without(reader: ClusterReader, nodes: Collection[str]) -> Votes:
    """Count the votes that remain without these nodes and the offline ones."""
    votes_by_node = {
        row["node"]: parse_int(row.get("quorum_votes", 1)) or 0
        for row in reader.fetch_list(COROSYNC_NODES)
    }
    total = sum(votes_by_node.values())
    present = sum(votes_by_node.get(node, 0) for node in reader.online if node not in nodes)
    qdevice = reader.fetch_dict(QDEVICE)
    if not qdevice:
        return Votes(present, 0, total)
    # With "LMS" (last man standing), the QDevice has enough votes to keep one node quorate.
    qdevice_votes = total - 1 if "LMS" in qdevice.get("Algorithm", "") else 1
    is_connected = qdevice.get("State") == QDEVICE_CONNECTED
    return Votes(present, qdevice_votes if is_connected else 0, total + qdevice_votes)
