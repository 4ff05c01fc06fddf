"""Test what is inferred from sequences of tasks that no recording of a real cluster contains.

Times are given in seconds after START (18:00 UTC). The tools are called about an hour later.
"""

import re

import pytest

from tests.support.baseline import GUEST_MEMORY
from tests.support.events import (
    ALICE,
    FOUR_AM,
    NINE_AM,
    ROOT,
    START,
    STARTED_BY_HA_LINE,
    add_crashes,
    add_rrd_gap,
    add_task_at,
    forget_tasks_before,
    set_boot_time,
)
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.scenarios import NOW, put_under_ha
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task

NIGHT = {"since": "03:00", "until": "05:00"}
GAP_NOTE = "RRD data comes from pve1, so all nodes and machines have a gap while it was down."


def test_a_crash_in_the_period_is_listed_although_the_machine_came_back_after_it(ask):
    answer = ask(
        add_task_at(-2 * DAY, "qmstart", 100),
        add_task_at(NINE_AM, "qmstart", 100),
        add_rrd_gap("pve1/qemu/100", FOUR_AM, NINE_AM, {"maxcpu": 1}),
        **NIGHT,
    )
    assert answer.data["done"] == [
        (
            "About 04:00 VM 100 (web) stopped without a Proxmox task on record, as after a "
            "shutdown from inside or a crash."
        )
    ]


def test_a_power_failure_in_the_period_is_listed_although_the_node_booted_after_it(ask):
    answer = ask(*add_crashes(NINE_AM), add_rrd_gap("pve1", FOUR_AM, NINE_AM, {}), **NIGHT)
    assert answer.data["done"] == [
        (
            "About 04:00 the metrics of pve1 ended, as after a crash, a power failure or a lost "
            "network; pve1 booted at 09:00 without a prior shutdown on record."
        ),
        GAP_NOTE,
    ]


def test_a_power_failure_without_rrd_data_gets_the_bounds_that_the_tasks_give(ask):
    line, _ = ask(*add_crashes(NINE_AM), **NIGHT).data["done"]
    assert line.startswith("Between Mon 19:03 and today 09:00 pve1 went down without a shutdown")


def test_a_period_is_not_called_uneventful_if_a_task_list_is_missing(ask):
    assert "No events are on record" in ask(**NIGHT).text
    missing = [
        set_response(path, None, 500, "internal error")
        for path in ("/cluster/tasks", "/nodes/pve2/tasks?source=all")
    ]
    assert "No events are on record" not in ask(*missing, **NIGHT).text


def test_a_bulk_start_by_a_user_is_not_a_boot(ask):
    answer = ask(
        add_task_at(-2 * HOUR, "qmstart", 102),
        add_rrd_gap("pve1/qemu/102", -1800, 2 * HOUR, {"maxcpu": 1}),
        add_task_at(-1740, "startall"),
        add_task_at(900, "stopall", user=ROOT),
        add_task_at(980, "startall", user=ROOT, uptime=20),
        set_boot_time(960),
        tool="list_machines",
        name="broken",
    )
    (machine,) = answer.data["machines"]
    assert machine["stopped_by"].endswith("as after a shutdown from inside or a crash")


def test_a_stop_before_a_migration_is_not_the_last_if_tasks_are_missing(ask):
    answer = ask(
        add_task_at(-5 * HOUR, "vzstart", 201),
        add_task_at(-4 * HOUR, "vzshutdown", 201),
        add_task_at(-3 * HOUR, "vzmigrate", 201),
        set_response("/nodes/pve2/tasks?source=all", None, 500, "failed"),
        set_response("/cluster/tasks", None, 500, "failed"),
        tool="list_machines",
        name="201",
    )
    assert "No task shows who stopped CT 201" in answer.text


def test_a_start_that_failed_before_the_last_run_does_not_hide_its_end(ask):
    answer = ask(
        add_task_at(
            -5 * HOUR, "vzstart", 201, status="unable to get PID for CT 201 (not running?)"
        ),
        add_task_at(-3 * HOUR, "vzstart", 201),
        tool="list_machines",
        name="201",
    )
    assert answer.data["machines"][0]["stopped_by"].startswith("no stop task")


def test_starts_from_before_ha_managed_a_machine_are_not_counted_as_restarts(ask):
    logs = 3 * [["TASK OK"]] + 4 * [[STARTED_BY_HA_LINE]]
    starts = [
        add_task_at((hour - 8) * HOUR, "qmstart", 300, ROOT, node="pve2", log=log)
        for hour, log in enumerate(logs)
    ]
    (warning,) = ask(put_under_ha("qemu/300", "pve2"), *starts).data["attention"]
    assert "HA restarted" in warning
    assert "VM 300 (db) 4 times" in warning


HOURLY_RESTARTS = [
    put_under_ha("qemu/300", "pve2"),
    *(
        add_task_at(-n * 3660, "qmstart", 300, ROOT, node="pve2", log=[STARTED_BY_HA_LINE])
        for n in range(71)
    ),
]


def test_the_warning_on_days_of_restarts_by_ha_says_that_it_covers_one_day(ask):
    (warning,) = ask(*HOURLY_RESTARTS).data["attention"]
    assert warning == (
        "WARNING: In the last 24 hours, HA restarted VM 300 (db) 23 times between Wed 19:38 and "
        "today 18:00 (23 h to 1 h ago) because it had stopped without a stop task."
    )


def test_the_interval_of_restarts_by_ha_does_not_read_as_a_delay(ask):
    done = ask(*HOURLY_RESTARTS, since="2d").data["done"]
    (line,) = (line for line in done if "HA restarted" in line)
    assert line.endswith(
        "HA restarted VM 300 (db) after a stop without a Proxmox task 47 times, once an hour."
    )


def test_a_restart_by_ha_claims_only_that_the_stop_had_no_task(ask):
    starts = [
        add_task_at(at, "qmstart", 300, ROOT, node="pve2", log=[STARTED_BY_HA_LINE])
        for at in (-2 * DAY, -HOUR)
    ]
    done = ask(put_under_ha("qemu/300", "pve2"), *starts).data["done"]
    assert "17:00 HA restarted VM 300 (db) after a stop without a Proxmox task." in done


def test_a_node_that_lists_its_tasks_after_a_bulk_shutdown_did_not_go_offline(ask):
    text = ask(
        add_task_at(NOW - START - 120, "stopall", user=ROOT, node="pve2"),
        set_response("/nodes/pve2/status", None, 500, "failed"),
    ).text
    assert "root@pam ran a bulk shutdown on pve2" in text
    assert "went offline" not in text


def crash_and_fail_to_start(error):
    return (
        add_task_at(-2 * DAY, "vzstart", 201),
        add_rrd_gap("pve1/lxc/201", FOUR_AM, 2 * HOUR, {"maxcpu": 1}),
        add_task_at(NINE_AM, "vzstart", 201, status=error),
    )


NO_PID = "unable to get PID for CT 201 (not running?)"


@pytest.mark.parametrize("error", [NO_PID, "startup for container '201' failed"])
@pytest.mark.parametrize(
    "call", [{}, NIGHT, {"tool": "list_machines", "name": "201", "since": "03:00"}], ids=str
)
def test_a_crash_is_listed_whatever_the_error_of_a_later_start(ask, call, error):
    answer = ask(*crash_and_fail_to_start(error), **call)
    assert re.search("About 04:00 CT 201 .* stopped without a Proxmox task", answer.text)


@pytest.mark.parametrize(
    ("error", "off_since"),
    [(NO_PID, None), ("startup for container '201' failed", START + FOUR_AM)],
)
def test_a_container_is_not_off_since_its_crash_if_a_later_start_may_have_run_it(
    ask, error, off_since
):
    answer = ask(*crash_and_fail_to_start(error), tool="list_machines", name="201")
    assert answer.data["machines"][0].get("off_since") == off_since
    assert ("Stopped since" in answer.text) is bool(off_since)


def test_a_start_that_failed_but_worked_is_a_run(ask):
    answer = ask(
        add_task_at(
            -3 * HOUR, "vzstart", 201, status="unable to get PID for CT 201 (not running?)"
        ),
        add_rrd_gap("pve1/lxc/201", -HOUR, 2 * HOUR, {"maxcpu": 1}),
        tool="list_machines",
        name="201",
    )
    assert answer.data["machines"][0]["off_since"] == START - HOUR


@pytest.mark.parametrize(
    ("user", "log", "expected"),
    [
        (ROOT, [STARTED_BY_HA_LINE], ["HA restarted"]),
        (ROOT, ["TASK OK"], []),
        (ALICE, [], []),
    ],
)
def test_only_a_start_by_ha_is_a_restart_by_ha(ask, user, log, expected):
    starts = [add_task_at(at, "qmstart", 400, user, node="pve3", log=log) for at in (-3000, 0)]
    warnings = [line for line in ask(*starts).data["attention"] if "VM 400" in line]
    assert [line[9:21] for line in warnings] == expected


def test_a_restart_by_ha_is_hedged_if_its_log_is_missing(ask):
    def lose_logs(recorded):
        for path, response in recorded["before"].items():
            if ":qmstart:400:" in path:
                response["hangs"] = True

    starts = [add_task_at(at, "qmstart", 400, ROOT, node="pve3") for at in (-3000, 0)]
    assert "WARNING: HA probably restarted VM 400" in ask(*starts, lose_logs).text


@pytest.mark.parametrize("osd", [7, 100])
def test_a_ceph_osd_is_not_a_machine(ask, osd):
    failure = add_task_at(0, "cephdestroyosd", osd, status="osd is in use")
    (warning,) = ask(failure).data["attention"]
    assert warning.startswith(f'WARNING: Ceph OSD removal of "{osd}" failed on pve1')
    running = add_task_at(0, "cephdestroyosd", osd, status=None)
    assert "task" not in ask(running, tool="list_machines", name="web").data["machines"][0]


@pytest.mark.parametrize(
    ("options", "created", "is_listed"),
    [
        ("--all 1 --storage usb", -DAY, True),
        ("--all 1 --exclude 100 --storage usb", -DAY, False),
        ("101 102 --storage usb", -DAY, False),
        ("--all 1 --storage usb", 600, False),
    ],
)
def test_a_failed_job_concerns_only_the_machines_that_it_covered(ask, options, created, is_listed):
    error = "unable to find command 'lvcreate'"
    answer = ask(
        add_task_at(created, "qmcreate", 100),
        add_backup_task(START, options=options, status=error, end=(f"TASK ERROR: {error}",)),
        tool="list_machines",
        name="web",
    )
    assert any(error in event["text"] for event in answer.data["timeline"]) is is_listed
    assert any(error in note for note in answer.data["notes"]) is is_listed


def test_a_line_about_several_nodes_is_true_of_each(ask):
    done = ask(
        add_backup_job(START, id="offsite", storage="usb", schedule="18:00", all=1),
        add_backup_task(START - 6 * HOUR, 300, node="pve2", options="--all 1 --storage usb"),
        add_backup_task(START, 100, options="--all 1 --storage usb", waited=2340),
        add_backup_task(START + 1, 300, node="pve2", options="--all 1 --storage usb"),
    ).data["done"]
    assert '12:00 to 18:40 Backup job "offsite" backed up VM 100 (web), VM 300 (db).' in done


def test_a_backup_whose_log_is_complete_is_not_running(ask):
    stale = add_backup_task(START - 30 * HOUR, 100, status="RUNNING", endtime=None)
    text = ask(stale, since="2d").text + ask(stale).text
    assert "Wed 12:00" in text
    assert "stuck" not in text
    assert "running" not in GUEST_MEMORY.sub("", text)


def test_a_backup_that_waits_for_the_lock_is_not_running(ask):
    log = ["INFO: trying to get global lock - waiting..."]
    waiting = add_task_at(0, "vzdump", 100, status=None, log=log)
    answer = ask(waiting, tool="list_machines", name="web")
    assert "task" not in answer.data["machines"][0]
    assert answer.data["timeline"][-1]["text"].endswith("waiting for another backup to finish.")


@pytest.mark.parametrize(("count", "is_problem"), [(4, False), (24, True)])
def test_a_machine_that_keeps_restarting_is_a_problem(ask, count, is_problem):
    tasks = [
        add_task_at(-n * 1800 + delay, task_type, 100, "watchdog@pve")
        for n in range(count)
        for delay, task_type in ((0, "qmstop"), (5, "qmstart"))
    ]
    expected = (
        "WARNING: Reset or restarted again and again in the last 24 hours: VM 100 (web) 24 times "
        "between 06:30 and 18:00 (13 h to 1 h ago) by watchdog@pve."
    )
    assert ask(*tasks).data["attention"] == [expected] * is_problem


@pytest.mark.parametrize(("hours_on_record", "count"), [(6, "at least 12"), (25, "12")])
def test_restarts_are_counted_exactly_only_if_the_day_is_on_record(ask, hours_on_record, count):
    tasks = [
        add_task_at(-n * 1200 + delay, task_type, 100, "watchdog@pve", seconds=3)
        for n in range(12)
        for delay, task_type in ((0, "qmstop"), (5, "qmstart"))
    ]
    answer = ask(*tasks, forget_tasks_before(-hours_on_record * HOUR))
    assert f"in the last 24 hours: VM 100 (web) {count} times between" in answer.text


@pytest.mark.parametrize(("hours_on_record", "count"), [(6, "at least 3"), (25, "3")])
def test_the_restarts_by_ha_are_counted_in_the_same_way(ask, hours_on_record, count):
    restarts = [
        add_task_at(-hours * HOUR, "qmstart", 100, ROOT, log=[STARTED_BY_HA_LINE])
        for hours in (1, 2, 3)
    ]
    answer = ask(
        set_resource("qemu/100", hastate="started"),
        add_task_at(-4 * HOUR, "qmstart", 100),
        *restarts,
        forget_tasks_before(-hours_on_record * HOUR),
    )
    assert f"In the last 24 hours, HA restarted VM 100 (web) {count} times between" in answer.text


@pytest.mark.parametrize(("at", "is_problem"), [(HOUR, False), (-3 * HOUR, True)])
def test_a_start_that_has_run_for_hours_is_a_problem(ask, at, is_problem):
    attention = ask(add_task_at(at, "qmstart", 101, status=None)).data["attention"]
    assert (
        any("start of VM 101 (ignorer) on pve1 has been" in line for line in attention)
        is is_problem
    )


@pytest.mark.parametrize(
    ("days_ago", "field", "phrase"),
    [
        ([3], "observations", "Node pve1 booted on Mon at 18:00"),
        ([5, 3], "attention", "WARNING: Node pve1 booted twice between Sat 18:00"),
    ],
)
def test_a_weeks_crashes_are_a_problem_only_if_they_repeat(ask, days_ago, field, phrase):
    data = ask(*add_crashes(*(-days * DAY for days in days_ago))).data
    lines = [line for line in data["attention"] + data["observations"] if "crash" in line]
    assert len(lines) == 1
    assert lines[0] in data[field]
    assert lines[0].startswith(phrase)


def test_a_timeline_of_several_days_names_today(ask):
    done = ask(add_task_at(-20 * HOUR, "qmsnapshot", 100), add_task_at(0, "qmreset", 100)).data[
        "done"
    ]
    assert done[0].startswith("Wed 22:00")
    assert done[-1] == "Today 18:00 alice@pve hard-reset VM 100 (web)."


def test_machines_that_had_the_same_id_are_not_counted_as_one(ask):
    done = ask(
        add_task_at(0, "qmreset", 100),
        add_task_at(20, "qmdestroy", 100),
        add_task_at(40, "qmcreate", 100),
        *(add_task_at(100 + n * 50, "qmsnapshot", 101, f"user{n}@pve") for n in range(30)),
        add_task_at(3000, "qmreset", 100),
    ).data["done"]
    assert [line[6:] for line in done if "reset" in line] == [
        "alice@pve hard-reset VM 100.",
        "alice@pve hard-reset VM 100 (web).",
    ]


@pytest.mark.parametrize(
    "failure",
    [
        add_task_at(0, "qmcreate", 555, status="no space"),
        add_task_at(
            0, "qmclone", 900, status="no space", log=["creating a clone of VM 900 with ID 555"]
        ),
    ],
    ids=["creation", "clone"],
)
def test_a_search_for_an_id_finds_the_failed_attempt_to_create_it(ask, failure):
    text = ask(failure, tool="list_machines", name="555").text
    assert 'VM 555 on pve1: "no space"' in text
    assert "similar" not in text


FROM_STORAGE = 'sets no retention, and the setting of storage "nas"'


@pytest.mark.parametrize(
    ("job", "storage", "expected"),
    [
        ({"prune-backups": {"keep-daily": "7"}}, {}, "keeps daily 7"),
        ({"prune-backups": {"keep-daily": "7"}, "remove": 0}, {}, "prunes nothing"),
        ({}, {}, "sets no retention"),
        (
            {},
            {"prune-backups": "keep-daily=7,keep-last=3"},
            f"{FROM_STORAGE} keeps daily 7, last 3",
        ),
        (
            {},
            {"type": "pbs", "prune-backups": "keep-all=1"},
            f"{FROM_STORAGE} prunes nothing (the Backup Server may prune by itself)",
        ),
    ],
)
def test_a_retention_says_which_setting_applies(ask, job, storage, expected):
    settings = (
        set_row("/cluster/backup", "id", "backup-nightly", **job),
        set_row("/storage", "storage", "nas", **storage),
    )
    (machine,) = ask(*settings, tool="list_machines", name="web").data["machines"]
    assert machine["last_backup_storage"] == "nas"
    assert machine["backup_retention"] == [f'job "backup-nightly" {expected}']


def test_a_stop_just_after_a_boot_is_not_part_of_the_boot(ask):
    done = ask(
        add_task_at(20, "startall", user=ROOT, uptime=20, seconds=30),
        add_task_at(21, "qmstart", 105, ROOT),
        add_task_at(25, "qmstop", 105, ROOT, seconds=2),
        set_boot_time(0),
    ).data["done"]
    assert not any("started again" in line for line in done)
    assert any("root@pam force-stopped VM 105" in line for line in done)


def test_a_crash_is_the_outage_with_its_machines_and_then_the_boot(ask):
    answer = ask(
        add_task_at(-2 * DAY, "qmstart", 102),
        add_rrd_gap("pve1/qemu/102", FOUR_AM, NINE_AM, {}),
        add_rrd_gap("pve1", FOUR_AM, NINE_AM, {}),
        *add_crashes(NINE_AM),
        since="03:00",
        until="10:00",
    )
    assert answer.data["done"] == [
        (
            "About 04:00 the metrics of pve1 and of its guest VM 102 (broken) ended, as after a "
            "crash, a power failure or a lost network."
        ),
        (
            "09:00 pve1 booted without a prior shutdown on record, as after a crash, reset or "
            "power failure."
        ),
        GAP_NOTE,
    ]


def test_many_machines_that_went_down_with_their_node_cost_no_rrd_requests(ask, monkeypatch):
    overrides = (
        add_task_at(-2 * DAY, "qmstart", 100),
        add_task_at(NINE_AM + HOUR, "qmstart", 100),
        add_rrd_gap("pve1/qemu/100", NINE_AM - 60, NINE_AM + HOUR, {}),
        *add_crashes(NINE_AM),
    )
    assert (
        "without a shutdown on record; VM 100 (web) stopped then or just before"
        in ask(*overrides).text
    )
    monkeypatch.setattr("src.cluster.history.stops.MAX_EARLIER_STOPS", 0)
    text = ask(*overrides).text
    assert "VM 100 (web) stopped" not in text
    assert "pve1 booted without a prior shutdown" in text
