"""Test the problems that outlast an outage: each one, after an earlier call, against each request.

To cover another problem, add it to PROBLEMS.
"""

import os
import re
from random import Random

import pytest

from src.diagnostics.rules.nodes.nodes import SERVICES
from src.transport.reader import ClusterReader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import REPLICATION_JOBS
from tests.support.overrides import set_response, use_health_recording
from tests.support.scenarios import healthy_recording
from tests.support.tasks import DAY, HOUR

SAMPLE_SIZE = int(os.environ.get("HANG_CASES", "2"))  # for each problem, besides its own requests
POOLS = "/nodes/pve1/disks/zfs"
POOL = f"{POOLS}/tank"
DISKS = "/nodes/pve1/disks/list"
HANG = {"status": 200, "hangs": True}
PROXY_TIMEOUT = {"status": 504, "reason": "Gateway Timeout"}
NOT_FORWARDED = {"status": 595, "reason": "Connection refused"}


def set_pool(state="ONLINE", errors="No known data errors", alloc=10):
    second = "ONLINE" if state == "ONLINE" else "FAULTED"
    disks = [
        {"name": name, "leaf": 1, "state": disk_state}
        for name, disk_state in (("/dev/sda", "ONLINE"), ("/dev/sdb", second))
    ]
    mirror = {"name": "mirror-0", "state": state, "children": disks}
    tree = {"name": "tank", "state": state, "children": [mirror]}
    return (
        set_response(POOLS, [{"name": "tank", "health": state, "size": 100, "alloc": alloc}]),
        set_response(POOL, {"name": "tank", "state": state, "errors": errors, "children": [tree]}),
    )


FAILING_DISK = {"devpath": "/dev/sdx", "health": "FAILED!", "serial": "S1"}
WORN_DISK = FAILING_DISK | {"health": "PASSED", "type": "ssd", "wearout": 3}
THIN_POOL = {"lv": "data", "vg": "pve", "lv_size": 100, "metadata_size": 100, "metadata_used": 95}
PROBLEMS = {  # how the finding begins, a part of the paths that show the problem, and the state
    "a degraded pool": ('CRITICAL: ZFS pool "tank"', "/zfs", set_pool("DEGRADED")),
    "damaged files": ('CRITICAL: ZFS pool "tank"', "/zfs", set_pool(errors="3 data errors")),
    "a full pool": ('WARNING: ZFS pool "tank"', "/zfs", set_pool(alloc=95)),
    "a failing disk": (
        "WARNING: Disk /dev/sdx",
        "/disks/list",
        [set_response(DISKS, [FAILING_DISK])],
    ),
    "a worn disk": (
        "WARNING: Disk /dev/sdx",
        "/disks/list",
        [set_response(DISKS, [WORN_DISK])],
    ),
    "a thin pool": (
        "WARNING: The metadata",
        "/lvmthin",
        [set_response("/nodes/pve1/disks/lvmthin", [THIN_POOL])],
    ),
    "a service": (
        "WARNING: Service",
        "/services",
        [use_health_recording("services", "pvestatd fails")],
    ),
    "replication": (
        "WARNING: 3 replication jobs",
        "/replication",
        [REPLICATION_JOBS, use_health_recording("replication", "failing")],
    ),
}


class Server:
    """One client, whose calls are so far apart that no cached response is current."""

    def __init__(self, patch, *overrides):
        self.cluster = ChangingCluster(healthy_recording(*overrides))
        self.cluster.start(patch)
        self.client = new_client()

    def call(self, hanging=""):
        self.cluster.clock.sleep(7 * HOUR)
        if hanging:
            self.cluster.before[hanging] = HANG
        return self.client.get_overview()


def has_finding(overview, beginning):
    return any(line.startswith(beginning) for line in overview.attention)


@pytest.mark.parametrize("name", PROBLEMS)
def test_a_known_problem_outlasts_any_request_that_hangs(monkeypatch, name):
    beginning, own_path, state = PROBLEMS[name]
    with monkeypatch.context() as patch:
        server = Server(patch, *state)
        assert has_finding(server.call(), beginning)
    paths = [p for p in server.cluster.source_by_path if p != "/nodes"]  # that one ends the call
    paths = [p for p in paths if not p.startswith(("/nodes/pve2", "/nodes/pve3"))]
    own = [path for path in paths if own_path in path]
    for path in dict.fromkeys(own + Random(name).sample(paths, min(SAMPLE_SIZE, len(paths)))):
        with monkeypatch.context() as patch:
            server = Server(patch, *state)
            server.call()
            assert has_finding(server.call(hanging=path), beginning), path


@pytest.mark.parametrize(
    "outage", [(HANG, PROXY_TIMEOUT, NOT_FORWARDED), (NOT_FORWARDED, PROXY_TIMEOUT, HANG)]
)
@pytest.mark.parametrize("name", PROBLEMS)
def test_a_known_problem_outlasts_an_outage_that_changes_its_form(monkeypatch, name, outage):
    beginning, own_path, state = PROBLEMS[name]
    server = Server(monkeypatch, *state)
    server.call()
    paths = [p for p in server.cluster.source_by_path if p.startswith("/nodes/") and own_path in p]
    for age, fault in zip(("7 h", "14 h", "21 h"), outage, strict=True):
        server.cluster.before |= dict.fromkeys(paths, fault)
        overview = server.call()
        assert has_finding(overview, beginning), fault
        assert f"any figures shown are {age} old" in " ".join(overview.not_seen), fault


def test_a_request_that_was_not_forwarded_is_no_timeout(monkeypatch):
    server = Server(monkeypatch, *PROBLEMS["a service"][2])
    server.call()
    server.cluster.before["/nodes/pve1/services"] = NOT_FORWARDED
    reader = ClusterReader(server.client.api)
    assert reader.fetch_list(SERVICES, "pve1")
    (gap,) = reader.gaps
    assert gap.reason == "the node is unreachable; any figures shown are old"
    assert (gap.timed_out, reader.timeouts) == (False, {})


def test_a_stopped_pvedaemon_hides_no_known_problem_and_is_no_hang(monkeypatch):
    names = "a degraded pool", "a worn disk", "a thin pool", "a service", "replication"
    server = Server(monkeypatch, *(override for name in names for override in PROBLEMS[name][2]))
    server.call()
    served = "/nodes/pve1/disks/", "/nodes/pve1/services", "/nodes/pve1/repl", "/nodes/pve1/lxc"
    paths = [path for path in server.cluster.source_by_path if path.startswith(served)]
    server.cluster.before |= dict.fromkeys(paths, NOT_FORWARDED)
    overview = server.call()
    assert [name for name in names if not has_finding(overview, PROBLEMS[name][0])] == []
    assert "no response in time" not in " ".join(overview.not_seen)
    assert not re.search(r"\bhang", " ".join(overview.attention + overview.not_seen))


def test_the_age_of_a_failed_query_is_not_given_for_the_reading_that_stands_in(monkeypatch):
    server = Server(monkeypatch, *PROBLEMS["a worn disk"][2])
    server.call()
    server.cluster.clock.sleep(3 * DAY)
    server.call(hanging=DISKS)
    server.cluster.clock.sleep(2 * HOUR)
    overview = server.client.get_overview()
    (gap,) = (line for line in overview.not_seen if "disk health" in line.partition(":")[0])
    assert gap.endswith("any figures shown are 3 days old")
    assert "2 h old" not in " ".join(overview.attention + overview.not_seen)


@pytest.mark.parametrize(
    ("path", "subject"), [(POOLS, "ZFS pools"), (POOL, "errors of ZFS pool tank")]
)
def test_a_pools_old_state_is_called_old_for_as_long_as_it_stands_in(monkeypatch, path, subject):
    server = Server(monkeypatch, *set_pool("DEGRADED"))
    server.call()
    for age in ("7 h", "14 h"):
        overview = server.call(hanging=path)
        assert has_finding(overview, 'CRITICAL: ZFS pool "tank"')
        (gap,) = (line for line in overview.not_seen if subject in line)
        assert gap.endswith(f"any figures shown are {age} old")


@pytest.mark.parametrize(
    ("path", "was_seen_repaired"), [(POOL, False), (POOL, True), (POOLS, True)]
)
def test_a_repaired_pool_does_not_return(monkeypatch, path, was_seen_repaired):
    server = Server(monkeypatch, *set_pool("DEGRADED"))
    server.call()
    server.cluster.change_to(healthy_recording(*set_pool()))
    if was_seen_repaired:
        server.call()
    overview = server.call(hanging=path)
    assert "tank" not in " ".join(overview.attention + overview.good_news)


def test_an_old_list_of_pools_does_not_pass_for_the_nodes_probe(monkeypatch):
    server = Server(monkeypatch, *set_pool("DEGRADED"))
    server.call()
    server.cluster.before["/nodes/pve1/lxc"]["hangs"] = True
    overview = server.call(hanging=POOLS)
    assert has_finding(overview, "CRITICAL: Node pve1 is")
    assert has_finding(overview, 'CRITICAL: ZFS pool "tank"')


@pytest.mark.parametrize(("hours", "gaps"), [(0.9, 0), (5, 1)])
def test_the_overview_gives_the_age_of_an_old_reading_of_the_disks(monkeypatch, hours, gaps):
    disks = set_response("/nodes/pve1/disks/list", [FAILING_DISK | {"health": "PASSED"}])
    server = Server(monkeypatch, disks)
    server.call()
    server.cluster.clock.sleep(hours * HOUR)
    line = (
        "current disk health on pve1: the last reading is 5 h old, and list_storage reads it anew"
    )
    assert [gap for gap in server.client.get_overview().not_seen if "disk health" in gap] == [
        line
    ] * gaps
    assert len(server.cluster.requests_to("/nodes/pve1/disks/list")) == 1
    assert "reading" not in " ".join(server.client.get_all_storage().notes)


def test_damaged_files_stay_critical_while_the_pool_gets_worse(monkeypatch):
    server = Server(monkeypatch, *set_pool(errors="3 data errors"))
    server.call()
    server.cluster.change_to(healthy_recording(*set_pool("DEGRADED")))
    finding = 'CRITICAL: ZFS pool "tank" on pve1 is DEGRADED: "3 data errors"'
    assert has_finding(server.call(hanging=POOL), finding)


def test_a_new_failure_is_not_blamed_on_the_disk_of_a_repaired_one(monkeypatch):
    server = Server(monkeypatch, *set_pool("DEGRADED"))
    server.call()
    for state in ("ONLINE", "DEGRADED"):
        server.cluster.change_to(healthy_recording(*set_pool(state)))
        assert "/dev/sdb" not in " ".join(server.call(hanging=POOL).attention)


def test_a_pools_old_errors_do_not_get_the_age_of_a_newer_list(monkeypatch):
    server = Server(monkeypatch, *PROBLEMS["damaged files"][2])
    server.call()
    server.cluster.clock.sleep(3 * DAY)
    server.cluster.before[POOL] = NOT_FORWARDED
    server.call()
    server.cluster.before[POOLS] = NOT_FORWARDED
    overview = server.call()
    assert has_finding(overview, 'CRITICAL: ZFS pool "tank"')
    (gap,) = (line for line in overview.not_seen if "ZFS pools" in line)
    assert gap.endswith("any figures shown are 3 days old")
