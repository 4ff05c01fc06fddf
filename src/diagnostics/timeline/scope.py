"""The period and the machines that a timeline covers, and the tasks that concern them."""

from bisect import bisect_left, bisect_right
from collections.abc import Collection
from dataclasses import dataclass
from functools import cached_property
from itertools import chain

from ...cluster.history.lifetimes import MIGRATION_TYPES, Lifetime, get_lifetime, list_lifetimes
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TaskHistory
from ...cluster.tasks.task_types import Operation
from ...models import Machine
from ...text.times import DAY
from ...transport.reader import ClusterReader
from .subtasks import BULK_TYPES, CLUSTER_BULK_TYPES


@dataclass(frozen=True)
class TimelineScope:
    """The period and the machines that a timeline covers. Times are in seconds since 1970.

    Attributes:
        machines: All machines of the cluster, by ID.
        start: The start of the period, or 0 for the whole history of the selected machines.
        vm_ids: The selected machines, which may have been destroyed. None selects the cluster.
        node: Limits a timeline of the cluster to this node and the machines that are on it now.
        include_routine_backups: Whether to include the backup jobs that succeeded.
    """

    reader: ClusterReader
    history: TaskHistory
    machines: dict[int, Machine]
    start: float
    end: float
    vm_ids: Collection[int] | None = None
    node: str | None = None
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
        nodes.update(task.node for task in self.machine_tasks)
        return sorted(nodes & self.reader.nodes.keys())

    @cached_property
    def record_start(self) -> float:
        """The time from which no task of `nodes` is missing."""
        return self.history.find_start_of_record(self.nodes)

    @cached_property
    def may_have_moved(self) -> bool:
        """Whether a selected machine may have been on a node that `nodes` lacks.

        Only a node's own tasks show that a machine was there, and those tasks may be missing.
        """
        has_migrated = any(task.type in MIGRATION_TYPES for task in self.machine_tasks)
        return has_migrated or any(machine.managed for machine in self.selected_machines)

    @cached_property
    def may_have_arrived_unseen(self) -> bool:
        """Whether a selected machine may have come from any other node during the period.

        An offline migration leaves a task only on the node that the machine has left.
        """
        return bool(self.start) and not all(map(self._has_known_start, self.selected_machines))

    def _has_known_start(self, machine: Machine) -> bool:
        """Whether a machine's creation is on record, or it was on its node before the period."""
        lifetime = get_lifetime(self.history, machine)
        first = lifetime.first_task
        has_earlier_task = first and first.start_time <= self.start
        has_run_throughout = self.reader.now - (machine.uptime or 0) <= self.start
        return bool(lifetime.arrival or has_earlier_task or has_run_throughout)

    @cached_property
    def lifetimes(self) -> dict[int, list[Lifetime]]:
        """The lifetimes that make up each selected machine's history, oldest first."""
        return {
            vm_id: split_lifetimes(self.history, vm_id, vm_id in self.machines)[1]
            for vm_id in self.vm_ids or ()
        }

    @cached_property
    def machine_tasks(self) -> list[Task]:
        lifetimes = chain.from_iterable(self.lifetimes.values())
        return [*lifetime.tasks for lifetime in lifetimes]

    def list_relevant_tasks_since(self, time: float) -> list[Task]:
        """Return the tasks that were active after `time` and may concern the selected machines."""
        if self.vm_ids is None:
            return self.history.list_tasks_active_since(time)
        tasks = list(self.machine_tasks)
        start_times = sorted(task.start_time for task in tasks)
        for node in self.reader.nodes:
            types = ("vzdump", *BULK_TYPES) if node in self.nodes else CLUSTER_BULK_TYPES
            candidates = [task for task in self.history.list_jobs(node) if task.type in types]
            tasks += (
                task for task in candidates if self._may_affect_selected_machines(task, start_times)
            )
        return [task for task in tasks if task.is_running or task.end_time >= time]

    def _may_affect_selected_machines(self, task: Task, start_times: list[int]) -> bool:
        """Whether a backup job or bulk action may have affected the selected machines.

        `start_times` are the sorted start times of the selected machines' tasks.
        """
        if task.end_time >= self.routine_event_cutoff or not task.succeeded or not task.is_by_root:
            return True
        # An old, successful task of root@pam matters only if it overlaps the start of a selected
        # machine's task.
        return bisect_left(start_times, task.start_time) < bisect_right(start_times, task.end_time)


def split_lifetimes(
    history: TaskHistory, vm_id: int, exists: bool
) -> tuple[list[Lifetime], list[Lifetime]]:
    """Return the lifetimes of the earlier machines with an ID, and those of its last machine.

    A machine that was destroyed and restored keeps its history.
    """
    *earlier, current = list_lifetimes(history, vm_id)
    selected = [current]
    if earlier and not exists and not current.first_task:
        selected.insert(0, earlier.pop())
    while earlier and (first := selected[0].first_task) and first.operation is Operation.RESTORE:
        selected.insert(0, earlier.pop())
    return earlier, selected
