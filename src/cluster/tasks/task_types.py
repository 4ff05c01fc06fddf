"""The table of Proxmox task types, with the operation, display text and importance of each."""

import re
from enum import Enum, IntEnum, auto
from functools import lru_cache, partial
from typing import NamedTuple

from ...text.sanitize import quote, sanitize


class Operation(Enum):
    """What a task does, across task types. Example: START covers qmstart, vzstart and hastart."""

    START = auto()
    SHUTDOWN = auto()
    STOP = auto()
    HA_STOP = auto()  # a shutdown or a forced stop: the task does not say which
    REBOOT = auto()
    HIBERNATE = auto()
    BACKUP = auto()
    RESTORE = auto()
    MIGRATE = auto()
    CREATE = auto()
    CLONE = auto()
    DESTROY = auto()
    CONVERT_TO_TEMPLATE = auto()
    SNAPSHOT = auto()
    DELETE_SNAPSHOT = auto()
    ROLLBACK = auto()
    OTHER = auto()


class Importance(IntEnum):
    """The importance of an event. A timeline that is too long omits the least important events."""

    ROUTINE = 0
    CHANGE = 1
    DISRUPTION = 2  # failures, forced stops and minor deletions
    LOSS = 3  # data was deleted or overwritten, or a node went down


class TaskType(NamedTuple):
    """How to display the tasks of one Proxmox task type, and how important they are.

    Attributes:
        label: A noun, such as "disk move".
        phrase: An infinitive with {} for the task's subject, such as "move a disk of {}".
        past: The past tense of the phrase's first word.
        subject: What the task's ID names: MACHINE_SUBJECT, or a noun such as "disk".
        item_template: A variant of `phrase` with an {item} placeholder. The item is a name from
            the task's log, such as the name of a backup file.
    """

    label: str
    phrase: str
    past: str
    importance: Importance
    subject: str = ""
    operation: Operation = Operation.OTHER
    item_template: str = ""

    def to_past_tense(self, action: str) -> str:
        """Put an action into the past tense. Example: "start VM 100" becomes "started VM 100"."""
        return f"{self.past} {action.partition(' ')[2]}"


MACHINE_SUBJECT = "machine"
UNSAFE_TYPE_NAME_CHARS = re.compile(r"[^\w.-]")  # an unknown type becomes part of a format string
ROUTINE, CHANGE, DISRUPTION, LOSS = Importance
# Returns the TaskType for a task that acts on one VM or container.
_define_guest_task = partial(TaskType, subject=MACHINE_SUBJECT)


def _define_resource_tasks(noun: str, creation: str, removal: str) -> dict[str, TaskType]:
    """Describe the two task types that create and destroy one kind of resource."""
    return {
        creation: TaskType(f"{noun} creation", "create {}", "created", CHANGE, noun),
        removal: TaskType(f"{noun} removal", "destroy {}", "destroyed", LOSS, noun),
    }


# A key lists the types that share a description. "type:id" applies to one task ID only.
_TASK_TYPE_TABLE = {
    # Power
    "qmstart vzstart hastart": _define_guest_task(
        "start", "start {}", "started", ROUTINE, operation=Operation.START
    ),
    "qmshutdown vzshutdown": _define_guest_task(
        "shutdown", "shut down {}", "shut", ROUTINE, operation=Operation.SHUTDOWN
    ),
    "qmstop vzstop": _define_guest_task(
        "forced stop", "force-stop {}", "force-stopped", DISRUPTION, operation=Operation.STOP
    ),
    "hastop hashutdown": _define_guest_task(
        "stop through HA", "stop {}", "stopped", ROUTINE, operation=Operation.HA_STOP
    ),
    "qmreboot vzreboot": _define_guest_task(
        "reboot", "reboot {}", "rebooted", ROUTINE, operation=Operation.REBOOT
    ),
    "qmreset": _define_guest_task("reset", "hard-reset {}", "hard-reset", DISRUPTION),
    "qmpause vzsuspend": _define_guest_task("pause", "pause {}", "paused", ROUTINE),
    "qmresume vzresume": _define_guest_task("resume", "resume {}", "resumed", ROUTINE),
    "qmsuspend": _define_guest_task(
        "hibernation", "hibernate {}", "hibernated", ROUTINE, operation=Operation.HIBERNATE
    ),
    # Lifecycle
    "qmcreate vzcreate": _define_guest_task(
        "creation", "create {}", "created", ROUTINE, operation=Operation.CREATE
    ),
    "qmclone vzclone": _define_guest_task(
        "clone", "clone {}", "cloned", ROUTINE, operation=Operation.CLONE
    ),
    "qmdestroy vzdestroy": _define_guest_task(
        "deletion", "destroy {}", "destroyed", LOSS, operation=Operation.DESTROY
    ),
    "qmtemplate vztemplate": _define_guest_task(
        "template conversion",
        "convert {} to a template",
        "converted",
        ROUTINE,
        operation=Operation.CONVERT_TO_TEMPLATE,
    ),
    "qmigrate vzmigrate hamigrate": _define_guest_task(
        "migration", "migrate {}", "migrated", CHANGE, operation=Operation.MIGRATE
    ),
    "qmtunnel vzmtunnel": _define_guest_task(
        "incoming migration", "receive {} from another cluster", "received", CHANGE
    ),
    "qmconfig": _define_guest_task(
        "configuration change",
        "reconfigure {}",
        "reconfigured",
        CHANGE,
        item_template="reconfigure {} with {item}",
    ),
    # Disks, snapshots and backups of a machine
    "resize qmresize": _define_guest_task("disk resize", "resize a disk of {}", "resized", CHANGE),
    "qmmove move_volume": _define_guest_task(
        "disk move", "move a disk of {}", "moved", CHANGE, item_template="move disk {item} of {}"
    ),
    "qmsnapshot vzsnapshot": _define_guest_task(
        "snapshot", "take a snapshot of {}", "took", ROUTINE, operation=Operation.SNAPSHOT
    ),
    "qmdelsnapshot vzdelsnapshot": _define_guest_task(
        "snapshot removal",
        "delete a snapshot of {}",
        "deleted",
        DISRUPTION,
        operation=Operation.DELETE_SNAPSHOT,
    ),
    "qmrollback vzrollback": _define_guest_task(
        "rollback", "roll back {} to a snapshot", "rolled", LOSS, operation=Operation.ROLLBACK
    ),
    "vzdump": _define_guest_task(
        "backup", "back up {}", "backed", CHANGE, operation=Operation.BACKUP
    ),
    "qmrestore vzrestore": _define_guest_task(
        "restore",
        "restore {} from a backup",
        "restored",
        LOSS,
        operation=Operation.RESTORE,
        item_template="restore {} from backup {item}",
    ),
    "vzmount": _define_guest_task("mount", "mount the file system of {}", "mounted", ROUTINE),
    "vzumount": _define_guest_task(
        "unmount", "unmount the file system of {}", "unmounted", ROUTINE
    ),
    "push_file": _define_guest_task("file copy", "copy a file into {}", "copied", ROUTINE),
    "pull_file": _define_guest_task("file copy", "copy a file out of {}", "copied", ROUTINE),
    # Bulk actions
    "startall bulk-start": TaskType("bulk start", "start {}", "started", CHANGE),
    "stopall bulk-shutdown": TaskType("bulk shutdown", "shut down {}", "shut", CHANGE),
    "suspendall bulk-suspend": TaskType("bulk suspend", "suspend {}", "suspended", CHANGE),
    "migrateall bulk-migrate": TaskType("bulk migration", "migrate {}", "migrated", CHANGE),
    # Storage content. The ID is "104@usb" for a machine's volume, otherwise the storage.
    "imgdel": TaskType(
        "volume deletion",
        "delete a volume of {}",
        "deleted",
        LOSS,
        "storage",
        item_template="delete {volume} {item} of {}",
    ),
    "imgdel:": TaskType("volume deletion", "erase a deleted volume", "erased", CHANGE),
    "unknownimgdel": TaskType("volume deletion", "delete an orphaned disk", "deleted", LOSS),
    "prunebackups": TaskType(
        "backup pruning", "prune the backups of {}", "pruned", LOSS, "storage"
    ),
    "imgcopy": TaskType(
        "upload", "upload a file", "uploaded", ROUTINE, item_template="upload {item}"
    ),
    "download": TaskType("download", "download {}", "downloaded", ROUTINE, "file"),
    "ociregistrypull": TaskType("image download", "download {}", "downloaded", ROUTINE, "image"),
    "pbs-download": TaskType("file restore", "download files from a backup", "downloaded", ROUTINE),
    # Disks of a node
    "wipedisk": TaskType("disk wipe", "wipe {}", "wiped", LOSS, "disk"),
    "diskinit": TaskType("disk initialization", "initialize {}", "initialized", CHANGE, "disk"),
    **_define_resource_tasks("directory storage", "dircreate", "dirremove"),
    **_define_resource_tasks("volume group", "lvmcreate", "lvmremove"),
    **_define_resource_tasks("thin pool", "lvmthincreate", "lvmthinremove"),
    **_define_resource_tasks("ZFS pool", "zfscreate", "zfsremove"),
    # Nodes and the cluster
    "aptupdate": TaskType("package list update", "update the package lists", "updated", ROUTINE),
    "srvstart": TaskType("service start", "start {}", "started", ROUTINE, "service"),
    "srvstop": TaskType("service stop", "stop {}", "stopped", CHANGE, "service"),
    "srvrestart": TaskType("service restart", "restart {}", "restarted", CHANGE, "service"),
    "srvreload": TaskType("service reload", "reload {}", "reloaded", ROUTINE, "service"),
    "srvreload:networking": TaskType(
        "network reload", "apply the network configuration", "applied", CHANGE
    ),
    "reloadnetworkall": TaskType(
        "SDN reload", "apply the SDN configuration of all nodes", "applied", CHANGE
    ),
    "clustercreate": TaskType("cluster creation", "create {}", "created", CHANGE, "cluster"),
    "clusterjoin": TaskType("cluster join", "join {node} to the cluster", "joined", CHANGE),
    "auth-realm-sync": TaskType("realm sync", "sync {}", "synced", ROUTINE, "realm"),
    "auth-realm-sync-test": TaskType(
        "realm sync preview", "preview a sync of {}", "previewed", ROUTINE, "realm"
    ),
    # Certificates
    "acmenewcert": TaskType("certificate order", "order a certificate", "ordered", CHANGE),
    "acmerenew": TaskType("certificate renewal", "renew the certificate", "renewed", ROUTINE),
    "acmerevoke": TaskType("certificate revocation", "revoke the certificate", "revoked", CHANGE),
    "acmeregister": TaskType("ACME registration", "register an ACME account", "registered", CHANGE),
    "acmeupdate acmerefresh": TaskType("ACME update", "update an ACME account", "updated", ROUTINE),
    "acmedeactivate": TaskType(
        "ACME deactivation", "deactivate an ACME account", "deactivated", CHANGE
    ),
    # Ceph
    "cephcreateosd": TaskType(
        "Ceph OSD creation", "create a Ceph OSD on {}", "created", CHANGE, "disk"
    ),
    "cephdestroyosd": TaskType("Ceph OSD removal", "destroy {}", "destroyed", LOSS, "Ceph OSD"),
    **_define_resource_tasks("Ceph monitor", "cephcreatemon", "cephdestroymon"),
    **_define_resource_tasks("Ceph manager", "cephcreatemgr", "cephdestroymgr"),
    **_define_resource_tasks("Ceph metadata server", "cephcreatemds", "cephdestroymds"),
    **_define_resource_tasks("Ceph pool", "cephcreatepool", "cephdestroypool"),
    **_define_resource_tasks("Ceph file system", "cephfscreate", "cephdestroyfs"),
    "cephsetpool": TaskType("Ceph pool change", "edit {}", "edited", CHANGE, "Ceph pool"),
    "cephsetflags": TaskType("Ceph flag change", "change the Ceph flags", "changed", CHANGE),
}
TASK_TYPES = {
    name: task_type for names, task_type in _TASK_TYPE_TABLE.items() for name in names.split()
}
OPERATION_BY_TYPE = {
    name: task_type.operation
    for name, task_type in TASK_TYPES.items()
    if task_type.operation is not Operation.OTHER
}


@lru_cache(maxsize=8192)  # a timeline looks up each of its tasks several times
def look_up_task_type(name: str, task_id: str) -> TaskType:
    """Return the description of a task type, or a generic one if the type is unknown."""
    if known := TASK_TYPES.get(f"{name}:{task_id}") or TASK_TYPES.get(name):
        return known
    label = f"task {quote(sanitize(UNSAFE_TYPE_NAME_CHARS.sub('', name), 40))}"
    if not task_id:
        return TaskType(label, f"run {label}", "ran", CHANGE)
    subject = MACHINE_SUBJECT if name.startswith(("qm", "vz", "ha")) else "ID"
    return TaskType(label, f"run {label} for {{}}", "ran", CHANGE, subject)
