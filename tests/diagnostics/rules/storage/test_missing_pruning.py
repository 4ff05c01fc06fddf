"""Test that old backups are a possible cause of a full storage only if no job prunes them."""

import pytest

from tests.support.overrides import set_response, set_row, set_storage
from tests.support.shared_pools import share_space
from tests.support.storage_series import (
    STEPS,
    count_nights,
    list_space_problems,
    replay_host,
    set_history,
)

JOBS = "/cluster/backup"
CAUSE = "Old backups may be taking the space"
FULL = set_history("usb", lambda age: (1000, 950))
FILLING = set_history("usb", lambda age: (196, 117 - 39 * min(count_nights(age), 3)))


def set_job(name="backup-daily", retention=None, **options):
    options = {"storage": "usb", "all": 1, "prune-backups": retention} | options
    return set_row(JOBS, "id", name, **options)


def set_storage_retention(retention):
    return set_row("/storage", "storage", "usb", **{"prune-backups": retention})


def find_problem(monkeypatch, *overrides, tool="list_storage"):
    (problem,) = list_space_problems(replay_host(monkeypatch, *overrides, tool=tool))
    return problem


@pytest.mark.parametrize("tool", ["list_storage", "list_infrastructure"])
@pytest.mark.parametrize("usage", [FULL, FILLING], ids=["full", "filling"])
def test_the_cause_replaces_the_hope_for_pruning_and_adds_no_step(monkeypatch, usage, tool):
    assert find_problem(monkeypatch, *usage, set_job(), tool=tool).endswith(
        f'backups to it fail. {CAUSE}: job "backup-daily" sets no retention. Run du in the '
        "storage's directory on pve to see what uses the space."
    )


@pytest.mark.parametrize(
    ("state", "settings"),
    [
        (
            [set_job(retention={"keep-all": 1}), set_storage_retention("keep-last=3")],
            'job "backup-daily" prunes nothing',
        ),
        (
            [set_job(), set_storage_retention("keep-all=1")],
            'job "backup-daily" sets no retention, and the setting of storage "usb" prunes nothing',
        ),
        (
            [set_job(), set_job("weekly", remove=0), set_job("old", {"keep-last": 1}, enabled=0)],
            'job "backup-daily" sets no retention; job "weekly" prunes nothing',
        ),
    ],
    ids=["keep-all in the job", "keep-all in the storage", "two jobs"],
)
def test_each_jobs_setting_is_given(monkeypatch, state, settings):
    assert f"{CAUSE}: {settings}. " in find_problem(monkeypatch, *FULL, *state)


OTHER_STATES = {
    "the job's retention": [set_job(retention={"keep-last": 7})],
    "the storage's retention": [set_job(), set_storage_retention("keep-last=3")],
    "another job prunes": [set_job(), set_job("weekly", {"keep-last": 4})],
    "a job without a storage prunes": [set_job(), set_job("any", {"keep-last": 4}, storage=None)],
    "a Backup Server": [set_job(), set_storage("usb", type="pbs")],
    "a hidden configuration": [set_job(), set_response("/storage", [])],
    "an unread configuration": [set_job(), set_response("/storage", None, 500, "got timeout")],
    "a disabled job": [set_job(enabled=0)],
    "an expired job": [set_job(schedule="2020-01-01 21:00", **{"next-run": None})],
    "only a job without a storage": [set_job(storage=None)],
    "another storage": [set_job(storage="nas")],
    "another node": [set_job(node="pve2")],
}


@pytest.mark.parametrize("state", OTHER_STATES)
def test_old_backups_are_no_cause_if_they_may_be_pruned_or_no_job_writes(monkeypatch, state):
    problem = find_problem(monkeypatch, *FULL, *OTHER_STATES[state])
    assert "95% full" in problem
    assert CAUSE not in problem


def test_old_backups_are_no_cause_if_other_data_takes_the_space(monkeypatch):
    state = share_space(lambda age: 200 + 20 * count_nights(age), {"usb": lambda _: 600}, STEPS[0])
    on_server = set_row("/nodes/pve/storage", "storage", "usb", type="nfs")
    problem = find_problem(monkeypatch, *state, on_server, set_job())
    assert "check what else uses the space" in problem
    assert CAUSE not in problem
