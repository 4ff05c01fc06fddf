"""Say when the machines were last backed up, although no enabled job covers them.

For example, a script may run vzdump directly, or a job may have been disabled since.
"""

from collections.abc import Iterator

from ....cluster.backups.record import BackupRecord
from ....models import Machine
from ....text.formatting import inflect, join_truncated, pluralize
from ....text.times import WEEK
from ..base import Finding, Severity
from .empty_backups import describe_empty_backups


def check_unscheduled_backups(record: BackupRecord, machines: list[Machine]) -> Iterator[Finding]:
    """Report how many machines have a backup from the last week."""
    times = record.reader.fetch_time_formatter()
    last_times = _find_last_times(record, machines)
    recent = {vm_id: time for vm_id, time in last_times.items() if time > times.now - WEEK}
    if not recent:
        return
    count = f"{len(recent)} of {pluralize(len(machines), 'machine')}"
    verb = inflect(recent, "was", "were")
    text = f"{count} {verb} backed up in the last week, {times.format_when(*recent.values())}"
    backups = [record.find_last_good(machine) for machine in machines if machine.vm_id in recent]
    text += f"{describe_empty_backups(backups)}."
    if others := [machine.short for machine in machines if machine.vm_id not in recent]:
        text += f" No recent backup is known for {join_truncated(others)}."
    yield Finding(Severity.OK, text)


def explain_old_backups(record: BackupRecord, machines: list[Machine]) -> str:
    """Date the machines' last backups, or return "" if `check_unscheduled_backups` dates all."""
    times = record.reader.fetch_time_formatter()
    last_times = _find_last_times(record, machines)
    if all(time > times.now - WEEK for time in last_times.values()):
        return ""
    subject = inflect(last_times, "backup was", "backups were")
    text = f"The last known {subject} made {times.format_dates(*last_times.values())}"
    if others := [machine for machine in machines if machine.vm_id not in last_times]:
        is_complete = all(record.probe_complete_since(machine, 0) for machine in others)
        count = f"{len(others):,} of {pluralize(len(machines), 'machine')}"
        source = "on record" if is_complete else "in the logs that were read"
        text += f", and {count} {inflect(others, 'has', 'have')} none {source}"
    return f"{text}."


def _find_last_times(record: BackupRecord, machines: list[Machine]) -> dict[int, int]:
    """Return the time of each machine's last known good backup by vm_id, if it has one."""
    return {
        machine.vm_id: time
        for machine in machines
        if (time := record.find_last_good(machine).archive_time)
    }
