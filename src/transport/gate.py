"""Keep requests that can hang on a dead mount, pool or disk from using up a node's workers.

pvedaemon has three workers, which also serve logins. A timeout does not end a request on the node:
its worker stays lost for as long as the storage is dead.
"""

import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from threading import Lock
from typing import Any, NamedTuple

from ..models import ProxmoxError
from .connection import GATED_PATH, READ_TIMEOUT, parse_node_from_path
from .errors import WithheldError, is_dropped
from .pvestatd import MAX_ROUND_SECONDS, REPORT_LIFETIME, STORAGE_LIST_PATH, Pvestatd

MAX_UNANSWERED_REQUESTS = 2  # per node; one dead disk can block several kinds of request


class _SentRequest(NamedTuple):
    path: str
    sent: float  # on the monotonic clock
    response: Future[Any]
    is_retry: bool  # the previous request of its kind was lost

    @property
    def loss(self) -> ProxmoxError | None:
        """The error, if the request has ended for us but may still be running on the node."""
        error = self.response.exception() if self.response.done() else None
        return error if isinstance(error, ProxmoxError) and error.lost else None

    @property
    def is_unanswered(self) -> bool:
        return not self.response.done() or self.loss is not None

    @property
    def was_dropped(self) -> bool:
        return is_dropped(self.loss)

    @property
    def needs_reboot(self) -> bool:
        """Whether a disk query has hung again, on something that pvestatd does not touch."""
        has_hung = self.loss is not None and not self.was_dropped
        return self.is_retry and has_hung and not STORAGE_LIST_PATH.search(self.path)


class Gate:
    """Allows a node one unanswered request of each kind, across all calls and URLs of a client."""

    def __init__(self, submit: Callable[[Callable[[], Any]], Future[Any]]) -> None:
        self._submit = submit
        self._requests: dict[str, list[_SentRequest]] = defaultdict(list)  # by node
        self._last_lost: dict[str, _SentRequest] = {}  # by kind, until its path gets a response
        self._lock = Lock()

    def apply_evidence(self, path: str, pvestatd: Pvestatd) -> None:
        """Forget the lost requests that have ended. Raises WithheldError if `path` would hang."""
        if not GATED_PATH.match(path):
            return
        node = parse_node_from_path(path)
        for request in self._list_unanswered(node):
            if not request.loss:
                continue
            has_booted = pvestatd.probe_booted_since(node, request.sent)
            if has_booted or _probe_has_ended(node, request, pvestatd):
                self._release(node, request, has_booted)
        if pvestatd.probe_would_hang(node, path):
            raise WithheldError(node)

    def send(self, path: str, send: Callable[[], Any]) -> Any:
        """Send a request when its turn comes, or share the response to an identical one.

        Raises WithheldError if a lost request is in its way.
        """
        if not GATED_PATH.match(path):
            return send()
        node = parse_node_from_path(path)
        while True:
            with self._lock:
                blockers = self._find_blockers(path)
                if not blockers:
                    request = self._start(node, path, send)
                    break
            pending = [blocker for blocker in blockers if not blocker.loss]
            if not pending:
                raise WithheldError(node, all(blocker.needs_reboot for blocker in blockers))
            request = pending[0]
            if request.path == path:
                break
            wait([blocker.response for blocker in pending], READ_TIMEOUT, FIRST_COMPLETED)
        try:
            data = request.response.result()
        except ProxmoxError as error:
            if error.status == 500 and not error.lost:  # a response from the node's worker
                self._record_response(path)
            raise
        self._record_response(path)
        return data

    def list_blocking_paths(self, path: str) -> list[str]:
        """Return the paths of the unanswered requests that hold up a request for `path`."""
        return [request.path for request in self._find_blockers(path)]

    def is_blocked_by_dropped_connection(self, path: str) -> bool:
        blockers = self._find_blockers(path)
        return bool(blockers) and all(request.was_dropped for request in blockers)

    def _release(self, node: str, request: _SentRequest, has_booted: bool) -> None:
        """Allow the next request of a kind. It counts as a retry, unless the node has booted."""
        kind = _parse_kind(request.path)
        with self._lock:
            if request not in self._requests[node]:  # another thread was faster
                return
            self._requests[node] = [other for other in self._requests[node] if other is not request]
            if has_booted:
                self._last_lost.pop(kind, None)
            else:
                self._last_lost[kind] = request

    def _record_response(self, path: str) -> None:
        kind = _parse_kind(path)
        with self._lock:
            lost = self._last_lost.get(kind)
            # A list with another filter may not have touched the dead storage.
            if lost and path in (lost.path, kind):
                del self._last_lost[kind]

    def _start(self, node: str, path: str, send: Callable[[], Any]) -> _SentRequest:
        is_retry = _parse_kind(path) in self._last_lost
        request = _SentRequest(path, time.monotonic(), self._submit(send), is_retry)
        self._requests[node] = [*self._list_unanswered(node), request]
        return request

    def _list_unanswered(self, node: str) -> list[_SentRequest]:
        return [request for request in self._requests[node] if request.is_unanswered]

    def _find_blockers(self, path: str) -> list[_SentRequest]:
        unanswered = self._list_unanswered(parse_node_from_path(path))
        same_kind = [other for other in unanswered if _parse_kind(other.path) == _parse_kind(path)]
        if same_kind or len(unanswered) < MAX_UNANSWERED_REQUESTS:
            return same_kind
        return unanswered


def _probe_has_ended(node: str, request: _SentRequest, pvestatd: Pvestatd) -> bool:
    """Whether there is evidence that a lost request no longer occupies a worker."""
    if request.was_dropped:
        # A stopped pvestatd gives no evidence, and one that hangs would show it by this time.
        is_old = time.monotonic() - request.sent > 2 * MAX_ROUND_SECONDS
        if is_old and not request.is_retry and not pvestatd.probe_stalled(node):
            return True
        return pvestatd.probe_finished_round_since(node, request.sent)
    if request.needs_reboot:
        return False
    # A restart of pvestatd looks like a finished round until the storages' figures have expired.
    since = request.sent + REPORT_LIFETIME if request.is_retry else request.sent
    # While pvedaemon itself hangs, a retry would be lost too.
    return pvestatd.probe_finished_round_since(node, since) and pvestatd.probe_daemon_responds(node)


def _parse_kind(path: str) -> str:
    """Return a path without its query. All storage lists of a node are of one kind."""
    return path.partition("?")[0]
