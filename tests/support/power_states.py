"""States of VM 100 in the healthy cluster, for the tests of what a power action refuses."""

from tests.support.events import add_task_at
from tests.support.overrides import set_machine, set_response
from tests.support.replay import load_recording
from tests.support.scenarios import NOW
from tests.support.tasks import DAY

VM = "/nodes/pve1/qemu/100"
RUNNING = set_machine("qemu/100", status="running", uptime=600)
STOPPED = set_machine("qemu/100", status="stopped", uptime=0)
REMOTE_LOG = ["remote: started tunnel worker 'UPID:pve2:1:1:1:qmtunnel:100:root@pam:'"]
MIGRATED = (STOPPED, add_task_at(-2 * DAY, "qmigrate", 100, log=REMOTE_LOG))
LOCKED_AS_HIBERNATED = (STOPPED, set_machine("qemu/100", lock="suspended"))
HIBERNATED = (*LOCKED_AS_HIBERNATED, add_task_at(-2 * DAY, "qmsuspend", 100))
FAILED_RESUME = add_task_at(-DAY, "qmstart", 100, status="got timeout")
# A resume locks the storage to delete the memory (`cluster_lock_storage` in pve-storage).
STORAGE_LOCK_ERROR = "can't lock file '/var/lock/pve-manager/pve-storage-local' - got timeout"
VM_LOCK_ERROR = "can't lock file '/var/lock/qemu-server/lock-100.conf' - got timeout"
SAVED_MEMORY = set_response(
    f"{VM}/pending", [{"key": "vmstate", "value": "local:100/vm-100-state-suspend-2026-12-30.raw"}]
)
LOST_DISK = (
    set_response(f"{VM}/pending", [{"key": "scsi2", "value": "/dev/disk/by-id/ata-ST4000_LOST"}]),
    set_response("/nodes/pve1/disks/list?skipsmart=1", [{"devpath": "/dev/sda", "serial": "HERE"}]),
)


def set_ha_state(state, machine="qemu/100"):
    return set_machine(machine, hastate=state, ha={"managed": 1, "state": state})


def accept_action(action, exit_status="got timeout"):
    """Let the POST succeed. Its task then fails, which ends the call soon."""
    upid = f"UPID:pve1:00000001:00000001:{NOW:08X}:qm{action}:100:mcp@pve!mcp-token:"
    ending = {"status": "stopped", "exitstatus": exit_status}

    def override(recorded):
        recorded["post"] = {"path": f"{VM}/status/{action}", "body": {}}
        recorded["post"] |= {"status": 200, "data": upid}
        set_response(f"/nodes/pve1/tasks/{upid}/status", ending)(recorded)

    return override


def load_power_recording(name):
    """Load a recording. That of the hibernated VM lacks the hibernation's task, which is added."""
    recorded = load_recording(name)
    if name == "vm-start-hibernated":
        tasks = recorded["before"]["/nodes/pve1/tasks?vmid=108&limit=5&source=all"]["data"]
        time = tasks[0]["endtime"] + 60
        upid = f"UPID:pve1:00000300:00016A85:{time:08X}:qmsuspend:108:root@pam:"
        times = {"starttime": time, "endtime": time + 2}
        tasks.insert(0, tasks[0] | times | {"upid": upid, "type": "qmsuspend"})
    return recorded
