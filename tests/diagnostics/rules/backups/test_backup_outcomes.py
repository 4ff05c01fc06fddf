"""Test that backups are evaluated per storage, and that a failure is reported until it is fixed."""

from typing import Any
from urllib.parse import parse_qsl

from src.transport.api import Api
from tests.support.backup_nights import (
    GOOD_BACKUPS,
    JOB_START_LINE,
    LAST_NIGHT,
    PREVIOUS_NIGHT,
    PVE1_MACHINES,
    PVE2_BACKUP,
    STORAGE_DOWN_ERROR,
    THIS_MORNING,
    add_failed_backup,
    backup_scenario,
    morning_scenario,
)
from tests.support.mcp_client import Patch
from tests.support.replay import Replay
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import assert_golden, run_scenario

OFFSITE_OPTIONS = "--all 1 --storage offsite"
TIME_BEFORE_DST_END = 1792888200  # 2026-10-25 00:30 UTC, 30 minutes before European clocks go back
TIME_BEFORE_DST_START = 1774745700  # 2026-03-29 00:55 UTC, 5 minutes before they go forward


def test_backups_are_evaluated_per_storage(monkeypatch: Patch) -> None:
    offsite = add_backup_job(
        LAST_NIGHT + HOUR, id="offsite", schedule="22:00", storage="offsite", all=1
    )
    due = LAST_NIGHT - 17 * DAY
    monthly = add_backup_job(
        due, 30 * DAY, id="monthly", schedule="*-*-1 21:00", storage="archive", all=1
    )
    first = add_backup_job(LAST_NIGHT, vmid="100,101", id="dbs")
    second = add_backup_job(LAST_NIGHT + HOUR, vmid="101,200", id="web", schedule="22:00")
    first_options, second_options = "100 101 --storage nas", "101 200 --storage nas"
    scenarios = [
        morning_scenario(
            "the later of two jobs failed, and db was backed up manually to the other storage",
            offsite,
            *GOOD_BACKUPS,
            add_backup_task(PREVIOUS_NIGHT + HOUR, *PVE1_MACHINES, options=OFFSITE_OPTIONS),
            add_backup_task(
                LAST_NIGHT + HOUR,
                *PVE1_MACHINES,
                options=OFFSITE_OPTIONS,
                _100="got timeout",
                _101="got timeout",
            ),
            add_backup_task(LAST_NIGHT + HOUR, 300, node="pve2", options=OFFSITE_OPTIONS),
            add_backup_task(
                LAST_NIGHT + 9 * HOUR, 100, options="100 --storage nas --node pve1", id="100"
            ),
        ),
        morning_scenario(
            "one job's storage has been unreachable for a week",
            offsite,
            *GOOD_BACKUPS,
            *(
                add_failed_backup(
                    LAST_NIGHT + HOUR - n * DAY,
                    STORAGE_DOWN_ERROR.replace("nas", "offsite"),
                    node=node,
                )
                for n in range(8)
                for node in ("pve1", "pve2")
            ),
        ),
        morning_scenario(
            "a monthly job failed for one machine",
            monthly,
            *GOOD_BACKUPS,
            *(add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in range(20, 0, -1)),
            add_backup_task(
                due + 5, *PVE1_MACHINES, options="--all 1 --storage archive", _101="got timeout"
            ),
            add_backup_task(due + 5, 300, node="pve2", options="--all 1 --storage archive"),
        ),
        backup_scenario(
            "two jobs share a storage and a machine, and one job failed for that machine",
            THIS_MORNING,
            first,
            second,
            add_backup_task(LAST_NIGHT, 100, 101, options=first_options, _101="got timeout"),
            add_backup_task(LAST_NIGHT + HOUR, 101, 200, options=second_options),
        ),
        backup_scenario(
            "the job's storage was changed",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT, all=1, storage="new"),
            *GOOD_BACKUPS,
        ),
        backup_scenario(
            "daylight saving time ended during the backup",
            TIME_BEFORE_DST_END + 8 * HOUR,
            add_backup_job(TIME_BEFORE_DST_END, vmid="100"),
            add_failed_backup(
                TIME_BEFORE_DST_END,
                "OK",
                JOB_START_LINE,
                "INFO: Starting Backup of VM 100 (qemu)",
                "INFO: Backup started at 2026-10-25 02:30:00",
                "INFO: Finished Backup of VM 100 (00:35:00)",
                "INFO: Backup finished at 2026-10-25 02:05:00",
                "TASK OK",
                endtime=TIME_BEFORE_DST_END + 2101,
            ),
        ),
        backup_scenario(
            "daylight saving time began during the backup",
            TIME_BEFORE_DST_START + 8 * HOUR,
            add_backup_job(TIME_BEFORE_DST_START, vmid="100"),
            add_failed_backup(
                TIME_BEFORE_DST_START,
                "OK",
                JOB_START_LINE,
                "INFO: Starting Backup of VM 100 (qemu)",
                "INFO: Backup started at 2026-03-29 01:55:00",
                "INFO: Finished Backup of VM 100 (00:10:00)",
                "INFO: Backup finished at 2026-03-29 03:05:00",
                "TASK OK",
                endtime=TIME_BEFORE_DST_START + 601,
            ),
        ),
        backup_scenario(
            "a backup failed after an earlier one had failed before logging its storage",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT, vmid="100"),
            add_failed_backup(LAST_NIGHT - 2 * HOUR, "got timeout", id="100"),
            add_backup_task(
                LAST_NIGHT, 100, options="100 --storage nas", id="100", _100="no space"
            ),
        ),
    ]
    assert_golden("backups/storages", scenarios, monkeypatch)


def test_the_number_of_fetched_backup_logs_is_limited(monkeypatch: Patch) -> None:
    """The cluster has 100 failed nightly backups of VM 100 and 400 hourly backups of VM 102."""
    paths: set[str] = set()
    get = Api.get

    def record_log_requests(self: Api, path: str) -> Any:
        paths.update([path] if "/log" in path else [])
        return get(self, path)

    monkeypatch.setattr(Api, "get", record_log_requests)
    nights = (
        add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES, _100="got timeout")
        for n in range(100)
    )
    hours = (
        add_backup_task(LAST_NIGHT - n * HOUR - 600, 102, options="102 --storage local")
        for n in range(400)
    )
    result, _ = run_scenario(morning_scenario("", *nights, *hours, PVE2_BACKUP), monkeypatch)
    assert "VM 100 (db)" in result.text
    assert 0 < len(paths) <= 32


def test_a_monthly_job_is_not_expected_to_run_each_night(monkeypatch: Patch) -> None:
    """The previous run must be found although Proxmox lists only 100 runs per request."""
    due, get = LAST_NIGHT - 17 * DAY, Replay._look_up_get

    def list_runs(self: Replay, path: str) -> Any:
        if "schedule-analyze" not in path:
            return get(self, path)
        start_time = int(dict(parse_qsl(path.partition("?")[2]))["starttime"])
        first = due - (due - start_time) // (30 * DAY) * 30 * DAY
        runs = [{"timestamp": first + n * 30 * DAY} for n in range(100)]
        return {"status": 200, "data": runs}, 0.0

    monkeypatch.setattr(Replay, "_look_up_get", list_runs)
    monkeypatch.setattr("tests.support.replay.IGNORED_PARAMS", ("limit", "since", "start-time"))
    monthly, good = (
        add_backup_job(due, 30 * DAY, all=1, schedule="monthly"),
        add_backup_task(due, *PVE1_MACHINES),
    )
    result, _ = run_scenario(
        backup_scenario("", THIS_MORNING, monthly, good, add_backup_task(due, 300, node="pve2")),
        monkeypatch,
    )
    assert '7 of 7 machines in the backup job were backed up to storage "nas"' in result.text
    assert 'to storage "nas" between 2026-11-30' in result.text
