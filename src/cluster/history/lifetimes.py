"""Which machines have had an ID: when each was created and destroyed, and which tasks are its own.

Proxmox offers the lowest free ID for a new machine, so IDs are often reused. Tasks, backups and RRD
data are all filed under the ID.

The `rtime` of Proxmox VE 9.3 is not the time of a guest's creation: an older guest gets it when its
configuration is first written after the upgrade.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile

from ...models import Machine
from ...text.times import MINUTE
from ..tasks.log_details import CLONE_TYPES
from ..tasks.task import HA_OR_ROOT, Task
from ..tasks.task_lists import TaskHistory, once_per_call
from ..tasks.task_types import MACHINE_SUBJECT, Operation

ORIGIN_TYPES = ("qmcreate", "vzcreate", "qmrestore", "vzrestore")
INCOMING_MIGRATION_TYPES = ("qmtunnel", "vzmtunnel")
ARRIVAL_TYPES = (*ORIGIN_TYPES, *INCOMING_MIGRATION_TYPES)
# A live import, a live restore and a remote migration start the guest without a start task.
LIVE_ARRIVAL_TYPES = ("qmcreate", "qmrestore", *INCOMING_MIGRATION_TYPES)
LIFECYCLE_TYPES = frozenset((*ORIGIN_TYPES, "qmdestroy", "vzdestroy"))
START_TYPES = ("qmstart", "vzstart")
SHUTDOWN_TYPES = ("qmshutdown", "vzshutdown")
STOP_TYPES = (*SHUTDOWN_TYPES, "qmstop", "vzstop")
TYPES_WAITING_FOR_GUEST = (*SHUTDOWN_TYPES, "qmreboot", "vzreboot")
MIGRATION_TYPES = ("qmigrate", "vzmigrate")
# A request to HA ends at once. HA then carries it out as root, with a task of one of these types.
HA_REQUEST_BY_TYPE = (
    dict.fromkeys(START_TYPES, "hastart")
    | dict.fromkeys(STOP_TYPES, "hastop")
    | dict.fromkeys(MIGRATION_TYPES, "hamigrate")
)
MAX_HA_DELAY = 10 * MINUTE  # HA usually reacts within 20 s, but runs only four actions at a time
# A migration starts the machine on its target node, and cleans up there if it fails.
MIGRATION_STEP_TYPES = ("qmstart", "vzstart", "qmresume", "qmstop", "imgdel")


@dataclass(frozen=True, eq=False)
class Lifetime:
    """The time for which one machine had an ID. Times are in seconds since 1970.

    Attributes:
        start: The earliest time at which the machine may have existed, or 0 if nothing limits it.
            A clone has no task of its own, so its lifetime starts when the ID became free.
        end: When the machine was destroyed. Infinite for the last lifetime of an ID.
        tasks: The machine's tasks, oldest first.
        clock_offsets: How far each node's clock is ahead now, as `transport/time_zone` explains.
        deletion: The task that destroyed the machine, if it is on record.
    """

    vm_id: int
    start: float
    end: float
    tasks: list[Task]
    clock_offsets: Mapping[str, float]
    deletion: Task | None = None

    @property
    def is_current(self) -> bool:
        return self.end == math.inf

    @property
    def first_task(self) -> Task | None:
        """The first task that proves that the machine existed."""
        return next(filter(_proves_existence, self.tasks), None)

    @cached_property
    def kind(self) -> str | None:
        """The guest type, qemu or lxc, if the tasks agree. They differ after an unseen reuse."""
        kinds = {task.guest_type for task in self.tasks} - {None}
        return kinds.pop() if len(kinds) == 1 else None

    @cached_property
    def origin(self) -> Task | None:
        """The task that created the machine or last restored it from a backup."""
        origins = (t for t in reversed(self.tasks) if t.type in ORIGIN_TYPES and t.succeeded)
        return next(origins, None)

    @cached_property
    def arrival(self) -> Task | None:
        """Like `origin`, but a migration from another cluster counts too."""
        arrivals = (t for t in reversed(self.tasks) if t.type in ARRIVAL_TYPES and t.succeeded)
        return next(arrivals, None)

    @cached_property
    def backups(self) -> list[Task]:
        """The backup tasks for this machine alone."""
        return [task for task in self.tasks if task.type == "vzdump"]

    @cached_property
    def reboots(self) -> list[Task]:
        return [task for task in self.tasks if task.operation is Operation.REBOOT]

    @cached_property
    def migration_by_step(self) -> dict[Task, Task]:
        """The migration that each task on a migration's target node belongs to."""
        return {
            step: migration
            for migration in self.tasks
            if migration.type in MIGRATION_TYPES
            for step in self._list_steps(migration)
        }

    def _list_steps(self, migration: Task) -> list[Task]:
        """Return root's tasks on other nodes during a migration, allowing for the nodes' clocks."""
        candidates = [
            task
            for task in self.tasks
            if task.type in MIGRATION_STEP_TYPES and task.node != migration.node and task.is_by_root
        ]
        exact = [task for task in candidates if _began_during(task, migration)]
        offsets = self.clock_offsets
        source_offset = offsets.get(migration.node, 0)
        allowed = [
            task
            for task in candidates
            if _began_during(task, migration, offsets.get(task.node, 0) - source_offset)
            # A stop just after a successful migration is more likely a real one than a clean-up.
            if task in exact or task.type in START_TYPES or not migration.succeeded
        ]
        # Of several starts, any could be the migration's, and the others HA's restarts.
        return exact if sum(task.type in START_TYPES for task in allowed) > 1 else allowed

    @cached_property
    def request_by_task(self) -> dict[Task, Task]:
        """The last request to HA before each task that may have carried it out."""
        requests = {}
        open_requests = {}
        for task in self.tasks:
            if task.type.startswith("ha") and task.succeeded:
                open_requests[task.type] = task
            elif open_requests and task.is_by_root and task not in self.migration_by_step:
                request = open_requests.pop(HA_REQUEST_BY_TYPE.get(task.type, ""), None)
                if request and task.start_time - request.end_time <= MAX_HA_DELAY:
                    requests[task] = request
        return requests

    def find_certain_request(self, task: Task) -> Task | None:
        """Return the request to HA that a task carried out, unless its user is in doubt."""
        request = self.request_by_task.get(task)
        if request and request.type == "hastop":
            return request if _has_sole_requester(self.tasks[: self.tasks.index(task)]) else None
        return request

    @property
    def current_tasks(self) -> list[Task]:
        """The tasks since `origin`, including the steps of migrations."""
        return self.tasks[self.tasks.index(self.origin) :] if self.origin else self.tasks


def _began_during(task: Task, other: Task, lead: float = 0) -> bool:
    """Whether a task began during another, if its clock was ahead by anything from 0 to `lead`."""
    earliest, latest = sorted((task.start_time, task.start_time - lead))
    return other.overlaps(earliest, latest)


def _has_sole_requester(earlier_tasks: list[Task]) -> bool:
    """Whether HA's stop after these tasks is known to be on behalf of the last user who asked.

    HA discards a request while it handles another, although both tasks end with OK. After a failed
    shutdown, it stops the guest because its state was set to disabled, which leaves no task.
    """
    tasks = list(takewhile(lambda task: task.type not in START_TYPES, reversed(earlier_tasks)))
    users = {task.user for task in tasks if task.type == "hastop" and task.succeeded}
    has_failed = any(t.type in SHUTDOWN_TYPES and t.is_by_root and t.failed for t in tasks)
    return len(users) == 1 and not has_failed


@once_per_call
def list_lifetimes(history: TaskHistory, vm_id: int) -> list[Lifetime]:
    """Return the lifetimes of the machines that have had an ID, oldest first.

    The last lifetime belongs to the machine that has the ID now. It is returned even if the ID is
    free.
    """
    offsets = history.reader.fetch_clock_offsets()
    lifetimes = []
    start: float = 0
    tasks: list[Task] = []
    for task in history.list_tasks(vm_id):
        operation = task.operation if task.type in LIFECYCLE_TYPES and task.succeeded else None
        has_existed = operation and any(map(_proves_existence, tasks))
        if operation is Operation.CREATE:
            if has_existed:  # the deletion is not on record
                lifetimes.append(Lifetime(vm_id, start, task.start_time, tasks, offsets))
            start = task.start_time
            tasks = []
        elif operation is Operation.RESTORE and lifetimes and not has_existed:
            start = task.start_time
        tasks.append(task)
        if operation is Operation.DESTROY:
            lifetimes.append(Lifetime(vm_id, start, task.end_time, tasks, offsets, task))
            start = task.end_time
            tasks = []
    return [*lifetimes, Lifetime(vm_id, start, math.inf, tasks, offsets)]


def _proves_existence(task: Task) -> bool:
    """Whether a task needs its machine to exist. A backup, for example, can be deleted later."""
    return task.succeeded and task.type_info.subject == MACHINE_SUBJECT


def get_lifetime(history: TaskHistory, machine: Machine) -> Lifetime:
    """Return the lifetime of a machine that exists now."""
    return list_lifetimes(history, machine.vm_id)[-1]


def find_lifetime(
    history: TaskHistory, vm_id: int, time: float, task: Task | None = None
) -> Lifetime | None:
    """Return the lifetime of the machine that had an ID at `time`, or None if the ID was free.

    `task` is the task that ran at that time. It decides if the ID changed hands in that second.
    """
    for lifetime in list_lifetimes(history, vm_id):
        if lifetime.start <= time and (time < lifetime.end or task in lifetime.tasks):
            return lifetime
    return None


def may_be_former_machine(history: TaskHistory, machine: Machine, node: str, time: float) -> bool:
    """Whether a machine's ID may have been reused on its present node since an event elsewhere."""
    return node != machine.node and time < history.find_start_of_record([machine.node])


def list_own_tasks(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return a machine's tasks, without those that may be of an earlier machine with its ID."""
    return [
        task
        for task in get_lifetime(history, machine).current_tasks
        if not may_be_former_machine(history, machine, task.node, task.end_time)
    ]


def may_be_by_ha(task: Task, machine: Machine) -> bool:
    """Whether HA may have run a task. Only the log tells HA's tasks from those of root."""
    return machine.managed and task.is_by_root and task.type in HA_REQUEST_BY_TYPE


def format_user(task: Task, machine: Machine) -> str:
    """Name who ran a task on a machine, for callers that do not read the task's log."""
    return HA_OR_ROOT if may_be_by_ha(task, machine) else task.user


def existed_at(history: TaskHistory, machine: Machine, time: float, seen_at: float = 0) -> bool:
    """Whether a machine existed at `time`.

    The result is False if the machine may have been created or cloned since. `seen_at` is an
    earlier time at which the machine is known to have existed, or 0.
    """
    lifetime = get_lifetime(history, machine)
    if time < lifetime.start:
        return False
    first = lifetime.first_task
    if seen_at or (first and first.start_time <= time):
        return True
    if first and first.operation is Operation.RESTORE:
        return False
    clones = history.list_tasks_active_since(time, CLONE_TYPES)
    return not any(may_have_created(clone, lifetime) for clone in clones)


def may_have_created(clone: Task, lifetime: Lifetime) -> bool:
    """Whether a clone task ran at the right time to have created a machine.

    A clone task is listed under the ID of its source. Only its log names the new machine.
    """
    first = lifetime.first_task
    return clone.overlaps(lifetime.start, first.start_time if first else math.inf)


def owns_backup(history: TaskHistory, machine: Machine, name: str, end_time: float) -> bool:
    """Whether a backup belongs to this machine and not to an earlier one with the same ID.

    `name` is the machine name in the backup's log, or empty if the log has none.
    """
    lifetime = get_lifetime(history, machine)
    origin = lifetime.origin
    # An offline node may have made later backups, so a name must not revive an outdated result.
    is_offline = machine.node in history.reader.offline
    may_be_outdated = is_offline and end_time < history.find_start_of_record([machine.node])
    has_same_name = not name or (name == machine.name and not may_be_outdated)
    if end_time >= (origin.end_time if origin else lifetime.start):
        # Another name means a rename, unless missing tasks may have reused the ID.
        return has_same_name or end_time >= history.complete_since
    # The backup is older than the machine. It can only belong to a restored machine.
    was_restored = origin is not None and origin.operation is Operation.RESTORE
    return was_restored and has_same_name
