"""Give a node's request queue its limit on the virtual clock, where threads are unlimited."""

from collections.abc import Callable
from typing import Any

import pytest


class VirtualQueue:
    """Replaces a WorkerPool. A job waits for a free thread, behind those submitted before it.

    The clock runs each simulated thread to its end, so a job cannot wait behind those of a thread
    that is simulated later. Rules are simulated in the order of the registry.
    """

    def __init__(self, clock: Any, max_threads: int) -> None:
        self._clock = clock
        self._max_threads = max_threads
        self._jobs: list[tuple[float, float]] = []  # when each was submitted, and when it ends

    def submit(self, call: Callable[..., Any], *args: Any) -> Any:
        now = self._clock.now
        ends = sorted(end for submitted, end in self._jobs if submitted <= now < end)
        start = ends[-self._max_threads] if len(ends) >= self._max_threads else now

        def wait_and_call() -> Any:
            self._clock.sleep(start - now)
            return call(*args)

        future = self._clock.submit(wait_and_call)
        self._jobs.append((now, future.end))
        return future


def limit_request_queues(patch: pytest.MonkeyPatch, clock: Any, module: str = "throttle") -> None:
    """Limit the thread pools of a module in src/transport. Call this after `Replay.start`."""
    patch.setattr(
        f"src.transport.{module}.WorkerPool",
        lambda max_threads, **_: VirtualQueue(clock, max_threads),
    )
