"""Test that the thread pool starts the threads that it needs, and keeps no idle or failed ones."""

from threading import Condition, Thread, current_thread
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


def test_the_second_of_two_jobs_for_one_idle_thread_gets_a_new_thread(monkeypatch):
    """No thread starts. The test runs the worker, and submits the jobs before that can wake up."""
    arriving = [Mock(), Mock()]

    class ConditionWithArrivals(Condition):
        def wait(self, timeout=None):
            while arriving:
                pool.submit(arriving.pop())

    new_thread = Mock()
    monkeypatch.setattr("src.transport.workers.Thread", new_thread)
    monkeypatch.setattr("src.transport.workers.Condition", ConditionWithArrivals)
    pool = WorkerPool(3, idle_timeout=0)
    pool.submit(Mock())
    work = new_thread.call_args.kwargs["target"]
    new_thread.reset_mock()
    work()
    assert new_thread.return_value.start.call_count == 1
