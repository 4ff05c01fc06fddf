"""Overrides for cluster conditions that several test modules use."""

from tests.support.overrides import Override, answer, health, response_for, row
from tests.support.scenarios import NOW
from tests.support.tasks import DAY

DEFAULT_CERT, CUSTOM_CERT = "pve-ssl.pem", "pveproxy-ssl.pem"  # issued by Proxmox; ACME or uploaded


def slow_down(path: str, seconds: int) -> Override:
    return lambda recorded: response_for(recorded, path).update(seconds=seconds)


def certificate(name: str, days: float, life: int = 365) -> Override:
    """Give pve1 a certificate that is valid for `life` days and expires in `days` days."""
    end = NOW + int(days * DAY)
    times = {"notbefore": end - life * DAY, "notafter": end}
    return row("/nodes/pve1/certificates/info", "filename", name, **times)


def finished_task(
    kind: str, vm_id: int | str, minutes: float, status: str = "OK", node: str = "pve1"
) -> Override:
    """Add a task by root@pam that ended `minutes` ago."""
    ended = NOW - int(60 * minutes)
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam", "status": status}
    return row("/cluster/tasks", "upid", f"{kind}:{ended}", **task, starttime=ended, endtime=ended)


REPLICATION_JOBS = health("replication", "the same")
PVE1_STATUS = "/nodes/pve1/status"
PVE3_OFFLINE = row(
    "/nodes", "node", "pve3", status="offline", cpu=None, mem=None, disk=None, uptime=None
)
STANDALONE = answer("/cluster/status", [{"type": "node", "name": "pve1", "local": 1, "online": 1}])
