"""Test that the thread pool does not keep idle threads."""

from threading import current_thread

from src.transport.workers import WorkerPool
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT


def test_an_idle_thread_exits_and_a_later_job_gets_a_new_thread():
    pool = WorkerPool(1, idle_timeout=0)
    first_thread = pool.submit(current_thread).result(HANG_TIMEOUT)
    first_thread.join(HANG_TIMEOUT)
    assert not first_thread.is_alive()
    assert pool.submit(current_thread).result(HANG_TIMEOUT) is not first_thread
