"""Test the date of a storage on which each archive is written before the old one is pruned.

Sizes are in GiB, and a function such as `used_at` maps an age in seconds to a size. The curves are
modelled, because no recording has a storage's maxima.
"""

import re
from functools import cache, partial

import pytest

from tests.support.faults import delay_response
from tests.support.overrides import set_response, set_row, set_storage, set_vm_disks
from tests.support.periods import build_recorded_call
from tests.support.shared_pools import allocate, copy_once, find_dates, replay_pools
from tests.support.storage_series import (
    GIB,
    MONTH_STEP_BY_STEP,
    NOW,
    STATE,
    STEPS,
    find_storage,
    list_space_problems,
    replay_host,
    set_history,
    set_month,
)
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

WEEK = 7 * DAY
MIDNIGHT = NOW % DAY  # the age of 00:00 UTC, when a row of each timeframe ends
LAST_NIGHT = MIDNIGHT - 4 * HOUR
MAXIMA_PATH = "/nodes/pve/storage/{}/rrddata?timeframe=month&cf=MAX"

pytestmark = pytest.mark.parametrize("step", STEPS, ids=["version 9", "version 8"])


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_host, monkeypatch, tool="list_storage")


def grow(to=770, by=2):
    return lambda age: to - by * age / DAY


def back_up(size, period=DAY, end=LAST_NIGHT):
    """An archive grows for two hours, and then one of the same size is pruned."""
    return lambda age: size * max(1 - (age - end) % period / (2 * HOUR), 0)


def keep_for_a_day(size, days_ago):
    return lambda age: size * (days_ago <= age / DAY < days_ago + 1)


def set_maxima(name, figures_at, step, days):
    step = MONTH_STEP_BY_STEP[step]
    rows = []
    for end in range(NOW // step * step - days * DAY + step, NOW + 1, step):
        readings = [figures_at(NOW - moment) for moment in range(end, end - step, -HOUR // 2)]
        total, used = map(max, zip(*readings, strict=True))
        rows.append({"time": end, "total": total * GIB, "used": used * GIB})
    return set_response(MAXIMA_PATH.format(name), rows)


def fill(step, *parts, name="usb", size_at=lambda _: 1000, days=30):
    """Give a storage the sum of these usages, as far as they fit."""

    @cache
    def figures_at(age):
        return size_at(age), min(sum(used_at(age) for used_at in parts), size_at(age))

    return [
        *set_history(name, figures_at, step),
        set_month(name, figures_at, step, days),
        set_maxima(name, figures_at, step, days),
    ]


FILLING = {
    "a nightly archive": ([grow(), back_up(224)], "WARNING", 3),
    "a smaller one": ([grow(), back_up(190)], "NOTICE", 20),
    "a weekly one": ([grow(), back_up(226, WEEK, LAST_NIGHT + DAY)], "WARNING", 3),
    "the peak hits the size": ([grow(800), back_up(270)], "WARNING", 0),
    "a backup across two rows": ([grow(), back_up(224, end=MIDNIGHT - HOUR)], "WARNING", 3),
    "a backup in every row": ([grow(), back_up(224, DAY // 2)], "WARNING", 3),
}


@pytest.mark.parametrize("case", FILLING)
def test_a_storage_is_dated_by_its_peak(replay, step, case):
    parts, level, days = FILLING[case]
    answer = replay(*fill(step, *parts))
    (problem,) = list_space_problems(answer)
    assert problem.startswith(level)
    assert f"That {'date' if days else 'forecast'} is for a recurring peak" in problem
    row = find_storage(answer, "usb")
    assert (row["full_in_days"], row["usage_trend"]) == (days, "growing")
    assert not row.get("past_usage")


def test_a_recurring_peak_is_not_blamed_on_a_missing_retention(replay, step):
    no_retention = set_row("/cluster/backup", "id", "backup-daily", **{"prune-backups": None})
    (problem,) = list_space_problems(replay(*fill(step, grow(), back_up(224)), no_retention))
    assert "recurring peak" in problem
    assert "Old backups" not in problem


def test_a_row_has_the_free_space_beside_the_peak(replay, step):
    answer = replay(*fill(step, grow(796), back_up(190)))
    assert re.search(
        r"204\.0 GiB free, minimum free space fell 42\.0 GiB in the last 21 days, and a recurring "
        r"peak needs about 1[89]\d\.\d GiB extra; full in about \d days if that continues, or "
        "sooner during a backup",
        answer.text,
    )


def test_a_peak_that_fills_the_storage_gives_the_loss_between_the_peaks(replay, step):
    """The minimum free space is 0 in each week, so it has not fallen."""
    answer = replay(*fill(step, grow(), back_up(400)))
    assert "230.0 GiB free, free space fell 42.0 GiB in the last 21 days" in answer.text


def test_one_higher_peak_does_not_turn_a_notice_into_a_warning(replay, step):
    answer = replay(*fill(step, grow(), back_up(190), keep_for_a_day(40, 2)))
    (problem,) = list_space_problems(answer)
    assert problem.startswith("NOTICE")


def test_a_finding_stays_while_the_month_lacks_the_latest_weekly_backup(replay, step):
    state = fill(step, grow(), back_up(224, WEEK, end=MIDNIGHT - 15 * HOUR))
    (problem,) = list_space_problems(replay(*state))
    assert "recurring peak" in problem


def test_the_overview_says_how_much_space_the_peak_takes(replay, step):
    answer = replay(*fill(step, grow(), back_up(224)), tool="list_infrastructure")
    size = "224.0 GiB" if step < HOUR else "223.2 GiB"  # a longer row includes more growth
    (problem,) = list_space_problems(answer)
    assert problem == (
        'WARNING: Storage "usb" on pve is 77% full. Its minimum free space fell 42.0 GiB in the '
        "last 21 days. "
        "It will be full in about 3 days if that continues, or sooner during a backup. That "
        'date is for a recurring peak: storage "usb" has 230.0 GiB free, and temporarily needs '
        f"about {size}, as when a backup is written before the old one is pruned. If its space "
        "runs out, backups to it fail. Run du in the storage's directory on pve to see what "
        "uses the space."
    )


@pytest.mark.parametrize("growth", [(2, 0), (0, 2)], ids=["backups grow", "guests grow"])
def test_a_peak_gives_one_warning_for_the_storages_of_a_pool(monkeypatch, step, growth):
    kept, disks, archive = grow(470, growth[0]), grow(600, growth[1]), back_up(224)
    state = [
        allocate("rpool", 80),
        *fill(step, kept, archive, name="local", size_at=lambda age: 1300 - disks(age)),
        *fill(step, disks, name="local-zfs", size_at=lambda age: 1300 - kept(age) - archive(age)),
    ]
    answer = replay_pools(monkeypatch, *state, tool="list_storage")
    assert find_dates(answer) == {3}
    (problem,) = list_space_problems(answer)
    assert problem.startswith('WARNING: Storage "local-zfs"')
    assert 'recurring peak: storage "local" has' in problem
    assert "Most of the growth" not in problem
    assert "what else uses the space" not in problem


def test_a_peak_reaches_the_guests_in_another_directory_of_the_file_system(replay, step):
    state = [
        *fill(step, grow(), back_up(224)),
        *fill(step, grow(), back_up(224), name="local-lvm"),
        set_storage("local-lvm", type="dir"),
        set_vm_disks("qemu/100", "local-lvm", node="pve"),
    ]
    assert find_dates(replay(*state), "usb", "local-lvm") == {3}
    assert "full in about 3 days" in replay(*state, tool="list_machines", name="100").text


def test_a_peak_dates_no_storage_on_another_disk(replay, step):
    answer = replay(*fill(step, grow(), back_up(224)))
    assert find_dates(answer, "local", "local-lvm", "nas") == {None}


def test_a_peak_dates_no_sharer_that_is_too_full_for_a_date(monkeypatch, step):
    state = [
        *fill(step, grow(), back_up(224), name="local"),
        set_storage("local-zfs", total=20_000 * GIB, used=19_770 * GIB, avail=230 * GIB),
        allocate("rpool", 96, size=21_400),
    ]
    answer = replay_pools(monkeypatch, *state, tool="list_storage")
    assert find_storage(answer, "local")["shares_free_space_with"] == ["local-zfs"]
    assert find_dates(answer, "local") == {3}
    assert find_dates(answer, "local-zfs") == {None}


def test_a_weekly_peak_need_not_recur_at_the_same_hour(replay, step):
    peaks = [back_up(224, 5 * WEEK, MIDNIGHT + days * DAY) for days in (6, 13.5, 20, 27)]
    (problem,) = list_space_problems(replay(*fill(step, grow(), *peaks)))
    assert "recurring peak" in problem


HARMLESS = {
    "a level peak at 97%": [grow(by=0), back_up(200)],
    "a temporary copy": [grow(), keep_for_a_day(224, 2)],
    "two temporary copies": [grow(), keep_for_a_day(224, 2), keep_for_a_day(224, 10)],
    "two lasting copies": [grow(by=0.1), back_up(200), copy_once(40, 1, 3), copy_once(40, 1, 10)],
    "a backup was just removed": [grow(), back_up(224), lambda age: -224 * (age < 60)],
    "a backup is being written": [grow(650), back_up(224, end=MIDNIGHT - 20.5 * HOUR)],
    "the same after one higher peak": [
        grow(650),
        back_up(224, end=MIDNIGHT - 20.5 * HOUR),
        keep_for_a_day(125, 4.5),
    ],
}


@pytest.mark.parametrize("case", HARMLESS)
def test_a_peak_that_will_fit_gives_no_finding(replay, step, case):
    assert not list_space_problems(replay(*fill(step, *HARMLESS[case])))


@pytest.mark.parametrize("ago", [60, 3 * DAY])
def test_an_enlarged_disk_gives_no_finding(replay, step, ago):
    state = fill(step, grow(), back_up(224), size_at=lambda age: 1300 if age < ago else 1000)
    assert not list_space_problems(replay(*state))


@pytest.mark.parametrize(("days", "findings"), [(20, 0), (23, 1)])
def test_a_peak_needs_over_three_weeks_of_history(replay, step, days, findings):
    answer = replay(*fill(step, grow(), back_up(224), days=days))
    assert len(list_space_problems(answer)) == findings


def test_a_distant_peak_brings_a_date_forward(replay, step):
    *averages, _ = fill(step, grow(), back_up(8))  # they show little of a brief peak
    *_, maxima = fill(step, grow(), back_up(80))
    assert find_storage(replay(*averages), "usb")["full_in_days"] > 100
    assert find_dates(replay(*averages, maxima), "usb") == {75}


UNCHANGED = {
    "a small peak": [grow(), back_up(50)],
    "a distant peak without a date": [grow(by=0.5), back_up(190)],
    "an earlier date": [grow(), back_up(80), lambda age: -30 * min(age / DAY, 6)],
}


@pytest.mark.parametrize("case", UNCHANGED)
def test_other_peaks_leave_the_answer_as_it_is(replay, step, case):
    *averages, maxima = fill(step, *UNCHANGED[case])
    assert replay(*averages, maxima).text == replay(*averages).text


@pytest.mark.parametrize(
    "fail", [partial(set_response, status=500), partial(delay_response, seconds=60)]
)
def test_a_failed_request_for_the_maxima_is_no_gap(replay, step, fail):
    *averages, maxima = fill(step, grow(), back_up(224))
    overview = partial(replay, *averages, tool="list_infrastructure")
    expected, actual = overview().data, overview(maxima, fail(MAXIMA_PATH.format("usb"))).data
    assert actual["attention"] == expected["attention"]
    assert actual["not_seen"] == expected["not_seen"]


@pytest.mark.parametrize(
    ("parts", "changes", "is_read"),
    [
        ([grow(), back_up(224)], {}, True),
        ([grow(by=0)], {}, False),
        ([grow(by=0), back_up(1)], {}, False),
        ([grow(490), back_up(224)], {}, False),
        ([grow(), back_up(224)], {"type": "pbs"}, False),
        ([grow(), back_up(224)], {"content": "iso"}, False),
    ],
    ids=["a peak", "idle", "a tiny fall", "under half full", "a Backup Server", "no backups"],
)
def test_the_maxima_are_read_only_where_they_can_matter(monkeypatch, step, parts, changes, is_read):
    state = [*fill(step, *parts), set_storage("usb", **changes)]
    scenario = build_recorded_call(STATE, -1, *state, tool="list_storage")
    _, cluster = run_scenario(scenario, monkeypatch)
    assert any("cf=MAX" in path for path in cluster.source_by_path) is is_read
