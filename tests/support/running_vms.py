"""Overrides that replace the healthy cluster's guests with running VMs that have guest agents."""

from tests.support.overrides import (
    NODES,
    Override,
    build_file_system,
    build_interface,
    set_guest_agent_data,
    set_response,
)
from tests.support.replay import Row
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, add_backup_task

VM_LIST = "/nodes/pve1/qemu"
AGENT_COMMANDS = ("network-get-interfaces", "get-fsinfo")


def run_only_vms(count: int, agent_seconds: float = 0) -> Override:
    """Leave only the VMs 100 and up, on pve1. Their root file systems are 40% full."""

    def override(recorded: Row) -> None:
        before = recorded["before"]
        resources = before["/cluster/resources"]["data"]
        resources[:] = [row for row in resources if row["type"] not in ("qemu", "lxc")]
        for node in NODES:
            before[f"/nodes/{node}/qemu"]["data"] = []
            before[f"/nodes/{node}/lxc"]["data"] = []
        for vm_id in range(100, 100 + count):
            row = {"vmid": vm_id, "name": f"vm{vm_id}", "status": "running", "uptime": 9 * DAY}
            before[VM_LIST]["data"].append(row)
            resources.append(row | {"id": f"qemu/{vm_id}", "type": "qemu", "node": "pve1"})
            path = f"{VM_LIST}/{vm_id}"
            status = row | {"qmpstatus": "running", "running-qemu": "10.0.2", "agent": 1}
            set_response(f"{path}/status/current", status)(recorded)
            before.pop(f"{path}/config?current=1", None)
            interfaces = [build_interface("ens18", f"10.0.0.{vm_id}")]
            set_guest_agent_data(vm_id, interfaces, [build_file_system("/", 40, total=8)])(recorded)
            for command in AGENT_COMMANDS:
                before[f"{path}/agent/{command}"]["seconds"] = agent_seconds
        add_backup_task(NOW - HOUR, *range(100, 100 + count), node="pve1")(recorded)

    return override


def silence_agents(*vm_ids: int) -> Override:
    """Let Proxmox ping the agents of these VMs on pve1 in vain."""

    def override(recorded: Row) -> None:
        for vm_id in vm_ids:
            for command in AGENT_COMMANDS:
                failure = {"status": 500, "reason": "QEMU guest agent is not running", "seconds": 3}
                recorded["before"][f"{VM_LIST}/{vm_id}/agent/{command}"] = failure

    return override
