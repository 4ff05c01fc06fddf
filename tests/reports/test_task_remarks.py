"""Test what the answers take from the logs of starts, shutdowns and backups."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at, forget_tasks_before
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_task, add_task

REBOOTED = "lost-nas/after-reboot"
KILL_LINE = "VM still running - terminating now with SIGTERM"
KILL_GAP = "whether some shutdowns killed their VMs"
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


def test_a_vm_that_was_killed_is_not_said_to_have_shut_down(monkeypatch):
    answer = replay_state(monkeypatch, REBOOTED)
    assert (
        'VM 103 (legacy) was killed during its shutdown at 08:12: "VM still running - '
        'terminating now with SIGTERM".'
    ) in list_section(answer, "History")
    assert "shut down by" not in answer.text
    assert (
        "killed" not in replay_state(monkeypatch, REBOOTED, tool="list_machines", name="100").text
    )


def test_longer_lists_do_not_read_the_logs_of_shutdowns(monkeypatch):
    cluster = ChangingCluster(build_recorded_call(REBOOTED).recorded)
    cluster.start(monkeypatch)
    new_client().get_all_machines()
    new_client().get_overview()
    assert not [exchange for exchange in cluster.exchanges if "qmshutdown" in exchange.path]


def test_the_overview_of_a_period_names_the_vm_that_its_host_killed(monkeypatch):
    answer = replay_state(monkeypatch, REBOOTED, tool="list_infrastructure", since="3h")
    kill = f'VM 103 (legacy) was killed during its shutdown at 07:57: "{KILL_LINE}".'
    assert kill in answer.text
    assert list_kills(answer) == [kill]  # the second kill, at 08:11, came after less than 60 s
    assert KILL_GAP not in answer.text


def add_shutdown(at=0, seconds=181, log=(KILL_LINE, "TASK OK"), **options):
    return add_task_at(at, "qmshutdown", 100, seconds=seconds, log=log, **options)


def list_kills(answer):
    return [line for line in answer.data["done"] if "was killed" in line]


SHUTDOWNS_WITHOUT_REMARK = {
    "slow but clean": add_shutdown(log=["TASK OK"]),
    "too short to be read": add_shutdown(seconds=59),
    "failed": add_shutdown(status="received interrupt"),
    "before the period": add_shutdown(at=-3 * HOUR),
    "after the period": add_shutdown(at=HOUR - 300),
}


@pytest.mark.parametrize("state", SHUTDOWNS_WITHOUT_REMARK)
def test_other_shutdowns_get_no_remark_in_a_period(ask, state):
    assert "killed" not in ask(SHUTDOWNS_WITHOUT_REMARK[state], since="3h", until="30m").text


@pytest.mark.parametrize(("count", "first"), [(10, "18:01"), (11, "18:06")])
def test_only_the_ten_longest_shutdowns_are_read(ask, count, first):
    shortest = add_shutdown(seconds=60, node="pve2")
    others = (add_shutdown(n * 300, seconds=60 + n) for n in range(1, count))
    answer = ask(shortest, *others, since="3h")
    kills = list_kills(answer)
    assert len(kills) == 10
    assert kills[0].startswith(f"VM 100 (web) was killed during its shutdown at {first}")
    assert (KILL_GAP in answer.text) is (count > 10)
    assert ("Task History of pve2" in answer.text) is (count > 10)
    assert ("leaves out 1 shutdown " in " ".join(answer.data["not_seen"])) is (count > 10)


@pytest.mark.parametrize(("status", "seconds"), [("OK", 90), ("received interrupt", 200)])
def test_later_shutdowns_that_are_shorter_or_failed_hide_no_kill(ask, status, seconds):
    later = (add_shutdown(n * 300, seconds, log=(), status=status) for n in range(1, 11))
    answer = ask(add_shutdown(), *later, since="3h")
    assert len(list_kills(answer)) == 1
    assert (KILL_GAP in answer.text) is (status == "OK")


def test_one_vms_long_shutdowns_do_not_hide_the_kill_of_another(ask):
    slow = (add_task_at(n * 300, "qmshutdown", 112, seconds=200) for n in range(11))
    answer = ask(add_shutdown(), *slow, since="3h")
    assert len(list_kills(answer)) == 1
    assert "only 10 logs were read, which leaves out 2 shutdowns" in answer.text


def test_the_kills_do_not_replace_the_notes_of_the_timeline(ask):
    forgotten = forget_tasks_before(-600)
    clean = ask(forgotten, add_shutdown(log=["TASK OK"]), since="3h").data
    notes = clean["done"][len(clean["timeline"]) :]
    answer = ask(forgotten, add_shutdown(), since="3h")
    (kill,) = list_kills(answer)
    assert notes
    assert answer.data["done"][-len(notes) - 1 :] == [kill, *notes]


@pytest.mark.parametrize(
    ("period", "times"),
    [({}, []), ({"since": "3h"}, ["18:03"]), ({"since": "18:05"}, ["18:11"])],
)
def test_a_lookup_also_reads_the_longest_shutdown_of_its_period(ask, period, times):
    shutdowns = add_shutdown(), add_shutdown(600, 90), add_shutdown(1200, 5, log=["TASK OK"])
    text = ask(*shutdowns, tool="list_machines", name="100", **period).text
    assert re.findall(r"was killed during its shutdown at (\d+:\d+)", text) == times


def test_a_lookup_names_a_kill_in_the_last_and_longest_shutdown_once(ask):
    text = ask(add_shutdown(), tool="list_machines", name="100", since="3h").text
    assert text.count("was killed") == 1


def delay_logs(recorded):
    for path, response in recorded["before"].items():
        if ":qmshutdown:100:" in path:
            response["seconds"] = 20


def test_the_lookup_of_a_vm_with_many_slow_shutdowns_raises_no_doubt(ask):
    slow = (add_shutdown(n * 300, 90, log=["TASK OK"]) for n in range(12))
    assert "kill" not in ask(*slow, delay_logs, tool="list_machines", name="100", since="3h").text


def test_a_lost_log_of_a_shutdown_is_not_checked_and_hides_no_other_kill(ask):
    answer = ask(add_shutdown(), delay_logs, add_shutdown(at=600), since="3h")
    assert len(list_kills(answer)) == 1
    assert any(f"{KILL_GAP} on pve1" in line for line in list_section(answer, "Not checked"))


def test_a_kill_is_not_attributed_to_a_later_vm_with_the_same_id(ask):
    reuse = add_task_at(600, "qmdestroy", 100), add_task_at(700, "qmcreate", 100)
    (kill,) = list_kills(ask(add_shutdown(), *reuse, since="3h"))
    assert kill.startswith("VM 100 was killed")


@pytest.mark.parametrize("vm_ids", [[102], [102, 105]])
def test_a_missing_bridge_points_to_the_network_settings(ask, vm_ids):
    error = "bridge 'vmbr0' does not exist"
    (problem,) = ask(*(add_start("qmstart", id_, 60, error) for id_ in vm_ids)).data["attention"]
    assert "Check the bridge in the machine's network settings" in problem


@pytest.mark.parametrize("error", ["job failed with err -5 - Input/output error", "got timeout"])
def test_an_io_error_in_a_backup_can_be_on_either_side(ask, error):
    (problem,) = ask(add_backup_task(NOW - HOUR, 100, _100=error)).data["attention"]
    assert ("either the VM's own storage or the backup's target" in problem) is ("-5" in error)
