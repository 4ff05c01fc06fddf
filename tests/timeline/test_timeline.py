"""Tests of the timeline for sequences of tasks that the recorded states do not contain.

All times are seconds after 18:00 UTC, about an hour before the call.
"""

import re

import pytest

from src.tasks.task_types import TASK_TYPES
from src.timeline.folding import BULK_TYPES
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.replay import Replay
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY, HOUR, add_backup_task, add_task
from tests.support.transcripts import run_scenario

START = NOW // HOUR * HOUR - HOUR
ROOT, ALICE = "root@pam", "alice@pve"
BY_HA = "task started by HA resource agent"
UNKNOWN_REBOOTER = "Proxmox does not record who rebooted a node."


def ran(
    at, type_, id_="", user=ALICE, *, node="pve1", seconds=2, status="OK", log=(), uptime=10**6
):
    """Add a task that started at `at`, when its node had been up for `uptime` seconds."""
    start = START + at
    upid = f"UPID:{node}:00000001:{uptime * 100:08X}:{start:08X}:{type_}:{id_}:{user}:"
    fields = {"upid": upid, "node": node, "type": type_, "id": str(id_), "user": user}
    fields["starttime"] = start
    if status:
        fields |= {"endtime": start + seconds, "status": status}
    return add_task(fields, [{"t": line} for line in log or ["no content"]])


def booted(at, node="pve1"):
    return set_row("/nodes", "node", node, uptime=NOW - START - at)


def record_requests(monkeypatch):
    """Return a list that receives the URL of each request."""
    urls, send = [], Replay.send

    def record_and_send(replay, request, **options):
        urls.append(request.url)
        return send(replay, request, **options)

    monkeypatch.setattr(Replay, "send", record_and_send)
    return urls


@pytest.fixture
def call(monkeypatch):
    def call_tool(*overrides, tool="list_infrastructure", **arguments):
        return run_scenario(healthy_scenario("", tool, *overrides, **arguments), monkeypatch)[0]

    return call_tool


@pytest.fixture
def lines(call):
    """Return the timeline's lines since START. Guests have been up for a month."""

    def timeline_lines(*overrides, **arguments):
        guests = ("qemu/100", "qemu/300", "qemu/400", "lxc/402")
        uptimes = [set_resource(guest, uptime=30 * DAY) for guest in guests]
        events = call(*uptimes, *overrides, **arguments).data["timeline"]
        return [event["text"] for event in events if event["time"] >= START]

    return timeline_lines


def test_a_reboot_soon_after_a_crash_is_a_separate_event(call, lines):
    overrides = (
        ran(20, "startall", user=ROOT, seconds=10, uptime=20),
        ran(22, "qmstart", 100, ROOT),
        ran(200, "stopall", user=ROOT, seconds=10, uptime=200),
        ran(201, "qmshutdown", 100, ROOT),
        ran(260, "startall", user=ROOT, seconds=10, uptime=20),
        ran(261, "qmstart", 100, ROOT),
        booted(240),
    )
    assert lines(*overrides) == [
        (
            "18:00 pve1 booted without a prior shutdown, as after a crash or power failure; "
            "VM 100 (web) was started."
        ),
        f"18:03 pve1 rebooted; VM 100 (web) was shut down and started again. {UNKNOWN_REBOOTER}",
    ]
    (crash,) = [line for line in call(*overrides).data["attention"] if "crash" in line]
    assert "at 18:00" in crash


def test_bulk_actions_by_root_without_a_boot_are_not_a_reboot(lines):
    assert lines(
        ran(0, "stopall", user=ROOT, seconds=10),
        ran(1, "qmshutdown", 100, ROOT),
        ran(60, "startall", user=ROOT, seconds=10),
        ran(61, "qmstart", 100, ROOT),
    ) == [
        "18:00 root@pam shut down VM 100 (web) in a bulk shutdown on pve1.",
        "18:01 root@pam started VM 100 (web) in a bulk start on pve1.",
    ]


def test_a_failure_inside_a_bulk_action_keeps_its_own_line(lines):
    assert lines(
        ran(0, "bulk-start", seconds=20),
        ran(1, "qmstart", 300, node="pve2"),
        ran(2, "hastart", 400, node="pve3"),
        ran(3, "qmstart", 102, status="no space"),
        ran(12, "qmstart", 400, ROOT, node="pve3"),
    ) == [
        "18:00 alice@pve started VM 300 (db), VM 400 (app) in a bulk start.",
        '18:00 The start of VM 102 (broken) failed during a bulk start by alice@pve: "no space".',
    ]


def test_a_bulk_migration_names_its_machines_and_target(lines):
    assert lines(
        ran(0, "migrateall", seconds=30),
        ran(1, "qmigrate", 100, seconds=20),
        ran(3, "qmstart", 100, ROOT, node="pve2"),
    ) == ["18:00 alice@pve migrated VM 100 (web) from pve1 to pve2 in a bulk migration."]


def test_a_recovery_names_the_lost_node_and_the_new_one(call):
    result = call(
        ran(-900, "qmstart", 400, ROOT),
        ran(-600, "qmigrate", 400, seconds=20),
        ran(-598, "qmstart", 400, ROOT, node="pve2"),
        ran(0, "qmstart", 400, ROOT, node="pve3"),
    )
    (event,) = [event for event in result.data["timeline"] if event["time"] == START]
    assert event == {
        "time": START,
        "end_time": START + 2,
        "node": "pve3",
        "user": None,
        "vm_ids": [400],
        "succeeded": True,
        "text": "18:00 HA recovered VM 400 (app) on pve3 after losing node pve2.",
    }
    assert event["text"] in result.data["done"]
    assert [line for line in result.data["attention"] if "VM 400" in line] == [
        "WARNING: HA recovered VM 400 (app) at 18:00 (1 h ago) after losing node pve2."
    ]


@pytest.mark.parametrize(("log", "actor"), [([BY_HA], "HA"), (["TASK OK"], ROOT), ([], ROOT)])
def test_ha_is_named_only_if_the_log_says_so(lines, log, actor):
    assert lines(ran(0, "qmstop", 301, ROOT, node="pve2", log=log)) == [
        f"18:00 {actor} force-stopped VM 301 (ignorer2)."
    ]


def test_a_container_that_ha_moves_is_one_event(lines):
    assert lines(
        ran(0, "hamigrate", 402, node="pve2"),
        ran(10, "vzshutdown", 402, ROOT, node="pve2"),
        ran(14, "vzmigrate", 402, ROOT, node="pve2"),
        ran(30, "vzstart", 402, ROOT, node="pve3"),
    ) == ["18:00 alice@pve migrated CT 402 (ct3) from pve2 to pve3 through HA."]


def test_an_ha_request_has_the_outcome_of_the_task_that_carried_it_out(lines):
    assert lines(
        ran(0, "hastart", 301, node="pve2"),
        ran(8, "qmstart", 301, ROOT, node="pve2", status="no space"),
        ran(60, "hastop", 400, node="pve3"),
    ) == [
        '18:00 alice@pve failed to start VM 301 (ignorer2) on pve2 through HA: "no space".',
        "18:01 alice@pve asked HA to stop VM 400 (app).",
    ]


def test_a_shutdown_during_a_backup_is_folded_only_if_the_log_confirms_it(lines):
    assert lines(add_backup_task(START, 100, 101, by="hand"), ran(30, "qmshutdown", 105, ROOT)) == [
        '18:00 root@pam backed up VM 100 (web), VM 101 (ignorer) to storage "nas".',
        "18:00 root@pam shut down VM 105 (noos).",
    ]


def test_tasks_on_nodes_and_disks_have_plain_words(lines):
    disk_copy = "create full clone of drive scsi0 (local:100/vm-100-disk-0.qcow2)"
    assert lines(
        *(ran(n, "wipedisk", f"sd{letter}") for n, letter in enumerate("bcd")),
        ran(60, "srvreload", "networking", status="bond0: no slaves"),
        ran(120, "qmmove", 100, log=[disk_copy], status=None),
        ran(180, "imgcopy", log=["target file: /var/lib/vz/template/iso/debian.iso"]),
        ran(240, "cephdestroypool", 100),
        ran(300, "{new}", "x"),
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


def test_every_task_type_has_a_place_for_its_subject():
    for name, task_type in TASK_TYPES.items():
        for phrase in filter(None, (task_type.phrase, task_type.detailed_phrase)):
            action = phrase.format("SUBJECT", item="item", volume="volume", node="pve1")
            has_subject = bool(task_type.subject) or name in BULK_TYPES
            assert ("SUBJECT" in action) == has_subject, name


def test_free_text_options_are_not_shown(call):
    pending = [{"key": "description", "pending": "hunter2"}, {"key": "net1", "delete": 1}]
    result = call(
        ran(0, "qmconfig", 100, log=["update VM 100: -cores 2 -description hunter2"]),
        set_response("/nodes/pve1/qemu/100/pending", pending),
        tool="list_machines",
        name="web",
    )
    assert "hunter2" not in result.text + str(result.data)
    assert 'reconfigured VM 100 (web) with "-cores 2 -description ..."' in result.text
    assert "Pending until the next start: description changed, net1 removed" in result.text


def test_a_deletion_and_a_cleared_failure_outlast_routine_events(call):
    routine = [ran(100 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(30)]
    done = call(
        ran(0, "qmdestroy", 555),
        ran(10, "qmstart", 100, status="no space"),
        ran(20, "qmstart", 100),
        *routine,
    ).data["done"]
    assert "18:00 alice@pve destroyed VM 555." in done
    assert '18:00 alice@pve failed to start VM 100 (web) on pve1: "no space".' in done
    assert len(done) == 16
    assert re.match(r"Not listed: \d+ routine events\. To see more, set since and until", done[-1])


def test_at_most_20_logs_are_requested(call, monkeypatch):
    changes = [
        ran(n * 200, "qmconfig", 100, f"user{n % 12}@pve", log=[f"update VM 100: -cores {n}"])
        for n in range(-30, 0)
    ]
    urls = record_requests(monkeypatch)
    result = call(*changes)
    assert 0 < len([url for url in urls if "qmconfig" in url]) <= 20
    assert "-cores" in result.text


def test_a_clone_belongs_to_the_history_of_the_new_machine(lines):
    assert lines(
        ran(0, "qmdestroy", 106),
        ran(60, "qmclone", 900, log=["creating a clone of VM 900 with ID 106"]),
        ran(120, "qmclone", 900, log=["creating a clone of VM 900 with ID 107"]),
        tool="list_machines",
        name="106",
    ) == ["18:01 alice@pve cloned VM 900 (tmpl) to VM 106 (spare)."]


def test_a_broken_pipe_is_the_normal_end_of_a_node_shutdown(lines):
    assert lines(
        ran(0, "stopall", user=ROOT, status="broken pipe"),
        ran(80, "startall", user=ROOT, uptime=20),
        booted(60),
    ) == [f"18:00 pve1 rebooted. {UNKNOWN_REBOOTER}"]


def test_a_running_bulk_shutdown_by_root_may_be_the_nodes_own(lines):
    (line,) = lines(ran(0, "stopall", user=ROOT, status=None))
    assert line == (
        "18:00 root@pam began a bulk shutdown on pve1; the task is still running, and the node "
        "itself may be shutting down."
    )


def test_a_bulk_action_does_not_claim_what_ha_has_not_done(lines):
    request = (ran(0, "migrateall", node="pve3", seconds=5), ran(1, "hamigrate", 400, node="pve3"))
    assert lines(*request) == [
        "18:00 alice@pve ran a bulk migration on pve3.",
        "18:00 alice@pve asked HA to migrate VM 400 (app) from pve3.",
    ]
    log = [BY_HA, "starting migration of VM 400 to node 'pve2' (10.0.0.2)"]
    (line,) = lines(*request, ran(10, "qmigrate", 400, ROOT, node="pve3", status=None, log=log))
    assert line == (
        "18:00 alice@pve began to migrate VM 400 (app) from pve3 to pve2 in a bulk migration; "
        "the task is still running."
    )


def test_a_bulk_migration_names_the_target_of_stopped_machines(lines):
    assert lines(
        ran(0, "migrateall", seconds=30),
        ran(1, "qmigrate", 101, log=["starting migration of VM 101 to node 'pve2' (10.0.0.2)"]),
    ) == ["18:00 alice@pve migrated VM 101 (ignorer) from pve1 to pve2 in a bulk migration."]


def test_a_task_without_a_user_has_an_unknown_actor(call):
    event = call(ran(0, "qmreset", 100, user="")).data["timeline"][-1]
    assert event["text"] == "18:00 An unknown user hard-reset VM 100 (web)."
    assert event["user"] is None


def test_one_machines_error_is_not_attributed_to_another(lines):
    assert lines(
        ran(0, "qmstart", 101, status="no volume 'vm-101-disk-0'"),
        ran(5, "qmstart", 102, status="no volume 'vm-102-disk-0'"),
    ) == [
        (
            "18:00 alice@pve failed to start VM 101 (ignorer), VM 102 (broken) on pve1; "
            "last error: \"no volume 'vm-102-disk-0'\"."
        )
    ]


def test_a_backup_is_complete_even_if_pruning_fails(lines):
    pruning = "INFO: prune older backups with retention: keep-last=3\npermission denied"
    assert lines(add_backup_task(START, 100, by="hand", _100=pruning)) == [
        (
            '18:00 root@pam backed up VM 100 (web) to storage "nas"; a step after the backup '
            'failed: "permission denied".'
        )
    ]


def test_a_stop_for_a_failed_backup_is_not_called_temporary(lines):
    (line,) = lines(add_backup_task(START, 100, _100="INFO: stopping virtual guest\nno space"))
    assert line.endswith('"no space"; it was stopped for the backup (stop mode).')


def test_a_history_has_old_manual_backups_but_no_jobs_of_other_machines(call):
    manual = add_backup_task(START - 3 * DAY, 100, 101, by="hand", user=ALICE)
    hourly = [
        add_backup_task(START - n * HOUR, 101, options="101 --storage nas") for n in range(22)
    ]
    result = call(manual, *hourly, tool="list_machines", name="web")
    backups = [event["text"] for event in result.data["timeline"] if "back" in event["text"]]
    assert backups == ['Mon 18:00 alice@pve backed up VM 100 (web) to storage "nas".']


def test_a_list_of_several_machines_has_only_the_important_events(call):
    routine = [ran(100 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(10)]
    result = call(
        ran(0, "qmrollback", 100), *routine, tool="list_machines", node="pve1", status="running"
    )
    events = [event["text"] for event in result.data["timeline"]]
    assert len(events) == 5
    assert events[0] == "18:00 alice@pve rolled back VM 100 (web) to a snapshot."
    assert "Backup job" not in result.text
    (note,) = [note for note in result.data["notes"] if note.startswith("Not listed: 6 routine")]
    assert note in result.text


def test_the_search_for_a_destroyed_machine_keeps_to_the_log_budget(call, monkeypatch):
    overrides = [ran(-n * 200, "qmconfig", 500, f"user{n}@pve") for n in range(1, 14)]
    for n in range(25):
        name = "" if n else "gone"
        overrides.append(
            add_backup_task(START - DAY - n * HOUR, 500 + n, name=name, id=str(500 + n))
        )
        overrides.append(ran(100 - n, "qmdestroy", 500 + n))
    urls = record_requests(monkeypatch)
    result = call(*overrides, tool="list_machines", name="gone")
    assert "destroyed VM 500 (gone)" in result.text
    assert len([url for url in urls if "/log" in url]) <= 20


def test_a_merged_line_does_not_pair_machines_with_the_wrong_details(lines):
    changes = [
        ran(n * 300, "qmconfig", vm_id, log=[f"update VM {vm_id}: -cores {n + 1}"])
        for n, vm_id in enumerate((103, 100))
    ]
    routine = [ran(900 + n * 50, "qmsnapshot", 100, f"user{n}@pve") for n in range(10)]
    first, *_ = lines(*changes, *routine, tool="list_machines", node="pve1", status="running")
    assert first == "18:00 to 18:05 alice@pve reconfigured VM 100 (web), VM 103 (pausable)."


def test_a_failure_inside_an_action_of_ha_names_who_asked(lines):
    assert (
        lines(
            ran(0, "hamigrate", 400, node="pve3"),
            ran(10, "qmigrate", 400, ROOT, node="pve3", seconds=9, status="migration aborted"),
            ran(12, "qmstart", 400, ROOT, node="pve2", status="no space"),
        )[-1]
        == '18:00 The start of VM 400 (app) failed during a migration by alice@pve: "no space".'
    )
