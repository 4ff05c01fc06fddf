"""Test the end times that are parsed from the log of a backup task."""

import pytest

from src.cluster.tasks.task import parse_task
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
