"""The PowerRequest class, and functions that fetch the target machine and its power tasks."""

from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from typing import override

from ..cluster.backups.guest_names import fetch_names
from ..cluster.guests.pending_changes import build_pending_changes_endpoint
from ..cluster.nodes.ha_rules import INACTIVE_HA_STATES
from ..cluster.parsing import GuestStatus, parse_machine
from ..cluster.tasks.task import Task, parse_task_type
from ..cluster.tasks.task_lists import fetch_machine_tasks
from ..diagnostics.explanations.machines import (
    build_isolated_node_error,
    build_orphaned_machines_error,
)
from ..diagnostics.explanations.nodes import OFFLINE_NODE_ADVICE
from ..models import KINDS, Action, Goal, Machine, PowerResult, ProxmoxError
from ..transport.api import Api
from ..transport.deadlines import REBOOT_CHECK_TIMEOUT
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import PERMISSIONS, ResourceRow
from ..transport.permissions import has_privilege
from ..transport.quorum import QUORUM_TIMEOUT, probe_isolated, probe_may_lack_members
from ..transport.reader import ClusterReader, build_unknown_node_error, send_by_deadline
from ..transport.values import Row, parse_int

TARGET_STATUS_BY_ACTION: dict[Action, Goal] = {
    "start": "running",
    "stop": "stopped",
    "shutdown": "stopped",
    "reboot": "running",
}
ACTION_BY_TASK_TYPE: dict[str, Action] = {
    f"{kind.task}{action}": action for kind in KINDS.values() for action in TARGET_STATUS_BY_ACTION
}
ACTION_BY_TASK_TYPE |= {"hastart": "start", "hastop": "shutdown"}
# These tasks end before their action is complete: a VM's reboot task when the guest is down, and
# an HA task when the request is queued.
TASK_TYPES_WITH_FOLLOW_UP = ("qmreboot", "hastart", "hastop")
# In these states, HA shuts a running guest down, and discards further requests to stop it. The
# shutdown has no task while it waits for a worker. A disabled guest has the state "stopped" too.
HA_STOPPING_STATES = ("request_stop", "stopped")


@dataclass
class PowerRequest:
    """A power action on one machine.

    Attributes:
        before: The machine's state before the action.
        reader: Holds the pending changes and the node's resources from before the action. Its Api
            has the URL at which the action is checked and sent.
        first_status: The status/current response from which `before` was parsed.
        earlier_tasks: The machine's latest tasks before the action, newest first.
        has_read_tasks: Whether those tasks have arrived.
        is_memory_unchecked: Whether it is unknown if the VM has saved memory.
        timeout: The seconds that the POST gives the guest to shut down. None for Proxmox's default.
        task: The UPID of the task that carries out the action, or "" if there is none yet.
        was_in_progress: Whether the action was already in progress, so that this call sent nothing.
        was_interrupted: Whether another call has sent a forced stop during the action.
        joined_outcome: The outcome of another call that has sent the same action, if there is one.
    """

    action: Action
    before: Machine
    reader: ClusterReader
    first_status: GuestStatus = field(default_factory=GuestStatus)
    earlier_tasks: list[Task] = field(default_factory=list)
    has_read_tasks: bool = False
    is_memory_unchecked: bool = False
    timeout: int | None = None
    task: str = ""
    was_in_progress: bool = False
    was_interrupted: bool = False
    joined_outcome: Future[PowerResult] | None = None

    @property
    def target_status(self) -> Goal:
        return TARGET_STATUS_BY_ACTION[self.action]

    @property
    def task_type(self) -> str:
        """The type of the task that carries out the action. Example: qmstart."""
        return parse_task_type(self.task)

    @property
    def must_be_sent(self) -> bool:
        """Whether the action is neither in progress nor unnecessary."""
        is_needed = self.action == "reboot" or self.before.status != self.target_status
        return is_needed and not self.was_in_progress

    @property
    def is_handled_by_ha(self) -> bool:
        """Whether HA carries out the action.

        HA handles every action on an HA-managed machine, except for the reboot of a container.
        """
        return self.before.managed and (self.action != "reboot" or self.before.type == "qemu")

    @property
    def pending_changes_endpoint(self) -> Endpoint[list[Row]]:
        endpoint = build_pending_changes_endpoint(self.before)
        if self.action == "reboot":
            return replace(endpoint, timeout=REBOOT_CHECK_TIMEOUT)
        return endpoint

    def fetch_pending_rows(self) -> list[Row] | None:
        """Return the machine's options from before the action, or None if they cannot be read."""
        endpoint = self.pending_changes_endpoint
        return self.reader.peek(endpoint, timeout=endpoint.timeout)

    def has_reached_target_status(self, after: Machine, elapsed: float) -> bool:
        """Whether the machine has reached the requested state.

        `after` is the machine's current state. `elapsed` is the number of seconds since the action
        began.
        """
        if after.status != self.target_status or self.target_status == "stopped":
            return after.status == self.target_status
        uptime = after.uptime or 0
        # A container that fails to start appears to run for a moment, but has no uptime. After a
        # reboot, the uptime must have begun during the action.
        return uptime > 0 and (self.action != "reboot" or uptime <= elapsed)

    def build_result(self, after: Machine, message: str, finished: bool = True) -> PowerResult:
        """Build the tool's result from the machine's state after the action."""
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

    @override
    def __str__(self) -> str:
        """Name the action and the machine. Example: forced stop of VM 100 (web) on pve1."""
        return f"{format_action(self.action)} of {self.before.label}"


def format_action(action: Action) -> str:
    return "forced stop" if action == "stop" else action


def fetch_power_tasks(api: Api, machine: Machine) -> list[Task] | None:
    """Return the machine's start, stop, shutdown and reboot tasks, newest first.

    Returns None if the request fails.
    """
    tasks = fetch_machine_tasks(ClusterReader(api), machine)
    if tasks is None:
        return None
    return [task for task in tasks if task.type in ACTION_BY_TASK_TYPE]


def fetch_machine(api: Api, vm_id: int, node: str = "") -> Machine:
    """Look up a machine in /cluster/resources, whose data is a few seconds old."""
    return parse_machine(None, _fetch_resource(api, vm_id, node))


def fetch_live_machine(api: Api, vm_id: int, node: str) -> Machine:
    """Merge a machine's live status with /cluster/resources, as the list of machines does."""
    resource = _fetch_resource(api, vm_id, node)
    listed = parse_machine(None, resource)
    live = parse_machine(fetch_live_status(api, listed), resource)
    return replace(live, ha=listed.ha or live.ha)  # the live status lacks the state "ignored"


def _fetch_resource(api: Api, vm_id: int, node: str) -> ResourceRow:
    """Return a machine's row of /cluster/resources.

    Raises ProxmoxError if the machine does not exist, is not on `node`, or its node is offline.
    """
    rows: list[ResourceRow] = send_by_deadline(api, lambda: api.get("cluster/resources"))
    node_statuses = {str(row["node"]): row.get("status") for row in rows if row["type"] == "node"}
    matches = [row for row in rows if row["type"] in KINDS and parse_int(row["vmid"]) == vm_id]
    machine = parse_machine(None, matches[0]) if matches else None
    if machine and machine.node not in node_statuses:
        raise _explain_unlisted_node(api, machine, node_statuses.keys())
    if node and node not in node_statuses:
        raise build_unknown_node_error(node, node_statuses)
    if not machine:
        raise _explain_missing_machine(api, vm_id)
    is_offline = node_statuses[machine.node] == "offline"
    if is_offline and machine.name is None:
        machine = replace(machine, name=fetch_names(ClusterReader(api), [machine]).get(vm_id))
    if node and machine.node != node:
        raise ProxmoxError(
            f"{machine.short} is on {machine.node}, not on {node}",
            f'If this is the right machine, call again with node="{machine.node}".',
        )
    if is_offline:
        raise ProxmoxError(
            f"{machine.short} is on {machine.node}, which is offline",
            f"{OFFLINE_NODE_ADVICE} {_describe_failover(machine)}",
        )
    return matches[0]


def _explain_unlisted_node(api: Api, machine: Machine, nodes: Collection[str]) -> ProxmoxError:
    reader = ClusterReader(api, QUORUM_TIMEOUT)
    if probe_isolated(reader, nodes):
        return build_isolated_node_error(nodes)
    if probe_may_lack_members(reader, nodes):
        return ProxmoxError(
            f"{machine.short} is on {machine.node}, which Proxmox does not list as a node, and the "
            "cluster's quorum is lost or unknown",
            "Call list_infrastructure to see what is wrong.",
        )
    return build_orphaned_machines_error(machine.node, [machine])


def _describe_failover(machine: Machine) -> str:
    """Say what to expect of HA for a machine on an offline node."""
    if not machine.managed:
        return "HA does not manage the machine, so it will not fail over, even if it is replicated."
    if machine.ha in INACTIVE_HA_STATES:
        return f"The machine is in HA state {machine.ha}, in which HA does not recover it."
    return "If HA manages the machine, call list_machines in 3 minutes."


def _explain_missing_machine(api: Api, vm_id: int) -> ProxmoxError:
    """Return the error for a machine that /cluster/resources does not list.

    The machine may still exist, because Proxmox hides machines that the token may not audit.
    """
    cause = f"Machine {vm_id} was not found"
    path = f"/vms/{vm_id}"
    permissions = ClusterReader(api, DETAIL_TIMEOUT).fetch_dict(PERMISSIONS)
    if not has_privilege(permissions, path if path in permissions else "/vms", "VM.Audit"):
        cause += (
            f": it does not exist, or the token {api.settings.token_id} lacks VM.Audit on {path}"
        )
    return ProxmoxError(cause, "Call list_machines to see the available machines.")


def fetch_live_status(api: Api, machine: Machine) -> GuestStatus:
    """Fetch status/current from the machine's node. Raises ProxmoxError if that fails."""
    status: GuestStatus = send_by_deadline(api, lambda: api.get(f"{machine.path}/status/current"))
    return status
