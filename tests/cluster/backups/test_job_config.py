"""Test that a malformed backup job hides nothing about the other jobs."""

import pytest

from tests.support.backup_nights import LAST_NIGHT, call_this_morning
from tests.support.overrides import ensure_response
from tests.support.tasks import add_backup_job, add_backup_task

FAILING_JOB = (
    add_backup_job(LAST_NIGHT, vmid="100"),
    add_backup_task(LAST_NIGHT, 100, options="100 --storage nas", _100="no space"),
)
OPTIONS = (
    *("id", "comment", "schedule", "next-run", "repeat-missed", "node", "pool", "vmid", "all"),
    *("exclude", "storage", "dumpdir", "mode", "script", "prune-backups", "maxfiles", "remove"),
    "protected",
)


def add_job_rows(*rows):
    return lambda recorded: ensure_response(recorded, "/cluster/backup")["data"].extend(rows)


@pytest.mark.parametrize(
    "value",
    [None, 1, [101], {"keep-last": "9" * 5000}, 10**400],
    ids=["null", "number", "array", "long count", "huge number"],
)
def test_a_job_with_wrong_types_does_not_hide_another_jobs_failure(monkeypatch, value):
    malformed = add_job_rows(value, *({option: value} for option in OPTIONS))
    text = call_this_morning(monkeypatch, *FAILING_JOB, malformed).text
    assert 'Backup of VM 100 (db) to storage "nas" failed' in text
    assert 'Backup job "backup-nightly": storage "nas"' in text


def test_jobs_without_an_id_are_told_apart(monkeypatch):
    rows = [{"dumpdir": f"/mnt/{n}", "all": 1, "maxfiles": n} for n in (3, 7)]
    text = call_this_morning(monkeypatch, add_job_rows(*rows)).text
    assert 'Backup job "unnamed-1": directory "/mnt/3", keeps last 3.' in text
    assert 'Backup job "unnamed-2": directory "/mnt/7", keeps last 7.' in text


@pytest.mark.parametrize("option", ["comment", "id"])
def test_the_long_name_of_a_job_is_shortened(monkeypatch, option):
    row = {option: "n" * 500, "dumpdir": "/mnt/usb", "all": 1, "maxfiles": 3}
    text = call_this_morning(monkeypatch, add_job_rows(row)).text
    assert f'Backup job "{"n" * 27}...{"n" * 30}": directory "/mnt/usb"' in text
