"""A power action, its machine, and the tasks of Proxmox that carry out such actions."""

from dataclasses import dataclass, field

from ..explanations.machines import describe_lost_cluster, describe_orphaned_machines
from ..inventory.machines import parse_live_status
from ..inventory.parsing import parse_machine
from ..models import KINDS, Action, Goal, Machine, PowerResult, ProxmoxError
from ..tasks.history import fetch_machine_tasks
from ..tasks.task import Task
from ..transport.api import Api
from ..transport.failover import connect_to_quorate_node, fail_over
from ..transport.reader import ClusterReader, unknown_node_error
from ..transport.values import Row, parse_int

GOAL_BY_ACTION: dict[Action, Goal] = {  # the status that each action leads to
    "start": "running",
    "stop": "stopped",
    "shutdown": "stopped",
    "reboot": "running",
}
ACTION_BY_TASK_TYPE: dict[str, Action] = {  # what a type of task does
    f"{kind.task}{action}": action for kind in KINDS.values() for action in GOAL_BY_ACTION
}
ACTION_BY_TASK_TYPE |= {"hastart": "start", "hastop": "shutdown"}


@dataclass
class PowerRequest:
    """An action, the machine as it was before, and the task that carries the action out."""

    action: Action
    before: Machine
    notes: list[str] = field(default_factory=list)  # what a start changes, and what it meets
    task: str = ""
    was_in_progress: bool = False  # the task was under way already, so nothing was sent

    @property
    def goal(self) -> Goal:
        return GOAL_BY_ACTION[self.action]

    @property
    def is_no_op(self) -> bool:
        return self.before.status == self.goal and self.action != "reboot"

    @property
    def needs_ha(self) -> bool:
        """Whether HA has to act for it. A container's reboot starts it again by itself."""
        return self.before.managed and (self.action != "reboot" or self.before.type == "qemu")

    def is_goal_reached(self, after: Machine, seconds: float) -> bool:
        """Whether the machine is as it should be, after so many seconds.

        If it should run, it must have run for a second: a container that fails to start seems
        to run for a moment. After a reboot it has run for less time than we have waited.
        """
        if after.status != self.goal or self.goal == "stopped":
            return after.status == self.goal
        uptime = after.uptime or 0
        return uptime > 0 and (self.action != "reboot" or uptime <= seconds)

    def result(self, after: Machine, message: str, finished: bool = True) -> PowerResult:
        """Say what became of it."""
        return PowerResult(
            vm_id=after.vm_id,
            name=after.name,
            node=after.node,
            type=after.type,
            action=self.action,
            status=after.status,
            changed=after.status != self.before.status or (self.action == "reboot" and finished),
            finished=finished,
            task=self.task or None,
            message=message,
        )

    def __str__(self) -> str:
        """forced stop of VM 100 (web) on pve1"""
        return f"{action_label(self.action)} of {self.before.label}"


def action_label(action: Action) -> str:
    return "forced stop" if action == "stop" else action


def fetch_power_tasks(api: Api, machine: Machine) -> list[Task]:
    """GET /nodes/{node}/tasks: the machine's power tasks, newest first."""
    return [
        task
        for task in fetch_machine_tasks(ClusterReader(api), machine)
        if task.type in ACTION_BY_TASK_TYPE
    ]


def fetch_later_tasks(api: Api, machine: Machine, upid: str) -> list[Task]:
    """Return what began since a task, newest first: the start after a reboot, or what HA does."""
    began = int(upid.split(":")[4], 16)
    return [
        task
        for task in fetch_power_tasks(api, machine)
        if task.start_time >= began and task.upid != upid
    ]


def fetch_machine(api: Api, vm_id: int, node: str = "") -> Machine:
    """GET /cluster/resources: the machine as it was some seconds ago.

    Raises ProxmoxError if it is not on `node`, and says where it is.
    """
    fail_over(api)
    rows = api.get("cluster/resources")
    nodes = {str(row["node"]): row.get("status") for row in rows if row["type"] == "node"}
    found = [row for row in rows if row["type"] in KINDS and parse_int(row["vmid"]) == vm_id]
    if found and found[0]["node"] not in nodes:
        if not connect_to_quorate_node(api):
            raise ProxmoxError(*describe_lost_cluster(nodes))
        raise ProxmoxError(
            *describe_orphaned_machines(found[0]["node"], [parse_machine(None, found[0])])
        )
    if node and node not in nodes:
        raise unknown_node_error(node, nodes)
    if not found:
        raise ProxmoxError(
            f"There is no machine {vm_id}, or the token {api.settings.token_id} lacks VM.Audit on "
            f"/vms/{vm_id}",
            "Call list_machines to see what there is.",
        )
    machine = parse_machine(None, found[0])
    if node and machine.node != node:
        raise ProxmoxError(
            f"{machine.short} is not on {node} but on {machine.node}",
            f'If you mean that machine, call again with node="{machine.node}".',
        )
    if nodes.get(machine.node) == "offline":
        advice = "Look at the node's power. If HA manages the machine, list it in 3 minutes."
        raise ProxmoxError(f"{machine.node}, the node of {machine.short}, is offline", advice)
    return machine


def fetch_live_state(api: Api, machine: Machine) -> tuple[Machine, Row]:
    """GET /nodes/{node}/{qemu|lxc}/{vm_id}/status/current: the machine, live, and its row."""
    row = api.get(f"{machine.path}/status/current")
    return parse_live_status(row, machine), row
