"""Report failing, overdue and disabled replication jobs, which leave a replica out of date."""

from collections.abc import Iterator

from ....cluster.backups.replication import (
    fetch_enabled_jobs,
    fetch_job_statuses,
    has_retries_left,
    is_overdue,
    parse_last_sync,
    parse_vm_id,
)
from ....cluster.guests.replication_jobs import REPLICATION_JOBS, ReplicationJob
from ....cluster.nodes.missing_disks import fetch_missing_disks
from ....cluster.nodes.stale_replicas import JobState, StaleReplica, fetch_stale_replicas
from ....cluster.tasks.failure_reasons import fetch_failure_reasons, normalize_error
from ....text.formatting import (
    MAX_NAMES,
    format_duration,
    group_by,
    inflect,
    join_present,
    join_truncated,
)
from ....text.names import format_names_or_ids
from ....text.sanitize import quote, sanitize
from ....text.times import DAY, HOUR
from ....transport.cache import Ttl
from ....transport.reader import ClusterReader
from ....transport.values import parse_int
from ...explanations.replication import explain_last_sync
from ..base import Finding, Rule, RuleContext, Severity, Topic

MAX_SYNC_DELAY = HOUR  # a job that has been due for longer is not reported as healthy
MAX_LISTED_IDS = 250  # more would not fit into a finding
NEXT_STEPS = {
    JobState.FAILING: "See the node's Replication page.",
    # A node runs one sync at a time, so a sync that hangs holds up its other jobs too.
    JobState.OVERDUE: (
        "Check on the node's Replication page whether a sync is still running, and read its log."
    ),
    JobState.DISABLED: "After any maintenance, enable replication in Datacenter > Replication.",
}


def check_replication(context: RuleContext) -> Iterator[Finding]:
    """Report the stale replicas, grouped by cause. Nodes without a job are not queried."""
    reader = context.reader
    machines = context.fetch_machines()
    replicas = fetch_stale_replicas(reader, machines, context.fetch_all_machines())
    failing = (replica for replica in replicas if replica.state is JobState.FAILING)
    errors = fetch_failure_reasons(reader, {_build_path(r): r.job["error"] for r in failing})
    lacking = _fetch_targets_without_disks(context, replicas)

    def get_group_key(replica: StaleReplica) -> tuple[Severity, JobState, str]:
        error = normalize_error(errors.get(_build_path(replica), ""), replica.machine.vm_id)
        return _choose_severity(replica), replica.state, error

    for (severity, state, _), group in group_by(replicas, get_group_key).items():
        startable = [r for r in group if (r.machine.vm_id, r.job.get("target")) not in lacking]
        text = join_present(
            _explain_jobs(reader, state, group, errors.get(_build_path(group[0]), "")),
            _describe_failover(startable, reader.now),
            _describe_failover_without_sync(startable),
            _describe_missing_disks([r for r in group if r not in startable]),
            NEXT_STEPS[state],
            _list_other_machines(group[MAX_NAMES:]),
            separator=" ",
        )
        yield Finding(severity, text)
    yield from _report_if_healthy(context, [job for _, job in fetch_job_statuses(reader, machines)])


def _fetch_targets_without_disks(
    context: RuleContext, replicas: list[StaleReplica]
) -> set[tuple[int, str]]:
    """Return the pairs of a vm_id and a node that `check_ha_disks` reports.

    With the same arguments as in that rule, the search needs no further request.
    """
    if not any(replica.is_used_by_ha for replica in replicas):
        return set()
    missing = fetch_missing_disks(
        context.reader, context.fetch_machines(), context.fetch_all_machines(), context.has_details
    )
    return {(machine.vm_id, node) for machine, _, nodes in missing for node in nodes}


def _build_path(replica: StaleReplica) -> str:
    return f"nodes/{replica.node}/replication/{replica.job.get('id')}"


def _choose_severity(replica: StaleReplica) -> Severity:
    status_time = replica.status_time
    if has_retries_left(replica.job, status_time):  # a nightly job's data is a day old at each sync
        return Severity.WARNING
    is_old = replica.last_sync and replica.last_sync < status_time - DAY
    if is_old and replica.is_used_by_ha and replica.state is not JobState.DISABLED:
        return Severity.CRITICAL
    return Severity.WARNING


def _explain_jobs(
    reader: ClusterReader, state: JobState, group: list[StaleReplica], error: str
) -> str:
    subject = inflect(group, "A replication job is", f"{len(group)} replication jobs are")
    jobs = join_truncated((_explain_job(reader, replica) for replica in group), "; ")
    if state is JobState.FAILING:
        return f"{subject} failing: {quote(error)}. Affected: {jobs}."
    if state is JobState.OVERDUE:
        return f"{subject} more than a day overdue: {jobs}."
    return f"{subject} disabled: {jobs}."


def _list_other_machines(replicas: list[StaleReplica]) -> str:
    ids = dict.fromkeys(str(replica.machine.vm_id) for replica in replicas)
    names = join_truncated(ids, limit=MAX_LISTED_IDS)
    return names and f"Also affected: {inflect(ids, 'machine', 'machines')} {names}."


def _explain_job(reader: ClusterReader, replica: StaleReplica) -> str:
    sync = explain_last_sync(reader, replica.last_sync)
    return f"{replica.machine.short} from {replica.node} to {_format_target(replica)}, {sync}"


def _describe_failover(replicas: list[StaleReplica], now: float) -> str:
    starts = join_truncated(
        f"{replica.machine.short} on {_format_target(replica)} with {_format_data(replica, now)}"
        for replica in replicas
        if replica.is_used_by_ha and replica.last_sync != 0
    )
    if not starts:
        return ""
    # The cause of a failing job, such as a missing storage, can prevent the start too. HA may also
    # choose another node, whose replica is current.
    return f"In a failover, HA may try to start {starts}. If that works, all later writes are lost."


def _describe_failover_without_sync(replicas: list[StaleReplica]) -> str:
    targets = join_truncated(
        f"{replica.machine.short} on {_format_target(replica)}"
        for replica in replicas
        if replica.is_used_by_ha and replica.last_sync == 0
    )
    return targets and f"In a failover, HA would find old data or none for {targets}."


def _describe_missing_disks(replicas: list[StaleReplica]) -> str:
    """The overview of a period does not show the warning of `check_ha_disks`."""
    targets = join_truncated(f"{r.machine.short} on {_format_target(r)}" for r in replicas)
    return targets and f"In a failover, a missing disk would keep HA from starting {targets}."


def _format_target(replica: StaleReplica) -> str:
    return sanitize(replica.job.get("target"), 63)


def _format_data(replica: StaleReplica, now: float) -> str:
    if not replica.last_sync:
        return "the data of its last sync"
    age = format_duration(max(0, int(now) - replica.last_sync))
    may_have_synced = replica.status_time < now - Ttl.REPLICATION_STATUS
    return f"data that is up to {age} old" if may_have_synced else f"data that is {age} old"


def _report_if_healthy(context: RuleContext, statuses: list[ReplicationJob]) -> Iterator[Finding]:
    """Yield an OK finding if all enabled replication jobs have synced and are on schedule.

    The finding includes the sync times, because the job statuses may come from the cache.
    """
    times = context.reader.fetch_time_formatter()
    enabled_jobs = fetch_enabled_jobs(context.reader)
    sync_times = {
        job.get("id"): parse_last_sync(job)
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


RULES = (Rule("replication", Topic.MACHINE, check_replication, (REPLICATION_JOBS,)),)
