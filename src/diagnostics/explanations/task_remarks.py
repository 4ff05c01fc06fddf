"""What the log of a successful start or shutdown says that its exit status does not.

A shutdown that kills its VM still ends with OK. Two answers look for such kills:

- A list of up to 3 machines reads each VM's last shutdown. With a period, it reads each VM's
  longest successful shutdown in the period, and its last one if that is in the period.
- The overview of a period reads up to ten successful shutdowns of 60 s or more. It misses a kill
  after a shorter timeout, such as `down=30` in the VM's option `startup`.

Both miss containers, and a paused VM that Proxmox stops at once.
"""

from collections.abc import Iterable, Iterator

from ...cluster.history.lifetimes import START_TYPES, get_lifetime, may_be_former_machine
from ...cluster.tasks.failure_reasons import parse_failure_reason
from ...cluster.tasks.logs import build_log_endpoint
from ...cluster.tasks.task import Task, parse_log_lines
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.formatting import group_by, join_truncated, pluralize
from ...text.period import Span
from ...text.sanitize import quote
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader

# From _do_vm_stop in qemu-server. The task's status is OK all the same.
KILL_LINES = (
    "VM still running - terminating now with SIGTERM",
    "VM quit/powerdown failed - terminating now with SIGTERM",
)
MIN_SECONDS_BEFORE_KILL = 60  # by default, HA waits that long for a VM, and a node's shutdown 180 s
MAX_SHUTDOWN_LOGS = 10
KILL_GAP_LABEL = "whether some shutdowns killed their VMs"


def find_tasks_to_explain(
    history: TaskHistory, machine: Machine, period: Span | None
) -> Iterator[Task]:
    """Yield a VM's last shutdown if it succeeded, and a machine's last start if it warned.

    A period adds the VM's longest successful shutdown in it, which can also be the last.
    """
    tasks = _list_own_tasks(history, machine)
    shutdowns = [task for task in tasks if task.type == "qmshutdown"]
    if period:
        yield from _rank_shutdowns(shutdowns, period)[:1]
    if shutdowns and shutdowns[-1].succeeded:
        yield shutdowns[-1]
    starts = [
        t for t in tasks if t.type in (*START_TYPES, "vzreboot") and not t.found_machine_running
    ]
    if starts and str(starts[-1].status).startswith("WARNINGS"):
        yield starts[-1]


def _list_own_tasks(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return a machine's tasks, without those that may be of an earlier machine with its ID."""
    return [
        task
        for task in get_lifetime(history, machine).current_tasks
        if not may_be_former_machine(history, machine, task.node, task.end_time)
    ]


def explain_tasks(reader: ClusterReader, machines_by_task: dict[Task, Machine]) -> Iterator[str]:
    """Quote what matters in the logs of the tasks from `find_tasks_to_explain`."""
    reader.prefetch(*map(_build_endpoint, machines_by_task))
    for task, machine in machines_by_task.items():
        if task.type != "qmshutdown":
            when = reader.fetch_time_formatter().format_moment(task.start_time)
            warning = parse_failure_reason(
                str(task.status), reader.fetch_list(_build_endpoint(task))
            )
            yield f"The start of {machine.short} {when} logged a warning: {quote(warning)}."
        elif line := fetch_kill_line(reader, task):
            yield _explain_kill(reader, machine.short, task, line)


def explain_kills(history: TaskHistory, machines: list[Machine], period: Span) -> Iterator[str]:
    """Name the VMs that the period's longest successful shutdowns killed, oldest first."""
    reader = history.reader
    shutdowns = _list_long_shutdowns(history, period)
    if unread := shutdowns[MAX_SHUTDOWN_LOGS:]:
        # A VM's own Task History lacks the tasks from its earlier nodes.
        nodes = join_truncated(sorted({task.node for task in unread}))
        reader.gaps.add(
            KILL_GAP_LABEL,
            f"only {MAX_SHUTDOWN_LOGS} logs were read, which leaves out "
            f"{pluralize(len(unread), 'shutdown')} of {MIN_SECONDS_BEFORE_KILL} s or more; look "
            f'for "terminating now" in the shutdown logs in the Task History of {nodes}',
        )
    longest = sorted(shutdowns[:MAX_SHUTDOWN_LOGS], key=lambda task: task.end_time)
    reader.prefetch(*map(_build_endpoint, longest))
    for task in longest:
        if error := reader.fetch_error(_build_endpoint(task)):
            reader.gaps.add(KILL_GAP_LABEL, error, task.node)
        elif line := fetch_kill_line(reader, task):
            yield _explain_kill(reader, _format_vm(history, machines, task), task, line)


def _list_long_shutdowns(history: TaskHistory, period: Span) -> list[Task]:
    """Return the successful shutdowns that lasted long enough for a kill, longest first.

    Each VM's longest comes before all others, so that one slow VM cannot use up the logs.
    """
    tasks = history.list_tasks_active_since(period.start, ("qmshutdown",))
    shutdowns = [
        task
        for task in _rank_shutdowns(tasks, period)
        if task.end_time - task.start_time >= MIN_SECONDS_BEFORE_KILL
    ]
    longest = [group[0] for group in group_by(shutdowns, lambda task: task.vm_id).values()]
    return list(dict.fromkeys([*longest, *shutdowns]))


def _rank_shutdowns(shutdowns: Iterable[Task], period: Span) -> list[Task]:
    """Return the successful shutdowns in a period, longest first, and then newest first."""
    return sorted(
        (task for task in shutdowns if task.succeeded and task.overlaps(*period)),
        key=lambda task: (task.end_time - task.start_time, task.start_time),
        reverse=True,
    )


def _format_vm(history: TaskHistory, machines: list[Machine], task: Task) -> str:
    """Name a task's VM. If it has been destroyed or replaced since, give only its ID."""
    for machine in machines:
        if machine.vm_id == task.vm_id and task in _list_own_tasks(history, machine):
            return machine.short
    return f"VM {task.vm_id}"


def _explain_kill(reader: ClusterReader, vm: str, shutdown: Task, line: str) -> str:
    when = reader.fetch_time_formatter().format_moment(shutdown.end_time)
    return f"{vm} was killed during its shutdown {when}: {quote(line)}."


def fetch_kill_line(reader: ClusterReader, task: Task) -> str:
    """Return the log line in which a successful shutdown task killed its VM, or ""."""
    if task.type != "qmshutdown" or not task.succeeded:
        return ""
    return next(
        (line for line in reader.fetch_list(_build_endpoint(task)) if line in KILL_LINES), ""
    )


def _build_endpoint(task: Task) -> Endpoint[list[str]]:
    return build_log_endpoint(task, parse_log_lines, gap_label=NO_GAP)
