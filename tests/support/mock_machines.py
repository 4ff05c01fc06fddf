"""The machines that `MockProxmox.add_machine` adds, and the responses that show them."""

from dataclasses import dataclass

from src.models import KINDS

STATUSES = ("running", "stopped")
# A reboot counts as finished once the wait is longer than the uptime.
INITIAL_UPTIME = 3600
UPTIME_AFTER_START = 1


@dataclass
class MockMachine:
    """A VM or container. `MockProxmox.add_machine` describes the attributes."""

    vm_id: int
    node: str
    type: str
    name: str
    status: str
    task_error: str | None
    ignores_shutdown: bool
    uptime: int = INITIAL_UPTIME

    def __post_init__(self):
        if self.type not in KINDS:
            raise ValueError(f'type must be "qemu" (VM) or "lxc" (container), not {self.type!r}')
        if self.status not in STATUSES:
            raise ValueError(f'status must be "running" or "stopped", not {self.status!r}')

    @property
    def path(self):
        return f"nodes/{self.node}/{self.type}/{self.vm_id}"

    def build_row(self):
        """Return the machine's row for a list."""
        return {
            "vmid": self.vm_id,
            "node": self.node,
            "type": self.type,
            "name": self.name,
            "status": self.status,
            "uptime": self.uptime if self.status == "running" else 0,
        }

    def build_live_status(self):
        status = self.build_row()
        if self.type == "qemu" and self.status == "running":
            status["running-qemu"] = "10.0.2"  # shows that QEMU responds, which a reboot needs
        return status

    def build_upid(self, action, process_id):
        task_type = f"{KINDS[self.type].task}{action}"
        return (
            f"UPID:{self.node}:{process_id:08X}:0A0B0C0D:6B2F4CDD:{task_type}:{self.vm_id}:"
            "mcp@pve!mcp-token:"
        )

    def build_task_status(self, action):
        if self.ignores_shutdown and action in ("shutdown", "reboot"):
            return {"status": "running"}  # Proxmox waits for 60 s, which is longer than the tools
        return {"status": "stopped", "exitstatus": self.task_error or "OK"}

    def carry_out(self, action):
        self.status = "running" if action in ("start", "reboot") else "stopped"
        self.uptime = UPTIME_AFTER_START


def build_responses(machines):
    """Return the responses, by path, of a cluster with quorum that has these machines."""
    if not machines:
        return {}
    nodes = sorted({machine.node for machine in machines})
    node_rows = [{"type": "node", "node": node, "status": "online"} for node in nodes]
    responses = {
        "nodes": node_rows,
        "cluster/resources": node_rows + [machine.build_row() for machine in machines],
        "cluster/status": [
            {"type": "cluster", "name": "mock", "quorate": 1},
            *({"type": "node", "name": node, "online": 1} for node in nodes),
        ],
    }
    responses |= {f"nodes/{node}/{kind}": [] for node in nodes for kind in KINDS}
    for machine in machines:
        responses[f"nodes/{machine.node}/{machine.type}"].append(machine.build_row())
        responses[f"{machine.path}/status/current"] = machine.build_live_status()
    return responses
