"""Test the warning on packages that are not completely installed."""

import pytest

from tests.support.apt_runs import NEWER_CLUSTER, add_run
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import set_response, set_row, use_health_recording
from tests.support.periods import list_section
from tests.support.replay import Replay, record_requests
from tests.support.scenarios import healthy_recording

VERSIONS_PATH = "/nodes/pve1/apt/versions"
STATUS_PATH = "/nodes/pve1/status"
REBOOT_ADVICE = {"tool": "list_machines", "node": "pve1"}
WARNING = (
    "WARNING: Not completely installed on pve1: {}. Do not reboot the node until its upgrade has "
    "finished and dpkg --audit there lists no incomplete package. If no upgrade is running, run "
    "dpkg --configure -a, and then apt dist-upgrade --fix-broken. Answer n if it would remove "
    "proxmox-ve, ceph, zfsutils-linux or anything that you are unsure of."
)


def set_package(name, state="Installed", **fields):
    fields = {"CurrentState": state, "OldVersion": "1", "Version": "1"} | fields
    return set_row(VERSIONS_PATH, "Package", name, **fields)


MANAGER = set_package("pve-manager", ManagerVersion="9.2.11/1")
UNPACKED = set_package("qemu-server", "UnPacked")


@pytest.mark.parametrize(
    "state", ["UnPacked", "HalfConfigured", "HalfInstalled", "TriggersAwaited", "TriggersPending"]
)
@pytest.mark.parametrize("arguments", [{}, REBOOT_ADVICE], ids=str)
def test_an_incomplete_package_gets_a_warning(ask, arguments, state):
    answer = ask(MANAGER, set_package("qemu-server", state), **arguments)
    assert list_section(answer, "Problems") == [WARNING.format("qemu-server")]
    assert WARNING.format("qemu-server") in answer.data.get("attention", answer.data["notes"])


def test_its_node_gets_no_good_news_on_updates(ask):
    assert "show no updates on pve2, pve3 (" in ask(MANAGER, UNPACKED).text


def test_a_real_unpacked_package_is_found(ask):
    answer = ask(use_health_recording("updates", "healthy"))
    assert list_section(answer, "Problems") == [WARNING.format("zfsutils-linux")]


@pytest.mark.parametrize(("running", "has_updates"), [("9.2.11/1", True), ("9.2.10/1", False)])
def test_an_incomplete_manager_is_reported_whatever_its_version(ask, running, has_updates):
    manager = set_package("pve-manager", "HalfConfigured", ManagerVersion=running)
    text = ask(manager, set_package("corosync", Version="2")).text
    assert WARNING.format("pve-manager") in text
    assert ("Updates are available on pve1: corosync." in text) is has_updates


@pytest.mark.parametrize("state", ["ConfigFiles", "NotInstalled"])
@pytest.mark.parametrize("arguments", [{}, REBOOT_ADVICE], ids=str)
def test_a_removed_package_is_no_problem(ask, arguments, state):
    assert "WARNING" not in ask(MANAGER, set_package("ifupdown", state), **arguments).text


@pytest.mark.parametrize(
    "arguments", [{"name": "100"}, {"node": "pve2"}, {"node": "pve1", "status": "stopped"}], ids=str
)
def test_other_lists_do_not_read_the_nodes_packages(ask, monkeypatch, arguments):
    urls = record_requests(monkeypatch)
    assert "WARNING" not in ask(MANAGER, UNPACKED, tool="list_machines", **arguments).text
    assert not [url for url in urls if VERSIONS_PATH in url]


@pytest.mark.parametrize("seconds", [0.1, 3, 9], ids=["fast", "slow", "after its timeout"])
def test_the_warning_ends_with_the_repair(monkeypatch, seconds):
    update = set_package("corosync", Version="2")  # a slow response with only this one is reused
    delay = delay_response(VERSIONS_PATH, seconds)
    cluster = ChangingCluster(healthy_recording(MANAGER, update, UNPACKED, delay))
    cluster.start(monkeypatch)
    client = new_client()
    assert (WARNING.format("qemu-server") in client.get_overview().attention) is (seconds < 8)
    cluster.change_to(healthy_recording(MANAGER))
    cluster.clock.sleep(5)
    assert not client.get_overview().attention


def test_the_advice_on_a_reboot_does_not_trust_an_earlier_response(monkeypatch):
    cluster = ChangingCluster(healthy_recording(MANAGER))
    cluster.start(monkeypatch)
    client = new_client()
    assert not client.get_overview().attention
    cluster.change_to(healthy_recording(MANAGER, UNPACKED))
    assert WARNING.format("qemu-server") in client.get_all_machines(node="pve1").notes


@pytest.mark.parametrize(
    "fault",
    [delay_response(VERSIONS_PATH, 60), set_response(VERSIONS_PATH, None, 500, "got timeout")],
    ids=["late", "failed"],
)
def test_a_missing_response_is_a_gap_beside_the_whole_advice(ask, fault):
    answer = ask(fault, **REBOOT_ADVICE)
    assert list_section(answer, "Not checked")[0].startswith("incomplete packages on pve1: ")
    assert list_section(answer, "If") == list_section(ask(**REBOOT_ADVICE), "If")


def block_requests_behind_the_packages(monkeypatch):
    """Serve all requests with one pveproxy worker, which is busy while it lists the packages."""
    send, busy_times = Replay.send, []

    def send_in_turn(replay, request, **options):
        for start, end in busy_times:
            if start <= replay.clock.now < end:
                replay.clock.now = end
        start = replay.clock.now
        response = send(replay, request, **options)
        if VERSIONS_PATH in request.url:
            busy_times.append((start, replay.clock.now))
        return response

    monkeypatch.setattr(Replay, "send", send_in_turn)


def test_a_slow_list_of_packages_costs_no_other_details(ask, monkeypatch):
    expected = ask(MANAGER, UNPACKED, **REBOOT_ADVICE).data
    block_requests_behind_the_packages(monkeypatch)
    answer = ask(MANAGER, UNPACKED, delay_response(VERSIONS_PATH, 4), **REBOOT_ADVICE).data
    assert answer["notes"] == expected["notes"]
    assert answer["machines"] == expected["machines"]


def test_a_call_that_a_dead_storage_has_delayed_still_reports_the_upgrade(ask):
    upgrade = NEWER_CLUSTER, MANAGER, UNPACKED, add_run(600, "qemu-server", status="failed")
    delays = delay_response("/nodes/pve1/storage", 60), delay_response(VERSIONS_PATH, 7)
    text = ask(*upgrade, *delays, **REBOOT_ADVICE).text
    assert "no response in time" in text
    assert WARNING.format("qemu-server") in text
    assert "and failed. Its plan included qemu-server" in text


def test_an_error_in_the_nodes_status_does_not_hide_the_warning(ask):
    answer = ask(MANAGER, UNPACKED, set_response(STATUS_PATH, None, 500), **REBOOT_ADVICE)
    assert WARNING.format("qemu-server") in answer.data["notes"]


@pytest.mark.parametrize(
    "fault",
    [delay_response(STATUS_PATH, 60), set_response(STATUS_PATH, None, 595, "No route to host")],
    ids=["hung", "unreachable"],
)
def test_a_node_that_does_not_respond_is_not_asked_for_its_packages(ask, monkeypatch, fault):
    urls = record_requests(monkeypatch)
    answer = ask(fault, **REBOOT_ADVICE)
    assert "incomplete packages" in list_section(answer, "Not checked")[0]
    assert not [url for url in urls if VERSIONS_PATH in url]


def test_an_offline_node_is_not_asked_for_its_packages(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    ask(set_row("/nodes", "node", "pve1", status="offline"), **REBOOT_ADVICE)
    assert not [url for url in urls if VERSIONS_PATH in url]
