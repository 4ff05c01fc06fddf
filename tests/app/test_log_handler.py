"""Test the log handler with a stderr that is slow, blocked or broken."""

import logging
import time
from contextlib import redirect_stderr
from threading import Event
from unittest.mock import Mock

import pytest

from src.app import log_handler
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import wait_for


@pytest.fixture
def stderr():
    return Mock()


@pytest.fixture
def handler(monkeypatch, stderr):
    monkeypatch.setattr(log_handler, "FLUSH_TIMEOUT", HANG_TIMEOUT)
    monkeypatch.setattr(log_handler, "MAX_WAITING_LINES", 2)
    with redirect_stderr(stderr):
        return log_handler.NonBlockingHandler()


def log(handler, *messages):
    for message in messages:
        handler.handle(logging.makeLogRecord({"msg": message}))


def list_messages(stderr):
    return [call.args[0].split()[-1] for call in stderr.write.call_args_list]


def test_a_flush_waits_for_a_slow_stderr(handler, stderr):
    stderr.write.side_effect = lambda _: time.sleep(0.05)
    log(handler, "first", "second")
    handler.flush()
    assert list_messages(stderr) == ["first", "second"]


def test_a_failed_write_does_not_end_the_log(handler, stderr):
    stderr.write.side_effect = [OSError, None]
    log(handler, "first", "second")
    handler.flush()
    assert list_messages(stderr) == ["first", "second"]


def test_a_full_queue_drops_new_lines_without_printing_an_error(handler, stderr, capfd):
    unblocked = Event()
    stderr.write.side_effect = lambda _: unblocked.wait(HANG_TIMEOUT)
    log(handler, "blocked")
    wait_for(lambda: stderr.write.called)
    log(handler, "first", "second", "dropped")
    unblocked.set()
    handler.flush()
    assert list_messages(stderr) == ["blocked", "first", "second"]
    assert tuple(capfd.readouterr()) == ("", "")
