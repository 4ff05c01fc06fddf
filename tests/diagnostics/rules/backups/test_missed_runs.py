"""Test backup jobs that have a hook, were changed, or no longer run."""

import re
from itertools import count, islice
from time import gmtime

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    PREVIOUS_BACKUPS,
    PVE1_MACHINES,
    PVE2_BACKUP,
    STORAGE_DOWN_ERROR,
    add_failed_backup,
    add_running_backup,
    backup_scenario,
    build_backup_recording,
)
from tests.support.events import ROOT, START, add_task_at, forget_tasks_before
from tests.support.faults import STANDALONE
from tests.support.mcp_client import call_tool
from tests.support.overrides import set_machine, set_response, set_row
from tests.support.periods import list_section, replay_state
from tests.support.replay import Replay
from tests.support.tasks import (
    DAY,
    HOUR,
    SCHEDULE_PATH,
    TASK_LIST_PATH,
    add_backup_job,
    add_backup_task,
)
from tests.support.transcripts import run_scenario

HA_STATUS = "/cluster/ha/status/current"
WEEKDAYS = range(5)
SATURDAY = LAST_NIGHT + 28 * HOUR  # at 00:00


def list_warnings(answer):
    return [line for line in list_section(answer, "Problems") if line.startswith("WARNING")]


def change_job(storage, **options):
    return set_row("/cluster/backup", "storage", storage, **options)


@pytest.mark.parametrize("position", [0, 1, 2])
def test_only_a_job_with_a_hook_may_have_a_disabled_storage(monkeypatch, position):
    call = monkeypatch, "changed-jobs/hook-new-guest", position
    assert "is disabled" not in replay_state(*call).text
    assert "is disabled" in replay_state(*call, change_job("nas", script="")).text


def test_a_hook_does_not_excuse_a_storage_that_is_gone(monkeypatch):
    gone = set_row("/cluster/backup", "id", "backup-nas", storage="old")
    answer = replay_state(monkeypatch, "changed-jobs/hook-new-guest", 0, gone)
    assert 'cannot run: storage "old" does not exist' in answer.text


def test_the_finding_is_true_for_a_job_that_was_just_changed(monkeypatch):
    (warning,) = list_warnings(replay_state(monkeypatch, "changed-jobs/job-now-nightly"))
    assert warning == (
        'WARNING: CT 200 (pihole), CT 201 (jellyfin) have had no backup on storage "usb" since Sun '
        "01:00 (4 days ago). The schedule of job backup-cts was last due at 03:00 (7 h ago), and "
        "that run was missed unless the job has changed since. To back up now, select the job in "
        'Datacenter > Backup and click "Run now".'
    )


@pytest.mark.parametrize("is_on", [0, 1])
def test_repeat_missed_is_named_after_downtime_unless_it_is_on(monkeypatch, is_on):
    option = change_job("usb", **{"repeat-missed": is_on})
    answer = replay_state(monkeypatch, "changed-jobs/job-missed-repeat", 0, option)
    assert ("Repeat missed" in answer.text) is (not is_on)


def test_run_now_has_a_warning_if_the_job_stops_its_machines(monkeypatch):
    answer = replay_state(
        monkeypatch, "changed-jobs/job-now-nightly", 0, change_job("usb", mode="stop")
    )
    assert "stop mode, so this interrupts its running machines" in answer.text


@pytest.fixture
def describe_missed_run(ask_in_the_morning):
    def describe_missed_run(*overrides, **call):
        answer = ask_in_the_morning(add_backup_task(LAST_NIGHT - DAY, 100), *overrides, **call)
        (warning,) = (text for text in list_warnings(answer) if "that run was missed" in text)
        return warning

    return describe_missed_run


@pytest.mark.parametrize("call", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
@pytest.mark.parametrize("mode", ["snapshot", "stop"])
def test_without_quorum_the_first_step_is_to_restore_it(describe_missed_run, mode, call):
    no_quorum = set_row(HA_STATUS, "id", "quorum", quorate=0)
    warning = describe_missed_run(no_quorum, change_job("nas", mode=mode), **call)
    finding, _, steps = warning.partition("Restore quorum first. The job may then start by itself.")
    assert "quorum" not in finding  # it need not have caused the miss
    assert "Run now" not in finding
    assert "If no backup starts within a few minutes, select the job" in steps
    assert ("stop mode, so this interrupts its running machines" in steps) is (mode == "stop")


@pytest.mark.parametrize(
    "state",
    [
        [],
        [STANDALONE],
        [set_response(HA_STATUS, None, 500), set_response("/cluster/status", None, 500)],
    ],
    ids=["quorum", "standalone", "unknown"],
)
def test_run_now_is_the_first_step_unless_quorum_is_known_to_be_lost(describe_missed_run, state):
    warning = describe_missed_run(*state, name="100")
    assert "To back up now, select the job" in warning
    assert "quorum" not in warning


@pytest.mark.parametrize("nights", [2, 23, 80])
def test_the_finding_says_how_old_the_last_backups_are(ask_in_the_morning, nights):
    backups = (
        add_backup_task(LAST_NIGHT - nights * DAY, 100),
        add_backup_task(LAST_NIGHT - 85 * DAY, 101),
    )
    (warning,) = list_warnings(ask_in_the_morning(*backups))
    assert re.search(rf"\({nights} days ago\), and one of them since .* \(85 days ago", warning)


def list_runs(start, every, days):
    """Return the 100 runs after `start`, as cluster/jobs/schedule-analyze does."""
    times = count(start // every * every + every, every)
    return list(islice((time for time in times if gmtime(time).tm_wday in days), 100))


class ClusterWithCalendar(Replay):
    """A cluster with a job for VM 100. Unlike in a recording, its runs depend on `starttime`."""

    def __init__(self, now, every, days, *overrides):
        self.schedule = every, days
        job = add_backup_job(list_runs(now, every, days)[0] - DAY, vmid="100")
        super().__init__(build_backup_recording(now, job, *overrides), 0)

    def send(self, request, *, timeout):
        if start := re.search(r"starttime=(\d+)", request.url):
            rows = [{"timestamp": time} for time in list_runs(int(start[1]), *self.schedule)]
            self.before[SCHEDULE_PATH.format("21:00")]["data"] = rows
        return super().send(request, timeout=timeout)


@pytest.mark.parametrize("age", [0, 2 * DAY, 10 * DAY])
@pytest.mark.parametrize(
    ("every", "days", "now", "last_due", "when"),
    [
        (HOUR, WEEKDAYS, SATURDAY + 36 * HOUR, SATURDAY - HOUR, "on Fri at 23:00"),
        (300, WEEKDAYS, SATURDAY + 36 * HOUR, SATURDAY - 300, "on Fri at 23:55"),
        (DAY, WEEKDAYS, SATURDAY - 12 * HOUR, SATURDAY - DAY, "at 00:00"),
        (300, range(7), SATURDAY + 200, SATURDAY, "at 00:00"),
    ],
)
def test_a_dead_job_is_a_warning_on_any_day(monkeypatch, every, days, now, last_due, when, age):
    ClusterWithCalendar(now, every, days, add_backup_task(last_due - age, 100)).start(monkeypatch)
    answer = call_tool("list_infrastructure")
    assert [f"last due {when}" in text for text in list_warnings(answer)] == ([True] if age else [])
    assert "missed backups" not in answer.text


def test_a_last_due_time_that_no_list_reaches_is_not_checked(ask_in_the_morning):
    old_runs = set_response(SCHEDULE_PATH.format("21:00"), [{"timestamp": LAST_NIGHT - 88 * DAY}])
    text = ask_in_the_morning(old_runs).text
    assert 'the last due time of job "backup-nightly" is unknown' in text
    assert "88 days" not in text


BLOCKED = "No other backup can run there until it ends, so check that task's log."


def hang_backup(days):
    start = LAST_NIGHT - days * DAY
    return (
        add_backup_task(start - DAY, 100, 101),
        add_backup_task(start - DAY, 300, node="pve2"),
        add_running_backup(start),
    )


@pytest.mark.parametrize("call", [{"tool": "list_infrastructure"}, {"name": "101"}], ids=str)
@pytest.mark.parametrize("days", [1, 23, 70])
def test_a_hung_backup_is_the_next_step_for_the_machines_of_its_node(
    ask_in_the_morning, days, call
):
    warnings = list_warnings(ask_in_the_morning(*hang_backup(days), **call))
    (warning,) = (text for text in warnings if "VM 101" in text)
    assert "still running on pve1" in warning
    assert BLOCKED in warning
    assert not re.search("Run now|CT 300", warning)


def test_a_hung_backup_does_not_block_another_node(ask_in_the_morning):
    (warning,) = list_warnings(ask_in_the_morning(*hang_backup(23), name="300"))
    assert "Run now" in warning


def test_a_job_whose_first_run_hangs_is_not_called_new(ask_in_the_morning):
    text = ask_in_the_morning(add_running_backup(LAST_NIGHT - 3 * DAY), name="101").text
    assert BLOCKED in text
    assert "may be new" not in text


@pytest.mark.parametrize(("days", "age"), [(0, ""), (1, "36 h"), (23, "23 days")])
def test_the_reboot_advice_waits_only_for_a_task_of_the_last_day(ask_in_the_morning, days, age):
    text = ask_in_the_morning(*hang_backup(days), node="pve1").text
    assert (f"The backup on pve1 has been running for {age}" in text) is bool(age)
    assert ("Wait for running tasks" in text) is (not age)


WAITING = "INFO: trying to get global lock - waiting..."
LOCK_TIMEOUT = "can't acquire lock '/var/run/vzdump.lock' - got timeout"


@pytest.mark.parametrize(
    "later",
    [
        add_failed_backup(LAST_NIGHT, "RUNNING", WAITING, endtime=None),
        add_failed_backup(LAST_NIGHT, "unexpected status", WAITING, f"ERROR: {LOCK_TIMEOUT}"),
    ],
    ids=["waiting", "failed"],
)
def test_a_later_run_does_not_hide_the_hung_backup(ask_in_the_morning, later):
    (warning,) = list_warnings(ask_in_the_morning(*hang_backup(23), later, name="101"))
    assert BLOCKED in warning


@pytest.mark.parametrize(
    ("options", "interrupts"),
    [({}, True), ({"mode": "snapshot"}, False), ({"node": "pve2"}, False), ({"enabled": 0}, False)],
)
def test_stopping_a_hung_backup_can_start_any_job_of_its_node(
    ask_in_the_morning, options, interrupts
):
    other_job = add_backup_job(LAST_NIGHT, id="other", vmid="102", **{"mode": "stop"} | options)
    text = ask_in_the_morning(*hang_backup(23), other_job, tool="list_infrastructure").text
    assert BLOCKED in text
    assert ("mode may run at once" in text) is interrupts


def test_a_backup_that_began_after_the_due_time_is_not_blamed(ask_in_the_morning):
    old = add_backup_task(LAST_NIGHT - 3 * DAY, 101)
    manual = add_failed_backup(LAST_NIGHT + 11 * HOUR, "RUNNING", "no content", endtime=None)
    (warning,) = list_warnings(ask_in_the_morning(old, manual, name="101"))
    assert "Run now" in warning


@pytest.fixture
def ask_about_dumpdir_job(monkeypatch):
    """VM 100 once had a backup to "local". Its job writes to a directory, and has no storage."""

    def remove_storage(recorded):
        del recorded["before"]["/cluster/backup"]["data"][0]["storage"]

    def ask(*overrides):
        scenario = backup_scenario(
            "",
            LAST_NIGHT + 12 * HOUR,
            add_backup_job(LAST_NIGHT, vmid="100", dumpdir="/mnt/usb"),
            remove_storage,
            add_backup_task(LAST_NIGHT - 5 * DAY, 100, options="100 --storage local", by="user"),
            *overrides,
        )
        return run_scenario(scenario, monkeypatch)[0]

    return ask


DUMPDIR_RUN = add_backup_task(LAST_NIGHT, 100, options="100 --dumpdir /mnt/usb")


def test_a_job_with_a_dumpdir_has_missed_its_run_only_without_a_backup(ask_about_dumpdir_job):
    earlier = add_backup_task(LAST_NIGHT - 3 * DAY, 100, options="100 --dumpdir /mnt/usb/")
    (warning,) = list_warnings(ask_about_dumpdir_job(earlier))
    assert 'has had no backup on directory "/mnt/usb" since' in warning
    assert "that run was missed" in warning
    assert not list_warnings(ask_about_dumpdir_job(DUMPDIR_RUN))


@pytest.mark.parametrize(
    ("runs", "text"),
    [([], "has a known backup on directory"), ([DUMPDIR_RUN], "was backed up to directory")],
)
def test_a_job_with_a_dumpdir_is_not_judged_by_a_storage(ask_about_dumpdir_job, runs, text):
    answer = ask_about_dumpdir_job(*runs)
    assert f'{text} "/mnt/usb"' in answer.text
    assert '"local"' not in answer.text


def test_a_job_with_a_dumpdir_does_not_need_the_default_storage(ask_about_dumpdir_job):
    def disable_local(recorded):
        resources = recorded["before"]["/cluster/resources"]
        resources["data"] = [row for row in resources["data"] if row.get("storage") != "local"]
        set_response("/storage", [{"storage": "local", "type": "dir", "disable": 1}])(recorded)

    assert "cannot run" not in ask_about_dumpdir_job(DUMPDIR_RUN, disable_local).text


FAILED_ON_PVE1 = add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR)
MOVED_BY_HA = set_machine("qemu/100", node="pve2")
LONG_STOPPED = (  # HA has kept VM 100 stopped for longer than its node remembers
    *PREVIOUS_BACKUPS,
    set_machine("qemu/100", status="stopped", hastate="stopped"),
    forget_tasks_before(LAST_NIGHT - 5 * DAY - START),
)


@pytest.fixture
def warn_about_stopped_guest(ask_in_the_morning):
    def warn_about_stopped_guest(*overrides, **call):
        answer = ask_in_the_morning(
            *LONG_STOPPED,
            *overrides,
            **call or {"tool": "list_infrastructure"},
        )
        return [line for line in list_warnings(answer) if "VM 100" in line]

    return warn_about_stopped_guest


@pytest.mark.parametrize("call", [{}, {"name": "100"}], ids=str)
@pytest.mark.parametrize("moves", [[], [MOVED_BY_HA]], ids=["stayed", "moved"])
def test_a_guest_on_an_unknown_node_gets_the_error_of_the_failed_run(
    warn_about_stopped_guest, moves, call
):
    (warning,) = warn_about_stopped_guest(FAILED_ON_PVE1, PVE2_BACKUP, *moves, **call)
    assert STORAGE_DOWN_ERROR in warning
    assert "missed" not in warning


def test_a_guest_is_not_blamed_if_an_unread_node_may_have_backed_it_up(warn_about_stopped_guest):
    unread = set_response(TASK_LIST_PATH.format("pve2"), None, 500)
    assert not warn_about_stopped_guest(FAILED_ON_PVE1, unread)


@pytest.mark.parametrize(
    "state",
    [
        set_row("/nodes", "node", "pve2", status="offline"),
        forget_tasks_before(LAST_NIGHT + HOUR - START, "pve2"),
        set_response(TASK_LIST_PATH.format("pve2"), None, 500),
    ],
    ids=["offline", "forgotten", "unread"],
)
def test_a_lookup_has_its_nodes_failed_run_if_another_nodes_run_is_unknown(
    ask_in_the_morning, state
):
    answer = ask_in_the_morning(*LONG_STOPPED, FAILED_ON_PVE1, state, name="100")
    (warning,) = list_warnings(answer)
    assert 'A backup task to storage "nas" failed on pve1' in warning
    assert STORAGE_DOWN_ERROR in warning


def test_the_failed_run_on_its_present_node_is_preferred(warn_about_stopped_guest):
    other = add_failed_backup(LAST_NIGHT + 1, "received interrupt", node="pve2")
    (warning,) = warn_about_stopped_guest(FAILED_ON_PVE1, other)
    assert STORAGE_DOWN_ERROR in warning


@pytest.mark.parametrize(
    "run_on_pve1",
    [add_backup_task(LAST_NIGHT, *PVE1_MACHINES[1:]), add_running_backup(LAST_NIGHT, 101)],
    ids=["finished", "running"],
)
def test_a_guest_that_ha_has_moved_past_both_runs_keeps_its_warning(
    warn_about_stopped_guest, run_on_pve1
):
    (warning,) = warn_about_stopped_guest(run_on_pve1, PVE2_BACKUP, MOVED_BY_HA)
    assert "that run was missed" in warning


@pytest.mark.parametrize(
    "state",
    [add_running_backup(LAST_NIGHT), set_response(TASK_LIST_PATH.format("pve1"), None, 500)],
    ids=["still running", "unread"],
)
def test_another_nodes_error_does_not_stand_in_for_an_unknown_result(
    warn_about_stopped_guest, state
):
    other = add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR, node="pve2")
    assert STORAGE_DOWN_ERROR not in " ".join(warn_about_stopped_guest(other, state))


RECOVERED_FROM_PVE2 = (  # the cluster's list of recent tasks still has those of pve2
    add_backup_task(LAST_NIGHT - DAY, 100, 300, node="pve2"),
    add_backup_task(LAST_NIGHT, 100, 300, node="pve2"),
    add_task_at(LAST_NIGHT + 5 * HOUR - START, "qmstart", 100, ROOT),
    set_machine("qemu/100", hastate="started", uptime=7 * HOUR),
)


@pytest.mark.parametrize("call", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
@pytest.mark.parametrize(
    "unread",
    [
        set_row("/nodes", "node", "pve2", status="offline"),
        set_response(TASK_LIST_PATH.format("pve2"), None, 500),
    ],
    ids=["offline", "unread"],
)
def test_a_recovered_guest_does_not_inherit_its_new_nodes_failed_run(
    ask_in_the_morning, unread, call
):
    answer = ask_in_the_morning(*RECOVERED_FROM_PVE2, FAILED_ON_PVE1, unread, **call)
    assert not re.search(r"Backup of [^:]*VM 100|VM 100 \(db\) has .* backup", answer.text)
    assert (STORAGE_DOWN_ERROR in answer.text) is ("name" not in call)


def migrate(target="pve2", status="OK"):
    """Migrate VM 100 from pve1 before the job is due. Without a target, it has no task there."""
    at = LAST_NIGHT - 5 * HOUR - START
    start = [add_task_at(at + 2, "qmstart", 100, ROOT, node=target)] if target else []
    return add_task_at(at, "qmigrate", 100, seconds=30, status=status), *start


RECOVERY_ON_PVE1 = RECOVERED_FROM_PVE2[2:]
FAILED_ON_PVE2 = add_failed_backup(LAST_NIGHT, "received interrupt", node="pve2")


@pytest.mark.parametrize(
    ("migration", "runs", "text"),
    [
        (migrate(), [FAILED_ON_PVE1], "that run was missed"),
        (migrate(), [FAILED_ON_PVE1, FAILED_ON_PVE2], "received interrupt"),
        (migrate(status="migration aborted"), [FAILED_ON_PVE1, FAILED_ON_PVE2], STORAGE_DOWN_ERROR),
    ],
    ids=["missed there", "failed there", "the migration failed"],
)
def test_a_guest_was_on_its_migrations_target_until_ha_recovered_it(
    ask_in_the_morning, migration, runs, text
):
    answer = ask_in_the_morning(*PREVIOUS_BACKUPS, *migration, *runs, *RECOVERY_ON_PVE1, name="100")
    (warning,) = (line for line in list_warnings(answer) if "backup" in line)
    assert text in warning


@pytest.mark.parametrize("call", [{"tool": "list_infrastructure"}, {"name": "100"}], ids=str)
@pytest.mark.parametrize("backups", [(), PREVIOUS_BACKUPS], ids=["no backup", "an older backup"])
@pytest.mark.parametrize(
    "departure",
    [migrate(), migrate(target=None), [add_task_at(LAST_NIGHT - 9 * DAY - START, "qmstart", 100)]],
    ids=["migrated", "its arrival is forgotten", "an earlier recovery is forgotten"],
)
def test_a_guest_that_ha_has_brought_back_does_not_inherit_a_failed_run(
    ask_in_the_morning, departure, backups, call
):
    offline = set_row("/nodes", "node", "pve2", status="offline")
    state = *backups, *departure, *RECOVERED_FROM_PVE2[1:], FAILED_ON_PVE1, offline
    answer = ask_in_the_morning(*state, **call)
    assert not re.search(r"Backup of [^:]*VM 100|VM 100 \(db\) has .* backup", answer.text)
    assert (STORAGE_DOWN_ERROR in answer.text) is ("name" not in call)


def test_a_guest_that_was_migrated_while_off_gets_the_error_of_its_new_node(ask_in_the_morning):
    migration = add_task_at(LAST_NIGHT - 5 * HOUR - START, "qmigrate", 100, node="pve2")
    state = *PREVIOUS_BACKUPS, migration, FAILED_ON_PVE1, FAILED_ON_PVE2, *RECOVERY_ON_PVE1
    warnings = list_warnings(ask_in_the_morning(*state, name="100"))
    (warning,) = (line for line in warnings if "backup" in line)
    assert warning.startswith('WARNING: Backup of VM 100 (db) to storage "nas" failed')
    assert STORAGE_DOWN_ERROR in warning


def test_a_stopped_guest_of_ha_gets_the_error_of_its_first_backup(ask_in_the_morning):
    answer = ask_in_the_morning(
        add_task_at(LAST_NIGHT - 3 * HOUR - START, "qmshutdown", 100, node="pve2"),
        set_machine("qemu/100", status="stopped", hastate="stopped"),
        FAILED_ON_PVE1,
        PVE2_BACKUP,
        name="100",
    )
    (warning,) = list_warnings(answer)
    assert warning.startswith('WARNING: Backup of VM 100 (db) to storage "nas" failed')
    assert STORAGE_DOWN_ERROR in warning


def fail_in_hook(phase, *vm_ids, node):
    error = f"command '/usr/local/bin/hook.sh {phase}' failed: exit code 1"
    end = f"ERROR: Backup job failed - {error}", f"TASK ERROR: {error}"
    return add_backup_task(LAST_NIGHT, *vm_ids, node=node, status=error, end=end)


@pytest.mark.parametrize("call", [{}, {"name": "100"}], ids=str)
def test_a_failure_after_another_nodes_last_guest_does_not_hide_a_missed_run(
    warn_about_stopped_guest, call
):
    (warning,) = warn_about_stopped_guest(fail_in_hook("job-end", 300, node="pve2"), **call)
    assert "that run was missed" in warning


def test_a_failure_after_the_last_guest_is_not_that_of_a_guest_left_out(ask_in_the_morning):
    run = fail_in_hook("job-end", *PVE1_MACHINES[1:], node="pve1")
    warnings = list_warnings(ask_in_the_morning(*PREVIOUS_BACKUPS, run, name="100"))
    (warning,) = (text for text in warnings if "VM 100" in text)
    assert "that run was missed" in warning


@pytest.mark.parametrize("moves", [[], [MOVED_BY_HA]], ids=["stayed", "moved"])
def test_a_stopped_guest_gets_the_error_of_a_hook_that_fails_on_all_nodes(
    warn_about_stopped_guest, moves
):
    runs = (fail_in_hook("job-start", node=node) for node in ("pve1", "pve2"))
    (warning,) = warn_about_stopped_guest(*runs, *moves, name="100")
    assert "job-start' failed" in warning
    assert "missed" not in warning
