"""Test that the thread pool keeps neither idle threads nor those that failed to start."""

from threading import Thread, current_thread
from unittest.mock import Mock, patch

import pytest

from src.transport.workers import WorkerPool
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT


def test_an_idle_thread_exits_and_a_later_job_gets_a_new_thread():
    pool = WorkerPool(1, idle_timeout=0)
    first_thread = pool.submit(current_thread).result(HANG_TIMEOUT)
    first_thread.join(HANG_TIMEOUT)
    assert not first_thread.is_alive()
    assert pool.submit(current_thread).result(HANG_TIMEOUT) is not first_thread


def test_a_thread_that_cannot_start_leaves_neither_a_count_nor_its_job():
    pool = WorkerPool(1, idle_timeout=0)
    refused_job = Mock()
    failure = patch.object(Thread, "start", side_effect=RuntimeError("can't start new thread"))
    with failure, pytest.raises(RuntimeError):
        pool.submit(refused_job)
    with patch.object(Thread, "start", autospec=True, side_effect=Thread.start) as start:
        result = pool.submit(lambda: "done")
    assert start.called
    assert result.result(HANG_TIMEOUT) == "done"
    assert not refused_job.called
