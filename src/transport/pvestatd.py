"""Tell from pvestatd's reports whether a node's storages respond, without touching them.

Every 10 s, pvestatd reports the node's uptime, then its guests, and then measures its storages with
the same code as a storage list. If a storage hangs, the reported uptime therefore stands still.

The age of a report is the difference between the node's uptimes in /nodes and nodes/{node}/status,
which need no pvedaemon worker. A report is *current*, *overdue* after 30 s, and *expired* after 5
minutes. A pvestatd that runs without a current report is *stalled*.

Known limits:

- Without Sys.Audit, the uptimes are hidden. Noticing a hang or a recovery takes up to 6 minutes.
- Proxmox does not say on what pvestatd hangs. On a node with an LVM storage, the disk queries that
  scan LVM are withheld after 90 s, so a lost NAS also hides new figures of disks and thin pools.
  If the node's status takes over 3 s, they are withheld only once the report has expired.
- Until the report has expired, a storage list that touches no suspect is still sent, so that local
  storages are read while a NAS is lost or the node is overloaded. If a disk blocks LVM instead,
  that list costs each new process a worker. After that, a node with LVM gets no storage list, so a
  lost NAS also hides that a local storage is full or inactive.
"""

import re
from collections.abc import Collection
from typing import Protocol

from ..text.times import MINUTE
from .endpoint import PROBE_TIMEOUT, Cost, Endpoint
from .endpoints import NODE_STATUS, NODES, ResourceRow
from .lvm_timeout import RELEASE_THAT_GOT_LVM_TIMEOUT
from .node_versions import NodeVersion, parse_node_version
from .storage_config import (
    CLUSTER_STORAGE,
    DEFAULT_STORAGE,
    DIRECTORY_TYPES,
    STORAGE_CONFIGS,
    is_touched_by,
    parse_pool,
)
from .values import parse_int, parse_rows

REPORT_INTERVAL = 10
MAX_ROUND_SECONDS = 30  # a storage list that takes longer gets no response either
MAX_BUSY_SECONDS = 90  # up to this age of a report, a busy node is as likely as a hang
REPORT_LIFETIME = 5 * MINUTE  # after that, the node, its guests and its storages are "unknown"
MAX_UPTIME_BEFORE_FIRST_REPORT = 3 * MINUTE
# Proxmox accesses these without first checking that a server responds, as it does for nfs and cifs.
UNCHECKED_MOUNT_TYPES = (*DIRECTORY_TYPES, "cephfs")
STORAGE_LIST_PATH = re.compile(r"nodes/[^/]+/storage(\?|$)")
PATHS_THAT_SCAN_LVM = ("/disks/list", "/disks/lvm", "/disks/lvmthin")
LVM_TYPES = ("lvm", "lvmthin")
# Less than a call waits for the thin pools. It includes up to 1 s in the scheduler.
QUICK_LIST_SECONDS = 4.0


def _parse_service_state(services: object) -> str:
    states = {row.get("service"): row.get("active-state") for row in parse_rows(services)}
    return states.get("pvestatd") or ""


# The health checks cache this path for too long to tell a hang from a stop.
SERVICE_STATE = Endpoint("nodes/{node}/services", parse=_parse_service_state)
VM_LIST = Endpoint("nodes/{node}/qemu", parse=bool)  # it needs no privilege and touches no storage
# It runs LVM's status commands, because an LVM storage can hold nothing but guest volumes.
LIST_WITH_LVM = Endpoint("nodes/{node}/storage?content=images,rootdir", cost=Cost.SLOW, parse=bool)


class Peek(Protocol):
    """The signature of `ClusterReader.peek`."""

    def __call__[T](
        self, endpoint: Endpoint[T], node: str = "", timeout: float = ...
    ) -> T | None: ...


class Pvestatd:
    """What the responses of one tool call show about each node's pvestatd."""

    def __init__(self, peek: Peek, call_start: float) -> None:
        self._peek = peek
        self.call_start = call_start  # on the monotonic clock; no response is older

    def probe_starting(self, node: str) -> bool:
        """Whether a node has booted so recently that no report is due yet."""
        return 0 < self._fetch_live_uptime(node) < MAX_UPTIME_BEFORE_FIRST_REPORT

    def probe_booted_since(self, node: str, moment: float) -> bool:
        return 0 < self._fetch_live_uptime(node) < self.call_start - moment

    def probe_daemon_responds(self, node: str) -> bool:
        """Whether pvedaemon has a free worker."""
        return self._peek(VM_LIST, node, PROBE_TIMEOUT) is not None

    def probe_overdue(self, node: str) -> bool:
        """Whether /cluster/resources still shows a report that is older than one round."""
        return (self._fetch_report_age(node) or 0) > MAX_ROUND_SECONDS

    def probe_current(self, node: str) -> bool:
        """Whether the report is known to be current."""
        return self._probe_younger_than(node, MAX_ROUND_SECONDS)

    def probe_may_be_busy(self, node: str) -> bool:
        """Whether one slow round would explain an overdue report."""
        return self._probe_younger_than(node, MAX_BUSY_SECONDS)

    def probe_stalled(self, node: str) -> bool:
        """Whether the report is overdue or expired, and pvestatd is not known to be stopped."""
        is_old = self._probe_expired(node) or self.probe_overdue(node)
        return is_old and not self._probe_stopped(node)

    def probe_stopped_or_hidden(self, node: str) -> bool:
        """Whether pvestatd is known to be stopped, or the token cannot see its reports' age."""
        row = self._fetch_node_row(node)
        is_hidden = row.get("status") == "online" and "uptime" not in row
        return is_hidden or self._probe_stopped(node)

    def probe_scans_lvm(self, node: str) -> bool:
        """Whether pvestatd has measured an LVM storage within REPORT_LIFETIME."""
        return any(
            row.get("plugintype") in LVM_TYPES and row.get("status") == "available"
            for row in self._fetch_storage_rows(node)
        )

    def probe_lvm_unavailable(self, node: str) -> bool:
        """Whether pvestatd keeps reporting a node, but all its LVM storages are unavailable."""
        rows = self._fetch_storage_rows(node)
        return self.probe_has_lvm(node) and not (
            self.probe_scans_lvm(node) or lacks_storage_report(rows)
        )

    def probe_has_lvm(self, node: str) -> bool:
        return any(row.get("plugintype") in LVM_TYPES for row in self._fetch_storage_rows(node))

    def probe_lacks_lvm_timeout(self, node: str) -> bool:
        """Whether a node is known to be too old for its status commands to give up on LVM."""
        return () < self._fetch_release(node) < RELEASE_THAT_GOT_LVM_TIMEOUT

    def probe_lvm_may_hang_list(self, node: str) -> bool:
        """Whether a node has an LVM storage, and its release does not rule out a hanging list."""
        if not self.probe_has_lvm(node):
            return False
        release = self._fetch_release(node)
        return not release or release <= RELEASE_THAT_GOT_LVM_TIMEOUT

    def _fetch_release(self, node: str) -> NodeVersion:
        return parse_node_version(self._peek(NODE_STATUS, node) or {})[:2]

    def probe_lists_storages(self, node: str, usual_duration: float) -> bool:
        """Send a storage list that runs LVM, wait briefly, and return whether it is answered."""
        return self._peek(LIST_WITH_LVM, node, usual_duration + QUICK_LIST_SECONDS) is not None

    def probe_reported_since(self, node: str, moment: float) -> bool:
        """Whether there is a current report from a whole round after a monotonic time.

        The first report after that time proves nothing, because its round may hang afterwards.
        """
        if self._peek(CLUSTER_STORAGE) is None:  # the storages' figures may have expired
            return False
        is_online = self._fetch_node_row(node).get("status") == "online"
        if not is_online or self._probe_expired(node) or self.probe_overdue(node):
            return False
        return self.call_start - self.fetch_max_report_age(node) > moment + MAX_ROUND_SECONDS

    def fetch_max_report_age(self, node: str) -> int:
        """Return the age of a node's report in seconds, or REPORT_LIFETIME if it is unknown."""
        age = self._fetch_report_age(node)
        return REPORT_LIFETIME if age is None else age

    def probe_would_hang(self, node: str, path: str) -> bool:
        """Whether a request would touch a storage on which pvestatd may be hanging."""
        if STORAGE_LIST_PATH.search(path):
            if self._probe_expired(node) and self._probe_may_hang_on_lvm(node):
                return True
            contents = (row.get("content", "").split(",") for row in self.fetch_suspects(node))
            return any(is_touched_by(path, content) for content in contents)
        if path.partition("?")[0].endswith(PATHS_THAT_SCAN_LVM):
            return self._probe_may_hang_on_lvm(node)
        return False  # zpool normally answers even for a suspended pool, and names the cause

    def _probe_may_hang_on_lvm(self, node: str) -> bool:
        if not self.probe_has_lvm(node):
            return False
        # Waiting longer for the report's age would use up the time for the query of thin pools.
        if not self._probe_expired(node) and self._peek(NODE_STATUS, node) is None:
            return False
        return self.probe_stalled(node) and not self.probe_may_be_busy(node)

    def fetch_suspects(self, node: str) -> list[ResourceRow]:
        """Return the storages on which pvestatd may be hanging, or [] if it does not hang.

        These are the storages that can be on a dead mount, unless all of them are on ZFS. Without
        any, all storages are suspects, but only once the report has expired: a round has taken 3
        minutes on an overloaded node.
        """
        storages = self._fetch_storage_rows(node)
        mounts = [row for row in storages if may_be_mount(row["storage"], row.get("plugintype"))]
        has_expired = self._probe_expired(node)
        if not ((mounts or has_expired) and self.probe_stalled(node)):
            return []
        on_zfs = self._fetch_names_on_zfs()
        if any(row["storage"] not in on_zfs for row in mounts):
            return mounts
        return storages if has_expired and self._peek(SERVICE_STATE, node) == "active" else []

    def _fetch_names_on_zfs(self) -> set[str]:
        configs = self._peek(STORAGE_CONFIGS) or []
        pools = {parse_pool(config) for config in configs if config.get("type") == "zfspool"}
        return {config["storage"] for config in configs if parse_pool(config) in pools}

    def _probe_stopped(self, node: str) -> bool:
        return self._peek(SERVICE_STATE, node) in ("inactive", "failed")

    def _probe_younger_than(self, node: str, seconds: int) -> bool:
        age = self._fetch_report_age(node)
        return age is not None and age <= seconds and not self._probe_expired(node)

    def _probe_expired(self, node: str) -> bool:
        """Whether pvestatd has not finished a round for REPORT_LIFETIME."""
        is_unknown = self._fetch_node_row(node).get("status") == "unknown"
        is_missing = is_unknown or lacks_storage_report(self._fetch_storage_rows(node))
        return is_missing and not self.probe_starting(node)

    def _fetch_report_age(self, node: str) -> int | None:
        """Return the seconds since the last report. Both uptimes need Sys.Audit."""
        reported = parse_int(self._fetch_node_row(node).get("uptime"))
        if not (reported and (live := self._fetch_live_uptime(node))):
            return None
        return max(live - reported, 0)  # after a boot, the old uptime stays for some seconds

    def _fetch_live_uptime(self, node: str) -> int:
        status = self._peek(NODE_STATUS, node, PROBE_TIMEOUT) or {}
        return parse_int(status.get("uptime")) or 0

    def _fetch_node_row(self, node: str) -> ResourceRow:
        return next((row for row in self._peek(NODES) or [] if row["node"] == node), ResourceRow())

    def _fetch_storage_rows(self, node: str) -> list[ResourceRow]:
        rows = self._peek(CLUSTER_STORAGE) or []
        return [row for row in rows if row["type"] == "storage" and row["node"] == node]


def may_be_mount(name: str, storage_type: str | None) -> bool:
    """Whether a storage can be on a network mount that hangs a request when its server is gone."""
    return storage_type in UNCHECKED_MOUNT_TYPES and name != DEFAULT_STORAGE


def lacks_storage_report(rows: Collection[ResourceRow]) -> bool:
    """Whether none of a node's storage rows has figures, not even that of its root disk.

    A pvestatd that is restarted during a hang reports the node once more, but no storage.
    """
    has_default = any(row["storage"] == DEFAULT_STORAGE for row in rows)
    return has_default and len(rows) > 1 and all(row.get("status") == "unknown" for row in rows)
