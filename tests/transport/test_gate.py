"""Test that a dead mount or disk cannot make the server use up the workers that logins need."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from tests.support.changing_cluster import new_client
from tests.support.dead_mount import CALLS, DROPPED, TIMEOUT, DeadMountHost
from tests.support.faults import delay_response
from tests.support.overrides import set_response, set_storage
from tests.support.patience.lifted_timeouts import STOPPED_CLOCK
from tests.support.replay import ENVIRON

STORAGES = "/nodes/pve/storage"
NO_DIRECTORY = set_storage("usb", type="lvm")


@pytest.fixture
def start_host(monkeypatch):
    def start_host(*overrides):
        host = DeadMountHost(*overrides)
        host.start(monkeypatch)
        return host

    return start_host


def is_read_live(client):
    return all(storage.active for storage in client.get_all_storage().storages)


def warns_of_hang(client):
    return any("may be hanging" in line for line in client.get_overview().attention)


@pytest.mark.parametrize(
    "response",
    [TIMEOUT, {"status": 200, "hangs": True}, DROPPED],
    ids=["596", "timeout", "dropped"],
)
def test_an_outage_costs_one_worker_and_the_server_recovers(start_host, response):
    host = start_host()
    client = new_client()
    host.fail(response=response)
    for pause in (0, 12, 200):
        for call in CALLS:
            call(client)
            host.clock.sleep(pause)
    for call in CALLS:
        call(new_client())
    assert host.hung == [STORAGES]
    assert warns_of_hang(client)

    host.recover()
    host.clock.sleep(10)
    assert is_read_live(client)
    assert not warns_of_hang(client)


def test_simultaneous_calls_cost_one_worker(start_host):
    host = start_host()
    client = new_client()
    host.fail("/storage($|[?])")
    for future in [host.clock.submit(call, client) for call in CALLS]:
        future.result()
    assert host.hung == [STORAGES]


@pytest.mark.parametrize("drops_connection", [False, True])
def test_real_threads_send_one_list_and_do_not_retry_it(
    sample_cluster, configured, drops_connection, monkeypatch
):
    monkeypatch.setattr("src.transport.reader.time", STOPPED_CLOCK)  # so no new round is seen
    monkeypatch.setattr("src.transport.gate.time", STOPPED_CLOCK)
    hung = []

    async def hang(request):
        hung.append(request.path_qs)
        await asyncio.sleep(0.2)
        if drops_connection:
            request.transport.abort()
        return web.Response(status=596, reason="Connection timed out")

    sample_cluster.raw["/nodes/pve1/storage"] = hang
    client = ProxmoxClient()
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda call: call(client), CALLS[:4]))
    client.get_all_storage()
    assert len(hung) == 1


@pytest.mark.parametrize(
    ("kind", "seconds"), [("dir", 45), ("dir", 305), ("dir", 900), ("cephfs", 45)]
)
def test_a_new_server_does_not_touch_the_storage_on_which_pvestatd_hangs(start_host, kind, seconds):
    host = start_host(set_storage("usb", type=kind))
    host.fail()
    host.clock.sleep(seconds)
    for call in CALLS:
        call(new_client())
    with pytest.raises(ProxmoxError, match="The request was not sent"):
        new_client().get_storage_status("pve")
    assert host.hung == []
    # The storages for guest disks are still read until the report has expired.
    assert bool(host.requests_to(STORAGES)) is (seconds < 300)
    assert warns_of_hang(new_client())


def test_another_url_gets_no_second_list(start_host):
    host = start_host()
    host.fail()
    urls = "https://pve1.example.com:8006,https://pve2.example.com:8006"
    client = ProxmoxClient(Settings.parse(ENVIRON | {"PROXMOX_URL": urls}))
    for url in urls.split(","):
        client.api.route.prefer(url)
        client.get_overview()
    assert host.hung == [STORAGES]


def test_the_report_of_a_restarted_pvestatd_is_no_recovery(start_host):
    host = start_host()
    client = new_client()
    host.fail()
    client.get_overview()
    host.clock.sleep(600)
    host.restart_pvestatd()
    assert not any("inactive" in line for line in client.get_overview().attention)
    assert warns_of_hang(new_client())
    assert host.hung == [STORAGES]


@pytest.mark.parametrize(("state", "seconds"), [("inactive", 100), ("failed", 900)])
def test_storages_are_read_live_while_pvestatd_is_stopped(start_host, state, seconds):
    host = start_host()
    client = new_client()
    client.get_overview()  # caches the services
    host.stop_pvestatd(state)
    host.clock.sleep(seconds)
    assert is_read_live(client)
    assert not warns_of_hang(client)


def test_stopping_pvestatd_does_not_allow_a_second_list(start_host):
    host = start_host()
    client = new_client()
    host.fail()
    client.get_all_storage()
    host.stop_pvestatd()
    host.clock.sleep(900)
    assert warns_of_hang(client)
    assert host.hung == [STORAGES]


@pytest.mark.parametrize("is_pvestatd_stopped", [False, True])
@pytest.mark.parametrize(
    "response",
    [
        DROPPED,
        {"status": 596, "reason": "Broken pipe"},
        {"status": 596, "reason": "Connection reset by peer"},
        {"status": 596, "reason": "Unexpected end-of-file"},  # from the sources of AnyEvent::HTTP
    ],
)
def test_a_dropped_connection_does_not_silence_a_healthy_node(
    start_host, response, is_pvestatd_stopped
):
    host = start_host()
    client = new_client()
    host.fail(response=response, stalls_pvestatd=False)
    assert not warns_of_hang(client)
    host.recover()
    if is_pvestatd_stopped:
        host.stop_pvestatd()
    host.clock.sleep(61 if is_pvestatd_stopped else 41)
    assert is_read_live(client)


def test_without_uptimes_only_a_node_that_stays_online_has_recovered(start_host):
    host = start_host()
    host.shows_uptime = False
    client = new_client()
    host.fail()
    for _ in range(5):
        client.get_all_storage()
        host.clock.sleep(90)
    assert host.hung == [STORAGES]
    host.recover()
    assert is_read_live(client)


def test_list_storage_waits_for_the_slow_list_of_the_overview(start_host):
    host = start_host(delay_response(STORAGES, 25))
    client = new_client()
    assert warns_of_hang(client)
    assert is_read_live(client)
    assert len(host.requests_to(STORAGES)) == 1


def test_a_disk_that_blocks_lvm_costs_one_worker(start_host):
    host = start_host(NO_DIRECTORY)
    client = new_client()
    host.fail("/storage($|[?])|/disks/l")
    for call in CALLS:
        call(client)
        host.clock.sleep(100)
    for call in CALLS:
        call(new_client())
    assert host.hung == ["/nodes/pve/disks/lvmthin"]

    host.recover()
    host.clock.sleep(10)
    assert not any("disk health" in line for line in client.get_overview().not_seen)


def test_a_hanging_pool_is_queried_once(start_host):
    host = start_host()
    client = new_client()
    host.fail("/disks/zfs")
    for call in CALLS:
        call(client)
        host.clock.sleep(100)
    assert host.hung == ["/nodes/pve/disks/zfs"]


def test_a_disk_query_that_hangs_without_pvestatd_is_tried_only_twice(start_host):
    host = start_host()
    client = new_client()
    host.fail("/disks/zfs", stalls_pvestatd=False)
    for _ in range(4):
        assert is_read_live(client)
        host.clock.sleep(700)
    assert len(host.hung) == 2
    assert "a disk query was unanswered twice" in " ".join(client.get_overview().not_seen)


def test_restarting_pvestatd_again_and_again_leaves_a_worker(start_host):
    host = start_host()
    client = new_client()
    host.fail()
    for _ in range(7):
        client.get_all_machines()  # its list is answered, but does not touch the dead mount
        client.get_overview()
        host.clock.sleep(70)
        host.restart_pvestatd()
    assert len(host.hung) == 2


def test_a_hang_is_noticed_behind_a_proxy_that_replaces_reason_phrases(start_host):
    host = start_host()
    host.is_behind_caddy = True
    client = new_client()
    host.fail()
    assert "may be hanging" in " ".join(client.get_all_storage().notes)
    for _ in range(4):
        host.clock.sleep(70)
        host.restart_pvestatd()
        client.get_all_storage()
    assert len(host.hung) == 2


def test_hanging_disk_queries_are_not_blamed_on_a_share(start_host):
    host = start_host()
    host.fail("/disks/")
    (problem,) = (line for line in new_client().get_overview().attention if "hanging" in line)
    assert problem.startswith("WARNING: Disk queries timed out on pve")
    assert not host.requests_to(STORAGES)


def test_a_disk_query_that_was_dropped_is_not_cached_as_a_hang(start_host):
    host = start_host()
    client = new_client()
    host.fail("/disks/list", {"status": 596, "reason": "Broken pipe"}, stalls_pvestatd=False)
    client.get_overview()
    host.recover()
    host.clock.sleep(60)
    assert "disk health" not in " ".join(client.get_overview().not_seen)


def test_an_error_response_between_two_hangs_keeps_them_apart(start_host):
    host = start_host(
        set_response("/nodes/pve/disks/zfs", None, 500, "zfsutils-linux not installed")
    )
    client = new_client()
    for _ in range(2):
        host.fail("/disks/zfs", stalls_pvestatd=False)
        client.get_all_storage()
        host.recover()
        host.clock.sleep(100)
        client.get_all_storage()
    assert len(host.requests_to("/nodes/pve/disks/zfs")) == 4


def test_no_command_is_advised_on_a_mount_that_may_be_dead(start_host):
    host = start_host(set_storage("usb", used=95, total=100))
    advice = " ".join(new_client().get_overview().attention)
    assert "Run du" in advice
    assert "Run pct start" in advice
    host.fail()
    host.clock.sleep(60)
    advice = " ".join(new_client().get_overview().attention)
    assert "Run du" not in advice
    assert "Run pct start" not in advice


def test_an_inactive_share_does_not_explain_hanging_disk_queries(start_host):
    start_host(NO_DIRECTORY, set_storage("smb", status="unknown")).fail("/disks/")
    problems = " ".join(new_client().get_overview().attention)
    assert "Disk queries timed out on pve" in problems
    assert "pvesm status" not in problems


def test_a_disk_query_that_was_given_up_is_sent_again_after_a_reboot(start_host):
    host = start_host()
    client = new_client()
    host.fail("/disks/zfs", stalls_pvestatd=False)
    for _ in range(2):
        client.get_all_storage()
        host.clock.sleep(100)
    host.recover()
    host.boot_time = host.clock.now
    host.clock.sleep(100)
    client.get_all_storage()
    assert len(host.requests_to("/nodes/pve/disks/zfs")) == 3


def test_nothing_is_retried_while_pvedaemon_has_no_free_worker(start_host):
    host = start_host()
    client = new_client()
    host.hung = ["another client's request"] * 3
    for _ in range(3):
        client.get_all_storage()
        host.clock.sleep(100)
    assert len(host.requests_to("/nodes/pve/disks/zfs")) == 1
    host.hung = []
    assert is_read_live(client)


def test_without_pvestatd_a_dropped_list_is_retried_only_once(start_host):
    host = start_host()
    client = new_client()
    host.stop_pvestatd()
    host.fail(response=DROPPED, stalls_pvestatd=False)
    for _ in range(3):
        client.get_all_storage()
        host.clock.sleep(100)
    assert len(host.hung) == 2
