"""The true history of a cluster, and the tasks that it left. Times are in Unix time."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from enum import Enum, auto
from typing import NamedTuple

MINUTE, HOUR, DAY = 60, 3600, 86_400
MIB = 1024**2
FOREVER = 2**40  # the end of whatever has not ended
ROOT = "root@pam"
HA = "HA"  # the actor of what HA does by itself, although its tasks run as root@pam
HA_LOG_LINE = "task started by HA resource agent"
ENTRY_NODE = "pve1"  # the node that the client talks to
NODE_CORES = 8
ZONE_NAME, ZONE = "Europe/Paris", timezone(timedelta(hours=1))  # all histories are in winter


def format_time(time: float) -> str:
    """Format a time as a task log does. Example: 2027-01-05 10:00:11."""
    return f"{datetime.fromtimestamp(time, ZONE):%Y-%m-%d %H:%M:%S}"


def format_duration(seconds: int) -> str:
    """Format a duration as a task log does. Example: 00:11:05."""
    return f"{seconds // HOUR:02}:{seconds // MINUTE % 60:02}:{seconds % MINUTE:02}"


def list_daily_times(second_of_day: int, start: int, end: int) -> range:
    """Return each time between `start` and `end` at which the local clock shows this second."""
    first = second_of_day - int(ZONE.utcoffset(None).total_seconds())
    return range(start + 1 + (first - start - 1) % DAY, end, DAY)


@dataclass
class Span:
    start: int
    end: int = FOREVER

    @property
    def seconds(self) -> int:
        return self.end - self.start

    def has(self, time: float) -> bool:
        return self.start <= time < self.end

    def touches(self, other: Span) -> bool:
        return self.start <= other.end and other.start <= self.end

    def contains(self, other: Span) -> bool:
        return self.start <= other.start and other.end <= self.end

    def distance(self, other: Span) -> int:
        return max(self.start - other.end, other.start - self.end, 0)

    def overlap(self, other: Span) -> int:
        return max(0, min(self.end, other.end) - max(self.start, other.start))

    def widen(self, seconds: int) -> Span:
        """Return a span that is longer at both ends, or shorter if `seconds` is negative."""
        return Span(self.start - seconds, self.end + seconds)


@dataclass
class Run(Span):
    """The life of a guest's process on a node. A live migration begins a new run."""

    node: str = ""


@dataclass
class Burst(Span):
    """A time in which a guest uses the fraction `cpu` of its cores, if it runs."""

    cpu: float = 0


@dataclass(eq=False)
class Guest:
    """One machine. A later machine with the same ID is another guest, with another name."""

    vm_id: int
    kind: str  # qemu or lxc
    name: str
    node: str  # where the guest is now
    life: Span
    cores: int
    idle_cpu: float
    memory: int  # used while the guest runs; differs between all guests
    onboot: bool
    ha_state: str | None = None
    ignores_shutdowns: bool = False  # of its node, or in bulk
    frozen_since: int = FOREVER  # QEMU's state is io-error from then on
    runs: list[Run] = field(default_factory=list)
    # The backup of a stopped VM starts QEMU, but not the guest.
    backup_processes: list[Run] = field(default_factory=list)
    bursts: list[Burst] = field(default_factory=list)
    placements: list[tuple[int, str]] = field(default_factory=list)  # since when on which node

    @property
    def exists(self) -> bool:
        return self.life.end == FOREVER

    @property
    def is_running(self) -> bool:
        return bool(self.runs) and self.runs[-1].end == FOREVER

    @property
    def noun(self) -> str:
        return "VM" if self.kind == "qemu" else "CT"

    def task_type(self, action: str) -> str:
        type_ = ("qm" if self.kind == "qemu" else "vz") + action
        return "qmigrate" if type_ == "qmmigrate" else type_

    def node_at(self, time: int) -> str:
        return [node for since, node in self.placements if since <= time][-1]

    def was_on(self, node: str, span: Span) -> bool:
        """Whether the guest was on a node at any time of a span, running or not."""
        ends = [*(since for since, _ in self.placements[1:]), self.life.end]
        return any(
            place == node and Span(since, end).touches(span)
            for (since, place), end in zip(self.placements, ends, strict=True)
        )

    def cpu_at(self, time: int) -> float:
        """Return the fraction of its cores that the guest uses if it runs at that time."""
        if time >= self.frozen_since:
            return 0
        return max([self.idle_cpu, *(burst.cpu for burst in self.bursts if burst.has(time))])

    def running_seconds(self, span: Span) -> int:
        return sum(run.overlap(span) for run in self.runs)

    def __str__(self) -> str:
        return f"{self.noun} {self.vm_id} ({self.name})"


@dataclass(eq=False)
class Node:
    name: str
    uptimes: list[Span] = field(default_factory=list)  # from each boot to the loss of power
    silences: list[Span] = field(default_factory=list)  # its network cards send nothing
    disconnections: list[Span] = field(default_factory=list)  # it runs, but is cut off
    in_maintenance: bool = False
    has_backup_storage: bool = True

    @property
    def is_up(self) -> bool:
        return bool(self.uptimes) and self.uptimes[-1].end == FOREVER

    @property
    def is_online(self) -> bool:
        return self.is_up and self.offline_since == FOREVER

    @property
    def offline_since(self) -> int:
        """When the cluster lost contact with the node, or FOREVER if the node is online."""
        if not self.is_up:
            return self.uptimes[-1].end
        return next((span.start for span in self.disconnections if span.end == FOREVER), FOREVER)

    def is_cut_off(self, time: int) -> bool:
        return any(span.has(time) for span in self.disconnections)


class Verb(Enum):
    """What can happen to a guest, or to a node."""

    CREATE = auto()
    DESTROY = auto()
    START = auto()
    SHUTDOWN = auto()
    NEEDLESS_SHUTDOWN = auto()  # of a VM that was stopped already
    KILL = auto()  # at the end of a shutdown that the VM has ignored
    FORCE_STOP = auto()
    REBOOT = auto()
    NEEDLESS_REBOOT = auto()
    MIGRATE = auto()
    BACKUP = auto()
    UNFINISHED_BACKUP = auto()
    STOP_FOR_BACKUP = auto()
    EXIT = auto()  # a crash or a shutdown from inside, which look alike in the API
    REBOOT_INSIDE = auto()
    DOWN_WITH_NODE = auto()  # in a power loss
    STOP_BEFORE_CRASH = auto()  # lasts from a stop to its node's power loss, minutes later
    SHUTDOWN_WITH_NODE = auto()
    HA_RESTART = auto()
    HA_RECOVERY = auto()
    # Nodes
    BOOT = auto()
    NODE_SHUTDOWN = auto()  # lasts until the next boot
    POWER_LOSS = auto()  # lasts until the next boot
    CRASH = auto()  # the moment at which a power loss begins
    BOOT_AFTER_CRASH = auto()  # the moment at which it ends
    DISCONNECTION = auto()  # the node runs, but is cut off from the cluster
    LOSS_OF_CONTACT = auto()  # the moment at which that begins
    BULK_START = auto()
    BULK_SHUTDOWN = auto()
    BACKUP_TASK = auto()
    OSD_REMOVAL = auto()
    # These are not recorded, but derived from the measurements and the tasks.
    METRICS_END = auto()  # of a node, or of a running guest
    TASK_START = auto()
    TASK_END = auto()


class Fact(NamedTuple):
    """Something that really happened. `user` is who asked for it, not who carried it out."""

    verb: Verb
    span: Span
    node: str
    guest: Guest | None = None
    user: str | None = None
    succeeded: bool = True
    status: str = ""  # of a BACKUP_TASK

    def __str__(self) -> str:
        end = "now" if self.span.end == FOREVER else f"+{self.span.seconds} s"
        subject = f"{self.guest} on {self.node}" if self.guest else self.node
        user = f" by {self.user}" if self.user else ""
        outcome = "" if self.succeeded else " FAILED"
        return f"{format_time(self.span.start)} {end} {self.verb.name} {subject}{user}{outcome}"


@dataclass(eq=False)
class Task:
    """A worker that Proxmox ran."""

    node: str
    type: str
    id: str
    user: str
    span: Span
    pid: int
    pstart: int  # the node's uptime at the start, in 1/100 s
    status: str = ""
    log: list[str] = field(default_factory=list)

    @property
    def actor(self) -> str:
        return HA if HA_LOG_LINE in self.log[:1] else self.user

    @property
    def upid(self) -> str:
        numbers = f"{self.pid:08X}:{self.pstart:08X}:{self.span.start:08X}"
        return f"UPID:{self.node}:{numbers}:{self.type}:{self.id}:{self.user}:"


@dataclass
class BackupJob:
    """A daily backup of all guests, except the excluded IDs."""

    hour: int
    mode: str  # snapshot or stop
    excluded: tuple[int, ...]
    # The tasks that began when the job was due
    tasks: list[Task] = field(default_factory=list, repr=False)


@dataclass
class History:
    version: int  # Proxmox VE 8 or 9
    start: int
    now: int
    nodes: dict[str, Node]
    job: BackupJob | None = None
    shutdown_policy: str = "conditional"  # of HA; or "migrate"
    guests: list[Guest] = field(default_factory=list)
    locked: set[Guest] = field(default_factory=set)  # by a backup
    facts: list[Fact] = field(default_factory=list)
    tasks: list[Task] = field(default_factory=list)

    @property
    def is_quorate(self) -> bool:
        return 2 * sum(node.is_online for node in self.nodes.values()) > len(self.nodes)

    def list_guests(self, node: str | None = None) -> list[Guest]:
        """Return the guests that exist now, sorted by ID."""
        guests = [guest for guest in self.guests if guest.exists and node in (None, guest.node)]
        return sorted(guests, key=lambda guest: guest.vm_id)

    def find_guest(self, vm_id: int) -> Guest | None:
        return next((guest for guest in self.list_guests() if guest.vm_id == vm_id), None)
