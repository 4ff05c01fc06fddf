"""Test that missing or ambiguous evidence weakens a statement, and that a part is not the whole.

Times are given in seconds after START (18:00 UTC). The tools are called about an hour later.
"""

import pytest

from tests.support.events import (
    ALICE,
    FOUR_AM,
    NINE_AM,
    ROOT,
    START,
    add_crashes,
    add_rrd_gap,
    add_task_at,
    set_boot_time,
)
from tests.support.overrides import set_response, set_row
from tests.support.tasks import DAY, HOUR, add_backup_task

BOOT = (set_boot_time(0), add_task_at(20, "startall", user=ROOT, uptime=20))
CRASH = "without a prior shutdown"


@pytest.mark.parametrize(("data_end", "is_crash"), [(-3000, False), (-120, True)])
def test_rrd_data_after_a_bulk_shutdown_by_root_shows_a_later_crash(ask, data_end, is_crash):
    bulk_shutdown = add_task_at(-3000, "stopall", user=ROOT)
    text = ask(bulk_shutdown, add_rrd_gap("pve1", data_end, 0, {}), *BOOT).text
    assert (CRASH in text) is is_crash
    assert ("pve1 ran a bulk shutdown and later booted again" in text) is not is_crash


def test_a_reboot_is_no_crash_however_long_ha_migrates_before_it(ask):
    migrations = [
        add_task_at(-2900 + n * 900, "qmigrate", 100, ROOT, seconds=800) for n in range(3)
    ]
    assert CRASH not in ask(add_task_at(-3000, "stopall", user=ROOT), *migrations, *BOOT).text


def test_a_start_after_a_bulk_shutdown_shows_that_the_node_went_on_running(ask):
    tasks = add_task_at(-300, "stopall", user=ROOT), add_task_at(-200, "qmstart", 100)
    assert CRASH in ask(*tasks, *BOOT).text


def test_a_bulk_start_by_root_soon_after_a_boot_is_not_another_boot(ask):
    text = ask(*BOOT, add_task_at(300, "startall", user=ROOT, uptime=300)).text
    assert "Node pve1 booted at 18:00" in text
    assert "root@pam ran a bulk start on pve1" in text


@pytest.mark.parametrize(("delay", "is_requested"), [(20, True), (1200, False)])
def test_a_start_long_after_a_request_to_ha_does_not_carry_it_out(ask, delay, is_requested):
    request = add_task_at(0, "hastart", 301, node="pve2")
    text = ask(request, add_task_at(delay, "qmstart", 301, ROOT, node="pve2")).text
    assert ("alice@pve started VM 301 (ignorer2) through HA" in text) is is_requested


@pytest.mark.parametrize(("user", "is_step"), [(ROOT, True), ("bob@pve", False)])
def test_only_a_task_of_root_is_a_step_of_a_migration(ask, user, is_step):
    migration = add_task_at(0, "qmigrate", 100, ALICE, seconds=20)
    text = ask(migration, add_task_at(19, "qmstart", 100, user, node="pve2")).text
    assert ("started VM 100" in text) is not is_step


def test_a_machine_without_a_stop_task_did_not_go_down_with_a_node_that_shut_down(ask):
    (machine,) = ask(
        add_task_at(-2 * HOUR, "qmstart", 102),
        add_rrd_gap("pve1/qemu/102", -60, HOUR, {}),
        add_task_at(-60, "stopall", user=ROOT),
        *BOOT,
        tool="list_machines",
        name="broken",
    ).data["machines"]
    assert machine["stopped_by"].startswith("no stop task was found; pve1 booted")


def test_a_start_that_is_still_running_is_not_called_done(ask):
    text = ask(
        add_task_at(-60, "stopall", user=ROOT),
        add_task_at(-59, "qmshutdown", 101, ROOT),
        set_boot_time(0),
        add_task_at(20, "startall", user=ROOT, uptime=20, status=None),
        add_task_at(21, "qmstart", 101, ROOT, status=None),
    ).text
    assert "VM 101 (ignorer) was stopped; a start or bulk start has not finished." in text


def test_the_gap_of_the_serving_node_does_not_date_the_crash_of_another_node(ask):
    done = ask(
        *add_crashes(NINE_AM),
        add_task_at(NINE_AM + 20, "startall", user=ROOT, uptime=20, node="pve2"),
        add_task_at(-DAY, "qmsnapshot", 300, node="pve2"),
        set_boot_time(NINE_AM, "pve2"),
        *(add_rrd_gap(node, FOUR_AM, NINE_AM, {}) for node in ("pve1", "pve2")),
    ).data["done"]
    assert done[0] == (
        "About 04:00 the metrics of pve1, pve2 ended, as after a crash, a power failure or a lost "
        "network."
    )
    assert done[-1].startswith("RRD data comes from pve1")


def test_a_node_that_went_offline_days_ago_is_no_event_of_the_last_day(ask):
    rows = [
        {"time": time} | ({"maxcpu": 1, "cpu": 0.1} if time <= START - 2 * DAY else {})
        for time in range(START - 6 * DAY, START, 1800)
    ]
    text = ask(
        set_row("/nodes", "node", "pve2", status="offline"),
        set_response("/cluster/tasks", []),
        add_task_at(-3 * DAY, "qmsnapshot", 300, node="pve2"),
        set_response("/nodes/pve2/rrddata?timeframe=week", rows),
    ).text
    assert "Node pve2 is offline." in text
    assert "went offline" not in text


def test_a_task_list_that_consoles_have_filled_does_not_reach_back_further(ask):
    upid = "UPID:pve2:00000001:00000001:{:08X}:vncproxy:300:alice@pve:"
    rows = [
        {"upid": upid.format(time), "type": "vncproxy", "status": "OK", "endtime": time}
        for time in range(START, START - 799 * 60, -60)
    ]
    consoles = set_response("/nodes/pve2/tasks?source=all", rows)
    recent = set_response("/cluster/tasks", [rows[0] | {"node": "pve2", "type": "aptupdate"}])
    text = ask(consoles, recent, tool="list_machines", name="db").text
    assert "VM 300 (db) is on record, but the backup logs were read only back to 04:42." in text


def test_a_period_shows_the_warning_about_its_crashes(ask):
    crashes = add_crashes(-5 * DAY, -4 * DAY, -3 * DAY)
    assert "WARNING: Node pve1 booted 3 times" in ask(*crashes, since="7d").text
    assert "Not shown: 1 warning" in ask(*crashes, since="2h").text


def test_repeated_failures_of_one_job_name_its_storage_even_without_logs(ask):
    error = "could not activate storage 'usb': storage 'usb' is not online"
    failures = [add_backup_task(START - n * 900, status=error) for n in range(30)]
    logs = (
        f"/nodes/pve1/tasks/UPID:pve1:{START - n * 900}:vzdump::root@pam:/log" for n in range(30)
    )
    failures += [set_response(path, None, 500) for path in logs]
    assert 'Backup jobs to storage "usb" on pve1 failed 30 times' in ask(*failures).text


@pytest.mark.parametrize(("days", "is_cut"), [(0, False), (3, True)])
def test_a_history_that_omits_older_backups_calls_its_backup_the_latest(ask, days, is_cut):
    older = [add_backup_task(START - 2 * HOUR - n * DAY, 100) for n in range(1, days + 1)]
    text = ask(*older, tool="list_machines", name="web").text
    assert ("backed up VM 100 (web); this is the latest backup." in text) is is_cut
    assert "Not every" not in text


def test_a_full_timeline_keeps_the_start_after_a_stop_and_drops_an_old_creation(ask):
    routine = [add_task_at(100 + n * 50, "qmsnapshot", 103, f"user{n}@pve") for n in range(30)]
    text = ask(
        add_task_at(-900, "qmcreate", 555),
        add_task_at(0, "qmstop", 100),
        add_task_at(30, "qmstart", 100),
        set_row("/nodes/pve1/qemu", "vmid", 100, uptime=HOUR),
        *routine,
    ).text
    assert "force-stopped VM 100 (web)." in text
    assert "alice@pve started VM 100 (web)." in text
    assert "created" not in text
