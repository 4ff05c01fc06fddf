"""Parses the log of a backup (vzdump) task into a result for each machine."""

import math
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from ...models import ProxmoxError
from ...text.sanitize import sanitize
from ...text.times import MINUTE
from ...transport.values import parse_rows, parse_text
from .backup_targets import (
    DEFAULT_TARGET,
    LOCAL_AS_DEFAULT,
    UNKNOWN_TARGET,
    Target,
    TargetKind,
    parse_directory,
)
from .failure_reasons import LOG_LINE, NOTIFICATION_ERROR, parse_failure_reason
from .task import MAX_STATUS_CHARS, Task, parse_log_lines

STORAGE_ERROR = re.compile(r"(?:activate storage|storage information for) '?([^' ]+)")
STORAGE_OPTION = re.compile(r" --storage '?([^' ]+)")
DUMPDIR_OPTION = re.compile(r" --dumpdir ('[^']*'|\S+)")
SCRIPT_OPTION = re.compile(r" --script ('[^']*'|\S+)")
STDOUT_LINE = "INFO: sending archive to stdout"  # the logged command line omits --stdout
COMMAND_LINE = re.compile(r"^INFO: starting new backup job: (.*)")
ARCHIVE_LINE = re.compile(r"INFO: creating .+ archive '")
START_LINE = re.compile(r"INFO: Starting Backup of VM (\d+) \(", re.ASCII)
FAILURE_LINE = re.compile(r"ERROR: Backup of VM (\d+) failed - (.*)", re.ASCII)
# The date format is strict because a hook script may log the same words with another format.
TIMESTAMP_LINE = re.compile(
    r"INFO: (Backup started|Backup finished|Failed) at (\d{4}-[01]\d-[0-3]\d [0-2]\d:\d\d:\d\d)$"
)
EXIT_STATUS_LINE = re.compile(r"TASK (?:ERROR: )?(.+)")
LOCK_WAIT_LINE = "INFO: trying to get global lock - waiting..."
LOCK_ERROR = "can't acquire lock '/var/run/vzdump.lock'"  # `getlock` in VZDump.pm
LOCK_ACQUIRED_LINE = "INFO: got global lock"  # logged only after waiting for another backup
NAME_LINE = re.compile(r"^INFO: (?:VM|CT) Name: (.*)")
# A VM's line is logged when the percentage changes. A container has one only with a Backup Server.
# The duration counts from the start of the transfer.
PROGRESS_LINE = re.compile(
    r"^INFO: +(\d+% \(.{1,30} of .{1,30}\) in .+|processed .{1,30} in .{1,30}, uploaded .+)"
)
# The backup goes on, and its task can end with OK (qga_fs_thaw in PVE/VZDump/QemuServer.pm).
# Version 9 also logs an error that the guest agent returns, but without the command's name.
THAW_ERROR = re.compile(
    r"^ERROR: (.*guest-fsfreeze-thaw.*)|'fs-thaw' command\nERROR: (Agent error: .*)", re.MULTILINE
)
# An agent that is frozen already also refuses the freeze, but not the thaw.
AGENT_REFUSALS = (
    "guest-fsfreeze-freeze has been disabled",
    "guest-fsfreeze-thaw has been disabled",
)
# Version 9 then neither freezes nor thaws (guest_fs_freeze_applicable in QemuServer/Agent.pm).
ALREADY_FROZEN_LINE = "INFO: skipping guest filesystem freeze - already frozen"
# The end of a line in versions 8 and 9. The backup then neither freezes nor thaws.
SILENT_AGENT_SUFFIX = "agent configured but not running?"
# The task still ends with OK. A target that does not exist is in single quotes.
FAILED_NOTIFICATION_LINE = re.compile(
    rf"^ERROR: {NOTIFICATION_ERROR} [`']([\w.-]+|<[^<>\n]+>)[`']", re.MULTILINE
)
SUSPEND_MODE_LINE = "INFO: backup mode: suspend"
GUEST_STOP_LINE = "INFO: stopping virtual guest"  # logged before the attempt
# How the shutdown of a VM or a container fails, or the hook that precedes it.
GUEST_STOP_ERROR = re.compile(r"command 'qm shutdown |container did not stop|command .* pre-stop ")
NO_DISKS_LINE = "INFO: backup contains no disks"
EXCLUDED_DISK_LINE = re.compile(r"INFO: exclud(?:e disk '(?!efi)|ing \w+ mount point )(\w+)")
# Steps that vzdump takes only after the archive is complete, including the backup-end hook.
COMPLETION_LINE = re.compile(
    r"INFO: (archive file size:|adding notes|marking backup|prune older)|ERROR: .* backup-end "
)
# `format_size` in VZDump.pm. A backup to a Backup Server has no such line.
SIZE_LINE = re.compile(r"^INFO: archive file size: (\d{1,4}(?:\.\d\d)?)([KMGT])B$", re.MULTILINE)
BYTES_BY_SIZE_PREFIX = {"K": 1024, "M": 1024**2, "G": 1024**3, "T": 1024**4}
# It is logged wherever the retention is set, but not with keep-all or remove=0.
RETENTION_LINE = "\nINFO: prune older backups with retention: "
PROTECTION_LINE = "INFO: marking backup as protected"
NO_SPACE_ERROR = re.compile("No space left on device|Disk quota exceeded")
# The messages of the steps that write to the backup's target. Other steps can run out of space in
# tmpdir, or on the storage of a snapshot or a fleecing image.
TARGET_WRITE_ERROR = re.compile(
    r"^(zstd|gzip|pigz|lzop|tar: -|vma_queue_write): "
    r"|^rsync: .*/vzdump-lxc-[\d_-]+\.tmp/"  # without tmpdir, suspend mode copies to the target
    r"|inserting chunk on store |backup connect failed: "  # a Backup Server
)
# A hook script can run the same programs, but write elsewhere. Its first argument is the phase.
HOOK_ERROR = re.compile(r"command '\S+ (job|backup|pre|post)-")
JOB_ERRORS_STATUS = "job errors"  # the task ran to its end, but at least one machine had an error
JOB_END_ERROR = " job-end' failed"  # that phase follows the last guest (`exec_backup` in VZDump.pm)
DEFAULT_DUMP_DIRECTORY = "/var/lib/vz/dump/"  # of the storage "local"
UTC_OFFSET_STEPS = (30 * MINUTE, 15 * MINUTE)  # of nearly all time zones, and of the others
MAX_RUNNING_HOOK_DELAY = 14 * MINUTE  # in a running task; it must be less than a step
CLOCK_TOLERANCE = 5  # seconds


class BackupResult(NamedTuple):
    """The result of one machine's backup. `error` is empty if the backup succeeded."""

    end_time: int  # of the last step, or of the failure
    error: str
    is_good: bool = False  # the archive is complete, even if a later step failed
    name: str = ""  # the machine's name at the time, if the log has it
    excluded_disks: tuple[str, ...] = ()  # includes mount points. Examples: scsi1, mp0
    start_time: int = 0  # 0 if the log does not say
    thaw_error: str = ""  # the guest's file systems may have stayed frozen
    was_already_frozen: bool = False
    was_agent_silent: bool = False
    used_suspend_mode: bool = False
    has_no_disks: bool = False  # the archive holds only a VM's configuration
    has_failed_to_stop: bool = False  # the guest was still running when its backup gave up
    full_target_error: str = ""  # the message that shows that the target had no room, if any
    size: int | None = None  # of the archive, in bytes
    had_retention: bool = False  # even if that removed nothing
    is_protected: bool = False  # from pruning
    earliest_end: int = 0  # set if the whole task has failed

    @property
    def end_bounds(self) -> tuple[int, int]:
        return self.earliest_end or self.end_time, self.end_time

    @property
    def archive_time(self) -> int:
        """The time of a good backup. A later step can hang for weeks before it fails."""
        return self.start_time if self.error and self.start_time else self.end_time

    @property
    def may_leave_frozen(self) -> bool:
        return self.was_already_frozen or bool(self.thaw_error)


class BackupLog(NamedTuple):
    """The parsed log of a backup task."""

    task: Task
    targets: tuple[Target, ...]  # the names of its target, the most exact first; none if unknown
    results: dict[int, BackupResult]  # by vm_id
    error: str  # why the whole task failed; it may not have reached all of its machines
    stopped_ids: set[int]  # the machines that the backup shut down, or tried to (stop mode)
    fetch_error: ProxmoxError | None = None  # why the log could not be fetched
    is_waiting: bool = False  # the task is waiting for another backup to finish
    command: str = ""  # the vzdump command line, if the task got as far as logging it
    current_id: int = 0  # the machine being backed up
    has_waited: bool = False  # for another backup; the length of the wait is not logged
    current_start: datetime | None = None  # of that machine's backup, in the node's local time
    progress: str = ""  # that machine's last progress line, if it has one
    failed_notification_targets: tuple[str, ...] = ()
    is_stopping_guest: bool = False  # the log ends with the attempt to shut `current_id` down
    has_begun_archive: bool = False  # so the log shows whether that is on "local"
    earliest_end: int = 0  # of a task that has failed; see `Task.end_bounds`

    @property
    def target(self) -> Target:
        return self.targets[0] if self.targets else UNKNOWN_TARGET

    @property
    def storage(self) -> str:
        """Empty unless the log names or proves a storage."""
        return self.target.storage

    @property
    def is_scheduled(self) -> bool:
        return self.task.is_by_root and "--quiet 1" in self.command  # the scheduler adds it

    @property
    def script(self) -> str:
        """The command's hook script. Without one, that of /etc/vzdump.conf runs."""
        return _find_first(SCRIPT_OPTION, [self.command]).strip("'")

    @property
    def has_failed_after_last_machine(self) -> bool:
        return JOB_END_ERROR in str(self.task.status)

    @property
    def has_thaw_error(self) -> bool:
        return any(result.thaw_error for result in self.results.values())

    @property
    def confirmed_stopped_ids(self) -> set[int]:
        """`stopped_ids`, except for the machines whose shutdown has failed or has not ended."""
        failed = {vm_id for vm_id, result in self.results.items() if result.has_failed_to_stop}
        pending = {self.current_id} if self.is_stopping_guest else set()
        return self.stopped_ids - failed - pending

    def may_have_stopped(self, vm_id: int, since: float) -> bool:
        """Whether a machine was shut down for a backup that was not yet over at a time."""
        result = self.results.get(vm_id)
        was_over = result and not result.error and result.end_time < since
        return vm_id in self.stopped_ids and not was_over


def parse_backup_log(task: Task, data: object) -> BackupLog:
    """Parse the log of a backup task, which may still be running.

    Each machine has a section that ends with a timestamp. The lines after the last one belong to
    the machine that is being backed up, or at which the whole task failed.
    """
    lines = parse_log_lines(data)
    results, section, start_time = _parse_finished_sections(task, lines)
    task = _end_stale_task(task, lines, results)
    # The options follow the IDs, which can be thousands, so this line must not be cut.
    command = _find_first(COMMAND_LINE, (str(row.get("t")) for row in parse_rows(data)))
    has_finished_sections = bool(results)
    error = parse_failure_reason(str(task.status), section) if task.failed else ""
    # A scheduled task that gives up waiting also has the status of a killed one.
    earliest_end = task.end_time if LOCK_ERROR in error else task.end_bounds[0]
    vm_id, status = _parse_section_status(section)
    if not results and task.vm_id:
        vm_id = task.vm_id  # a single-machine backup may fail before it logs the ID
    if vm_id and error:
        result = _parse_result(section, task.end_time, status or str(task.status))
        results[vm_id] = result._replace(start_time=start_time, earliest_end=earliest_end)
    log = BackupLog(
        task,
        (),
        results,
        error="" if task.status == JOB_ERRORS_STATUS else error,
        stopped_ids=_parse_stopped_ids(lines),
        is_waiting=task.is_running and lines[-1:] == [LOCK_WAIT_LINE],
        earliest_end=earliest_end,
        command=command,
        current_id=vm_id,
        has_waited=LOCK_ACQUIRED_LINE in lines,
        current_start=_parse_start(section),
        progress=sanitize(_find_first(PROGRESS_LINE, section[::-1])),
        failed_notification_targets=tuple(FAILED_NOTIFICATION_LINE.findall("\n".join(lines))),
        is_stopping_guest=lines[-1:] == [GUEST_STOP_LINE],
        has_begun_archive=any(map(ARCHIVE_LINE.match, lines))
        or any(result.is_good or result.full_target_error for result in results.values()),
    )
    return log._replace(targets=_parse_targets(log, lines, has_finished_sections))


def _parse_targets(log: BackupLog, lines: list[str], has_results: bool) -> tuple[Target, ...]:
    command = log.command
    # vzdump activates its target before it logs the command. Later errors name a guest's storage.
    if storage := _find_first(STORAGE_OPTION, [command]) if command else parse_storage_name(lines):
        return (Target(TargetKind.STORAGE, storage),)
    if dumpdir := _find_first(DUMPDIR_OPTION, [command]).strip("'"):
        if dumpdir.startswith("/"):
            return (parse_directory(dumpdir),)
        # Only the scheduler's working directory is known, but a task from cron looks the same.
        names = Target(TargetKind.DIRECTORY, dumpdir), parse_directory(dumpdir)
        return names if log.is_scheduled else ()
    if not has_results or STDOUT_LINE in lines:
        return ()
    if DEFAULT_DUMP_DIRECTORY in "\n".join(lines):
        return LOCAL_AS_DEFAULT
    # Until its archive, a manual backup may be one to stdout, or to a default that is "local".
    return (DEFAULT_TARGET,) if log.is_scheduled or log.has_begun_archive else ()


def _parse_finished_sections(
    task: Task, lines: list[str]
) -> tuple[dict[int, BackupResult], list[str], int]:
    """Return the results of the finished backups, and the lines and start time of the next one."""
    results = {}
    offset = _infer_utc_offset(task, lines)
    section: list[str] = []
    start_time = 0
    for line in lines:
        section.append(line)
        if not (match := TIMESTAMP_LINE.match(line)):
            continue
        time = max(_parse_local_time(match) + offset, task.start_time)
        time = min(time, task.end_time or time)  # the clock may have been changed
        if match[1] == "Backup started":
            start_time = time
            continue
        vm_id, status = _parse_section_status(section)
        error = (status or "no reason given") if match[1] == "Failed" else ""
        results[vm_id] = _parse_result(section[:-1], time, error)._replace(start_time=start_time)
        section = []
        start_time = 0
    return results, section, start_time


def _parse_stopped_ids(lines: list[str]) -> set[int]:
    stopped_ids = set()
    vm_id = 0
    for line in lines:
        if match := START_LINE.match(line):
            vm_id = int(match[1])
        elif line == GUEST_STOP_LINE:
            stopped_ids.add(vm_id)
    return stopped_ids


def _parse_start(section: list[str]) -> datetime | None:
    """Return the only timestamp of an unfinished section."""
    match = next(filter(None, map(TIMESTAMP_LINE.match, section)), None)
    return datetime.fromisoformat(match[2]) if match else None


def _end_stale_task(task: Task, lines: list[str], results: dict[int, BackupResult]) -> Task:
    """Take the exit status from the log if the task list still shows the task as running."""
    if not (task.is_running and lines and (ending := EXIT_STATUS_LINE.match(lines[-1]))):
        return task
    end_time = max((result.end_time for result in results.values()), default=task.start_time)
    return task._replace(status=sanitize(ending[1], MAX_STATUS_CHARS), end_time=end_time)


def parse_storage_name(lines: list[str]) -> str:
    """Return the storage that a backup's error names, or "" if it names none."""
    return _find_first(STORAGE_ERROR, lines)


def _find_first(pattern: re.Pattern[str], lines: Iterable[str]) -> str:
    """Return what the pattern captures in the first matching line, or "" if no line matches."""
    return next((match[1] for line in lines if (match := pattern.search(line))), "")


def _parse_section_status(lines: list[str]) -> tuple[int, str]:
    """Parse the machine ID and the error message from the log lines of one machine's backup.

    A failure line about another machine is ignored. The log includes errors from the guest agent,
    so a guest could have forged that line.
    """
    vm_id = 0
    status = ""
    for line in lines:
        if match := START_LINE.match(line):
            vm_id = int(match[1])
        elif (match := FAILURE_LINE.match(line)) and vm_id in (0, int(match[1])):
            vm_id = int(match[1])
            status = match[2]
    return vm_id, status


def _parse_result(lines: list[str], end_time: int, status: str) -> BackupResult:
    log = "\n".join(lines)
    # Excluded disks are logged twice if vzdump falls back to another mode.
    excluded_disks = dict.fromkeys(EXCLUDED_DISK_LINE.findall(log))
    is_good = not status or any(map(COMPLETION_LINE.match, lines))
    return BackupResult(
        end_time,
        error=parse_failure_reason(status, lines) if status else "",
        is_good=is_good,
        name=parse_text(_find_first(NAME_LINE, lines)) or "",
        excluded_disks=tuple(excluded_disks),
        thaw_error=_parse_thaw_error(log),
        was_already_frozen=ALREADY_FROZEN_LINE in lines,
        was_agent_silent=any(line.endswith(SILENT_AGENT_SUFFIX) for line in lines),
        used_suspend_mode=SUSPEND_MODE_LINE in lines,
        has_no_disks=NO_DISKS_LINE in lines,
        has_failed_to_stop=bool(GUEST_STOP_ERROR.match(status)),
        full_target_error="" if is_good else _parse_full_target_error(lines, status),
        size=_parse_size(log),
        had_retention=RETENTION_LINE in log,
        is_protected=PROTECTION_LINE in lines,
    )


def _parse_size(log: str) -> int | None:
    match = SIZE_LINE.search(log)
    return round(float(match[1]) * BYTES_BY_SIZE_PREFIX[match[2]]) if match else None


def _parse_full_target_error(lines: list[str], status: str) -> str:
    """Search all lines of a failed backup, because its status is often only "Broken pipe"."""
    if HOOK_ERROR.match(status):
        return ""
    for _, message in LOG_LINE.findall("\n".join(lines)):
        if NO_SPACE_ERROR.search(message) and TARGET_WRITE_ERROR.search(message):
            return sanitize(message)
    return ""


def _parse_thaw_error(log: str) -> str:
    """Return the error of a failed thaw, or "" if there is none or nothing was frozen."""
    error = THAW_ERROR.search(log)
    if not error or all(refusal in log for refusal in AGENT_REFUSALS):
        return ""
    return sanitize(error[1] or error[2])


def _infer_utc_offset(task: Task, lines: list[str]) -> int:
    """Return the seconds to add to the log's timestamps, which are in local time, to get UTC.

    The first timestamp is normally the task's start time. If the task waited for another backup,
    the last one is compared with the task's end time instead. Hooks can take minutes at either end,
    so the difference is rounded to a time zone's offset. A hook of 30 minutes or more still shifts
    the times, as does one of 15 minutes in a running task or in a zone such as UTC+5:45.
    """
    times = [_parse_local_time(match) for line in lines if (match := TIMESTAMP_LINE.match(line))]
    if not times:
        return 0
    lowest = task.start_time - times[0]
    highest = task.end_time - times[-1] if task.end_time else lowest + MAX_RUNNING_HOOK_DELAY
    uses_end = LOCK_ACQUIRED_LINE in lines and task.end_time
    for step in UTC_OFFSET_STEPS:
        first = math.ceil((lowest - CLOCK_TOLERANCE) / step) * step
        if offsets := range(first, highest + 1, step):
            return offsets[-1] if uses_end else offsets[0]
    return highest if uses_end else lowest  # the clock was changed


def _parse_local_time(match: re.Match[str]) -> int:
    return int(datetime.fromisoformat(match[2]).replace(tzinfo=UTC).timestamp())
