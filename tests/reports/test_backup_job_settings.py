"""Test what the lists say about a backup job's storage, schedule, machines and retention."""

import pytest

from tests.support.overrides import set_response, set_row
from tests.support.periods import replay_state
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_job


@pytest.mark.parametrize(("position", "field"), [(0, "good_news"), (3, "notes")])
def test_a_job_has_its_storage_schedule_and_retention(monkeypatch, position, field):
    line = 'Backup job "backup-daily": storage "usb", schedule "21:03", keeps last 7.'
    answer = replay_state(monkeypatch, "default-host/healthy", position)
    assert line in answer.text
    assert line in answer.data[field]


def test_the_overview_cuts_off_many_jobs_and_omits_disabled_ones(ask):
    jobs = (add_backup_job(NOW - 2 * HOUR, id=f"job{n}", enabled=int(n > 0)) for n in range(8))
    text = ask(*jobs).text
    assert text.count(", schedule ") == 5
    assert "Not listed: 3 more backup jobs." in text


@pytest.mark.parametrize(
    ("selection", "scope"),
    [
        ({"all": 1}, ""),
        ({"all": 1, "exclude": "100,200"}, " for all listed machines except 100, 200"),
        ({"vmid": "100,200"}, " for 100, 200"),
    ],
)
def test_a_long_list_names_the_machines_of_a_job_or_the_exceptions(ask, selection, scope):
    job = add_backup_job(NOW - 2 * HOUR, id="second", **selection)
    assert f'Backup job "second"{scope}: ' in ask(job, tool="list_machines", details=True).text


@pytest.mark.parametrize(
    ("selection", "scope"),
    [
        ({"all": 1, "exclude": "100,101,900"}, " for all listed machines except 100, 101, 900"),
        ({"all": 1, "exclude": "900"}, " for all listed machines except 900"),
        ({"vmid": "100,900"}, " for 100, 900"),
    ],
)
def test_the_scope_of_a_job_is_true_for_a_listed_template(ask, selection, scope):
    job = add_backup_job(NOW - 2 * HOUR, id="second", **selection)
    assert f'Backup job "second"{scope}: ' in ask(job, tool="list_machines", details=True).text


def test_a_job_that_covers_only_a_template_is_not_described(ask):
    job = add_backup_job(NOW - 2 * HOUR, id="second", vmid="900")
    text = ask(job, tool="list_machines", details=True).text
    assert 'Backup job "backup-nightly": ' in text
    assert 'Backup job "second"' not in text


@pytest.mark.parametrize("storage_type", ["pbs", "nfs"])
@pytest.mark.parametrize("job", [{}, {"remove": 0}], ids=["on the storage", "on the job"])
def test_only_a_backup_server_may_prune_by_itself(ask, storage_type, job):
    text = ask(
        set_row("/cluster/backup", "id", "backup-nightly", **job),
        set_row("/cluster/resources", "storage", "nas", plugintype=storage_type),
        set_row("/storage", "storage", "nas", type=storage_type, **{"prune-backups": "keep-all=1"}),
        tool="list_machines",
        name="100",
    ).text
    assert "prunes nothing" in text
    assert ("(the Backup Server may prune by itself)" in text) is (storage_type == "pbs")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"maxfiles": 3}, "keeps last 3"),
        ({"maxfiles": 0}, "prunes nothing"),
        ({"maxfiles": 3, "prune-backups": {"keep-daily": "7"}}, "keeps daily 7"),
    ],
)
def test_maxfiles_is_a_retention(ask, options, expected):
    job = set_row("/cluster/backup", "id", "backup-nightly", **options)
    assert f'schedule "21:00", {expected}.' in ask(job).text


def test_the_overview_says_that_a_jobs_storage_prunes_nothing(ask):
    keep_all = set_row("/storage", "storage", "nas", type="nfs", **{"prune-backups": "keep-all=1"})
    assert 'no retention, and the setting of storage "nas" prunes nothing.' in ask(keep_all).text


def test_the_overview_has_a_gap_if_the_retention_of_a_jobs_storage_is_unknown(ask):
    answer = ask(set_response("/storage", None, 500, "got timeout"))
    assert "sets no retention (its storage may)." in answer.text
    assert any("storage configuration" in gap for gap in answer.data["not_seen"])
