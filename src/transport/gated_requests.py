"""The requests that can hang: what they run on a node, and what shows that they have ended.

A request is *pending* until it is *answered* or *lost*. A lost request has ended for us, but may
still be running on the node. A request that cannot have reached Proxmox is not lost.
"""

from concurrent.futures import Future
from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from typing import Any

from ..models import ProxmoxError
from .errors import is_dropped
from .pvestatd import LVM_TYPES, MAX_ROUND_SECONDS, STORAGE_LIST_PATH
from .storage_config import GUEST_CONTENT_TYPES, is_touched_by
from .values import parse_bool, parse_rows


class Command(Enum):
    """What a request runs on the node that can block its worker."""

    STORAGE_STATUS = auto()
    LVM_SCAN = auto()  # lvs, vgs or pvs, which read all disks
    ZPOOL_LIST = auto()
    ZPOOL_STATUS = auto()
    SMARTCTL = auto()


# The paths are those of connection.GATED_PATH, below nodes/{node}. The first match applies.
COMMANDS_BY_PREFIX = {
    "storage": {Command.STORAGE_STATUS},
    "disks/lvm": {Command.LVM_SCAN},
    "disks/zfs/": {Command.ZPOOL_LIST, Command.ZPOOL_STATUS},  # both commands open the pool
    "disks/zfs": {Command.ZPOOL_LIST},
    "disks/list?skipsmart": {Command.LVM_SCAN, Command.ZPOOL_LIST},
    "disks/list": {Command.LVM_SCAN, Command.ZPOOL_LIST, Command.SMARTCTL},
    "disks/smart": {Command.SMARTCTL},
}
SINGLE_COMMAND_QUERIES = ("/disks/lvm", "/disks/lvmthin", "/disks/zfs")
LVM_TIMEOUT_SECONDS = 13  # since pve-storage 9.1.20, a storage list waits 14 to 15 s for LVM


class Evidence(IntEnum):
    """What pvestatd has done since a request was lost."""

    NONE = 0
    REPORTED = 1  # it has reported the node, which it also does if it is restarted during a hang
    MEASURED = 2  # it has measured the storages, or their figures would have expired by now


@dataclass(eq=False)
class GatedRequest:
    """A request that has passed the gate.

    Attributes:
        sent: The time on the monotonic clock.
        commands: Those of its commands that it may still be running.
        has_common_cause: It seems to have been lost for the same reason as an unrelated request.
        follows_scan: It is a storage list that had to wait for a slow scan of LVM.
    """

    path: str
    sent: float
    response: Future[Any]
    commands: set[Command]
    duration: float = 0.0
    evidence: Evidence = Evidence.NONE
    has_common_cause: bool = False
    follows_scan: bool = False

    def record_end(self, moment: float) -> None:
        self.duration = moment - self.sent

    @property
    def error(self) -> BaseException | None:
        return None if self.is_pending else self.response.exception()

    @property
    def is_pending(self) -> bool:
        return not self.response.done()

    @property
    def is_answered(self) -> bool:
        return not self.is_pending and (self.error is None or is_from_worker(self.error))

    @property
    def is_lost(self) -> bool:
        return isinstance(self.error, ProxmoxError) and self.error.lost

    @property
    def has_timed_out_on_node(self) -> bool:
        """Whether pveproxy or another proxy reported a timeout, so our own connection worked."""
        error = self.error
        if not isinstance(error, ProxmoxError):
            return False
        return error.status in (596, 504) and not is_dropped(error)

    @property
    def suggests_hang(self) -> bool:
        """Whether neither a failed connection nor an overload explains the missing response."""
        return not (is_dropped(self.error) or self.has_common_cause)

    @property
    def suggests_failed_connection(self) -> bool:
        return not (self.suggests_hang or self.has_timed_out_on_node)

    @property
    def lvm_states(self) -> list[bool]:
        """Whether each enabled LVM storage is active, if this is an answered storage list."""
        if self.is_pending or self.error or Command.STORAGE_STATUS not in self.commands:
            return []
        return [
            parse_bool(row.get("active"))
            for row in parse_rows(self.response.result())
            if row.get("type") in LVM_TYPES and parse_bool(row.get("enabled", 1))
        ]

    def apply_loss(self, lost: GatedRequest) -> None:
        """Note if the loss of an unrelated request explains this one.

        If the node itself reported either timeout, that takes an overload of LVM and zpool.
        """
        is_overload = all(
            request.has_timed_out_on_node and request.path.endswith(SINGLE_COMMAND_QUERIES)
            for request in (self, lost)
        )
        if (self.has_timed_out_on_node or lost.has_timed_out_on_node) and not is_overload:
            return
        is_unrelated = parse_commands(self.path).isdisjoint(parse_commands(lost.path))
        is_recent = lost.evidence < Evidence.MEASURED and lost.sent < self.sent + MAX_ROUND_SECONDS
        if is_unrelated and is_recent:
            self.has_common_cause = True

    def apply_response(self, answered: GatedRequest) -> None:
        """Rule out the commands that a later request has shown to work."""
        if answered.sent < self.sent + MAX_ROUND_SECONDS:  # the hang may have begun after it
            return
        # A request with another filter may not have touched the dead storage or disk.
        if answered.path in (self.path, self.path.partition("?")[0]):
            self.commands.clear()
        elif answered.path.endswith(SINGLE_COMMAND_QUERIES):
            self.commands -= answered.commands


def parse_commands(path: str) -> set[Command]:
    _, _, below_node = path.split("/", 2)
    prefix = next(prefix for prefix in COMMANDS_BY_PREFIX if below_node.startswith(prefix))
    return set(COMMANDS_BY_PREFIX[prefix])


def is_disk_list(path: str) -> bool:
    return path.endswith("/disks/list")


def is_lvm_scan(path: str) -> bool:
    return path.endswith(("/disks/lvm", "/disks/lvmthin"))


def is_list_with_lvm(path: str) -> bool:
    """Whether a request is a storage list that would touch a node's LVM storages."""
    return bool(STORAGE_LIST_PATH.match(path)) and is_touched_by(path, GUEST_CONTENT_TYPES)


def is_from_worker(error: BaseException) -> bool:
    """Whether an error is the response of the node's worker, which is therefore free again."""
    return isinstance(error, ProxmoxError) and error.status == 500 and not error.lost
