"""Test what a storage's RRD data adds: a change of disk, nightly growth, and a thin pool's advice.

The states change the figures of the real host in tests/recordings/default-host.
"""

from functools import partial

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_response, set_row, set_storage
from tests.support.periods import build_recorded_call
from tests.support.storage_series import (
    GIB,
    STATE,
    STEPS,
    count_nights,
    find_storage,
    list_space_problems,
    replay_host,
    set_history,
)
from tests.support.tasks import DAY, HOUR

ROOT_SIZE, ROOT_RESERVE, USB_SIZE = 94, 4.6, 1843  # GiB


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_host, monkeypatch)


def set_root_disk(used_at, step=STEPS[0]):
    used = int(used_at(0) * GIB)
    return [
        set_row("/nodes", "node", "pve", disk=used, maxdisk=ROOT_SIZE * GIB),
        *set_history("local", lambda age: (ROOT_SIZE, used_at(age)), step, ROOT_RESERVE),
    ]


def unmount_usb(used_at, since, step=STEPS[0], former=(USB_SIZE, 900)):
    def figures_at(age):
        return former if age > since else (ROOT_SIZE, used_at(age))

    return [*set_root_disk(used_at, step), *set_history("usb", figures_at, step, ROOT_RESERVE)]


def grow_at(*ages, by=33, to=82.7):
    return lambda age: to - by * sum(age > growth_age for growth_age in ages)


TWO_NIGHTS = grow_at(8 * HOUR, 32 * HOUR)


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("minutes", [0, 10, 20])
@pytest.mark.parametrize(
    ("former", "size"),
    [((USB_SIZE, 900), "1.8 TiB"), ((USB_SIZE, 21), "1.8 TiB"), ((29, 3), "29.0 GiB")],
)
def test_a_storage_that_lost_its_disk_has_its_former_size(replay, former, size, minutes, step):
    overrides = unmount_usb(lambda _: 20, 2 * DAY + 60 * minutes, step, former)
    (problem,) = list_space_problems(replay(*overrides))
    assert problem.startswith('WARNING: Storage "usb" now reports the size and usage of the root')
    assert f"It was on a disk of {size} until about Fri " in problem


@pytest.mark.parametrize(
    "override",
    [
        unmount_usb(lambda _: 20, 8 * DAY)[-2],
        unmount_usb(lambda _: 20, DAY, former=(40, 20))[-2],
        set_response("/nodes/pve/storage/usb/rrddata?timeframe=week", None, 500, "got timeout"),
    ],
    ids=["always there", "the root disk was enlarged", "no RRD data"],
)
def test_without_a_change_of_disk_a_storage_on_the_root_disk_gets_a_notice(replay, override):
    (problem,) = list_space_problems(replay(*unmount_usb(lambda _: 20, 8 * DAY), override))
    assert problem.startswith('NOTICE: Storage "usb" now reports the size and usage of the root')
    assert "It was on" not in problem


def test_a_root_disk_that_was_enlarged_and_cleaned_up_is_no_other_disk(replay):
    def figures_at(age):
        return (40, 36) if age > DAY else (ROOT_SIZE, 20)

    histories = *set_history("local", figures_at), *set_history("usb", figures_at)
    (problem,) = list_space_problems(replay(*set_root_disk(lambda _: 20), *histories))
    assert problem.startswith("NOTICE")


@pytest.mark.parametrize(("since", "severity"), [(3 * DAY, "WARNING"), (8 * DAY, "NOTICE")])
def test_a_root_pool_that_fills_up_neither_shows_nor_hides_a_lost_disk(replay, since, severity):
    def figures_at(age, used):
        return used + (200 if age > DAY else 50), used

    overrides = (
        set_row("/nodes", "node", "pve", disk=3 * GIB, maxdisk=53 * GIB),
        *set_history("local", lambda age: figures_at(age, 120)),
        *set_history("usb", lambda age: (USB_SIZE, 900) if age > since else figures_at(age, 3)),
    )
    (problem,) = list_space_problems(replay(*overrides))
    assert problem.startswith(severity)
    assert ("1.8 TiB" in problem) is (severity == "WARNING")


@pytest.mark.parametrize(
    ("since", "trend"), [(10 * HOUR, "unknown"), (3 * DAY, "growing")], ids=["today", "days ago"]
)
def test_the_trend_begins_after_a_change_of_disk(replay, since, trend):
    answer = replay(*unmount_usb(lambda age: 60 - 2 * age / DAY, since), tool="list_storage")
    assert find_storage(answer, "usb")["usage_trend"] == trend


def test_the_trend_ignores_a_former_disk_with_a_similar_usage(replay):
    answer = replay(*unmount_usb(lambda _: 60, 2 * DAY, former=(USB_SIZE, 65)), tool="list_storage")
    assert find_storage(answer, "usb")["usage_trend"] == "steady"


@pytest.mark.parametrize("minutes", range(0, 30, 5))
def test_the_trend_ignores_a_row_that_averages_both_disks(replay, minutes):
    overrides = unmount_usb(lambda _: 60, 2 * DAY + 60 * minutes, former=(130, 80))
    assert find_storage(replay(*overrides, tool="list_storage"), "usb")["usage_trend"] == "steady"


def test_a_new_disk_that_was_fuller_is_no_growth(replay):
    history = set_history("usb", lambda age: (500, 100) if age > DAY else (USB_SIZE, 1000))
    assert find_storage(replay(*history, tool="list_storage"), "usb")["usage_trend"] != "irregular"


@pytest.mark.parametrize(
    ("storage_type", "figures_at"),
    [
        ("nfs", lambda age: (400 if age > 5 * HOUR else 100, 60 - 2 * age / DAY)),
        ("lvmthin", lambda age: (70 if age > 5 * HOUR else 100, 60 - 2 * age / DAY)),
        (
            "zfspool",
            lambda age: (200, 40) if 2 * HOUR < age < 5 * HOUR else (100, 60 - 2 * age / DAY),
        ),
    ],
    ids=[
        "a share on a pool that filled up",
        "an enlarged pool",
        "a ZFS pool",
    ],
)
def test_a_changing_size_alone_keeps_the_forecast(replay, storage_type, figures_at):
    overrides = *set_history("usb", figures_at), set_storage("usb", type=storage_type)
    assert find_storage(replay(*overrides, tool="list_storage"), "usb")["full_in_days"] in (19, 20)


def test_a_directory_on_zfs_keeps_its_history_while_its_size_shrinks(replay):
    history = set_history("usb", lambda age: (100 + 20 * age / DAY, 60 - 2 * age / DAY))
    assert find_storage(replay(*history, tool="list_storage"), "usb")["full_in_days"] == 1


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("minutes", [0, 50, 100, 150])
def test_a_disk_that_was_unmounted_for_two_hours_keeps_its_history(replay, minutes, step):
    def figures_at(age):
        if 0 <= age - 2 * DAY - 60 * minutes < 2 * HOUR:
            return ROOT_SIZE, 20
        return USB_SIZE, USB_SIZE * (0.86 - 0.04 * count_nights(age))

    overrides = *set_root_disk(lambda _: 20, step), *set_history("usb", figures_at, step)
    (problem,) = list_space_problems(replay(*overrides))
    assert problem.startswith('WARNING: Storage "usb" on pve is 86% full. Its usage grew')
    assert "will be full in" in problem
    assert "in about 3 days" in problem


def enlarge_and_fill(age):
    used = 1120 - 40 * count_nights(age)
    return (1000, used - 150) if age > 2 * DAY else (1300, used)


def share_a_filling_pool(age):
    used = 400 - 45 * count_nights(age)
    return used + 100 + 145 * count_nights(age), used


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize(
    ("figures_at", "when"), [(enlarge_and_fill, "in about"), (share_a_filling_pool, "within a day")]
)
def test_a_jump_in_size_with_more_data_keeps_the_warning(replay, figures_at, when, step):
    (problem,) = list_space_problems(replay(*set_history("usb", figures_at, step)))
    assert problem.startswith('WARNING: Storage "usb"')
    assert f"will be full {when}" in problem


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("new", [(1300, 700), (3000, 2000)], ids=["emptier", "much larger"])
def test_a_replaced_disk_starts_anew(replay, new, step):
    def figures_at(age):
        return (1000, 990 - 40 * count_nights(age)) if age > 2 * DAY else new

    answer = replay(*set_history("usb", figures_at, step), tool="list_storage")
    assert find_storage(answer, "usb")["usage_trend"] == "steady"


def mount_usb(is_mounted_at, step):
    def figures_at(age):
        return (USB_SIZE, 900) if is_mounted_at(age) else (ROOT_SIZE, 20)

    return *set_root_disk(lambda _: 20, step), *set_history("usb", figures_at, step)


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("hours", [1, 12, 23])
def test_a_disk_that_a_hook_script_mounts_each_night_is_not_lost(replay, hours, step):
    overrides = mount_usb(lambda age: (age - hours * HOUR) % DAY < HOUR / 3, step)
    (problem,) = list_space_problems(replay(*overrides))
    assert problem.startswith('NOTICE: Storage "usb" now reports the size and usage of the root')


@pytest.mark.parametrize("step", STEPS)
def test_nightly_mounts_that_have_stopped_get_a_warning_without_a_size(replay, step):
    overrides = mount_usb(lambda age: age > 2 * DAY and age % DAY < HOUR / 3, step)
    (problem,) = list_space_problems(replay(*overrides))
    assert problem.startswith("WARNING")
    assert "It was on another disk until about Fri " in problem


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("days", [5, 6.3])
def test_a_disk_that_is_lost_for_the_second_time_gets_the_warning(replay, step, days):
    overrides = mount_usb(lambda age: age > days * DAY or 8 * HOUR < age < 22 * HOUR, step)
    (problem,) = list_space_problems(replay(*overrides))
    assert "It was on a disk of 1.8 TiB until" in problem


def test_a_disk_that_often_fails_for_a_while_is_not_mounted_by_a_script(replay):
    overrides = mount_usb(lambda age: age % (2 * DAY) > DAY / 2, STEPS[0])
    (problem,) = list_space_problems(replay(*overrides))
    assert "It was on a disk of 1.8 TiB until" in problem


@pytest.mark.parametrize(
    "figures_at",
    [
        lambda age: (ROOT_SIZE, 20) if age > 2 * DAY else (150, 80),
        lambda age: (100, 20) if 2 * DAY < age < 5 * DAY else (150, 80),
    ],
    ids=["the root disk", "a second disk"],
)
def test_a_slightly_smaller_disk_is_not_taken_for_a_later_enlargement(replay, figures_at):
    state = *set_root_disk(lambda _: 20), *set_history("usb", figures_at)
    assert find_storage(replay(*state, tool="list_storage"), "usb")["usage_trend"] == "steady"


@pytest.mark.parametrize("call", [{}, {"tool": "list_storage"}, {"node": "pve"}], ids=str)
def test_two_nights_that_each_exceed_the_free_space_are_a_warning(replay, call):
    (problem,) = list_space_problems(replay(*set_root_disk(TWO_NIGHTS), **call))
    assert problem.startswith(
        'WARNING: Storage "local" on pve is 88% full. It shares its file system with the root '
        "disk. Its usage grew 66.0 GiB in the last 2 days. It has only 6.7 GiB free, and will be "
        "full within a day if that continues."
    )
    assert "If its space runs out" in problem
    assert "the node cannot write its configuration" in problem


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("hours", [4, 12, 23])
def test_nightly_growth_is_found_at_any_time_of_day(replay, hours, step):
    growth = grow_at(hours * HOUR, hours * HOUR + DAY)
    answer = replay(*set_root_disk(growth, step), tool="list_storage")
    assert find_storage(answer, "local")["full_in_days"] == 0


def test_a_file_system_gets_one_warning_from_the_storage_that_has_its_history(replay):
    def rename_usb(recorded):  # it then comes before "local"
        before = recorded["before"]
        before["/nodes/pve/storage/backup/rrddata?timeframe=week"] = before[
            "/nodes/pve/storage/usb/rrddata?timeframe=week"
        ]

    state = *unmount_usb(TWO_NIGHTS, 40 * HOUR), set_storage("usb", storage="backup"), rename_usb
    (problem,) = list_space_problems(replay(*state))
    assert 'It shares its file system with storage "backup" and the root disk. Its usage' in problem


HARMLESS_GROWTH = {
    "a single jump": grow_at(8 * HOUR, by=66),
    "a single jump a day ago": grow_at(DAY - HOUR, DAY + HOUR),
    "one copy that took 16 hours": lambda age: 82.7 - 66 * min(max(age / HOUR - 14, 0) / 16, 1),
    "only the night before last": grow_at(32 * HOUR),
    "less than is free": grow_at(8 * HOUR, 32 * HOUR, by=6),
    "pruned after each backup": lambda age: 82.7 if age % DAY < 2 * HOUR else 49.7,
    "pruned every other night": lambda age: 82.7 if (age + 16 * HOUR) // DAY % 2 == 0 else 49.7,
}


@pytest.mark.parametrize("case", HARMLESS_GROWTH)
def test_other_growth_is_no_problem(replay, case):
    assert not list_space_problems(replay(*set_root_disk(HARMLESS_GROWTH[case])))


def test_old_rows_do_not_show_the_growth_of_the_last_two_days(replay):
    def end_three_days_ago(recorded):
        for row in recorded["before"]["/nodes/pve/storage/local/rrddata?timeframe=week"]["data"]:
            row["time"] -= 3 * DAY

    assert not list_space_problems(replay(*set_root_disk(TWO_NIGHTS), end_three_days_ago))


def test_a_clean_up_since_the_last_row_ends_the_warning(replay):
    cleaned = set_storage("local", used=62 * GIB, avail=27 * GIB)
    assert not list_space_problems(replay(*set_root_disk(TWO_NIGHTS), cleaned))


def test_the_reserve_of_ext4_does_not_count_as_free(replay):
    (problem,) = list_space_problems(replay(*set_root_disk(grow_at(8 * HOUR, 32 * HOUR, by=8))))
    assert "grew 16.0 GiB in the last 2 days. It has only 6.7 GiB free" in problem


def test_a_trickle_into_the_reserve_of_ext4_is_no_surge(replay):
    (problem,) = list_space_problems(replay(*set_root_disk(grow_at(HOUR, 25 * HOUR, by=1, to=90))))
    assert "96% full" in problem
    assert "within a day" not in problem


def test_new_disks_on_thick_lvm_are_no_surge(replay):
    history = set_history("local-lvm", lambda age: (ROOT_SIZE, TWO_NIGHTS(age)))
    assert not list_space_problems(replay(*history, set_storage("local-lvm", type="lvm")))


FILLING_THIN_POOL = set_history("local-lvm", lambda age: (100, 88 - 0.51 * age / DAY))


@pytest.mark.parametrize("call", [{}, {"tool": "list_storage"}, {"name": "200"}], ids=str)
def test_the_forecast_for_a_thin_pool_offers_fstrim(replay, call):
    (problem,) = list_space_problems(replay(*FILLING_THIN_POOL, **call))
    assert "will be full in about 23 days" in problem
    assert "If vgs on pve shows free space, enlarge the pool with lvextend" in problem
    assert "You can also run pct fstrim" in problem


def test_the_forecast_offers_no_fstrim_without_containers_on_the_pool(replay):
    elsewhere = [
        set_response(f"/nodes/pve/lxc/{vm_id}/config{query}", {"rootfs": "local:root,size=8G"})
        for vm_id in (200, 201)
        for query in ("", "?current=1")
    ]
    (problem,) = list_space_problems(replay(*FILLING_THIN_POOL, *elsewhere))
    assert "fstrim" not in problem


@pytest.mark.parametrize("vm_id", ["100", "200"])
def test_the_forecast_reads_no_other_configuration_for_one_machine(monkeypatch, vm_id):
    cluster = ChangingCluster(build_recorded_call(STATE, -1, *FILLING_THIN_POOL).recorded)
    cluster.start(monkeypatch)
    assert "23 days" in " ".join(new_client().get_all_machines(name=vm_id).notes)
    (path,) = (e.path for e in cluster.exchanges if e.path.endswith("/config"))
    assert path.endswith(f"/{vm_id}/config")
