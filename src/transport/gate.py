"""Keep requests that can hang on a dead mount, pool or disk from using up a node's workers.

pvedaemon has three workers, which also serve logins. A timeout does not end a request on the node:
its worker stays lost for as long as the storage is dead.
"""

import re
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from threading import Lock
from typing import Any, NamedTuple

from ..models import ProxmoxError
from .connection import READ_TIMEOUT, parse_node_from_path
from .errors import ConnectionLostError, WithheldError
from .pvestatd import MAX_ROUND_SECONDS, Pvestatd

# disks/smart needs no gate: it is sent only after disks/list has run smartctl on the same disk.
GATED_PATH = re.compile(r"nodes/[^/]+/(storage|disks/(list|lvm|lvmthin|zfs|zfs/[^/?]+))(\?|$)")
MAX_UNANSWERED_REQUESTS = 2  # per node; one dead disk can block several kinds of request


class _SentRequest(NamedTuple):
    path: str
    sent: float  # on the monotonic clock
    response: Future[Any]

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
        """Whether a connection broke, which is no sign of a hang. A proxy reports that with 502."""
        loss = self.loss
        return isinstance(loss, ConnectionLostError) or (loss is not None and loss.status == 502)


class Gate:
    """Allows a node one unanswered request of each kind, across all calls and URLs of a client."""

    def __init__(self, submit: Callable[[Callable[[], Any]], Future[Any]]) -> None:
        self._submit = submit
        self._requests: dict[str, list[_SentRequest]] = defaultdict(list)  # by node
        self._lock = Lock()

    def apply_evidence(self, path: str, pvestatd: Pvestatd) -> None:
        """Forget the lost requests that have ended. Raises WithheldError if `path` would hang."""
        if not GATED_PATH.match(path):
            return
        node = parse_node_from_path(path)
        lost = [request for request in self._list_unanswered(node) if request.loss]
        ended = [request for request in lost if _probe_has_ended(node, request, pvestatd)]
        with self._lock:
            self._requests[node] = [r for r in self._requests[node] if r not in ended]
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
                blockers = self._find_blockers(node, path)
                if not blockers:
                    request = _SentRequest(path, time.monotonic(), self._submit(send))
                    self._requests[node] = [*self._list_unanswered(node), request]
                    break
            pending = [blocker for blocker in blockers if not blocker.loss]
            if not pending:
                raise WithheldError(node)
            request = pending[0]
            if request.path == path:
                break
            wait([blocker.response for blocker in pending], READ_TIMEOUT, FIRST_COMPLETED)
        return request.response.result()

    def list_blocking_paths(self, node: str, path: str) -> list[str]:
        """Return the paths of the unanswered requests that hold up a request for `path`."""
        return [request.path for request in self._find_blockers(node, path)]

    def is_blocked_by_dropped_connection(self, node: str, path: str) -> bool:
        blockers = self._find_blockers(node, path)
        return bool(blockers) and all(request.was_dropped for request in blockers)

    def _list_unanswered(self, node: str) -> list[_SentRequest]:
        return [request for request in self._requests[node] if request.is_unanswered]

    def _find_blockers(self, node: str, path: str) -> list[_SentRequest]:
        unanswered = self._list_unanswered(node)
        same_kind = [other for other in unanswered if _parse_kind(other.path) == _parse_kind(path)]
        if same_kind or len(unanswered) < MAX_UNANSWERED_REQUESTS:
            return same_kind
        return unanswered


def _probe_has_ended(node: str, request: _SentRequest, pvestatd: Pvestatd) -> bool:
    """Whether there is evidence that a lost request no longer occupies a worker."""
    if pvestatd.probe_finished_round_since(node, request.sent):
        return True
    # A pvestatd that is stopped gives no evidence. One that hangs would show it by this time.
    is_old = time.monotonic() - request.sent > 2 * MAX_ROUND_SECONDS
    return request.was_dropped and is_old and not pvestatd.probe_stalled(node)


def _parse_kind(path: str) -> str:
    """Return a path without its node and its query. Examples: storage, disks/zfs/tank."""
    return path.partition("?")[0].split("/", 2)[2]
