"""What the log of a backup task tells: which machines it backed up, and why others failed."""

import re
from datetime import UTC, datetime
from typing import Any, NamedTuple

from ..models import ProxmoxError
from ..transport.values import parse_rows, parse_text
from .failure_reasons import parse_failure_reason
from .task import Task

STORAGE_LINE = re.compile(
    r"(?:--storage|--dumpdir|activate storage|storage information for) '?([^' ]+)"
)
START_LINE = re.compile(r"INFO: Starting Backup of VM (\d+) \(", re.ASCII)
FAILURE_LINE = re.compile(r"ERROR: Backup of VM (\d+) failed - (.*)", re.ASCII)
TIMESTAMP_LINE = re.compile(  # a hook script may write the same words with another kind of date
    r"INFO: (Backup started|Backup finished|Failed) at (\d{4}-[01]\d-[0-3]\d [0-2]\d:\d\d:\d\d)$"
)
NAME_LINE = re.compile(r"INFO: (?:VM|CT) Name: (.*)")
GUEST_STOP_LINE = "INFO: stopping virtual guest"
EXCLUDED_DISK_LINE = re.compile(r"INFO: exclud(?:e disk '(?!efi)|ing \w+ mount point )(\w+)")
# What Proxmox does with a backup that is complete, and the last hook that it calls.
COMPLETION_LINE = re.compile(
    r"INFO: (archive file size:|adding notes|marking backup|prune older)|ERROR: .* backup-end "
)


class BackupResult(NamedTuple):
    """How a machine's backup ended. `error` is "" if all went well."""

    end_time: int
    error: str
    is_good: bool = False  # the backup is complete, even if something failed after it
    name: str = ""  # the machine's then, if the log has it
    left_out: tuple[str, ...] = ()  # disks and mount points: scsi1, mp0


class BackupLog(NamedTuple):
    """What a backup task tells."""

    task: Task
    storage: str  # "" if the task failed before it named that
    results: dict[int, BackupResult]  # by vm_id
    error: str  # why the task itself failed, so that it may not have come to all of its machines
    stopped: set[int]  # the machines that it shut down to back them up
    unread: ProxmoxError | None = None  # why the log cannot be read
    waits: bool = False  # for another backup to end


def parse_backup_log(task: Task, data: Any) -> BackupLog:
    """Read the log of a task, which may still run."""
    lines = [str(row.get("t")) for row in parse_rows(data)]
    results: dict[int, BackupResult] = {}
    stopped: set[int] = set()
    offset = _utc_offset(task, lines)
    section: list[str] = []  # the lines since the last machine's end
    for line in lines:
        section.append(line)
        if line == GUEST_STOP_LINE:
            stopped.add(_parse_section_status(section)[0])
        if (match := TIMESTAMP_LINE.match(line)) and match[1] != "Backup started":
            end_time = max(_parse_local_time(match) + offset, task.start_time)
            end_time = min(
                end_time, task.end_time or end_time
            )  # clocks may have been put back or forward
            vm_id, status = _parse_section_status(section)
            error = (status or "no reason given") if match[1] == "Failed" else ""
            results[vm_id] = _parse_result(section[:-1], end_time, error)
            section = []
    storages = (match[1] for line in lines if (match := STORAGE_LINE.search(line)))
    storage = next(storages, "local" if results else "")
    error = parse_failure_reason(str(task.status), section) if task.failed else ""
    vm_id, status = _parse_section_status(section)
    if not results and task.id.isdecimal():
        vm_id = int(task.id)  # it may have failed before it began with its only machine
    if vm_id and error:
        results[vm_id] = _parse_result(section, task.start_time, status or str(task.status))
    is_waiting = lines == ["INFO: trying to get global lock - waiting..."]
    error = "" if task.status == "job errors" else error
    return BackupLog(task, storage, results, error, stopped, waits=is_waiting)


def _parse_section_status(lines: list[str]) -> tuple[int, str]:
    """Return whose backup these lines are about, and with which words it failed.

    A line with any other id is a guest's word: the errors of its agent stand in the log, too.
    """
    vm_id, status = 0, ""
    for line in lines:
        if match := START_LINE.match(line):
            vm_id = int(match[1])
        elif (match := FAILURE_LINE.match(line)) and vm_id in (0, int(match[1])):
            vm_id, status = int(match[1]), match[2]
    return vm_id, status


def _parse_result(lines: list[str], end_time: int, status: str) -> BackupResult:
    names = (parse_text(match[1]) for line in lines if (match := NAME_LINE.match(line)))
    # They stand there twice if vzdump had to try another mode.
    excluded_disks = dict.fromkeys(EXCLUDED_DISK_LINE.findall("\n".join(lines)))
    return BackupResult(
        end_time,
        error=parse_failure_reason(status, lines) if status else "",
        is_good=not status or any(map(COMPLETION_LINE.match, lines)),
        name=next(names, None) or "",
        left_out=tuple(excluded_disks),
    )


def _utc_offset(task: Task, lines: list[str]) -> int:
    """Return how far UTC is from the times of a log, which are local ones without their zone.

    The task began with its first machine, unless it waited for another backup to end.
    """
    times = [_parse_local_time(match) for line in lines if (match := TIMESTAMP_LINE.match(line))]
    if not times:
        return 0
    if "INFO: got global lock" in lines and task.end_time:
        return task.end_time - times[-1]
    return task.start_time - times[0]


def _parse_local_time(match: re.Match[str]) -> int:
    return int(datetime.fromisoformat(match[2]).replace(tzinfo=UTC).timestamp())
