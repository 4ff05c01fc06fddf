"""Test the timeline of events, mostly with task sequences that no recording contains.

Task times are given in seconds after START (18:00 UTC). The tools are called about an hour later.
"""

import re

import pytest

from src.cluster.tasks.task_types import TASK_TYPES
from src.diagnostics.timeline.subtasks import BULK_TYPES
from tests.support.events import (
    ALICE,
    ROOT,
    START,
    STARTED_BY_HA_LINE,
    add_task_at,
    forget_tasks_before,
    set_boot_time,
)
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine, set_response
from tests.support.periods import replay_everyday, replay_state
from tests.support.power_states import STOPPED, STORAGE_LOCK_ERROR, set_ha_state
from tests.support.replay import record_requests
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY, HOUR, add_backup_task
from tests.support.transcripts import run_scenario


@pytest.fixture
def call_on_healthy_cluster(monkeypatch):
    def call_tool(*overrides, tool="list_infrastructure", **arguments):
        return run_scenario(healthy_scenario("", tool, *overrides, **arguments), monkeypatch)[0]

    return call_tool


@pytest.fixture
def fetch_timeline(call_on_healthy_cluster):
    """Provide a function that calls a tool and returns the text of each event since START."""

    def timeline_lines(*overrides, **arguments):
        guests = ("qemu/100", "qemu/300", "qemu/400", "lxc/402")
        uptimes = [set_machine(guest, uptime=30 * DAY) for guest in guests]
        events = call_on_healthy_cluster(*uptimes, *overrides, **arguments).data["timeline"]
        return [event["text"].removeprefix("Today ") for event in events if event["time"] >= START]

    return timeline_lines


def test_a_reboot_soon_after_a_crash_is_a_separate_event(call_on_healthy_cluster, fetch_timeline):
    overrides = (
        add_task_at(20, "startall", user=ROOT, seconds=10, uptime=20),
        add_task_at(22, "qmstart", 100, ROOT),
        add_task_at(200, "stopall", user=ROOT, seconds=10, uptime=200),
        add_task_at(201, "qmshutdown", 100, ROOT),
        add_task_at(260, "startall", user=ROOT, seconds=10, uptime=20),
        add_task_at(261, "qmstart", 100, ROOT),
        set_boot_time(240),
    )
    assert fetch_timeline(*overrides) == [
        (
            "18:00 pve1 booted without a prior shutdown on record, as after a crash, reset or "
            "power failure; VM 100 (web) was started."
        ),
        "18:03 pve1 rebooted; VM 100 (web) was stopped and started again.",
    ]
    (crash,) = [
        line for line in call_on_healthy_cluster(*overrides).data["attention"] if "crash" in line
    ]
    assert "at 18:00" in crash


def add_reboot(at, vm_id, node="pve1"):
    return (
        add_task_at(at, "stopall", user=ROOT, seconds=10, node=node),
        add_task_at(at + 1, "qmshutdown", vm_id, ROOT, node=node),
        add_task_at(at + 60, "startall", user=ROOT, seconds=10, uptime=20, node=node),
        add_task_at(at + 61, "qmstart", vm_id, ROOT, node=node),
        set_boot_time(at + 40, node),
    )


def test_each_node_of_a_line_has_only_its_own_machines_every_time(fetch_timeline):
    assert fetch_timeline(*add_reboot(0, 100), *add_reboot(5, 300, "pve2")) == [
        "18:00 pve1, pve2 rebooted; VM 100 (web), VM 300 (db) were stopped and started again."
    ]


def test_a_machines_history_gives_no_interval_for_only_some_of_the_reboots(ask):
    reboots = [*add_reboot(-hours * HOUR, 112 if hours % 2 else 100) for hours in range(34, 29, -1)]
    text = ask(*reboots, tool="list_machines", name="100").text
    assert "pve1 rebooted repeatedly; VM 100 (web) was stopped and started again." in text


def test_a_forgotten_stop_is_no_exception_from_a_series_of_reboots(ask):
    reboots = [*add_reboot(hours * HOUR, 100) for hours in (-2, -1, 0)]
    text = ask(*reboots, forget_tasks_before(-2 * HOUR + 5)).text
    assert "3 times, once an hour; VM 100 (web) was stopped and started again." in text


def test_a_bulk_shutdown_and_start_are_not_shown_as_a_reboot_unless_the_node_booted(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "stopall", user=ROOT, seconds=10),
        add_task_at(1, "qmshutdown", 100, ROOT),
        add_task_at(60, "startall", user=ROOT, seconds=10),
        add_task_at(61, "qmstart", 100, ROOT),
    ) == [
        "18:00 root@pam shut down VM 100 (web) in a bulk shutdown on pve1.",
        "18:01 root@pam started VM 100 (web) in a bulk start on pve1.",
    ]


def test_a_failed_subtask_of_a_bulk_action_is_a_separate_event(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "bulk-start", seconds=20),
        add_task_at(1, "qmstart", 300, node="pve2"),
        add_task_at(2, "hastart", 400, node="pve3"),
        add_task_at(3, "qmstart", 102, status="no space"),
        add_task_at(12, "qmstart", 400, ROOT, node="pve3"),
    ) == [
        "18:00 alice@pve started VM 300 (db), VM 400 (app) in a bulk start.",
        '18:00 The start of VM 102 (broken) failed during a bulk start by alice@pve: "no space".',
    ]


def test_a_bulk_migration_names_its_machines_and_target(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "migrateall", seconds=30),
        add_task_at(1, "qmigrate", 100, seconds=20),
        add_task_at(3, "qmstart", 100, ROOT, node="pve2"),
    ) == ["18:00 alice@pve migrated VM 100 (web) from pve1 to pve2 in a bulk migration."]


def test_an_ha_recovery_names_the_failed_node_and_the_new_node(call_on_healthy_cluster):
    result = call_on_healthy_cluster(
        add_task_at(-900, "qmstart", 400, ROOT),
        add_task_at(-600, "qmigrate", 400, seconds=20),
        add_task_at(-598, "qmstart", 400, ROOT, node="pve2"),
        add_task_at(0, "qmstart", 400, ROOT, node="pve3"),
    )
    (event,) = [event for event in result.data["timeline"] if event["time"] == START]
    assert event == {
        "time": START,
        "end_time": START + 2,
        "node": "pve3",
        "user": None,
        "vm_ids": [400],
        "succeeded": True,
        "text": "18:00 HA recovered VM 400 (app) on pve3 after pve2 went offline.",
    }
    assert event["text"] in result.data["done"]
    assert [line for line in result.data["attention"] if "VM 400" in line] == [
        "WARNING: HA recovered VM 400 (app) at 18:00 (1 h ago) after pve2 went offline."
    ]


@pytest.mark.parametrize(
    ("log", "actor"), [([STARTED_BY_HA_LINE], "HA"), (["TASK OK"], ROOT), ([], f"HA or {ROOT}")]
)
def test_a_stop_is_attributed_to_ha_only_if_the_task_log_says_so(fetch_timeline, log, actor):
    start = add_task_at(-60, "qmstart", 301, node="pve2")
    assert fetch_timeline(start, add_task_at(0, "qmstop", 301, ROOT, node="pve2", log=log)) == [
        f"18:00 {actor} force-stopped VM 301 (ignorer2)."
    ]


def test_the_tasks_of_an_ha_container_migration_are_one_event(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "hamigrate", 402, node="pve2"),
        add_task_at(10, "vzshutdown", 402, ROOT, node="pve2"),
        add_task_at(14, "vzmigrate", 402, ROOT, node="pve2"),
        add_task_at(30, "vzstart", 402, ROOT, node="pve3"),
    ) == ["18:00 alice@pve migrated CT 402 (ct3) from pve2 to pve3 through HA."]


def test_an_ha_request_has_the_outcome_of_the_task_that_carried_it_out(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "hastart", 301, node="pve2"),
        add_task_at(8, "qmstart", 301, ROOT, node="pve2", status="no space"),
        add_task_at(60, "hastop", 400, node="pve3"),
    ) == [
        '18:00 alice@pve failed to start VM 301 (ignorer2) on pve2 through HA: "no space".',
        "18:01 alice@pve asked HA to stop VM 400 (app).",
    ]


def test_a_shutdown_that_the_backup_log_does_not_mention_is_a_separate_event(fetch_timeline):
    assert fetch_timeline(
        add_backup_task(START, 100, 101, by="hand"), add_task_at(30, "qmshutdown", 105, ROOT)
    ) == [
        '18:00 root@pam backed up VM 100 (web), VM 101 (ignorer) to storage "nas".',
        "18:00 root@pam shut down VM 105 (noos).",
    ]


def test_node_and_disk_tasks_are_described_in_sentences(fetch_timeline):
    disk_copy = "create full clone of drive scsi0 (local:100/vm-100-disk-0.qcow2)"
    assert fetch_timeline(
        *(add_task_at(n, "wipedisk", f"sd{letter}") for n, letter in enumerate("bcd")),
        add_task_at(60, "srvreload", "networking", status="bond0: no slaves"),
        add_task_at(120, "qmmove", 100, log=[disk_copy], status=None),
        add_task_at(180, "imgcopy", log=["target file: /var/lib/vz/template/iso/debian.iso"]),
        add_task_at(240, "cephdestroypool", 100),
        add_task_at(300, "{new}", "x"),
    ) == [
        '18:00 alice@pve wiped disks "sdb", "sdc", "sdd" on pve1.',
        '18:01 alice@pve failed to apply the network configuration on pve1: "bond0: no slaves".',
        (
            '18:02 alice@pve began to move disk "scsi0" of VM 100 (web) from storage "local"; '
            "the task is still running."
        ),
        '18:03 alice@pve uploaded "debian.iso" on pve1.',
        '18:04 alice@pve destroyed Ceph pool "100" on pve1.',
        '18:05 alice@pve ran task "new" for ID "x" on pve1.',
    ]


def test_the_sentence_template_of_a_task_type_has_a_placeholder_for_the_affected_object():
    for name, task_type in TASK_TYPES.items():
        for phrase in filter(None, (task_type.phrase, task_type.item_template)):
            action = phrase.format("SUBJECT", item="item", volume="volume", node="pve1")
            has_subject = bool(task_type.subject) or name in BULK_TYPES
            assert ("SUBJECT" in action) == has_subject, name


def test_the_values_of_free_text_config_options_are_not_shown(call_on_healthy_cluster):
    pending = [{"key": "description", "pending": "hunter2"}, {"key": "net1", "delete": 1}]
    result = call_on_healthy_cluster(
        add_task_at(0, "qmconfig", 100, log=["update VM 100: -cores 2 -description hunter2"]),
        set_response("/nodes/pve1/qemu/100/pending", pending),
        tool="list_machines",
        name="web",
    )
    assert "hunter2" not in result.text + str(result.data)
    assert 'reconfigured VM 100 (web) with "-cores 2 -description ..."' in result.text
    assert ": description changed, net1 removed" in result.text


def test_a_truncated_timeline_keeps_deletions_and_resolved_failures_over_routine_events(
    call_on_healthy_cluster,
):
    routine = [add_task_at(100 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(30)]
    done = call_on_healthy_cluster(
        add_task_at(0, "qmdestroy", 555),
        add_task_at(10, "qmstart", 100, status="no space"),
        add_task_at(20, "qmstart", 100),
        *routine,
    ).data["done"]
    assert "18:00 alice@pve destroyed VM 555." in done
    assert '18:00 alice@pve failed to start VM 100 (web) on pve1: "no space".' in done
    assert len(done) == 16
    assert re.match(r"Not listed: \d+ routine events\. To see more, set since and until", done[-1])


def test_at_most_20_task_logs_are_requested(call_on_healthy_cluster, monkeypatch):
    changes = [
        add_task_at(
            n * 200, "qmconfig", 100, f"user{n % 12}@pve", log=[f"update VM 100: -cores {n}"]
        )
        for n in range(-30, 0)
    ]
    urls = record_requests(monkeypatch)
    result = call_on_healthy_cluster(*changes)
    assert 0 < len([url for url in urls if "qmconfig" in url]) <= 20
    assert "-cores" in result.text


def test_a_clone_belongs_to_the_history_of_the_new_machine(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "qmdestroy", 106),
        add_task_at(60, "qmclone", 900, log=["creating a clone of VM 900 with ID 106"]),
        add_task_at(120, "qmclone", 900, log=["creating a clone of VM 900 with ID 107"]),
        tool="list_machines",
        name="106",
    ) == ["18:01 alice@pve cloned VM 900 (tmpl) to VM 106 (spare)."]


def test_the_clones_of_two_sources_do_not_share_a_line(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "qmclone", 900, log=["creating a clone of VM 900 with ID 106"]),
        add_task_at(60, "qmclone", 100, log=["creating a clone of VM 100 with ID 101"]),
    ) == [
        "18:00 alice@pve cloned VM 900 (tmpl) to VM 106 (spare).",
        "18:01 alice@pve cloned VM 100 (web) to VM 101 (ignorer).",
    ]


def test_a_broken_pipe_during_a_node_shutdown_is_not_a_failure(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "stopall", user=ROOT, status="broken pipe"),
        add_task_at(80, "startall", user=ROOT, uptime=20),
        set_boot_time(60),
    ) == ["18:00 pve1 rebooted."]


def test_only_a_period_says_that_nobody_is_on_record_for_a_reboot(call_on_healthy_cluster):
    reboots = [
        override
        for at, node in ((0, "pve1"), (900, "pve2"))
        for override in (
            add_task_at(at, "stopall", user=ROOT, node=node),
            add_task_at(at + 80, "startall", user=ROOT, node=node, uptime=20),
            set_boot_time(at + 60, node),
        )
    ]
    for arguments, count in (({}, 0), ({"since": "24h"}, 1)):
        text = call_on_healthy_cluster(*reboots, **arguments).text
        assert len(re.findall(r"pve\d rebooted", text)) == 2
        assert text.count("The task history does not show who") == count


def test_a_running_bulk_shutdown_by_root_is_shown_as_a_possible_node_shutdown(fetch_timeline):
    (line,) = fetch_timeline(add_task_at(0, "stopall", user=ROOT, status=None))
    assert line == (
        "18:00 root@pam began a bulk shutdown on pve1; the task is still running, and the node "
        "itself may be shutting down."
    )


def test_a_bulk_migration_is_not_shown_as_done_before_ha_has_finished_it(fetch_timeline):
    request = (
        add_task_at(0, "migrateall", node="pve3", seconds=5),
        add_task_at(1, "hamigrate", 400, node="pve3"),
    )
    assert fetch_timeline(*request) == [
        "18:00 alice@pve ran a bulk migration on pve3.",
        "18:00 alice@pve asked HA to migrate VM 400 (app) from pve3.",
    ]
    log = [STARTED_BY_HA_LINE, "starting migration of VM 400 to node 'pve2' (10.0.0.2)"]
    (line,) = fetch_timeline(
        *request, add_task_at(10, "qmigrate", 400, ROOT, node="pve3", status=None, log=log)
    )
    assert line == (
        "18:00 alice@pve began to migrate VM 400 (app) from pve3 to pve2 in a bulk migration; "
        "the task is still running."
    )


def test_a_bulk_migration_of_stopped_machines_is_shown_with_its_target_node(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "migrateall", seconds=30),
        add_task_at(
            1, "qmigrate", 101, log=["starting migration of VM 101 to node 'pve2' (10.0.0.2)"]
        ),
    ) == ["18:00 alice@pve migrated VM 101 (ignorer) from pve1 to pve2 in a bulk migration."]


def test_a_task_without_a_user_is_attributed_to_an_unknown_user(call_on_healthy_cluster):
    event = call_on_healthy_cluster(add_task_at(0, "qmreset", 100, user="")).data["timeline"][-1]
    assert event["text"] == "18:00 An unknown user hard-reset VM 100 (web)."
    assert event["user"] is None


def test_one_machines_error_is_not_attributed_to_another(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "qmstart", 101, status="no volume 'vm-101-disk-0'"),
        add_task_at(5, "qmstart", 102, status="no volume 'vm-102-disk-0'"),
    ) == [
        (
            "18:00 alice@pve failed to start VM 101 (ignorer), VM 102 (broken) on pve1; "
            "last error: \"no volume 'vm-102-disk-0'\"."
        )
    ]


def test_a_backup_is_complete_even_if_pruning_fails(fetch_timeline):
    pruning = "INFO: prune older backups with retention: keep-last=3\npermission denied"
    assert fetch_timeline(add_backup_task(START, 100, by="hand", _100=pruning)) == [
        (
            '18:00 root@pam backed up VM 100 (web) to storage "nas"; a step after the backup '
            'failed: "permission denied".'
        )
    ]


def test_a_failed_stop_mode_backup_does_not_imply_that_the_machine_was_started_again(
    fetch_timeline,
):
    (line,) = fetch_timeline(
        add_backup_task(START, 100, _100="INFO: stopping virtual guest\nno space")
    )
    assert line.endswith('"no space"; it was stopped for the backup (stop mode).')


@pytest.mark.parametrize(
    ("stop_times", "backups"), [((0, 600, 1200), "the backup"), ((600,), "some of the backups")]
)
def test_a_series_says_if_only_some_backups_stopped_a_machine(fetch_timeline, stop_times, backups):
    stop = {100: ["INFO: stopping virtual guest"]}
    series = [
        add_backup_task(START + at, 100, by="hand", steps=stop if at in stop_times else None)
        for at in (0, 600, 1200)
    ]
    (line,) = fetch_timeline(*series, tool="list_machines", name="100")
    assert line.endswith(f"3 times; it was stopped for {backups} (stop mode).")


def test_a_machines_timeline_has_only_the_backups_of_that_machine(call_on_healthy_cluster):
    manual = add_backup_task(START - 3 * DAY, 100, 101, by="hand", user=ALICE)
    hourly = [
        add_backup_task(START - n * HOUR, 101, options="101 --storage nas") for n in range(22)
    ]
    result = call_on_healthy_cluster(manual, *hourly, tool="list_machines", name="web")
    backups = [event["text"] for event in result.data["timeline"] if "back" in event["text"]]
    assert backups == ['Mon 18:00 to 18:01 alice@pve backed up VM 100 (web) to storage "nas".']


def test_only_the_content_has_the_recent_events_of_several_machines(
    call_on_healthy_cluster,
):
    routine = [add_task_at(100 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(10)]
    result = call_on_healthy_cluster(
        add_task_at(0, "qmrollback", 100),
        *routine,
        tool="list_machines",
        node="pve1",
        status="running",
    )
    events = [event["text"] for event in result.data["timeline"]]
    assert len(events) == 5
    assert events[0] == "18:00 alice@pve rolled back VM 100 (web) to a snapshot."
    assert not any("Backup job" in event for event in events)
    assert any(note.startswith("Not listed: 6 routine") for note in result.data["notes"])
    assert not re.search("rolled back|Not listed", result.text)


def test_the_search_for_a_destroyed_machine_requests_at_most_20_task_logs(
    call_on_healthy_cluster, monkeypatch
):
    overrides = [add_task_at(-n * 200, "qmconfig", 500, f"user{n}@pve") for n in range(1, 14)]
    for n in range(25):
        name = "" if n else "gone"
        overrides.append(
            add_backup_task(START - DAY - n * HOUR, 500 + n, name=name, id=str(500 + n))
        )
        overrides.append(add_task_at(100 - n, "qmdestroy", 500 + n))
    urls = record_requests(monkeypatch)
    result = call_on_healthy_cluster(*overrides, tool="list_machines", name="gone")
    assert "destroyed VM 500 (gone)" in result.text
    assert len([url for url in urls if "/log" in url]) <= 20


def test_an_event_for_several_machines_omits_details_that_differ_between_them(fetch_timeline):
    changes = [
        add_task_at(n * 300, "qmconfig", vm_id, log=[f"update VM {vm_id}: -cores {n + 1}"])
        for n, vm_id in enumerate((103, 100))
    ]
    routine = [add_task_at(900 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(10)]
    first, *_ = fetch_timeline(
        *changes, *routine, tool="list_machines", node="pve1", status="running"
    )
    assert first == "18:00 to 18:05 alice@pve reconfigured VM 100 (web), VM 103 (pausable)."


def test_a_failed_subtask_of_an_ha_migration_names_the_requesting_user(fetch_timeline):
    assert (
        fetch_timeline(
            add_task_at(0, "hamigrate", 400, node="pve3"),
            add_task_at(
                10, "qmigrate", 400, ROOT, node="pve3", seconds=9, status="migration aborted"
            ),
            add_task_at(12, "qmstart", 400, ROOT, node="pve2", status="no space"),
        )[-1]
        == '18:00 The start of VM 400 (app) failed during a migration by alice@pve: "no space".'
    )


@pytest.mark.parametrize("position", [0, 1])
def test_with_equal_times_an_outage_comes_before_the_boot(monkeypatch, position):
    text = replay_state(monkeypatch, "ceph/pool-with-two-copies", position).text
    assert text.index("- About 19:34 pve2 went down") < text.index("- 19:34 pve2 booted")


def test_a_running_stop_is_not_said_to_start_the_machine_again(monkeypatch):
    text = replay_state(monkeypatch, "ceph/forced-stop-running").text
    assert "the forced stop by alice@pve!cli is still running" in text
    assert "may start" not in text


def test_an_estimate_names_its_day_first(ask):
    start = add_task_at(-20 * HOUR, "qmstart", 102)
    rows = [{"time": NOW // 60 * 60 - 60 * n, "maxcpu": 1} for n in range(1400, 0, -1)]
    for row in rows[:-60]:
        row["cpu"] = 0
    rrd = set_response("/nodes/pve1/qemu/102/rrddata?timeframe=day", rows)
    assert "- Today at about 18:02 VM 102 (broken) stopped" in ask(start, rrd).text


@pytest.mark.parametrize(("other_events", "lines"), [(14, 2), (19, 1)])
def test_actions_on_different_machines_are_merged_only_for_lack_of_space(ask, other_events, lines):
    stops = [
        add_task_at(-n * 1200, "qmstop", vm_id, seconds=3) for n, vm_id in enumerate((101, 102))
    ]
    others = [add_task_at(n, "qmreset", 100, f"user{n}@pve") for n in range(other_events)]
    assert sum("force-stopped" in line for line in ask(*stops, *others).data["done"]) == lines


def test_a_machine_whose_power_a_reboot_cut_is_not_said_to_have_shut_down(monkeypatch):
    text = replay_everyday(monkeypatch, "after-reboot-of-pve2", 0).text
    assert "VM 103 (legacy-win), CT 201 (nextcloud) were stopped and started again." in text


# These are older than the last tasks of pve3, which stay known while it is offline.
OLD_RESETS = [add_task_at(-days * DAY, "qmreset", 100) for days in (6, 5, 4)]


@pytest.mark.parametrize(
    ("is_offline", "count"), [(False, "3 times"), (True, "at least 3 times")], ids=str
)
@pytest.mark.parametrize(
    "cause",
    [
        pytest.param(add_task_at(-5 * DAY + HOUR, "qmigrate", 100), id="migrated"),
        pytest.param(set_machine("qemu/100", hastate="started"), id="managed by HA"),
    ],
)
def test_a_count_is_a_minimum_if_the_machine_may_have_been_on_an_offline_node(
    ask, cause, is_offline, count
):
    offline = [PVE3_OFFLINE] if is_offline else []
    text = ask(*OLD_RESETS, cause, *offline, tool="list_machines", name="100").text
    assert f"alice@pve hard-reset VM 100 (web) {count}" in text


def test_a_count_is_exact_if_the_machine_never_left_its_node(ask):
    text = ask(*OLD_RESETS, PVE3_OFFLINE, tool="list_machines", name="100").text
    assert "alice@pve hard-reset VM 100 (web) 3 times" in text


def test_the_limit_does_not_part_a_stop_from_the_start_that_ended_it(fetch_timeline):
    """The line of the stops ends after the other events, and the first start is before them."""
    stops = add_task_at(0, "qmstop", 100), add_task_at(3000, "qmstop", 101)
    start = add_task_at(200, "qmstart", 100, "bob@pve")
    others = [add_task_at(400 + n, "qmreset", 103, f"user{n}@pve") for n in range(25)]
    lines = fetch_timeline(*stops, start, *others)
    assert lines[0] == "18:00 to 18:50 alice@pve force-stopped VM 100 (web), VM 101 (ignorer)."
    assert lines[1] == "18:03 bob@pve started VM 100 (web)."
    assert not any("user0@pve" in line for line in lines)


@pytest.mark.parametrize(
    ("gaps", "interval"),
    [
        ((4 * DAY + 13 * 60, 4 * DAY - 28 * 60), "4 days"),
        ((3 * DAY + HOUR, 3 * DAY + HOUR), "3 days"),
        ((40 * HOUR, 40 * HOUR), "40 h"),
    ],
)
def test_an_interval_of_days_is_rounded_to_the_nearest_day(ask, gaps, interval):
    resets = [add_task_at(-age, "qmreset", 100) for age in (sum(gaps), gaps[1], 0)]
    text = ask(*resets, tool="list_machines", name="100").text
    assert f"hard-reset VM 100 (web) 3 times, every {interval}." in text


def test_an_uptime_is_rounded_down(ask):
    uptime = set_machine("qemu/100", uptime=4 * DAY - HOUR)
    assert "running, up 3 days" in ask(uptime, tool="list_machines", name="100").text


def test_a_count_does_not_omit_the_start_of_another_machine_with_the_same_id(ask):
    def start_after_failure(at, vm_id):
        yield add_task_at(at, "qmstart", vm_id, status="no bridge")
        yield add_task_at(at + 30, "qmstart", vm_id)

    tasks = (
        *start_after_failure(-9 * HOUR, 900),
        add_task_at(-8 * HOUR, "qmdestroy", 900),
        add_task_at(-7 * HOUR, "qmcreate", 900),
        add_task_at(-6 * HOUR, "qmstart", 900),
        add_task_at(-5 * HOUR, "qmdestroy", 900),
        *start_after_failure(-4 * HOUR, 102),
        *start_after_failure(-3 * HOUR, 102),
        # These fill the timeline, so that it merges the retries and omits the ordinary start.
        *(add_task_at(-n * 60, "qmstop", 800 + n, f"user{n}@pve") for n in range(16)),
        *(add_task_at(-n * 60, "qmstart", 700 + n, f"user{n}@pve") for n in range(16)),
    )
    events = ask(*tasks, since="1d").data["done"]
    assert "09:00 to 15:00 alice@pve started VM 102 (broken), VM 900." in events  # not "3 times"


@pytest.mark.parametrize(
    ("gaps", "phrase"),
    [
        ((22 * DAY, 21 * DAY), ""),
        ((DAY, DAY + HOUR), "3 times, "),
        ((7 * DAY, 7 * DAY + HOUR), "3 times, "),
    ],
    ids=["no schedule", "daily", "weekly"],
)
def test_a_schedule_varies_by_a_tenth_of_a_day_at_most(ask, gaps, phrase):
    resets = [add_task_at(-age, "qmreset", 100) for age in (sum(gaps), gaps[1], 0)]
    text = ask(*resets, tool="list_machines", name="100").text
    assert text.count("hard-reset VM 100") == (1 if phrase else 3)
    assert phrase in text


@pytest.mark.parametrize(
    ("starts", "was_off"),
    [
        ([("qmstart", STORAGE_LOCK_ERROR)], False),
        ([("qmresume", STORAGE_LOCK_ERROR)], False),
        ([("qmstart", "got timeout"), ("qmstart", "VM is locked (backup)")], False),
        ([("qmstart", "start failed: QEMU exited with code 1")], True),
        ([("qmstart", "got timeout"), ("qmstop", "OK")], True),
        ([], True),
        ([("qmrestore", "OK")], False),
    ],
    ids=["start", "resume", "second start", "QEMU exited", "second stop", "no start", "restore"],
)
def test_a_stop_finds_a_vm_stopped_only_if_no_task_may_have_left_it_running(
    fetch_timeline, starts, was_off
):
    earlier = [
        add_task_at(-HOUR + 60 * number, task_type, 100, status=status)
        for number, (task_type, status) in enumerate(starts)
    ]
    hibernation = add_task_at(-2 * HOUR, "qmsuspend", 100)
    stop = add_task_at(60, "qmstop", 100, seconds=0)
    (line,) = fetch_timeline(STOPPED, hibernation, *earlier, stop, tool="list_machines", name="100")
    ending = ", but found it stopped." if was_off else "."
    assert line.endswith(f"{ALICE} asked to force-stop VM 100 (web){ending}")


HIBERNATION_AND_FAILED_RESUME = (
    add_task_at(-3 * HOUR, "qmsuspend", 100),
    add_task_at(-2 * HOUR, "qmstart", 100, status=STORAGE_LOCK_ERROR),
)


def test_a_request_to_ha_does_not_show_that_a_vm_was_off_after_a_failed_start(fetch_timeline):
    request = add_task_at(50, "hastop", 100)
    stop = add_task_at(60, "qmstop", 100, ROOT, seconds=0, log=[STARTED_BY_HA_LINE])
    state = (STOPPED, set_ha_state("stopped"), *HIBERNATION_AND_FAILED_RESUME, request, stop)
    (line,) = fetch_timeline(*state, tool="list_machines", name="100")
    assert line.endswith(f"{ALICE} asked to force-stop VM 100 (web) through HA.")


def test_a_boot_shows_that_a_vm_was_off_after_a_failed_start(fetch_timeline):
    stop = add_task_at(60, "qmstop", 100, seconds=0)
    state = (STOPPED, *HIBERNATION_AND_FAILED_RESUME, set_boot_time(-HOUR), stop)
    (line,) = fetch_timeline(*state, tool="list_machines", name="100")
    assert line.endswith("but found it stopped.")


@pytest.mark.parametrize(
    ("later_tasks", "ending"),
    [
        pytest.param([], ".", id="perhaps a live import"),
        pytest.param([add_task_at(-60, "qmstop", 100)], ", but found it stopped.", id="stop"),
        pytest.param([set_boot_time(-60)], ", but found it stopped.", id="boot"),
    ],
)
def test_a_stop_after_a_creation_is_only_a_request(fetch_timeline, later_tasks, ending):
    tasks = add_task_at(-HOUR, "qmcreate", 100), add_task_at(600, "qmstop", 100, seconds=0)
    (line,) = fetch_timeline(STOPPED, *tasks, *later_tasks, tool="list_machines", name="100")
    assert line == f"18:10 {ALICE} asked to force-stop VM 100 (web){ending}"


def test_a_reboot_is_not_said_to_have_stopped_a_vm_that_may_never_have_run(fetch_timeline):
    assert fetch_timeline(
        STOPPED,
        add_task_at(-HOUR, "qmcreate", 100),
        add_task_at(0, "stopall", user=ROOT, seconds=10),
        add_task_at(5, "qmshutdown", 100, ROOT, seconds=0),  # as by a UPS script
        add_task_at(60, "startall", user=ROOT, uptime=20),
        set_boot_time(40),
    ) == ["18:00 pve1 rebooted."]


def test_a_stop_that_may_have_been_idle_does_not_share_a_line_with_a_real_one(fetch_timeline):
    assert fetch_timeline(
        STOPPED,
        add_task_at(-HOUR, "qmcreate", 100),
        add_task_at(-HOUR, "qmstart", 101),
        add_task_at(0, "qmstop", 101, seconds=0),
        add_task_at(5, "qmstop", 100, seconds=0),
    ) == [
        "18:00 alice@pve force-stopped VM 101 (ignorer).",
        "18:00 alice@pve asked to force-stop VM 100 (web).",
    ]


def fail_start_at_boot(at, has_shut_down):
    """Let pve1 boot at a time, and fail to start VM 102."""
    if has_shut_down:
        yield add_task_at(at - 40, "stopall", user=ROOT)
    yield add_task_at(at + 20, "startall", user=ROOT, seconds=10, uptime=20)
    yield add_task_at(at + 21, "qmstart", 102, ROOT, status="no space")
    yield set_boot_time(at)


@pytest.mark.parametrize(
    ("shutdowns", "failures"),
    [
        ((True, True, True), ["failed 3 times, every 2 h during the reboot"]),
        ((False, False, False), ["failed 3 times, every 2 h during the boot"]),
        ((True, False, False), ["failed during the reboot", *["failed during the boot"] * 2]),
    ],
    ids=["reboots", "crashes", "a reboot and two crashes"],
)
def test_failed_starts_share_a_line_only_after_the_same_kind_of_boot(ask, shutdowns, failures):
    boots = [
        *fail_start_at_boot((number - 2) * 2 * HOUR, has_shut_down)
        for number, has_shut_down in enumerate(shutdowns)
    ]
    first_boot = add_task_at(-20 * DAY, "startall", user=ROOT, uptime=20)
    events = " ".join(event["text"] for event in ask(first_boot, *boots).data["timeline"])
    assert re.findall(r"The start of VM 102 \(broken\) (.*?) of pve1", events) == failures


def test_a_start_that_failed_before_a_boot_is_not_counted_with_one_after_it(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "stopall", user=ROOT),
        add_task_at(480, "qmstart", 102, ROOT, status="no space"),
        add_task_at(560, "startall", user=ROOT, seconds=10, uptime=20),
        add_task_at(561, "qmstart", 102, ROOT, status="no space"),
        set_boot_time(540),
    )[1:] == [
        '18:08 The start of VM 102 (broken) failed before the boot of pve1: "no space".',
        '18:09 The start of VM 102 (broken) failed during the boot of pve1: "no space".',
    ]


def test_bulk_migrations_are_not_shown_as_done_while_ha_is_finishing_the_last(fetch_timeline):
    lines = fetch_timeline(
        add_task_at(0, "migrateall", seconds=30),
        add_task_at(1, "qmigrate", 100, seconds=20),
        add_task_at(60, "migrateall", node="pve3", seconds=5),
        add_task_at(61, "hamigrate", 400, node="pve3"),
        add_task_at(70, "qmigrate", 400, ROOT, node="pve3", status=None, log=[STARTED_BY_HA_LINE]),
        add_task_at(3, "qmstart", 100, ROOT, node="pve2"),
    )
    (line,) = (line for line in lines if "VM 400" in line)
    assert "began to migrate" in line


def test_a_bulk_start_of_the_cluster_is_not_placed_on_a_node(fetch_timeline):
    assert fetch_timeline(
        add_task_at(0, "startall", seconds=10),
        add_task_at(1, "qmstart", 100),
        add_task_at(60, "bulk-start", seconds=10),
        add_task_at(61, "qmstart", 300, node="pve2"),
    ) == [
        "18:00 alice@pve started VM 100 (web) in a bulk start on pve1.",
        "18:01 alice@pve started VM 300 (db) in a bulk start.",
    ]
