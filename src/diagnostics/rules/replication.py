"""Report failing replication jobs, which leave a machine's copy on another node out of date."""

from collections import defaultdict
from collections.abc import Iterator

from ...cluster.tasks.failure_reasons import fetch_failure_reason, normalize_error
from ...models import Machine
from ...text.formatting import inflect, join_truncated
from ...text.sanitize import quote, sanitize
from ...text.times import HOUR, TimeFormatter
from ...transport.cache import Ttl
from ...transport.endpoint import Endpoint
from ...transport.endpoints import REPLICATION_JOBS, ReplicationJob
from ...transport.values import parse_bool, parse_int, parse_rows
from .base import Finding, Rule, RuleContext, Severity, Topic

MAX_SYNC_DELAY = HOUR  # a job that has been due for longer is not reported as healthy
# To respond, a node takes a cluster-wide lock. Without quorum, it waits 10 s for that lock.
# Proxmox retries a failed job after 5, 10 and 15 minutes, then every 30 minutes.
REPLICATION_STATUS: Endpoint[list[ReplicationJob]] = Endpoint(
    "nodes/{node}/replication",
    "replication",
    timeout=5.0,
    cache_ttl=Ttl.REPLICATION_STATUS,
    shows_problem=lambda jobs: any(map(_is_failing, parse_rows(jobs))),
)


def check_replication(context: RuleContext) -> Iterator[Finding]:
    """Report failing replication jobs, grouped by reason. Nodes without a job are not queried."""
    reader = context.reader
    machines = context.fetch_machines_by_id()
    jobs = [
        job for job in reader.fetch_list(REPLICATION_JOBS) if not parse_bool(job.get("disable"))
    ]
    vm_ids = {_parse_vm_id(job) for job in jobs}
    nodes = sorted({machines[vm_id].node for vm_id in vm_ids & machines.keys()} - reader.offline)
    if nodes and context.fetch_quorum() is False:
        reader.gaps.add("replication", "the cluster has no quorum")
        return
    failures_by_cause: dict[str, list[tuple[str, ReplicationJob, str]]] = defaultdict(list)
    statuses = list(reader.fetch_node_rows(REPLICATION_STATUS, nodes))
    for node, job in statuses:
        if _is_failing(job) and context.covers(_parse_vm_id(job)):
            path = f"nodes/{node}/replication/{job.get('id')}"
            reason = fetch_failure_reason(reader, path, job["error"])
            failures_by_cause[normalize_error(reason, job.get("guest"))].append((node, job, reason))
    for failures in failures_by_cause.values():
        _, failing, reasons = zip(*failures, strict=True)
        affected = [
            _describe_failing_job(
                job, node, machines.get(_parse_vm_id(job)), reader.fetch_time_formatter()
            )
            for node, job, _ in failures
        ]
        subject = inflect(failing, "A replication job is", f"{len(failing)} replication jobs are")
        text = (
            f"{subject} failing: {quote(reasons[0])}. Affected: {join_truncated(affected, '; ')}. "
            "See the node's Replication page."
        )
        yield Finding(Severity.WARNING, text)
    yield from _report_if_healthy(jobs, [job for _, job in statuses], reader.fetch_time_formatter())


def _report_if_healthy(
    enabled_jobs: list[ReplicationJob], statuses: list[ReplicationJob], times: TimeFormatter
) -> Iterator[Finding]:
    """Yield an OK finding if all enabled replication jobs have synced and are on schedule.

    The finding includes the sync times, because the job statuses may come from the cache.
    """
    sync_times = {
        job.get("id"): parse_int(job.get("last_sync")) or 0
        for job in statuses
        if not job.get("error")
        and (parse_int(job.get("next_sync")) or 0) > times.now - MAX_SYNC_DELAY
    }
    last_syncs = [sync_times.get(job.get("id"), 0) for job in enabled_jobs]
    if last_syncs and all(last_syncs):
        subject = inflect(
            last_syncs,
            "The only enabled replication job",
            f"All {len(last_syncs)} enabled replication jobs",
        )
        text = f"{subject} synced successfully {times.format_when(*last_syncs)}."
        yield Finding(Severity.OK, text)


def _parse_vm_id(job: ReplicationJob) -> int:
    return parse_int(job.get("guest")) or 0


def _is_failing(job: ReplicationJob) -> bool:
    return bool(job.get("error")) and not parse_bool(job.get("disable"))


def _describe_failing_job(
    job: ReplicationJob, node: str, machine: Machine | None, times: TimeFormatter
) -> str:
    name = machine.short if machine else f"machine {_parse_vm_id(job)}"
    last_sync = parse_int(job.get("last_sync"))
    sync = f"last synced {times.format_when(last_sync)}" if last_sync else "never synced"
    return f"{name} from {node} to {sanitize(job.get('target'), 63)}, {sync}"


RULES = (Rule("replication", Topic.MACHINE, check_replication, (REPLICATION_JOBS,)),)
