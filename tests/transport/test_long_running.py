"""Test that a server that has been running for a long time answers like a fresh one."""

import math
from dataclasses import asdict
from operator import methodcaller
from random import Random

import pytest

from tests.support.backup_nights import add_running_backup
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import (
    ensure_response,
    set_resource,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.replay import load_recording
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import DAY, HOUR, add_backup_task

MINUTE = 60
# The longest cache lifetimes, plus a margin. Only immutable responses are cached for longer.
TASK_CACHE_TTL = 15
HEALTH_CACHE_TTL = 6 * HOUR + MINUTE

REPORT_CALLS = {
    "infrastructure": methodcaller("get_overview"),
    "all machines": methodcaller("get_all_machines"),
    "one machine": methodcaller("get_all_machines", name="101"),
    "one node": methodcaller("get_all_machines", node="pve1"),
    "storage": methodcaller("get_all_storage"),
}
DISK_LIST_PATH = "/nodes/pve1/disks/list"
DISK = {"devpath": "/dev/sdx", "serial": "SSD1", "type": "ssd", "used": "LVM"}
FULL_METADATA = {"vg": "pve", "metadata_used": 99, "metadata_size": 100}
NO_SPACE = "no space left on device"


class LongRunningServer:
    """Simulate a long-running server with one ProxmoxClient that keeps its cache."""

    def __init__(self, monkeypatch, *overrides):
        self.cluster = ChangingCluster(healthy_recording(*overrides))
        self.cluster.start(monkeypatch)
        self.clock = self.cluster.clock
        self.client = new_client()

    def change_to(self, *overrides):
        """Reset the cluster to the healthy recording, with these overrides applied."""
        self.cluster.change_to(healthy_recording(*overrides))

    def fetch_all_reports(self):
        for call in REPORT_CALLS.values():
            call(self.client)

    def assert_answers_like_a_fresh_server(self, pause=0):
        """Assert that this client returns the same reports as a new client with an empty cache."""
        fresh_client = new_client()
        for name, call in REPORT_CALLS.items():
            self.clock.now = start = math.ceil(self.clock.now)
            expected = asdict(call(fresh_client))
            self.clock.now = start
            assert asdict(call(self.client)) == expected, name
            self.clock.sleep(pause)

    def has_finding_containing(self, text):
        """Return whether a finding of list_infrastructure contains the text."""
        return any(text in finding for finding in self.client.get_overview().attention)


def set_disk_health(smart_status, seconds=0):
    """Give pve1 one disk with this SMART status, and make GET disks/list take `seconds`."""

    def override(recorded):
        disks = [DISK | {"health": smart_status}]
        ensure_response(recorded, DISK_LIST_PATH).update(data=disks, seconds=seconds)

    return override


def power_off_pve3(seconds_ago):
    """Use the responses that a real cluster gave `seconds_ago` seconds after pve3 lost power."""

    def override(recorded):
        for response in load_recording("9.2/node-dies")["after"]:
            if response["t"] <= seconds_ago:
                recorded["before"][response["path"]] = response

    return override


def make_pve2_hang(recorded):
    for path in ("qemu", "lxc", "storage", "disks/list", "disks/zfs", "services"):
        ensure_response(recorded, f"/nodes/pve2/{path}").update(hangs=True)


def make_replication_fail(recorded):
    use_health_recording("replication", "the same")(recorded)
    use_health_recording("replication", "failing")(recorded)


PROBLEMS = {
    "failing disk": set_disk_health("FAILED!"),
    "degraded pool": use_health_recording("zfs", "one disk of the mirror is offline"),
    "full thin pool": set_row("/nodes/pve1/disks/lvmthin", "lv", "data", **FULL_METADATA),
    "failed service": use_health_recording("services", "pvestatd fails"),
    "failed replication": make_replication_fail,
    "expired certificate": use_health_recording("certificates", "pveproxy-ssl.pem"),
    "expiring user": set_row("/access/users?full=1", "userid", "mcp@pve", expire=NOW + 200 * HOUR),
    "Ceph down": set_response("/cluster/ceph/status", None, 500, "got timeout"),
    "frozen VM": set_resource("qemu/100", status="io-error"),
}
PENDING_UPDATES = use_health_recording(
    "updates", "updates wait"
)  # cached as long as a healthy state
OUTAGES = {
    "node just died": power_off_pve3(seconds_ago=5),
    "node offline": power_off_pve3(seconds_ago=320),
    "daemon hangs": make_pve2_hang,
}


@pytest.mark.parametrize("error", [NO_SPACE, None], ids=["fails", "succeeds"])
def test_a_finished_backup_is_no_longer_reported_as_running(monkeypatch, error):
    began = NOW - 110
    server = LongRunningServer(monkeypatch, add_running_backup(began, 100))
    server.fetch_all_reports()

    server.change_to(add_backup_task(began, 100, 101, _101=error))
    server.clock.sleep(TASK_CACHE_TTL)

    assert server.has_finding_containing(NO_SPACE) == bool(error)
    server.assert_answers_like_a_fresh_server()


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_problem_is_reported_only_while_it_exists(monkeypatch, name):
    server = LongRunningServer(monkeypatch)
    assert not server.client.get_overview().attention

    server.change_to(PROBLEMS[name])
    server.clock.sleep(HEALTH_CACHE_TTL)
    assert server.client.get_overview().attention

    server.change_to()
    server.clock.sleep(11 * MINUTE)  # a problem is checked again sooner than a healthy state
    assert not server.client.get_overview().attention


def test_no_report_shows_a_problem_after_it_is_repaired(monkeypatch):
    server = LongRunningServer(monkeypatch, *PROBLEMS.values(), PENDING_UPDATES)
    server.fetch_all_reports()

    server.change_to()
    server.clock.sleep(HEALTH_CACHE_TTL)

    server.assert_answers_like_a_fresh_server()


@pytest.mark.parametrize("name", OUTAGES)
def test_all_reports_stay_current_during_and_after_a_node_outage(monkeypatch, name):
    server = LongRunningServer(monkeypatch)
    server.fetch_all_reports()

    server.change_to(OUTAGES[name])
    server.clock.sleep(HEALTH_CACHE_TTL)
    server.assert_answers_like_a_fresh_server(pause=2 * MINUTE)  # for the queue at the gate
    assert server.client.get_overview().attention

    server.change_to()
    server.clock.sleep(HEALTH_CACHE_TTL)
    server.assert_answers_like_a_fresh_server()
    assert not server.client.get_overview().attention


def test_a_failing_disk_is_reported_on_every_call_although_the_disk_list_is_slow(monkeypatch):
    server = LongRunningServer(monkeypatch, set_disk_health("FAILED!", seconds=8))
    server.client.get_overview()  # does not wait for the disks

    for minute in range(1, 26, 3):
        server.clock.now = minute * MINUTE
        assert server.has_finding_containing(DISK["devpath"]), f"after {minute} minutes"
    assert len(server.cluster.requests_to(DISK_LIST_PATH)) <= 3  # each request wakes the disks

    server.change_to(set_disk_health("PASSED", seconds=8))
    server.clock.sleep(11 * MINUTE)
    assert server.has_finding_containing(DISK["devpath"])  # the newer response has not arrived yet
    server.clock.sleep(MINUTE)
    assert not server.has_finding_containing(DISK["devpath"])


@pytest.mark.parametrize("seed", range(4))
def test_random_cluster_changes_leave_no_stale_data_in_the_cache(monkeypatch, seed):
    random = Random(seed)
    server = LongRunningServer(monkeypatch)
    faults = [*PROBLEMS.values(), *OUTAGES.values(), PENDING_UPDATES]
    finished_backups = []

    def call_some_lists(*overrides):
        server.change_to(*finished_backups, *overrides)
        for call in random.sample([*REPORT_CALLS.values()], 2):
            call(server.client)
            server.clock.sleep(random.choice([0, 5, MINUTE, HOUR]))

    for _ in range(3):
        began = int(server.clock.time()) - 2 * MINUTE
        call_some_lists(*random.sample(faults, 3), add_running_backup(began, 100))
        finished_backups.append(
            add_backup_task(began, 100, 101, _101=random.choice([NO_SPACE, None]))
        )
        call_some_lists(*random.sample(faults, 3))

    # Calls in between must not extend the lifetime of what they read from the cache.
    server.change_to(*finished_backups, *random.sample(faults, 2))
    for _ in range(2):
        random.choice([*REPORT_CALLS.values()])(server.client)
        server.clock.sleep(HEALTH_CACHE_TTL / 2)
    server.assert_answers_like_a_fresh_server()


def test_a_failing_disk_is_still_reported_after_its_cache_entry_has_expired(monkeypatch):
    server = LongRunningServer(monkeypatch, set_disk_health("FAILED!", seconds=8))
    server.client.get_overview()  # does not wait for the disks
    server.clock.sleep(DAY)
    assert server.has_finding_containing(DISK["devpath"])


def test_cache_entries_expire_while_the_computer_sleeps(monkeypatch):
    server = LongRunningServer(monkeypatch, set_disk_health("PASSED"))
    assert not server.has_finding_containing(DISK["devpath"])
    server.change_to(set_disk_health("FAILED!"))
    server.clock.started += DAY  # the wall clock advances, but the monotonic clock does not
    assert server.has_finding_containing(DISK["devpath"])


def test_a_guest_list_that_was_empty_is_requested_again(monkeypatch):
    def remove_containers_of_pve1(recorded):
        resources = ensure_response(recorded, "/cluster/resources")["data"]
        resources[:] = [r for r in resources if (r["type"], r.get("node")) != ("lxc", "pve1")]
        ensure_response(recorded, "/nodes/pve1/lxc")["data"] = []

    server = LongRunningServer(monkeypatch, remove_containers_of_pve1)
    server.client.get_all_machines()
    server.client.get_all_machines()
    assert len(server.cluster.requests_to("/nodes/pve1/lxc")) == 2
