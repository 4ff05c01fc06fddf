"""The search through the logs of backup tasks for each machine's last backup.

The search reads a limited number of logs, newest first. A frequent job can fill that limit, so the
last batch is chosen by the times at which the jobs were due. A script's backups have no
schedule, so among many of those, the manual repeat of a failed run can stay unread.

An offline node's logs cannot be read, so a guest that has left that node has no last backup until
its next one on another node.
"""

import math
import re
from collections.abc import Collection, Container, Iterable
from itertools import dropwhile, takewhile
from operator import attrgetter

from ...models import Machine
from ...text.formatting import group_by
from ...text.times import DAY
from ...transport.errors import is_timeout
from ...transport.reader import ClusterReader
from ..history.lifetimes import may_be_former_machine, owns_backup
from ..history.runs import list_backup_jobs
from ..tasks.backup_targets import DEFAULT_TARGET, LOCAL_AS_DEFAULT, Target
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory, once_per_call
from ..tasks.vzdump_log import BackupLog
from .backups import ANY_TARGET, BackupJob, DueBackups, find_last_good_backup, get_backup_results
from .runs import fetch_runs_of_other_jobs

# Each search, for one machine and storage, fetches growing batches that add up to 30 logs per node:
# an hourly job for other machines leaves 24 logs between two runs of a nightly job.
LOG_BATCH_SIZES = (2, 4, 8, 16)
# The status of a task whose hook has failed or is missing (`run_hook_script` in VZDump.pm)
JOB_HOOK_ERROR = re.compile(r"command '.+ job-|Error: The hook script ")

type Searches = dict[tuple[int, Target], list[Task]]  # the unread tasks, by vm_id and target


def list_backup_tasks(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return the backup tasks that may have included a machine, newest first."""
    nodes = _list_nodes_to_search(history, machine)
    own = _list_own_tasks(history, machine, nodes)
    jobs = _list_jobs_on_nodes(history, nodes)
    return sorted(own + jobs, key=attrgetter("start_time"), reverse=True) if own else jobs


def list_backup_tasks_since(history: TaskHistory, machine: Machine, since: float) -> list[Task]:
    """Return those of `list_backup_tasks` that had not ended before a time, in any order.

    An overview calls this for each machine, so it does not visit a node's older jobs.
    """

    def is_later(task: Task) -> bool:
        return task.overlaps(since, math.inf)

    nodes = _list_nodes_to_search(history, machine)
    own = filter(is_later, _list_own_tasks(history, machine, nodes))
    return [*own, *takewhile(is_later, _list_jobs_by_end(history, nodes))]


def _list_nodes_to_search(history: TaskHistory, machine: Machine) -> frozenset[str]:
    nodes = frozenset(history.indexes)
    # HA moves stopped machines without a task.
    types = {task.type for task in history.list_tasks(machine.vm_id)}
    was_stopped_by_ha = machine.ha == "stopped" or "hastop" in types
    return nodes if was_stopped_by_ha else nodes & list_known_nodes(history, machine)


def _list_own_tasks(history: TaskHistory, machine: Machine, nodes: frozenset[str]) -> list[Task]:
    tasks = history.list_tasks(machine.vm_id)
    return [task for task in tasks if task.type == "vzdump" and task.node in nodes]


@once_per_call
def _list_jobs_on_nodes(history: TaskHistory, nodes: frozenset[str]) -> list[Task]:
    jobs = [*list_backup_jobs(history, node) for node in sorted(nodes)]
    return sorted(jobs, key=attrgetter("start_time"), reverse=True)


@once_per_call
def _list_jobs_by_end(history: TaskHistory, nodes: frozenset[str]) -> list[Task]:
    jobs = _list_jobs_on_nodes(history, nodes)
    return sorted(jobs, key=lambda task: task.end_time or math.inf, reverse=True)


def list_known_nodes(history: TaskHistory, machine: Machine, since: float = 0) -> set[str]:
    """Return the nodes on which a machine is known to have been.

    An offline node counts only if the machine had a task there that ended after `since`.
    """
    return {machine.node} | {
        task.node
        for task in history.list_tasks(machine.vm_id)
        if task.node not in history.reader.offline or task.end_time > since
    }


def fetch_backup_logs(
    history: TaskHistory,
    machines: Collection[Machine],
    due: DueBackups,
    on_any_storage: bool = False,
) -> list[BackupLog]:
    """Fetch enough backup logs to find each machine's last successful backup.

    The logs are returned newest first. The search is for the `due` backups, each on its job's
    storage. Without any, or with `on_any_storage`, it includes each machine's last backup anywhere.
    """
    tasks_by_vm_id = {machine.vm_id: list_backup_tasks(history, machine) for machine in machines}
    logs = _fetch_latest_logs(history.reader, tasks_by_vm_id.values())
    required = set(due)
    if on_any_storage or not due:
        required.update((vm_id, ANY_TARGET) for vm_id in tasks_by_vm_id)
    required |= _list_failures(logs, tasks_by_vm_id)  # each is reported with the last good backup
    searches = {(vm_id, target): tasks_by_vm_id[vm_id] for vm_id, target in required}
    logs = _fetch_in_batches(history, searches, due, logs, stops_at_failure=False)
    nodes = frozenset(history.indexes) - _list_slow_nodes(logs)
    failed = (machine for machine in machines if machine.vm_id in history.failed_ids)
    tasks = [*_list_tasks_since_failed_hook(history, machine, nodes) for machine in failed]
    logs |= fetch_vzdump_logs(history.reader, tasks)
    return _filter_and_sort(history, logs, machines)


def fetch_logs_of_last_results(
    history: TaskHistory, machines: Collection[Machine], due: DueBackups, since: float
) -> list[BackupLog]:
    """Like `fetch_backup_logs`, but stop at a machine's last result, even if that is a failure.

    The search is for the `due` backups, and for those that failed after the time `since`.
    """
    failed = [task for task in history.list_tasks_active_since(0, ["vzdump"]) if task.failed]
    last_failure = max((task.end_time for task in failed), default=0)
    # A newer machine has had no failure, and the search for its first backup would read every log.
    machines = [machine for machine in machines if owns_backup(history, machine, "", last_failure)]
    tasks_by_vm_id = {machine.vm_id: list_backup_tasks(history, machine) for machine in machines}
    recent = [task for task in reversed(failed) if task.end_time >= since]
    logs = _fetch_latest_logs(history.reader, [recent])
    slow_nodes = _list_slow_nodes(logs)
    searches = {
        (vm_id, target): [task for task in tasks_by_vm_id[vm_id] if task.node not in slow_nodes]
        for vm_id, target in due.keys() | _list_failures(logs, tasks_by_vm_id)
        if vm_id in tasks_by_vm_id
    }
    logs = _fetch_in_batches(history, searches, due, logs, stops_at_failure=True)
    return _filter_and_sort(history, logs, machines)


def _list_tasks_since_failed_hook(
    history: TaskHistory, machine: Machine, nodes: frozenset[str]
) -> list[Task]:
    """Return a machine's own backup tasks since one failed in its hook, within the last day.

    A good backup ends the search, but supersedes that failure only if it ran the same hook.
    """
    tasks = _list_own_tasks(history, machine, nodes)[-sum(LOG_BATCH_SIZES) :]
    recent = (task for task in tasks if task.end_time > history.reader.now - DAY)
    return list(dropwhile(lambda task: not JOB_HOOK_ERROR.match(str(task.status)), recent))


def _list_failures(logs: dict[Task, BackupLog], vm_ids: Container[int]) -> set[tuple[int, Target]]:
    """An unnamed default may be a storage that other logs name, so any backup ends its search."""
    return {
        (vm_id, ANY_TARGET if log.target == DEFAULT_TARGET else log.target)
        for log in logs.values()
        for vm_id, result in log.results.items()
        if vm_id in vm_ids and not result.is_good
    }


def _list_slow_nodes(logs: dict[Task, BackupLog]) -> set[str]:
    return {task.node for task, log in logs.items() if is_timeout(log.fetch_error)}


def _fetch_in_batches(
    history: TaskHistory,
    searches: Searches,
    due: DueBackups,
    logs: dict[Task, BackupLog],
    stops_at_failure: bool,
) -> dict[Task, BackupLog]:
    """Return the `logs` that have been read already, and those that the searches need."""
    for size in LOG_BATCH_SIZES:
        if size == LOG_BATCH_SIZES[-1]:
            for key, (job, _) in due.items():
                if tasks := searches.get(key):
                    searches[key] = _fetch_likeliest_first(history, job, tasks)
        batches = _select_batches(searches, size)
        wanted = {*batch for batch in batches.values()}
        logs = logs | fetch_vzdump_logs(history.reader, wanted - logs.keys())
        searches = _advance_searches(searches, batches, logs, stops_at_failure)
    return logs


def _filter_and_sort(
    history: TaskHistory, logs: dict[Task, BackupLog], machines: Collection[Machine]
) -> list[BackupLog]:
    # Jobs that are due together start in the same second, but vzdump's lock runs them in turn.
    newest_first = sorted(
        logs.values(),
        key=lambda log: (log.task.start_time, log.task.is_running, log.task.end_time),
        reverse=True,
    )
    return _filter_to_machines(history, _merge_local_with_default(newest_first), machines)


def _merge_local_with_default(logs: list[BackupLog]) -> list[BackupLog]:
    """Treat "local" and a node's default storage as one, if the newest evidence shows that."""
    nodes = find_nodes_with_local_default(logs)
    return [
        log._replace(targets=LOCAL_AS_DEFAULT)
        if log.task.node in nodes and log.target in LOCAL_AS_DEFAULT and not _is_elsewhere(log)
        else log
        for log in logs
    ]


def find_nodes_with_local_default(logs: list[BackupLog]) -> set[str]:
    """Return the nodes whose default storage is "local". `logs` must be newest first."""
    is_local_by_node = {
        log.task.node: bool(log.storage)
        for log in reversed(logs)
        if log.targets == LOCAL_AS_DEFAULT or _is_elsewhere(log)
    }
    return {node for node, is_local in is_local_by_node.items() if is_local}


def _is_elsewhere(log: BackupLog) -> bool:
    """Whether a log shows that the default storage was not "local"."""
    return log.target == DEFAULT_TARGET and log.has_begun_archive


def _fetch_latest_logs(
    reader: ClusterReader, task_lists: Iterable[list[Task]]
) -> dict[Task, BackupLog]:
    """Fetch the latest log of each node and machine, so that manual backups are reported too."""
    distinct = {id(tasks): tasks for tasks in task_lists}  # most machines share a list
    latest = {(t.node, t.id): t for tasks in distinct.values() for t in reversed(tasks)}
    return fetch_vzdump_logs(reader, latest.values())


def _fetch_likeliest_first(history: TaskHistory, job: BackupJob, tasks: list[Task]) -> list[Task]:
    """Sort a job's last run first, then a repeat within a day, and other jobs' runs last."""
    other_runs = fetch_runs_of_other_jobs(history, job)

    def rank(task: Task) -> tuple[bool, bool, bool]:
        may_be_repeat = job.last_due <= task.start_time < job.last_due + DAY
        return not job.was_last_due_for(task), task in other_runs, not may_be_repeat

    return sorted(tasks, key=rank)


def _select_batches(searches: Searches, size: int) -> Searches:
    """Return each search's first tasks: `size` per node, because a job's run has a task on each."""
    distinct = {id(tasks): tasks for tasks in searches.values()}  # most machines share a list
    node_counts = {key: len({task.node for task in tasks}) for key, tasks in distinct.items()}
    return {key: tasks[: size * node_counts[id(tasks)]] for key, tasks in searches.items()}


def _advance_searches(
    searches: Searches, batches: Searches, logs: dict[Task, BackupLog], stops_at_failure: bool
) -> Searches:
    """Return the tasks that remain to be read after a batch of each search.

    Once the wanted result is found, only the tasks that ended after it can have a later one.
    """
    slow_nodes = _list_slow_nodes(logs)
    remaining = {}
    for keys in group_by(searches, lambda key: id(searches[key])).values():  # most share a list
        tasks, batch = searches[keys[0]], batches[keys[0]]
        batch_logs = [logs[task] for task in batch]
        unread = [task for task in tasks[len(batch) :] if task.node not in slow_nodes]
        last_end = max((task.end_time for task in unread), default=-1)
        for vm_id, target in keys:
            results = get_backup_results(batch_logs, vm_id, target)
            wanted = results[0] if results and stops_at_failure else find_last_good_backup(results)
            if last_end >= wanted.end_time:
                remaining[vm_id, target] = [t for t in unread if t.end_time >= wanted.end_time]
    return remaining


def _filter_to_machines(
    history: TaskHistory, logs: list[BackupLog], machines: Collection[Machine]
) -> list[BackupLog]:
    """Return copies of the logs, newest first, that have only the results of the given machines.

    A result may belong to a deleted machine that had the same ID. A backup that fails early logs no
    name, so if missing tasks may hide a reuse of the ID, an earlier backup must name the machine.
    """
    machines_by_id = {machine.vm_id: machine for machine in machines}
    named_ids = set()
    filtered = []
    for log in reversed(logs):
        results = {}
        for vm_id, result in log.results.items():
            machine = machines_by_id.get(vm_id)
            if not (machine and owns_backup(history, machine, result.name, result.end_time)):
                continue
            if result.name:
                named_ids.add(vm_id)
            if (
                result.is_good
                or vm_id in named_ids
                or not may_be_former_machine(history, machine, log.task.node, result.end_time)
            ):
                results[vm_id] = result
        filtered.append(log._replace(results=results))
    return filtered[::-1]
