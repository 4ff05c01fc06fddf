"""Keep requests that can hang on a dead mount, pool or disk from using up a node's workers.

pvedaemon has three workers, which also serve logins. A timeout does not end a request on the node:
its worker stays busy for as long as the storage is dead.

Example: a NAS dies, and a node has mounted it as a directory storage.

1. A call sends the node's storage list, which hangs and occupies one worker. Until it times out,
   the request is *pending*, and other storage lists wait for it.
2. After 30 s, the request times out. It is now *lost*: it has ended for us, but not on the node.
3. Later storage lists are *withheld*: the gate raises WithheldError instead of sending them. Other
   requests, such as those for machines and ZFS pools, are still sent.
4. pvestatd hangs on the NAS too, so its status report becomes overdue. From then on, even a new
   process withholds the lists that would touch the NAS.
5. The NAS returns, and pvestatd reports again. The next call sends the storage list. When that
   list is answered, the gate forgets the lost request.

In general, each node has three limits. They count the pending and lost requests of all calls and
URLs of a client. A new request waits for the pending requests in its way, and is withheld if only
lost ones remain.

1. One request per command, such as lvs or zpool list. A disk list that was sent first does not
   count against other commands. A lost request counts until pvestatd has reported again. On a
   node with an LVM storage, a scan of LVM also counts against the storage list, which would hang on
   the same disk. That does not apply if the list gives up on LVM by itself (lvm_timeout.py), or if
   the scan's connection broke.
2. Two requests in all. A lost request counts until pvestatd is known to have measured the storages.
   That takes 5 minutes, because a restart of pvestatd looks like a recovery until then. If only
   the connection seems to have failed, a report is enough, unless two storage lists timed out.
3. Two attempts at a command that seems to hang. A lost attempt counts until it is forgotten.

The gate forgets a lost request when the node reboots, or when all of the request's commands are
known to work, because a later request or pvestatd has run them. Time alone is no evidence.

Several processes can still use up the workers, because they share nothing:

- Each process that asks before pvestatd's report is overdue costs a worker. For a dead NFS mount,
  that period has lasted 50 to 85 s.
- A process that asks later can cost a worker too, if a disk blocks LVM, or if pvestatd is stopped
  or restarted. pvestatd.py has the details.
- Since pve-storage 9.1.20, a disk that blocks LVM does not stall pvestatd. For the first 5 minutes,
  a new process cannot tell that disk from a NAS that is off, and its first LVM scan costs a worker.
- New settings reset the gate, so the process then behaves like a new one.

One process can still take the third worker in these cases:

- A command hangs without stalling pvestatd, and a second command hangs too, even on the same disk.
- A command hangs without stalling pvestatd, and both attempts look like a failed connection or an
  overload. They look like an overload if lvs and zpool list time out together, even if only one of
  the two hangs.
- pvestatd is restarted during a hang in which no request got pveproxy's own timeout (HTTP 596).
- A dead storage is disabled, and anything hangs before pvedaemon is reloaded. The gate has
  forgotten the storage's requests, but they still occupy their workers.

The gate can also withhold requests that would be answered:

- No request shows that pvedaemon was reloaded, so lost requests still count after a reload.
- If a proxy replaces reason phrases, a broken connection between pveproxy and its target counts as
  a timeout.
- pvestatd never shows that zpool or smartctl works, nor that LVM works on a node without an LVM
  storage. For these commands, the third limit holds until the node reboots or this process
  restarts. The gate can miss a reboot if this computer has slept, as the monotonic clock stops.
- An overload can also reach the third limit. That happens if it begins while the thin pools are
  cached, or if only one of lvs and zpool list gets a 596. A lost storage list does not count as a
  sign of overload, because it could disguise a hang.
- While pvestatd is stopped, a request that timed out counts until pvestatd runs again. So does the
  second request whose connection was dropped.
- If all LVM storages of a node are inactive, and its storage list takes over 3 s for any reason,
  LVM seems to be blocked in a process's first call, which then does not read the node's disks and
  thin pools. Later calls wait for the list, unless it takes 10 s or more. This does not apply to a
  node that is known to be older than Proxmox VE 9.2.
"""

import time
from collections import defaultdict, deque
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from threading import Lock
from typing import Any

from .connection import GATED_PATH, READ_TIMEOUT, parse_node_from_path
from .disk_probe import probe_smartctl_ends
from .errors import Obstacle, WithheldError, is_dropped
from .gated_requests import (
    LVM_TIMEOUT_SECONDS,
    Command,
    Evidence,
    GatedRequest,
    is_disk_list,
    is_list_with_lvm,
    is_lvm_scan,
    parse_commands,
)
from .lvm_timeout import probe_package_has_lvm_timeout
from .pvestatd import MAX_ROUND_SECONDS, REPORT_INTERVAL, REPORT_LIFETIME, Pvestatd

MAX_BUSY_WORKERS = 2
USUAL_SCAN_SECONDS = 1.0
PRECAUTION_SECONDS = REPORT_LIFETIME + MAX_ROUND_SECONDS + REPORT_INTERVAL


class Gate:
    """Decides when a request that can hang is sent. It is thread-safe."""

    def __init__(self, submit: Callable[[Callable[[], Any]], Future[Any]]) -> None:
        self._submit = submit
        self._requests: dict[str, list[GatedRequest]] = defaultdict(list)  # by node, oldest first
        self._last_two: dict[str, deque[GatedRequest]] = defaultdict(lambda: deque(maxlen=2))
        self._lvm_can_hang_list: dict[str, bool] = {}  # by node
        self._lock = Lock()

    def apply_evidence(self, path: str, pvestatd: Pvestatd) -> None:
        """Update what is known about lost requests. Raises WithheldError if `path` would hang."""
        if not GATED_PATH.match(path):
            return
        node = parse_node_from_path(path)
        lost = self._list_lost(node)
        for request in lost:
            is_repeated = sum(bool(other.commands & request.commands) for other in lost) > 1
            evidence = _fetch_evidence(node, request, pvestatd, is_repeated)
            ended = _fetch_ended_commands(node, request, pvestatd, evidence)
            with self._lock:
                request.evidence = max(request.evidence, evidence)
                request.commands -= ended
        if pvestatd.probe_would_hang(node, path):
            raise WithheldError(node, Obstacle.STALLED_PVESTATD)
        if Command.LVM_SCAN in parse_commands(path) and self.probe_lvm_blocked(node, pvestatd):
            raise WithheldError(node, Obstacle.BLOCKED_LVM)
        if is_list_with_lvm(path):
            self._lvm_can_hang_list[node] = pvestatd.probe_lvm_may_hang_list(node)

    def probe_lvm_blocked(self, node: str, pvestatd: Pvestatd) -> bool:
        """Whether a disk may be blocking LVM, although pvestatd carries on.

        Since pve-storage 9.1.20, pvestatd and the storage list give up on LVM, and call all LVM
        storages inactive. The disk queries still hang. If the storages are inactive for another
        reason, such as a thin pool that has failed its check, the list is answered sooner.
        """
        last = self._find_last_list_without_lvm(node)
        if not (last or pvestatd.probe_lvm_unavailable(node)):
            return False
        if pvestatd.probe_lacks_lvm_timeout(node):
            return False
        usual_duration = 0.0
        if last and last.duration < LVM_TIMEOUT_SECONDS:
            if last.sent >= pvestatd.call_start:
                return False
            usual_duration = last.duration  # a NAS that is off slows the list down too
        if not pvestatd.probe_lists_storages(node, usual_duration):
            return True
        # That list is now the last one. It may have been sent earlier in the call, and been slow.
        last = self._find_last_list_without_lvm(node)
        return last is not None and last.duration >= LVM_TIMEOUT_SECONDS

    def send(self, path: str, get: Callable[[str], Any]) -> Any:
        """Call `get` when the path's turn comes, or share the response to an identical request.

        Raises WithheldError if a lost request is in its way.
        """
        if not GATED_PATH.match(path):
            return get(path)
        if is_disk_list(path):
            self._rule_out_smartctl(path, get)
        follows_scan = self._wait_briefly_for_scan(path, get)
        while True:
            with self._lock:
                blockers = self._find_current_blockers(path)
                pending = {blocker.path: blocker for blocker in blockers if not blocker.is_lost}
                request = pending.get(path) if blockers else self._start(path, get)
            if request:
                request.follows_scan |= follows_scan
                return request.response.result()
            if not pending:
                raise _build_error(path, blockers)
            wait([blocker.response for blocker in pending.values()], READ_TIMEOUT, FIRST_COMPLETED)

    def find_reason_for_wait(self, path: str) -> WithheldError | None:
        """Return why a request is still waiting for its turn, or None if it has been sent."""
        with self._lock:
            blockers = self._find_current_blockers(path)
        is_sent = any(b.path == path and b.evidence is Evidence.NONE for b in blockers)
        return _build_error(path, blockers) if blockers and not is_sent else None

    def find_start_after_scan(self, path: str) -> float:
        """Return when a pending request was sent if a slow scan has held it up, or else 0."""
        with self._lock:
            requests = self._last_two.get(path, ())
            return next((r.sent for r in requests if r.follows_scan and r.is_pending), 0.0)

    def find_last_finished(self, path: str) -> GatedRequest | None:
        with self._lock:
            return next((r for r in reversed(self._last_two[path]) if not r.is_pending), None)

    def _find_last_list_without_lvm(self, node: str) -> GatedRequest | None:
        """Return the node's last list of LVM storages, if it had no active one."""
        with self._lock:
            recent = [*requests for requests in self._last_two.values()]
        lists = [r for r in recent if parse_node_from_path(r.path) == node and r.lvm_states]
        last = max(lists, key=lambda request: request.sent, default=None)
        return last if last and not any(last.lvm_states) else None

    def _rule_out_smartctl(self, path: str, get: Callable[[str], Any]) -> None:
        """Before a lost disk list is repeated, forget it if every disk responds on its own."""
        node = parse_node_from_path(path)
        lost = [r for r in self._list_lost(node) if Command.SMARTCTL in r.commands]
        if blockers := _find_blockers(path, lost):
            raise _build_error(path, blockers)
        if lost and probe_smartctl_ends(node, partial(self.send, get=get)):
            with self._lock:
                for request in lost:
                    request.commands.clear()

    def _wait_briefly_for_scan(self, path: str, get: Callable[[str], Any]) -> bool:
        """Return whether a storage list has to follow a scan of LVM that is unusually slow."""
        with self._lock:
            scans = self._find_scans_in_way(path)
        wait([scan.response for scan in scans], USUAL_SCAN_SECONDS)
        node = parse_node_from_path(path)
        if all(scan.is_answered for scan in scans):
            return False
        self._lvm_can_hang_list[node] = not probe_package_has_lvm_timeout(node, get)
        return self._lvm_can_hang_list[node]

    def _find_current_blockers(self, path: str) -> list[GatedRequest]:
        """Needs the lock."""
        requests = self._update(parse_node_from_path(path))
        return _find_blockers(path, requests) or self._find_scans_in_way(path)

    def _find_scans_in_way(self, path: str) -> list[GatedRequest]:
        """Return the pending and lost scans of LVM that hold up a storage list. Needs the lock."""
        node = parse_node_from_path(path)
        if not (is_list_with_lvm(path) and self._lvm_can_hang_list.get(node)):
            return []
        scans = [request for request in self._update(node) if is_lvm_scan(request.path)]
        return [s for s in scans if s.evidence is Evidence.NONE and not is_dropped(s.error)]

    def _start(self, path: str, get: Callable[[str], Any]) -> GatedRequest:
        sent = time.monotonic()
        request = GatedRequest(path, sent, self._submit(partial(get, path)), parse_commands(path))
        request.response.add_done_callback(lambda _: request.record_end(time.monotonic()))
        self._requests[parse_node_from_path(path)].append(request)
        self._last_two[path].append(request)
        return request

    def _list_lost(self, node: str) -> list[GatedRequest]:
        with self._lock:
            return [request for request in self._update(node) if request.is_lost]

    def _update(self, node: str) -> list[GatedRequest]:
        """Apply new responses, and return the pending and lost requests. Needs the lock."""
        requests = self._requests[node]
        finished = [request for request in requests if not request.is_pending]
        lost = [request for request in finished if request.is_lost]
        for request in lost:
            for other in finished:
                if other.is_answered:
                    request.apply_response(other)
                elif other.is_lost:
                    request.apply_loss(other)
        ended = [request for request in finished if not (request.is_lost and request.commands)]
        self._requests[node] = [request for request in requests if request not in ended]
        return self._requests[node]


def _find_blockers(path: str, requests: list[GatedRequest]) -> list[GatedRequest]:
    """Return those of a node's pending and lost requests that are in the way of a new one."""
    commands = parse_commands(path)
    attempts = [request for request in requests if request.commands & commands]
    return (
        _find_request_for_command(commands, attempts)
        or _find_requests_that_fill_node(requests)
        or _find_hanging_attempts(commands, attempts)
    )


def _find_request_for_command(
    commands: set[Command], attempts: list[GatedRequest]
) -> list[GatedRequest]:
    return [r for r in _omit_disk_lists(commands, attempts) if r.evidence is Evidence.NONE]


def _find_requests_that_fill_node(requests: list[GatedRequest]) -> list[GatedRequest]:
    counted = [request for request in requests if request.evidence < Evidence.MEASURED]
    lost = [request for request in counted if request.is_lost]
    lists = [r for r in lost if Command.STORAGE_STATUS in r.commands and not is_dropped(r.error)]
    if len(lists) < MAX_BUSY_WORKERS and all(r.suggests_failed_connection for r in lost):
        counted = [request for request in counted if request.evidence is Evidence.NONE]
    return counted if len(counted) >= MAX_BUSY_WORKERS else []


def _find_hanging_attempts(
    commands: set[Command], attempts: list[GatedRequest]
) -> list[GatedRequest]:
    seems_to_hang = any(request.suggests_hang for request in _omit_disk_lists(commands, attempts))
    return attempts if seems_to_hang and len(attempts) >= MAX_BUSY_WORKERS else []


def _omit_disk_lists(commands: set[Command], attempts: list[GatedRequest]) -> list[GatedRequest]:
    """A disk list spends most of its time in smartctl, so it says little about other commands."""
    if Command.SMARTCTL in commands:
        return attempts
    return [request for request in attempts if not is_disk_list(request.path)]


def _build_error(path: str, blockers: list[GatedRequest]) -> WithheldError:
    # A worker is known to be free once the older of the last two requests no longer counts.
    sent = min(blocker.sent for blocker in blockers[-MAX_BUSY_WORKERS:])
    seconds_left = sent + PRECAUTION_SECONDS - time.monotonic()
    return WithheldError(
        parse_node_from_path(path),
        _choose_obstacle(blockers, seconds_left),
        blocking_paths=[blocker.path for blocker in blockers],
        may_be_connection=not any(blocker.has_timed_out_on_node for blocker in blockers),
        seconds_left=seconds_left,
    )


def _choose_obstacle(blockers: list[GatedRequest], seconds_left: float) -> Obstacle:
    evidence = min(blocker.evidence for blocker in blockers)
    if evidence is Evidence.MEASURED:
        return Obstacle.QUERY_LOST_TWICE
    if evidence is Evidence.REPORTED and seconds_left > 0:
        return Obstacle.PRECAUTION
    if all(is_dropped(blocker.error) for blocker in blockers):
        return Obstacle.DROPPED_CONNECTION
    lists = [blocker for blocker in blockers if Command.STORAGE_STATUS in blocker.commands]
    if not lists:
        return Obstacle.DISK_QUERIES
    return Obstacle.LOST_LIST if lists[-1].is_lost else Obstacle.PENDING_LIST


def _fetch_evidence(
    node: str, request: GatedRequest, pvestatd: Pvestatd, is_repeated: bool
) -> Evidence:
    is_old = time.monotonic() - request.sent > 2 * MAX_ROUND_SECONDS
    deserves_retry = is_dropped(request.error) and is_old and not is_repeated
    if pvestatd.probe_reported_since(node, request.sent + REPORT_LIFETIME):
        evidence = Evidence.MEASURED
    elif pvestatd.probe_reported_since(node, request.sent):
        evidence = Evidence.REPORTED
    elif deserves_retry and pvestatd.probe_stopped_or_hidden(node):
        evidence = Evidence.REPORTED  # no report will be seen, and one retry leaves a worker free
    else:
        return Evidence.NONE
    # While pvedaemon itself hangs, a retry would be lost too.
    return evidence if pvestatd.probe_daemon_responds(node) else Evidence.NONE


def _fetch_ended_commands(
    node: str, request: GatedRequest, pvestatd: Pvestatd, evidence: Evidence
) -> set[Command]:
    """Return the commands that a lost request can no longer be running."""
    if pvestatd.probe_booted_since(node, request.sent):
        return set(Command)
    if evidence < Evidence.MEASURED:
        return set()
    if pvestatd.probe_scans_lvm(node):
        return {Command.STORAGE_STATUS, Command.LVM_SCAN}
    return {Command.STORAGE_STATUS}
