"""Test how the runs of backup jobs appear in the timeline."""

import re

import pytest

from tests.support.backup_nights import (
    JOB_START_LINE,
    LAST_NIGHT,
    PREVIOUS_BACKUPS,
    PVE1_MACHINES,
    PVE2_BACKUP,
    STORAGE_DOWN_ERROR,
    add_failed_backup,
    backup_log_path,
)
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response
from tests.support.overrides import NODES, set_response
from tests.support.periods import replay_everyday
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, add_backup_task, add_task


@pytest.mark.parametrize(("storage", "is_marked"), [("nas", True), ("usb", False)])
def test_good_runs_are_listed_if_the_same_job_failed(ask_in_the_morning, storage, is_marked):
    failure = add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR.replace("nas", storage))
    text = ask_in_the_morning(
        *PREVIOUS_BACKUPS, PVE2_BACKUP, failure, tool="list_infrastructure", since="2d"
    ).text
    (line,) = [line for line in text.splitlines() if "ended with OK" in line]
    assert bool(re.search(r"in these runs: \w+ 20:00 \(on pve2\), \w+ 20:00\.$", line)) is is_marked


THAW_ERROR = "ERROR: VM 100 qga command 'guest-fsfreeze-thaw' failed - got timeout"


def fail_thaw(start):
    """Add a failed thaw of VM 100 to the log of the backup that began at `start` on pve1."""

    def override(recorded):
        log = recorded["before"][backup_log_path(start)]["data"]
        log[3:3] = [{"t": "INFO: issuing guest-agent 'fs-thaw' command"}, {"t": THAW_ERROR}]

    return override


def add_week_with_a_failed_thaw(nights_ago, machines):
    """Add seven nightly runs on two nodes. On pve1, one run cannot thaw VM 100."""

    def override(recorded):
        for start in range(LAST_NIGHT - 6 * DAY, LAST_NIGHT + 1, DAY):
            add_backup_task(start, *machines)(recorded)
            add_backup_task(start, 300, node="pve2")(recorded)
        fail_thaw(LAST_NIGHT - nights_ago * DAY)(recorded)

    return override


@pytest.mark.parametrize(("nights_ago", "day"), [(0, "Thu"), (3, "Mon")])
def test_a_failed_thaw_concerns_only_its_run_and_its_node(ask_in_the_morning, nights_ago, day):
    week = add_week_with_a_failed_thaw(nights_ago, PVE1_MACHINES)
    clean, failed = ask_in_the_morning(week, tool="list_infrastructure", since="7d").data["done"]
    assert failed.startswith(f"{day} 20:00")
    assert failed.endswith("ended with OK on pve1; at least one thaw command failed.")
    assert "ended with OK in these runs: " in clean
    assert f"{day} 20:00 (on pve2)" in clean


@pytest.mark.parametrize("arguments", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
def test_a_run_of_few_machines_names_the_one_whose_thaw_failed(ask_in_the_morning, arguments):
    week = add_week_with_a_failed_thaw(0, (100, 101))
    events = ask_in_the_morning(week, since="7d", **arguments).data["timeline"]
    (event,) = (event for event in events if "thaw" in event["text"])
    assert event["time"] == LAST_NIGHT
    assert event["text"].endswith("; the thaw command failed for VM 100 (db).")


def test_a_busy_timeline_keeps_a_failed_thaw(ask_in_the_morning):
    resize = {"node": "pve1", "type": "resize", "id": "101", "status": "OK"}
    changes = [
        add_task(
            resize
            | {"upid": f"UPID:pve1:{time}", "user": f"{time}@pve"}
            | {"starttime": time, "endtime": time},
            [],
        )
        for time in range(LAST_NIGHT - 24 * HOUR, LAST_NIGHT, HOUR)
    ]
    week = add_week_with_a_failed_thaw(3, PVE1_MACHINES)
    text = ask_in_the_morning(week, *changes, tool="list_infrastructure", since="7d").text
    assert "Not listed: " in text
    assert "on pve1; at least one thaw command failed" in text


@pytest.mark.parametrize("arguments", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
@pytest.mark.parametrize(("since", "has_note"), [("7d", False), ("30d", True)])
def test_a_note_says_if_unread_logs_may_have_more_failed_thaws(
    ask_in_the_morning, since, has_note, arguments
):
    week = add_week_with_a_failed_thaw(0, PVE1_MACHINES)
    earlier = [add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in range(8, 28)]
    text = ask_in_the_morning(week, *earlier, since=since, **arguments).text
    assert re.search("on pve1; at least one thaw command failed|thaw command failed for", text)
    assert ("a thaw command may have failed in other runs too" in text) is has_note


def test_the_unread_logs_of_another_node_give_no_note_on_thaws(ask_in_the_morning):
    text = ask_in_the_morning(
        add_week_with_a_failed_thaw(0, PVE1_MACHINES), node="pve1", since="2d"
    ).text
    assert "at least one thaw command failed" in text
    assert "other runs too" not in text


def test_unread_backups_of_a_single_machine_give_the_note_on_thaws(ask_in_the_morning):
    earlier = [add_backup_task(LAST_NIGHT - n * DAY, 100, id="100") for n in range(7, 29)]
    week = add_week_with_a_failed_thaw(0, PVE1_MACHINES)
    assert "other runs too" in ask_in_the_morning(week, *earlier, name="100", since="30d").text


def test_unread_logs_give_no_note_without_a_failed_thaw(ask_in_the_morning):
    runs = [add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in range(28)]
    text = ask_in_the_morning(*runs, tool="list_infrastructure", since="30d").text
    assert "ended with OK" in text
    assert "thaw" not in text


def test_runs_with_unread_logs_get_only_the_status_of_their_tasks(ask_in_the_morning):
    starts = [LAST_NIGHT - n * DAY for n in range(30)]
    runs = [add_backup_task(start, *PVE1_MACHINES) for start in starts]
    thaws = map(fail_thaw, starts[1:])
    (line,) = ask_in_the_morning(*runs, *thaws, tool="list_infrastructure", since="30d").data[
        "done"
    ]
    assert line.endswith("ended with OK on pve1; the last of these runs began on Thu at 20:00.")


@pytest.mark.parametrize(
    ("since", "status"),
    [("1d", "with warnings"), ("2d", "partly with OK and partly with warnings")],
)
def test_a_run_with_warnings_is_not_said_to_be_ok(ask_in_the_morning, since, status):
    runs = (
        add_backup_task(LAST_NIGHT - DAY, *PVE1_MACHINES),
        add_backup_task(
            LAST_NIGHT, *PVE1_MACHINES, status="WARNINGS: 1", end=("TASK WARNINGS: 1",)
        ),
    )
    (line,) = ask_in_the_morning(*runs, tool="list_infrastructure", since=since).data["done"]
    assert f'Backup job "backup-nightly" ended {status} on pve1' in line


def test_the_jobs_that_a_list_omits_give_no_note_on_thaws(ask_in_the_morning):
    start = LAST_NIGHT + HOUR
    manual = add_backup_task(start, 100, id="100", by="user", options="100 --storage nas")
    job = add_backup_task(LAST_NIGHT, *PVE1_MACHINES)
    answer = ask_in_the_morning(job, manual, fail_thaw(start), status="running")
    assert "thaw command failed for" in str(answer.data["timeline"])
    assert "other runs too" not in str(answer.data["notes"])


def test_a_failed_run_also_names_a_failed_thaw(ask_in_the_morning):
    run = add_backup_task(LAST_NIGHT, *PVE1_MACHINES, _101="no space")
    (line,) = ask_in_the_morning(run, fail_thaw(LAST_NIGHT), tool="list_infrastructure").data[
        "done"
    ]
    assert "failed to back up VM 101 (files)" in line
    assert line.endswith("; the thaw command failed for VM 100 (db).")


@pytest.mark.parametrize(("is_lost", "count"), [(True, "repeatedly"), (False, "twice")])
def test_the_unread_log_of_a_failed_run_makes_a_count_uncertain(ask_in_the_morning, is_lost, count):
    failed_night = LAST_NIGHT - DAY
    runs = [add_backup_task(LAST_NIGHT - nights * DAY, 100, 102) for nights in (0, 2)]
    runs.append(add_backup_task(failed_night, *([101, 102] if is_lost else [101]), _101="no space"))
    if is_lost:
        runs.append(set_response(backup_log_path(failed_night), None, 500))
    assert (
        f"backed up VM 102 (lab) {count}" in ask_in_the_morning(*runs, name="102", since="3d").text
    )


def fail_backups_of_vm_102(*nights_ago):
    return [add_backup_task(LAST_NIGHT - n * DAY, 100, 102, _102="no space") for n in nights_ago]


@pytest.mark.parametrize(("is_lost", "count"), [(True, "repeatedly"), (False, "3 times")])
def test_an_unread_log_may_have_another_failure_of_a_machine(ask_in_the_morning, is_lost, count):
    lost = [set_response(backup_log_path(LAST_NIGHT - DAY), None, 500)] if is_lost else []
    answer = ask_in_the_morning(*fail_backups_of_vm_102(0, 1, 2), *lost, name="102", since="3d")
    assert f"failed to back up VM 102 (lab) {count}" in answer.text


@pytest.mark.parametrize(("is_lost", "count"), [(True, "at least twice"), (False, "twice")])
def test_a_job_may_also_have_failed_on_a_node_whose_tasks_are_missing(
    ask_in_the_morning, is_lost, count
):
    migration = add_task_at(LAST_NIGHT - START - 36 * HOUR, "qmigrate", 102)
    lost = [set_response("/nodes/pve2/tasks?source=all", None, 596)] if is_lost else []
    state = *fail_backups_of_vm_102(0, 2), migration, *lost
    answer = ask_in_the_morning(*state, name="102", since="3d")
    assert f"failed to back up VM 102 (lab) {count}" in answer.text


UNKNOWN_RESULTS = "it is unknown which machines failed and which were backed up."


def test_another_machines_failures_are_not_failures_of_a_healthy_machine(ask_in_the_morning):
    runs = fail_backups_of_vm_102(*range(49))
    text = ask_in_the_morning(*runs, name="100").text
    assert f'ended with "job errors" 19 times; the logs were not read, so {UNKNOWN_RESULTS}' in text
    assert "failed 19 times" not in text


def test_a_machine_that_fails_in_many_runs_keeps_its_warning_and_count(ask_in_the_morning):
    text = ask_in_the_morning(*fail_backups_of_vm_102(*range(49)), name="102").text
    assert 'WARNING: Backup of VM 102 (lab) to storage "nas" failed' in text
    assert "failed to back up VM 102 (lab) 30 times." in text


@pytest.mark.parametrize(
    ("status", "ending"),
    [
        ("job errors", f'ended with "job errors"; the log was not read, so {UNKNOWN_RESULTS}'),
        ("interrupted by signal", 'failed: "interrupted by signal".'),
    ],
)
def test_a_run_with_a_late_log_has_failed_only_if_its_status_says_so(
    ask_in_the_morning, status, ending
):
    run = add_backup_task(LAST_NIGHT - DAY, 100, 102, _102="no space", status=status)
    late = delay_response(backup_log_path(LAST_NIGHT - DAY), 60)
    answer = ask_in_the_morning(run, late, add_backup_task(LAST_NIGHT, 100, 102), name="100")
    assert f"A backup job on pve1 {ending}" in answer.text


def test_a_log_without_machines_is_not_called_unread(ask_in_the_morning):
    run = add_backup_task(LAST_NIGHT, 100, 102, _102="no space")
    log = set_response(backup_log_path(LAST_NIGHT), [{"n": 1, "t": JOB_START_LINE}])
    (line,) = ask_in_the_morning(run, log, tool="list_infrastructure").data["done"]
    assert line.endswith(f'ended with "job errors"; {UNKNOWN_RESULTS}')


HOOK_ERROR = "command '/usr/local/bin/hook job-end' failed: exit code 3"
LATE_ERROR = "INFO: archive file size: 21MB\nerror pruning backups - check log"


@pytest.mark.parametrize(
    ("nights", "ending"),
    [(1, "(db); then the task failed"), (3, "3 times; each time, the task failed afterwards")],
)
def test_tasks_that_fail_after_their_backups_do_not_read_as_one(ask_in_the_morning, nights, ending):
    failure = {"status": HOOK_ERROR, "end": (f"TASK ERROR: {HOOK_ERROR}",)}
    runs = [add_backup_task(LAST_NIGHT - n * DAY, 100, **failure) for n in range(nights)]
    (event,) = ask_in_the_morning(*runs, name="100", since="7d").data["timeline"]
    assert event["text"].endswith(f'{ending}: "{HOOK_ERROR}".')


@pytest.mark.parametrize(
    ("failing_ids", "is_each_time"),
    [([100], False), ([100, 100, 100], True), ([100, 100, 101], False)],
    ids=str,
)
def test_a_later_step_fails_each_time_only_if_no_backup_of_its_machines_was_clean(
    ask_in_the_morning, failing_ids, is_each_time
):
    runs = [
        add_backup_task(LAST_NIGHT - n * DAY, 100, 101, **{f"_{vm_id}": LATE_ERROR})
        for n, vm_id in enumerate(failing_ids)
    ]
    (line,) = ask_in_the_morning(*runs, tool="list_infrastructure", since="7d").data["done"]
    assert "a step after the backup failed for VM 100 (db)" in line
    assert ("; each time, a step" in line) is is_each_time


def test_a_machines_history_has_the_times_of_its_own_backup(ask_in_the_morning):
    runs = add_backup_task(LAST_NIGHT, *PVE1_MACHINES), PVE2_BACKUP
    (event,) = ask_in_the_morning(*runs, name="lab").data["timeline"]
    assert (event["time"], event["end_time"]) == (LAST_NIGHT + 120, LAST_NIGHT + 180)


QUALIFIER = re.compile(
    r"at least|counting|of \d+ backups|per node|vzdump.conf|Not every|job errors"
)


@pytest.mark.parametrize(
    "state", ["moved-then-backup-storage-full", "after-reboot-of-pve2", "failed-back"]
)
@pytest.mark.parametrize("position", range(4))
def test_complete_records_need_no_qualifier(monkeypatch, state, position):
    assert not QUALIFIER.findall(replay_everyday(monkeypatch, state, position).text)


def test_a_week_of_the_same_failure_on_all_nodes_is_one_line(ask):
    failures = [
        add_backup_task(NOW - HOUR - day * DAY, node=node, status="no sendmail")
        for day in range(7)
        for node in NODES
    ]
    (line,) = (line for line in ask(*failures, since="7d").data["done"] if "sendmail" in line)
    assert line.endswith('on pve1, pve2, pve3 failed 7 times: "no sendmail".')


def test_a_weeks_view_names_the_machines_whose_backups_failed(ask):
    failures = [
        add_backup_task(
            NOW - HOUR - day * DAY, vm_id, node=node, **{f"_{vm_id}": f"VM {vm_id} hung"}
        )
        for day in range(7)
        for node, vm_id in zip(NODES, (100, 300, 400), strict=True)
    ]
    text = ask(*failures, since="7d").text
    assert "failed to back up VM 100 (web), VM 300 (db), VM 400 (app) repeatedly" in text
    assert "job errors" not in text


def test_an_old_warning_does_not_taint_the_latest_run(ask_in_the_morning):
    warned = add_backup_task(LAST_NIGHT - 3 * DAY, *PVE1_MACHINES, status="WARNINGS: 1")
    runs = [add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in (0, 1, 2, 4)]
    (line,) = ask_in_the_morning(warned, *runs, tool="list_infrastructure", since="7d").data["done"]
    assert line.endswith(
        "partly with warnings on pve1; the last of these runs began on Thu at 20:00 and ended with "
        "OK."
    )


@pytest.mark.parametrize(("last_nodes", "place"), [(NODES[:2], ""), (NODES[:1], " on pve1")])
def test_the_start_of_a_jobs_last_run_is_not_given_as_its_end(
    ask_in_the_morning, last_nodes, place
):
    machines = {"pve1": PVE1_MACHINES, "pve2": [300]}
    runs = [
        add_backup_task(start, *machines[node], node=node, endtime=start + 2 * HOUR)
        for start in (LAST_NIGHT - 2 * DAY, LAST_NIGHT - DAY, LAST_NIGHT)
        for node in (last_nodes if start == LAST_NIGHT else machines)
    ]
    (line,) = ask_in_the_morning(*runs, tool="list_infrastructure", since="7d").data["done"]
    assert line.endswith(
        f"ended with OK on pve1, pve2; the last of these runs began on Thu at 20:00{place}."
    )


KILLED = "unexpected status"
BOOT = LAST_NIGHT + 4 * HOUR
FIRST_MACHINE = JOB_START_LINE, "INFO: Starting Backup of VM 100 (qemu)"
LOCK_TIMEOUT = "ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout"


@pytest.mark.parametrize("arguments", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
@pytest.mark.parametrize("is_log_lost", [False, True])
def test_a_killed_backup_ended_between_its_start_and_the_boot(
    ask_in_the_morning, arguments, is_log_lost
):
    backup = add_failed_backup(LAST_NIGHT, KILLED, *FIRST_MACHINE, endtime=BOOT)
    lost = [set_response(backup_log_path(LAST_NIGHT), None, 500)] if is_log_lost else []
    (event,) = ask_in_the_morning(backup, *lost, **arguments).data["timeline"]
    assert event["text"].startswith("Between Thu 20:00 and today 00:00 ")


@pytest.mark.parametrize(
    ("status", "log"),
    [(KILLED, (JOB_START_LINE, LOCK_TIMEOUT)), ("interrupted by signal", FIRST_MACHINE)],
    ids=["gave up waiting", "stopped"],
)
def test_a_backup_that_logged_its_end_keeps_its_duration(ask_in_the_morning, status, log):
    backup = add_failed_backup(LAST_NIGHT, status, *log, endtime=BOOT)
    (line,) = ask_in_the_morning(backup, tool="list_infrastructure").data["done"]
    assert line.startswith("Thu 20:00 to today 00:00 ")


@pytest.mark.parametrize(("seconds", "time"), [(HOUR, "Between 14:00 and 15:00"), (60, "14:00")])
def test_any_killed_task_has_a_range_if_its_end_is_shown(ask, seconds, time):
    restore = add_task_at(-4 * HOUR, "qmrestore", 100, seconds=seconds, status=KILLED)
    assert f"- {time} alice@pve failed to restore VM 100 (web)" in ask(restore).text


@pytest.mark.parametrize("failed_storage", ["tape", "usb"])
def test_the_good_runs_of_merged_jobs_are_listed_whichever_job_failed(ask, failed_storage):
    runs = [
        add_backup_task(
            START - days * DAY - hours * HOUR,
            *PVE1_MACHINES,
            options=f"--all 1 --storage {storage}",
            _100="no space" if (days, storage) == (1, failed_storage) else None,
        )
        for days in range(3)
        for hours, storage in ((5, "tape"), (4, "usb"))
    ]
    others = [add_task_at(-n, "qmsnapshot", 100, f"user{n}@pve") for n in range(30)]
    (line,) = (line for line in ask(*runs, *others, since="4d").data["done"] if "jobs" in line)
    assert "ended with OK in these runs: " in line


def test_a_run_begins_with_its_task_and_not_with_a_listed_machines_turn(ask_in_the_morning):
    starts = [LAST_NIGHT - n * DAY for n in range(3)]
    runs = [add_backup_task(start, *range(1, 31), *PVE1_MACHINES) for start in starts]
    text = ask_in_the_morning(*runs, since="7d", status="running").text
    assert "the last of these runs began on Thu at 20:00" in text
