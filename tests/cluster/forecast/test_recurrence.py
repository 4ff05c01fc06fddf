"""Test which growth gives a date, when a date is withheld, and which storage a finding blames.

Sizes are in GiB, and a function such as `backups_at` maps an age in seconds to a size.
"""

from functools import partial

import pytest

from tests.support.overrides import NODES, set_row, set_storage
from tests.support.shared_pools import (
    allocate,
    copy_once,
    fill_rpool,
    find_dates,
    grow_nightly,
    guest_disks_at,
    replay_pools,
    share_space,
)
from tests.support.storage_series import (
    GIB,
    STEPS,
    count_nights,
    find_storage,
    list_space_problems,
    replay_host,
    set_history,
    set_month,
)
from tests.support.tasks import DAY, HOUR

WEEK = 7 * DAY

pytestmark = pytest.mark.parametrize("step", STEPS, ids=["version 9", "version 8"])


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_pools, monkeypatch, tool="list_storage")


def back_up_weekly(days_ago, weeks=5):
    return lambda age: 320 - 60 * min((age - days_ago * DAY) // WEEK + 1, weeks)


def add_nights(*sizes):
    """Return the guests' disks with these additions, the latest last."""
    return lambda age: guest_disks_at(age) - sum(sizes[::-1][: count_nights(age)])


def grow_steadily(by):
    return lambda age: 560 - by * age / DAY


@pytest.mark.parametrize(("days_ago", "days"), [(0.3, 27), (3.5, 24), (6.7, 21)])
def test_weekly_backups_are_dated_by_the_first_that_will_not_fit(replay, step, days_ago, days):
    answer = replay(*fill_rpool(step, back_up_weekly(days_ago)), tool="list_infrastructure")
    (problem,) = list_space_problems(answer)
    assert problem.startswith("NOTICE")
    assert f"will be full in about {days} days" in problem
    assert 'Most of the growth is on storage "local".' in problem


def test_a_full_storage_is_dated_by_the_next_weekly_backup(replay, step):
    state = fill_rpool(step, back_up_weekly(5), free=50, disks_at=grow_steadily(0.3))
    assert find_dates(replay(*state)) == {2}


def test_a_weekly_backup_is_no_fast_day(replay, step):
    state = fill_rpool(step, back_up_weekly(0.3), disks_at=grow_steadily(9))
    assert find_dates(replay(*state)) == {13}


def test_deleting_old_backups_moves_a_weekly_date(replay, step):
    weekly = back_up_weekly(4.5)
    state = fill_rpool(step, lambda age: weekly(age) + 40 * (age > HOUR), free=80)
    assert find_dates(replay(*state)) == {9}


@pytest.mark.parametrize(("nights", "days"), [((55, 55, 55), 1), ((3, 7, 14, 28, 55), 2)])
def test_heavy_nights_after_slow_growth_are_a_warning(replay, step, nights, days):
    answer = replay(*fill_rpool(step, free=74, disks_at=add_nights(*nights)))
    (problem,) = list_space_problems(answer)
    assert problem.startswith("WARNING")
    assert find_dates(answer) == {days}


@pytest.mark.parametrize("days_ago", [0.45, 2.95])
def test_one_copy_gives_no_finding(replay, step, days_ago):
    copy = copy_once(300, 4, days_ago)
    assert not list_space_problems(replay(*fill_rpool(step, lambda age: 400 + copy(age))))


def test_two_manual_backups_in_a_day_give_no_finding(replay, step):
    first, second = copy_once(25, 0.5, 0.8), copy_once(25, 0.5, 0.3)
    state = fill_rpool(step, lambda age: 170 + first(age) + second(age))
    assert not list_space_problems(replay(*state))


def test_a_retention_that_was_reached_three_days_ago_gives_no_finding(replay, step):
    state = fill_rpool(step, lambda age: 400 - 12 * max(count_nights(age) - 3, 0))
    assert not list_space_problems(replay(*state))


@pytest.mark.parametrize(("nights", "findings"), [(3, 0), (7, 1)])
def test_thick_lvm_gets_a_finding_only_for_new_disks_on_most_days(
    monkeypatch, step, nights, findings
):
    history = set_history(
        "local-lvm", lambda age: (100, 80 - 8 * min(count_nights(age), nights)), step
    )
    answer = replay_host(monkeypatch, *history, set_storage("local-lvm", type="lvm"))
    assert len(list_space_problems(answer)) == findings


def test_a_new_disk_each_week_on_thick_lvm_gives_no_finding(monkeypatch, step):
    def figures_at(age):
        return 400, back_up_weekly(1)(age)

    state = *set_history("local-lvm", figures_at, step), set_month("local-lvm", figures_at, step)
    assert not list_space_problems(
        replay_host(monkeypatch, *state, set_storage("local-lvm", type="lvm"))
    )


def test_growth_that_was_deleted_gives_no_finding(replay, step):
    def backups_at(age):
        return 100 if age < 6 * HOUR else 420 - 80 * min(count_nights(age), 4)

    assert not list_space_problems(replay(*fill_rpool(step, backups_at, free=400)))


def test_the_first_pruning_ends_the_date_of_a_weekly_job(replay, step):
    def backups_at(age):
        return back_up_weekly(2)(age) - 60 * (age < 2 * DAY - HOUR)

    assert find_dates(replay(*fill_rpool(step, backups_at))) == {285}


@pytest.mark.parametrize("hours", [26, 32, 38, 44])
def test_three_backups_a_week_keep_their_warning_at_any_hour(replay, step, hours):
    def backups_at(age):
        return 800 - sum(50 * ((age - hours * HOUR - day * DAY) // WEEK + 1) for day in (0, 3, 5))

    (problem,) = list_space_problems(replay(*fill_rpool(step, backups_at, free=120)))
    assert problem.startswith("WARNING")


@pytest.mark.parametrize("hours", [0.2, 7, 36])
@pytest.mark.parametrize("pool_loss", [3, 5.5])
def test_a_generous_new_quota_gives_no_finding(replay, step, hours, pool_loss):
    def figures_at(age):
        return (230 if age < hours * HOUR else 370 + pool_loss * age / DAY), 170

    state = *set_history("local", figures_at, step), set_month("local", figures_at, step)
    assert not list_space_problems(replay(*state))


def test_a_weekly_step_of_other_data_is_no_quota(replay, step):
    state = share_space(lambda age: 335 - back_up_weekly(2.5)(age), {"backup": lambda _: 50}, step)
    (problem,) = list_space_problems(replay(*state))
    assert "will be full in about 4 days" in problem


def test_removing_one_backup_by_hand_keeps_the_weekly_date(replay, step):
    state = fill_rpool(step, lambda age: back_up_weekly(4.5)(age) - 60 * (age < DAY))
    (problem,) = list_space_problems(replay(*state))
    assert "will be full in about 23 days" in problem


@pytest.mark.parametrize("hours", [5, 17])
def test_a_pruned_nightly_backup_is_no_weekly_step(replay, step, hours):
    def backups_at(age):
        is_running = (age - hours * HOUR) % DAY < 3 * HOUR
        return 400 - 8 * max(age / DAY - 3.7, 0) + 100 * is_running

    assert not list_space_problems(replay(*fill_rpool(step, backups_at, free=160)))


def test_a_tight_quota_on_a_fast_filling_pool_gives_no_finding(replay, step):
    def figures_at(age):
        return (200 if age < 7 * HOUR else 370 + 40 * age / DAY), 170

    assert not list_space_problems(replay(*set_history("local", figures_at, step)))


def test_a_copy_that_was_deleted_is_no_fast_day(replay, step):
    def disks_at(age):
        return grow_steadily(9)(age) + 100 * (8 * HOUR < age < 14 * HOUR)

    assert find_dates(replay(*fill_rpool(step, disks_at=disks_at))) == {22}


def test_small_weekly_steps_bring_a_daily_date_within_a_month(replay, step):
    state = fill_rpool(step, lambda age: back_up_weekly(3.5)(age) / 3, disks_at=grow_steadily(5.5))
    (problem,) = list_space_problems(replay(*state, tool="list_infrastructure"))
    assert "will be full in about 24 days" in problem


def test_an_enlargement_does_not_hide_a_heavy_day(monkeypatch, step):
    def figures_at(age):
        return (720, guest_disks_at(age) - 10) if age > 8 * HOUR else (760, guest_disks_at(age))

    answer = replay_host(
        monkeypatch, *set_history("local-lvm", figures_at, step), tool="list_storage"
    )
    assert find_dates(answer, "local-lvm") == {None}


RECENT_LOSSES = {
    "two weekly backups": back_up_weekly(3, weeks=2),
    "a heavy day": lambda age: 170 - 5 * (age > 8 * HOUR),
    "a backup after a clean-up": lambda age: 170 - 60 * (2 * DAY < age < 4 * DAY),
}


@pytest.mark.parametrize("case", RECENT_LOSSES)
def test_a_distant_date_that_a_recent_loss_contradicts_is_withheld(replay, step, case):
    answer = replay(*fill_rpool(step, RECENT_LOSSES[case]))
    assert find_dates(answer) == {None}
    for name in ("local", "local-zfs"):
        assert find_storage(answer, name)["past_usage"]["days_ago"] == 7


def test_a_small_upload_leaves_a_distant_date(replay, step):
    assert find_dates(replay(*fill_rpool(step, lambda age: 170 - 10 * (age > 2.5 * DAY)))) == {285}


def test_a_sharer_does_not_bring_back_a_date_that_an_enlargement_hid_from_it(replay, step):
    def backups_at(age):
        return 170 - 100 * (age > 2.5 * DAY)

    state = fill_rpool(step, backups_at, media_at=lambda age: 150 * (age > 2.2 * DAY))
    assert find_dates(replay(*state)) == {None}


@pytest.mark.parametrize(("last_night", "days"), [(28, 14), (33, 5)])
def test_a_near_date_follows_a_day_that_was_three_times_as_fast(replay, step, last_night, days):
    state = fill_rpool(step, disks_at=add_nights(*[10] * 7, last_night))
    assert find_dates(replay(*state)) == {days}


def test_the_last_night_before_a_pool_is_full_is_no_quota(replay, step):
    state = share_space(lambda age: 10 + 40 * count_nights(age), {"backup": lambda _: 50}, step)
    assert find_dates(replay(*state), "backup") == {0}


def test_a_growing_dataset_is_named_rather_than_its_parent(replay, step):
    usages = {"tank": grow_nightly(20, 1200), "backup": grow_nightly(20, 700)}
    state = share_space(lambda age: 200 + 20 * count_nights(age), usages, step)
    (problem,) = list_space_problems(replay(allocate("tank", 78), *state))
    assert 'Most of the growth is on storage "backup".' in problem


def test_a_sharer_is_not_blamed_for_one_upload(replay, step):
    state = fill_rpool(step, lambda age: 170 - 25 * (age > 8 * HOUR), grow_nightly(20))
    (problem,) = list_space_problems(replay(*state))
    assert "check what else uses the space" in problem


def fill_osds(step, percent):
    """Let a pool that is no storage take 25 GiB a day, beside "vmpool" at 46%."""

    def set_raw_usage(recorded):
        figures = recorded["before"]["/cluster/ceph/status"]["data"]["pgmap"]
        figures.update(bytes_total=3000 * GIB, bytes_used=30 * percent * GIB)

    overrides = [set_raw_usage]
    for node in NODES:
        overrides += share_space(
            lambda age: 160 + 25 * age / DAY, {"vmpool": lambda _: 136}, step, node
        )
    return overrides


@pytest.mark.parametrize(("percent", "findings"), [(83, 1), (50, 1), (49, 0)])
def test_cephs_storages_are_judged_once_its_raw_usage_is_half(replay, step, percent, findings):
    state = fill_osds(step, percent)
    answer = replay(*state, state="ceph-layouts/cephfs-with-standby", tool="list_infrastructure")
    problems = list_space_problems(answer)
    assert len(problems) == findings
    for problem in problems:
        assert problem.startswith('WARNING: Storage "vmpool" is 46% full.')
        assert "will be full in about 6 days" in problem


def test_the_raw_usage_says_nothing_about_another_ceph(replay, step):
    external = set_row("/storage", "storage", "vmpool", monhost="192.0.2.50")
    answer = replay(*fill_osds(step, 83), external, state="ceph-layouts/cephfs-with-standby")
    assert not list_space_problems(answer)
