"""Test backups that name no storage, and which later task supersedes a failed one."""

from functools import partial

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    PREVIOUS_NIGHT,
    PVE1_MACHINES,
    add_failed_backup,
    backup_log_path,
    call_this_morning,
)
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import list_section
from tests.support.replay import record_requests
from tests.support.tasks import DAY, HOUR, TASK_LIST_PATH, add_backup_job, add_backup_task

ON_LOCAL = "INFO: creating vzdump archive '/var/lib/vz/dump/vzdump-qemu-100.vma.zst'"
ON_SERVER = "INFO: creating Proxmox Backup Server archive 'vm/100/2026-12-17T20:00:00Z'"
HOOK_ERROR = "command '/usr/local/bin/hook.sh job-end' failed: exit code 1"
LOOKUP = {"tool": "list_machines", "name": "100"}


@pytest.fixture
def call(monkeypatch):
    return partial(call_this_morning, monkeypatch)


def list_warnings(answer):
    return [line for line in answer.data["attention"] if line.startswith("WARNING")]


def add_job_without_storage(recorded, **options):
    add_backup_job(LAST_NIGHT, **{"vmid": "100", **options})(recorded)
    del recorded["before"]["/cluster/backup"]["data"][-1]["storage"]


def add_plain_backup(start, archive_line, **options):
    def override(recorded):
        add_backup_task(start, 100, options="100", **options)(recorded)
        recorded["before"][backup_log_path(start)]["data"].insert(3, {"t": archive_line})

    return override


def test_a_default_storage_that_the_log_does_not_name_is_not_called_local(call):
    state = add_job_without_storage, add_plain_backup(LAST_NIGHT, ON_SERVER)
    overview, details = call(*state), call(*state, **LOOKUP)
    assert "was backed up to the node's default storage" in overview.text
    assert "last_backup_storage" not in details.data["machines"][0]
    assert '"local"' not in overview.text + details.text
    assert "root disk" not in overview.text


def test_the_path_of_an_archive_proves_local(call):
    backup = add_plain_backup(LAST_NIGHT, ON_LOCAL)
    assert call(backup, **LOOKUP).data["machines"][0]["last_backup_storage"] == "local"
    assert 'was backed up to storage "local"' in call(add_job_without_storage, backup).text


@pytest.mark.parametrize(
    ("job", "line", "target"),
    [
        (add_job_without_storage, ON_LOCAL, 'storage "local"'),
        (add_job_without_storage, ON_SERVER, "the node's default storage"),
        (add_backup_job(LAST_NIGHT, vmid="100", storage="local"), ON_LOCAL, 'storage "local"'),
    ],
)
def test_a_missed_run_is_still_reported(call, job, line, target):
    (warning,) = list_warnings(call(job, add_plain_backup(LAST_NIGHT - 3 * DAY, line)))
    noun = "backup" if line == ON_LOCAL else "known backup"  # other logs may name that storage
    assert f"has had no {noun} on {target} since" in warning


@pytest.mark.parametrize(("line", "count"), [(ON_LOCAL, 0), (ON_SERVER, 1)])
def test_a_plain_backup_repairs_a_job_for_local_only_if_it_went_there(call, line, count):
    job = add_backup_job(LAST_NIGHT, vmid="100", storage="local")
    failure = add_backup_task(LAST_NIGHT, 100, options="100 --storage local", _100="got timeout")
    assert (
        len(list_warnings(call(job, failure, add_plain_backup(LAST_NIGHT + HOUR, line)))) == count
    )


@pytest.mark.parametrize(("line", "count"), [(ON_LOCAL, 0), (ON_SERVER, 1)])
def test_a_backup_to_local_repairs_a_job_without_storage_only_if_that_is_local(call, line, count):
    state = (
        add_job_without_storage,
        add_plain_backup(PREVIOUS_NIGHT, line),
        add_backup_task(LAST_NIGHT, 100, options="100", _100="got timeout"),
        add_backup_task(LAST_NIGHT + HOUR, 100, options="100 --storage local", by="user"),
    )
    assert len(list_warnings(call(*state))) == count


def test_a_full_backup_server_is_not_blamed_on_the_former_default(call):
    error = "inserting chunk on store 'ds' failed for abc - No space left on device (os error 28)"
    state = (
        add_job_without_storage,
        add_plain_backup(PREVIOUS_NIGHT, ON_LOCAL),
        add_plain_backup(LAST_NIGHT, ON_SERVER, _100=error),
    )
    (warning,) = list_warnings(call(*state))
    assert "to the node's default storage failed" in warning
    assert "no room" not in call(*state, tool="list_storage").text


@pytest.mark.parametrize("ids", [(100,), (100, 101)])
def test_a_run_whose_default_storage_is_down_has_failed_and_was_not_missed(call, ids):
    error = "could not activate storage 'pbs': storage 'pbs' is disabled"
    answer = call(
        partial(add_job_without_storage, vmid=",".join(map(str, ids))),
        add_plain_backup(LAST_NIGHT - 3 * DAY, ON_SERVER),
        add_failed_backup(LAST_NIGHT, error, id="100" if ids == (100,) else ""),
    )
    assert all(error in warning for warning in list_warnings(answer))
    assert sum("VM 100" in warning for warning in list_warnings(answer)) == 1
    assert "may be new" not in answer.text


@pytest.mark.parametrize(("task_count", "is_blamed"), [(1, False), (2, True)])
def test_a_job_without_storage_does_not_inherit_another_jobs_failure(call, task_count, is_blamed):
    error = "could not activate storage 'nas': storage 'nas' is disabled"
    answer = call(
        partial(add_job_without_storage, id="a", vmid="100,101"),
        add_backup_job(LAST_NIGHT, id="b", vmid="102,200"),
        *(add_failed_backup(LAST_NIGHT + second, error) for second in range(task_count)),
    )
    assert ("to the node's default storage failed" in answer.text) is is_blamed


def test_a_jobs_own_failure_is_preferred_to_a_later_one_on_another_storage(call):
    error = HOOK_ERROR.replace("job-end", "job-start")
    own_log = "INFO: starting new backup job: vzdump 100 101 --quiet 1", f"TASK ERROR: {error}"
    answer = call(
        partial(add_job_without_storage, vmid="100,101"),
        add_failed_backup(LAST_NIGHT, error, *own_log),
        add_failed_backup(LAST_NIGHT + 1, "could not activate storage 'nas': storage is disabled"),
    )
    (warning,) = (warning for warning in list_warnings(answer) if "VM 100" in warning)
    assert error in warning


def test_the_storage_of_a_guests_disk_is_not_taken_for_the_target(call):
    options = "100 101 --dumpdir /mnt/usb"
    answer = call(
        partial(add_job_without_storage, vmid="100,101", dumpdir="/mnt/usb"),
        add_backup_task(PREVIOUS_NIGHT, 100, 101, options=options),
        add_backup_task(
            LAST_NIGHT, 100, 101, options=options, _101="unable to activate storage 'ssd2'"
        ),
    )
    (warning,) = list_warnings(answer)
    assert 'to directory "/mnt/usb" failed' in warning


def test_a_job_for_local_may_prune_the_backups_of_a_job_without_storage(call):
    answer = call(
        partial(add_job_without_storage, id="a", **{"prune-backups": {"keep-last": "7"}}),
        add_backup_job(
            LAST_NIGHT, id="b", vmid="100", storage="local", **{"prune-backups": {"keep-last": "1"}}
        ),
    )
    assert 'keeps last 7, but job "b" may prune the same backups' in answer.text


@pytest.mark.parametrize(
    ("later_ids", "count"), [((102, 200), 1), ((100, 101), 0), ((101, 100), 0)]
)
def test_only_a_task_with_the_same_guests_supersedes_a_failed_hook(call, later_ids, count):
    failure = {"status": HOOK_ERROR, "end": (f"TASK ERROR: {HOOK_ERROR}",)}
    options = f"{' '.join(map(str, later_ids))} --storage nas --all 0"  # as from Run now
    answer = call(
        add_backup_job(LAST_NIGHT, vmid="100,101"),
        add_backup_task(LAST_NIGHT, 100, 101, options="100 101 --storage nas", **failure),
        add_backup_task(LAST_NIGHT + HOUR, *later_ids, options=options),
    )
    assert sum("job-end" in warning for warning in list_warnings(answer)) == count


SCRIPT = "/usr/local/bin/hook.sh"


def fail_in_hook(phase, script=SCRIPT):
    """Add a job of one guest, whose task fails in a hook. Without `script`, vzdump.conf sets it."""
    error = HOOK_ERROR.replace("job-end", phase)
    options = "100 --storage nas" + (f" --script {script}" if script else "")
    job = add_backup_job(LAST_NIGHT, vmid="100", **{"script": script} if script else {})
    if phase == "job-init":
        return job, add_failed_backup(LAST_NIGHT, error, id="100")
    reached = [100] if phase == "job-end" else []
    failure = {"status": error, "end": (f"TASK ERROR: {error}",)}
    return job, add_backup_task(LAST_NIGHT, *reached, options=options, id="100", **failure)


def back_up_now(hours, options=""):
    options = f"100 --storage nas {options}"
    return add_backup_task(LAST_NIGHT + hours * HOUR, 100, options=options, by="user", id="100")


@pytest.mark.parametrize("phase", ["job-init", "job-start", "job-end"])
@pytest.mark.parametrize(
    ("later", "count"),
    [
        ([], 1),
        ([back_up_now(1)], 1),
        ([back_up_now(1), back_up_now(2), back_up_now(3)], 1),
        ([back_up_now(1, "--script /root/other.sh")], 1),
        ([back_up_now(1, f"--script {SCRIPT}")], 0),
        ([back_up_now(1, f"--script {SCRIPT}"), back_up_now(2), back_up_now(3)], 0),
    ],
    ids=["nothing", "Backup now", "three times", "another script", "Run now", "Run now first"],
)
def test_only_the_same_script_supersedes_the_failed_hook_of_one_guest(call, phase, later, count):
    for arguments in ({}, LOOKUP):
        answer = call(*fail_in_hook(phase), *later, **arguments)
        assert sum(phase in line for line in list_section(answer, "Problems")) == count


@pytest.mark.parametrize("phase", ["job-init", "job-start", "job-end"])
def test_any_backup_runs_the_hook_of_vzdump_conf(call, phase):
    assert not list_warnings(call(*fail_in_hook(phase, script=""), back_up_now(1)))


@pytest.mark.parametrize("phase", ["job-init", "job-start", "job-end"])
def test_only_the_last_phase_of_a_hook_fails_after_the_backups(call, phase):
    (warning,) = list_warnings(call(*fail_in_hook(phase)))
    assert (", after the machines' backups: " in warning) is (phase == "job-end")


def test_manual_backups_do_not_supersede_a_missing_hook_script(call):
    error = f"Error: The hook script '{SCRIPT}' does not exist."
    job = add_backup_job(LAST_NIGHT, vmid="100", script=SCRIPT)
    failure = add_failed_backup(LAST_NIGHT, error, id="100")
    (warning,) = list_warnings(call(job, failure, back_up_now(1), back_up_now(2)))
    assert error in warning


def test_a_job_with_a_hook_supersedes_a_stopped_backup_without_one(call):
    log = "INFO: starting new backup job: vzdump 100 --storage nas"
    stopped = add_failed_backup(LAST_NIGHT, "received interrupt", log, id="100")
    assert not list_warnings(call(stopped, back_up_now(1, f"--script {SCRIPT}")))


@pytest.mark.parametrize(
    ("earlier_name", "is_unread", "is_blamed"),
    [("other", True, False), ("", True, False), ("db", True, True), ("", False, True)],
)
def test_a_failure_without_a_name_may_be_that_of_an_earlier_machine_on_another_node(
    call, earlier_name, is_unread, is_blamed
):
    unread = [set_response(TASK_LIST_PATH.format("pve1"), None, 500)] if is_unread else []
    state = (
        add_backup_task(PREVIOUS_NIGHT, 100, node="pve2", name=earlier_name, id="100"),
        add_backup_task(LAST_NIGHT, 100, node="pve2", id="100", _100="VM is locked (clone)"),
    )
    problems = list_section(call(*state, *unread, **LOOKUP), "Problems")
    assert any("Backup of VM 100 (db)" in problem for problem in problems) is is_blamed


def test_an_unread_log_is_not_blamed_on_an_offline_node(call):
    answer = call(
        set_row("/nodes", "node", "pve2", status="offline"),
        add_backup_task(PREVIOUS_NIGHT, 100),
        add_backup_task(LAST_NIGHT, 100),
        set_response(backup_log_path(LAST_NIGHT), None, 502, "Bad Gateway"),
        **LOOKUP,
    )
    assert "Later ones could not be checked: a backup's log could not be read." in answer.text


def test_the_rtime_of_an_upgraded_host_hides_no_failed_backup(call):
    state = add_backup_job(LAST_NIGHT, vmid="100"), add_backup_task(LAST_NIGHT, 100, _100="timeout")
    rtime = set_resource("qemu/100", rtime=(LAST_NIGHT + HOUR) * 1000)
    assert list_warnings(call(*state, rtime)) == list_warnings(call(*state)) != []


def stop_job(command):
    log = f"INFO: starting new backup job: vzdump {command} --storage nas --quiet 1"
    return add_failed_backup(
        LAST_NIGHT, "received interrupt", log, "TASK ERROR: received interrupt"
    )


def run_now(*vm_ids, command="", storage="nas"):
    options = f"{command or ' '.join(map(str, vm_ids))} --storage {storage}"
    return add_backup_task(LAST_NIGHT + HOUR + vm_ids[0], *vm_ids, options=options, by="user")


@pytest.mark.parametrize(
    ("state", "count"),
    [
        ([stop_job("100 101"), run_now(100, 101, 102)], 0),
        ([stop_job("100 101"), run_now(100, 102), run_now(101, 102)], 0),
        ([stop_job("--all 1 --exclude 202"), run_now(*PVE1_MACHINES, command="--all 1")], 0),
        ([stop_job("100 101"), run_now(100, 102)], 1),
        ([stop_job("100 300"), run_now(100, 102)], 1),
        ([stop_job("100 101"), run_now(100, 101, 102, storage="usb")], 1),
    ],
    ids=["one more", "two tasks", "all", "one is missing", "one has moved", "another storage"],
)
def test_a_stopped_job_is_over_once_later_tasks_have_reached_its_guests(call, state, count):
    assert sum("received interrupt" in line for line in list_warnings(call(*state))) == count


@pytest.mark.parametrize(
    ("options", "later"),
    [
        (
            "100 101 300 --storage nas",
            add_backup_task(
                LAST_NIGHT + HOUR, 300, node="pve2", options="100 101 300 --storage nas"
            ),
        ),
        ("100 101 --storage nas --script /usr/local/bin/hook.sh", run_now(100, 101, 102)),
    ],
    ids=["another node has logged its IDs", "another job lacks the hook"],
)
def test_a_failed_hook_stays_until_it_has_run_for_the_same_guests(call, options, later):
    failure = {"status": HOOK_ERROR, "end": (f"TASK ERROR: {HOOK_ERROR}",)}
    answer = call(add_backup_task(LAST_NIGHT, 100, 101, options=options, **failure), later)
    assert sum("job-end" in warning for warning in list_warnings(answer)) == 1


@pytest.mark.parametrize("arguments", [{}, LOOKUP], ids=str)
def test_a_repeated_job_needs_no_log_of_another_nodes_guest(call, arguments):
    repetition = run_now(100, 101, 102, command="100 101 102 300")
    answer = call(stop_job("100 101 300"), repetition, **arguments)
    assert "WARNING" not in answer.text


LOCKED = "VM is locked (snapshot)"


def back_up_nightly(storage):
    options = f"100 --storage {storage}"
    nights = (add_backup_task(LAST_NIGHT - n * DAY, 100, options=options) for n in range(20))
    return add_backup_job(LAST_NIGHT, vmid="100", storage=storage), *nights


def test_a_manual_backup_that_never_began_has_an_unknown_target(call, monkeypatch):
    urls = record_requests(monkeypatch)
    refused = add_backup_task(
        LAST_NIGHT + HOUR, 100, options="100", by="user", id="100", _100=LOCKED
    )
    (warning,) = list_warnings(call(*back_up_nightly("local"), refused))
    assert warning.startswith("WARNING: Backup of VM 100 (db) failed")
    assert "Last known good backup: Thu 20:01" in warning
    assert sum("/log" in url for url in urls) <= 3


def test_no_good_backup_is_denied_on_a_default_that_other_logs_may_name(call, monkeypatch):
    urls = record_requests(monkeypatch)
    failure = add_plain_backup(LAST_NIGHT + HOUR, ON_SERVER, by="user", id="100", _100="timeout")
    (warning,) = list_warnings(call(*back_up_nightly("pbs"), failure))
    assert "to the node's default storage failed" in warning
    assert "No good backup" not in warning
    assert sum("/log" in url for url in urls) <= 3


@pytest.mark.parametrize(("storage", "noun"), [("pbs", "known backup"), ("local", "backup")])
def test_a_missed_run_allows_for_a_later_backup_to_the_unnamed_default(call, storage, noun):
    (warning,) = list_warnings(
        call(
            add_backup_job(LAST_NIGHT, vmid="100", storage=storage),
            add_backup_task(LAST_NIGHT - 3 * DAY, 100, options=f"100 --storage {storage}"),
            add_plain_backup(LAST_NIGHT + HOUR, ON_SERVER, by="user", id="100"),
        )
    )
    assert f'has had no {noun} on storage "{storage}"' in warning


@pytest.mark.parametrize(
    ("by", "dumpdir", "target"),
    [
        ("user", ".", ""),
        ("user", "/mnt/a", ' to directory "/mnt/a"'),
        ("scheduler", "a", ' to directory "a"'),  # root's crontab can look the same
    ],
)
def test_a_relative_directory_is_not_resolved_by_a_guess(call, by, dumpdir, target):
    failure = add_backup_task(
        LAST_NIGHT, 100, options=f"100 --dumpdir {dumpdir}", by=by, _100=LOCKED
    )
    (warning,) = list_warnings(call(failure))
    assert warning.startswith(f"WARNING: Backup of VM 100 (db){target} failed")


def test_a_job_with_a_relative_directory_has_its_backups(call):
    answer = call(
        partial(add_job_without_storage, dumpdir="a"),
        add_backup_task(LAST_NIGHT, 100, options="100 --dumpdir a"),
    )
    assert 'was backed up to directory "/a"' in answer.text
    assert not list_warnings(answer)


def test_a_backup_to_the_absolute_path_repairs_a_job_with_a_relative_one(call):
    answer = call(
        partial(add_job_without_storage, dumpdir="a"),
        add_backup_task(LAST_NIGHT, 100, options="100 --dumpdir a", _100=LOCKED),
        add_backup_task(LAST_NIGHT + HOUR, 100, options="100 --dumpdir /a", by="user"),
    )
    assert not list_warnings(answer)


BEGUN = "INFO: Starting Backup of VM 100 (qemu)"
FAILED_THAW = "ERROR: VM 100 qmp command 'guest-fsfreeze-thaw' failed - got timeout"


@pytest.mark.parametrize("jobs", [[], [add_backup_job(LAST_NIGHT, vmid="100,101")]])
@pytest.mark.parametrize("lines", [[], [BEGUN], [BEGUN, FAILED_THAW]])
def test_a_backup_that_died_with_its_host_failed_at_some_time_before_the_boot(call, jobs, lines):
    command = "INFO: starting new backup job: vzdump 100 101 --storage nas --quiet 1"
    ending = {"endtime": LAST_NIGHT + 4 * HOUR}
    killed = add_failed_backup(LAST_NIGHT, "unexpected status", command, *lines, **ending)
    warnings = list_warnings(call(*jobs, killed))
    assert warnings
    failure = 'between Thu 20:00 and today 00:00 (12 h to 8 h ago): "unexpected status'
    assert all(failure in warning for warning in warnings)
