"""Scenarios: tool calls that run against a replayed recording of a real cluster.

Most start from a healthy cluster and override some of its responses.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any, NamedTuple

from pydantic_core import from_json, to_json

from tests.support.overrides import NODES, Override, ensure_response, set_resource, set_row
from tests.support.replay import Row, load_recording
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task, add_shutdown_task

NOW = 1797534200  # when tests/recordings/health was recorded
SHARED_STORAGE = "shared-lvm"  # holds the disks of the machines that HA runs
TOOL_BY_ACTION = {"start": "start_machine", "reboot": "reboot_machine"}  # otherwise stop_machine
CALL_TIMES: dict[str, tuple[int, ...]] = {  # seconds into a recording at which to call
    "daemon-hung": (2,),
    "no-quorum": (12,),
    "9.2/entry-node-dies": (2,),
    "9.2/node-dies": (2, 20, 70, 150, 320),
}


class Scenario(NamedTuple):
    """One tool call against a replayed recording of a cluster.

    `recording` is a recording, or a function that builds one when needed. `at` is the time of the
    tool call, in seconds after the recorded event, such as a node failure.
    """

    title: str
    recording: Row | Callable[[], Row]
    tool: str
    arguments: Row
    at: float | None = None

    @property
    def recorded(self) -> Row:
        """Return the recording, and build it first if `recording` is a factory function."""
        return self.recording() if callable(self.recording) else self.recording


def build_scenarios_by_recording(tool: str, *names: str) -> dict[str, list[Scenario]]:
    """Map each recording name to the scenarios that call `tool` against that recording."""
    return {
        name: [
            Scenario(f"after {at} s" if at else "", partial(load_recording, name), tool, {}, at)
            for at in CALL_TIMES.get(name, (0,))
        ]
        for name in names
    }


def power_scenario(
    title: str, recorded: Row, action: str = "", at: float | None = None
) -> Scenario:
    """Return a scenario that calls a power tool. `action` defaults to the recorded action."""
    target = {key: recorded["action"][key] for key in ("vm_id", "node")}
    action = action or recorded["action"]["action"]
    force = {"force": True} if action == "stop" else {}
    return Scenario(title, recorded, TOOL_BY_ACTION.get(action, "stop_machine"), target | force, at)


def healthy_scenario(title: str, tool: str, *overrides: Override, **arguments: Any) -> Scenario:
    """Return a scenario that calls `tool` on the healthy cluster with these overrides."""
    return Scenario(title, partial(healthy_recording, *overrides), tool, arguments, 0)


def healthy_recording(*overrides: Override) -> Row:
    """Return the recording of the healthy cluster with these overrides applied."""
    recorded: Row = from_json(_build_healthy_json())
    for override in overrides:
        override(recorded)
    for node_row in recorded["before"]["/nodes"].get("data") or ():
        if status := ensure_response(recorded, f"/nodes/{node_row['node']}/status").get("data"):
            status["uptime"] = node_row.get("uptime")
    return recorded


def infrastructure_scenario(title: str, *overrides: Override) -> Scenario:
    """Return a scenario that calls list_infrastructure on the healthy cluster with overrides."""
    return healthy_scenario(title, "list_infrastructure", *overrides)


@cache
def _build_healthy_json() -> bytes:
    """Return the healthy cluster's recording as JSON.

    This is the "9.2/lists" recording with its problems removed.
    """
    recorded = load_recording("9.2/lists")
    recorded["now"] = NOW
    before = recorded["before"]
    del before["/cluster/tasks"]
    for path in list(before):
        is_machine_status = path.endswith("/status/current") and "/ha/" not in path
        if is_machine_status or "?type=" in path:
            del before[path]  # the replay derives these from the list responses
    add_backup_job(NOW - 2 * HOUR, all=1)(recorded)
    set_resource("qemu/103", status="running")(recorded)
    for kind, vm_id in (("qemu", 104), ("qemu", 108), ("lxc", 204)):
        set_resource(f"{kind}/{vm_id}", lock=None)(recorded)
        set_row(f"/nodes/pve1/{kind}", "vmid", vm_id, lock=None)(recorded)
    # The backup and shutdown tasks were no longer listed when the recording was made.
    for node in NODES:
        set_row("/nodes", "node", node, uptime=30 * DAY)(recorded)
        before[f"/nodes/{node}/status"]["data"]["loadavg"] = ["0.52", "0.40", "0.31"]
        machines = []
        for kind in ("qemu", "lxc"):
            for machine in before[f"/nodes/{node}/{kind}"]["data"]:
                machines.append(machine["vmid"])
                if machine["status"] == "stopped":
                    add_shutdown_task(machine["vmid"], kind, node, NOW - 3 * DAY - 9)(recorded)
        add_backup_task(NOW - 2 * HOUR, *machines, node=node)(recorded)
    _move_ha_disks_to_shared_storage(recorded)
    return to_json(recorded)


def _move_ha_disks_to_shared_storage(recorded: Row) -> None:
    """With their local disks, the machines that HA runs could not start on another node."""
    size = {"total": 500 << 30, "used": 100 << 30, "avail": 400 << 30}
    fields = {"shared": 1, "content": "images,rootdir"}
    for node in NODES:
        resource = fields | {"type": "storage", "storage": SHARED_STORAGE, "node": node}
        resource |= {"plugintype": "lvm", "status": "available"}
        resource |= {"maxdisk": size["total"], "disk": size["used"]}
        set_resource(f"storage/{node}/{SHARED_STORAGE}", **resource)(recorded)
        row = fields | size | {"type": "lvm", "enabled": 1, "active": 1}
        set_row(f"/nodes/{node}/storage", "storage", SHARED_STORAGE, **row)(recorded)
    _move_disk_to_shared_storage(recorded, "/nodes/pve3/qemu/400", "scsi0")
    _move_disk_to_shared_storage(recorded, "/nodes/pve3/lxc/402", "rootfs")


def remove_shared_storage(recorded: Row) -> None:
    """Remove the healthy cluster's shared storage, which could hang if its server were gone."""
    for path in ("/cluster/resources", *(f"/nodes/{node}/storage" for node in NODES)):
        response = recorded["before"][path]
        response["data"] = [row for row in response["data"] if row.get("storage") != SHARED_STORAGE]


def put_under_ha(vm: str, node: str = "pve1") -> Override:
    """Let HA run a VM of the healthy cluster, with its disk on the shared storage."""

    def override(recorded: Row) -> None:
        set_resource(vm, hastate="started")(recorded)
        _move_disk_to_shared_storage(recorded, f"/nodes/{node}/{vm}", "scsi0")

    return override


def _move_disk_to_shared_storage(recorded: Row, machine_path: str, option: str) -> None:
    config = ensure_response(recorded, f"{machine_path}/config?current=1")["data"]
    config[option] = config[option].replace("local", SHARED_STORAGE)
