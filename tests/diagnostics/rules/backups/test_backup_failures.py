"""Test how a failed backup is reported, and for which machines."""

import re

import pytest

from tests.support.backup_nights import LAST_NIGHT
from tests.support.overrides import set_machine
from tests.support.periods import list_section, replay_everyday
from tests.support.scenarios import NOW
from tests.support.stopped_vm import remove_tasks
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task, add_task


def test_one_failure_on_all_nodes_is_one_warning(monkeypatch):
    answer = replay_everyday(monkeypatch, "first-backup-job-fails", 0)
    missing_replica, warning, *others = answer.data["attention"]
    assert "pve3 lacks a disk that CT 200 (pihole) has" in missing_replica
    assert [line.partition(":")[0] for line in others] == ["NOTICE", "NOTICE"]
    assert warning.startswith("WARNING: A backup task failed on pve1, pve2, pve3 at 06:46")


def test_a_failure_of_more_than_ten_machines_gives_their_number(ask):
    vm_ids = (*range(100, 109), 112, 200, 201)
    failure = add_backup_task(NOW - HOUR, *vm_ids, **{f"_{vm_id}": "no space" for vm_id in vm_ids})
    text = ask(failure).text
    assert 'WARNING: Backup of 12 machines to storage "nas" failed' in text
    assert 'Backup job "backup-nightly" failed to back up 12 machines.' in text


@pytest.mark.parametrize(
    ("name", "job_node", "is_concerned"),
    [("100", "", True), ("200", "", False), ("200", "pve2", True)],
)
def test_a_job_that_cannot_activate_its_storage_concerns_only_its_machines(
    ask, name, job_node, is_concerned
):
    """A job for another node cannot have started the task, so its machines are then unknown."""
    error = "could not activate storage 'smb': storage 'smb' is not online"
    task = {"upid": "UPID:pve1:1", "node": "pve1", "type": "vzdump", "id": "", "user": "root@pam"}
    task |= {"status": error, "starttime": NOW - HOUR, "endtime": NOW - HOUR + 5}
    answer = ask(
        add_backup_job(
            NOW - HOUR, id="second", storage="smb", vmid="100,101", schedule="22:00", node=job_node
        ),
        add_task(task, [{"t": f"TASK ERROR: {error}"}]),
        tool="list_machines",
        name=name,
    )
    assert (error in answer.text) is is_concerned


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "101"}], ids=str)
@pytest.mark.parametrize(
    "state",
    [{"lock": "suspended"}, {"status": "running"}, {"status": "running", "lock": "suspended"}],
    ids=["hibernated", "resumed", "running with the lock"],
)
def test_the_lock_of_a_hibernated_vm_is_explained(ask, state, call):
    failure = add_backup_task(NOW - HOUR, 101, _101="VM is locked (suspended)")
    answer = ask(failure, set_machine("qemu/101", **state), **call)
    for form in (answer.text, str(answer.data)):
        assert (
            "Hibernation sets that lock, and Proxmox does not back up a hibernated VM until a "
            "start resumes it."
        ) in form
        assert not re.search("was (already )?hibernated", form)
        assert "qm unlock" not in form


@pytest.mark.parametrize("lock", ["suspending", "snapshot"])
def test_another_lock_is_not_taken_for_hibernation(ask, lock):
    error = f"VM is locked ({lock})"
    (warning,) = ask(add_backup_task(NOW - HOUR, 100, _100=error)).data["attention"]
    assert error in warning
    assert "hibernated" not in warning


def fail_rsync(days_ago, reason="No space left on device (28)"):
    directory = f"/var/tmp/vzdumptmp{324733 + days_ago}_200"
    log = (
        f'ERROR: rsync: [receiver] write failed on "{directory}/srv/file{days_ago}": {reason}\n'
        f"command 'rsync --stats /proc/344/root//./ {directory}' failed: exit code 11"
    )
    return add_backup_task(NOW - HOUR - days_ago * DAY, 200, _200=log)


def test_a_write_that_failed_in_the_temporary_directory_points_to_tmpdir(ask):
    (warning,) = ask(fail_rsync(0)).data["attention"]
    assert warning.endswith("vzdump's temporary directory, which tmpdir in /etc/vzdump.conf sets.")


def test_a_command_line_with_the_temporary_directory_does_not(ask):
    error = "command 'tar cpf - '--directory=/var/tmp/vzdumptmp7_200/' .' failed: exit code 2"
    (warning,) = ask(add_backup_task(NOW - HOUR, 200, _200=error)).data["attention"]
    assert "vzdumptmp" in warning
    assert "tmpdir" not in warning


NFS_TMPDIR = "/mnt/pve/nas/dump/vzdump-lxc-200-2026_12_17-03_47_00.tmp"


@pytest.mark.parametrize(
    ("path", "is_tmpdir"),
    [(NFS_TMPDIR, True), ("/mnt/scratch/vzdumptmp7_200/", True), ("./srv/upload.tmp", False)],
)
def test_tar_points_to_tmpdir_only_if_it_cannot_open_that_directory(ask, path, is_tmpdir):
    log = (
        f"INFO: tar: {path}: Cannot open: Permission denied\n"
        "INFO: tar: Error is not recoverable: exiting now\n"
        f"command 'tar cpf - '--directory={NFS_TMPDIR}' .' failed: exit code 2"
    )
    (warning,) = ask(add_backup_task(NOW - HOUR, 200, _200=log)).data["attention"]
    assert f"{path}: Cannot open" in warning
    assert ("which tmpdir in /etc/vzdump.conf sets" in warning) is is_tmpdir


def test_a_fault_of_the_share_does_not_point_to_tmpdir(ask):
    error = f"tar: {NFS_TMPDIR}: Cannot open: Stale file handle"
    (warning,) = ask(add_backup_task(NOW - HOUR, 200, _200=error)).data["attention"]
    assert error in warning
    assert "tmpdir" not in warning


def test_failures_that_differ_only_in_the_temporary_file_are_one_event(ask):
    nights = *map(fail_rsync, range(19)), fail_rsync(19, "Input/output error (5)")
    events = ask(*nights, tool="list_machines", name="200").data["timeline"]
    other, merged = (event["text"] for event in events if "failed" in event["text"])
    assert "Input/output error" in other
    assert "19 times" in merged


@pytest.mark.parametrize(
    ("old_count", "age", "ending"),
    [
        (1, 13 * DAY, "ago). The oldest is that of VM 100 (web)."),
        (2, 13 * DAY, "ago). The oldest are those of VM 100 (web), VM 101 (ignorer)."),
        (11, 13 * DAY, "ago). The oldest are those of 11 machines."),
        (1, 4 * DAY + 20 * HOUR, "ago)."),
    ],
)
def test_good_backups_over_a_day_apart_say_whose_are_the_oldest(ask, old_count, age, ending):
    vm_ids = (*range(100, 109), 112, 200, 201)
    answer = ask(
        *remove_tasks("pve1"),
        add_backup_task(NOW - age, *vm_ids),
        add_backup_task(NOW - 4 * DAY, *vm_ids[old_count:]),
        add_backup_task(NOW - HOUR, *vm_ids, **{f"_{vm_id}": "no space" for vm_id in vm_ids}),
    )
    (warning,) = [line for line in answer.data["attention"] if "Backup of 12 machines" in line]
    assert warning.endswith(ending)


def test_a_long_series_of_failures_does_not_deny_the_good_backups_before_it(ask_in_the_morning):
    runs = [
        add_backup_task(LAST_NIGHT - nights * DAY, 200, _200="got timeout" if nights < 31 else "")
        for nights in range(35)
    ]
    (problem,) = list_section(ask_in_the_morning(*runs, name="200"), "Problems")
    assert problem.endswith('No good backup to storage "nas" was found in the latest logs.')
