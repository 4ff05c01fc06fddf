"""Test when a running task excuses a machine that should run, but is off."""

import pytest

from tests.support.events import ROOT, START, add_task_at
from tests.support.outcomes import Outcome
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.scenarios import NOW
from tests.support.stopped_vm import LONG_RUN, NO_ONBOOT, list_problems_of_vm, set_metrics_until
from tests.support.tasks import DAY, HOUR

FIRST_HOUR = START - NOW + 1800
AGES = [FIRST_HOUR, 2 * HOUR, 7 * HOUR, 31 * HOUR, 3 * DAY, 9 * DAY]
LONG_TASK = "The backup task that is working on VM 100 (web) has been running since"


def stop_during_backup(age, mode="snapshot", task_id=""):
    log = ["INFO: Starting Backup of VM 100 (qemu)", f"INFO: backup mode: {mode}"]
    log += ["INFO: stopping virtual guest"] if mode == "stop" else []
    return (
        *LONG_RUN,
        set_machine("qemu/100", lock="backup"),
        add_task_at(-age - 300, "vzdump", task_id, ROOT, status=None, log=log),
        *set_metrics_until(-age, 8),
    )


def set_qemu_status(status):
    running = set_row("/nodes/pve1/qemu", "vmid", 100, status="running")
    return running, set_resource("qemu/100", status=status)


def list_stop_problems(answer):
    return [problem for problem in list_problems_of_vm(answer) if "start at boot" in problem]


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("task_id", ["", 100])
def test_a_stop_during_a_long_backup_is_a_warning_that_names_the_task(ask, task_id, age):
    (problem,) = list_stop_problems(ask(*stop_during_backup(age, task_id=task_id)))
    assert problem.startswith("WARNING: VM 100")
    assert LONG_TASK in problem


@pytest.mark.parametrize("status", ["shutdown", "prelaunch"])
def test_a_process_that_runs_only_for_the_backup_does_not_hide_the_stop(ask, status):
    state = (*stop_during_backup(7 * HOUR), *set_qemu_status(status))
    (problem,) = list_stop_problems(ask(*state))
    assert problem.startswith("WARNING: VM 100")
    assert LONG_TASK in problem


def test_a_long_backup_of_a_vm_that_was_shut_down_is_no_problem(ask):
    shutdown = add_task_at(-2 * DAY, "qmshutdown", 100, seconds=9)
    state = (*stop_during_backup(7 * HOUR), shutdown, *set_qemu_status("prelaunch"))
    assert not list_problems_of_vm(ask(*state))


def test_a_run_from_one_backup_to_the_next_is_not_taken_for_a_backup(ask):
    earlier = add_task_at(-36 * HOUR, "vzdump", "", ROOT, seconds=4 * HOUR)
    answer = ask(*stop_during_backup(7 * HOUR), earlier)
    assert "VM 100 (web) stopped without a Proxmox task" in answer.text


def test_without_start_at_boot_it_is_a_notice(ask):
    (problem,) = list_problems_of_vm(ask(*stop_during_backup(7 * HOUR), NO_ONBOOT))
    assert problem.startswith("NOTICE: VM 100")


@pytest.mark.parametrize(
    ("age", "mode", "is_excused"),
    [
        (FIRST_HOUR, "stop", True),
        (7 * HOUR, "snapshot", False),
        (7 * HOUR, "stop", True),
        (9 * DAY, "stop", True),
    ],
)
def test_the_problem_the_row_and_the_refusal_agree(ask, age, mode, is_excused):
    state = stop_during_backup(age, mode)
    lookup = ask(*state, tool="list_machines", name="100")
    assert bool(list_stop_problems(lookup)) is not is_excused
    assert ("may start the guest again" in lookup.text) is is_excused
    refusal = ask(*state, tool="start_machine", expect=Outcome.ERROR, vm_id=100, node="pve1")
    assert refusal.text.endswith("in a minute." if is_excused else "task's log in Proxmox.")


@pytest.mark.parametrize("age", [2 * HOUR, 3 * DAY, 9 * DAY])
@pytest.mark.parametrize("task_type", ["qmrestore", "qmigrate"])
def test_a_restore_or_migration_excuses_its_machine_however_long_it_takes(ask, task_type, age):
    task = add_task_at(-age, task_type, 100, status=None)
    assert not list_problems_of_vm(ask(*LONG_RUN, task, *set_metrics_until(-age, 8)))


@pytest.mark.parametrize(("mode", "is_excused"), [("snapshot", False), ("stop", True)])
def test_in_the_first_hour_too_only_stop_mode_excuses_a_guest_that_shut_down(ask, mode, is_excused):
    state = *stop_during_backup(FIRST_HOUR, mode), *set_qemu_status("shutdown")
    assert bool(list_stop_problems(ask(*state))) is not is_excused


def test_a_refusal_in_the_first_hour_of_a_backup_advises_waiting(ask):
    refusal = ask(
        *stop_during_backup(FIRST_HOUR),
        tool="start_machine",
        expect=Outcome.ERROR,
        vm_id=100,
        node="pve1",
    )
    assert refusal.text.endswith("in a minute.")


@pytest.mark.parametrize("log", [[], ["INFO: starting new backup job: vzdump 100 --storage nas"]])
def test_a_backup_that_has_just_begun_excuses_only_while_its_log_is_empty(ask, log):
    backup = add_task_at(NOW - START - 5, "vzdump", 100, status=None, log=log)
    answer = ask(*LONG_RUN, *set_metrics_until(-7 * HOUR, 8), backup)
    assert bool(list_stop_problems(answer)) is bool(log)


def test_a_backup_whose_log_is_unavailable_may_be_in_stop_mode(ask):
    def lose_logs(recorded):
        for path, response in recorded["before"].items():
            if path.endswith("/log"):
                response["status"] = 596

    answer = ask(*stop_during_backup(7 * HOUR, "stop"), lose_logs)
    assert not list_stop_problems(answer)
    assert "backups: no response in time" in answer.data["not_seen"]
    lookup = ask(*stop_during_backup(7 * HOUR, "stop"), lose_logs, tool="list_machines", name="100")
    assert "may start the guest again" in lookup.text


@pytest.mark.parametrize(("age", "is_excused"), [(FIRST_HOUR, True), (2 * HOUR, False)])
def test_a_task_other_than_a_backup_excuses_for_an_hour(ask, age, is_excused):
    task = add_task_at(-age, "qmmove", 100, status=None)
    answer = ask(*LONG_RUN, *set_metrics_until(-7 * HOUR, 8), task)
    assert bool(list_stop_problems(answer)) is not is_excused


@pytest.mark.parametrize(("status", "is_off"), [("OK", False), ("VM is locked (backup)", True)])
def test_a_vm_is_not_called_off_just_after_a_start_that_worked(ask, status, is_off):
    start = add_task_at(NOW - START - 10, "qmstart", 100, status=status)
    state = *stop_during_backup(7 * HOUR), *set_qemu_status("prelaunch"), start
    assert ("the guest is off" in ask(*state, tool="list_machines").text) is is_off


def test_a_vm_that_is_off_during_its_backup_keeps_its_event_and_its_address_conflict(ask):
    network = {"net0": "virtio=BC:24:11:00:00:53,bridge=vmbr0"}
    configs = [set_response(f"/nodes/pve1/qemu/{n}/config?current=1", network) for n in (100, 103)]
    state = *stop_during_backup(7 * HOUR), *set_qemu_status("prelaunch"), *configs
    text = ask(*state, tool="list_machines", name="100").text
    assert "VM 100 (web) stopped without a Proxmox task" in text
    assert "Starting VM 100 (web) can cause an address conflict" in text
