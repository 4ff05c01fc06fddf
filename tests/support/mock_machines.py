"""The machines that `MockProxmox.add_machine` adds, and their rows in Proxmox's responses."""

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

    def build_resource(self, is_node_online):
        """Return the machine's row for cluster/resources.

        On an offline node it keeps its name, which Proxmox forgets after five minutes.
        """
        row = self.build_row()
        if not is_node_online:
            row["status"] = "unknown"
            del row["uptime"]
        return row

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
            return {"status": "running"}  # Proxmox waits longer than the tools
        return {"status": "stopped", "exitstatus": self.task_error or "OK"}

    def carry_out(self, action):
        self.status = "running" if action in ("start", "reboot") else "stopped"
        self.uptime = UPTIME_AFTER_START
