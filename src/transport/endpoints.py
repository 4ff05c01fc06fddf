"""The endpoints that several modules use, and the fields that we read from their responses.

Other endpoints are defined next to the code that parses them. The types describe what Proxmox
sends; they are not validated. Proxmox omits most fields that it has no value for.
"""

from typing import TypedDict

from .endpoint import DETAIL_TIMEOUT, NO_GAP, PROBE_TIMEOUT, Endpoint
from .values import Flag, Number

type Permissions = dict[str, dict[str, int]]  # by path and privilege: 1 if it propagates, else 0


class ResourceRow(TypedDict, total=False):
    """A row of /cluster/resources, /nodes, nodes/{node}/qemu or nodes/{node}/lxc."""

    id: str
    type: str  # node, qemu, lxc, storage, pool, sdn or network
    node: str
    status: str
    hastate: str
    # Nodes and guests. For a storage, `disk` is the used space.
    uptime: Number
    cpu: Number
    maxcpu: Number
    mem: Number
    maxmem: Number
    disk: Number
    maxdisk: Number
    # Guests
    vmid: int | str
    name: str
    template: Flag
    lock: str
    tags: str
    pool: str
    memhost: Number  # since Proxmox VE 9
    diskread: Number
    diskwrite: Number
    # Storages
    storage: str
    plugintype: str
    content: str
    shared: Flag
    # SDN zones
    network: str
    sdn: str  # before Proxmox VE 9


class Capacity(TypedDict, total=False):
    """The size and usage of a node's memory, swap or root file system, in bytes."""

    used: Number
    total: Number


class NodeStatus(TypedDict, total=False):
    """The response of nodes/{node}/status."""

    uptime: Number
    cpu: Number
    wait: Number  # IO wait
    cpuinfo: dict[str, Number]
    loadavg: list[Number]
    memory: Capacity
    swap: Capacity
    rootfs: Capacity
    pveversion: str  # pve-manager/9.1.2/9d436f37a0ac4172
    kversion: str  # Linux 6.17.4-2-pve #1 SMP ...


class Version(TypedDict, total=False):
    """The response of /version, which is about the node that we connect to."""

    version: str  # Example: 9.1.2


class ClusterStatusRow(TypedDict, total=False):
    """A row of /cluster/status. A standalone host has no row of type "cluster"."""

    type: str  # cluster or node
    name: str
    quorate: Flag
    online: Flag  # the node is a corosync member
    local: Flag  # the node that answered this request
    ip: str  # where other nodes forward API requests to; corosync may use another address


HaStatusRow = TypedDict(
    "HaStatusRow",
    {
        "id": str,
        "type": str,
        "node": str,
        "status": str,
        "quorate": Flag,
        "armed-state": str,
        "resource_mode": str,
        "state": str,
        "timestamp": int,
    },
    total=False,
)


VERSION: Endpoint[Version] = Endpoint("version", NO_GAP, DETAIL_TIMEOUT)
NODES: Endpoint[list[ResourceRow]] = Endpoint("nodes")
# Each node broadcasts its rows every 10 s. They stay for five minutes after the node stops.
RESOURCES: Endpoint[list[ResourceRow]] = Endpoint(
    "cluster/resources", "cluster-wide list of machines and storages"
)
PERMISSIONS: Endpoint[Permissions] = Endpoint("access/permissions", "the token's privileges")
CLUSTER_STATUS: Endpoint[list[ClusterStatusRow]] = Endpoint("cluster/status", "quorum")
HA_STATUS: Endpoint[list[HaStatusRow]] = Endpoint("cluster/ha/status/current", "HA status")
NODE_STATUS: Endpoint[NodeStatus] = Endpoint(
    "nodes/{node}/status", "live node metrics", PROBE_TIMEOUT
)
