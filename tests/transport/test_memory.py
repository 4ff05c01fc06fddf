"""Test that a cached failure does not keep its tool call in memory.

These tests use the mock and real threads, because the replay replaces the worker pools.
"""

import gc
import threading
import weakref
from functools import partial

import pytest
from proxmoxer import ResourceException

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.transport.disk_probe import probe_smartctl_ends
from src.transport.reader import ClusterReader
from src.transport.workers import WorkerPool
from tests.support.process import wait_for

AGENT_QUERY = "agent/network-get-interfaces"


@pytest.fixture
def count_readers(monkeypatch):
    """Provide a function that counts the readers that are alive once all requests have ended."""
    readers = weakref.WeakSet()
    initialise = ClusterReader.__init__
    other_threads = set(threading.enumerate())

    def initialise_and_record(reader, *args):
        initialise(reader, *args)
        readers.add(reader)

    def count_readers():
        wait_for(lambda: other_threads.issuperset(threading.enumerate()))
        gc.collect()
        return len(readers)

    monkeypatch.setattr(ClusterReader, "__init__", initialise_and_record)
    monkeypatch.setattr("src.transport.api.WorkerPool", partial(WorkerPool, idle_timeout=0))
    return count_readers


@pytest.fixture
def fail(proxmox, monkeypatch):
    """Provide a function that makes paths fail, and returns the list of the failed requests.

    An exception in `proxmox.responses` would keep its traceback, so each request gets a new one.
    """
    proxmox.add_node("pve1")
    proxmox.add_machine(100, "pve1")
    proxmox.add_machine(101, "pve1")

    def fail(path_end, build_error):
        failed_paths = []
        respond = proxmox._respond

        def respond_or_fail(method, path):
            if path.endswith(path_end):
                failed_paths.append(path)
                raise build_error()
            return respond(method, path)

        monkeypatch.setattr(proxmox, "_respond", respond_or_fail)
        return failed_paths

    return fail


def build_server_error(message=""):
    return ResourceException(500, "Internal Server Error", message)


def test_guest_agents_that_are_not_running_keep_no_call_alive(count_readers, fail):
    failed_paths = fail(AGENT_QUERY, lambda: build_server_error("QEMU guest agent is not running"))
    client = ProxmoxClient()
    client.get_all_machines(name="100")
    client.get_all_machines(details=True)
    client.get_all_machines(details=True)
    assert len(failed_paths) == 2  # one for each VM, and then they came from the cache
    assert count_readers() == 0


def test_a_request_that_fails_again_on_its_retry_keeps_no_call_alive(count_readers, fail):
    failed_paths = fail("pve1/qemu", build_server_error)
    client = ProxmoxClient()
    client.get_overview()
    assert len(failed_paths) >= 2
    assert count_readers() == 0


def test_a_failure_that_reaches_the_caller_keeps_no_call_alive(count_readers, fail):
    fail("pve1/storage", build_server_error)
    client = ProxmoxClient()
    with pytest.raises(ProxmoxError, match="Proxmox gave no reason"):
        client.get_storage_status("pve1")
    assert count_readers() == 0


def test_an_unexpected_exception_keeps_its_traceback_but_no_call(count_readers, fail, caplog):
    fail(AGENT_QUERY, ZeroDivisionError)
    client = ProxmoxClient()
    client.get_all_machines(name="100")
    assert "in respond_or_fail" in caplog.text
    assert count_readers() == 0


@pytest.mark.parametrize("status", [403, 500])
def test_a_failure_that_the_probe_of_the_disks_handles_keeps_no_traceback(status):
    error_in_gate = ProxmoxError("The query failed", status=status)

    def get(path):
        if "disks/smart" in path:
            raise error_in_gate
        return [{"devpath": "/dev/sda"}]

    assert probe_smartctl_ends("pve1", get) is (status == 500)
    assert error_in_gate.__traceback__ is None
