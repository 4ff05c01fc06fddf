"""The list of machines, merged from /cluster/resources and each node's guest lists.

Nodes broadcast their status every 10 s, but the data in /cluster/resources can still be five
minutes old. A node's guest lists therefore take precedence.

The guest lists lack states such as `io-error`, so a list without details can show an outdated one,
even after a restart. The overview caches the lists, and asks a node again if its cached list
contradicts /cluster/resources. `list_storage` requests them only from nodes that have an inactive
storage that guests can use, or whose pvestatd is silent.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ...models import HIBERNATION_LOCK, KINDS, Machine, RunningTask
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.endpoints import NODE_STATUS, PERMISSIONS, RESOURCES, ResourceRow
from ...transport.permissions import can_audit_all_guests
from ...transport.pvestatd import REPORT_LIFETIME
from ...transport.reader import ClusterReader
from ...transport.values import parse_int, parse_rows
from ..history.boots import probe_booting
from ..history.running_tasks import probe_runs_only_for_backup
from ..parsing import GuestStatus, parse_machine
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation

# The whole request fails if a machine migrates away while the node builds the list.
GUEST_LIST_ENDPOINTS: dict[str, Endpoint[list[GuestStatus]]] = {
    kind: Endpoint(f"nodes/{{node}}/{kind}", "live machine status", retry_on_500=True)
    for kind in KINDS
}
# The overview reads every node's lists, so it lets the next calls reuse them. The parser is part
# of an endpoint's key, so one call can request both these and the lists above.
CACHED_GUEST_LISTS = {
    kind: replace(
        endpoint,
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.GUEST_LISTS,
        parse=parse_rows,
    )
    for kind, endpoint in GUEST_LIST_ENDPOINTS.items()
}
# A cached list and /cluster/resources, which normally lags by up to 15 s, are not equally old.
MAX_UPTIME_DIFFERENCE = Ttl.GUEST_LISTS + 15
SNAPSHOT_LOCKS = ("snapshot", "snapshot-delete")
LOCKS_HELD_WITHOUT_TASK = ("fstrim", "mounted", HIBERNATION_LOCK)  # pct fstrim, pct mount
CREATION_LOCKS = ("clone", "create")  # a restore also uses "create"


def fetch_machines(
    reader: ClusterReader,
    live_status_nodes: Collection[str] = (),
    cached_list_nodes: Collection[str] = (),
) -> list[Machine]:
    """Return all machines, sorted by vm_id.

    The nodes in `live_status_nodes` are queried for the live status of their machines. So are those
    in `cached_list_nodes`, unless a cached list confirms /cluster/resources. For other nodes, the
    status comes from /cluster/resources.
    """
    resources = {
        int(row["vmid"]): row for row in reader.fetch_list(RESOURCES) if row.get("type") in KINDS
    }
    lists = _fetch_lists_unless_confirmed(reader, cached_list_nodes, resources)
    for kind, endpoint in GUEST_LIST_ENDPOINTS.items():
        reader.prefetch(endpoint, nodes=live_status_nodes)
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


def probe_sees_all_guests(reader: ClusterReader) -> bool:
    """Whether `fetch_machines` is known to return every guest of the cluster."""
    return can_audit_all_guests(reader.fetch_dict(PERMISSIONS)) and not reader.fetch_error(
        RESOURCES
    )


def is_node_silent(reader: ClusterReader, machine: Machine) -> bool:
    """Whether a machine's node may be down. An unknown status can also just be outdated."""
    return machine.status == "unknown" and machine.node not in reader.reporting


def has_missed_guest_list(reader: ClusterReader, machine: Machine) -> bool:
    """Whether a machine's guest list was requested, but has not confirmed its status."""
    if machine.live:
        return False
    if reader.has_requested(GUEST_LIST_ENDPOINTS[machine.type], machine.node):
        return True
    cached_list = CACHED_GUEST_LISTS[machine.type]
    is_requested = reader.has_requested(cached_list, machine.node)
    return is_requested and reader.get_cache_age(cached_list, machine.node) is None


def get_cached_list_age(reader: ClusterReader, machine: Machine) -> float:
    """Return the age of the cached guest list that has confirmed a reported status, or 0."""
    cached_list = CACHED_GUEST_LISTS[machine.type]
    if machine.live or not reader.has_requested(cached_list, machine.node):
        return 0
    return reader.get_cache_age(cached_list, machine.node) or 0


def probe_old_qemu_state(history: TaskHistory, vm: Machine) -> bool:
    """Whether a state such as `paused` rests on an overdue report of pvestatd."""
    reader = history.reader
    live_status = build_live_status_endpoint(vm)
    if reader.has_requested(live_status) and reader.peek(live_status) is not None:
        return False
    # A plain list waits for the node's status only if a task may have ended the state.
    tasks = history.list_tasks_active_since(reader.now - REPORT_LIFETIME, ("qmstart", "qmresume"))
    may_ask = reader.has_requested(NODE_STATUS, vm.node) or any(t.vm_id == vm.vm_id for t in tasks)
    return may_ask and reader.pvestatd.probe_overdue(vm.node)


def _fetch_lists_unless_confirmed(
    reader: ClusterReader, nodes: Collection[str], resources: dict[int, ResourceRow]
) -> dict[tuple[str, str], list[GuestStatus]]:
    """Return guest lists by type and node, except the cached ones that confirm `resources`.

    If a cached list contradicts `resources`, either may be outdated, so the node is asked again.
    Without a response, the cached list wins, except for a machine that may have started since.
    """
    just_started = {
        vm_id
        for vm_id, resource in resources.items()
        if 0 < (parse_int(resource.get("uptime")) or 0) <= MAX_UPTIME_DIFFERENCE
    }
    lists = {}
    rechecks = {}
    for kind, cached_list in CACHED_GUEST_LISTS.items():
        for node in nodes:
            rows = reader.fetch_list(cached_list, node)
            if reader.get_cache_age(cached_list, node) is None:
                lists[kind, node] = rows
            elif not all(_agrees(row, resources.get(int(row["vmid"]), {})) for row in rows):
                lists[kind, node] = [row for row in rows if int(row["vmid"]) not in just_started]
                endpoint = replace(GUEST_LIST_ENDPOINTS[kind], timeout=DETAIL_TIMEOUT)
                rechecks[kind, node] = endpoint.for_node(node)
    responses = reader.fetch_many(rechecks)
    return lists | {key: rows for key, rows in responses.items() if isinstance(rows, list)}


def _agrees(row: GuestStatus, resource: ResourceRow) -> bool:
    """Whether two rows show the same run of a machine. Only `resource` has states like paused."""
    status = resource.get("status", "unknown")
    if status == "unknown" or (status == "stopped") != (row.get("status") == "stopped"):
        return False
    difference = (parse_int(row.get("uptime")) or 0) - (parse_int(resource.get("uptime")) or 0)
    return abs(difference) <= MAX_UPTIME_DIFFERENCE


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
    return Endpoint(f"{machine.path}/status/current", "live machine status", timeout=5.0)


def parse_live_status(row: GuestStatus, machine: Machine) -> Machine:
    """Parse a status/current response into an updated Machine.

    The response lacks the node and the guest type, so both are copied from `machine`.
    """
    return parse_machine(row, {"node": machine.node, "type": machine.type, "vmid": machine.vm_id})
