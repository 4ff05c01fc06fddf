"""Extracts the reason for a failure from an exit status or a task log."""

import re
from collections.abc import Iterable
from itertools import dropwhile

from ..text.sanitize import sanitize
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .task import MAX_STATUS_CHARS, is_success, parse_log_lines

# Messages that report a failure without its cause. The cause is earlier in the log.
GENERIC_ERROR = re.compile(
    r"exit code|exit status|exited with code|failed with status|previous errors|exiting now"
    r"|check log|Broken pipe|got signal 13|- aborting$|migration (aborted|problems)|job errors"
    r"|startup for container|^__lxc_start: |^unexpected status$|:$"
)
# Captures the level and the message. Example: 2026-12-24 01:00:04 ERROR: no such volume
LOG_LINE = re.compile(
    r"^(?:\d{4}-\d\d-\d\d [\d:]+ )?(?:\d+-\d+: )?(?:(INFO|WARN|ERROR|E): )?"
    r"(?:migration aborted \(duration \S+ |Backup of VM \d+ failed - )?(.+)",
    re.MULTILINE,
)
HELPER_PROGRAMS = ("kvm", "zstd")  # the exit status does not name these when they fail


def fetch_failure_reason(reader: ClusterReader, path: str, status: object) -> str:
    """Return why a task or a replication job failed, in Proxmox's words.

    The log at {path}/log is fetched only if the exit status does not give the reason.
    """
    exit_status = str(status)
    log: list[str] = []
    if GENERIC_ERROR.search(exit_status) or is_success(exit_status):
        log = reader.fetch_list(Endpoint(f"{path}/log?limit=0", timeout=5.0, parse=parse_log_lines))
    return parse_failure_reason(exit_status, log)


def parse_failure_reason(status: str, log: Iterable[str]) -> str:
    """Return the exit status, or the cause from the log if the status is generic.

    For a task that ended with warnings, return its log from the first warning on.
    """
    if is_success(status):
        warnings = dropwhile(lambda line: not line.startswith("WARN"), log)
        text = " ".join(line for line in warnings if not line.startswith(("INFO", "TASK ")))
        return sanitize(text.removeprefix("WARN: ") or status, MAX_STATUS_CHARS)
    if not GENERIC_ERROR.search(status):
        return sanitize(status, MAX_STATUS_CHARS)
    if status == "unexpected status":
        status += ": its process was killed"
    programs = [*re.findall(r"[\w.-]+", status), *HELPER_PROGRAMS]
    return sanitize(_parse_root_cause(log, programs) or status)


def _parse_root_cause(log: Iterable[str], programs: list[str]) -> str:
    """Return the most specific log message before the first generic error, or "".

    A message from one of `programs` is preferred, then the first line marked as an error, then the
    last message. A line that ends with a colon is joined with the next line.
    """
    text = re.sub(r":\n+(ERROR: )?", ": ", "\n".join(log))
    program_message = first_error = last_message = ""
    for level, message in LOG_LINE.findall(text):
        if GENERIC_ERROR.search(message):
            return program_message or first_error or last_message
        prefix = message.partition(": ")[0]  # "mount" in "mount: unknown filesystem type"
        if prefix in programs:
            program_message = message
        elif level in ("ERROR", "E"):
            first_error = first_error or message
        elif level != "INFO" or " " not in prefix:  # other INFO lines only report progress
            last_message = message
    return first_error  # a log without a failure belongs to a later, successful run


def normalize_error(reason: str, vm_id: object) -> str:
    """Remove the machine's ID, and quoted names that contain it, from an error message.

    Errors of different machines that have the same cause then compare equal.
    """
    return re.sub(rf"'[^']*{vm_id}[^']*'|{vm_id}", "", reason) if vm_id else reason
