"""Send a query to a guest agent only just after the VM's lock has shown that this is safe.

A backup or a snapshot locks a VM, and then blocks its writes with `fs-freeze`. That command and
`fs-thaw` use the agent's only channel. Before qemu-server 9.2.22, they fail if they receive the
late response to a query (QMPClient.pm), and the writes can stay blocked. On any version, a slow
query can make the job's ping fail, so that the job skips its freeze.

Proxmox checks no lock before a query. A query that waits after our check, here or on the node, can
therefore arrive during a freeze. It occupies a pvedaemon worker for 3 s if the agent is silent, and
for up to 8 s if the agent's command hangs.

A query takes these steps. The names in parentheses are the callbacks in `AgentQuery`.

1. The caller's thread: `Api.start_get` builds the query, and submits `send` to the call's throttle.
2. A thread of that throttle: `send` ends a query that is cancelled or whose agent was just silent
   (`raise_if_needless`). It waits for the VM's channel, and takes another call's result if one has
   arrived meanwhile. Otherwise, it waits for one of the node's two places.
3. The thread of that place: `_send_in_turn` waits for its turn and for the pause after the previous
   query, and hands the query to the scheduler (`schedule`). It keeps the turn until the locks are
   read, and the place until Proxmox responds.
4. A request thread, which the scheduler starts: `_check_and_fetch` reads the locks
   (`request_locks`, in the background so that the wait can end), checks again that the query is
   wanted, and sends it (`fetch`).

Known limits:

- A backup or snapshot can begin just after the lock was read.
- A query can still wait on the node if slow requests of another kind take its workers just after
  the lock was read. They can be our own, such as those that wait for a storage or for QEMU.
"""

import math
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from functools import partial
from threading import Event, Lock
from typing import Any, cast

from ..models import ProxmoxError
from .endpoint import Endpoint
from .errors import ConnectionLostError, LockUnknownError, MayBeQuiescedError, build_timeout_error
from .values import parse_int, parse_rows, parse_text
from .workers import WorkerPool

MAX_RUNNING_QUERIES = 2  # so that agents never hold all three workers, which also serve logins
# A worker accepts all waiting connections, and serves them in turn. After this many seconds, it has
# accepted the previous query, so the next one cannot end up behind that.
PAUSE_AFTER_QUERY = 0.05
MAX_LOCK_AGE = 1.0  # seconds since the request for the locks was sent
LOCK_REUSE_FACTOR = 4  # the locks are reused for this many times the duration of their request
MAX_LOCK_REQUESTS = 2  # for one query; the first can have waited behind a slow request
LOCK_TIMEOUT = 4.0  # seconds for each of them, during which the whole queue waits
QUIESCING_LOCKS = ("backup", "snapshot")
NOT_REQUESTED = "so its addresses and disk usage are not requested"
FAILED_REQUEST = "a request to the node failed or was late"
SILENT_AGENT_ERROR = "guest agent is not running"  # after Proxmox has pinged the agent for 3 s

type LocksById = dict[int | None, str | None]


@dataclass(frozen=True)
class AgentQuery[T]:
    """A query that waits for its turn.

    Attributes:
        deadline: The value of time.monotonic() at which the caller stops waiting.
        raise_if_needless: Raises ProxmoxError if the query should no longer be sent.
        request_locks: Requests the locks of the node's VMs in the background.
        fetch: Sends the query.
        schedule: Calls a function in the background, as a request to the node.
    """

    vm_id: int
    path: str
    deadline: float
    raise_if_needless: Callable[[], None]
    request_locks: Callable[[], Future[LocksById]]
    fetch: Callable[[], T]
    schedule: Callable[[Callable[[], T]], Future[T]]
    created: float = field(default_factory=lambda: time.monotonic())

    def raise_if_unwanted(self) -> None:
        self.raise_if_needless()
        if time.monotonic() > self.deadline:
            raise build_timeout_error()


class AgentQueue:
    """The queries to the guest agents of one node, from all calls that use one URL."""

    def __init__(self) -> None:
        self._places = WorkerPool(MAX_RUNNING_QUERIES, idle_timeout=0)
        self._channels: dict[int, Lock] = {}  # by vm_id
        self._results: dict[str, tuple[float, object]] = {}  # by path, with their times of arrival
        self._turn = Lock()  # guards the attributes below
        self._previous: list[Future[Any]] = []  # the last query, if there was one
        self._pause_end = -math.inf
        self._locks: LocksById = {}
        self._locks_expiry = -math.inf
        self._last_late = -math.inf  # when a query last gave up on the locks

    def send[T](self, query: AgentQuery[T]) -> T:
        """Send a query in its turn, or raise MayBeQuiescedError or LockUnknownError.

        An agent serves one client at a time, so a second query to a VM would wait on the node. It
        waits here instead, and takes the other call's result if that has asked the same.
        """
        query.raise_if_needless()
        with self._channels.setdefault(query.vm_id, Lock()):
            arrival, result = self._results.get(query.path, (-math.inf, None))
            if arrival <= query.created:
                result = self._fetch_result(query)
                self._results[query.path] = time.monotonic(), result
        if isinstance(result, ProxmoxError):
            raise result
        return cast(T, result)

    def _fetch_result[T](self, query: AgentQuery[T]) -> T | ProxmoxError:
        """Return the response, or Proxmox's error about the agent. Other calls can share both."""
        try:
            return self._send_with_retry(query)
        except ProxmoxError as error:
            if error.status != 500:  # such as this call's own deadline or cancellation
                raise
            return error

    def _send_with_retry[T](self, query: AgentQuery[T]) -> T:
        try:
            return self._places.submit(self._send_in_turn, query).result()
        except ConnectionLostError:  # as on a keep-alive connection that Proxmox has just closed
            return self._places.submit(self._send_in_turn, query).result()

    def _send_in_turn[T](self, query: AgentQuery[T]) -> T:
        """Keep a place until Proxmox responds. A caller's timeout frees no worker on the node."""
        is_checked = Event()
        with self._turn:
            wait(self._previous, max(self._pause_end - time.monotonic(), 0))
            response = query.schedule(partial(self._check_and_fetch, query, is_checked))
            is_checked.wait()
            self._previous = [response]
        return response.result()

    def _check_and_fetch[T](self, query: AgentQuery[T], is_checked: Event) -> T:
        """Read the lock after all other waits, including the scheduler's."""
        try:
            locks = self._fetch_current_locks(query)
        finally:
            self._pause_end = time.monotonic() + PAUSE_AFTER_QUERY
            is_checked.set()
        query.raise_if_unwanted()
        if query.vm_id not in locks:
            raise LockUnknownError(FAILED_REQUEST)
        if (lock := locks[query.vm_id]) in QUIESCING_LOCKS:
            reason = f"a {lock} can pause the guest's writes, {NOT_REQUESTED} while it is locked"
            raise MayBeQuiescedError(reason)
        return query.fetch()

    def _fetch_current_locks(self, query: AgentQuery[Any]) -> LocksById:
        """Return the VMs' locks by vm_id, or {} if they cannot be read in time."""
        if time.monotonic() < self._locks_expiry:
            return self._locks
        follows_late_query = time.monotonic() < self._last_late + MAX_LOCK_AGE
        for _ in range(MAX_LOCK_REQUESTS):
            query.raise_if_unwanted()
            sent = time.monotonic()
            response = query.request_locks()
            wait([response], LOCK_TIMEOUT)
            duration = time.monotonic() - sent
            if response.done() and isinstance(response.exception(), ProxmoxError):
                return {}
            if duration <= MAX_LOCK_AGE:
                self._locks = response.result()
                self._locks_expiry = sent + min((1 + LOCK_REUSE_FACTOR) * duration, MAX_LOCK_AGE)
                return self._locks
        if follows_late_query:  # the node stays slow, so the waiting queries would try in vain
            self._locks = {}
            self._locks_expiry = time.monotonic() + MAX_LOCK_AGE
        self._last_late = time.monotonic()
        return {}


def parse_locks(vms: object) -> LocksById:
    return {parse_int(row.get("vmid")): parse_text(row.get("lock")) for row in parse_rows(vms)}


# Unlike a VM's own status, this list does not wait for QEMU after it has read a lock. It fails if a
# VM migrates away meanwhile.
VM_LOCKS = Endpoint("nodes/{node}/qemu", retry_on_500=True, parse=parse_locks)


def build_silence_entry(query: Endpoint[Any]) -> Endpoint[ProxmoxError]:
    """Return the cache entry for the error of a silent agent. All commands of a VM share it."""
    return Endpoint(query.path.rpartition("/")[0], cache_ttl=query.cache_ttl)
