"""Test what list_storage says about the scrubs of ZFS pools."""

from tests.support.overrides import set_response, set_row
from tests.support.periods import list_section, replay_state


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
