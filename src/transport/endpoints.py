"""The endpoints that several modules use. Others are defined where they are parsed."""

from .endpoint import DETAIL_TIMEOUT, Endpoint
from .permissions import PERMISSIONS_PATH

NODES = Endpoint("nodes")
# What the nodes tell the cluster about their machines and storages. It can be five minutes old.
RESOURCES = Endpoint("cluster/resources", "the cluster's list of machines and storages")
PERMISSIONS = Endpoint(PERMISSIONS_PATH)
CLUSTER_STATUS = Endpoint("cluster/status", "quorum")
HA_STATUS = Endpoint("cluster/ha/status/current", "HA")
NODE_STATUS = Endpoint("nodes/{node}/status", "the nodes' live figures")
REPLICATION_JOBS = Endpoint("cluster/replication", "replication jobs", timeout=DETAIL_TIMEOUT)
QDEVICE = Endpoint("cluster/config/qdevice", "the QDevice")
