"""Every machine once: its node's own answer, over what the cluster last heard of it.

The nodes tell the cluster about themselves every 10 s, but what it heard can be five minutes
old. So each node that is not offline is asked as well.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ..models import KINDS, Machine, RunningTask
from ..tasks.history import TaskHistory
from ..tasks.task import Operation, Task
from ..text.times import TimeFormatter
from ..transport.endpoint import Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import Row
from .nodes import probe_booting
from .parsing import parse_machine

# If one of them moves away while it is read, the whole list fails.
MACHINE_LISTS = {
    kind: Endpoint(f"nodes/{{node}}/{kind}", "the live state of machines", retry_on_500=True)
    for kind in KINDS
}
SNAPSHOT_LOCKS = ("snapshot", "snapshot-delete")  # locks
TASKLESS_LOCKS = ("fstrim", "mounted", "suspended")  # by pct fstrim, pct mount, and hibernation
CREATION_LOCKS = ("clone", "create")  # restoring is creating, too


def fetch_machines(reader: ClusterReader, live_on: Collection[str] = ()) -> list[Machine]:
    """Return every machine once, by vm_id. The nodes in `live_on` tell of theirs themselves."""
    resources = {
        int(row["vmid"]): row for row in reader.fetch_list(RESOURCES) if row.get("type") in KINDS
    }
    live_rows: dict[int, Row] = {}
    for kind, endpoint in MACHINE_LISTS.items():
        for node, row in reader.fetch_node_rows(endpoint, live_on):
            vm_id = int(row["vmid"])
            # A machine that migrates meanwhile may be in the answers of both nodes.
            if vm_id not in live_rows or resources.get(vm_id, {}).get("node") == node:
                live_rows[vm_id] = {**row, "node": node, "type": kind}
    machines = []
    for vm_id in sorted(resources.keys() | live_rows.keys()):
        resource = resources.get(vm_id, {})
        is_node_offline = vm_id not in live_rows and resource["node"] not in reader.online
        machines.append(parse_machine(live_rows.get(vm_id), resource, is_node_offline))
    return machines


def fetch_running_tasks(
    reader: ClusterReader, machines: Iterable[Machine], history: TaskHistory
) -> list[Machine]:
    """Return the machines with `task` and `lock_without_task` filled in.

    A machine's task is the oldest running one with its ID, or else its node's backup job.
    """
    tasks_by_id = {task.id: task for task in history.running}
    backup_jobs = {t.node: t for t in history.running if t.type == "vzdump" and not t.id}
    result = []
    for machine in machines:
        task = tasks_by_id.get(str(machine.vm_id))
        # The backup of a container also creates and deletes a snapshot.
        if machine.lock == "backup" or (machine.type == "lxc" and machine.lock in SNAPSHOT_LOCKS):
            task = task or backup_jobs.get(machine.node)
        if task:
            result.append(replace(machine, task=_to_running_task(task, reader.times)))
        elif _probe_stale_lock(reader, machine, history):
            result.append(replace(machine, lock_without_task=True))
        else:
            result.append(machine)
    return result


def _to_running_task(task: Task, times: TimeFormatter) -> RunningTask:
    return RunningTask(task.label, task.start_time, task.user, times.format(task.start_time))


def _probe_stale_lock(reader: ClusterReader, machine: Machine, history: TaskHistory) -> bool:
    """Whether a machine is locked, but no task holds the lock."""
    if not machine.lock or machine.lock in TASKLESS_LOCKS:
        return False
    if machine.status == "unknown" or history.is_empty:  # a token without Sys.Audit sees no tasks
        return False
    if machine.lock == "backup" and probe_booting(reader, history, machine.node):
        return False  # Proxmox removes that before it starts the machine
    # The machine that a clone makes has no task: that one has the id of the cloned machine.
    cloning_nodes = {task.node for task in history.running if task.operation is Operation.CLONE}
    return machine.lock not in CREATION_LOCKS or machine.node not in cloning_nodes


def live_status_endpoint(machine: Machine) -> Endpoint:
    """Return the source of a machine's live state, which does not say whose it is."""
    return Endpoint(f"{machine.path}/status/current", timeout=5.0)


def parse_live_status(row: Row, machine: Machine) -> Machine:
    """Read a row of status/current."""
    return parse_machine(row, {"node": machine.node, "type": machine.type, "vmid": machine.vm_id})
