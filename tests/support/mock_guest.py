"""Give guest 100 of the fixture `proxmox` a configuration, an HA state and tasks."""

from src.client import ProxmoxClient

TASKS_PATH = "nodes/pve1/tasks"
START_TIME = 0x6B2F4CDD  # of the tasks that the mock starts


def add_guest(proxmox, type="qemu", *, ha=None, config=None, pending=None, slow=False, **status):
    """Add a running guest, and return its API path.

    `pending` maps an option to its new value, or to None if it will be removed. A `slow` guest does
    not finish its shutdown. Other arguments are fields of its live status.
    """
    proxmox.add_machine(100, "pve1", type=type, ignores_shutdown=slow)
    path = f"nodes/pve1/{type}/100"
    if ha:
        status["ha"] = {"managed": 1, "state": ha}
    if status:
        running = {"vmid": 100, "name": "guest100", "status": "running", "uptime": 3600}
        proxmox.responses[f"{path}/status/current"] = running | status
    config = {"memory": 512} | (config or {})
    rows = {key: {"key": key, "value": value} for key, value in config.items()}
    for key, value in (pending or {}).items():
        rows.setdefault(key, {"key": key}).update({"pending": value} if value else {"delete": 1})
    proxmox.responses[f"{path}/config"] = config
    proxmox.responses[f"{path}/pending"] = list(rows.values())
    proxmox.responses[TASKS_PATH] = []
    return path


def hand_to_ha(proxmox, path, action):
    """Answer the action's POST as Proxmox does for HA: with a task that ends with OK at once."""
    upid = build_task("hastop", start=0)["upid"]
    proxmox.responses[f"{path}/status/{action}"] = upid
    proxmox.responses[f"{TASKS_PATH}/{upid}/status"] = {"status": "stopped", "exitstatus": "OK"}


def build_task(type, status="RUNNING", *, start=-120, end=5, user="root@pam"):
    """Return a row of the guest's task list. The times are seconds after the mock's POST."""
    row = {
        "upid": f"UPID:pve1:0000C350:0A0B0C0D:{START_TIME + start:08X}:{type}:100:{user}:",
        "node": "pve1",
        "type": type,
        "id": "100",
        "user": user,
        "starttime": START_TIME + start,
        "status": status,
    }
    return row if status == "RUNNING" else row | {"endtime": START_TIME + end}


def act(action):
    return ProxmoxClient().set_machine_state("pve1", 100, action)
