"""The period and the machines that a timeline covers, and the tasks that concern them."""

from bisect import bisect_left, bisect_right
from collections.abc import Collection
from dataclasses import dataclass
from functools import cached_property

from ..models import Machine
from ..tasks.history import TaskHistory
from ..tasks.task import ROOT_USER, Task, parse_vm_id
from ..tasks.task_types import Operation
from ..text.times import DAY
from ..transport.reader import ClusterReader
from .subtasks import BULK_TYPES, CLUSTER_BULK_TYPES


@dataclass(frozen=True)
class TimelineScope:
    """The period and the machines that a timeline covers. Times are in seconds since 1970.

    Attributes:
        machines: All machines of the cluster, by ID.
        start: The start of the period, or 0 for the whole history of the selected machines.
        vm_ids: The selected machines, which may have been destroyed. None selects the cluster.
        include_routine_backups: Whether to include the backup jobs that succeeded.
    """

    reader: ClusterReader
    history: TaskHistory
    machines: dict[int, Machine]
    start: float
    end: float
    vm_ids: Collection[int] | None = None
    include_routine_backups: bool = True

    @property
    def selected_machines(self) -> list[Machine]:
        if self.vm_ids is None:
            return list(self.machines.values())
        return [self.machines[vm_id] for vm_id in self.vm_ids if vm_id in self.machines]

    @property
    def routine_event_cutoff(self) -> float:
        """The time of the oldest routine event to show in a machine's timeline.

        Routine events are successful backup jobs and node boots.
        """
        return self.start or self.reader.now - DAY

    @cached_property
    def nodes(self) -> list[str]:
        """The nodes on which the selected machines are or have been."""
        if self.vm_ids is None:
            return sorted(self.reader.nodes)
        nodes = {machine.node for machine in self.selected_machines}
        nodes.update(task.node for tasks in self.machine_tasks.values() for task in tasks)
        return sorted(nodes & self.reader.nodes.keys())

    @cached_property
    def machine_tasks(self) -> dict[int, list[Task]]:
        """Each selected machine's tasks, excluding those of earlier machines with the same ID."""
        tasks: dict[int | None, list[Task]] = {vm_id: [] for vm_id in self.vm_ids or ()}
        for task_id in self.history.ids:
            if (vm_id := parse_vm_id(task_id)) in tasks:
                tasks[vm_id] += (
                    t for t in self.history.list_tasks_with_subtasks(task_id) if t.vm_id
                )
        return {
            vm_id: _drop_tasks_before_id_reuse(tasks[vm_id], exists=vm_id in self.machines)
            for vm_id in self.vm_ids or ()
        }

    @cached_property
    def creation_times(self) -> dict[int, int]:
        """The earliest time at which each selected machine may have existed, or 0 if unknown."""
        times = {}
        for vm_id, tasks in self.machine_tasks.items():
            earlier_deletions = [
                task.end_time
                for task in self.history.list_tasks(str(vm_id))
                if task.operation is Operation.DESTROY and task.succeeded and task not in tasks
            ]
            was_created = tasks and tasks[0].operation is Operation.CREATE
            times[vm_id] = tasks[0].start_time if was_created else max(earlier_deletions, default=0)
        return times

    def list_relevant_tasks_since(self, time: float) -> list[Task]:
        """Return the tasks that were active after `time` and may concern the selected machines."""
        if self.vm_ids is None:
            return self.history.list_tasks_active_since(time)
        tasks = [task for tasks in self.machine_tasks.values() for task in tasks]
        start_times = sorted(task.start_time for task in tasks)
        for node, node_tasks in self.history.node_level_tasks.items():
            types = ("vzdump", *BULK_TYPES) if node in self.nodes else CLUSTER_BULK_TYPES
            candidates = [task for task in node_tasks if task.type in types]
            tasks += (
                task for task in candidates if self._may_affect_selected_machines(task, start_times)
            )
        return [task for task in tasks if task.is_running or task.end_time >= time]

    def _may_affect_selected_machines(self, task: Task, start_times: list[int]) -> bool:
        """Whether a backup job or bulk action may have affected the selected machines.

        `start_times` are the sorted start times of the selected machines' tasks.
        """
        if (
            task.end_time >= self.routine_event_cutoff
            or not task.succeeded
            or task.user != ROOT_USER
        ):
            return True
        # An old, successful task of root@pam matters only if it overlaps the start of a selected
        # machine's task.
        return bisect_left(start_times, task.start_time) < bisect_right(start_times, task.end_time)


def _drop_tasks_before_id_reuse(tasks: list[Task], exists: bool) -> list[Task]:
    """Drop the tasks of earlier machines with the same ID, and sort the rest by start time.

    A machine that was destroyed and then restored keeps its history.
    """
    tasks = sorted(tasks, key=lambda task: (task.start_time, task.upid))
    next_success: Task | None = None
    for position in reversed(range(len(tasks))):
        task = tasks[position]
        if not task.succeeded or not task.id.isdecimal():
            continue
        if task.operation is Operation.CREATE:
            return tasks[position:]
        if task.operation is Operation.DESTROY:
            was_restored = next_success and next_success.operation is Operation.RESTORE
            if (exists or next_success) and not was_restored:
                return tasks[position + 1 :]
        next_success = task
    return tasks
