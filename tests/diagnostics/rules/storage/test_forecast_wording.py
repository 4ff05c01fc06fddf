"""Test that a forecast gives the measured growth, and its date only as a condition.

Sizes are in GiB, and a function such as `used_at` maps an age in seconds to a size.
"""

import re
from dataclasses import replace
from functools import partial

import pytest

from src.diagnostics.explanations.storages import describe_forecast
from tests.support.changing_cluster import new_client
from tests.support.overrides import set_response, set_row, set_storage
from tests.support.storage_series import (
    GIB,
    NOW,
    STEPS,
    count_nights,
    find_storage,
    list_space_problems,
    replay_host,
    set_history,
    set_month,
)
from tests.support.tasks import DAY, HOUR

pytestmark = pytest.mark.parametrize("step", STEPS, ids=["version 9", "version 8"])


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_host, monkeypatch, tool="list_storage")


def fill(name, size, used_at, step):
    def figures_at(age):
        return size, used_at(age)

    return *set_history(name, figures_at, step), set_month(name, figures_at, step)


def test_steady_growth_has_its_measurement_in_both_forms(replay, step):
    answer = replay(*fill("local-lvm", 1000, lambda age: 870 - 29 * age / DAY, step))
    growth = find_storage(answer, "local-lvm")["growth"]
    assert growth["amount"] / growth["days"] == pytest.approx(29 * GIB, rel=0.1)
    assert growth["assumed_per_day"] == pytest.approx(29 * GIB)
    (problem,) = list_space_problems(answer)
    assert f"Its usage grew {growth['amount'] / GIB:.1f} GiB in the last " in problem
    assert "It will be full in about 4 days if that continues. If its space" in problem
    assert re.search(
        r"130\.0 GiB free, usage grew [\d.]+ GiB in the last [^;]+; full in about 4 days if that "
        "continues; for ",
        answer.text,
    )


def test_growth_that_has_paused_has_a_date_only_if_it_resumes(replay, step):
    answer = replay(*fill("usb", 1700, lambda age: 1340 - 85 * max(age / DAY - 2.2, 0), step))
    (problem,) = list_space_problems(answer)
    assert re.search(
        r"Its usage grew 3\d\d\.\d GiB in the last 6 days, but has been level for 2 days\. "
        r"It will be full in about 6 days if that resumes at 5\d\.\d GiB a day",
        problem,
    )


def test_a_pool_that_is_trimmed_each_week_has_its_date_as_a_condition(replay, step):
    def used_at(age):
        return 720 + 200 * ((4.9 - age / DAY) % 7) / 7

    (problem,) = list_space_problems(replay(*fill("local-lvm", 1000, used_at, step)))
    assert problem.startswith('WARNING: Storage "local-lvm" on pve is 86% full. Its usage grew ')
    assert "It will be full in about 4 days if that continues." in problem


def test_a_job_that_may_have_reached_its_retention_has_its_date_as_a_condition(replay, step):
    answer = replay(*fill("usb", 147, lambda age: 121 - 30 * min(count_nights(age), 4), step))
    (problem,) = list_space_problems(answer)
    assert (
        "Its usage grew 60.0 GiB in the last 2 days. It has only 26.0 GiB free, and will be full "
        "within a day if that continues."
    ) in problem


def test_a_date_that_leaves_out_a_copy_states_its_rate(replay, step):
    def used_at(age):
        return 800 - 10 * count_nights(age) - 100 * (age > 1.6 * DAY)

    answer = replay(*fill("local-lvm", 1000, used_at, step))
    (problem,) = list_space_problems(answer)
    assert "Its usage grew 160.0 GiB in the last 6 days." in problem
    assert "if that continues at 10.0 GiB a day." in problem


@pytest.mark.parametrize("hours", [2, 3.5])
def test_the_growth_during_a_gap_in_the_rows_is_not_that_of_one_day(replay, step, hours):
    def drop_rows(recorded):
        for row in recorded["before"]["/nodes/pve/storage/usb/rrddata?timeframe=week"]["data"]:
            if 0 <= NOW - hours * HOUR - row["time"] < 3 * DAY:
                del row["used"], row["total"]

    state = fill("usb", 1000, lambda age: 800 - 20 * count_nights(age), step)
    assert find_storage(replay(*state, drop_rows), "usb")["full_in_days"] in (9, 10)


@pytest.mark.parametrize(
    ("changes", "is_sooner"),
    [({}, True), ({"type": "pbs"}, False), ({"content": "iso"}, False)],
    ids=["archives", "Backup Server", "no backups"],
)
def test_only_a_space_with_archives_can_be_full_sooner(replay, step, changes, is_sooner):
    state = fill("usb", 1000, lambda age: 800 - 20 * age / DAY, step)
    (problem,) = list_space_problems(replay(*state, set_storage("usb", **changes)))
    assert ("if that continues, or sooner during a backup." in problem) is is_sooner


def test_after_a_clean_up_only_the_peak_is_said_to_have_grown(replay, step):
    def used_at(age):
        return 400 if age < 60 else 900 - 30 * age / DAY

    answer = replay(*fill("local-lvm", 1000, used_at, step))
    assert re.search(r"600\.0 GiB free, peak usage grew [\d.]+ GiB in the last ", answer.text)
    assert find_storage(answer, "local-lvm")["growth"]["is_of_peaks"]


def fill_by_new_job(step, name="usb"):
    return fill(name, 196, lambda age: 117 - 39 * min(count_nights(age), 3), step)


@pytest.mark.parametrize("tool", ["list_storage", "list_infrastructure"])
def test_a_new_jobs_growth_is_a_warning_that_mentions_pruning(replay, step, tool):
    state = *fill_by_new_job(step), set_storage("usb", content="backup,iso")
    (problem,) = list_space_problems(replay(*state, tool=tool))
    assert problem.startswith('WARNING: Storage "usb"')
    assert "It will be full in about " in problem
    assert "If a backup job is new, pruning may end its growth, so check whether its" in problem


def change_job(**options):
    return set_row("/cluster/backup", "id", "backup-daily", **options)


NO_JOB_WRITES_THERE = {
    "no job": set_response("/cluster/backup", []),
    "another storage": change_job(storage="local"),
    "another node": change_job(node="pve2"),
    "disabled": change_job(enabled=0),
}
A_JOB_MAY_WRITE_THERE = {
    "unknown jobs": set_response("/cluster/backup", None, 500, "got timeout"),
    "the default storage": change_job(storage=None),
    "a directory": change_job(storage=None, dumpdir="/mnt/usb/dump"),
}


@pytest.mark.parametrize("jobs", NO_JOB_WRITES_THERE | A_JOB_MAY_WRITE_THERE)
def test_pruning_is_mentioned_only_if_a_job_may_write_to_the_storage(replay, step, jobs):
    change = (NO_JOB_WRITES_THERE | A_JOB_MAY_WRITE_THERE)[jobs]
    state = *fill_by_new_job(step), set_storage("usb", content="backup,iso"), change
    (problem,) = list_space_problems(replay(*state))
    assert problem.startswith('WARNING: Storage "usb"')
    assert "It will be full in about " in problem
    assert "Run du in the storage's directory" in problem
    assert ("pruning" in problem) is (jobs in A_JOB_MAY_WRITE_THERE)


@pytest.mark.parametrize("target", ["local", "usb"])
def test_a_job_may_fill_any_storage_on_its_file_system(replay, step, target):
    state = [change_job(storage=target)]
    for name in ("local", "usb"):
        state += *fill_by_new_job(step, name), set_storage(name, content="backup,iso")
    (problem,) = list_space_problems(replay(*state))
    assert "its file system with" in problem
    assert "pruning may end its growth" in problem


@pytest.mark.parametrize("content", ["backup,images", "iso"])
def test_pruning_is_mentioned_only_for_a_storage_of_backups(replay, step, content):
    state = *fill_by_new_job(step), set_storage("usb", content=content)
    (problem,) = list_space_problems(replay(*state))
    assert "It will be full in about " in problem
    assert "pruning" not in problem


def test_pruning_is_not_mentioned_after_weeks_of_growth(replay, step):
    state = fill("usb", 1000, lambda age: 800 - 100 * ((age + 5 * DAY) // (7 * DAY)), step)
    (problem,) = list_space_problems(replay(*state, set_storage("usb", content="backup")))
    assert "in the last 21 days, in steps" in problem
    assert "pruning" not in problem


def test_pruning_is_not_mentioned_if_other_data_takes_the_space(replay, step):
    state = set_history("usb", lambda age: (700 + 30 * age / DAY, 600), step)
    (problem,) = list_space_problems(replay(*state, set_storage("usb", content="backup")))
    assert "check what else uses the space" in problem
    assert "pruning" not in problem


@pytest.mark.parametrize(
    ("days", "outlook"),
    [
        (0, "full within a day if that continues."),
        (2, "full in about 2 days if that continues at 28.0 MiB a day, or sooner during a backup."),
    ],
)
def test_only_a_later_date_has_the_assumed_rate(replay, step, days, outlook):
    replay(*fill("usb", 1000, lambda age: 870 - 29 * age / DAY, step))
    (storage,) = (s for s in new_client().get_all_storage() if s.storage == "usb")
    growth = replace(storage.growth, assumed_per_day=28 << 20)
    storage = replace(storage, full_in_days=days, growth=growth)
    assert describe_forecast(storage, is_subject=True).endswith(outlook)
