"""Report failing and overdue replication jobs, which leave a machine's replica out of date."""

from collections import defaultdict
from collections.abc import Iterator

from ...cluster.inventory.replication import (
    REPLICATION_JOBS,
    ReplicationJob,
    fetch_enabled_jobs,
    fetch_job_statuses,
    is_failing,
    is_overdue,
    parse_vm_id,
)
from ...cluster.tasks.failure_reasons import fetch_failure_reason, normalize_error
from ...models import Machine
from ...text.formatting import inflect, join_truncated
from ...text.names import format_names_or_ids
from ...text.sanitize import quote, sanitize
from ...text.times import HOUR
from ...transport.reader import ClusterReader
from ...transport.values import parse_int
from ..explanations.replication import explain_last_sync
from .base import Finding, Rule, RuleContext, Severity, Topic

MAX_SYNC_DELAY = HOUR  # a job that has been due for longer is not reported as healthy


def check_replication(context: RuleContext) -> Iterator[Finding]:
    """Report failing replication jobs, grouped by reason. Nodes without a job are not queried."""
    reader = context.reader
    machines = context.fetch_machines_by_id()
    failures_by_cause: dict[str, list[tuple[str, ReplicationJob, str]]] = defaultdict(list)
    statuses = fetch_job_statuses(reader, context.fetch_machines())
    for node, job in statuses:
        if is_failing(job) and context.covers(parse_vm_id(job)):
            path = f"nodes/{node}/replication/{job.get('id')}"
            reason = fetch_failure_reason(reader, path, job["error"])
            failures_by_cause[normalize_error(reason, job.get("guest"))].append((node, job, reason))
    for failures in failures_by_cause.values():
        _, failing, reasons = zip(*failures, strict=True)
        affected = [
            _explain_job(reader, job, node, machines.get(parse_vm_id(job)))
            for node, job, _ in failures
        ]
        subject = inflect(failing, "A replication job is", f"{len(failing)} replication jobs are")
        text = (
            f"{subject} failing: {quote(reasons[0])}. Affected: {join_truncated(affected, '; ')}. "
            "See the node's Replication page."
        )
        yield Finding(Severity.WARNING, text)
    yield from _check_overdue_jobs(context, statuses)
    yield from _report_if_healthy(context, [job for _, job in statuses])


def _check_overdue_jobs(
    context: RuleContext, statuses: list[tuple[str, ReplicationJob]]
) -> Iterator[Finding]:
    """A node runs one sync at a time, so a sync that hangs holds up its other jobs too."""
    reader = context.reader
    machines = context.fetch_machines_by_id()
    overdue = [
        _explain_job(reader, job, node, machines.get(parse_vm_id(job)))
        for node, job in statuses
        if is_overdue(job, reader.now) and context.covers(parse_vm_id(job))
    ]
    if overdue:
        subject = inflect(overdue, "A replication job is", f"{len(overdue)} replication jobs are")
        text = (
            f"{subject} more than a day overdue: {join_truncated(overdue, '; ')}. Check on the "
            "node's Replication page whether a sync is still running, and read its log."
        )
        yield Finding(Severity.WARNING, text)


def _report_if_healthy(context: RuleContext, statuses: list[ReplicationJob]) -> Iterator[Finding]:
    """Yield an OK finding if all enabled replication jobs have synced and are on schedule.

    The finding includes the sync times, because the job statuses may come from the cache.
    """
    times = context.reader.fetch_time_formatter()
    enabled_jobs = fetch_enabled_jobs(context.reader)
    sync_times = {
        job.get("id"): parse_int(job.get("last_sync")) or 0
        for job in statuses
        if not (job.get("error") or is_overdue(job, times.now))
        and (parse_int(job.get("next_sync")) or 0) > times.now - MAX_SYNC_DELAY
    }
    last_syncs = [sync_times.get(job.get("id"), 0) for job in enabled_jobs]
    if last_syncs and all(last_syncs):
        vm_ids = set(map(parse_vm_id, enabled_jobs))
        names = format_names_or_ids([m for m in context.fetch_machines() if m.vm_id in vm_ids])
        when = times.format_when(*last_syncs)
        text = f"Replication covers only {names}, and synced successfully {when}."
        yield Finding(Severity.OK, text)


def _explain_job(
    reader: ClusterReader, job: ReplicationJob, node: str, machine: Machine | None
) -> str:
    name = machine.short if machine else f"machine {parse_vm_id(job)}"
    sync = explain_last_sync(reader, parse_int(job.get("last_sync")))
    return f"{name} from {node} to {sanitize(job.get('target'), 63)}, {sync}"


RULES = (Rule("replication", Topic.MACHINE, check_replication, (REPLICATION_JOBS,)),)
