"""Test the overview's observation on a storage that is nearly at its warning. Sizes are in GiB."""

import pytest

from tests.support.overrides import set_storage
from tests.support.replay import record_requests
from tests.support.shared_pools import allocate, replay_pools, share_space
from tests.support.storage_series import STEPS, list_space_problems, replay_host, set_history
from tests.support.tasks import DAY


def fill(name, used, daily_growth=0):
    return set_history(name, lambda age: (1000, used - daily_growth * age / DAY))


def list_observed(answer):
    lines = [line for line in answer.data["observations"] if line.startswith("Storage ")]
    assert all(line in answer.text for line in lines)
    return lines


@pytest.mark.parametrize(
    ("used", "daily_growth", "ending"),
    [
        (850, 0, "85% full, and its usage was steady in the last week."),
        (890, 1, "89% full, and its usage is 7.0 GiB higher than a week ago."),
        (870, 2, "87% full, and its usage is 14.0 GiB higher than a week ago."),
    ],
)
def test_a_storage_is_observed_from_85_percent(monkeypatch, used, daily_growth, ending):
    answer = replay_host(monkeypatch, *fill("local-lvm", used, daily_growth))
    (observation,) = list_observed(answer)
    assert observation.startswith(f'Storage "local-lvm" on pve is {ending} Largest disks')
    assert not list_space_problems(answer)


@pytest.mark.parametrize(
    ("overrides", "problem_count"),
    [
        (fill("local-lvm", 849), 0),
        ([*fill("local-lvm", 870), set_storage("local-lvm", type="lvm")], 0),
        (fill("local-lvm", 900), 1),
        (fill("local-lvm", 870, daily_growth=10), 1),
    ],
    ids=["emptier", "thick LVM", "full", "filling up"],
)
def test_other_storages_are_not_observed(monkeypatch, overrides, problem_count):
    answer = replay_host(monkeypatch, *overrides)
    assert not list_observed(answer)
    assert len(list_space_problems(answer)) == problem_count


@pytest.mark.parametrize(("allocated", "count"), [(80, 1), (86, 0)])
def test_the_problem_of_a_pool_stands_for_its_storages(monkeypatch, allocated, count):
    usages = {"local": lambda _: 10, "local-zfs": lambda _: 870}
    space = share_space(lambda _: 130, usages, STEPS[0])
    answer = replay_pools(monkeypatch, allocate("rpool", allocated), *space)
    assert len(list_observed(answer)) == count
    assert ('ZFS pool "rpool" on pve is 86% full' in answer.text) is (count == 0)


@pytest.mark.parametrize(
    "call", [{}, {"tool": "list_storage"}, {"tool": "list_machines", "details": True}]
)
def test_the_observation_needs_no_request(monkeypatch, call):
    urls = record_requests(monkeypatch)
    replay_host(monkeypatch, *fill("local-lvm", 840), **call)
    usual = sorted(urls)
    urls.clear()
    answer = replay_host(monkeypatch, *fill("local-lvm", 860), **call)
    assert sorted(urls) == usual
    assert ("is 86% full" in answer.text) is (not call)
