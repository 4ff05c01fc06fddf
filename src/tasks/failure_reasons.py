"""Why something failed, in Proxmox's words. Nothing else searches logs for that."""

import re
from collections.abc import Iterable
from itertools import dropwhile

from ..text.sanitize import clean
from ..transport.endpoint import Source
from ..transport.reader import View
from .task import LONGEST, succeeded

# What only says that something failed. The reason stands before it.
VAGUE = re.compile(
    r"exit code|exit status|exited with code|failed with status|previous errors|exiting now"
    r"|check log|Broken pipe|got signal 13|- aborting$|migration (aborted|problems)|job errors"
    r"|startup for container|^__lxc_start: |^unexpected status$|:$"
)
LINE = re.compile(  # its mark and its words: 2026-12-24 01:00:04 ERROR: no such volume
    r"^(?:\d{4}-\d\d-\d\d [\d:]+ )?(?:\d+-\d+: )?(?:(INFO|WARN|ERROR|E): )?"
    r"(?:migration aborted \(duration \S+ |Backup of VM \d+ failed - )?(.+)",
    re.MULTILINE,
)
UNNAMED = ("kvm", "zstd")  # programs that a status does not name if they fail


def get_reason(view: View, path: str, status: object) -> str:
    """Return the status with which a task or a replication job ended, or what says more.

    GETs {path}/log if the status is vague.
    """
    said = str(status)
    is_vague = VAGUE.search(said) or succeeded(said)
    rows = view.rows(Source(f"{path}/log?limit=0", seconds=5.0)) if is_vague else []
    return find_reason(said, [str(row.get("t")) for row in rows])


def find_reason(status: str, log: Iterable[str]) -> str:
    """Return an exit status or, if that is vague, what the log says before the first failure.

    Of a task that only warned, all is returned from the first warning on.
    """
    if succeeded(status):
        warnings = dropwhile(lambda line: not line.startswith("WARN"), log)
        words = " ".join(line for line in warnings if not line.startswith(("INFO", "TASK ")))
        return clean(words.removeprefix("WARN: ") or status, LONGEST)
    if not VAGUE.search(status):
        return clean(status, LONGEST)
    if status == "unexpected status":
        status += ": its process was killed"
    return clean(_search(log, [*re.findall(r"[\w.-]+", status), *UNNAMED]) or status)


def _search(log: Iterable[str], programs: list[str]) -> str:
    """Return the last line before the first vague one, "" if there is none.

    What one of these programs says itself comes first, then what Proxmox marks as an error. A line
    that ends with a colon goes on in the next.
    """
    own = marked = last = ""
    for mark, words in LINE.findall(re.sub(r":\n+(ERROR: )?", ": ", "\n".join(log))):
        if VAGUE.search(words):
            return own or marked or last
        speaker = words.partition(": ")[0]  # mount: unknown filesystem type 'LVM2_member'
        if speaker in programs:
            own = words
        elif mark in ("ERROR", "E"):
            marked = marked or words
        elif mark != "INFO" or " " not in speaker:  # else Proxmox tells what goes well
            last = words
    return marked  # without a failure, it is the log of a later run


def kind_of(reason: str, vm_id: object) -> str:
    """Return a reason without the id of its machine and the names that have it, such as its disks.

    One cause may hit many machines.
    """
    return re.sub(rf"'[^']*{vm_id}[^']*'|{vm_id}", "", reason) if vm_id else reason
