"""Test a weekly or monthly backup job beside one whose logs fill the search."""

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    STORAGE_DOWN_ERROR,
    THIS_MORNING,
    add_failed_backup,
    build_backup_recording,
)
from tests.support.events import START, add_task_at
from tests.support.overrides import set_response, set_row
from tests.support.periods import replay_state
from tests.support.scenarios import Scenario
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

WEEK = 7 * DAY
DUE = LAST_NIGHT - 3 * DAY + HOUR  # Monday at 21:00
LOOKUP = {"tool": "list_machines", "name": "100"}
NO_BACKUP_YET = 'no known backup on storage "vault" yet'


def add_frequent_job(last, every, runs):
    tasks = [add_backup_task(last - n * every, 100, 101) for n in range(runs)]
    return add_backup_job(last, every, vmid="100,101"), *tasks


NIGHTLY = add_frequent_job(LAST_NIGHT, DAY, 70)
TWO_HOURLY = add_frequent_job(THIS_MORNING - 2 * HOUR, 2 * HOUR, 140)


def add_rare_job(due=DUE, every=WEEK, vmid="100,101", **options):
    return add_backup_job(
        due, every, id="rare", schedule="rare", storage="vault", vmid=vmid, **options
    )


def add_rare_run(time, **options):
    upid = f"UPID:pve1:rare{time}:vzdump::root@pam:"
    return add_backup_task(time, 100, 101, options="100 101 --storage vault", upid=upid, **options)


@pytest.fixture
def call(monkeypatch):
    def call(*overrides, tool="list_infrastructure", **arguments):
        recorded = build_backup_recording(THIS_MORNING, *overrides)
        answer, replay = run_scenario(Scenario("", recorded, tool, arguments, 0), monkeypatch)
        assert sum(path.endswith("/log") for path in replay.source_by_path) <= (
            31 if tool == "list_infrastructure" else 46
        )
        return answer

    return call


def list_problems(answer):
    prefixes = ("- WARNING", "- NOTICE")
    lines = [line[2:] for line in answer.text.splitlines() if line.startswith(prefixes)]
    return [line for line in lines if '"vault"' in line]


@pytest.mark.parametrize(
    ("frequent", "due", "every", "missed_runs"),
    [
        (NIGHTLY, DUE, WEEK, 2),
        (NIGHTLY, DUE, WEEK, 5),
        (NIGHTLY, DUE, WEEK, 9),
        (NIGHTLY, DUE - HOUR, WEEK, 5),  # at the same time as the nightly job
        (NIGHTLY, DUE, 31 * DAY, 1),
        (NIGHTLY, DUE - 27 * DAY, 31 * DAY, 1),
        (TWO_HOURLY, DUE, WEEK, 1),
    ],
)
def test_missed_runs_stay_a_warning(call, frequent, due, every, missed_runs):
    state = *frequent, add_rare_job(due, every), add_rare_run(due - missed_runs * every)
    (problem,) = list_problems(call(*state))
    assert problem.startswith("WARNING: VM 100 (db), VM 101 (files) have had no backup on storage")
    assert f"({(THIS_MORNING - due) // DAY} days ago), and that run was missed" in problem


@pytest.mark.parametrize("arguments", [{}, LOOKUP], ids=str)
@pytest.mark.parametrize("due", [DUE, DUE - 3 * DAY - HOUR])
def test_a_failed_run_stays_a_warning(call, due, arguments):
    runs = add_rare_run(due - WEEK), add_rare_run(due, _100="got timeout")
    (problem,) = list_problems(call(*TWO_HOURLY, add_rare_job(due), *runs, **arguments))
    assert problem.startswith('WARNING: Backup of VM 100 (db) to storage "vault" failed')
    assert "Last known good backup" in problem


def test_a_failed_run_is_found_among_the_backups_of_a_script(call):
    _, *script_runs = TWO_HOURLY
    (problem,) = list_problems(
        call(*script_runs, add_rare_job(), add_rare_run(DUE, _100="got timeout"))
    )
    assert "got timeout" in problem


@pytest.mark.parametrize(
    "delay", [0, 4 * HOUR + 600, HOUR + 60], ids=["on time", "caught up", "with the other job"]
)
def test_a_good_run_has_its_result(call, delay):
    answer = call(*TWO_HOURLY, add_rare_job(), add_rare_run(DUE - WEEK), add_rare_run(DUE + delay))
    assert not list_problems(answer)
    assert '2 of 2 machines in the backup job were backed up to storage "vault"' in answer.text


@pytest.mark.parametrize("arguments", [{}, LOOKUP], ids=str)
@pytest.mark.parametrize("frequent", [NIGHTLY, TWO_HOURLY])
def test_a_job_without_any_backup_is_a_notice(call, frequent, arguments):
    answer = call(*frequent, add_rare_job(), **arguments)
    (problem,) = list_problems(answer)
    assert problem.startswith("NOTICE: Backup job rare was due on Mon at 21:00")
    assert "The job may be new or changed." in problem
    assert NO_BACKUP_YET not in answer.text


@pytest.mark.parametrize(
    ("task", "vm_id"), [("qmcreate", 102), ("qmrestore", 102), ("qmclone", 100)]
)
def test_a_job_for_a_new_machine_is_no_problem(call, task, vm_id):
    answer = call(*NIGHTLY, add_rare_job(vmid="102"), add_task_at(DUE + DAY - START, task, vm_id))
    assert not list_problems(answer)
    assert NO_BACKUP_YET in answer.text


def test_a_machine_that_was_added_to_a_working_job_is_no_problem(call):
    state = *NIGHTLY, add_rare_job(vmid="100,101,300"), add_rare_run(DUE)
    overview = call(*state)
    assert not list_problems(overview)
    assert f"CT 300 (dns) has {NO_BACKUP_YET}" in overview.text
    assert not list_problems(call(*state, tool="list_machines", name="300"))


def test_a_job_with_a_dumpdir_needs_no_backup_on_a_storage(call):
    assert not list_problems(call(*NIGHTLY, add_rare_job(dumpdir="/mnt/usb")))


def test_a_run_before_the_oldest_task_is_unknown(call):
    consoles = [add_task_at(-n, "vncproxy", 100) for n in range(700)]
    answer = call(*consoles, *add_frequent_job(LAST_NIGHT, DAY, 1), add_rare_job())
    assert not list_problems(answer)
    assert NO_BACKUP_YET not in answer.text
    assert 'backups to storage "vault" on pve1: the search of tasks' in answer.text


@pytest.mark.parametrize("days", [3, 40])
def test_an_aborted_manual_backup_is_a_warning_until_a_good_one(call, days):
    aborted = add_backup_task(
        LAST_NIGHT - days * DAY + HOUR,
        100,
        options="100 --storage vault",
        id="100",
        _100="interrupted by signal",
    )
    (problem,) = list_problems(call(aborted, **LOOKUP))
    assert "interrupted by signal" in problem
    assert not list_problems(call(aborted, *NIGHTLY, **LOOKUP))


def test_a_lookup_has_the_result_of_the_rare_job(call):
    run = add_backup_task(DUE, 102, options="102 --storage vault")
    answer = call(*TWO_HOURLY, add_rare_job(vmid="102"), run, tool="list_machines", name="102")
    assert answer.data["machines"][0]["last_backup"] == DUE + 60


@pytest.mark.parametrize("response", [{"status": 500}, {"data": [{"t": "no content"}]}], ids=str)
def test_a_job_whose_log_is_unreadable_is_not_called_new(call, response):
    log = set_response(f"/nodes/pve1/tasks/UPID:pve1:rare{DUE}:vzdump::root@pam:/log", **response)
    assert not list_problems(call(add_rare_job(vmid="100,101,300"), add_rare_run(DUE), log))


def test_a_job_whose_run_failed_is_not_called_new(call):
    failure = add_failed_backup(DUE, STORAGE_DOWN_ERROR.replace("nas", "vault"))
    (problem,) = list_problems(call(add_rare_job(vmid="100,300"), failure))
    assert problem.startswith("WARNING: Backup of VM 100")


def test_a_run_that_next_run_skips_is_not_due_yet(monkeypatch):
    answer = replay_state(monkeypatch, "ceph-layouts/ceph-paused", 0)
    assert 'no known backup on storage "cephfs" yet' in answer.text


def test_a_job_without_any_backup_keeps_its_notice_while_a_node_is_offline(call):
    offline = set_row("/nodes", "node", "pve2", status="offline", uptime=0)
    (problem,) = list_problems(call(*NIGHTLY, add_rare_job(vmid="100,300"), offline))
    assert "Its runs on pve2 could not be checked. The job may be new" in problem


def test_a_good_repeat_is_found_among_the_backups_of_a_script(call):
    _, *script_runs = TWO_HOURLY
    runs = add_rare_run(DUE, _100="got timeout"), add_rare_run(DUE + 2400)
    assert not list_problems(call(*script_runs, add_rare_job(), *runs))


HOURLY = add_frequent_job(THIS_MORNING - HOUR, HOUR, 90)


def test_a_late_run_that_starts_with_another_job_is_not_called_missed(call):
    runs = add_rare_run(DUE - WEEK), add_rare_run(DUE + DAY + HOUR + 60)
    assert not list_problems(call(*TWO_HOURLY, add_rare_job(), *runs))


def test_a_failed_run_is_found_among_the_backups_of_an_hourly_script(call):
    _, *script_runs = HOURLY
    failure = add_rare_run(DUE, _100="got timeout")
    (problem,) = list_problems(call(*script_runs, add_rare_job(), failure))
    assert "got timeout" in problem
