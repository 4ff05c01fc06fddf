"""The endpoints that several modules use. Others are defined where they are parsed."""

from .endpoint import DETAIL_TIMEOUT, Source
from .permissions import PERMISSIONS

NODES = Source("nodes")
# What the nodes tell the cluster about their machines and storages. It can be five minutes old.
RESOURCES = Source("cluster/resources", "the cluster's list of machines and storages")
RIGHTS = Source(PERMISSIONS)
STATUS = Source("cluster/status", "quorum")
HA_STATUS = Source("cluster/ha/status/current", "HA")
LIVE = Source("nodes/{node}/status", "the nodes' live figures")
REPLICATION = Source("cluster/replication", "replication jobs", seconds=DETAIL_TIMEOUT)
QDEVICE = Source("cluster/config/qdevice", "the QDevice")
