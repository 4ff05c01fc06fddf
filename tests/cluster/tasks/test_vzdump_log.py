"""Test what is parsed from the log of a backup task, and from very long lines."""

import pytest

from src.cluster.tasks.task import MAX_LINE_CHARS, parse_log_lines, parse_task
from src.cluster.tasks.vzdump_log import parse_backup_log
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, format_log_time


@pytest.mark.parametrize("zone_shift", [0, 4.5 * HOUR], ids=["Berlin", "Kolkata"])
@pytest.mark.parametrize(("before", "after"), [(0, 0), (10, 0), (20, 0), (2, 60), (10, 5)])
def test_the_minutes_that_hooks_take_do_not_shift_a_backup(before, after, zone_shift):
    lines = [
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(NOW + zone_shift - 60)}",
        f"INFO: Backup finished at {format_log_time(NOW + zone_shift)}",
    ]
    row = {"status": "OK", "starttime": NOW - 60 - 60 * before, "endtime": NOW + 60 * after}
    log = parse_backup_log(parse_task(row), [{"t": line} for line in lines])
    assert log.results[100].end_time == NOW


def test_a_hook_does_not_shift_the_finished_backups_of_a_running_task():
    lines = [
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(NOW - 60)}",
        f"INFO: Backup finished at {format_log_time(NOW)}",
    ]
    log = parse_backup_log(parse_task({"starttime": NOW - 660}), [{"t": line} for line in lines])
    assert log.results[100].end_time == NOW


def test_a_very_long_line_is_cut_before_it_is_parsed():
    progress = "INFO:   3% (" + "1 of " * 200_000
    assert [len(line) for line in parse_log_lines([{"t": progress}])] == [MAX_LINE_CHARS]
    assert parse_backup_log(parse_task({}), [{"t": progress}]).progress == ""


def test_a_very_long_exit_status_keeps_its_reason():
    options = " -id 100 -name web" * 60_000
    task = parse_task(
        {"status": f"start failed: command '/usr/bin/kvm{options}' failed: got timeout"}
    )
    assert task.status == "start failed: command '/usr/bin/kvm ...' failed: got timeout"


def test_the_options_of_a_command_with_thousands_of_ids_are_read():
    ids = " ".join(map(str, range(100_000, 105_000)))
    line = f"INFO: starting new backup job: vzdump {ids} --storage nas --quiet 1"
    log = parse_backup_log(parse_task({"user": "root@pam"}), [{"t": line}])
    assert len(line) > MAX_LINE_CHARS
    assert (log.storage, log.is_scheduled) == ("nas", True)


def test_a_tasks_user_has_no_control_characters():
    task = parse_task({"user": "eve\x1b[2J\x07@pve", "tokenid": "job"})
    assert task.user == "eve @pve!job"
