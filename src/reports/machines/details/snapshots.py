"""Fetch each machine's snapshots, and report the incomplete ones."""

from typing import TypedDict

from ....cluster.guests.machines import SNAPSHOT_LOCKS
from ....diagnostics.rules.base import Finding, Severity
from ....models import KINDS, Machine
from ....text.formatting import MAX_NAMES, join_truncated
from ....text.sanitize import sanitize
from ....text.times import MINUTE
from ....transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ....transport.values import Number, parse_int, parse_rows
from ..selection import Details, Selection


class SnapshotRow(TypedDict, total=False):
    """A row of a guest's snapshot list. The row named "current" is the guest's present state."""

    name: str
    snaptime: Number
    snapstate: str  # only while the snapshot is being created or deleted, or if that failed


def fetch_snapshot_details(selection: Selection) -> Details:
    """Count each machine's snapshots, and find the time of its oldest snapshot.

    A short list also names the newest snapshots. Incomplete snapshots are reported as problems.
    """
    details = Details()
    reader = selection.reader
    for machine in selection.live:
        response = reader.fetch(build_snapshots_endpoint(machine))
        if not isinstance(response, list):
            continue
        snapshots = [row for row in response if row.get("name") != "current"]
        complete = [row for row in snapshots if not row.get("snapstate")]
        incomplete = [sanitize(row["name"], 40) for row in snapshots if _is_stuck(row, reader.now)]
        details.update(machine, snapshots=len(complete), incomplete_snapshots=len(incomplete))
        if not selection.has_many_machines:
            complete.sort(key=lambda row: parse_int(row.get("snaptime")) or 0, reverse=True)
            names = tuple(sanitize(row["name"], 40) for row in complete[:MAX_NAMES])
            details.update(machine, snapshot_names=names)
        if times := [time for row in complete if (time := parse_int(row.get("snaptime")))]:
            oldest_time = reader.fetch_time_formatter().format_with_age(min(times))
            details.update(machine, oldest_snapshot=min(times), oldest_snapshot_time=oldest_time)
        is_in_progress = machine.lock and not machine.lock_without_task
        if incomplete and not is_in_progress:
            text = f"{machine.short} has incomplete snapshots: {join_truncated(incomplete)}."
            text += " Unless a task is removing them now, remove them in Proxmox."
            if selection.has_few_machines and machine.lock in (None, *SNAPSHOT_LOCKS):
                text += f" {_describe_failed_removal(machine)}"
            details.findings.append(Finding(Severity.NOTICE, text))
    return details


def _is_stuck(snapshot: SnapshotRow, now: float) -> bool:
    """Whether a snapshot is incomplete and at least a minute old.

    A newer one can have begun after the call read the machine's lock. A removal that begins then is
    still reported, because Proxmox does not record its time.
    """
    is_new = abs(now - (parse_int(snapshot.get("snaptime")) or 0)) < MINUTE
    return bool(snapshot.get("snapstate")) and not is_new


def _describe_failed_removal(machine: Machine) -> str:
    """After any other error, --force leaves the snapshot on the storage, where nothing lists it."""
    command = KINDS[machine.type].command
    return (
        "A failed removal can lock the machine, which blocks its starts and backups until "
        f"{command} unlock {machine.vm_id} is run on {machine.node}. After that unlock, the "
        f"machine's owner can run {command} delsnapshot {machine.vm_id} NAME --force, but only if "
        "the failed removal's task log says that the storage lacks the snapshot."
    )


def build_snapshots_endpoint(machine: Machine) -> Endpoint[list[SnapshotRow]]:
    return Endpoint(f"{machine.path}/snapshot", "snapshots", DETAIL_TIMEOUT, parse=parse_rows)
