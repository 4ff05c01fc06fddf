"""A thread pool whose idle threads exit.

The threads of ThreadPoolExecutor never exit. In a server that runs for weeks, one hung node would
leave hundreds of idle threads behind.
"""

from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from threading import Condition, Thread
from traceback import clear_frames
from typing import Any

from ..models import ProxmoxError

IDLE_TIMEOUT = 10.0


class WorkerPool:
    """Run jobs in up to `max_threads` threads. A thread exits after `idle_timeout` idle seconds."""

    def __init__(self, max_threads: int, idle_timeout: float = IDLE_TIMEOUT) -> None:
        self._max_threads = max_threads
        self._idle_timeout = idle_timeout
        self._jobs: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._has_jobs = Condition()
        self._threads = 0
        self._idle_threads = 0

    def submit[**P, T](self, job: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Queue a job and return its future. Raises RuntimeError if a thread cannot start."""
        future: Future[T] = Future()
        with self._has_jobs:
            if len(self._jobs) >= self._idle_threads and self._threads < self._max_threads:
                # This comes first, so that a failure leaves neither a count nor the job behind.
                Thread(target=self._work, daemon=True).start()
                self._threads += 1
            self._jobs.append((future, partial(job, *args, **kwargs)))
            self._has_jobs.notify()
        return future

    def _work(self) -> None:
        while self._run_next_job():
            pass

    def _run_next_job(self) -> bool:
        """Wait for a job and run it. Return False if none arrived in time."""
        with self._has_jobs:
            self._idle_threads += 1
            self._has_jobs.wait_for(lambda: self._jobs, self._idle_timeout)
            self._idle_threads -= 1
            if not self._jobs:
                self._threads -= 1
                return False
            future, job = self._jobs.popleft()
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(job())
            except BaseException as error:  # noqa: BLE001 - future.result() raises it again
                del job  # this frame is in the traceback, and is still running
                release_frames(error)
                future.set_exception(error)
        return True


def release_frames(error: BaseException) -> None:
    """Keep a failure, which may be cached, from holding on to the tool call that it came from.

    A traceback's local variables lead to that call's reader, and so to all of its responses.
    """
    if isinstance(error, ProxmoxError):
        error.__traceback__ = error.__context__ = error.__cause__ = None
    else:
        clear_frames(error.__traceback__)  # the log needs only the files and lines
