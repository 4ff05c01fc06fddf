"""Test the VMs that a restore has left without disks, and the backups that hold no disk."""

from functools import partial

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    PREVIOUS_NIGHT,
    backup_log_path,
    call_this_morning,
)
from tests.support.events import ROOT, add_task_at, forget_tasks_before
from tests.support.outcomes import Outcome
from tests.support.overrides import set_machine, set_response, set_row
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import load_recording
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

CONFIG = "/nodes/pve1/qemu/105/config"
NO_DISKS = set_response(CONFIG, {"memory": "128"})
UNUSED_DISK = {"unused0": "local:105/vm-105-disk-1.raw"}
ERROR = "vma: restore failed - short vma extent (1173504 < 1704448)"


def fail_restore(at, vm_id=105):
    return add_task_at(at, "qmrestore", vm_id, status=ERROR)


@pytest.mark.parametrize(
    ("state", "position"),
    [("restore-failed", 0), ("restore-failed-next", 0), ("restore-failed-next", 1)],
)
def test_a_vm_without_disks_has_one_warning_that_saves_its_backups(monkeypatch, state, position):
    answer = replay_state(monkeypatch, f"vm-backups/{state}", position)
    (problem,) = list_section(answer, "Problems")
    assert problem.startswith("WARNING: Restore of VM 104 failed")
    assert "VM 104 has no disks." in problem
    assert "later backups are empty, and can push the good ones out" in problem
    assert "before the failed restore remain, protect them, and restore one of those" in problem


@pytest.mark.parametrize("age", [HOUR, 2 * DAY, 20 * DAY])
@pytest.mark.parametrize("job", [{"enabled": 0}, {"exclude": "105"}], ids=str)
def test_without_a_job_the_warning_predicts_no_backups(ask, age, job):
    job_row = set_row("/cluster/backup", "id", "backup-nightly", **job)
    assert (
        "VM 105 (noos) has no disks. If backups" in ask(fail_restore(-age), NO_DISKS, job_row).text
    )


HARMLESS = {
    "it has a disk": set_response(CONFIG, {"scsi0": "local:105/vm-105-disk-0.raw"}),
    "it has a passed-through disk": set_response(CONFIG, {"scsi0": "/dev/sdb"}),
    "its disk is detached": set_response(CONFIG, UNUSED_DISK | {"ostype": "l26"}),
    "it has a PCI device": set_response(CONFIG, {"hostpci0": "0000:01:00.0"}),
    "its disk is detached, and it has no OS type": set_response(
        CONFIG, UNUSED_DISK | {"net0": "virtio,bridge=vmbr0"}
    ),
    "it has an OS type": set_response(CONFIG, {"ostype": "l26"}),
    "it has a network device": set_response(CONFIG, {"net0": "virtio,bridge=vmbr0"}),
    "it runs with a disk": set_machine("qemu/105", status="running"),
    "another restore is running": add_task_at(0, "qmrestore", 105, status=None),
    "it is a new VM with that ID": add_task_at(-HOUR, "qmcreate", 105),
}


@pytest.mark.parametrize("state", HARMLESS)
def test_an_old_failed_restore_is_otherwise_over(ask, state):
    assert "Restore of" not in ask(fail_restore(-2 * DAY), NO_DISKS, HARMLESS[state]).text


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "105"}], ids=str)
def test_the_warning_stays_if_somebody_starts_the_vm(ask, call):
    running = set_machine("qemu/105", status="running")
    no_disks = set_response(f"{CONFIG}?current=1", {"memory": "128"})
    answer = ask(fail_restore(-2 * DAY), running, no_disks, **call)
    (problem,) = list_section(answer, "Problems")
    assert problem.startswith("WARNING: Restore of VM 105 (noos) failed")
    assert "VM 105 (noos) has no disks." in problem


FAILED_LIVE_RESTORE = add_task_at(-30 * HOUR, "qmrestore", 105, status="live-restore failed")


@pytest.mark.parametrize(
    "since",
    [[], [fail_restore(-26 * HOUR)], [set_machine("qemu/105", status="running")]],
    ids=["nothing", "a failed retry", "a start"],
)
def test_a_failed_live_restore_stays_a_warning(ask, since):
    (problem,) = ask(FAILED_LIVE_RESTORE, *since).data["attention"]
    assert problem.startswith("WARNING: Restore of VM 105 (noos) failed")
    assert (
        "The disks of VM 105 (noos) may be incomplete. A restore over a VM erases its disks, so "
        "first save any newer data on them. If backups from before"
    ) in problem


@pytest.mark.parametrize("status", ["OK", None], ids=["succeeded", "running"])
def test_a_later_restore_ends_the_warning_on_a_live_restore(ask, status):
    retry = add_task_at(-HOUR, "qmrestore", 105, status=status)
    assert "Restore of" not in ask(FAILED_LIVE_RESTORE, retry).text


def test_the_configuration_of_a_vm_on_an_offline_node_is_no_gap(ask):
    offline = set_row("/nodes", "node", "pve1", status="offline")
    assert "configurations" not in ask(fail_restore(-2 * DAY), offline).text


def test_a_vm_that_boots_from_the_network_has_only_the_notice(monkeypatch):
    config = {"ostype": "l26", "net0": "virtio,bridge=vmbr0", "boot": "order=net0"}
    intact = set_response("/nodes/pve/qemu/104/config", config)

    def refuse_restore_earlier(recorded):
        for path, response in recorded["before"].items():
            for row in response["data"] if path.partition("?")[0].endswith("/tasks") else ():
                if row["type"] == "qmrestore":
                    row |= {key: row[key] - DAY for key in ("starttime", "endtime")}

    state = "vm-backups/restore-failed-next"
    answer = replay_state(monkeypatch, state, 0, intact, refuse_restore_earlier)
    (problem,) = list_section(answer, "Problems")
    assert problem.startswith("NOTICE: The latest backup of VM 104 holds only its configuration")


@pytest.mark.parametrize(
    ("vm_ids", "advice"),
    [((105,), "If the VM is not needed"), ((105, 106), "If such a VM is not needed")],
)
def test_the_last_step_is_to_remove_a_vm_that_is_not_needed(ask, vm_ids, advice):
    failures = [fail_restore(-2 * DAY, vm_id) for vm_id in vm_ids]
    second = set_response("/nodes/pve1/qemu/106/config", {"memory": "128"})
    (problem,) = ask(*failures, NO_DISKS, second).data["attention"]
    assert problem.endswith(f"Administration Guide. {advice}, remove it.")


def test_the_removal_of_a_vm_would_delete_its_unused_disks(ask):
    (problem,) = ask(fail_restore(-2 * DAY), set_response(CONFIG, UNUSED_DISK)).data["attention"]
    assert problem.endswith("remove it, which also deletes its unused disks.")


def test_the_restore_of_an_empty_backup_does_not_end_the_warning(ask):
    rescanned = set_response(CONFIG, UNUSED_DISK | {"memory": "128"})
    answer = ask(fail_restore(-2 * DAY), add_task_at(0, "qmrestore", 105), rescanned)
    assert "VM 105 (noos) has no disks." in answer.text


def test_a_second_failure_does_not_vouch_for_the_backups_since_the_first(ask):
    (problem,) = ask(fail_restore(-2 * DAY), fail_restore(0), NO_DISKS).data["attention"]
    assert "An earlier restore failed on Tue at 18:00 (2 days ago), so backups since" in problem


@pytest.mark.parametrize(
    "earlier",
    [[fail_restore(-120)], [fail_restore(-2 * DAY), add_task_at(-DAY, "qmrestore", 105)]],
    ids=["no backup in between", "repaired since"],
)
def test_another_earlier_failure_casts_no_doubt_on_the_backups(ask, earlier):
    (problem,) = ask(*earlier, fail_restore(0), NO_DISKS).data["attention"]
    assert "An earlier restore" not in problem


@pytest.mark.parametrize("position", [0, 1])
def test_a_backup_without_disks_is_a_notice(monkeypatch, position):
    answer = replay_state(monkeypatch, "vm-backups/only-disk-excluded", position)
    assert "NOTICE: The latest backup of VM 102 (lab) holds only its configuration" in answer.text
    assert "WARNING" not in answer.text


@pytest.mark.parametrize(
    ("state", "is_empty"),
    [
        ("only-disk-excluded", True),
        ("restore-failed-next", True),
        ("died-during-next-backup", False),
    ],
)
def test_the_last_backup_says_if_it_has_no_disk(monkeypatch, state, is_empty):
    answer = replay_state(monkeypatch, f"vm-backups/{state}", 1)
    assert ('to "usb", only its configuration' in answer.text) is is_empty
    assert answer.data["machines"][0].get("backup_has_no_disks", False) is is_empty


@pytest.mark.parametrize(
    "jobs", [[], [set_response("/cluster/backup", [])]], ids=["in a job", "without a job"]
)
def test_the_count_of_backups_says_how_many_have_no_disks(monkeypatch, jobs):
    answer = replay_state(monkeypatch, "vm-backups/restore-failed-next", 0, *jobs)
    (line,) = (line for line in answer.data["good_news"] if "were backed up" in line)
    assert line.startswith("4 of 4 machines")
    assert line.endswith("at 02:00 (9 h ago), but 1 of them without disks.")


def add_empty_backup(recorded, start=PREVIOUS_NIGHT):
    add_backup_task(start, 100)(recorded)
    log = recorded["before"][backup_log_path(start)]["data"]
    log.insert(3, {"t": "INFO: backup contains no disks"})


@pytest.mark.parametrize(
    ("error", "is_empty"), [("", False), ("interrupted by signal", True)], ids=["good", "failed"]
)
def test_the_count_goes_by_the_last_good_backup(monkeypatch, error, is_empty):
    answer = call_this_morning(
        monkeypatch,
        add_backup_job(LAST_NIGHT, vmid="100"),
        partial(add_empty_backup, start=LAST_NIGHT),
        add_backup_task(LAST_NIGHT + HOUR, 100, _100=error),
    )
    (line,) = (line for line in answer.data["good_news"] if "was backed up" in line)
    assert line.startswith("1 of 1 machine")
    assert line.endswith(", but without disks.") is is_empty


def test_only_a_good_backup_ends_the_notice(ask_in_the_morning):
    good = add_backup_task(LAST_NIGHT, 100)
    failed = add_backup_task(LAST_NIGHT, 100, _100="interrupted by signal")
    unread = set_response(backup_log_path(LAST_NIGHT), None, 596)
    assert "only its configuration" not in ask_in_the_morning(add_empty_backup, good).text
    assert "The latest backup of VM 100" in ask_in_the_morning(add_empty_backup, failed).text
    answer = ask_in_the_morning(add_empty_backup, good, unread)
    assert "The latest known backup of VM 100" in answer.text


@pytest.mark.parametrize(
    ("task_type", "holder"),
    [("qmrestore", "A restore that is still running"), ("qmmove", "Another task or a command")],
)
def test_a_start_that_meets_the_lock_advises_only_waiting(monkeypatch, task_type, holder):
    scenario = build_recorded_call("vm-backups/restore-during")
    rows = load_recording("vm-backups/restore-during")["api"]
    post, *after = (row | {"path": f"/{row['path']}", "t": 0} for row in rows if row["answer"] > 4)
    after[-1]["data"][0]["type"] = task_type
    scenario.recorded.update(post=post | {"body": {}}, after=after)
    answer, _ = run_scenario(scenario._replace(at=None), monkeypatch, Outcome.ERROR)
    assert f"{holder} holds the lock. Wait until" in answer.text
    assert "stop it" not in answer.text


def test_the_warning_follows_a_vm_that_has_moved_unless_its_id_may_be_reused(ask):
    state = (
        add_task_at(-9 * DAY, "qmrestore", 105, node="pve2", status=ERROR),
        add_task_at(-8 * DAY, "vzdump", "", ROOT, node="pve2"),
        add_task_at(-7 * DAY, "qmrestore", 105, node="pve2", status=ERROR),
        NO_DISKS,
    )
    assert "An earlier restore failed" in ask(*state).text
    assert "has no disks" not in ask(*state, forget_tasks_before(-5 * DAY)).text
