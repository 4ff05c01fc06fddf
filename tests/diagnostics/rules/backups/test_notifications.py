"""Test the notice about backups whose notification could not be sent."""

import pytest

from src.cluster.tasks.failure_reasons import parse_failure_reason
from tests.support.backup_nights import LAST_NIGHT, add_running_backup
from tests.support.tasks import DAY, HOUR, add_backup_task

ADDRESS = "https://hooks.example.com/T0KEN"
ERROR = f"ERROR: could not notify via target `school-mail`: {ADDRESS}"


def fail_notification(time=LAST_NIGHT, vm_id=100, node="pve1"):
    return add_backup_task(time, vm_id, node=node, end=(ERROR, "TASK OK"))


@pytest.mark.parametrize("days", [0, 23, 84])
def test_the_overview_has_one_notice_for_all_nodes(ask_in_the_morning, days):
    time = LAST_NIGHT - days * DAY
    state = (
        fail_notification(time),
        fail_notification(time, 300, "pve2"),
        add_running_backup(time + HOUR),
    )
    answer = ask_in_the_morning(*state, tool="list_infrastructure")
    (notice,) = (problem for problem in answer.data["attention"] if "notify" in problem)
    assert notice == (
        'NOTICE: The latest backups on pve1, pve2 could not notify target "school-mail". Other '
        'alerts may be lost too. Select the target in Datacenter > Notifications and click "Test".'
    )
    assert ADDRESS not in str(answer)


def test_a_later_backup_without_the_error_ends_the_notice(ask_in_the_morning):
    state = fail_notification(LAST_NIGHT - DAY), add_backup_task(LAST_NIGHT, 100)
    assert "notify" not in ask_in_the_morning(*state, tool="list_infrastructure").text


def test_a_lookup_does_not_have_the_notice(ask_in_the_morning):
    assert "notify" not in ask_in_the_morning(fail_notification(), name="100").text


def test_the_error_is_not_quoted_with_the_warnings_of_a_task():
    assert parse_failure_reason("WARNINGS: 1", ["WARN: example", ERROR]) == "example"


@pytest.mark.parametrize(
    ("rest", "target"),
    [
        (f"`<ana@example.org>`: {ADDRESS}", "<ana@example.org>"),
        ("'old-mail', it does not exist", "old-mail"),
    ],
)
def test_a_jobs_own_mail_and_a_missing_target_are_reported(ask_in_the_morning, rest, target):
    log = f"ERROR: could not notify via target {rest}", "TASK OK"
    task = add_backup_task(LAST_NIGHT, 100, end=log)
    answer = ask_in_the_morning(task, tool="list_infrastructure")
    assert f'could not notify target "{target}"' in answer.text
    assert ("Postfix" in answer.text) is ("@" in target)
    assert ADDRESS not in str(answer)
