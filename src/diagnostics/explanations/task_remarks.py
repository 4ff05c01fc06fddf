"""What the log of a successful start or shutdown says that its exit status does not."""

from collections.abc import Iterator

from ...cluster.history.lifetimes import START_TYPES, get_lifetime, may_be_former_machine
from ...cluster.tasks.failure_reasons import parse_failure_reason
from ...cluster.tasks.logs import build_log_endpoint
from ...cluster.tasks.task import Task, parse_log_lines
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.sanitize import quote
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader

# From _do_vm_stop in qemu-server. The task's status is OK all the same.
KILL_LINES = (
    "VM still running - terminating now with SIGTERM",
    "VM quit/powerdown failed - terminating now with SIGTERM",
)


def find_tasks_to_explain(history: TaskHistory, machine: Machine) -> Iterator[Task]:
    """Yield a VM's last shutdown if it succeeded, and a machine's last start if it warned."""
    tasks = [
        task
        for task in get_lifetime(history, machine).current_tasks
        if not may_be_former_machine(history, machine, task.node, task.end_time)
    ]
    shutdowns = [task for task in tasks if task.type == "qmshutdown"]
    if shutdowns and shutdowns[-1].succeeded:
        yield shutdowns[-1]
    starts = [
        t for t in tasks if t.type in (*START_TYPES, "vzreboot") and not t.found_machine_running
    ]
    if starts and str(starts[-1].status).startswith("WARNINGS"):
        yield starts[-1]


def explain_tasks(reader: ClusterReader, machines_by_task: dict[Task, Machine]) -> Iterator[str]:
    """Quote what matters in the logs of the tasks from `find_tasks_to_explain`."""
    reader.prefetch(*map(_build_endpoint, machines_by_task))
    for task, machine in machines_by_task.items():
        when = reader.fetch_time_formatter().format_moment(task.start_time)
        if task.type != "qmshutdown":
            warning = parse_failure_reason(
                str(task.status), reader.fetch_list(_build_endpoint(task))
            )
            yield f"The start of {machine.short} {when} logged a warning: {quote(warning)}."
        elif line := fetch_kill_line(reader, task):
            yield f"{machine.short} was killed during its shutdown {when}: {quote(line)}."


def fetch_kill_line(reader: ClusterReader, task: Task) -> str:
    """Return the log line in which a successful shutdown task killed its VM, or ""."""
    if task.type != "qmshutdown" or not task.succeeded:
        return ""
    return next(
        (line for line in reader.fetch_list(_build_endpoint(task)) if line in KILL_LINES), ""
    )


def _build_endpoint(task: Task) -> Endpoint[list[str]]:
    return build_log_endpoint(task, parse_log_lines, gap_label=NO_GAP)
