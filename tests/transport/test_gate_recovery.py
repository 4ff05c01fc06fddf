"""Test both sides of the gate: a healthy node is read again, and a hang leaves a worker free."""

import os
import re
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from tests.support.changing_cluster import new_client
from tests.support.dead_mount import CALLS, DROPPED, LISTS_WITH_BACKUPS, TIMEOUT
from tests.support.faults import delay_response
from tests.support.faulty_host import (
    OVERLOAD,
    PATHS_BY_COMMAND,
    SILENCE,
    SLEEPING_DISKS,
    start_faulty_host,
)
from tests.support.overrides import set_response, set_storage
from tests.support.replay import ENVIRON
from tests.support.tasks import DAY

SEEDS = range(int(os.environ.get("GATE_SEEDS", "4")))
HARMLESS_FAULTS = {
    "sleeping disks": (SLEEPING_DISKS, TIMEOUT),
    "slow disk queries": ("/disks/", TIMEOUT),
    "overload": (OVERLOAD, TIMEOUT),
    "dropped link": (OVERLOAD, DROPPED),
    "silent link": (OVERLOAD, SILENCE),
}
AGE_OF_CACHED_DISKS = re.compile(
    r"Disks: the list from pve is \d min old, and a new one is available in \d min\."
)
with_and_without_lvm = pytest.mark.parametrize("has_lvm", [True, False], ids=["LVM", "only ZFS"])


@pytest.fixture
def start_host(monkeypatch):
    return partial(start_faulty_host, monkeypatch)


def call_daily(host, client, days):
    for _ in range(days):
        client.get_all_storage()
        host.clock.sleep(DAY)


def assert_like_new(client):
    old, new = client.get_all_storage(), new_client().get_all_storage()
    notes = [note for note in old.notes if not AGE_OF_CACHED_DISKS.fullmatch(note)]
    assert (notes, old.storages, old.disks) == (new.notes, new.storages, new.disks)
    assert old.disks


@with_and_without_lvm
@pytest.mark.parametrize("fault", HARMLESS_FAULTS)
def test_a_healthy_node_is_read_again_after_repeated_losses(start_host, fault, has_lvm):
    host, client = start_host(has_lvm=has_lvm)
    host.lose(*HARMLESS_FAULTS[fault])
    call_daily(host, client, 3)
    host.recover()
    assert_like_new(client)


def test_pvestatd_shows_that_lvm_works_again(start_host):
    host, client = start_host()
    host.lose(PATHS_BY_COMMAND["lvs"])
    call_daily(host, client, 2)
    host.recover()
    assert_like_new(client)


@pytest.mark.parametrize("command", PATHS_BY_COMMAND)
def test_a_response_between_two_timeouts_keeps_them_apart(start_host, command):
    host, client = start_host()
    for _ in range(2):
        host.hang(command)
        call_daily(host, client, 1)
        host.recover()
        assert_like_new(client)
        host.clock.sleep(DAY)


@pytest.mark.parametrize("response", [TIMEOUT, SILENCE], ids=["596", "timeout"])
@pytest.mark.parametrize("command", ["lvs", "zpool", "zpool status", "smartctl"])
def test_a_command_that_hangs_without_pvestatd_costs_two_workers(start_host, command, response):
    host, client = start_host(has_lvm=command != "lvs")
    host.hang(command, response)
    call_daily(host, client, 4)
    report = client.get_all_storage()
    assert len(host.hung) == 2
    assert all(storage.active for storage in report.storages)
    assert "may be hanging" not in " ".join(report.notes)
    assert "a disk query was unanswered twice" in " ".join(report.notes)


@pytest.mark.parametrize(
    ("status", "reason", "lists"), [(500, "", 3), (403, "Permission check failed", 2)]
)
def test_only_a_worker_can_show_that_smartctl_ends(start_host, status, reason, lists):
    path = "/nodes/pve/disks/smart?healthonly=0&disk=/dev/sda"
    host, client = start_host(set_response(path, None, status, reason))
    host.lose(SLEEPING_DISKS)
    call_daily(host, client, 3)
    assert sum(r.answered - r.sent > 29 for r in host.requests_to("/nodes/pve/disks/list")) == lists


def test_restarting_pvestatd_while_lvm_hangs_leaves_a_worker(start_host):
    host, client = start_host()
    host.hang("lvs")
    for _ in range(6):
        client.get_all_storage()
        host.clock.sleep(50)
        host.restart_pvestatd()
    assert len(host.hung) == 2


@pytest.mark.parametrize("probe", ["/nodes/pve/status", "/cluster/resources"])
def test_a_failed_probe_is_no_evidence(start_host, probe):
    host, client = start_host()
    host.hang("mount", DROPPED)
    client.get_all_storage()
    host.clock.sleep(100)
    if probe == "/cluster/resources":
        host.clock.sleep(600)
        host.restart_pvestatd()
    host.lose(probe, DROPPED)
    with pytest.raises(ProxmoxError, match="The request was not sent"):
        client.get_storage_status("pve")
    assert len(host.hung) == 1


def test_a_lost_storage_list_is_not_repeated_while_the_list_of_vms_is_lost_too(start_host):
    host, client = start_host()
    host.lose("/pve/(storage|qemu)$")
    for _ in range(2):
        with pytest.raises(ProxmoxError):
            client.get_storage_status("pve")
        host.clock.sleep(100)
    assert len(host.requests_to("/nodes/pve/storage")) == 1
    host.recover()
    assert client.get_storage_status("pve")


@pytest.mark.parametrize("is_reset", [True, False], ids=["reset", "timeout"])
def test_a_request_whose_tls_handshake_fails_is_not_lost(monkeypatch, is_reset):
    def reset_connection():
        with listener.accept()[0] as connection:
            connection.recv(1)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    monkeypatch.setattr("src.client.CONNECT_TIMEOUT", 300 if is_reset else 0.05)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as threads:
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        client = ProxmoxClient(Settings.parse(ENVIRON | {"PROXMOX_URL": url}))
        for _ in range(2):
            if is_reset:
                threads.submit(reset_connection)
            with pytest.raises(ProxmoxError, match="Cannot reach") as error:
                client.api.get("nodes/pve/storage")
            assert not error.value.lost
            assert ("systemctl status pveproxy pve-cluster" in error.value.advice) is not is_reset


@pytest.mark.parametrize("call", CALLS[:2], ids=["overview", "list_storage"])
def test_pools_are_read_before_sleeping_disks_while_the_storage_list_is_slow(start_host, call):
    delays = {"storage": 8, "disks/list": 20, "disks/zfs": 2}
    host, client = start_host(*(delay_response(f"/nodes/pve/{p}", s) for p, s in delays.items()))
    call(client)
    (pool,) = host.requests_to("/nodes/pve/disks/zfs/tank")
    (disks,) = host.requests_to("/nodes/pve/disks/list")
    assert pool.answered <= disks.sent < 3


def test_each_pool_gets_its_own_time(start_host):
    pools = (delay_response(f"/nodes/pve/disks/zfs/{name}", 3) for name in ("rpool", "tank"))
    _, client = start_host(*pools)
    assert "errors of ZFS pool" not in " ".join(client.get_overview().not_seen)


@pytest.mark.parametrize(
    ("command", "lost_paths"),
    [
        ("zpool", LISTS_WITH_BACKUPS),
        ("smartctl", LISTS_WITH_BACKUPS),
        ("zpool status", SLEEPING_DISKS),
        ("zpool status", "/disks/lvm"),
    ],
)
@pytest.mark.parametrize("response", [TIMEOUT, SILENCE], ids=["596", "timeout"])
def test_another_timeout_does_not_disguise_a_hang(start_host, command, lost_paths, response):
    host, client = start_host()
    host.hang(command, response)
    host.lose(lost_paths)
    call_daily(host, client, 4)
    assert 0 < len(host.hung) < 3


@pytest.mark.parametrize("first", ["/disks/list", "/disks/zfs/"])
def test_a_hang_of_zpool_that_begins_during_a_call_costs_two_workers(start_host, first):
    host, client = start_host()
    host.fail(first, stalls_pvestatd=False)
    call_daily(host, client, 1)
    host.hang("zpool")
    call_daily(host, client, 3)
    assert len(host.hung) == 2


def test_a_silent_link_and_restarts_of_pvestatd_allow_no_third_list(start_host):
    host, client = start_host(has_lvm=False)
    host.hang("mount", SILENCE)
    host.lose("/disks/lvm", SILENCE)
    for _ in range(4):
        client.get_all_storage()
        host.clock.sleep(40)
        host.restart_pvestatd()
    assert len(host.hung) == 2


def test_a_response_from_before_a_hang_is_no_evidence(start_host):
    host, client = start_host(delay_response("/nodes/pve/disks/zfs", 1))
    host.fail("/disks/list", stalls_pvestatd=False)
    host.clock.submit(client.api.get, "nodes/pve/disks/list")
    client.api.get("nodes/pve/disks/zfs")
    host.clock.sleep(DAY)
    host.hang("zpool")
    call_daily(host, client, 3)
    assert len(host.hung) == 2


def test_a_later_response_shows_that_a_lost_disk_list_does_not_hang_in_zpool(start_host):
    host, client = start_host()
    host.lose(SLEEPING_DISKS)
    call_daily(host, client, 1)
    client.api.get("nodes/pve/disks/zfs")
    host.lose("/disks/zfs")
    call_daily(host, client, 1)
    host.recover()
    assert_like_new(client)


def test_a_loss_from_days_ago_does_not_explain_a_hang(start_host):
    host, client = start_host(has_lvm=False)
    host.lose("/disks/lvm")
    call_daily(host, client, 2)
    host.hang("zpool")
    call_daily(host, client, 3)
    assert len(host.hung) == 2


def test_an_unavailable_lvm_storage_does_not_show_that_lvm_works(start_host):
    host, client = start_host(set_storage("local-lvm", status="unknown"))
    host.fail(PATHS_BY_COMMAND["lvs"], stalls_pvestatd=False)
    call_daily(host, client, 3)
    assert len(host.hung) == 2


def test_without_uptimes_a_dropped_list_is_retried_after_a_minute(start_host):
    host, client = start_host()
    host.shows_uptime = False
    host.lose(LISTS_WITH_BACKUPS, DROPPED)
    client.get_all_storage()
    host.recover()
    host.clock.sleep(61)
    assert_like_new(client)


def test_the_disks_are_not_probed_again_once_smartctl_has_hung_twice(start_host):
    host, client = start_host()
    host.hang("smartctl")
    call_daily(host, client, 2)
    host.exchanges.clear()
    client.get_all_storage()
    assert not host.requests_to("/nodes/pve/disks/list")


def has_timed_out_alone(host):
    """Whether one of lvs and zpool list timed out without the other, which looks like a hang."""
    slow = [r for r in host.exchanges if "/disks/" in r.path and r.answered - r.sent > 29]
    lone = [r.path for r in slow if sum(abs(other.sent - r.sent) < 29 for other in slow) == 1]
    lone += [request.path for request in slow if "/zfs/" in request.path]
    return any("/zfs" in path or ("/lvm" in path and not host.has_lvm) for path in lone)


@pytest.mark.parametrize("is_behind_caddy", [False, True], ids=["direct", "Caddy"])
@pytest.mark.parametrize("seed", SEEDS)
def test_days_of_faults_leave_a_worker_free_and_no_lasting_trace(start_host, seed, is_behind_caddy):
    random = Random(seed)
    host, client = start_host(has_lvm=bool(seed % 2), has_lvm_timeout=seed % 4 == 3)
    host.is_behind_caddy = is_behind_caddy
    for _ in range(5):
        host.exchanges.clear()
        command = random.choice([None] * 4 + list(PATHS_BY_COMMAND))
        response = random.choice([TIMEOUT, SILENCE])
        if command:
            host.hang(command, response)
        stalls_pvestatd = host.node_report != float("inf")
        is_shown_by_pvestatd = stalls_pvestatd or host.lvm_report != float("inf")
        restarts_pvestatd = stalls_pvestatd and response is TIMEOUT
        for _ in range(random.randint(2, 5)):
            # A second fault can disguise a hang if pvestatd does not show it; see gate.py.
            if not command or (is_shown_by_pvestatd and not restarts_pvestatd):
                host.lose(*random.choice([(None,), *HARMLESS_FAULTS.values()]))
            random.choice(CALLS)(client)
            assert len(host.hung) < 3
            host.clock.sleep(random.choice([1, 15, 70, 400, DAY]))
            if restarts_pvestatd:
                host.restart_pvestatd()
        leaves_no_evidence = len(host.hung) == 2 and not is_shown_by_pvestatd
        host.recover()
        host.clock.sleep(700)  # longer than list_storage caches a disk list
        report = client.get_all_storage()
        assert all(storage.active for storage in report.storages)
        if "unanswered twice" in " ".join(report.notes):
            assert leaves_no_evidence or has_timed_out_alone(host)
            host.boot_time = host.clock.now
            host.clock.sleep(700)
        assert_like_new(client)
        host.clock.sleep(random.choice([1, 100, DAY]))
