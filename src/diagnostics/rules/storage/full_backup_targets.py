"""Report the storages that had no room for a machine's last backup.

Such a storage can look fine by day, so only the backup's log shows the problem. This check is for
list_storage. The other lists report every failed backup, in `rules/backups`.

The warning ends with the next result for the same machine and storage. It also ends after a day if
no job is enabled, or if the backup was manual (including Run now) and a job has since been due
twice. While the logs that were read show no good backup after the failure, the storage and those
that share its space show no date beyond 30 days, and no steady or falling trend, also in
`get_storage_status`.

Known limits:

- A failure may not appear until its whole task has ended.
- It is missed if the log does not show that the target was full, as with `Broken pipe` alone,
  QEMU's `err -28`, tar's `Wrote only`, or a bare `Error: No space left on device` or `Error: Disk
  quota exceeded` in a container's backup to a Backup Server.
- It is missed if the log neither names nor proves the storage, as with `--dumpdir` or a default
  `storage` in /etc/vzdump.conf.
- It is missed if the node is offline or has forgotten the task, or the log is too old to be
  searched.
- A lack of space in `tmpdir` or for a snapshot is not blamed on the target. A hook script's lack of
  space can be, if something else then fails the backup.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ....cluster.backups.backups import fetch_backup_jobs, find_due_backups
from ....cluster.backups.job_config import BACKUP_JOBS
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.search import fetch_logs_of_last_results
from ....cluster.forecast.forecasts import TREND_MIN_USAGE_RATIO
from ....cluster.guests.machines import fetch_machines
from ....cluster.storage.shared_space import (
    ROOT_DISK,
    fetch_storages_in_same_space,
    probe_space_holds_root_disk,
)
from ....cluster.storage.storages import has_run_out, list_node_storages
from ....cluster.tasks.task_lists import NODE_TASKS, fetch_node_history, parse_tasks
from ....cluster.tasks.vzdump_log import BackupResult
from ....models import Machine, Storage
from ....text.formatting import inflect, join_present
from ....text.names import format_names_or_count, format_storage_names
from ....text.sanitize import quote
from ....text.times import TimeFormatter
from ....transport.cache import Ttl
from ....transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ....transport.endpoints import RESOURCES
from ....transport.reader import ClusterReader
from ...explanations.retentions import explain_missing_pruning
from ...explanations.space import advise_on_space, describe_effects
from ..backups.backup_outcomes import (
    RECENT_FAILURE_AGE,
    fetch_current_failures,
    find_failures_without_room,
)
from ..base import Finding, Severity, record_errors_as_unchecked
from .storages import RULES as SPACE_RULES

GAP_LABEL = "backup results"
# This list is much shorter than NODE_TASKS. It also has running tasks, and those with warnings.
HAS_FAILED_BACKUP: Endpoint[bool] = Endpoint(
    "nodes/{node}/tasks?typefilter=vzdump&errors=1&source=all&limit=2000",
    GAP_LABEL,
    timeout=DETAIL_TIMEOUT,
    cache_ttl=Ttl.NODE_TASKS,
    parse=lambda rows: any(task.failed for task in parse_tasks(rows)),
)
# A Backup Server stores only new chunks, and keeps those of a failed backup until it collects
# its garbage.
ARCHIVE_EXPLANATION = (
    "A storage with free space can be too full, because vzdump deletes an incomplete "
    "backup, and a new backup must fit before any old one is pruned."
)
RECURRENCE_WARNING = "The next backup can fail too."  # a near date must not read as time to spare
LARGER_TARGET_ADVICE = "If a backup still does not fit, add space or use a larger storage."


class SpaceFailure(NamedTuple):
    """A machine's backup to a storage, which had no room for it."""

    machine: Machine
    node: str  # where the task ran; the machine may have moved since
    storage: str
    result: BackupResult
    is_current: bool  # it gets a warning; otherwise it only withholds good news


class FullTarget(NamedTuple):
    """A storage that had no room for backups. `space` has it and those that share its space.

    `failures` has only the current ones, and can be empty.
    """

    storage: Storage
    space: list[Storage]
    failures: list[SpaceFailure]
    shares_root_disk: bool


def fetch_space_failures(reader: ClusterReader) -> list[SpaceFailure]:
    """Search the online nodes. Jobs and logs are read only if a node has a failed backup task."""
    failures: list[SpaceFailure] = []
    with record_errors_as_unchecked(reader, GAP_LABEL):
        reader.prefetch(HAS_FAILED_BACKUP, nodes=reader.online)
        nodes = [node for node in reader.online if not reader.fetch_error(HAS_FAILED_BACKUP, node)]
        if any(reader.fetch(HAS_FAILED_BACKUP, node) for node in nodes):
            failures.extend(_fetch_failures_from_logs(reader, nodes))
    return failures


def _fetch_failures_from_logs(reader: ClusterReader, nodes: list[str]) -> Iterator[SpaceFailure]:
    jobs = replace(BACKUP_JOBS, timeout=DETAIL_TIMEOUT)  # the first request sets the timeout
    reader.prefetch(RESOURCES, jobs, NODE_TASKS, nodes=nodes)
    machines = fetch_machines(reader)
    due = find_due_backups(fetch_backup_jobs(reader, machines))
    history = fetch_node_history(reader, nodes)
    logs = fetch_logs_of_last_results(history, machines, due, reader.now - RECENT_FAILURE_AGE)
    record = BackupRecord(history, due, logs)
    current = {
        (outcome.machine.vm_id, log.task)
        for outcome, log in fetch_current_failures(record, machines)
    }
    for machine, log in find_failures_without_room(record, machines):
        is_current = (machine.vm_id, log.task) in current
        result = log.results[machine.vm_id]
        yield SpaceFailure(machine, log.task.node, log.storage, result, is_current)


def record_offline_writers(reader: ClusterReader, storages: list[Storage]) -> None:
    """Record a gap for each offline node whose backups to a shared storage may have failed."""
    for storage in storages:
        if storage.shared and "backup" in storage.content:
            for node in reader.offline.intersection(storage.nodes):
                reader.gaps.add(GAP_LABEL, "offline", node)


def fetch_full_targets(
    reader: ClusterReader, storages: list[Storage], failures: list[SpaceFailure]
) -> list[FullTarget]:
    """Return the `storages` that the failed backups were written to."""
    targets = []
    for storage in storages:
        on_storage = [
            failure
            for failure in failures
            if failure.storage == storage.storage
            if storage.shared or failure.node in storage.nodes
        ]
        if on_storage:
            space = fetch_storages_in_same_space(reader, storage, storages)
            shares_root_disk = probe_space_holds_root_disk(reader, space, storages)
            current = [failure for failure in on_storage if failure.is_current]
            targets.append(FullTarget(storage, space, current, shares_root_disk))
    return targets


def list_affected_storages(targets: list[FullTarget]) -> set[tuple[str, str]]:
    return {*list_node_storages(target.space) for target in targets}


def add_full_targets(
    reader: ClusterReader, findings: list[Finding], targets: list[FullTarget]
) -> list[Finding]:
    """Return the findings by severity, with each failure at the start of the one about its space.

    A space without a finding gets one. That of a storage which has run out already says that
    backups fail.
    """
    unreported = [
        target for target in targets if target.failures and not has_run_out(target.storage)
    ]
    about_space = [finding for finding in findings if finding.rule in SPACE_RULES]
    findings = list(findings)
    for target in unreported:
        if not any(_concerns(finding, target) for finding in about_space):
            advice = _build_advice_finding(reader, target)
            about_space.append(advice)
            findings.append(advice)
    times = reader.fetch_time_formatter()
    for finding in about_space:
        if group := [target for target in unreported if _concerns(finding, target)]:
            unreported = [target for target in unreported if target not in group]
            findings[findings.index(finding)] = _add_failures(finding, group, times)
    return sorted(findings, key=lambda finding: finding.severity)


def _concerns(finding: Finding, target: FullTarget) -> bool:
    return not list_affected_storages([target]).isdisjoint(finding.storages)


def _build_advice_finding(reader: ClusterReader, target: FullTarget) -> Finding:
    """Build a finding about the space alone, for `_add_failures` to complete."""
    sentences = []
    group = list(target.space)
    names = format_storage_names(storage.storage for storage in target.space)
    if target.shares_root_disk:
        root_disk = Storage(storage=ROOT_DISK, type="", nodes=target.storage.nodes)
        group.append(root_disk)
        sentences.append(f"The node's root disk shares its space with {names}.")
        sentences.append(describe_effects([root_disk]))
    if target.storage.active:  # du would hang on a dead mount
        sentences.append(advise_on_space(group))
    if len(target.space) > 1 and not target.shares_root_disk:
        sentences.append(
            f"The free space appears to be shared by {names}, so any of them may fill it."
        )
    if target.storage.fullness >= TREND_MIN_USAGE_RATIO:  # an emptier one is simply too small
        sentences.append(explain_missing_pruning(reader, [target.storage]))
    text = join_present(*sentences, separator=" ")
    return Finding(Severity.WARNING, text, storages=list_node_storages(target.space))


def _add_failures(finding: Finding, targets: list[FullTarget], times: TimeFormatter) -> Finding:
    sentences = [_describe_failures(target, times) for target in targets]
    if any(target.storage.type != "pbs" for target in targets):
        sentences.append(ARCHIVE_EXPLANATION)
    sentences += [RECURRENCE_WARNING, finding.text, LARGER_TARGET_ADVICE]
    return finding._replace(
        severity=min(finding.severity, Severity.WARNING),
        text=join_present(*sentences, separator=" "),
    )


def _describe_failures(target: FullTarget, times: TimeFormatter) -> str:
    """Use the past tense, because space may have been freed since. Quote the latest error."""
    storage, failures = target.storage, target.failures
    location = "" if storage.shared else f" on {storage.nodes[0]}"
    names = format_names_or_count(failure.machine for failure in failures)
    when = times.format_when(*(failure.result.end_time for failure in failures))
    latest = max(failures, key=lambda failure: failure.result.end_time)
    return (
        f"Storage {quote(storage.storage)}{location} had no room for the "
        f"{inflect(failures, 'backup', 'backups')} of {names}, which failed {when}: "
        f"{quote(latest.result.full_target_error)}."
    )
