"""Parses details from the first lines of a task's log, such as the target node of a migration."""

import re
from typing import NamedTuple

from ...text.sanitize import sanitize
from .task import Task

LOG_HEAD_LINES = 20
MAX_DETAIL_CHARS = 120
STARTED_BY_HA_LINE = "task started by HA resource agent"
EMPTY_LOG = ["no content"]
REMOTE_MIGRATION_LINE = "remote: started tunnel worker"  # fork_websocket_tunnel in Tunnel.pm

CLONE_LINE = re.compile(r"^creating a clone of \w+ \d+ with ID (\d+)$", re.MULTILINE)
DISK_NAME = re.compile(r"\b(?:vm|subvol)-(\d+)-disk-")
MIGRATION_LINE = re.compile(r"(?:starting|Requesting HA) migration \w+ \w+ \d+ to node '?([\w.-]+)")
ARCHIVE_NAME = re.compile(r"vzdump-(?:qemu|lxc)-\d+-[\w.-]+|\b(?:vm|ct)/\d+/\d{4}-[\dT:-]+Z")
CONFIG_LINE = re.compile(r"^update VM \d+: (.+)", re.MULTILINE)
DELETION_LINE = re.compile(r"^Removed volume '(.+)'", re.MULTILINE)
UPLOAD_LINE = re.compile(r"^target file: (?:.*/)?(.+)", re.MULTILINE)
# Captures the disk and the storage that it is moved from. The log does not name the target storage.
DISK_MOVE_LINE = re.compile(r"^create full clone of drive (\w+) \(([\w.-]+):", re.MULTILINE)
ITEM_PATTERN_BY_TASK_TYPE = {
    "qmrestore": ARCHIVE_NAME,
    "vzrestore": ARCHIVE_NAME,
    "qmconfig": CONFIG_LINE,
    "imgdel": DELETION_LINE,
    "imgcopy": UPLOAD_LINE,
}
CLONE_TYPES = ("qmclone", "vzclone")
TYPES_WITH_TARGET_NODE = ("qmigrate", "vzmigrate", "hamigrate")
TYPES_WITH_DETAILS = frozenset(
    (*ITEM_PATTERN_BY_TASK_TYPE, *CLONE_TYPES, *TYPES_WITH_TARGET_NODE, "qmmove")
)
# Options whose values are free text, which may contain credentials.
PRIVATE_OPTIONS = ("args", "cipassword", "description", "env", "sshkeys")
SENSITIVE_OPTION_PATTERN = re.compile(rf"(-(?:{'|'.join(PRIVATE_OPTIONS)})) .*")


class LogDetails(NamedTuple):
    """Details from the first lines of a task's log. Strings are sanitised, and empty if unknown."""

    by_ha: bool | None = None  # None if the log is empty or was not read
    new_vm_id: int | None = None  # the machine that a clone creates
    target_node: str = ""  # of a migration
    is_remote: bool = False  # the target is in another cluster
    source_storage: str = ""  # of a disk move
    item: str = ""  # the restored backup, the changed options, or the disk, volume or file


def has_private_option(lines: list[str]) -> bool:
    """Whether a log is that of a change to an option such as the notes, which can span lines."""
    return any(CONFIG_LINE.match(line) and SENSITIVE_OPTION_PATTERN.search(line) for line in lines)


def parse_log_details(task: Task, lines: list[str]) -> LogDetails:
    """Parse the first lines of a task's log."""
    if not lines or lines == EMPTY_LOG:
        return LogDetails()
    text = "\n".join(lines)
    details = LogDetails(
        by_ha=lines[0] == STARTED_BY_HA_LINE, is_remote=REMOTE_MIGRATION_LINE in text
    )
    if task.type in CLONE_TYPES:
        # Proxmox VE 8 does not log the new ID, but the names of the new disks contain it.
        ids = CLONE_LINE.findall(text) + [id_ for id_ in DISK_NAME.findall(text) if id_ != task.id]
        return details._replace(new_vm_id=int(ids[0]) if ids else None)
    if task.type in TYPES_WITH_TARGET_NODE and (match := MIGRATION_LINE.search(text)):
        return details._replace(target_node=sanitize(match[1], MAX_DETAIL_CHARS))
    if task.type == "qmmove" and (match := DISK_MOVE_LINE.search(text)):
        disk, storage = (sanitize(name, MAX_DETAIL_CHARS) for name in match.groups())
        return details._replace(item=disk, source_storage=storage)
    pattern = ITEM_PATTERN_BY_TASK_TYPE.get(task.type)
    if pattern and (items := pattern.findall(text)):
        item = items[0]
        if task.type == "qmconfig":
            item = SENSITIVE_OPTION_PATTERN.sub(r"\1 ...", item)
        return details._replace(item=sanitize(item, MAX_DETAIL_CHARS))
    return details
