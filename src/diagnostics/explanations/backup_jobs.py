"""Text about backup jobs: their storage, schedule, retention, failed runs, and what blocks them."""

from ...cluster.backups.job_config import JobConfig, fetch_enabled_jobs
from ...cluster.backups.runs import fetch_failed_runs, may_be_stuck
from ...cluster.storage.shared_space import shares_root_disk
from ...cluster.storage.storages import fetch_node_storages
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.formatting import MAX_NAMES, join_present, join_truncated, pluralize
from ...text.names import join_machine_names
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.storage_config import DEFAULT_STORAGE
from .backup_targets import format_target
from .retentions import explain_retentions

MAX_JOBS_IN_OVERVIEW = 5
MAX_OPTION_CHARS = 80
INTERRUPTING_MODES = ("stop", "suspend")


def explain_all_jobs(history: TaskHistory, machines: list[Machine]) -> list[str]:
    """Describe the jobs for the overview."""
    reader = history.reader
    jobs = fetch_enabled_jobs(reader)
    failed_runs = _explain_failed_runs(history)
    lines = []
    shown = jobs[:MAX_JOBS_IN_OVERVIEW]
    for job, retention in explain_retentions(reader, shown, machines):
        line = _format_job(job, retention) + _explain_root_disks(reader, job, machines)
        lines.append(line + failed_runs.get(job.id, ""))
    if omitted := jobs[MAX_JOBS_IN_OVERVIEW:]:
        count = pluralize(len(omitted), "more backup job")
        lines.append(f"Not listed: {count}. list_machines with a name shows a machine's jobs.")
    return lines


def explain_jobs_of_machines(history: TaskHistory, listed: list[Machine]) -> list[str]:
    """Describe the jobs that cover a listed machine. Templates count only in a job's scope."""
    reader = history.reader
    machines = [machine for machine in listed if not machine.template]
    failed_runs = _explain_failed_runs(history)
    jobs = [
        job
        for job in fetch_enabled_jobs(reader)
        if any(job.includes(machine) for machine in machines)
    ]
    lines = []
    for job, retention in explain_retentions(reader, jobs, machines):
        line = _format_job(job, retention, _format_scope(job, listed))
        line += _explain_root_disks(reader, job, machines)
        if errors := failed_runs.get(job.id):
            line += f"{errors} This count is for the whole job, not per machine."
        lines.append(line)
    return lines


def explain_blocking_backup(history: TaskHistory, task: Task) -> str:
    since = history.reader.fetch_time_formatter().format_with_age(task.start_time)
    text = (
        f"A backup task is still running on {task.node}, since {since}, and holds the backup lock."
    )
    if may_be_stuck(history, task):
        text += " No other backup can run there until it ends, so check that task's log."
    return text


def format_schedule(job: JobConfig) -> str:
    """Example: schedule "21:00". Return "" if the job has none."""
    return job.schedule and f"schedule {quote(sanitize(job.schedule, MAX_OPTION_CHARS))}"


def _explain_root_disks(reader: ClusterReader, job: JobConfig, machines: list[Machine]) -> str:
    """Return the sentence to append to a job's line if it writes to its nodes' root disks."""
    name = job.target.storage
    if not name:
        return ""
    job_nodes = {machine.node for machine in machines if job.includes(machine)}
    storages = fetch_node_storages(reader, [])
    nodes = sorted(
        node
        for storage in storages
        if storage.storage == name and (node := storage.nodes[0]) in job_nodes
        if node in reader.nodes and shares_root_disk(storage, reader.nodes[node], storages)
    )
    # A hook script can mount a disk at another storage's path for each backup.
    verb = "is" if name == DEFAULT_STORAGE else "now appears to be"
    return f" This storage {verb} on the root disk of {join_truncated(nodes)}." if nodes else ""


def _explain_failed_runs(history: TaskHistory) -> dict[str, str]:
    """Return the sentence to append to a job's line, by job ID."""
    times = history.reader.fetch_time_formatter()
    sentences = {}
    for job_id, runs in fetch_failed_runs(history).items():
        if runs.total:
            count = f"{runs.failed} of {pluralize(runs.total, 'scheduled run')}"
        else:
            count = f"at least {pluralize(runs.failed, 'scheduled run')}"
        when = times.format_when(runs.last_time)
        if runs.failed > 1:
            when = f"the last of them {when}"
        sentences[job_id] = f" In the last 7 days, {count} had errors, {when}."
    return sentences


def _format_scope(job: JobConfig, machines: list[Machine]) -> str:
    """Name the machines that a job covers, or the exceptions. Return "" if it covers all."""
    covered = [machine for machine in machines if job.includes(machine)]
    others = [machine for machine in machines if not job.includes(machine)]
    if not others:
        return ""
    join = _join_ids if len(machines) > MAX_NAMES else join_machine_names
    return min(f" for {join(covered)}", f" for all listed machines except {join(others)}", key=len)


def _join_ids(machines: list[Machine]) -> str:
    return ", ".join(str(machine.vm_id) for machine in machines)


def _format_job(job: JobConfig, retention: str, scope: str = "") -> str:
    """Example: Backup job "nightly": storage "pbs", schedule "21:00", keeps daily 7."""
    options = join_present(format_target(job.target), format_schedule(job), retention)
    return f"Backup job {quote(job.name)}{scope}: {options}."
