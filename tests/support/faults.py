"""Overrides for cluster conditions that several test modules use."""

from tests.support.overrides import (
    Override,
    ensure_response,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.replay import Row
from tests.support.scenarios import NOW
from tests.support.tasks import DAY

DEFAULT_CERT, CUSTOM_CERT = "pve-ssl.pem", "pveproxy-ssl.pem"  # issued by Proxmox; ACME or uploaded


def delay_response(path: str, seconds: float) -> Override:
    """Make the response for an API path take this many seconds."""
    return lambda recorded: ensure_response(recorded, path).update(seconds=seconds)


def set_node_certificate(name: str, days_left: float, life: int = 365) -> Override:
    """Give pve1 a certificate that expires in `days_left` days.

    `name` is the file name. `life` is the total validity period in days.
    """
    end = NOW + int(days_left * DAY)
    times = {"notbefore": end - life * DAY, "notafter": end}
    return set_row("/nodes/pve1/certificates/info", "filename", name, **times)


def add_finished_task(
    kind: str, vm_id: int | str, minutes_ago: float, status: str = "OK", node: str = "pve1"
) -> Override:
    """Add a task of root@pam that ended `minutes_ago` minutes ago. `kind` is the task type."""
    ended = NOW - int(60 * minutes_ago)
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam", "status": status}
    return set_row(
        "/cluster/tasks", "upid", f"{kind}:{ended}", **task, starttime=ended, endtime=ended
    )


REPLICATION_JOBS = use_health_recording("replication", "the same")
PVE1_STATUS = "/nodes/pve1/status"
PVE3_OFFLINE = set_row(
    "/nodes", "node", "pve3", status="offline", cpu=None, mem=None, disk=None, uptime=None
)
STANDALONE = set_response(
    "/cluster/status", [{"type": "node", "name": "pve1", "local": 1, "online": 1}]
)


def fill_node_memory(recorded: Row) -> None:
    set_row("/nodes", "node", "pve1", mem=22 << 30)(recorded)
    ensure_response(recorded, "/nodes/pve1/status")["data"]["memory"]["used"] = 22 << 30


def silence_guest_agent(vm_id: int) -> Override:
    """Make the guest agent of a VM on pve1 fail to answer."""
    path = f"/nodes/pve1/qemu/{vm_id}/agent/network-get-interfaces"
    return set_response(path, None, 500, "QEMU guest agent is not running")


def silence_qemu(vm_id: int) -> Override:
    """Let the QEMU of a VM on pve1 hang. Its status is then "running", without `running-qemu`."""
    status = {"vmid": vm_id, "status": "running", "qmpstatus": "running"}
    return set_response(f"/nodes/pve1/qemu/{vm_id}/status/current", status)


def let_qemu_respond(recorded: Row) -> None:
    """Add `running-qemu`, which the older recordings omit, to a VM's status after the POST."""
    for row in recorded["after"]:
        if row["path"].endswith("/status/current") and row["data"]["status"] == "running":
            row["data"]["running-qemu"] = "10.0.2"


def set_network_changes(node: str, lines: str = "+\tbridge-ports nic1") -> Override:
    """Give a node network changes that are not applied. `lines` are those of the diff."""
    diff = f"--- /etc/network/interfaces\n+++ /etc/network/interfaces.new\n{lines}\n"
    return lambda recorded: ensure_response(recorded, f"/nodes/{node}/network").update(changes=diff)
