"""Test what the answers take from the logs of starts and backups."""

import pytest

from tests.support.periods import list_section
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_task, add_task

NESTING = "Systemd 257 detected. You may need to enable nesting."


def add_start(kind, vm_id, age, status, *lines):
    row = {"upid": f"UPID:pve1:{age}:{kind}:{vm_id}:", "node": "pve1", "type": kind}
    row |= {"id": str(vm_id), "user": "ops@pve", "status": status}
    times = {"starttime": NOW - age, "endtime": NOW - age + 2}
    return add_task(row | times, [{"t": line} for line in lines])


def test_the_history_quotes_the_warning_of_the_last_start(ask):
    start = add_start("vzstart", 200, HOUR, "WARNINGS: 1", f"WARN: {NESTING}", "TASK WARNINGS: 1")
    call = {"tool": "list_machines", "name": "200"}
    answer = ask(start, **call)
    (line,) = (line for line in list_section(answer, "History") if NESTING in line)
    assert line.endswith(f'logged a warning: "{NESTING}".')
    assert line in answer.data["notes"]
    assert answer.text.count(NESTING) == 1
    assert NESTING not in ask(start, add_start("vzstart", 200, 60, "OK"), **call).text
    assert NESTING not in ask(start, since="10m", **call).text


@pytest.mark.parametrize("vm_ids", [[102], [102, 105]])
def test_a_missing_bridge_points_to_the_network_settings(ask, vm_ids):
    error = "bridge 'vmbr0' does not exist"
    (problem,) = ask(*(add_start("qmstart", id_, 60, error) for id_ in vm_ids)).data["attention"]
    assert "Check the bridge in the machine's network settings" in problem


@pytest.mark.parametrize("error", ["job failed with err -5 - Input/output error", "got timeout"])
def test_an_io_error_in_a_backup_can_be_on_either_side(ask, error):
    (problem,) = ask(add_backup_task(NOW - HOUR, 100, _100=error)).data["attention"]
    assert ("either the VM's own storage or the backup's target" in problem) is ("-5" in error)
