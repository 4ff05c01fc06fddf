"""Test the sizes of backups, and the finding that the next ones will not fit."""

from functools import partial

import pytest

from tests.support.backup_space import (
    LAST_NIGHT,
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
from tests.support.overrides import set_machine, set_response, set_storage
from tests.support.periods import list_section
from tests.support.storage_series import GIB, NOW, STEPS, build_rows, set_history, set_month
from tests.support.tasks import DAY, HOUR, add_backup_task

WARNING = (
    'WARNING: The next backup of VM 101 (db) will probably not fit on storage "usb" on pve, unless '
    "space is freed first or there is less data now: the last took 223.0 GiB, and 212.0 GiB is "
    "free. A new backup must fit before old ones are pruned. Add or free space, but keep each "
    "machine's latest backup."
)


def list_findings(answer):
    return [line for line in list_section(answer, "Problems") if "The next backup" in line]


def list_sizes(answer):
    return [line for line in list_section(answer, "Backups") if " wrote " in line]


NIGHTLY = (add_job(), back_up())
WROTE = 'to storage "usb" on pve wrote'
TOO_FULL = leave_free(212)
UNPRUNED = back_up({100: 150, 101: 160, 200: 2}, lines=())


@pytest.fixture
def run(monkeypatch):
    return partial(call_host, monkeypatch)


def test_the_overview_has_the_sizes_and_the_free_space(run):
    answer, _ = run(*NIGHTLY, *leave_free(600, reserve=50))
    (line,) = list_sizes(answer)
    assert line == (
        'Together, the latest good backups of the 3 machines to storage "usb" on pve wrote 325.0 '
        "GiB, and the storage has 550.0 GiB free. Older backups can take further space. Largest: "
        "VM 101 (db) 223.0 GiB, VM 100 (web) 100.0 GiB, CT 200 (dns) 2.0 GiB."
    )
    assert line in answer.data["good_news"]


def test_backups_are_the_latest_only_of_their_storage(run):
    weekly = add_job(LAST_NIGHT - 3 * DAY, every=7 * DAY), back_up(time=LAST_NIGHT - 3 * DAY)
    nightly = add_job(storage="nas", id="nightly", schedule="20:00")
    later = back_up({100: 1, 101: 2, 200: 3}, storage="nas")
    sizes = " ".join(list_sizes(run(*weekly, nightly, later)[0]))
    assert f"the latest good backups of the 3 machines {WROTE} 325.0 GiB" in sizes
    assert 'the latest good backups of the 3 machines to storage "nas" wrote 6.0 GiB' in sizes


def test_the_sizes_are_those_of_the_good_backups_if_later_ones_failed(run):
    failed = back_up(
        {100: 1, 101: None, 200: 2}, _101="job failed with err -5 - Input/output error"
    )
    answer, _ = run(add_job(), back_up(time=LAST_NIGHT - 9 * DAY), failed)
    assert f"the latest good backups of the 3 machines {WROTE} 226.0 GiB" in list_sizes(answer)[0]


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ([add_job(), back_up({100: 1, 101: 2})], f"backups of 2 of the 3 machines {WROTE} 3.0 GiB"),
        ([add_job(vmid="100,101"), back_up()], f"backups of the 2 machines {WROTE} 323.0 GiB"),
        ([add_job(vmid="100"), back_up()], f"latest good backup of VM 100 (web) {WROTE} 100.0 GiB"),
        ([add_job(), back_up({100: 1})], f"of VM 100 (web) (1 of the 3 machines) {WROTE} 1.0 GiB"),
        ([add_job(storage="nas"), back_up(storage="nas")], 'to storage "nas" wrote 325'),
        ([*NIGHTLY, add_job(id="other", schedule="20:00")], f"of the 3 machines {WROTE} 325.0 GiB"),
        ([*NIGHTLY, back_up({101: 23}, NOW - HOUR, by="user", id="101")], "wrote 125.0 GiB"),
        (
            [
                *NIGHTLY,
                back_up(time=NOW - HOUR),
                set_response(
                    f"/nodes/pve/tasks/UPID:pve:{NOW - HOUR}:vzdump::root@pam:/log", status=500
                ),
            ],
            "the latest known good backups",
        ),
        (
            [
                add_job(storage=""),
                back_up(storage="", lines=["INFO: creating vzdump archive '/var/lib/vz/dump/a'"]),
            ],
            'to storage "local" on pve wrote 325.0 GiB',
        ),
    ],
    ids=[
        "missing",
        "not in a job",
        "one",
        "one known",
        "shared",
        "two jobs",
        "manual",
        "unread",
        "default",
    ],
)
def test_the_line_says_what_it_counts(run, overrides, expected):
    (line,) = list_sizes(run(*overrides)[0])
    assert expected in line


@pytest.mark.parametrize(
    "overrides",
    [[add_job(), back_up({100: None})], [add_job(enabled=0), back_up()]],
    ids=["Backup Server", "disabled job"],
)
def test_there_is_no_line_without_a_size_or_a_job(run, overrides):
    assert not list_sizes(run(*overrides)[0])


@pytest.mark.parametrize(
    ("logged", "size", "text"),
    [("0KB", 0, "0 KiB"), ("145MB", 145 << 20, "145.0 MiB"), ("1.50TB", 1536 * GIB, "1.5 TiB")],
)
def test_a_machines_last_backup_has_its_size(run, logged, size, text):
    steps = {101: [f"INFO: archive file size: {logged}"]}
    answer, _ = run(add_job(), add_backup_task(LAST_NIGHT, 101, node="pve", steps=steps), **LOOKUP)
    assert answer.data["machines"][0]["last_backup_size"] == size
    assert f'Last backup: {text}, 13:11 (8 h ago) to "nas"' in answer.text


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("call", [{}, LOOKUP], ids=["overview", "lookup"])
def test_less_free_space_than_the_largest_archive_is_a_warning(run, call, step):
    assert list_findings(run(*NIGHTLY, *leave_free(212, step=step), **call)[0]) == [WARNING]


@pytest.mark.parametrize("call", [{}, LOOKUP], ids=["overview", "lookup"])
@pytest.mark.parametrize(
    ("space", "figures"),
    [
        (leave_free(260), "260.0 GiB is free. A new backup"),
        (leave_free(270, reserve=50), "220.0 GiB is free. Another 50.0 GiB is unused, but"),
    ],
    ids=["narrow", "reserve"],
)
def test_a_narrow_fit_is_a_notice(run, space, figures, call):
    (finding,) = list_findings(run(*NIGHTLY, *space, **call)[0])
    assert finding.startswith(
        'NOTICE: The next backup of VM 101 (db) may not fit on storage "usb" on pve: the last took '
        f"223.0 GiB, and {figures}"
    )


def test_a_scheduled_archive_wins_over_a_later_manual_one(run):
    manual = back_up({101: 5}, NOW - HOUR, by="user", id="101")
    (finding,) = list_findings(run(*NIGHTLY, manual, *TOO_FULL)[0])
    assert "the last scheduled one took 223.0 GiB" in finding


def test_a_manual_archive_counts_if_there_is_no_other(run):
    assert list_findings(run(add_job(), back_up(by="user"), *TOO_FULL)[0]) == [WARNING]


@pytest.mark.parametrize(
    "overrides",
    [
        [add_job(), UNPRUNED],
        [add_job(), UNPRUNED, set_retention("keep-all=1")],
        [add_job(remove=0), UNPRUNED, set_retention("keep-last=2")],
        [
            add_job(protected=1),
            back_up({100: 150, 101: 160, 200: 2}, lines=[PROTECTION, RETENTION]),
        ],
    ],
    ids=["no retention", "keep-all", "the job's setting wins", "protected"],
)
def test_archives_that_are_never_pruned_add_up(run, overrides):
    (finding,) = list_findings(run(*overrides, *TOO_FULL)[0])
    assert finding.startswith(
        'WARNING: The next backups of 3 machines will probably not fit on storage "usb" on pve, '
        "unless space is freed first or there is less data now: the last took 312.0 GiB together, "
        "and 212.0 GiB is free. Proxmox does not prune these machines' old backups"
    )


PRUNING_JOB = {"id": "weekly", "schedule": "20:00", "prune-backups": {"keep-last": "2"}}
QUIET_STATES = {
    "enough room": [*NIGHTLY, *leave_free(270)],
    "under half full": [add_job(), back_up({101: 600}), *leave_free(510, before=900)],
    "98% full": [*NIGHTLY, *leave_free(20)],
    "no size": [*NIGHTLY, *TOO_FULL, set_storage("usb", total=0, used=0, avail=0)],
    "inactive": [*NIGHTLY, *TOO_FULL, set_storage("usb", active=0)],
    "it fitted without room": [*NIGHTLY, *leave_free(212, before=212)],
    "no history": [*NIGHTLY, *TOO_FULL, set_response(WEEK_PATH, [])],
    "an unplugged disk": [
        *NIGHTLY,
        *set_history("usb", lambda age: (1000, 100) if age > 4 * HOUR else (29.4, 20)),
    ],
    "a running backup": [
        *NIGHTLY,
        *TOO_FULL,
        back_up(
            {100: 100}, NOW - 600, status="RUNNING", endtime=None, end=("INFO: status = running",)
        ),
    ],
    "just after a backup": [*NIGHTLY, *TOO_FULL, back_up({100: 100}, NOW - 150, id="100")],
    "its own backup had no room": [
        *NIGHTLY,
        back_up({101: 223}, NOW - HOUR, id="101", _101=NO_ROOM),
        *TOO_FULL,
    ],
    "a retention in the log": [add_job(), back_up({100: 150, 101: 160}), *TOO_FULL],
    "a retention on the storage": [add_job(), UNPRUNED, set_retention("keep-last=2"), *TOO_FULL],
    "a retention in another job": [add_job(), add_job(**PRUNING_JOB), UNPRUNED, *TOO_FULL],
    "an unread retention": [add_job(), UNPRUNED, set_response("/storage", status=500), *TOO_FULL],
    "manual backups": [add_job(), back_up({100: 150, 101: 160}, lines=(), by="user"), *TOO_FULL],
    "another job protects": [
        add_job(),
        add_job(id="monthly", schedule="20:00", protected=1),
        back_up({100: 150, 101: 160}),
        *TOO_FULL,
    ],
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_these_states_get_no_finding(run, state):
    assert not list_findings(run(*QUIET_STATES[state])[0])


@pytest.mark.parametrize(
    "other",
    [back_up({100: 100}, NOW - 200, id="100"), back_up({100: 1}, NOW - 70, "nas", id="100")],
    ids=["over two minutes ago", "to another storage"],
)
def test_another_backup_does_not_end_the_warning(run, other):
    assert list_findings(run(*NIGHTLY, other, *TOO_FULL)[0]) == [WARNING]


def set_free_space(free_at, step=STEPS[0]):
    """`free_at` maps the time since the start of last night's task to the free GiB."""
    return set_history("usb", lambda age: (1000, 1000 - free_at(NOW - age - LAST_NIGHT)), step)


@pytest.mark.parametrize("step", STEPS)
def test_another_archive_just_before_the_task_does_not_hide_the_room(run, step):
    space = set_free_space(lambda t: 212 if t > 0 else 100 if t > -2.5 * HOUR else 230, step)
    assert list_findings(run(*NIGHTLY, *space)[0]) == [WARNING]


def test_the_room_counts_before_the_task_and_not_before_the_archive(run):
    backup = back_up(waited=2 * HOUR)
    taken = set_free_space(lambda t: 230 if t <= 0 else 100 if t < 3 * HOUR else 212)
    assert list_findings(run(add_job(), backup, *taken)[0]) == [WARNING]
    freed_by_hook = set_free_space(lambda t: 450 if 0 < t < 3 * HOUR else 212)
    assert not list_findings(run(add_job(), backup, *freed_by_hook)[0])


@pytest.mark.parametrize("step", STEPS)
def test_a_clean_up_twelve_hours_before_the_task_is_no_room(run, step):
    space = set_free_space(lambda t: 450 if t % (12 * HOUR) < 2 * HOUR else 212, step)
    assert not list_findings(run(*NIGHTLY, *space)[0])


def test_the_last_row_with_figures_counts_if_the_node_was_off_before_the_task(run):
    rows = build_rows(build_figures(212, 450, LAST_NIGHT), STEPS[0], 7)
    rows = [{"time": r["time"]} if 0 <= LAST_NIGHT - r["time"] < 10 * HOUR else r for r in rows]
    assert list_findings(run(*NIGHTLY, *TOO_FULL, set_response(WEEK_PATH, rows))[0]) == [WARNING]


def test_an_old_run_is_compared_with_the_months_history(run):
    due = NOW - 10 * DAY
    month = set_month("usb", build_figures(212, 450, due), STEPS[1])
    job = add_job(due, every=30 * DAY)
    answer, _ = run(job, back_up(time=due), *leave_free(212, since=due), month)
    assert list_findings(answer) == [WARNING]


def test_an_archive_from_before_the_history_hides_no_other(run):
    backups = back_up({200: 300}, NOW - 40 * DAY, lines=()), back_up({100: 2, 101: 223}, lines=())
    (finding,) = list_findings(run(add_job(), *backups, *TOO_FULL)[0])
    assert "the last took 225.0 GiB together" in finding


def test_the_largest_archive_counts_if_the_sum_never_had_room(run):
    backups = back_up({100: 200, 101: 223}, lines=())
    (finding,) = list_findings(run(add_job(), backups, *leave_free(212, before=300))[0])
    assert finding.startswith(WARNING.partition(" A new backup")[0])


def test_a_templates_backup_needs_room_too(run):
    answer, _ = run(*NIGHTLY, *TOO_FULL, set_machine("qemu/101", template=1, status="stopped"))
    assert list_findings(answer) == [WARNING]
    assert f"of the 2 machines {WROTE} 102.0 GiB" in list_sizes(answer)[0]


def test_a_protecting_job_beside_another_speaks_only_of_its_own_backups(run):
    jobs = add_job(protected=1), add_job(**PRUNING_JOB)
    backups = back_up({100: 150, 101: 160}, lines=[PROTECTION])
    (finding,) = list_findings(run(*jobs, backups, *TOO_FULL)[0])
    assert "Proxmox does not prune these backups." in finding


def test_a_lookup_keeps_the_warning_if_the_storages_status_is_late(run):
    answer, _ = run(*NIGHTLY, *TOO_FULL, delay_response("/nodes/pve/storage", 20), **LOOKUP)
    assert list_findings(answer) == [WARNING.replace("212.0 GiB", "less than that")]


def test_a_late_history_is_listed_as_not_checked(run):
    answer, _ = run(*NIGHTLY, *TOO_FULL, delay_response(WEEK_PATH, 20), **LOOKUP)
    assert "whether the next backups fit" in " ".join(list_section(answer, "Not checked"))


def test_a_lookup_sends_no_further_request_if_its_own_archive_fits(run):
    lookup = LOOKUP | {"name": "100"}
    answer, paths = run(*NIGHTLY, *TOO_FULL, **lookup)
    assert not list_findings(answer)
    assert paths == run(add_job(), back_up({100: None, 101: None}), *TOO_FULL, **lookup)[1]


def test_list_storage_has_no_such_finding(run):
    assert not list_findings(run(*NIGHTLY, *TOO_FULL, tool="list_storage")[0])


def test_a_guest_keeps_its_finding_if_another_had_no_room(run):
    assert list_findings(run(add_job(), back_up(_100=NO_ROOM), *TOO_FULL)[0]) == [WARNING]


def test_a_lone_archive_without_a_retention_promises_no_pruning(run):
    (finding,) = list_findings(run(add_job(vmid="101"), back_up(lines=()), *TOO_FULL)[0])
    assert "212.0 GiB is free. Proxmox pruned no old backups in that run. Add" in finding


@pytest.mark.parametrize(
    ("used", "sentence"),
    [
        (
            9,
            (
                "The storage uses only 9.0 GiB, so archives may have been moved, deleted or "
                "compressed, or may be on a disk that is not mounted."
            ),
        ),
        (292, "The storage uses only 292.0 GiB"),
        (293, "Older backups can take further space."),
    ],
)
def test_the_sizes_are_compared_with_a_much_lower_usage(run, used, sentence):
    (line,) = list_sizes(run(*NIGHTLY, *leave_free(1000 - used))[0])
    assert f" GiB free. {sentence}" in line


def test_the_sizes_are_not_compared_with_the_usage_of_an_inactive_storage(run):
    (line,) = list_sizes(run(*NIGHTLY, set_storage("usb", active=0, total=0, used=0, avail=0))[0])
    assert "uses only" not in line


def test_a_directory_that_is_only_marked_as_shared_counts_for_each_node(run):
    assert list_findings(run(*NIGHTLY, *TOO_FULL, *mark_as_shared(2000, 1))[0]) == [WARNING]


@pytest.mark.parametrize(("other_used", "count"), [(300, 0), (737, 0), (739, 1)])
def test_a_shared_directory_gets_a_finding_only_if_its_usages_agree(run, other_used, count):
    answer, _ = run(*NIGHTLY, *TOO_FULL, *mark_as_shared(1000, other_used))
    assert len(list_findings(answer)) == count


def test_the_sizes_are_not_compared_with_what_may_be_one_nodes_usage(run):
    (line,) = list_sizes(run(*NIGHTLY, *leave_free(800), *mark_as_shared(1000, 125))[0])
    assert "uses only" not in line
