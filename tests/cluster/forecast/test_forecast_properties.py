"""Compare the forecast with the future of generated storages. FORECAST_SEEDS sets their number.

Sizes are in GiB. A function such as `data_at` maps an age to a size, and a negative age is in the
future.
"""

import os
from itertools import count
from random import Random

import pytest

from tests.support.shared_pools import copy_once, fill_rpool, find_dates, replay_pools
from tests.support.storage_series import STEPS, list_space_problems
from tests.support.tasks import DAY, HOUR

SEEDS = range(int(os.environ.get("FORECAST_SEEDS", "20")))
FREE = 400
GUESTS_DAILY_GROWTH = 1.5  # alone, it gives a distant date


def list_storage(monkeypatch, random, data_at):
    """Put the data on one of rpool's storages or in another dataset, beside growing guests."""
    place = random.choice(["local", "local-zfs", "another dataset"])

    def on(name, age):
        return data_at(age) if name == place else 0

    state = fill_rpool(
        random.choice(STEPS),
        backups_at=lambda age: 2500 + on("local", age),
        media_at=lambda age: on("another dataset", age),
        disks_at=lambda age: 3000 - GUESTS_DAILY_GROWTH * age / DAY + on("local-zfs", age),
        free=FREE,
    )
    return replay_pools(monkeypatch, *state, tool="list_storage")


@pytest.mark.parametrize("seed", SEEDS)
def test_recurring_growth_gets_a_date_within_twice_the_true_time_plus_two_days(monkeypatch, seed):
    random = Random(seed)
    interval = random.choice([DAY, 2 * DAY, 7 * DAY])
    size = FREE / random.uniform(6, 50) * interval / DAY
    past_runs = random.randint(3, 8)
    last_run = random.uniform(HOUR, interval - HOUR)

    def data_at(age):
        return -size * min((age - last_run) // interval + 1, past_runs)

    true_days = next(
        day for day in count() if data_at(-day * DAY) + GUESTS_DAILY_GROWTH * day > FREE
    )
    (days,) = find_dates(list_storage(monkeypatch, random, data_at))
    if days is None:  # the rows lack the third run yet, or the last run contradicts a distant date
        assert past_runs == 3 or true_days > 30
    else:
        assert days <= 2 * true_days + 2


@pytest.mark.parametrize("seed", SEEDS)
def test_a_short_single_copy_never_gives_a_finding(monkeypatch, seed):
    random = Random(seed)
    days_ago = random.uniform(0, random.choice([1, 7]))
    copy = copy_once(random.uniform(10, 2000), random.uniform(0.1, 6), days_ago)
    assert not list_space_problems(list_storage(monkeypatch, random, copy))
