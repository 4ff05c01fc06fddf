"""Test the advice on repairing a ZFS pool, and what its finding says about a resilver.

The states change the real host in tests/recordings/zfs/healthy.json, which boots from "rpool".
"""

import re
from itertools import combinations_with_replacement

import pytest

from tests.support.overrides import set_row
from tests.support.periods import list_section, replay_state
from tests.support.zfs_layouts import POOLS, build_disk, build_vdev, set_details, set_layout

BOOT_AND_DATA_POOL = ("rpool", "tank")
FIND_CAUSE = (
    "Even if SMART passes, find the cause (disk, cable or power) before you clear the errors or "
    "reuse a disk."
)
NO_RESILVER = "No resilver is running."
RUNNING_RESILVER = "resilver in progress since Thu Dec 17 18:56:31 2026"
# From zpool_main.c, in the order in which check_status in libzfs_status.c chooses them
ACTION_BY_STATUS = {
    "resilvering": "Wait for the resilver to complete.",
    "suspended": "Make sure the affected devices are connected, then run 'zpool clear'.",
    "damaged": (
        "Restore the file in question if possible.  Otherwise restore the entire pool from backup."
    ),
    "faulted": "Replace the faulted device, or use 'zpool clear' to mark the device repaired.",
    "unavailable": "Replace the device using 'zpool replace'.",
    "errors": (
        "Determine if the device needs to be replaced, and clear the errors using 'zpool clear' or "
        "replace the device with 'zpool replace'."
    ),
    "offline": "Online the device using 'zpool online' or replace the device with 'zpool replace'.",
    "removed": "Online the device using zpool online' or replace the device with 'zpool replace'.",
}
# Each member's fields, and the status that it gives its pool
MEMBERS = {
    "healthy": ({"state": "ONLINE"}, None),
    "checksum errors": ({"state": "ONLINE", "cksum": 30}, "errors"),
    "degraded": ({"state": "DEGRADED"}, "errors"),
    "read errors": ({"state": "ONLINE", "read": 3}, "errors"),
    "offline": ({"state": "OFFLINE"}, "offline"),
    "offline with checksum errors": ({"state": "OFFLINE", "cksum": 30}, "errors"),
    "offline with write errors": ({"state": "OFFLINE", "write": 3}, "errors"),
    "faulted": ({"state": "FAULTED"}, "faulted"),
    "unavailable": ({"state": "UNAVAIL"}, "unavailable"),
    "removed": ({"state": "REMOVED"}, "removed"),
}
CLEAN_OFFLINE = {"offline", "offline with checksum errors"}
LOST = {"offline with write errors", "faulted", "unavailable", "removed"}
OUT_OF_USE = CLEAN_OFFLINE | LOST
PAIRS = list(combinations_with_replacement(MEMBERS, 2))[1:]  # the first pair is healthy


@pytest.fixture
def describe_pools(monkeypatch):
    """Provide a function that gives both pools one layout, and returns their two findings."""

    def describe_pools(vdev, status, health="DEGRADED", **details):
        overrides = []
        for pool in BOOT_AND_DATA_POOL:
            overrides += [
                set_layout(pool, vdev),
                set_row(POOLS, "name", pool, health=health),
                set_details(pool, action=ACTION_BY_STATUS[status], **details),
            ]
        answer = replay_state(monkeypatch, "zfs/healthy", -1, *overrides, tool="list_storage")
        problems = list_section(answer, "Problems")
        return [
            next(problem for problem in problems if f': ZFS pool "{pool}"' in problem)
            for pool in BOOT_AND_DATA_POOL
        ]

    return describe_pools


def build_mirror(*members):
    disks = [build_disk(f"D{n}") | MEMBERS[member][0] for n, member in enumerate(members)]
    return build_vdev("mirror-0", *disks)


@pytest.mark.parametrize(
    ("member", "is_reusable"),
    [
        ({"name": "15890748684265552875", "msg": "was /dev/sda1"}, True),
        ({"name": "/dev/nvme0n1p3"}, True),
        ({}, False),
    ],
    ids=["missing at the import", "lost later", "named by its ID"],
)
def test_a_lost_disk_is_not_identified_by_a_name_that_can_change(
    describe_pools, member, is_reusable
):
    mirror = build_vdev("mirror-0", "ONLINE", build_disk("D1", "FAULTED") | member)
    for problem in describe_pools(mirror, "unavailable"):
        assert ("identify a disk by its serial number" in problem) is is_reusable


def choose_status(pair):
    statuses = [MEMBERS[member][1] for member in pair]
    return next(status for status in ACTION_BY_STATUS if status in statuses)


def remove_quotation(problem):
    return re.sub(r'ZFS says: "[^"]*"', "", problem)


@pytest.mark.parametrize("pair", [pair for pair in PAIRS if set(pair) - OUT_OF_USE], ids=str)
def test_each_pair_of_states_in_a_working_mirror_gets_safe_advice(describe_pools, pair):
    status = choose_status(pair)
    is_degraded = OUT_OF_USE.intersection(pair) or "degraded" in pair
    boot, data = describe_pools(
        build_mirror(*pair), status, "DEGRADED" if is_degraded else "ONLINE"
    )
    has_failure = bool({*LOST, "read errors"}.intersection(pair))
    # Checksum errors on both disks get the hint on a shared cause instead.
    has_two_suspects = pair in (("checksum errors", "degraded"), ("degraded", "degraded"))
    for problem in (boot, data):
        advice = remove_quotation(problem)
        assert (FIND_CAUSE in advice) is (has_failure or has_two_suspects)
        assert (NO_RESILVER in advice) is bool(OUT_OF_USE.intersection(pair))
        if CLEAN_OFFLINE.intersection(pair):  # it is the second of the pair
            assert (
                f"{NO_RESILVER} If /dev/disk/by-id/ata-Example_SSD_D1-part3 is healthy, bring it "
                "back with zpool online."
            ) in problem
            assert problem.index("zpool online") == problem.index("zpool")
        else:
            assert "zpool online" not in advice
    is_clear_enough = pair in (("healthy", "checksum errors"), ("healthy", "degraded"))
    assert ("is enough" in boot) is ("zpool clear" in remove_quotation(boot)) is is_clear_enough
    assert "Changing a failed bootable device" in boot
    assert "zpool replace" not in boot
    assert ACTION_BY_STATUS[status] in data
    assert not re.search("enough|zpool clear", remove_quotation(data))


@pytest.mark.parametrize("pair", [pair for pair in PAIRS if set(pair) <= OUT_OF_USE], ids=str)
def test_a_mirror_without_a_working_disk_needs_zpool_clear(describe_pools, pair):
    for problem in describe_pools(build_mirror(*pair), "suspended", "SUSPENDED"):
        assert ACTION_BY_STATUS["suspended"] in problem
        assert not re.search("zpool|enough|find the cause|resilver", remove_quotation(problem))


@pytest.mark.parametrize("health", ["UNAVAIL", "FAULTED"])
def test_a_failed_pool_gets_no_advice_on_single_disks(describe_pools, health):
    for problem in describe_pools(build_mirror("offline", "faulted"), "suspended", health):
        assert not re.search("zpool|find the cause", remove_quotation(problem))


def test_an_offline_disk_comes_back_before_the_damaged_files_are_listed(describe_pools):
    mirror = build_mirror("read errors", "offline")
    for problem in describe_pools(mirror, "damaged", errors="3 data errors, use '-v' for a list"):
        assert re.search("zpool online.*zpool status -v.*find the cause", problem)


def test_zpool_clear_is_not_enough_for_damaged_files(describe_pools):
    mirror = build_mirror("checksum errors", "healthy")
    boot, _ = describe_pools(mirror, "damaged", errors="3 data errors, use '-v' for a list")
    assert "zpool clear" not in boot


def test_only_the_offline_disks_without_errors_are_brought_back(describe_pools):
    mirror = build_mirror("offline", "offline", "offline with write errors", "healthy")
    for problem in describe_pools(mirror, "errors"):
        assert re.search(r"If \S+D0-part3, \S+D1-part3 are healthy, bring them back", problem)
        assert FIND_CAUSE in problem


def test_a_boot_pool_without_a_mirror_needs_only_a_backup(describe_pools):
    boot, data = describe_pools(build_disk("BAD") | {"read": 3}, "errors", "ONLINE")
    assert boot.endswith("Back up the pool's data, and check the disk's SMART values.")
    assert FIND_CAUSE not in boot
    assert FIND_CAUSE in data


def test_a_failed_log_or_cache_device_gets_only_the_advice_of_zfs(monkeypatch):
    answer = replay_state(monkeypatch, "zfs/log-and-cache-failed", -1, tool="list_storage")
    (problem,) = list_section(answer, "Problems")
    assert problem.endswith('restore the entire pool from backup."')


@pytest.mark.parametrize(
    ("scan", "message"),
    [
        (RUNNING_RESILVER, "(resilvering)"),
        (RUNNING_RESILVER, ""),
        ("resilver (mirror-1) in progress since Thu Dec 17 18:56:31 2026", ""),
        (None, "(resilvering)"),
    ],
    ids=["marked", "not marked yet", "sequential", "only marked"],
)
@pytest.mark.parametrize("state", ["OFFLINE", "FAULTED"])
def test_a_pool_that_is_resilvering_is_left_alone(describe_pools, scan, message, state):
    raidz = build_vdev("raidz1-0", "ONLINE", state, build_disk("NEW") | {"msg": message})
    boot, data = describe_pools(raidz, "resilvering", scan=scan)
    assert "Remove no other disk during the resilver" in boot
    for problem in (boot, data):
        assert "No redundancy is left" in problem
        assert NO_RESILVER not in problem
        assert not re.search("zpool online|find the cause", problem)


@pytest.mark.parametrize(
    "scan",
    [
        "scrub in progress since Thu Dec 17 18:56:48 2026",
        "resilvered 18K in 00:00:00 with 0 errors on Thu Dec 17 18:54:52 2026",
    ],
)
def test_a_scrub_or_a_finished_resilver_is_no_running_resilver(describe_pools, scan):
    for problem in describe_pools(build_mirror("healthy", "faulted"), "faulted", scan=scan):
        assert f"the pool is lost. {NO_RESILVER}" in problem


UNRELATED_STATUSES = {  # the first sentence of each status and action in zpool_main.c
    "host ID": (
        "Mismatch between pool hostid and system hostid on imported pool.",
        "Export this pool on all systems on which it is imported.",
    ),
    "features": (
        "Some supported and requested features are not enabled on the pool.",
        "Enable all features using 'zpool upgrade'.",
    ),
    "block size": (
        "One or more devices are configured to use a non-native block size.",
        (
            "Replace affected devices with devices that support the configured block size, or "
            "migrate data to a properly configured pool."
        ),
    ),
    "errata": ("Errata #1 detected.", "To correct the issue run 'zpool scrub'."),
    "compatibility": (
        (
            "This pool has a compatibility list specified, but it could not be read/parsed at this "
            "time."
        ),
        (
            "Check the value of the 'compatibility' property against the appropriate file in "
            "/etc/zfs/compatibility.d or /usr/share/zfs/compatibility.d."
        ),
    ),
}


def describe_faulted_pool(monkeypatch, status, action):
    state = (
        set_layout("tank", build_mirror("healthy", "faulted")),
        set_details("tank", status=status, action=action),
    )
    answer = replay_state(monkeypatch, "zfs/healthy", -1, *state, tool="list_storage")
    (problem,) = list_section(answer, "Problems")
    return problem


@pytest.mark.parametrize("subject", UNRELATED_STATUSES)
def test_zfs_is_not_quoted_on_another_subject_than_the_fault(monkeypatch, subject):
    problem = describe_faulted_pool(monkeypatch, *UNRELATED_STATUSES[subject])
    assert problem.endswith(f"{NO_RESILVER} {FIND_CAUSE}")


def test_zfs_is_quoted_on_a_disks_fault(monkeypatch):
    status = "One or more devices are faulted in response to persistent errors."
    action = ACTION_BY_STATUS["faulted"]
    problem = describe_faulted_pool(monkeypatch, status, action)
    assert problem.endswith(f'ZFS says: "{status} {action}" {FIND_CAUSE}')


def test_a_suspended_pool_has_a_next_step_without_the_quotation(monkeypatch):
    status, action = UNRELATED_STATUSES["host ID"]
    state = (
        set_layout("tank", build_mirror("faulted", "faulted")),
        set_row(POOLS, "name", "tank", health="SUSPENDED"),
        set_details("tank", status=status, action=action),
    )
    answer = replay_state(monkeypatch, "zfs/healthy", -1, *state, tool="list_storage")
    assert "Run zpool status on pve to see the devices." in answer.text
    assert "Export" not in answer.text
