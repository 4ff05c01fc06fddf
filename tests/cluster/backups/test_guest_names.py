"""Test how the guests of an offline node get their names."""

from itertools import pairwise

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.outcomes import Outcome
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import replay_state
from tests.support.scenarios import NOW, healthy_recording, healthy_scenario
from tests.support.stopped_vm import remove_tasks
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

WITHOUT_JOB = "/cluster/backup-info/not-backed-up"
NIGHTLY = "/cluster/backup/backup-nightly/included_volumes"
UNNAMED = set_resource("qemu/401", name=None)
OFFLINE = PVE3_OFFLINE, set_resource("node/pve3", status="offline"), UNNAMED
NAMES = set_response(NIGHTLY, {"children": [{"id": 401, "type": "qemu", "name": "vault"}]})


def is_name_request(path):
    return path.endswith(("/included_volumes", WITHOUT_JOB))


def list_name_requests(monkeypatch, *overrides):
    cluster = ChangingCluster(healthy_recording(*overrides))
    cluster.start(monkeypatch)
    new_client().get_all_machines()
    return [exchange for exchange in cluster.exchanges if is_name_request(exchange.path)]


@pytest.mark.parametrize(
    "call",
    [
        {},
        {"tool": "list_machines"},
        {"tool": "list_machines", "name": "unifi"},
        {"tool": "start_machine", "vm_id": 203, "node": "pve2", "expect": Outcome.ERROR},
    ],
    ids=str,
)
def test_a_backup_job_has_the_name(monkeypatch, call):
    unnamed = set_resource("lxc/203", name=None)
    text = replay_state(monkeypatch, "failover/quorum-lost", 0, unnamed, **call).text
    assert "CT 203 (unifi)" in text
    assert "name unknown" not in text


def test_a_guest_without_a_job_has_its_name_too(monkeypatch):
    names = set_response(WITHOUT_JOB, [{"vmid": 101, "type": "qemu", "name": "mail"}])
    answer = replay_state(monkeypatch, "two-nodes/qdevice-back-node-still-off", 0, names)
    assert "Affected machines: VM 101 (mail)." in answer.text


@pytest.mark.parametrize(
    ("job", "path"),
    [({"enabled": 0}, NIGHTLY), ({"exclude": "401"}, WITHOUT_JOB), ({"node": "pve1"}, WITHOUT_JOB)],
    ids=str,
)
def test_only_the_source_that_has_the_guest_is_asked(monkeypatch, job, path):
    nightly = set_row("/cluster/backup", "id", "backup-nightly", **job)
    other = add_backup_job(NOW - HOUR, id="other", vmid="100")
    (request,) = list_name_requests(monkeypatch, *OFFLINE, nightly, other)
    assert request.path == path


def test_a_second_job_is_not_asked_for_a_known_name(monkeypatch):
    other = add_backup_job(NOW - HOUR, id="other", vmid="401")
    assert len(list_name_requests(monkeypatch, *OFFLINE, NAMES, other)) == 1


def test_nothing_is_asked_for_a_grey_node(monkeypatch):
    grey = set_row("/nodes", "node", "pve3", status="unknown")
    no_list = set_response("/nodes/pve3/qemu", None, 596)
    assert not list_name_requests(monkeypatch, grey, no_list, UNNAMED)


def test_a_power_action_on_an_online_node_asks_for_no_names(monkeypatch):
    scenario = healthy_scenario("", "start_machine", *OFFLINE, vm_id=100, node="pve1")
    answer, replay = run_scenario(scenario, monkeypatch)
    assert not answer.is_error
    assert not any(map(is_name_request, replay.source_by_path))


@pytest.mark.parametrize(("seconds", "count"), [(1, 3), (60, 1)])
def test_requests_are_sent_in_turn_and_for_three_seconds(monkeypatch, seconds, count):
    state = [*OFFLINE, set_response("/cluster/backup", [])]
    for number in range(30):
        state.append(add_backup_job(NOW - HOUR, id=f"job{number}", vmid="401"))
        state.append(delay_response(f"/cluster/backup/job{number}/included_volumes", seconds))
    requests = list_name_requests(monkeypatch, *state)
    assert len(requests) == count
    assert all(first.answered <= second.sent for first, second in pairwise(requests))


@pytest.mark.parametrize("path", ["/cluster/backup", NIGHTLY])
@pytest.mark.parametrize("is_slow", [False, True])
def test_a_failure_keeps_the_name_unknown_and_adds_nothing(ask, path, is_slow):
    fault = delay_response(path, 60) if is_slow else set_response(path, None, 403)
    answer = ask(*OFFLINE, NAMES, fault, tool="list_machines")
    assert "VM 401 (name unknown)" in answer.text
    assert answer.data["notes"] == ask(*OFFLINE, tool="list_machines").data["notes"]


@pytest.mark.parametrize("key", ["name", "tag", "pool"])
def test_only_the_name_filter_may_miss_an_unnamed_guest(ask, key):
    text = ask(*OFFLINE, tool="list_machines", **{key: "vault"}).text
    assert ("Machine 401 might also match" in text) is (key == "name")


@pytest.mark.parametrize(("record_start", "is_reported"), [(-HOUR, False), (-9 * DAY, True)])
def test_a_name_does_not_revive_a_failure_from_before_the_nodes_tasks(
    ask, record_start, is_reported
):
    history = (
        *remove_tasks("pve1", "pve3"),
        add_backup_task(NOW - 5 * DAY, 401, name="vault", _401="no space"),
        add_task_at(-4 * DAY, "qmigrate", 401),
        add_task_at(record_start, "aptupdate", node="pve3"),
    )
    answer = ask(*OFFLINE, NAMES, *history, tool="list_machines", name="vault")
    assert answer.data["total"] == 1
    assert ("WARNING: Backup of VM 401 (vault)" in answer.text) is is_reported


def test_a_job_that_was_cached_before_the_outage_is_read_again(monkeypatch):
    cluster = ChangingCluster(healthy_recording())
    cluster.start(monkeypatch)
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(600)
    cluster.change_to(healthy_recording(*OFFLINE, NAMES))
    assert "vault" in [machine.name for machine in client.get_all_machines()]


def test_the_job_with_the_most_unnamed_guests_is_asked_first(monkeypatch):
    small = set_row("/cluster/backup", "id", "backup-nightly", vmid="401")
    large = add_backup_job(NOW - HOUR, id="large", all=1)
    second = set_resource("qemu/400", name=None)
    requests = list_name_requests(monkeypatch, *OFFLINE, second, small, large)
    assert requests[0].path == "/cluster/backup/large/included_volumes"
