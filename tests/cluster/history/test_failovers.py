"""Test that a failover is recognised although the guest's last start is forgotten or was undone.

The `truth` of each file in tests/recordings/replication says what happened.
"""

from functools import partial

import pytest

from tests.support.overrides import set_response, set_row
from tests.support.periods import build_recorded_call, list_section
from tests.support.replication import (
    change_tasks,
    find_problems,
    forget_tasks,
    list_task,
    replay_replication,
)
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

HA_STATUS = "/cluster/ha/status/current"
LOSS = 1798881613  # of pve3 in off-6-min
RECOVERY = LOSS + 147  # when HA started CT 120 on pve1
SHUTDOWN = 1799960742  # when HA stopped CT 120 on pve3 in shut-down-next-day
CALLS = [{}, {"name": "120"}]
FORGET_START = forget_tasks(node="pve3", type="vzstart")
FORGET_GUEST = forget_tasks(node="pve3", id="120")
FORGET_NODE = forget_tasks(node="pve3")
LOST_WRITES = (
    "The disks of CT 120 (vaultwarden) are replicated, so the writes after the last sync are lost."
)


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_replication, monkeypatch)


def lose_at(time, node="pve3"):
    return set_row(HA_STATUS, "id", f"lrm:{node}", type="lrm", node=node, timestamp=time, status="")


@pytest.mark.parametrize("call", CALLS, ids=str)
@pytest.mark.parametrize("override", [FORGET_START, FORGET_GUEST], ids=["its start", "its tasks"])
def test_a_recovery_is_recognised_without_the_previous_start(replay, override, call):
    answer = replay("off-6-min", override, **call)
    (problem,) = find_problems(answer, "recovered")
    assert problem.startswith("WARNING: HA recovered CT 120 (vaultwarden) at 10:22")
    assert problem.endswith(f"after pve3 went offline. {LOST_WRITES}")
    assert "10:22 HA recovered CT 120 (vaultwarden) on pve1 after pve3 went offline." in answer.text


@pytest.mark.parametrize("call", CALLS, ids=str)
def test_a_recovery_is_probable_if_the_node_has_no_tasks_listed(replay, call):
    (problem,) = find_problems(replay("off-6-min", FORGET_NODE, **call), "recovered")
    assert problem.startswith("WARNING: HA probably recovered CT 120 (vaultwarden) at 10:22")


def boot_pve1_at(time):
    def override(recorded):
        uptime = recorded["now"] - time
        set_row("/nodes", "node", "pve1", uptime=uptime)(recorded)
        recorded["before"]["/nodes/pve1/status"]["data"]["uptime"] = uptime

    return override


STILL_A_RECOVERY = {
    "a later boot of the new node": [boot_pve1_at(RECOVERY + 120)],
    "an online node whose LRM has stopped": [lose_at(LOSS, "pve2")],
    "an old stop on another node": [
        list_task("pve2", "vzstart", 120, LOSS - 40 * DAY),
        list_task("pve2", "vzshutdown", 120, LOSS - 30 * DAY),
    ],
    "an old migration to the node": [
        list_task("pve1", "vzstart", 120, LOSS - 40 * DAY),
        list_task("pve1", "vzmigrate", 120, LOSS - 30 * DAY),
    ],
    "a snapshot just before the loss": [list_task("pve3", "vzsnapshot", 120, LOSS - 60)],
    "a first start that failed": [
        list_task("pve1", "vzstart", 120, RECOVERY - 10, "startup for container '120' failed")
    ],
    "a start after one minute": [lose_at(RECOVERY - 60)],
    "a start after ten minutes": [lose_at(RECOVERY - 600)],
    "another node that was lost long ago": [
        set_row("/nodes", "node", "pve4", status="offline"),
        lose_at(LOSS - DAY, "pve4"),
    ],
}


@pytest.mark.parametrize("case", STILL_A_RECOVERY)
def test_other_tasks_and_times_leave_it_a_recovery(replay, case):
    answer = replay("off-6-min", FORGET_GUEST, *STILL_A_RECOVERY[case])
    (problem,) = find_problems(answer, "recovered CT 120")
    assert "after pve3 went offline." in problem


def start_as_user(recorded):
    def change(rows):
        return [row | {"user": "ops@pve"} if row["starttime"] == RECOVERY else row for row in rows]

    change_tasks(change)(recorded)


NO_RECOVERY = {
    "within a minute of the loss": [lose_at(RECOVERY - 59)],
    "over ten minutes after the loss": [lose_at(RECOVERY - 601)],
    "before the loss": [lose_at(RECOVERY + 90)],
    "the Start button": [list_task("pve1", "hastart", 120, RECOVERY - 8)],
    "a creation": [list_task("pve1", "vzcreate", 120, RECOVERY - 20)],
    "a clone": [list_task("pve1", "vzclone", 100, RECOVERY - 20)],
    "a restore": [list_task("pve1", "vzrestore", 120, RECOVERY - 20)],
    "a migration": [list_task("pve2", "vzmigrate", 120, RECOVERY - 20)],
    "a stop": [list_task("pve1", "vzshutdown", 120, RECOVERY - 20)],
    "a stop on the lost node a day ago": [list_task("pve3", "vzshutdown", 120, LOSS - DAY)],
    "a task on another node a day ago": [list_task("pve1", "vzsnapshot", 120, LOSS - DAY)],
    "a boot of the new node": [boot_pve1_at(RECOVERY - 40)],
    "a start by another user": [start_as_user],
    "a shutdown of the node": [list_task("pve3", "stopall", "", LOSS - 15)],
    "two lost nodes": [set_row("/nodes", "node", "pve4", status="offline"), lose_at(LOSS, "pve4")],
    "no HA status": [set_response(HA_STATUS, None, 500, "got timeout")],
}


@pytest.mark.parametrize("case", NO_RECOVERY)
def test_a_start_with_another_explanation_is_no_recovery(replay, case):
    answer = replay("off-6-min", FORGET_GUEST, *NO_RECOVERY[case])
    assert "recovered" not in answer.text
    assert "the last sync are lost" not in answer.text


@pytest.mark.parametrize("task_type", ["hastart", "vzmigrate", "vzshutdown"])
def test_a_recent_task_explains_the_start_without_the_nodes_tasks_too(replay, task_type):
    task = list_task("pve1", task_type, 120, RECOVERY - 20)
    assert "recovered" not in replay("off-6-min", FORGET_NODE, task).text


@pytest.mark.parametrize("call", CALLS, ids=str)
@pytest.mark.parametrize("overrides", [[], [FORGET_START]], ids=["all tasks", "without its start"])
def test_a_start_from_a_replica_after_a_shutdown_has_lost_writes(replay, overrides, call):
    answer = replay("shut-down-next-day", *overrides, **call)
    (problem,) = find_problems(answer, "the last sync are lost")
    assert problem == (
        "WARNING: HA started CT 120 (vaultwarden) on another node on Thu at 22:07 (11 h ago) after "
        f"pve3 went offline. {LOST_WRITES}"
    )
    assert "Thu 22:07 HA started CT 120 (vaultwarden) on pve1." in answer.text


def test_the_warning_stays_after_the_nodes_return(replay):
    def bring_back_pve3(recorded):
        set_row("/nodes", "node", "pve3", status="online", uptime=HOUR)(recorded)
        tasks = [
            row for row in recorded["before"]["/cluster/tasks"]["data"] if row["node"] == "pve3"
        ]
        set_response("/nodes/pve3/tasks?source=all", tasks)(recorded)

    answer = replay("shut-down-next-day", bring_back_pve3)
    assert not find_problems(answer, "is offline")
    assert find_problems(answer, f"after pve3 went offline. {LOST_WRITES}")


def wait_a_day(recorded):
    recorded["now"] += DAY


NO_LOST_WRITES = {
    "over a day ago": [wait_a_day],
    "shared storage": [set_response("/cluster/replication", [])],
    "a migration by policy": [list_task("pve3", "vzmigrate", 120, SHUTDOWN + 3)],
    "a restart on the same node": [
        forget_tasks(node="pve3", id="120"),
        list_task("pve1", "vzshutdown", 120, SHUTDOWN),
    ],
    "a stop over ten minutes earlier": [
        forget_tasks(node="pve3", type="vzshutdown", id="120"),
        list_task("pve3", "vzshutdown", 120, SHUTDOWN - 600),
    ],
}


@pytest.mark.parametrize("case", NO_LOST_WRITES)
def test_other_starts_after_a_stop_lose_no_writes(replay, case):
    answer = replay("shut-down-next-day", *NO_LOST_WRITES[case], name="120")
    assert not find_problems(answer, "CT 120 (vaultwarden) on")
    overview = replay("shut-down-next-day", *NO_LOST_WRITES[case])
    assert not find_problems(overview, "CT 120 (vaultwarden) on")


def test_a_recovery_is_not_also_reported_as_a_start_after_a_shutdown(replay):
    assert len(find_problems(replay("off-6-min"), "the last sync are lost")) == 1


def test_a_node_that_has_shut_down_gets_no_loss_of_contact(replay):
    assert "The metrics of" not in replay("shut-down-next-day").text


@pytest.mark.parametrize("state", ["migrated", "back-failback"])
def test_a_migration_loses_no_writes(replay, state):
    assert not find_problems(replay(state), "after pve")


@pytest.mark.parametrize("state", ["off-next-day", "shut-down-next-day"])
def test_a_backup_after_the_failover_is_the_last_backup(replay, state):
    answer = replay(state, name="120")
    assert answer.data["machines"][0]["last_backup_time"] == "02:00 (7 h ago)"
    assert "could not be checked" not in answer.text


def test_a_restart_after_that_backup_changes_nothing(replay):
    restart = list_task("pve1", "vzreboot", 120, LOSS + 22 * HOUR)
    assert replay("off-next-day", restart, name="120").data["machines"][0]["last_backup"]


def test_a_later_task_on_the_offline_node_leaves_the_last_backup_unknown(replay):
    later = list_task("pve3", "vzsnapshot", 120, LOSS + 22 * HOUR)
    assert "Later ones could not be checked" in replay("off-next-day", later, name="120").text


@pytest.mark.parametrize("call", [{}, {"node": "pve3"}, {"name": "121"}], ids=str)
def test_the_loss_of_contact_is_dated_without_the_nodes_tasks(replay, call):
    answer = replay("off-3-days-pmxcfs-restarted", **call)
    (problem,) = find_problems(answer, "Node pve3 is offline.")
    assert "The metrics of pve3 ended between Sat 09:30 and 10:30 (3 days ago)." in problem


def test_without_the_nodes_tasks_no_event_claims_a_crash_or_a_shutdown(replay):
    answer = replay("off-3-days-pmxcfs-restarted", since="7d")
    assert not [event for event in answer.data["timeline"] if event["node"] == "pve3"]


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_a_removed_node_gets_no_request_and_no_advice(monkeypatch, tool):
    call = build_recorded_call("replication/delnode", tool=tool)
    answer, cluster = run_scenario(call, monkeypatch)
    assert not [path for path in cluster.source_by_path if path.startswith("/nodes/pve3/")]
    assert "pve3" not in " ".join(list_section(answer, "Not checked"))
    assert find_problems(answer, "4 replication jobs are failing")
