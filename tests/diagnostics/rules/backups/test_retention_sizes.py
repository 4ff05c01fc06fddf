"""Test the notice on a retention that its storage cannot hold."""

from functools import partial

import pytest

from tests.support.backup_space import (
    LOOKUP,
    NO_ROOM,
    PROTECTION,
    RETENTION,
    WEEK_PATH,
    add_job,
    back_up,
    build_figures,
    call_host,
    leave_free,
    mark_as_shared,
    set_retention,
)
from tests.support.faults import delay_response
from tests.support.overrides import set_response, set_row, set_storage
from tests.support.periods import list_section
from tests.support.storage_series import GIB, NOW, STEPS, set_history, set_month
from tests.support.tasks import DAY, HOUR

NOTICE = (
    'NOTICE: The backups of 3 machines will probably outgrow storage "usb" on pve, unless '
    "something else removes or compresses them: at their last sizes, their retention needs about "
    "1.4 TiB, more than the storage's size of 1000.0 GiB. Any other data there needs room too. Add "
    "space, or lower the retention while backups still fit. Lowering it deletes older backups."
)
SIZES = {100: 30, 101: 60, 200: 10}


def keep(**counts):
    return {"prune-backups": {f"keep-{unit}": str(count) for unit, count in counts.items()}}


TWO_WEEKS = keep(daily=14)
JOB = add_job(**TWO_WEEKS)
BACKUPS = back_up(SIZES)
GROWING = leave_free(700, before=800)


@pytest.fixture
def run(monkeypatch):
    return partial(call_host, monkeypatch)


def list_notices(answer):
    return [line for line in list_section(answer, "Problems") if "outgrow" in line]


@pytest.mark.parametrize("step", STEPS)
def test_a_retention_that_cannot_fit_gets_a_notice(run, step):
    answer, _ = run(JOB, BACKUPS, *leave_free(700, before=800, step=step))
    assert list_notices(answer) == [NOTICE]
    assert NOTICE in answer.data["attention"]


@pytest.mark.parametrize(
    "overrides",
    [
        [add_job(**keep(last=3, daily=7, weekly=4))],
        [add_job(), set_retention("keep-daily=10,keep-monthly=4")],
        [JOB, set_retention("keep-last=1")],
        [JOB, add_job(id="old", schedule="20:00", enabled=0)],
        [JOB, back_up({101: 1}, NOW - HOUR, lines=(), by="user", id="101")],
    ],
    ids=["several options", "inherited", "the job's wins", "a disabled job", "a manual backup"],
)
def test_the_count_is_the_sum_of_the_current_options(run, overrides):
    assert list_notices(run(*overrides, BACKUPS, *GROWING)[0]) == [NOTICE]


def test_the_largest_archive_needs_room_once_more(run):
    (notice,) = list_notices(run(add_job(**keep(last=10)), BACKUPS, *GROWING)[0])
    assert "needs about 1.0 TiB, more than the storage's size of 1000.0 GiB" in notice


def test_each_guest_has_the_count_of_its_job(run):
    jobs = add_job(vmid="101", **keep(last=20)), add_job(vmid="100,200", id="b", **keep(last=2))
    (notice,) = list_notices(run(*jobs, BACKUPS, *GROWING)[0])
    assert "needs about 1.3 TiB" in notice


def test_a_guest_with_two_jobs_is_left_out(run):
    jobs = add_job(**keep(last=20)), add_job(vmid="100,200", id="b", **keep(last=2))
    (notice,) = list_notices(run(*jobs, BACKUPS, *GROWING)[0])
    assert notice.startswith("NOTICE: The backups of VM 101 (db) will probably outgrow")
    assert "needs about 1.2 TiB" in notice


def test_an_old_run_is_compared_with_the_week_before_it(run):
    due = NOW - 10 * DAY

    def figures_at(age):
        return (1000, 900) if age > 19 * DAY else build_figures(700, 800, due)(age)

    job = add_job(due, every=30 * DAY, **TWO_WEEKS)
    history = *leave_free(700, since=due), set_month("usb", figures_at, STEPS[1])
    assert list_notices(run(job, back_up(SIZES, due), *history)[0]) == [NOTICE]


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize(("used_before", "expected"), [(300, []), (200, [NOTICE])])
def test_the_whole_week_counts_before_a_run_of_some_days_ago(run, step, used_before, expected):
    due = NOW - 5 * DAY

    def figures_at(age):
        """A script may have freed space three days before the run."""
        return 1000, 300 if age < 5 * DAY else 200 if age < 8 * DAY else used_before

    job = add_job(due, every=14 * DAY, **TWO_WEEKS)
    history = *set_history("usb", figures_at, step), set_month("usb", figures_at, step)
    assert list_notices(run(job, back_up(SIZES, due), *history)[0]) == expected


def put_on_root_disk(name):
    figures = {"disk": 300 * GIB, "maxdisk": 1000 * GIB}
    return *leave_free(700, before=800, name=name), set_row("/nodes", "node", "pve", **figures)


def test_the_storage_local_belongs_on_the_root_disk(run):
    state = add_job(storage="local", **TWO_WEEKS), back_up(SIZES, storage="local")
    answer, _ = run(*state, *put_on_root_disk("local"))
    assert list_notices(answer) == [NOTICE.replace("usb", "local")]


def clean_up_before_each_run(age):
    return 1000, 200 if 8 * HOUR <= age % DAY < 20 * HOUR else 300


RUNNING = {"status": "RUNNING", "endtime": None, "end": ("INFO: status = running",)}
QUIET_STATES = {
    "it fits": [add_job(**keep(last=9)), BACKUPS, *GROWING],
    "two jobs": [JOB, add_job(id="b", schedule="20:00", **TWO_WEEKS), BACKUPS, *GROWING],
    "protected archives": [JOB, back_up(SIZES, lines=[PROTECTION, RETENTION]), *GROWING],
    "no retention in the log": [JOB, back_up(SIZES, lines=()), *GROWING],
    "now keep-all": [add_job(**keep(all=1)), set_retention("keep-last=14"), BACKUPS, *GROWING],
    "now remove=0": [add_job(remove=0, **TWO_WEEKS), BACKUPS, *GROWING],
    "now protected": [add_job(protected=1, **TWO_WEEKS), BACKUPS, *GROWING],
    "a retention in vzdump.conf": [add_job(), BACKUPS, *GROWING],
    "levelled off": [JOB, BACKUPS, *leave_free(700, before=700)],
    "too little growth": [JOB, BACKUPS, *leave_free(700, before=779)],
    "a script frees space": [JOB, BACKUPS, *set_history("usb", clean_up_before_each_run)],
    "no history": [JOB, BACKUPS, *GROWING, set_response(WEEK_PATH, [])],
    "the next backup does not fit": [JOB, back_up({101: 460}), *leave_free(59, before=450)],
    "under half full, and it does not fit": [JOB, back_up({101: 510}), *leave_free(505, 1000)],
    "a backup had no room": [add_job(**keep(last=20)), back_up(SIZES, _200=NO_ROOM), *GROWING],
    "a running backup": [JOB, BACKUPS, back_up({100: 30}, NOW - 600, **RUNNING), *GROWING],
    "98% full": [add_job(**keep(last=99)), back_up({101: 15}), *leave_free(20, before=35)],
    "inactive": [JOB, BACKUPS, *GROWING, set_storage("usb", active=0)],
    "on the root disk": [JOB, BACKUPS, *put_on_root_disk("usb")],
    "an unmounted share": [JOB, BACKUPS, *put_on_root_disk("usb"), set_storage("usb", shared=1)],
    "marked as shared": [JOB, BACKUPS, *GROWING, *mark_as_shared(1000, 100)],
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_these_states_get_no_notice(run, state):
    assert not list_notices(run(*QUIET_STATES[state])[0])


def test_a_growth_of_four_fifths_of_the_archives_is_enough(run):
    assert list_notices(run(JOB, BACKUPS, *leave_free(700, before=780))[0]) == [NOTICE]


def test_the_notice_gives_way_to_the_finding_on_the_next_backup(run):
    answer, _ = run(JOB, BACKUPS, *leave_free(65, before=165))
    (finding,) = (line for line in answer.data["attention"] if "backup of VM 101" in line)
    assert "may not fit" in finding
    assert not list_notices(answer)


@pytest.mark.parametrize("call", [LOOKUP, {"tool": "list_storage"}], ids=str)
def test_only_the_overview_has_the_notice(run, call):
    assert not list_notices(run(add_job(**keep(last=20)), BACKUPS, *GROWING, **call)[0])


def test_a_late_history_is_listed_as_not_checked(run):
    answer, _ = run(JOB, BACKUPS, *GROWING, delay_response(WEEK_PATH, 20))
    assert "whether the backups' retention fits" in " ".join(list_section(answer, "Not checked"))


def test_an_unread_retention_is_listed_as_not_checked(run):
    answer, _ = run(add_job(), BACKUPS, *GROWING, set_response("/storage", status=500))
    assert "storage configuration" in " ".join(list_section(answer, "Not checked"))


@pytest.mark.parametrize(
    ("job", "expected"),
    [(add_job(**keep(last=2)), set()), (add_job(), set()), (JOB, {WEEK_PATH})],
    ids=["it fits", "inherited", "it cannot fit"],
)
def test_only_a_likely_notice_costs_a_request(run, job, expected):
    _, without_sizes = run(job, back_up(dict.fromkeys(SIZES)), *GROWING)
    assert run(job, BACKUPS, *GROWING)[1] - without_sizes == expected
