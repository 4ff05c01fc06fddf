"""Test the findings about machines that are still off, although nobody shut them down."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import ROOT, START, add_crashes, add_task_at, set_boot_time
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.periods import list_section, replay_state
from tests.support.scenarios import NOW, healthy_recording
from tests.support.stopped_vm import (
    LONG_RUN,
    NO_ONBOOT,
    TIMEOUT,
    list_problems_of_vm,
    remove_tasks,
    set_metrics_until,
)
from tests.support.tasks import DAY, HOUR

WEEKEND = -3 * DAY + 5 * HOUR
STOPPED_VM = (set_machine("qemu/100", status="stopped"), add_task_at(-10 * DAY, "qmstart", 100))
CRASH_TODAY = (add_task_at(-5 * HOUR, "aptupdate", user=ROOT), *add_crashes(-HOUR))


def add_reboot(at, stops_vm=True):
    return (
        add_task_at(at - 100, "stopall", user=ROOT, seconds=30),
        *([add_task_at(at - 99, "qmshutdown", 100, ROOT, seconds=9)] if stops_vm else []),
        add_task_at(at + 20, "startall", user=ROOT, uptime=20),
        set_boot_time(at),
    )


def add_run(at):
    return add_task_at(at, "qmstart", 100), add_task_at(at + HOUR, "qmshutdown", 100, seconds=9)


@pytest.mark.parametrize(("onboot", "severity"), [(0, "NOTICE"), (1, "WARNING")])
@pytest.mark.parametrize(
    ("events", "cause"),
    [
        (add_reboot(WEEKEND), "in a bulk shutdown; pve1 booted"),
        (add_crashes(WEEKEND), "or earlier: no stop task"),
        ((*add_run(-12 * DAY), *add_crashes(WEEKEND)), "or earlier: no stop task"),
        (
            (add_task_at(-12 * DAY, "qmstart", 100), *add_crashes(-11 * DAY, WEEKEND)),
            "or earlier: no stop task",
        ),
        (add_crashes(-HOUR), "or earlier: no stop task"),
    ],
    ids=["reboot", "crash", "crash after an earlier run", "second crash", "down for days"],
)
def test_a_machine_that_its_node_left_off_stays_a_finding(ask, events, cause, onboot, severity):
    config = set_response("/nodes/pve1/qemu/100/config", {"onboot": onboot})
    (problem,) = list_problems_of_vm(ask(*STOPPED_VM, *events, config))
    assert problem.startswith(f"{severity}: VM 100 (web) on pve1 stopped")
    assert cause in problem


SHUTDOWN = add_task_at(WEEKEND - HOUR, "qmshutdown", 100, seconds=9)
NIGHTLY_STARTS = [add_task_at(-days * DAY, "qmstart", 100) for days in (5, 4, 3)]
HARMLESS_STOPS = {
    "shut itself down long before today's crash": (*CRASH_TODAY, *set_metrics_until(-8 * DAY)),
    "the reboot is over a week old": add_reboot(-8 * DAY),
    "the crash is over a week old": add_crashes(-8 * DAY),
    "shut down before the reboot": (SHUTDOWN, *add_reboot(WEEKEND, stops_vm=False)),
    "shut down before the crash": (SHUTDOWN, *add_crashes(WEEKEND)),
    "shut itself down before the reboot": add_reboot(WEEKEND, stops_vm=False),
    "started and stopped since": (*add_reboot(WEEKEND), *add_run(-2 * DAY)),
    "a nightly worker": (*add_run(-4 * DAY), *add_run(-3 * DAY), *add_crashes(WEEKEND)),
    "a nightly worker that shuts itself down": (
        *NIGHTLY_STARTS,
        *add_crashes(WEEKEND),
        *set_metrics_until(-3 * DAY + HOUR),
    ),
}


@pytest.mark.parametrize("case", HARMLESS_STOPS)
def test_other_old_stops_are_no_finding_without_start_at_boot(ask, case):
    assert not list_problems_of_vm(ask(*STOPPED_VM, NO_ONBOOT, *HARMLESS_STOPS[case]))


@pytest.mark.parametrize(
    "case",
    [
        "shut down before the reboot",
        "shut down before the crash",
        "started and stopped since",
        "a nightly worker",
    ],
)
def test_a_shutdown_by_a_user_is_no_finding_with_start_at_boot_either(ask, case):
    assert not list_problems_of_vm(ask(*STOPPED_VM, *HARMLESS_STOPS[case]))


def test_a_failed_rrd_request_does_not_hide_a_machine_that_a_crash_left_off(ask):
    failure = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=day", None, 500)
    (problem,) = list_problems_of_vm(ask(*STOPPED_VM, *CRASH_TODAY, failure))
    assert "or earlier" in problem


def test_a_crash_counts_if_the_metrics_of_a_running_machine_ended_over_a_day_ago(ask):
    rows = [
        {"time": time, "maxcpu": 1, "cpu": 0.1} if time < NOW - 26 * HOUR else {"time": time}
        for time in range(NOW - 35 * HOUR, NOW, HOUR // 2)  # a day's rows in Proxmox VE 8
    ]
    metrics = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=day", rows)
    (problem,) = list_problems_of_vm(ask(*STOPPED_VM, *CRASH_TODAY, metrics))
    assert "pve1 booted" in problem
    assert "or earlier" not in problem


def test_an_old_crash_counts_on_a_node_that_ran_no_job_today(ask):
    no_tasks = set_response("/nodes/pve1/tasks?source=all", []), set_response("/cluster/tasks", [])
    answer = ask(*no_tasks, *STOPPED_VM, *add_crashes(WEEKEND))
    assert any("or earlier" in problem for problem in list_problems_of_vm(answer))


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize(
    "earlier",
    [
        add_task_at(-12 * DAY, "qmstart", 100),
        add_task_at(-6 * DAY, "qmshutdown", 100, status=TIMEOUT),
    ],
    ids=["its previous run ended from inside", "it once ignored a shutdown"],
)
def test_the_rrd_data_decides_whether_a_machine_ran_until_a_crash(ask, earlier, version):
    state = (*STOPPED_VM, NO_ONBOOT, earlier, *add_crashes(WEEKEND))
    (problem,) = list_problems_of_vm(ask(*state, *set_metrics_until(WEEKEND, version)))
    assert f"stopped between Mon {'18:00' if version == 8 else '22:30'} and 23:00" in problem
    assert not list_problems_of_vm(ask(*state, *set_metrics_until(WEEKEND - 5 * HOUR, version)))


def test_a_crash_counts_for_a_machine_whose_start_task_has_expired(ask):
    state = set_machine("qemu/100", status="stopped"), *add_crashes(WEEKEND)
    assert list_problems_of_vm(ask(*state, *set_metrics_until(WEEKEND)))
    assert not list_problems_of_vm(ask(*state, *set_metrics_until(-8 * DAY)))


@pytest.mark.parametrize(
    ("events", "count"),
    [
        (add_crashes(WEEKEND), 1),
        (add_crashes(-8 * DAY), 0),
        (add_reboot(WEEKEND), 0),
        ((SHUTDOWN, *add_crashes(WEEKEND)), 0),
    ],
    ids=["recent crash", "old crash", "reboot", "shut down before the crash"],
)
def test_only_a_stop_without_a_date_after_a_recent_crash_costs_a_request(
    monkeypatch, events, count
):
    cluster = ChangingCluster(healthy_recording(*STOPPED_VM, *events))
    cluster.start(monkeypatch)
    new_client().get_overview()
    assert len([e for e in cluster.exchanges if re.search(r"/\d+/rrddata", e.path)]) == count


def fail_start(vm_id, at, error="storage 'nas' is not online"):
    return add_task_at(at, "qmstart", vm_id, ROOT, status=error)


def test_failed_starts_after_a_crash_are_quoted_once_for_each_error(ask):
    overrides = [
        *add_crashes(WEEKEND),
        fail_start(100, WEEKEND + 30),
        fail_start(112, WEEKEND + 90),
    ]
    for vm_id in (100, 103, 112):
        overrides.append(set_machine(f"qemu/{vm_id}", status="stopped"))
        overrides.append(add_task_at(-10 * DAY, "qmstart", vm_id))
    failed, untried = ask(*overrides).data["attention"]
    assert re.findall(r"VM (\d+)", failed) == ["100", "112"]
    assert "The last start of each failed between Mon 23:00 and 23:01" in failed
    assert failed.count("is not online") == 1
    assert "VM 103" in untried
    assert "failed" not in untried


def test_a_vague_error_that_two_vms_share_keeps_its_advice(ask):
    overrides = [*add_crashes(WEEKEND)]
    for vm_id in (100, 112):
        overrides.append(set_machine(f"qemu/{vm_id}", status="stopped"))
        overrides.append(add_task_at(-10 * DAY, "qmstart", vm_id))
        overrides.append(fail_start(vm_id, WEEKEND + 30, "start failed: QEMU exited with code 1"))
    (problem,) = ask(*overrides).data["attention"]
    assert problem.endswith("Run journalctl -e on pve1 for details.")


def test_a_failed_start_of_the_last_day_keeps_its_own_finding(ask):
    problems = list_problems_of_vm(ask(*STOPPED_VM, *add_reboot(WEEKEND), fail_start(100, -HOUR)))
    assert ["is not online" in problem for problem in problems] == [False, True]


def test_a_failed_request_for_the_week_does_not_hide_a_failed_start(ask):
    failure = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=week", None, 500)
    answer = ask(*STOPPED_VM, *add_crashes(WEEKEND), fail_start(100, WEEKEND + 30), failure)
    (problem,) = list_problems_of_vm(answer)
    assert "or earlier" in problem
    assert "is not online" in problem


def test_a_short_list_reports_an_old_failed_start_that_no_finding_has(ask):
    failure = fail_start(100, WEEKEND, "bridge 'vmbr1' does not exist")
    answer = ask(*STOPPED_VM, NO_ONBOOT, SHUTDOWN, failure, tool="list_machines", name="100")
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith("NOTICE: VM 100 (web) failed to start on pve1. Check the bridge")


AGES = {"2 h": 2 * HOUR, "3 days": 3 * DAY, "9 days": 9 * DAY, "40 days": 40 * DAY}
OLD_STOP_NOTICE = (
    "NOTICE: Set to start at boot, but still stopped: VM 100 (web). Start it if it should run "
    "here, or turn off Start at boot."
)
UNWANTED_ENDINGS = {
    "died": lambda at: [],
    "its reboot timed out": lambda at: [add_task_at(at - 300, "qmreboot", 100, status=TIMEOUT)],
    "no start after its reboot": lambda at: [add_task_at(at, "qmreboot", 100)],
    "failed start after its reboot": lambda at: [
        add_task_at(at, "qmreboot", 100),
        fail_start(100, at + 5),
    ],
    "no start after the node's reboot": add_reboot,
    "failed start after a shutdown": lambda at: [
        add_task_at(at, "qmshutdown", 100),
        fail_start(100, at + 600),
    ],
}
OTHER_ENDINGS = {
    "shut down": lambda at: [add_task_at(at, "qmshutdown", 100)],
    "obeyed late": lambda at: [add_task_at(at - 300, "qmshutdown", 100, status=TIMEOUT)],
    "no Start at boot": lambda at: [NO_ONBOOT],
    "template": lambda at: [set_machine("qemu/100", template=1)],
    "HA": lambda at: [set_resource("qemu/100", hastate="stopped")],
    "hidden tasks": lambda at: remove_tasks("pve1", "pve2", "pve3"),
    "booting": lambda at: [set_boot_time(NOW - START - 30)],
}


@pytest.mark.parametrize("age", AGES.values(), ids=AGES)
@pytest.mark.parametrize("ending", UNWANTED_ENDINGS)
def test_an_unwanted_stop_is_a_warning_for_a_week_and_then_a_notice(ask, ending, age):
    answer = ask(*LONG_RUN, *UNWANTED_ENDINGS[ending](-age), *set_metrics_until(-age, 8))
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith("WARNING: ") if age < 7 * DAY else problem == OLD_STOP_NOTICE


@pytest.mark.parametrize("age", [3 * DAY, 40 * DAY])
@pytest.mark.parametrize("ending", OTHER_ENDINGS)
def test_other_stops_never_become_a_problem(ask, ending, age):
    answer = ask(*LONG_RUN, *OTHER_ENDINGS[ending](-age), *set_metrics_until(-age, 8))
    assert not list_problems_of_vm(answer)


def test_a_shutdown_that_was_ignored_weeks_earlier_does_not_explain_a_death(ask):
    ignored = add_task_at(-20 * DAY, "qmshutdown", 100, status=TIMEOUT)
    (problem,) = list_problems_of_vm(ask(*LONG_RUN, ignored, *set_metrics_until(WEEKEND)))
    assert problem.startswith("WARNING: VM 100 (web) on pve1 stopped on Mon at about 23:00")


def test_a_lookup_has_the_notice_too(ask):
    assert list_problems_of_vm(ask(*LONG_RUN, tool="list_machines", name="100")) == [
        OLD_STOP_NOTICE
    ]


def test_the_search_of_a_slow_lab_is_limited_and_begins_with_the_starts_at_boot(monkeypatch):
    lab = []
    for vm_id in range(1000, 1040):
        row = {"vmid": vm_id, "name": "lab", "type": "qemu", "node": "pve1", "status": "stopped"}
        lab.append(set_row("/cluster/resources", "id", f"qemu/{vm_id}", **row))
        lab.append(set_row("/nodes/pve1/qemu", "vmid", vm_id, **row))
        lab.append(add_task_at(-20 * DAY, "qmstart", vm_id))
    lab.append(add_task_at(-2 * DAY, "qmsnapshot", 1038))
    lab.append(add_task_at(-9 * DAY, "qmreboot", 1039, status=TIMEOUT))
    recording = healthy_recording(*LONG_RUN, *lab)
    ensure_response(recording, "/nodes/pve1/qemu/100/config")["seconds"] = 2.5
    cluster = ChangingCluster(recording)
    cluster.start(monkeypatch)
    overview = new_client().get_overview()
    (notice,) = overview.attention
    assert re.findall(r"\d+", notice) == ["100", *map(str, range(1000, 1028)), "1039"]
    assert "start at boot of stopped machines: there are too many" in " ".join(overview.not_seen)
    assert sum(bool(re.search(r"/\d{4}/config", e.path)) for e in cluster.exchanges) == 29


@pytest.mark.parametrize("age", [2 * HOUR, 9 * DAY])
@pytest.mark.parametrize("status", ["OK", "unexpected status"])
def test_only_a_migration_that_worked_leaves_a_copy_that_must_stay_off(ask, status, age):
    migration = add_task_at(-age, "qmigrate", 100, status=status)
    lock = set_machine("qemu/100", lock="migrate")
    problems = list_problems_of_vm(ask(*LONG_RUN, migration, lock, *set_metrics_until(-age, 8)))
    assert ("start at boot" in " ".join(problems)) is (status != "OK")


def test_a_reboot_that_has_just_stopped_the_vm_is_no_problem(ask):
    assert not list_problems_of_vm(ask(*LONG_RUN, add_task_at(NOW - START - 5, "qmreboot", 100)))


@pytest.mark.parametrize("days", [4, 20])
def test_a_recent_failed_start_is_the_only_finding_after_a_shutdown(ask, days):
    answer = ask(*LONG_RUN, add_task_at(-days * DAY, "qmshutdown", 100), fail_start(100, WEEKEND))
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith("WARNING")
    assert "VM 100" not in " ".join(answer.data["observations"])


def test_an_old_failed_start_proves_nothing_if_other_users_tasks_are_hidden(ask):
    own_start = add_task_at(WEEKEND, "qmstart", 100, "mcp@pve!mcp-token", status="got timeout")
    answer = ask(
        *LONG_RUN,
        *remove_tasks("pve1", "pve2", "pve3"),
        own_start,
        set_response("/cluster/tasks", []),
    )
    assert not list_problems_of_vm(answer)


def test_a_real_vm_went_off_after_its_reboot_had_timed_out(monkeypatch):
    answer = replay_state(monkeypatch, "changed-jobs/slow-reboot-off", 0)
    cause = "went off after a reboot by mcp@pve!mcp-token had timed out"
    problem = list_section(answer, "Problems")[0]
    assert problem.startswith("WARNING")
    assert cause in problem
    assert cause in answer.data["timeline"][-1]["text"]
    assert answer.data["machines"][0]["stopped_by"] == cause


@pytest.mark.parametrize(("age", "version"), [(2 * HOUR, 9), (30 * HOUR, 9), (3 * DAY, 8)])
@pytest.mark.parametrize("action", ["reboot", "shutdown"])
def test_a_late_stop_is_listed_after_its_request(ask, action, age, version):
    request = add_task_at(-age, f"qm{action}", 100, status=TIMEOUT, seconds=60)
    metrics = set_metrics_until(-age + 75, version)
    answer = ask(*LONG_RUN, request, *metrics, tool="list_machines", name="100")
    *_, failure, stop = (e for e in answer.data["timeline"] if "Backup" not in e["text"])
    assert f"went off after a {action} by alice@pve had timed out" in stop["text"]
    assert stop["time"] >= failure["end_time"]
    assert bool(list_problems_of_vm(answer)) is (action == "reboot")


@pytest.mark.parametrize(
    ("status", "delay", "cause"),
    [
        (TIMEOUT, 5 * HOUR, "shutdown from inside"),
        ("VM is locked (backup)", 75, "shutdown from inside"),
        ("VM quit/powerdown failed", 75, "after a reboot by alice@pve had failed"),
    ],
)
def test_other_stops_are_not_put_down_to_a_timeout(ask, status, delay, cause):
    request = add_task_at(-7 * HOUR, "qmreboot", 100, status=status, seconds=60)
    (problem,) = list_problems_of_vm(ask(*LONG_RUN, request, *set_metrics_until(delay - 7 * HOUR)))
    assert cause in problem


@pytest.mark.parametrize("age", [2 * HOUR, 3 * DAY, 9 * DAY])
def test_a_stop_after_a_rollback_is_intended(ask, age):
    rollback = add_task_at(-age - 5 * HOUR, "qmrollback", 100)
    stop = add_task_at(-age, "qmstop", 100, seconds=0)
    assert not list_problems_of_vm(ask(*LONG_RUN, rollback, stop, *set_metrics_until(-age, 8)))
    assert list_problems_of_vm(ask(*LONG_RUN, rollback))
