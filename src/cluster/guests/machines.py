"""The list of machines, merged from /cluster/resources and each node's guest lists.

Nodes broadcast their status every 10 s, but the data in /cluster/resources can still be five
minutes old. A node's guest lists therefore take precedence.

The guest lists lack QEMU's states, such as `io-error`, which therefore come from
/cluster/resources. `consistent_state` corrects a status that a task has changed since.

The overview waits only 3 s for a list. A later response serves the overviews of the next 30 s,
unless pvestatd's report is newer. `list_storage` requests the lists only from nodes that have an
inactive storage, or whose pvestatd is silent.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ...models import HIBERNATION_LOCK, KINDS, Machine, RunningTask
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.endpoints import NODE_STATUS, PERMISSIONS, RESOURCES
from ...transport.permissions import can_audit_all_guests
from ...transport.pvestatd import REPORT_INTERVAL
from ...transport.reader import ClusterReader
from ...transport.values import parse_rows
from ..history.boots import probe_booting
from ..history.running_tasks import probe_runs_only_for_backup
from ..parsing import GuestStatus, parse_machine
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .starts import has_qemu_responded

STATUS_GAP_LABEL = "live machine status"
# The whole request fails if a machine migrates away while the node builds the list.
GUEST_LIST_ENDPOINTS: dict[str, Endpoint[list[GuestStatus]]] = {
    kind: Endpoint(f"nodes/{{node}}/{kind}", STATUS_GAP_LABEL, retry_on_500=True) for kind in KINDS
}
# The parser is part of an endpoint's key, so one call can request both these and the lists above.
OVERVIEW_GUEST_LISTS = {
    kind: replace(
        endpoint,
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.LATE_GUEST_LISTS,
        is_cached_only_if_late=True,
        parse=parse_rows,
    )
    for kind, endpoint in GUEST_LIST_ENDPOINTS.items()
}
SNAPSHOT_LOCKS = ("snapshot", "snapshot-delete")
LOCKS_HELD_WITHOUT_TASK = ("fstrim", "mounted", HIBERNATION_LOCK)  # pct fstrim, pct mount
CREATION_LOCKS = ("clone", "create")  # a restore also uses "create"


def fetch_machines(
    reader: ClusterReader,
    live_status_nodes: Collection[str] = (),
    overview_nodes: Collection[str] = (),
) -> list[Machine]:
    """Return all machines, sorted by vm_id.

    The nodes in `live_status_nodes` are queried for the live status of their machines. So are those
    in `overview_nodes`, with OVERVIEW_GUEST_LISTS. For other nodes, the status comes from
    /cluster/resources.
    """
    resources = {
        int(row["vmid"]): row for row in reader.fetch_list(RESOURCES) if row.get("type") in KINDS
    }
    lists = _fetch_overview_lists(reader, overview_nodes)
    reader.prefetch(*GUEST_LIST_ENDPOINTS.values(), nodes=live_status_nodes)
    for kind, endpoint in GUEST_LIST_ENDPOINTS.items():
        lists |= {(kind, node): reader.fetch_list(endpoint, node) for node in live_status_nodes}
    live_rows: dict[int, GuestStatus] = {}
    for (kind, node), rows in lists.items():
        for row in rows:
            vm_id = int(row["vmid"])
            # A migrating machine may appear in the lists of both nodes.
            if vm_id not in live_rows or resources.get(vm_id, {}).get("node") == node:
                live_rows[vm_id] = {**row, "node": node, "type": kind}
    machines = []
    for vm_id in sorted(resources.keys() | live_rows.keys()):
        resource = resources.get(vm_id, {})
        is_node_offline = vm_id not in live_rows and resource["node"] not in reader.online
        machines.append(parse_machine(live_rows.get(vm_id), resource, is_node_offline))
    return machines


def _fetch_overview_lists(
    reader: ClusterReader, nodes: Collection[str]
) -> dict[tuple[str, str], list[GuestStatus]]:
    """Return guest lists by type and node, except reused ones that are older than the report."""
    lists = {}
    for kind, endpoint in OVERVIEW_GUEST_LISTS.items():
        for node in nodes:
            rows = reader.fetch_list(endpoint, node)
            age = reader.get_cache_age(endpoint, node)
            # The report's rows of guests can be one round older than the node's.
            if age is None or age <= reader.pvestatd.fetch_max_report_age(node) + REPORT_INTERVAL:
                lists[kind, node] = rows
    return lists


def probe_sees_all_guests(reader: ClusterReader) -> bool:
    """Whether `fetch_machines` is known to return every guest of the cluster."""
    return can_audit_all_guests(reader.fetch_dict(PERMISSIONS)) and not reader.fetch_error(
        RESOURCES
    )


def is_node_silent(reader: ClusterReader, machine: Machine) -> bool:
    """Whether a machine's node may be down: it has no report, and has not listed the machine."""
    return not machine.live and machine.node not in reader.reporting


def find_guest_list(reader: ClusterReader, machine: Machine) -> Endpoint[list[GuestStatus]] | None:
    """Return the endpoint of a machine's guest list, if this call has requested it.

    For a node without a report, the overview uses GUEST_LIST_ENDPOINTS, as the other calls do.
    """
    endpoint = OVERVIEW_GUEST_LISTS[machine.type]
    if not (machine.node in reader.reporting and reader.has_requested(endpoint, machine.node)):
        endpoint = GUEST_LIST_ENDPOINTS[machine.type]
    return endpoint if reader.has_requested(endpoint, machine.node) else None


def is_qemu_silent(machine: Machine, status: GuestStatus) -> bool:
    """Whether a VM's status/current says "running" only because the VM has a process.

    `vmstatus` falls back to that state if QEMU does not respond within 3 s.
    """
    is_running = machine.type == "qemu" and status.get("qmpstatus") == "running"
    return is_running and not has_qemu_responded(status)


def peek_qemu_state(reader: ClusterReader, vm: Machine) -> str | None:
    """Return the state in a VM's own status, if this call has read one that shows it."""
    endpoint = build_live_status_endpoint(vm)
    status = reader.peek(endpoint) if reader.has_requested(endpoint) else None
    if status is None or is_qemu_silent(vm, status):
        return None
    return parse_live_status(status, vm).status


def probe_old_qemu_state(reader: ClusterReader, vm: Machine) -> bool:
    """Whether a state such as `paused` rests on an overdue report of pvestatd."""
    if peek_qemu_state(reader, vm):
        return False
    # A plain list does not wait for the node's status.
    return reader.has_requested(NODE_STATUS, vm.node) and reader.pvestatd.probe_overdue(vm.node)


def fetch_machines_with_tasks(
    reader: ClusterReader, machines: Iterable[Machine], history: TaskHistory
) -> list[Machine]:
    """Return the machines with `task`, `runs_only_for_backup` and `lock_without_task` filled in.

    `task` is the machine's oldest running task.
    """
    running = [task for task in history.running if task not in history.waiting]
    tasks_by_id = {task.vm_id: task for task in running}
    backup_jobs = {t.node: t for t in running if t.type == "vzdump" and not t.id}
    result = []
    for machine in machines:
        task = tasks_by_id.get(machine.vm_id)
        # A machine that is locked by a backup may have no task of its own, so use the node's
        # running backup job. The backup of a container also creates and deletes a snapshot.
        if machine.lock == "backup" or (machine.type == "lxc" and machine.lock in SNAPSHOT_LOCKS):
            task = task or backup_jobs.get(machine.node)
        if task:
            since = reader.fetch_time_formatter().format(task.start_time)
            running_task = RunningTask(task.label, task.start_time, task.user, since)
            busy = replace(machine, task=running_task)
            is_off = probe_runs_only_for_backup(history, busy)
            result.append(replace(busy, runs_only_for_backup=is_off))
        elif _probe_stale_lock(machine, history):
            result.append(replace(machine, lock_without_task=True))
        else:
            result.append(machine)
    return result


def ignore_backup_processes(machines: Iterable[Machine]) -> list[Machine]:
    """Return the machines, with the status "stopped" for each VM that runs only for its backup."""
    return [
        replace(machine, status="stopped", uptime=None) if machine.runs_only_for_backup else machine
        for machine in machines
    ]


def _probe_stale_lock(machine: Machine, history: TaskHistory) -> bool:
    """Return True if a machine is locked but no running task holds the lock."""
    if not machine.lock or machine.lock in LOCKS_HELD_WITHOUT_TASK:
        return False
    if machine.status == "unknown" or history.is_empty:  # a token without Sys.Audit sees no tasks
        return False
    if machine.lock == "backup" and probe_booting(history, machine.node):
        return False  # Proxmox removes backup locks before it starts the machines
    # A clone task has the ID of the source machine, so the new machine appears to have no task.
    cloning_nodes = {task.node for task in history.running if task.operation is Operation.CLONE}
    return machine.lock not in CREATION_LOCKS or machine.node not in cloning_nodes


def build_live_status_endpoint(machine: Machine) -> Endpoint[GuestStatus]:
    return Endpoint(f"{machine.path}/status/current", STATUS_GAP_LABEL, timeout=5.0)


def parse_live_status(row: GuestStatus, machine: Machine) -> Machine:
    """Parse a status/current response into an updated Machine.

    The response lacks the node and the guest type, so both are copied from `machine`.
    """
    return parse_machine(row, {"node": machine.node, "type": machine.type, "vmid": machine.vm_id})
