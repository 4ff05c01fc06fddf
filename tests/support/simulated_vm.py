"""Run concurrent power actions against a model of one VM, in a reproducible order.

Each call and each Proxmox task has a thread, but only one thread runs at a time. A thread that
sleeps hands over to the one that is due next on a virtual clock, so a seed decides everything.
"""

import heapq
import itertools
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from random import Random
from threading import Event, Thread, current_thread
from typing import Any

from tests.support import healthy
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.replay import Clock, Replay, Row
from tests.support.scenarios import NOW

VM_PATH = "/nodes/pve1/qemu/100"
LOCK_TIMEOUT = 10
LOCK_ERROR = "can't lock file '/var/lock/qemu-server/lock-100.conf' - got timeout"


class Scheduler(Clock):
    """A virtual clock that runs threads one at a time."""

    def __init__(self) -> None:
        super().__init__(NOW)
        self._queue: list[tuple[float, int, Event]] = []
        self._order = itertools.count()

    def spawn(self, delay: float, function: Callable[[], object], name: str = "") -> None:
        turn = self._enqueue(delay)

        def run() -> None:
            turn.wait()
            try:
                function()
            finally:
                self._hand_over()

        Thread(target=run, name=name, daemon=True).start()

    def sleep(self, seconds: float) -> None:
        turn = self._enqueue(seconds)
        self._hand_over()
        assert turn.wait(HANG_TIMEOUT)

    def sleep_until(self, condition: Callable[[], object], timeout: float = 600) -> bool:
        """Poll the condition, and return whether it became true in time."""
        deadline = self.now + timeout
        while not condition() and self.now < deadline:
            self.sleep(0.25)
        return bool(condition())

    def submit(self, call: Any, *args: Any) -> Future[Any]:
        """Run a background request in the calling thread."""
        future: Future[Any] = Future()
        try:
            future.set_result(call(*args))
        except Exception as error:  # noqa: BLE001 - result() raises it again
            future.set_exception(error)
        return future

    def wait(self, futures: Any, *_: Any) -> tuple[set[Any], set[Any]]:
        return set(futures), set()

    def create_future(self) -> Future[Any]:
        """Return a future that lets the other threads run while one waits for its result."""
        future: Any = Future()

        def result(timeout: float) -> Any:
            self.sleep_until(future.done, timeout)
            return Future.result(future, 0)

        future.result = result
        return future

    def _enqueue(self, delay: float) -> Event:
        turn = Event()
        heapq.heappush(self._queue, (self.now + delay, next(self._order), turn))
        return turn

    def _hand_over(self) -> None:
        self.now, _, turn = heapq.heappop(self._queue)
        turn.set()


@dataclass
class Post:
    """An action, which is in flight from when it is sent until Proxmox has finished with it."""

    caller: str
    action: str
    sent: float
    ended: float = float("inf")
    exit_status: str = ""


class SimulatedVm(Replay):
    """Serves VM 100, whose tasks take turns on its lock as they do in Proxmox."""

    def __init__(self, random: Random, status: str) -> None:
        super().__init__({"before": {}, "now": NOW})
        self.clock: Scheduler = Scheduler()
        self.random = random
        self.sent: list[Post] = []
        self.statuses = [(-3600.0, status)]  # each with the time at which it began
        self.freeze_probability = 0.3
        self.has_delays = True  # of requests, responses and the guest's shutdown
        self._tasks: list[Row] = []
        self._lock_holder: Row | None = None

    @property
    def status(self) -> str:
        return self.statuses[-1][1]

    def list_statuses(self, start: float, end: float) -> set[str]:
        """Return the statuses that the VM had between two times."""
        first = [status for time, status in self.statuses if time <= start][-1]
        return {first, *(status for time, status in self.statuses if start < time <= end)}

    def _look_up_get(self, path: str) -> tuple[Row, float]:
        data = self._get(path.partition("?")[0])
        self._delay(0.03, 3)  # the response is out of date when it arrives
        return {"status": 200, "data": data}, 0

    def _look_up_post(self, path: str, body: Row) -> Row:
        post = Post(current_thread().name, path.rpartition("/")[2], self.clock.now)
        self.sent.append(post)
        self._delay(0.4, 15)
        if post.action == "reboot" and self.status == "stopped":
            post.ended = self.clock.now
            return {"status": 500, "reason": "VM 100 not running"}
        task = self._add_task(post.action)
        self.clock.spawn(0, lambda: self._carry_out(post, task))
        self._delay(0.3, 10)
        return {"status": 200, "data": task["upid"]}

    def _delay(self, probability: float, longest: float) -> None:
        if self.has_delays and self.random.random() < probability:
            self.clock.sleep(self.random.uniform(0, longest))

    def _get(self, path: str) -> Any:
        vm = {"vmid": 100, "name": "web", "node": "pve1", "type": "qemu", "status": "stopped"}
        if self.status != "stopped":
            uptime = int(self.clock.now - self.statuses[-1][0])
            vm |= {"status": "running", "qmpstatus": self.status, "uptime": uptime}
        responses = {
            "/nodes": [{"node": "pve1", "status": "online"}],
            "/cluster/resources": [{"type": "node", "node": "pve1", "status": "online"}, vm],
            f"{VM_PATH}/status/current": vm,
            "/nodes/pve1/tasks": [dict(task) for task in reversed(self._tasks)],
        }
        for task in self._tasks:
            ended = {"status": "stopped", "exitstatus": task["status"]}
            status = ended if "endtime" in task else {"status": "running"}
            responses[f"/nodes/pve1/tasks/{task['upid']}/status"] = status
        if path in responses:
            return responses[path]
        return healthy.find_response(path, healthy.RESPONSES, healthy.REPLAY_ONLY_RESPONSES)

    def _add_task(self, action: str) -> Row:
        now = int(self.clock.time())
        upid = f"UPID:pve1:{len(self._tasks):08X}:00000000:{now:08X}:qm{action}:100:root@pam:"
        task = {"upid": upid, "node": "pve1", "type": f"qm{action}", "id": "100"}
        self._tasks.append(task | {"user": "root@pam", "starttime": now, "status": "RUNNING"})
        return self._tasks[-1]

    def _carry_out(self, post: Post, task: Row) -> None:
        self._run_task(task)
        if post.action == "reboot" and task["status"] == "OK":
            self.clock.sleep(self.random.uniform(0.1, 2.5))
            self._run_task(self._add_task("start"))
        post.ended, post.exit_status = self.clock.now, task["status"]

    def _run_task(self, task: Row) -> None:
        if task["type"] == "qmstop":  # with overrule-shutdown
            for other in self._tasks:
                if other["type"] == "qmshutdown":
                    self._end_task(other, "received interrupt")
        has_lock = self.clock.sleep_until(lambda: not self._lock_holder, LOCK_TIMEOUT)
        if not has_lock or "endtime" in task:
            self._end_task(task, LOCK_ERROR)
            return
        self._lock_holder = task
        waits_for_guest = task["type"] in ("qmshutdown", "qmreboot") and self.status != "stopped"
        duration = self.random.choice((1, 4, 15, 55)) if waits_for_guest and self.has_delays else 1
        if self.clock.sleep_until(lambda: "endtime" in task, duration):
            return
        status = "stopped"
        if task["type"] == "qmstart":
            status = "io-error" if self.random.random() < self.freeze_probability else "running"
        self.statuses.append((self.clock.now, status))
        self._end_task(task, "OK")

    def _end_task(self, task: Row, exit_status: str) -> None:
        if "endtime" not in task:
            task |= {"status": exit_status, "endtime": int(self.clock.time())}
        if self._lock_holder is task:
            self._lock_holder = None
