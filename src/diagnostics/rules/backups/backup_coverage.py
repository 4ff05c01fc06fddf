"""Report the machines that no enabled backup job covers.

A job that is restricted to a node skips the guests on other nodes, even those that it lists by ID,
and still ends with OK (`get_included_guests` in VZDump.pm).
"""

from collections.abc import Iterator, Sequence

from ....cluster.backups.backups import BackupJob
from ....cluster.history.locations import has_left_node_since
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import group_by, inflect, pluralize
from ....text.names import format_names_or_ids, join_machine_names
from ....text.sanitize import sanitize
from ....transport.endpoints import RESOURCES
from ....transport.reader import ClusterReader
from ..base import Finding, Severity


def check_backup_coverage(
    history: TaskHistory, jobs: list[BackupJob], machines: list[Machine]
) -> Iterator[Finding]:
    """`jobs` are all enabled jobs."""
    covered_ids = {machine.vm_id for job in jobs for machine in job.machines}
    uncovered = [machine for machine in machines if machine.vm_id not in covered_ids]
    hidden = _fetch_jobs_with_hidden_pool(history.reader, jobs) if uncovered else []
    doubtful_ids = {
        machine.vm_id
        for machine in uncovered
        if not machine.pool and any(job.config.runs_on(machine.node) for job in hidden)
    }
    if doubtful_ids:
        subject = "which machines a backup job selects by pool"
        history.reader.gaps.add(subject, "the token needs Pool.Audit on /pool")
        uncovered = [machine for machine in uncovered if machine.vm_id not in doubtful_ids]
    groups = group_by(uncovered, lambda machine: _find_listing_jobs(jobs, machine))
    for listing_jobs, group in groups.items():
        if listing_jobs:
            yield from _check_skipped_machines(history, listing_jobs, group)
        else:
            yield Finding(Severity.NOTICE, _describe_machines_without_job(group))


def _fetch_jobs_with_hidden_pool(reader: ClusterReader, jobs: list[BackupJob]) -> list[BackupJob]:
    """Return the jobs whose pool may only look empty. Without Pool.Audit, a machine has no pool."""
    if not reader.probe_lacks_privilege("/pool", "Pool.Audit"):
        return []
    visible = {row.get("pool") for row in reader.fetch_list(RESOURCES)}
    return [job for job in jobs if (pool := job.config.guests.pool) and pool not in visible]


def _find_listing_jobs(jobs: list[BackupJob], machine: Machine) -> tuple[BackupJob, ...]:
    return tuple(job for job in jobs if job.config.lists(machine))


def _describe_machines_without_job(machines: list[Machine]) -> str:
    count = pluralize(len(machines), "machine")
    verb = inflect(machines, "is", "are")
    return f"{count} {verb} not in any enabled backup job: {join_machine_names(machines)}."


def _check_skipped_machines(
    history: TaskHistory, jobs: Sequence[BackupJob], machines: list[Machine]
) -> Iterator[Finding]:
    """Report the machines that `jobs` list, but skip because of their node."""
    groups = group_by(machines, lambda m: (_choose_severity(history, jobs, m), m.node))
    for (severity, node), group in groups.items():
        pronoun = inflect(group, "it", "them")
        restrictions = " ".join(
            f"Backup job {job.label} lists {pronoun}, but is restricted to node "
            f"{sanitize(job.config.node)}."
            for job in jobs
        )
        text = (
            f"No enabled backup job covers {format_names_or_ids(group)} on {node}. {restrictions} "
            f"In Datacenter > Backup, add {pronoun} to a job that runs on {node}."
        )
        yield Finding(severity, text)


def _choose_severity(history: TaskHistory, jobs: Sequence[BackupJob], machine: Machine) -> Severity:
    """A machine that left a node after its jobs were last due may be back before the next run."""
    for node, node_jobs in group_by(jobs, lambda job: job.config.node).items():
        due_times = [job.last_due for job in node_jobs]
        if all(due_times) and has_left_node_since(history, machine, node, max(due_times)):
            return Severity.NOTICE
    return Severity.WARNING
