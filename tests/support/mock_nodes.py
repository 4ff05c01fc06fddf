"""The nodes and storages that `MockProxmox` adds, and their rows in Proxmox's responses."""

from dataclasses import dataclass

NODE_STATUSES = ("online", "offline")
NODE_UPTIME = 30 * 24 * 3600


def _check_usage(used_name, used, total_name, total):
    if not 0 <= used <= total:
        raise ValueError(f"{used_name} must be from 0 to {total_name} ({total} bytes), not {used}")


@dataclass
class MockNode:
    """A node with figures. `MockProxmox.add_node` describes the attributes."""

    status: str
    cpu: float
    cpus: int
    memory_used: int
    memory_total: int

    def __post_init__(self):
        if self.status not in NODE_STATUSES:
            raise ValueError(f'status must be "online" or "offline", not {self.status!r}')
        if not 0 <= self.cpu <= 1:
            raise ValueError(f"cpu must be from 0 to 1, such as 0.25 for 25%, not {self.cpu!r}")
        _check_usage("memory_used", self.memory_used, "memory_total", self.memory_total)

    def build_live_status(self):
        return {
            "cpu": self.cpu,
            "cpuinfo": {"cpus": self.cpus},
            "memory": {"used": self.memory_used, "total": self.memory_total},
            "uptime": NODE_UPTIME,
        }

    def build_figures(self, explicit_status):
        """Return the figures for the node's row. Those in a test's own nodes/N/status win.

        The server prefers the row's CPU figures, and takes an older uptime in the row for a sign
        that pvestatd hangs.
        """
        status = explicit_status if isinstance(explicit_status, dict) else {}
        memory = status.get("memory", {})
        return {
            "cpu": status.get("cpu", self.cpu),
            "maxcpu": status.get("cpuinfo", {}).get("cpus", self.cpus),
            "mem": memory.get("used", self.memory_used),
            "maxmem": memory.get("total", self.memory_total),
            "uptime": status.get("uptime", NODE_UPTIME),
        }


@dataclass
class MockStorage:
    """A storage on one node. `MockProxmox.add_storage` describes the attributes."""

    storage: str
    node: str
    used: int
    total: int
    type: str
    shared: bool
    active: bool

    def __post_init__(self):
        _check_usage("used", self.used, "total", self.total)

    @property
    def content(self):
        return "backup" if self.type == "pbs" else "images,rootdir"

    def build_row(self):
        """Return the storage's row for its node's list, which has zeros if it is inactive."""
        used, total = (self.used, self.total) if self.active else (0, 0)
        return {
            "storage": self.storage,
            "type": self.type,
            "content": self.content,
            "shared": int(self.shared),
            "enabled": 1,
            "active": int(self.active),
            "used": used,
            "avail": total - used,
            "total": total,
        }

    def build_resource(self, is_node_online):
        """Return the storage's row for cluster/resources."""
        row = {
            "type": "storage",
            "storage": self.storage,
            "node": self.node,
            "plugintype": self.type,
            "content": self.content,
            "shared": int(self.shared),
            "status": "unknown",
        }
        if is_node_online and self.active:
            row |= {"status": "available", "disk": self.used, "maxdisk": self.total}
        return row
