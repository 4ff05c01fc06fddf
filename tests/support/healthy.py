"""Default responses of a healthy cluster, shared by the fakes in replay.py and cluster.py.

Both fakes use these tables for any path that a recording or a test does not define, so a new
endpoint needs one entry here. A * matches one path segment, and the query string is ignored.
"""

from copy import deepcopy
from functools import cache
from pathlib import PurePosixPath
from typing import Any

PRIVILEGES = ("Datastore.Audit", "Pool.Audit", "SDN.Audit", "Sys.Audit", "VM.Audit", "VM.PowerMgmt")
ACL_PATHS = ("/", "/access", "/nodes", "/pool", "/sdn", "/storage", "/vms")
GUEST_ADDRESS = "192.0.2.1"  # every guest's address; no test searches for it
DEFAULT_CRUSH_RULE = """rule replicated_rule {
\tid 0
\ttype replicated
\tstep take default
\tstep chooseleaf firstn 0 type host
\tstep emit
}
"""

RESPONSES: dict[str, Any] = {
    "/access/permissions": dict.fromkeys(ACL_PATHS, dict.fromkeys(PRIVILEGES, 1)),
    "/access/users": [{"userid": "mcp@pve", "enable": 1, "expire": 0}],
    "/cluster/backup": [],
    "/cluster/backup/*/included_volumes": {"children": []},
    "/cluster/backup-info/not-backed-up": [],
    "/cluster/ceph/metadata": {"node": {}},
    "/cluster/ceph/status": {"health": {"status": "HEALTH_OK", "checks": {}}},
    "/cluster/config/nodes": [{"node": f"pve{n}", "quorum_votes": "1"} for n in (1, 2, 3)],
    "/cluster/config/qdevice": {},
    "/cluster/ha/rules": [],
    "/cluster/ha/status/current": [{"id": "quorum", "type": "quorum", "quorate": 1}],
    "/cluster/jobs/schedule-analyze": [],
    "/cluster/metrics/export": {"data": []},
    "/cluster/options": {},
    "/cluster/replication": [],
    "/cluster/san/status": {"luns": [], "nodes": {}},
    "/nodes/*/apt/history": [],
    "/nodes/*/apt/versions": [],
    "/nodes/*/ceph/crush": DEFAULT_CRUSH_RULE,
    "/nodes/*/certificates/info": [],
    "/nodes/*/disks/list": [],
    "/nodes/*/disks/lvm": {"children": []},
    "/nodes/*/disks/lvmthin": [],
    "/nodes/*/disks/smart": {"health": "PASSED", "type": "ata", "attributes": []},
    "/nodes/*/disks/zfs": [],
    "/nodes/*/disks/zfs/*": {"errors": "No known data errors", "children": []},
    "/nodes/*/dns": {"search": "lan", "dns1": "192.0.2.53"},
    "/nodes/*/network": [
        {"iface": "eno1", "type": "eth", "exists": 1, "active": 1},
        {"iface": "vmbr0", "type": "bridge", "active": 1, "bridge_ports": "eno1"},
    ],
    "/nodes/*/replication": [],
    "/nodes/*/replication/*/log": [{"n": 1, "t": "no content"}],
    "/nodes/*/services": [],
    "/nodes/*/time": {"time": 0, "localtime": 0, "timezone": "UTC"},
    "/storage": [],
}
# Used only with recordings: in cluster.py, fakepve serves its own nodes, machines and tasks.
REPLAY_ONLY_RESPONSES: dict[str, Any] = {
    "/cluster/status": [],
    "/cluster/tasks": [],
    "/nodes/*/lxc": [],
    "/nodes/*/qemu": [],
    "/nodes/*/rrddata": [],
    "/nodes/*/status": {},
    "/nodes/*/storage": [],
    "/nodes/*/storage/*/rrddata": [],
    "/nodes/*/tasks": [],
    "/nodes/*/tasks/*/log": [{"n": 1, "t": "no content"}],
    "/nodes/*/tasks/*/status": {"status": "running"},
    "/nodes/*/*/*/agent/get-fsinfo": {"result": []},
    "/nodes/*/*/*/agent/network-get-interfaces": {
        "result": [{"name": "eth0", "inet": GUEST_ADDRESS}]
    },
    "/nodes/*/lxc/*/config": {"onboot": 1, "rootfs": "local:root,size=8G", "unprivileged": 1},
    "/nodes/*/qemu/*/config": {"onboot": 1, "scsi0": "local:disk,size=8G"},
    "/nodes/*/*/*/interfaces": [{"name": "eth0", "inet": GUEST_ADDRESS}],
    "/nodes/*/*/*/pending": [],
    "/nodes/*/*/*/rrddata": [],
    "/nodes/*/*/*/snapshot": [{"name": "current"}],
    "/version": {"version": "9.2.11"},
}


def find_response(path: str, *tables: dict[str, Any]) -> Any:
    """Return a copy of the default response data for `path`, or None if there is no default."""
    pattern = _find_pattern(path)
    return next((deepcopy(table[pattern]) for table in tables if pattern in table), None)


@cache
def _find_pattern(path: str) -> str:
    patterns = (*RESPONSES, *REPLAY_ONLY_RESPONSES)
    return next((pattern for pattern in patterns if PurePosixPath(path).match(pattern)), "")
