"""The status of nodes, and whether they respond.

A stopped pvedaemon is recognised only after two refused requests. It can be missed for 30 s, and
while the gate withholds requests.
"""

from collections.abc import Callable, Collection

from ...models import Node
from ...text.sanitize import sanitize
from ...transport.deadlines import LIST_TIMEOUT
from ...transport.endpoint import NO_GAP, PROBE_TIMEOUT, Endpoint
from ...transport.endpoints import CLUSTER_STATUS, NODE_STATUS, RESOURCES, ClusterStatusRow
from ...transport.errors import OutOfTimeError, WithheldError, is_timeout
from ...transport.reader import ClusterReader
from ...transport.values import parse_bool
from ..disks.zfs_pools import ZFS_POOLS
from ..parsing import parse_node

CONTAINER_LIST: Endpoint[object] = Endpoint("nodes/{node}/lxc", NO_GAP, PROBE_TIMEOUT)
SEND_TIMEOUT = 1.0  # seconds for a request to pass the gate; the rest is needed for another probe


def fetch_nodes(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return the status of the named nodes.

    Values from nodes/{node}/status take precedence over values from the cluster's node list.
    """
    reader.prefetch(NODE_STATUS, nodes=names)
    in_maintenance = fetch_nodes_in_maintenance(reader)
    suspects = [n for n in reader.online if n in names and reader.fetch_error(NODE_STATUS, n)]
    unreachable = _select_by_probe(reader, probe_unreachable, suspects)
    nodes = []
    for name in sorted(names):
        status = reader.fetch_dict(NODE_STATUS, name) if name in reader.online else {}
        node = parse_node(reader.nodes[name], status)
        if name in unreachable:
            node = Node(name, "unknown", online_in_cluster=name in fetch_cluster_members(reader))
        elif node.status == "unknown" and status:
            node.status = "online"
            node.cpu = None  # only pvestatd measures it; the node's own value starts at 0
        node.status = sanitize(node.status, 20)
        node.maintenance = name in in_maintenance
        nodes.append(node)
    return nodes


def fetch_unresponsive_nodes(reader: ClusterReader, names: Collection[str]) -> set[str]:
    """Return the named nodes that are online, and for which `probe_unresponsive` is true."""
    online = [name for name in reader.online if name in names]
    reader.prefetch(ZFS_POOLS, nodes=online)
    suspects = [
        name
        for name in online
        if reader.peek(ZFS_POOLS, name, SEND_TIMEOUT) is None
        or reader.fetch_error(NODE_STATUS, name)
    ]
    return _select_by_probe(reader, probe_unresponsive, suspects)


def _select_by_probe(
    reader: ClusterReader, probe: Callable[[ClusterReader, str], bool], names: list[str]
) -> set[str]:
    """Probe the nodes concurrently. A hung one takes seconds, and the call's time is limited."""
    workers = {name: reader.api.submit(probe, reader, name) for name in names}
    return {name for name, worker in workers.items() if worker.result()}


def fetch_nodes_in_maintenance(reader: ClusterReader) -> set[str]:
    """Return the names of the nodes that are in HA maintenance mode."""
    rows = reader.fetch_list(RESOURCES)
    return {row["node"] for row in rows if row.get("hastate") == "maintenance"}


def fetch_cluster_members(reader: ClusterReader) -> dict[str, ClusterStatusRow]:
    """Return the nodes that corosync reports as online, by name."""
    rows = reader.fetch_list(CLUSTER_STATUS)
    return {row["name"]: row for row in rows if parse_bool(row.get("online"))}


def probe_unreachable(reader: ClusterReader, node: str) -> bool:
    """Return True if a node sent no response, not even an error, to requests for its status."""
    error = reader.fetch_error(NODE_STATUS, node) if node in reader.online else None
    if is_timeout(error):
        return probe_hung(reader, node, NODE_STATUS.path)
    return error is not None and error.status == 595


def probe_unresponsive(reader: ClusterReader, node: str) -> bool:
    """Return True if either pveproxy or pvedaemon does not respond on a node."""
    # ZFS pools and containers are listed by pvedaemon. `probe_unreachable` tests pveproxy.
    endpoint = CONTAINER_LIST if _probe_pool_list_unsent(reader, node) else ZFS_POOLS
    if is_timeout(reader.fetch(endpoint, node)) and probe_hung(reader, node, CONTAINER_LIST.path):
        return True
    return probe_unreachable(reader, node) or probe_daemon_refusing(reader, node)


def probe_daemon_refusing(reader: ClusterReader, node: str) -> bool:
    """Whether pveproxy failed to reach pvedaemon for both lists (595 Connection refused)."""
    if _probe_pool_list_unsent(reader, node):
        return False
    errors = (reader.fetch_error(endpoint, node) for endpoint in (ZFS_POOLS, CONTAINER_LIST))
    return all(error and error.status == 595 for error in errors)


def _probe_pool_list_unsent(reader: ClusterReader, node: str) -> bool:
    """Whether the gate withholds the list of ZFS pools, or keeps it waiting for its turn."""
    if reader.peek(ZFS_POOLS, node, SEND_TIMEOUT) is not None:
        return False
    if reader.api.gate.find_reason_for_wait(ZFS_POOLS.for_node(node).path):
        return True
    return isinstance(reader.fetch(ZFS_POOLS, node), WithheldError)


def probe_hung(reader: ClusterReader, node: str, path: str) -> bool:
    """After a timeout, send a request for the API path alone. Return True if it times out too.

    The first timeout proves nothing: the request may have waited behind a slow one in its worker.
    It stands if the call has no time left for a second request.
    """
    # The parser makes it a new request, even if this call has requested the path before.
    endpoint = Endpoint(path, NO_GAP, LIST_TIMEOUT - PROBE_TIMEOUT, parse=bool)
    error = reader.fetch_error(endpoint, node)
    return is_timeout(error) or isinstance(error, OutOfTimeError)
