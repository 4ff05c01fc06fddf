"""Test the warning on a job that is set to delete the backups that another job would keep."""

from functools import partial

import pytest

from tests.support.backup_nights import LAST_NIGHT, call_this_morning
from tests.support.overrides import set_response
from tests.support.replay import record_requests
from tests.support.tasks import DAY, HOUR, SCHEDULE_PATH, add_backup_job

NIGHTLY = {"schedule": "21:00"}
WEEKLY = {"schedule": "thu 21:00", "every": 7 * DAY}
HOURLY = {"schedule": "hourly", "every": HOUR}
MONTHLY = {"schedule": "*-17 21:00", "every": 30 * DAY}
ADVICE = "add or raise Keep Daily, Keep Weekly or Keep Monthly in the retention of"


def keep(**counts):
    return {"prune-backups": {f"keep-{unit}": count for unit, count in counts.items()} or None}


def add_job(name, **options):
    present = {key: value for key, value in options.items() if value is not None}
    return add_backup_job(LAST_NIGHT, id=name, **{"vmid": "100,200"} | present)


def add_jobs(a=(), b=()):
    """By default, job B prunes what job A would keep."""
    return (
        add_job("A", **NIGHTLY | keep(daily=7, weekly=4) | dict(a)),
        add_job("B", **{"schedule": "20:30"} | keep(last=2) | dict(b)),
    )


def set_storage_options(**options):
    return set_response("/storage", [{"storage": "nas"} | options])


@pytest.fixture
def call(monkeypatch):
    return partial(call_this_morning, monkeypatch)


@pytest.fixture
def find_warnings(call):
    def find_warnings(*overrides, **arguments):
        data = call(*overrides, **arguments).data
        return [line for line in data.get("attention", data["notes"]) if "set to delete" in line]

    return find_warnings


def test_the_warning_names_both_jobs_and_their_common_machines(find_warnings):
    (warning,) = find_warnings(*add_jobs({"vmid": "100,101,200"}, {"vmid": "100,102,200"}))
    assert warning == (
        'WARNING: Backup job "B" is set to delete backups of VM 100 (db), CT 200 (web) from '
        'storage "nas" that job "A" alone would keep. Job "B", with schedule "20:30", keeps last '
        '2. Job "A", with schedule "21:00", keeps daily 7, weekly 4. A job counts and prunes all '
        "of a machine's backups there, whichever job made them, except those marked Protected. "
        f'For a longer history, if there is room, {ADVICE} job "B", and lower no count.'
    )


def test_only_the_lookup_of_a_machine_in_both_jobs_has_the_warning(find_warnings):
    jobs = add_jobs({"vmid": "100,101,200"})
    (warning,) = find_warnings(*jobs, tool="list_machines", name="100")
    assert 'backups of VM 100 (db) from storage "nas"' in warning
    assert not find_warnings(*jobs, tool="list_machines", name="101")


CONFLICTS = {
    "half the history, and three days less": (keep(last=6), keep(last=3)),
    "A prunes nothing": (keep(all=1), keep(last=5)),
    "A removes nothing": ({"remove": 0}, {}),
    "B protects its own backups": ({}, {"protected": 1}),
    "both start together": ({}, NIGHTLY),
    "B runs hourly": (keep(daily=7), HOURLY | keep(last=24)),
    "B has maxfiles, as in version 8": ({}, keep() | {"maxfiles": 1}),
    "both write to a directory": (
        {"dumpdir": "/mnt/usb", "protected": 1},
        {"dumpdir": "/mnt/usb/"},
    ),
}


@pytest.mark.parametrize("state", CONFLICTS)
def test_a_conflict_gets_a_warning_that_agrees_with_the_jobs_line(call, state):
    data = call(*add_jobs(*CONFLICTS[state])).data
    (warning,) = (line for line in data["attention"] if "set to delete" in line)
    assert warning.startswith('WARNING: Backup job "B" is set to delete')
    assert warning.endswith(f'{ADVICE} job "B", and lower no count.')
    (line,) = (line for line in data["good_news"] if line.startswith('Backup job "A"'))
    assert 'but job "B" prunes the same backups by its own retention' in line


QUIET_STATES = {
    "equal retentions": add_jobs(WEEKLY | keep(last=4), keep(last=4)),
    "over half the history": add_jobs(keep(last=9), keep(last=5)),
    "under three days less": add_jobs(keep(last=4), keep(last=2)),
    "A leaves B nothing to delete": add_jobs(MONTHLY | keep(monthly=4), WEEKLY | keep(daily=7)),
    "A's retention is unknown": add_jobs(keep()),
    "B's retention is unknown": add_jobs({}, keep()),
    "the storage's retention cannot be read": (
        *add_jobs({}, keep()),
        set_response("/storage", status=500),
    ),
    "A's schedule is unknown": (*add_jobs(), set_response(SCHEDULE_PATH.format("21:00"), [])),
    "B's schedule is unknown": (*add_jobs(), set_response(SCHEDULE_PATH.format("20:30"), [])),
    **{
        f"B's schedule has {problem}": (
            *add_jobs(),
            set_response(SCHEDULE_PATH.format("20:30"), [{"timestamp": LAST_NIGHT}, row]),
        )
        for problem, row in (("a row without a time", {}), ("one time", {"timestamp": LAST_NIGHT}))
    },
    "only the Backup Server prunes": (
        *add_jobs(keep(), keep()),
        set_storage_options(type="pbs", **{"prune-backups": "keep-all=1"}),
    ),
    "another storage or namespace": add_jobs({}, {"storage": "usb"}),
    "other nodes": add_jobs(
        {"node": "pve1", "vmid": "100,300"}, {"node": "pve2", "vmid": "100,300"}
    ),
    "other guests": add_jobs({}, {"vmid": "101"}),
    "B is disabled": add_jobs({}, {"enabled": 0}),
    "A protects its backups": add_jobs({"protected": 1}),
    "B counts only A's backups": add_jobs(WEEKLY | keep(last=4), keep(last=7) | {"protected": 1}),
    "B prunes nothing": add_jobs(keep(daily=30), keep(all=1)),
    "B removes nothing": add_jobs(keep(daily=30), {"remove": 0}),
    "an hourly job relies on a nightly one": (
        *add_jobs(HOURLY | keep(), keep(last=2)),
        set_storage_options(**{"prune-backups": "keep-all=1"}),
    ),
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_jobs_without_a_conflict_get_no_warning(find_warnings, state):
    assert not find_warnings(*QUIET_STATES[state])


@pytest.mark.parametrize("options", [{"prune-backups": "keep-last=2"}, {"maxfiles": 2}], ids=str)
def test_the_storages_counts_must_be_copied_into_a_job_without_its_own(find_warnings, options):
    (warning,) = find_warnings(*add_jobs({}, keep()), set_storage_options(**options))
    assert 'sets no retention, and the setting of storage "nas" keeps last 2.' in warning
    assert warning.endswith(
        "if there is room, first copy the storage's counts into job \"B\", because a job's "
        f'retention replaces its storage\'s. Then {ADVICE} job "B", and lower no count.'
    )


def test_a_job_whose_retention_counts_the_others_backups_is_in_the_advice(call):
    text = call(*add_jobs(WEEKLY | keep(last=4), keep(last=7))).text
    assert f'{ADVICE} jobs "B", "A", and lower no count.' in text
    assert 'keeps last 4, but job "B" prunes the same backups' in text


def test_a_job_that_prunes_nothing_is_never_advised_a_retention(find_warnings):
    storage = set_storage_options(**{"prune-backups": "keep-all=1"})
    (warning,) = find_warnings(*add_jobs(WEEKLY | keep(), keep(last=7)), storage)
    assert 'the setting of storage "nas" prunes nothing.' in warning
    assert warning.endswith(f'if there is room, {ADVICE} job "B", and lower no count.')


def test_each_target_gets_one_warning_of_limited_length(find_warnings):
    jobs = [add_job(f"A{n}", **keep(daily=30)) for n in range(5)]
    jobs += add_job("B", **keep(last=2)), *add_jobs({"storage": "usb"}, {"storage": "usb"})
    nas, usb = find_warnings(*jobs)
    assert nas.count("alone would keep") == 3
    assert "Not listed: 2 more such pairs of jobs." in nas
    assert usb.count('from storage "usb"') == 1


@pytest.mark.parametrize(
    ("b", "is_requested"),
    [({}, False), (keep() | {"vmid": "101"}, False), (keep(), True)],
    ids=["own retentions", "not compared", "compared"],
)
def test_the_storage_is_read_only_for_a_compared_job_without_a_retention(
    call, monkeypatch, b, is_requested
):
    urls = record_requests(monkeypatch)
    call(*add_jobs({}, b))
    assert any(url.endswith("/json/storage") for url in urls) is is_requested


def test_a_job_on_the_default_storage_is_not_known_to_conflict_with_one_on_local(call):
    jobs = add_jobs(WEEKLY | keep(last=4) | {"storage": "local"}, keep(last=7) | {"storage": ""})
    text = call(*jobs).text
    assert 'keeps last 4, but the backups of job "B" may count towards that too.' in text
    assert "set to delete" not in text
