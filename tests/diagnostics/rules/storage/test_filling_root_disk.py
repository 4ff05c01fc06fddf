"""Test what the finding on a filling storage says about the root disk and about weekly steps."""

import pytest

from tests.support.overrides import set_row, set_storage
from tests.support.periods import list_section
from tests.support.shared_pools import fill_rpool, grow_nightly, replay_pools
from tests.support.storage_series import (
    GIB,
    STEPS,
    list_space_problems,
    replay_host,
    set_history,
    set_month,
)
from tests.support.tasks import DAY

WEEKLY_STEPS = "51.0 GiB in the last 21 days, in steps."
ROOT_EFFECT = "the node cannot write its configuration"


def set_root_disk(used, total):
    return set_row("/nodes", "node", "pve", disk=int(used * GIB), maxdisk=total * GIB)


def grow_weekly(age):
    """The last backup was 5.5 days ago."""
    return 79 - 17 * ((age + 1.5 * DAY) // (7 * DAY))


def fill(name, used_at, step=STEPS[0]):
    def figures_at(age):
        return 94, used_at(age)

    return *set_history(name, figures_at, step, reserve=5), set_month(name, figures_at, step)


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])
def test_weekly_backups_to_local_fill_the_root_disk_in_steps(monkeypatch, step, tool):
    state = *fill("local", grow_weekly, step), set_root_disk(79, 94)
    (problem,) = list_space_problems(replay_host(monkeypatch, *state, tool=tool))
    assert problem == (
        'WARNING: Storage "local" on pve is 84% full. It shares its file system with the root '
        f"disk. Its usage grew {WEEKLY_STEPS} It will be full in about 1 day if that continues, or "
        "sooner during a backup. If its space runs "
        f"out, backups to it fail, and {ROOT_EFFECT}, tasks or logs. Run du -xh -d 3 / on pve "
        "to see what uses the space."
    )


def test_nightly_growth_is_not_said_to_come_in_steps(monkeypatch):
    (problem,) = list_space_problems(replay_host(monkeypatch, *fill("local", grow_nightly(2, 79))))
    assert "will be full" in problem
    assert "steps" not in problem


def test_a_neighbours_weekly_steps_are_a_fall_of_the_free_space(monkeypatch):
    state = fill_rpool(STEPS[0], media_at=grow_weekly, free=30, disks_at=lambda _: 200)
    (problem,) = list_space_problems(replay_pools(monkeypatch, *state))
    assert f"Its free space fell {WEEKLY_STEPS}" in problem


def test_a_full_usb_disk_is_not_the_file_system_of_a_full_root_disk(monkeypatch):
    usb = set_storage("usb", used=200 * GIB, total=200 * GIB, avail=0)
    (problem,) = list_space_problems(replay_host(monkeypatch, usb, set_root_disk(94, 94)))
    assert "root disk" not in problem


def test_a_lone_dataset_of_the_root_pool_keeps_its_own_next_step(monkeypatch):
    answer = replay_host(monkeypatch, *fill("local", grow_weekly), set_root_disk(3, 18))
    (problem,) = list_space_problems(answer)
    assert "Run du in the storage's directory" in problem


@pytest.mark.parametrize("root_usage", [3, 2.7], ids=["idle", "measured before a write"])
def test_a_filling_root_pool_names_the_root_disk(monkeypatch, root_usage):
    state = *fill_rpool(STEPS[0], grow_nightly(10, 400), free=100), set_root_disk(root_usage, 103)
    (problem,) = list_space_problems(replay_pools(monkeypatch, *state, name="101"))
    assert ROOT_EFFECT in problem
    assert 'with storage "local" and the root disk.' in problem
    assert "zfs list -o space" in problem


def test_old_figures_of_the_root_disk_do_not_undo_a_cleanup(monkeypatch):
    state = *fill("local", grow_weekly), set_root_disk(94, 94)
    (problem,) = list_section(replay_host(monkeypatch, *state, tool="list_storage"), "Problems")
    assert ROOT_EFFECT in problem


def test_a_lone_dataset_that_is_full_within_a_day_names_the_root_disk(monkeypatch):
    state = fill("local", lambda age: max(79 - 20 * age / DAY, 1))
    (problem,) = list_space_problems(replay_host(monkeypatch, *state, set_root_disk(3, 18)))
    assert "within a day" in problem
    assert ROOT_EFFECT in problem


def test_daily_growth_that_fills_a_storage_first_names_no_weekly_steps(monkeypatch):
    def used_at(age):
        steps = (age + 3 * DAY) // (7 * DAY)
        return 91 - 20 * steps - 2 * min(age / DAY, 3.5)

    (problem,) = list_space_problems(replay_host(monkeypatch, *fill("local", used_at)))
    assert "full in about 1 day" in problem
    assert "steps" not in problem
