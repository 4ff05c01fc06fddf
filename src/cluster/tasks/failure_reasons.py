"""Extracts the reason for a failure from an exit status or a task log."""

import re
from collections.abc import Iterable, Mapping
from itertools import dropwhile, takewhile

from ...text.sanitize import CAUSE_PHRASE, sanitize, shorten
from ...transport.endpoint import Endpoint
from ...transport.reader import ClusterReader
from .log_details import has_private_option
from .task import KILLED_STATUS, MAX_LINE_CHARS, MAX_STATUS_CHARS, is_success, parse_log_lines

MAX_LOGS = 10  # for one kind of failure; hundreds of jobs can fail for the same reason
# Messages that report a failure without its cause. The cause is earlier in the log.
GENERIC_ERROR = re.compile(
    r"exit code|exit status|exited with code|failed with status|previous errors|exiting now"
    r"|check log|Broken pipe|got signal 13|- aborting$|migration (aborted|problems)|job errors"
    r"|startup for container|^__lxc_start: |^unexpected status$|:$"
)
# Messages that look like errors, but are harmless or only report the cleanup after a failure.
HARMLESS_MESSAGE = re.compile(
    r"\b(info|warning|WARNING): |socket ignored$|^umount: .* not mounted|^unable to cleanup"
    r"|starting cleanup$|^could not notify|^error (before or during|after) data|^stopping swtpm"
    r"|^run: |trying to remove 'create' +lock$|guest-fsfreeze-"
)
# After another failure, these come from the cleanup (restore_deactivate_volumes in QemuServer.pm).
DEACTIVATION_ERRORS = ("volume deactivation failed", "can't deactivate LV")
FAILURE_PHRASE = re.compile(
    "fail|error|cannot|can't|could not|unable to|invalid|unsupported|^no |is not |too (many|small)"
    f"|{CAUSE_PHRASE.pattern}",
    re.IGNORECASE,
)
# Captures the level and the message. Example: 2026-12-24 01:00:04 ERROR: no such volume
LOG_LINE = re.compile(
    r"^(?:\d{4}-\d\d-\d\d [\d:]+ )?(?:\d+-\d+: )?(?:(INFO|WARN|ERROR|E): )?"
    r"(?:migration aborted \(duration \S+ |Backup of VM \d+ failed - )?(.+)",
    re.MULTILINE,
)
# A word or an executable in a command line, but no other path and no option.
PROGRAM_NAME = re.compile(r"(?:^|[\s']|bin/)(\w[\w.-]*)(?![^\s':])")
HELPER_PROGRAMS = ("kvm", "zstd")  # the exit status does not name these when they fail
# Errors that are quoted together with the preceding lines, which may explain them: the output of a
# hook script, or a warning that the guest agent is not running.
ERROR_WITH_CONTEXT = re.compile(r"^hookscript error|powerdown failed")
# Example: lxc_setup: 3948 Failed to run autodev hooks
LXC_ERROR = re.compile(r"\w+: \d+ ")
# From lxc-usernsexec. Example: lxc 20250411210520.746 ERROR    utils - ...
LXC_MARKED_ERROR = re.compile(r"lxc [\d.]+ ERROR ")
# LXC logs the cause first, and then a line for each caller that gives up. These add nothing.
LXC_CALLER_ERROR = re.compile(r"Failed to (setup|spawn|initialize) container|in another process")
# LXC also logs this for optional mounts. If the mount is required, the caller repeats the error.
LXC_OPTIONAL_MOUNT_ERROR = re.compile(
    r"^\w*safe_mount.*\n(?!(?!safe_mount).*Failed to mount)", re.MULTILINE
)
# Lines that only report progress or repeat the exit status. An empty log has the line "no content".
ROUTINE_LINE = re.compile(r"INFO: |TASK |task started by HA|no content$")
# QEMU names each missing CPU feature in a warning, once for each virtual CPU, but not in its error.
CPU_FEATURE_WARNING = "host doesn't support requested feature:"
CPU_FEATURE_ERROR = "Host doesn't support requested features"
# A migration says this whatever made ssh fail. It first logs the command, and then ssh's output.
SSH_ERROR = "Can't connect to destination address"
# The rest of this line can have a webhook's secret address, so it is never quoted.
NOTIFICATION_ERROR = "could not notify via target"
MAX_QUOTED_LINES = 3
# The parts of a message that differ between two occurrences of the same error.
UNIQUE_ID = re.compile(
    r"(?<![a-z\d])(0x|[\da-f]{4}/)?[\da-f]{8,}(-[\da-f]+)*(?![a-z\d])"  # hash, chunk path or UUID
    r"|\d{4}[-_]\d\d[-_]\d\d[-T ][\d_:.]+"  # a time, as in the name of a backup
    r"|lxc \d{14}\.\d+"  # a time in LXC's log
    r"|(tmp|pid |new[ug]idmap |/dev/(rbd|loop|dm-))\d+"
    r"|\[IP: [^]]+\]",  # apt names the mirror that it reached
    re.IGNORECASE,
)
# A null character stands for the machine's ID, so that one pattern serves all machines.
ID_MARK = "\0"
WHOLE_ID = rf"(?<![\da-fA-F{ID_MARK}]){ID_MARK}(?![\da-fA-F{ID_MARK}])"  # not in a number or a hash
# rsync puts a path in double quotes.
NAME_WITH_ID = re.compile(f"'[^']*{WHOLE_ID}[^']*'|{WHOLE_ID}|\"/[^\"]*{WHOLE_ID}[^\"]*\"")


def fetch_failure_reason(reader: ClusterReader, path: str, status: object) -> str:
    """Return Proxmox's error message for a failed task or replication job.

    The log at {path}/log is fetched only if the exit status does not give the reason.
    """
    return fetch_failure_reasons(reader, {path: status})[path]


def fetch_failure_reasons(reader: ClusterReader, statuses: Mapping[str, object]) -> dict[str, str]:
    """Like `fetch_failure_reason` for each path, but read only the first logs, concurrently."""
    statuses_by_path = {path: shorten(str(s), MAX_LINE_CHARS) for path, s in statuses.items()}
    vague = [path for path, status in statuses_by_path.items() if is_status_vague(status)]
    endpoints = {path: _build_log_endpoint(path) for path in vague[:MAX_LOGS]}
    if len(vague) > MAX_LOGS:
        reader.gaps.add("task logs", f"only the first {MAX_LOGS} of {len(vague)} were read")
    reader.prefetch(*endpoints.values())
    logs = {path: reader.fetch_list(endpoint) for path, endpoint in endpoints.items()}
    return {
        path: parse_failure_reason(status, logs.get(path, []))
        for path, status in statuses_by_path.items()
    }


def is_status_vague(status: str) -> bool:
    """Whether an exit status lacks the cause of a failure or warning, so that the log is needed."""
    is_incomplete = GENERIC_ERROR.search(status) or ERROR_WITH_CONTEXT.search(status)
    return bool(is_incomplete) or is_success(status)


def fetch_log_tail(reader: ClusterReader, path: str) -> str:
    """Return the last few lines that a task has logged, or "" if there are none."""
    return _join_lines(_parse_last_messages(reader.fetch_list(_build_log_endpoint(path))))


def _build_log_endpoint(path: str) -> Endpoint[list[str]]:
    return Endpoint(f"{path}/log?limit=0", "task logs", timeout=5.0, parse=parse_log_lines)


def parse_failure_reason(status: str, log: list[str]) -> str:
    """Return the reason for a task's failure or warning, from its exit status or its log.

    If several log lines could be the reason, they are joined with " / ".
    """
    if has_private_option(log):
        return sanitize(status, MAX_STATUS_CHARS)
    log = [line for line in log if NOTIFICATION_ERROR not in line]
    if is_success(status):
        # The task ended with warnings. Return its log from the first warning on.
        warnings = dropwhile(lambda line: not line.startswith("WARN"), log)
        text = " ".join(line for line in warnings if not line.startswith(("INFO", "TASK ")))
        return sanitize(text.removeprefix("WARN: ") or status, MAX_STATUS_CHARS)
    if ERROR_WITH_CONTEXT.search(status):
        context = takewhile(lambda line: status not in line, log)
        return _join_lines([*_parse_last_messages(context), status])
    if not GENERIC_ERROR.search(status):
        return sanitize(status, MAX_STATUS_CHARS)
    if "startup for container" in status and (errors := _parse_lxc_errors(log)):
        return _join_lines(errors[:MAX_QUOTED_LINES])
    if "apt-get update" in status and (errors := _parse_apt_errors(log)):
        return _join_lines(errors[:MAX_QUOTED_LINES])
    if status == KILLED_STATUS:
        status += ": the task's process may have been killed"
    programs = [*PROGRAM_NAME.findall(status), *HELPER_PROGRAMS]
    cause = _parse_root_cause(log, programs)
    if CPU_FEATURE_ERROR in cause:
        features = list(dict.fromkeys(line for line in log if CPU_FEATURE_WARNING in line))
        return _join_lines([*features[:MAX_QUOTED_LINES], cause])
    if SSH_ERROR in cause and (output := _parse_last_ssh_output(log)):
        return _join_lines([output, cause])
    return sanitize(cause, MAX_STATUS_CHARS) or sanitize(status)


def _join_lines(lines: Iterable[str]) -> str:
    return " / ".join(map(sanitize, lines))


def _parse_last_messages(log: Iterable[str]) -> list[str]:
    """Return the last few lines of a log, not counting blank and routine lines."""
    messages = [line for line in log if line.strip() and not ROUTINE_LINE.match(line)]
    return messages[-MAX_QUOTED_LINES:]


def _parse_lxc_errors(log: list[str]) -> list[str]:
    """Return the errors that LXC logged for a failed start, most specific first."""
    lines = LXC_OPTIONAL_MOUNT_ERROR.sub("", "\n".join(log)).splitlines()
    return [line for line in lines if LXC_ERROR.match(line) and not LXC_CALLER_ERROR.search(line)]


def _parse_apt_errors(log: list[str]) -> list[str]:
    """Return the downloads that failed in apt-get update, each with its reason, such as a 401."""
    text = "\n".join(log)
    # apt's first error may be only a consequence, such as "The repository is no longer signed". If
    # the final summary lacks the reason, the line after "Err:" has it.
    summary_errors = re.findall(r"^[EW]: (Failed to fetch .+)", text, re.MULTILINE)
    return summary_errors or re.findall(r"^Err:\d+ (.+\n .+)", text, re.MULTILINE)


def _parse_last_ssh_output(log: list[str]) -> str:
    """Return ssh's reason, or "" if it gave none. Its earlier lines can be a login banner."""
    earlier = list(takewhile(lambda line: SSH_ERROR not in line, log))
    last = LOG_LINE.match(earlier[-1]) if earlier else None
    return last[2] if last and not last[2].startswith("# ") else ""


def _parse_root_cause(log: Iterable[str], programs: list[str]) -> str:
    """Return the logged error that best explains a failure, or "" if there is none.

    Only the messages before the first generic error count. In order of preference, the result is a
    message from one of `programs`, one marked as an error, or the last one worded as a failure.
    """
    # A line that ends with a colon continues on the next line.
    text = re.sub(r":\n+(ERROR: )?", ": ", "\n".join(log))
    program_message = first_error = last_failure = ""
    for level, message in LOG_LINE.findall(text):
        if level == "INFO" and message.startswith("Error: "):
            return str(message)  # the last words of proxmox-backup-client
        if GENERIC_ERROR.search(message):
            return program_message or first_error or last_failure
        if HARMLESS_MESSAGE.search(message):
            continue
        prefix = message.partition(": ")[0]  # "mount" in "mount: unknown filesystem type"
        if prefix in programs:
            program_message = message
        elif level in ("ERROR", "E") or LXC_MARKED_ERROR.match(message):
            first_error = first_error or message
        elif level == "WARN" or (level == "INFO" and " " in prefix):
            continue  # an INFO line only reports progress, unless it is a program's output
        elif message.startswith(DEACTIVATION_ERRORS):
            last_failure = last_failure or message
        elif FAILURE_PHRASE.search(message):
            last_failure = message
    return first_error  # a log without a failure belongs to a later, successful run


def normalize_error(reason: str, vm_id: object) -> str:
    """Remove hashes, times and IDs from an error message, so that errors can be compared by cause.

    Quoted names that contain the machine's ID are removed too.
    """
    text = UNIQUE_ID.sub("", reason)
    if not vm_id:
        return text
    marked = text.replace(str(vm_id), ID_MARK)
    return NAME_WITH_ID.sub("", marked).replace(ID_MARK, str(vm_id))
