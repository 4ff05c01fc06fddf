"""One line for each enabled backup job, with its storage, schedule and retention."""

from ...cluster.inventory.backups import (
    BackupJobRow,
    explain_own_retention,
    explain_retention,
    fetch_enabled_jobs,
    get_job_name,
    job_includes_machine,
)
from ...models import Machine
from ...text.formatting import MAX_NAMES, join_present, pluralize
from ...text.names import join_machine_names
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader

MAX_JOBS_IN_OVERVIEW = 5
MAX_OPTION_CHARS = 80


def explain_all_jobs(reader: ClusterReader) -> list[str]:
    """Describe the jobs for the overview, which does not request the storages' own retention."""
    jobs = fetch_enabled_jobs(reader)
    lines = []
    for job in jobs[:MAX_JOBS_IN_OVERVIEW]:
        retention = explain_own_retention(reader, job) or "sets no retention (its storage may)"
        lines.append(_format_job(job, retention))
    if omitted := jobs[MAX_JOBS_IN_OVERVIEW:]:
        count = pluralize(len(omitted), "more backup job")
        lines.append(f"Not listed: {count}. list_machines with a name shows a machine's jobs.")
    return lines


def explain_jobs_of_machines(reader: ClusterReader, machines: list[Machine]) -> list[str]:
    lines = []
    for job in fetch_enabled_jobs(reader):
        if any(job_includes_machine(job, machine) for machine in machines):
            scope = _format_scope(job, machines)
            lines.append(_format_job(job, explain_retention(reader, job), scope))
    return lines


def _format_scope(job: BackupJobRow, machines: list[Machine]) -> str:
    """Name the machines that a job covers, or the exceptions. Return "" if it covers all."""
    covered = [machine for machine in machines if job_includes_machine(job, machine)]
    others = [machine for machine in machines if not job_includes_machine(job, machine)]
    if not others:
        return ""
    join = _join_ids if len(machines) > MAX_NAMES else join_machine_names
    return min(f" for {join(covered)}", f" for all listed machines except {join(others)}", key=len)


def _join_ids(machines: list[Machine]) -> str:
    return ", ".join(str(machine.vm_id) for machine in machines)


def _format_job(job: BackupJobRow, retention: str, scope: str = "") -> str:
    """Example: Backup job "nightly": storage "pbs", schedule "21:00", keeps daily 7."""
    target = "dumpdir" if job.get("dumpdir") else "storage"
    options = (
        f"{option} {quote(sanitize(value, MAX_OPTION_CHARS))}"
        for option in (target, "schedule")
        if (value := job.get(option))
    )
    return f"Backup job {quote(get_job_name(job))}{scope}: {join_present(*options, retention)}."
