"""Test what the lists say about the scrubs of ZFS pools."""

import pytest

from tests.support.overrides import set_response, set_row, set_storage, set_vm_disks
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.shared_pools import replay_pools
from tests.support.transcripts import run_scenario

SINCE = "since Thu Dec 17 18:56:48 2026"
FIGURES = "951M / 951M scanned, 38.0M / 951M issued at 38.0M/s 0B repaired, 4.00% done"
RUNNING_SCRUB = f"scrub in progress {SINCE} {FIGURES}"


def test_list_storage_tells_a_scrub_from_a_resilver(monkeypatch):
    answer = replay_state(monkeypatch, "zfs/full-by-data", 1)
    resilver, _, scrub = list_section(answer, "ZFS scrubs")
    assert "A resilver is no scrub" in resilver
    assert scrub == (
        'ZFS pool "tank" on pve: "scrub repaired 0B in 00:00:01 with 0 errors on Sun Dec 27 '
        '12:12:26 2026".'
    )
    assert scrub in answer.data["notes"]


def test_without_a_scan_the_last_scrub_is_unknown(monkeypatch):
    (line,) = list_section(replay_state(monkeypatch, "zfs/healthy", 1), "ZFS scrubs")
    assert line.endswith("so the last scrub is unknown.")


def test_of_many_pools_only_those_with_the_oldest_scrubs_are_listed(ask):
    overrides = []
    days = ["Sun Dec 13", "Sun Dec  6", "Sun Nov 29", "Sun Nov  8", "Sun Oct 11", "Sun Sep 13"]
    for number, day in enumerate(days):
        scan = f"scrub repaired 0B in 00:00:01 with 0 errors on {day} 00:24:02 2026"
        overrides += [
            set_row("/nodes/pve1/disks/zfs", "name", f"p{number}", health="ONLINE"),
            set_response(f"/nodes/pve1/disks/zfs/p{number}", {"scan": scan}),
        ]
    *listed, rest = list_section(ask(*overrides, tool="list_storage"), "ZFS scrubs")
    assert [line.split('"')[1] for line in listed] == ["p5", "p4", "p3", "p2"]
    assert rest.startswith("Not listed: 2 more pools, with a scrub on Sun Dec 6 00:24:02 2026 or")


def test_a_running_scrub_says_how_far_it_is(ask):
    start = "scrub in progress since Thu Dec 17 18:56:48 2026"
    figures = "951M / 951M scanned, 38.0M / 951M issued at 38.0M/s 0B repaired, 4.00% done"
    answer = ask(
        set_row("/nodes/pve1/disks/zfs", "name", "tank", health="ONLINE"),
        set_response("/nodes/pve1/disks/zfs/tank", {"scan": f"{start} {figures}, 00:00:24 to go"}),
        tool="list_storage",
    )
    assert f'ZFS pool "tank" on pve1: "{start}". The scan is 4.00% done.' in answer.data["notes"]


def set_scans(*pools, scan=RUNNING_SCRUB, node="pve"):
    for pool in pools:
        yield set_row(f"/nodes/{node}/disks/zfs", "name", pool, health="ONLINE")
        yield set_response(f"/nodes/{node}/disks/zfs/{pool}", {"scan": scan})


def list_scans(answer, section):
    return [line for line in list_section(answer, section) if line.startswith("ZFS pool")]


@pytest.mark.parametrize("kind", ["scrub", "resilver"])
def test_a_running_scan_is_an_observation_and_no_problem(monkeypatch, kind):
    start = f"{kind} in progress {SINCE}"
    answer = replay_pools(monkeypatch, *set_scans("tank", scan=f"{start} {FIGURES}"))
    line = f'ZFS pool "tank" on pve: "{start}". The scan is 4.00% done.'
    assert list_scans(answer, "Observations") == [line]
    assert line in answer.data["observations"]
    healthy = replay_pools(monkeypatch)
    assert answer.data["attention"] == healthy.data["attention"]
    assert answer.data["good_news"] == healthy.data["good_news"]


@pytest.mark.parametrize(
    ("guest", "pool", "count"),
    [("101", "tank", 1), ("202", "media", 1), ("100", "rpool", 1), ("101", "rpool", 0)],
    ids=["disk", "bind mount", "disk in a directory", "another pool"],
)
def test_a_lookup_has_the_scans_of_the_guests_pools_without_a_wait(monkeypatch, guest, pool, count):
    state = *set_scans(pool), set_vm_disks("qemu/100", "local", node="pve")
    answer = replay_pools(monkeypatch, *state, name=guest)
    assert not answer.data["machines"][0].get("waits_for_disk")
    assert len(list_scans(answer, "Load")) == count
    assert sum("4.00% done" in note for note in answer.data["notes"]) == count


@pytest.mark.parametrize("call", [{}, {"name": "101"}])
def test_a_paused_scrub_is_no_load(monkeypatch, call):
    scan = f"scrub paused {SINCE} scrub started on Thu Dec 17 18:50:00 2026 {FIGURES}"
    assert "scrub" not in replay_pools(monkeypatch, *set_scans("tank", scan=scan), **call).text


def test_the_line_is_limited_after_the_guests_pools_are_selected(monkeypatch):
    state = list(set_scans("a", "b", "c", "media", "rpool", "tank"))
    (line,) = list_scans(replay_pools(monkeypatch, *state), "Observations")
    assert "tank" not in line
    assert line.endswith("A scan is also running on 2 more pools.")
    (line,) = list_scans(replay_pools(monkeypatch, *state, name="101"), "Load")
    assert line == f'ZFS pool "tank" on pve: "scrub in progress {SINCE}". The scan is 4.00% done.'


@pytest.mark.parametrize("guest", ["101", "102"], ids=["running", "stopped"])
def test_a_scan_costs_a_lookup_no_request(monkeypatch, guest):
    disk = set_response("/nodes/pve/qemu/102/config", {"scsi0": "tank:vm-102-disk-0,size=1G"})

    def list_paths(*scans):
        call = build_recorded_call(
            "zfs/healthy", -1, disk, *scans, tool="list_machines", name=guest
        )
        return set(run_scenario(call, monkeypatch)[1].source_by_path)

    assert list_paths(*set_scans("tank")) == list_paths()


def test_a_stopped_guest_in_the_list_does_not_hide_the_scan_of_a_running_one(monkeypatch):
    answer = replay_pools(monkeypatch, *set_scans("tank"), name="101 102")
    assert [row["status"] for row in answer.data["machines"]] == ["running", "stopped"]
    assert len(list_scans(answer, "Load")) == 1


def test_a_guest_does_not_get_the_scan_of_another_nodes_pool_with_the_same_name(ask):
    answer = ask(
        set_row("/storage", "storage", "local", type="zfspool", pool="tank"),
        set_storage("local", node="pve1", type="zfspool"),
        *set_scans("tank", node="pve1"),
        *set_scans("tank", node="pve2"),
        set_vm_disks("qemu/300", "shared-lvm", node="pve2"),
        tool="list_machines",
        name="100 300",
    )
    assert list_scans(answer, "Load") == [
        f'ZFS pool "tank" on pve1: "scrub in progress {SINCE}". The scan is 4.00% done.'
    ]


def test_a_nodes_list_has_the_scan_of_a_pool_that_no_guest_uses(monkeypatch):
    (line,) = list_scans(replay_pools(monkeypatch, *set_scans("spare"), node="pve"), "Load")
    assert line.startswith('ZFS pool "spare" on pve: "scrub in progress')
