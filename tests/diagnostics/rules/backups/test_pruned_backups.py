"""Test the warning on a job that is set to delete the backups that another job would keep."""

import re
from functools import partial

import pytest

from tests.support.backup_nights import LAST_NIGHT, call_this_morning
from tests.support.overrides import set_resource, set_response
from tests.support.periods import list_section
from tests.support.pruning import list_warnings, parse_advice
from tests.support.replay import record_requests
from tests.support.tasks import DAY, HOUR, SCHEDULE_PATH, add_backup_job

NIGHTLY = {"schedule": "21:00"}
WEEKLY = {"schedule": "thu 21:00", "every": 7 * DAY}
HOURLY = {"schedule": "hourly", "every": HOUR}
UNCOMPARED = (
    'Also check job "C", which could not be compared (a retention can come from /etc/vzdump.conf). '
    "Any job that prunes the same backups needs at least the new counts too, or more backups can "
    "be lost."
)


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
    return lambda *overrides, **arguments: list_warnings(call(*overrides, **arguments))


def test_the_warning_names_both_jobs_and_their_common_machines(find_warnings):
    (warning,) = find_warnings(*add_jobs({"vmid": "100,101,200"}, {"vmid": "100,102,200"}))
    assert warning == (
        "WARNING: One backup job is set to delete backups of VM 100 (db), CT 200 (web) from "
        'storage "nas" that another job would keep if it ran alone. Older backups may be gone '
        'already. Job "A", with schedule "21:00", keeps daily 7, weekly 4. Job "B", with schedule '
        '"20:30", keeps last 2. A job counts and prunes all of a machine\'s backups there, '
        "whichever job made them, except those marked Protected. To fix this, first mark any "
        "backup that must stay as Protected. Then, if there is room, set the retention of each of "
        "these jobs to Keep Last 2, Keep Daily 7 and Keep Weekly 4 (which keeps up to 13 backups "
        "of each of their machines)."
    )


def test_jobs_with_different_advice_are_named(find_warnings):
    (warning,) = find_warnings(*add_jobs(keep(last=7), HOURLY | keep(last=24)))
    assert warning.endswith(
        'set the retention of job "A" to Keep Last 7 and Keep Daily 7 (which keeps up to 14 '
        'backups of each of its machines), and that of job "B" to Keep Last 24 and Keep Daily 7 '
        "(which keeps up to 31 backups of each of its machines). Shared machines link these jobs, "
        "so changing only some can delete more."
    )


def test_only_the_lookup_of_a_machine_in_both_jobs_has_the_warning(find_warnings):
    jobs = add_jobs({"vmid": "100,101,200"})
    (warning,) = find_warnings(*jobs, tool="list_machines", name="100")
    assert 'backups of VM 100 (db) from storage "nas"' in warning
    assert not find_warnings(*jobs, tool="list_machines", name="101")


def test_a_template_links_jobs_but_gets_no_warning(call):
    template = set_resource("qemu/101", template=1, status="stopped")
    third = add_job("C", **keep(last=1), vmid="101")
    answer = call(*add_jobs({"vmid": "100,101"}), third, template)
    assert parse_advice(answer).keys() == {"A", "B", "C"}
    assert "backups of VM 100 (db) from" in answer.text


CONFLICTS = {
    "under half the history": (keep(last=7), keep(last=3)),
    "counts with leading zeros": (keep(last="010"), keep(last="02")),
    "A prunes nothing": (keep(all=1), keep(last=3)),
    "A has only counts of 0": (keep(last="0"), keep(last=3)),
    "A removes nothing": ({"remove": 0}, {}),
    "B protects its own backups": ({}, {"protected": 1}),
    "both start together": ({}, NIGHTLY),
    "B runs hourly": (keep(daily=7), HOURLY | keep(last=24)),
    "B has maxfiles, as in version 8": ({}, keep() | {"maxfiles": 1}),
    "B has a date to come": ({}, {"schedule": "2027-*-* 20:30"}),
    "B's schedule is unknown": ({}, {"next-run": 0}),
    "both write to a directory": (
        {"dumpdir": "/mnt/usb", "protected": 1},
        {"dumpdir": "/mnt/usb/"},
    ),
}


@pytest.mark.parametrize("state", CONFLICTS)
def test_a_conflict_gets_a_warning_that_agrees_with_the_jobs_line(call, state):
    answer = call(*add_jobs(*CONFLICTS[state]))
    assert "B" in parse_advice(answer)
    (line,) = (line for line in answer.data["good_news"] if line.startswith('Backup job "A"'))
    assert 'but job "B" prunes the same backups by another retention' in line


QUIET_STATES = {
    "equal retentions": add_jobs(WEEKLY | keep(daily=4), keep(daily=4)),
    "half the history": add_jobs(keep(last=6), keep(last=3)),
    "A's retention is unknown": add_jobs(keep()),
    "B's retention is unknown": add_jobs({}, keep()),
    "neither job has a retention of its own": (
        *add_jobs(WEEKLY | keep(), keep()),
        set_storage_options(**{"prune-backups": "keep-last=4"}),
    ),
    "the storage's retention cannot be read": (
        *add_jobs({}, keep()),
        set_response("/storage", status=500),
    ),
    "A's schedule is unknown": (*add_jobs(), set_response(SCHEDULE_PATH.format("21:00"), [])),
    **{
        f"A's schedule has {problem}": (
            *add_jobs(),
            set_response(SCHEDULE_PATH.format("21:00"), [{"timestamp": LAST_NIGHT}, row]),
        )
        for problem, row in (("a row without a time", {}), ("one time", {"timestamp": LAST_NIGHT}))
    },
    "no schedule is known": add_jobs({"next-run": 0}, {"next-run": 0}),
    "neither job prunes": (
        *add_jobs(keep(all=1), keep()),
        set_storage_options(type="pbs", **{"prune-backups": "keep-all=1"}),
    ),
    "another storage or namespace": add_jobs({}, {"storage": "usb"}),
    "other nodes": add_jobs(
        {"node": "pve1", "vmid": "100,300"}, {"node": "pve2", "vmid": "100,300"}
    ),
    "other guests": add_jobs({}, {"vmid": "101"}),
    "B's date has passed": add_jobs({}, {"schedule": "2025-*-01 03:00", "next-run": 0}),
    "B is disabled": add_jobs({}, {"enabled": 0}),
    "A protects its backups": add_jobs({"protected": 1}),
    "B counts only A's backups": add_jobs(WEEKLY | keep(last=4), keep(last=7) | {"protected": 1}),
    "B prunes nothing": add_jobs(keep(daily=30), keep(all=1)),
    "B removes nothing": add_jobs(keep(daily=30), {"remove": 0}),
    "an hourly job relies on a nightly one": (
        *add_jobs(HOURLY | keep(), keep(daily=2)),
        set_storage_options(**{"prune-backups": "keep-all=1"}),
    ),
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_jobs_without_a_conflict_get_no_warning_of_any_kind(find_warnings, state):
    assert not find_warnings(*QUIET_STATES[state])


@pytest.mark.parametrize("options", [{"prune-backups": "keep-last=03"}, {"maxfiles": 3}], ids=str)
def test_the_advice_includes_the_counts_that_a_job_has_from_its_storage(call, options):
    answer = call(*add_jobs(WEEKLY | keep(weekly=8), keep()), set_storage_options(**options))
    assert 'sets no retention, and the setting of storage "nas" keeps last 3.' in answer.text
    assert parse_advice(answer) == {job: {"last": 3, "weekly": 8} for job in "AB"}


@pytest.mark.parametrize("setting", ["keep-all=1", "keep-last=0"])
def test_a_job_that_prunes_nothing_gets_no_counts_but_still_loses_backups(call, setting):
    storage = set_storage_options(**{"prune-backups": setting})
    answer = call(*add_jobs(WEEKLY | keep(), keep(last=7)), storage)
    assert parse_advice(answer) == {"B": {"last": 7, "weekly": 7}}
    (warning,) = list_warnings(answer)
    assert 'the setting of storage "nas" prunes nothing.' in warning
    assert warning.endswith(
        'Even then, the older backups of job "A" are pruned by another job. Higher counts in all '
        "jobs that prune keep more of them."
    )


@pytest.mark.parametrize(
    ("options", "setting", "may_fail", "loses_backups"),
    [
        (keep(last=3), "keep-all=1", True, True),
        (keep(), "keep-last=3", True, True),
        (keep(), "", True, True),
        (keep(), "keep-all=1", False, True),
        (keep(all=1), "keep-last=3", False, True),
        (keep(last=3) | {"protected": 1}, "keep-all=1", False, False),
    ],
    ids=str,
)
def test_a_job_with_counts_that_removes_nothing_must_keep_all_backups(
    call, options, setting, may_fail, loses_backups
):
    storage = set_storage_options(**{"prune-backups": setting})
    answer = call(*add_jobs(), add_job("C", **options, remove=0), storage)
    assert parse_advice(answer).keys() == {"A", "B"}
    assert ('Also tick "Keep all backups" in job "C"' in answer.text) is may_fail
    assert ('the older backups of job "C" are pruned' in answer.text) is loses_backups


@pytest.mark.parametrize(
    ("storages", "setting"),
    [([{"storage": "nas"}], "sets no retention."), ([], "sets no retention (its storage may).")],
    ids=["visible", "hidden"],
)
def test_a_job_whose_retention_is_unknown_is_described_but_gets_no_counts(call, storages, setting):
    answer = call(*add_jobs(), add_job("C"), set_response("/storage", storages))
    assert f'Job "C", with schedule "21:00", {setting}' in answer.text
    assert parse_advice(answer).keys() == {"A", "B"}
    assert f"as Protected. {UNCOMPARED} Then," in answer.text


ON_LOCAL = add_jobs({"storage": "local"}, {"storage": "local"})
ALL_POOLS = set_response("/access/permissions", {"/pool": {"Pool.Audit": 1}})
NO_POOLS = (
    set_response("/access/permissions", {"/": {"Sys.Audit": 1}, "/vms": {"VM.Audit": 1}}),
    *(set_resource(f"qemu/{vm_id}", pool="") for vm_id in (100, 200)),
)


@pytest.mark.parametrize(
    ("overrides", "is_named"),
    [
        ((*ON_LOCAL, add_job("C", **keep(last=9), storage="")), True),
        ((*ON_LOCAL, add_job("C", **keep(all=1), storage="")), False),
        ((*add_jobs(), add_job("C", **keep(last=9), storage="")), False),
        ((*add_jobs(), add_job("C", **keep(last=9), pool="prod"), *NO_POOLS), True),
        ((*add_jobs(), add_job("C", **keep(last=9), pool="prod", storage="usb"), *NO_POOLS), False),
        ((*add_jobs(), add_job("C", **keep(last=9), pool="empty"), ALL_POOLS), False),
    ],
    ids=["default storage", "no pruning", "not local", "hidden pool", "elsewhere", "visible pool"],
)
def test_a_job_that_may_share_the_backups_unseen_must_be_checked_first(call, overrides, is_named):
    answer = call(*overrides)
    assert parse_advice(answer).keys() == {"A", "B"}
    assert (UNCOMPARED in answer.text) is is_named
    assert ("each of these jobs" in answer.text) is not is_named


NO_SCHEDULE = set_response(SCHEDULE_PATH.format("hourly"), status=500)
NO_STORAGES = set_response("/storage", status=500)


@pytest.mark.parametrize(
    "state",
    [
        (add_job("C", **HOURLY | keep(last=168)), NO_SCHEDULE),
        (add_job("C", **HOURLY | keep(all=1)), NO_SCHEDULE),
        (add_job("C"), NO_STORAGES),
    ],
    ids=["schedule", "schedule of a job without pruning", "retention"],
)
def test_no_change_is_advised_while_a_jobs_setting_cannot_be_read(find_warnings, state):
    (warning,) = find_warnings(*add_jobs(), *state)
    assert warning.endswith(
        "as Protected. Then ask again before you change a retention: the counts depend on a job's "
        "schedule or retention that could not be read."
    )


def test_a_failed_request_that_no_count_depends_on_withholds_nothing(call):
    protecting = add_job("C", **HOURLY | keep(last=2), protected=1)
    assert parse_advice(call(*add_jobs(), protecting, NO_SCHEDULE, NO_STORAGES)).keys() == {*"ABC"}


def test_each_target_gets_its_own_warning(find_warnings):
    on_usb = [add_job(f"U{n}", **keep(daily=n), storage="usb") for n in (2, 30)]
    nas, usb = find_warnings(*add_jobs(), *on_usb)
    assert 'from storage "nas"' in nas
    assert 'from storage "usb"' in usb


def test_six_jobs_are_described_but_the_advice_names_all_however_long_it_gets(call):
    names = [f"{n:02} {'of the weekly office backups ' * 2}".strip()[:60] for n in range(60)]
    jobs = [add_job(f"id{n}", **keep(daily=2), comment=name) for n, name in enumerate(names)]
    answer = call(*jobs, add_job("A", **keep(daily=30)))
    assert parse_advice(answer) == {name: {"daily": 30} for name in names}
    (warning,) = list_warnings(answer)
    assert warning in answer.text
    assert warning.count(", with schedule ") == 6
    assert 'Job "A", with schedule "21:00", keeps daily 30.' in warning
    assert "Not described: 55 more jobs." in warning


def test_advice_for_more_jobs_than_are_described_names_them(call):
    others = [add_job(f"C{n}", **keep(last=1)) for n in range(5)]
    assert parse_advice(call(*add_jobs(), *others)).keys() == {*"AB", *(f"C{n}" for n in range(5))}


def test_advice_for_one_job_does_not_warn_of_changing_only_some(find_warnings):
    (warning,) = find_warnings(*add_jobs(keep(last=7)))
    assert warning.endswith("(which keeps up to 7 backups of each of its machines).")


def test_a_lookup_describes_its_machines_own_jobs_first(find_warnings):
    others = [add_job(f"C{n}", **keep(daily=10 + n), vmid="101") for n in range(6)]
    jobs = *others, *add_jobs({"vmid": "100,101"})
    (warning,) = find_warnings(*jobs, tool="list_machines", name="100")
    assert 'Job "B", with' in warning


def test_jobs_with_the_same_comment_are_told_apart_by_their_ids(find_warnings):
    namesake = add_job("C", **keep(all=1), comment="night", vmid="101")
    (warning,) = find_warnings(*add_jobs(keep(last=7), {"comment": "night"}), namesake)
    assert 'set the retention of job "night" (ID "B") to Keep Last 7' in warning


@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
def test_a_job_whose_date_has_passed_prunes_no_other_jobs_backups(call, arguments):
    text = call(*QUIET_STATES["B's date has passed"], **arguments).text
    assert "keeps daily 7, weekly 4" in text
    assert 'job "B" prunes' not in text
    assert 'keeps last 2, but job "A" prunes the same backups' in text


def test_the_clause_of_a_job_compares_only_counts(call):
    answer = call(*add_jobs(WEEKLY | keep(last=4), keep(last=7)))
    assert 'keeps last 4, but the backups of job "B" count towards that too.' in answer.text
    assert 'keeps last 7, but job "A" prunes the same backups by another retention.' in answer.text


@pytest.mark.parametrize(
    ("b", "is_requested"),
    [({}, False), (keep() | {"vmid": "101"}, True), (keep(), True)],
    ids=["own retentions", "not compared", "compared"],
)
def test_the_storage_is_read_only_for_a_job_without_a_retention(call, monkeypatch, b, is_requested):
    urls = record_requests(monkeypatch)
    call(*add_jobs({}, b))
    assert any(url.endswith("/json/storage") for url in urls) is is_requested


def test_a_job_on_the_default_storage_is_not_known_to_conflict_with_one_on_local(call):
    jobs = add_jobs(WEEKLY | keep(last=4) | {"storage": "local"}, keep(last=7) | {"storage": ""})
    answer = call(*jobs)
    assert 'keeps last 4, but the backups of job "B" may count towards that too.' in answer.text
    assert not list_warnings(answer)


def add_own_jobs(*vm_ids, storage="nas"):
    """Give machines two conflicting jobs that have no other guests."""
    options = {"vmid": ",".join(map(str, vm_ids)), "storage": storage}
    return [add_job(f"{storage}-{vm_ids[0]}-{n}", **keep(daily=n), **options) for n in (2, 30)]


def add_guests_with_own_jobs(vm_ids):
    guest = {"type": "qemu", "node": "pve1", "status": "stopped"}
    guests = [set_resource(f"qemu/{n}", vmid=n, name=f"vm{n}", **guest) for n in vm_ids]
    return [*guests, *(*add_own_jobs(vm_id) for vm_id in vm_ids)]


def test_many_conflicts_displace_neither_other_problems_nor_gaps(call):
    answer = call(
        *add_guests_with_own_jobs(range(1000, 1070)),
        *add_own_jobs(100, 101),
        set_response("/nodes/pve2/tasks?source=all", status=500),
    )
    largest, second, third, others = list_warnings(answer)
    assert "backups of VM 100 (db), VM 101 (files) from" in largest
    assert all("Keep Daily 30" in warning for warning in (largest, second, third))
    assert others == (
        "WARNING: Backup jobs are set to delete backups of machines "
        f"{', '.join(map(str, range(1002, 1070)))} that other jobs would keep if they ran alone. "
        "For the retentions to set, look up each machine: call list_machines with a name such as "
        '"ID 1002".'
    )
    assert "not in any enabled backup job" in answer.text
    assert list_section(answer, "Not checked")
    assert "Not shown" not in answer.text


def test_the_conflicts_of_the_same_machines_stay_together(find_warnings):
    vm_ids = 100, 101, 102, 200
    jobs = [*add_own_jobs(n, storage=storage) for storage in ("nas", "usb") for n in vm_ids]
    *described, others = find_warnings(*jobs)
    assert len(described) == 6
    assert "backups of CT 200 (web) that other jobs" in others


def test_a_lookup_has_the_counts_for_all_of_its_storages(call):
    jobs = [*add_own_jobs(100, storage=storage) for storage in "abcde"]
    answer = call(*jobs, tool="list_machines", name="100")
    assert parse_advice(answer) == {f"{storage}-100-2": {"daily": 30} for storage in "abcde"}


def test_a_lookup_has_its_counts_although_its_id_is_part_of_other_names(call):
    state = *add_guests_with_own_jobs(range(1000, 1004)), *add_own_jobs(100)
    assert parse_advice(call(*state, tool="list_machines", name="100"))["nas-100-2"] == {
        "daily": 30
    }


def test_the_advised_lookup_has_its_counts_although_many_names_contain_the_id(call):
    state = [*add_guests_with_own_jobs(range(1000, 1020)), *add_own_jobs(100)]
    state += [*add_own_jobs(1000 + n, 1001 + n, storage="usb") for n in (0, 2, 4)]
    name = re.search(r'a name such as "(.+)"', list_warnings(call(*state))[-1])[1]
    answer = call(*state, tool="list_machines", name=name)
    assert parse_advice(answer) == {"nas-100-2": {"daily": 30}}
