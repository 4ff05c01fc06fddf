"""Why something failed, in Proxmox's words. Nothing else searches logs for that."""

import re
from collections.abc import Iterable
from itertools import dropwhile

from ..text.sanitize import sanitize
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .task import MAX_STATUS_CHARS, is_success

# What only says that something failed. The reason stands before it.
GENERIC_ERROR = re.compile(
    r"exit code|exit status|exited with code|failed with status|previous errors|exiting now"
    r"|check log|Broken pipe|got signal 13|- aborting$|migration (aborted|problems)|job errors"
    r"|startup for container|^__lxc_start: |^unexpected status$|:$"
)
LOG_LINE = re.compile(  # its mark and its words: 2026-12-24 01:00:04 ERROR: no such volume
    r"^(?:\d{4}-\d\d-\d\d [\d:]+ )?(?:\d+-\d+: )?(?:(INFO|WARN|ERROR|E): )?"
    r"(?:migration aborted \(duration \S+ |Backup of VM \d+ failed - )?(.+)",
    re.MULTILINE,
)
HELPER_PROGRAMS = ("kvm", "zstd")  # programs that a status does not name if they fail


def fetch_failure_reason(reader: ClusterReader, path: str, status: object) -> str:
    """Return the status with which a task or a replication job ended, or what says more.

    GETs {path}/log if the status is vague.
    """
    exit_status = str(status)
    needs_log = GENERIC_ERROR.search(exit_status) or is_success(exit_status)
    rows = reader.fetch_list(Endpoint(f"{path}/log?limit=0", timeout=5.0)) if needs_log else []
    return parse_failure_reason(exit_status, [str(row.get("t")) for row in rows])


def parse_failure_reason(status: str, log: Iterable[str]) -> str:
    """Return an exit status or, if that is vague, what the log says before the first failure.

    Of a task that only warned, all is returned from the first warning on.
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
    """Return the last line before the first vague one, "" if there is none.

    What one of these programs says itself comes first, then what Proxmox marks as an error. A line
    that ends with a colon goes on in the next.
    """
    text = re.sub(r":\n+(ERROR: )?", ": ", "\n".join(log))
    program_message = first_error = last_message = ""
    for level, message in LOG_LINE.findall(text):
        if GENERIC_ERROR.search(message):
            return program_message or first_error or last_message
        prefix = message.partition(": ")[0]  # mount: unknown filesystem type 'LVM2_member'
        if prefix in programs:
            program_message = message
        elif level in ("ERROR", "E"):
            first_error = first_error or message
        elif level != "INFO" or " " not in prefix:  # else Proxmox tells what goes well
            last_message = message
    return first_error  # without a failure, it is the log of a later run


def normalize_error(reason: str, vm_id: object) -> str:
    """Return a reason without the id of its machine and the names that have it, such as its disks.

    One cause may hit many machines.
    """
    return re.sub(rf"'[^']*{vm_id}[^']*'|{vm_id}", "", reason) if vm_id else reason
