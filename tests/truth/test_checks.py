"""The checks notice a false statement. Otherwise, a change of wording could silence them."""

from random import Random

import pytest

from tests.support.mcp_client import Answer
from tests.support.replay import Row
from tests.truth.calls import find_faults
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import (
    DAY,
    FOREVER,
    HOUR,
    MINUTE,
    BackupJob,
    Burst,
    History,
    Node,
    Span,
)
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api

MIDNIGHT, NOW = EARLIEST_NOW, EARLIEST_NOW + 12 * HOUR
NOTHING_COUNTED = "Proxmox counted nothing sent by the node's own network cards"


@pytest.fixture(scope="module")
def api() -> Api:
    """Provide a history in which VM 100 (db-01) replaced the busy VM 100 (web-00) at 03:00.

    bob backed the new VM up at 04:00 and 05:00, and shut it down at 06:00. pve1 rebooted at 08:00.
    Its network cards sent nothing from 01:00 to 02:00 and from 09:00 to 10:00.
    """
    node = Node("pve1")
    node.silences = [Span(MIDNIGHT + hour * HOUR, MIDNIGHT + (hour + 1) * HOUR) for hour in (1, 9)]
    sim = Simulation(History(9, MIDNIGHT - 2 * DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    old = guest_actions.create(sim, "pve1", "alice@pve", "qemu", starts=True)
    old.cores, old.bursts = 8, [Burst(MIDNIGHT + HOUR, MIDNIGHT + 2 * HOUR, 0.9)]
    sim.time = MIDNIGHT + 3 * HOUR
    guest_actions.stop(sim, old, "alice@pve")
    guest_actions.destroy(sim, old, "alice@pve")
    new = guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True)
    new.onboot = False
    for hour in (4, 5):
        sim.schedule(MIDNIGHT + hour * HOUR, backups.back_up_manually, new, "bob@pve")
    sim.schedule(MIDNIGHT + 6 * HOUR, guest_actions.stop, new, "bob@pve")
    sim.schedule(MIDNIGHT + 8 * HOUR, node_actions.shut_down, node, 30)
    sim.run_until(NOW)
    return Api(sim.history)


@pytest.fixture(scope="module")
def ha_api() -> Api:
    """Provide a cluster with the VMs 100 (web-00, under HA) and 101 (db-01) on pve1.

    The job backed up both at 01:00, and failed on pve1's storage at 02:00. HA restarted VM 100
    three times at 03:00, and moved it to pve2 at 04:00. root@pam ran a bulk shutdown on pve1 at
    05:00. bob started VM 101 at 06:00. It exited at 07:00, a minute before pve1 lost power.
    """
    nodes = {name: Node(name) for name in ("pve1", "pve2")}
    sim = Simulation(History(9, MIDNIGHT - 2 * DAY, NOW, nodes), Random(1))
    sim.history.job, node = BackupJob(1, "snapshot", ()), nodes["pve1"]
    for other in nodes.values():
        node_actions.boot(sim, other)
    web, db = (guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True) for _ in range(2))
    web.ha_state, db.onboot = "started", False
    agenda = [
        (1, backups.run_job),
        (1.9, lambda _: setattr(node, "has_backup_storage", False)),
        (2, backups.run_job),
        *3 * [(3, guest_actions.exit_without_task, web)],
        (4, node_actions.begin_maintenance, node),
        (5, node_actions.bulk_shutdown, node, "root@pam"),
        (6, guest_actions.start, db, "bob@pve"),
        (7, guest_actions.exit_without_task, db),
        (7 + 1 / 60, node_actions.lose_power, node, HOUR),
    ]
    for hour, *action in agenda:
        sim.schedule(MIDNIGHT + round(hour * HOUR), *action)
    sim.run_until(NOW)
    return Api(sim.history)


@pytest.fixture(scope="module")
def cut_off_api() -> Api:
    """Provide a cluster in which pve2 lost contact at 04:00, and was reset at 08:00.

    pve2 ran a task from 05:00 to 06:00. VM 100 (web-00) ran on pve2 until the reset, and stayed
    off. VM 101 (db-01) ran on pve1 until 06:00.
    """
    nodes = {name: Node(name) for name in ("pve1", "pve2", "pve3")}
    sim = Simulation(History(9, MIDNIGHT - 2 * DAY, NOW, nodes), Random(1))
    for node in nodes.values():
        node_actions.boot(sim, node)
    guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True).onboot = False
    other = guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True)
    sim.time = MIDNIGHT + 4 * HOUR
    node_actions.lose_contact_until_reset(sim, nodes["pve2"], 4 * HOUR)
    sim.time += HOUR
    task = sim.begin_task("pve2", "aptupdate", "", "root@pam")
    sim.time += HOUR
    sim.end_task(task)
    guest_actions.stop(sim, other, "bob@pve")
    guest_actions.destroy(sim, other, "bob@pve")
    sim.run_until(NOW)
    return Api(sim.history)


def note(text: str) -> Row:
    return {"notes": [text]}


def machine(**fields: object) -> Row:
    row = {"vm_id": 100, "name": "db-01", "node": "pve1", "type": "qemu", "status": "stopped"}
    return {"summary": "", "machines": [row | fields]}


def silent_node(times: str) -> Row:
    text = times and f"the node was running, but {NOTHING_COUNTED}: {times}"
    return {"nodes": [{"node": "pve1", "status": "online", "usage": {"network_silence": text}}]}


def event(hour: int, text: str, until: int = 0, **fields: object) -> Row:
    time, end = MIDNIGHT + hour * HOUR, MIDNIGHT + (until or hour) * HOUR + 60
    row = {"time": time, "end_time": end, "user": None, "vm_ids": [100, 101], "succeeded": None}
    return {"timeline": [row | {"node": "pve1"} | fields | {"text": f"{hour:02}:00 {text}."}]}


PEAK = "pve1: CPU 91% from 01:00 to 02:00 (1 h)."
WENT_OFFLINE = "(it began a task), and later went offline without a shutdown on record"
UNCERTAIN_ID = "The task history is incomplete, so an ID may have belonged to another machine."
TRUE_AND_FALSE = {
    "user": [event(6, f"{user} shut down VM 100 (db-01)") for user in ("bob@pve", "alice@pve")],
    "name": [event(3, f"alice@pve destroyed VM 100 ({name})") for name in ("web-00", "db-01")],
    "count": [event(4, f"bob@pve backed up VM 100 (db-01){count}") for count in ("", " twice")],
    "crash": [event(8, f"pve1 {v}") for v in ("rebooted", "booted without a prior shutdown")],
    "exit": [event(6, f"VM 100 (db-01) {v}") for v in ("was shut down", "stopped without a task")],
    "HA": [note(f"HA {v} VM 100 (db-01) at 03:00.") for v in ("may have restarted", "restarted")],
    "cause": [machine(stopped_by=t) for t in ("shut down by bob@pve", "went down with the node")],
    "no start": [machine(stopped_by=text) for text in (None, "no successful start is on record")],
    "stop time": [machine(off_since=MIDNIGHT + hour * HOUR) for hour in (6, 8)],
    "silence": [
        machine(usage={"silence": silence})
        for silence in (None, {"since": MIDNIGHT + 4 * HOUR, "until": MIDNIGHT + 5 * HOUR})
    ],
    "network silence": [
        silent_node(f"today 09:00 to today {end}, today 01:00 to today 02:00")
        for end in ("10:00", "11:00")
    ],
    "earlier network silences": [
        silent_node(f"today 09:00 to today 10:00, and {count}")
        for count in ("1 earlier time", "2 earlier times")
    ],
    # No task is missing here, so a warning does not excuse the figures of the earlier VM 100.
    "unconfirmed stop time": [
        machine(off_since=MIDNIGHT + hour * HOUR, off_since_time="about then, unconfirmed")
        for hour in (6, 3)
    ],
    "uncertain ID": [
        note(f"{PEAK} Busiest: VM 100 ({name}), 7.2 cores. {UNCERTAIN_ID}")
        for name in ("web-00", "db-01")
    ],
    "last backup": [machine(last_backup=MIDNIGHT + hour * HOUR) for hour in (5, 4)],
    "no backup": [note(""), note("No backup of VM 100 (db-01) is on record.")],
    "share": [machine(usage={"running_share": share}) for share in (0.25, 0.31)],
    "whole time": [machine(usage={"running_share": share}) for share in (None, 1)],
    "no time": [machine(usage={"running_share": share}) for share in (None, 0)],
    "undated": [note(f"VM 100 (db-01) was {verb}.") for verb in ("shut down", "migrated")],
    "unnamed": [event(6, f"{u} shut down VM 100 (name unknown)") for u in ("bob@pve", "root@pam")],
    "peak": [machine(usage={"cpu_peak": cpu}) for cpu in (None, 0.9)],
    "busiest": [note(f"{PEAK} Busiest: VM 100 ({n}), 7.2 cores.") for n in ("web-00", "db-01")],
}
WEB, DB = "VM 100 (web-00)", "VM 101 (db-01)"
TRUE_AND_FALSE_UNDER_HA = {
    "actor": [event(4, f"{actor} migrated {WEB}") for actor in ("HA", "root@pam")],
    "actor in a field": [event(4, f"{WEB} was migrated", user=u) for u in (None, "root@pam")],
    "two actors": [event(4, f"{a} or root@pam migrated {WEB}") for a in ("HA", "bob@pve")],
    "root is not HA": [event(5, f"{actor} shut down {DB}") for actor in ("root@pam", "HA")],
    "source": [event(4, f"HA migrated {WEB} from {node}") for node in ("pve1", "pve2")],
    "destination": [event(4, f"HA migrated {WEB} to {node}") for node in ("pve2", "pve1")],
    "low count": [event(3, f"HA restarted {WEB} {count}") for count in ("3 times", "twice")],
    "lower bound": [event(3, f"HA restarted {WEB} at least {n} times") for n in (2, 4)],
    "count in a finding": [note(f"HA restarted {WEB} {n} times at 03:00.") for n in (3, 2)],
    "good run": [event(hour, "A backup job ended with OK on pve1") for hour in (1, 2)],
    "failed machines": [
        note(f"0 of 2 machines were backed up at 02:00; {count} failed.") for count in (2, 1)
    ],
    "bulk shutdown": [
        event(5, text) for text in ("root@pam ran a bulk shutdown on pve1", "pve1 shut down")
    ],
    "exit before a crash": [
        event(7, f"{DB} {verb}") for verb in ("stopped then or just before", "went down with pve1")
    ],
    "time of a crash": [event(hour, "pve1 went down without a shutdown") for hour in (7, 8)],
    "cause of a list": [
        note(f"{WEB} stopped at 06:00 or earlier, {DB} at {time}. Cause: no stop task was found.")
        for time in ("07:00", "05:00")
    ],
    "or earlier in a list": [
        note(f"{WEB} stopped at {time} or earlier, {DB} at 07:00. Cause: no stop task was found.")
        for time in ("07:00", "02:00")
    ],
    "offline after a task": [
        note(f"On pve1, the node still ran at 06:00 {WENT_OFFLINE}."),
        event(7, f"the metrics of pve1 ended, but the node still ran at 08:01 {WENT_OFFLINE}"),
    ],
}
ENDED = "the metrics of pve2 ended"
STILL_RAN = f"{ENDED}, but the node still ran"
WITH_NODE_OR_IN_GAP = "went down with the node, or while the node reported no metrics"


def stopped_in_gap(hour: int, times: str) -> Row:
    off_since = MIDNIGHT + hour * HOUR
    return machine(name="web-00", node="pve2", off_since=off_since, off_since_time=times)


def node_with_gap(times: str) -> Row:
    return {"nodes": [{"node": "pve2", "status": "online", "usage": {"longest_gap": times}}]}


TRUE_AND_FALSE_AFTER_LOST_CONTACT = {
    "long gap": [node_with_gap(f"{s} to today 08:00") for s in ("04:00", "the period's start")],
    "short gap": [node_with_gap(f"today 04:00 to today {end}") for end in ("08:00", "07:00")],
    "crash": [event(4, text) for text in (ENDED, "pve2 went down without a shutdown")],
    "early end": [event(hour, ENDED) for hour in (4, 3)],
    "late end": [event(hour, f"{ENDED}, as after a lost network") for hour in (4, 8)],
    "node": [event(4, f"the metrics of {node} ended") for node in ("pve2", "pve2, pve3")],
    "guest": [event(4, f"the metrics of pve2 and of its guest {vm} ended") for vm in (WEB, DB)],
    "task's start": [event(4, f"{STILL_RAN} at 0{h}:00 (it began a task)") for h in (5, 6)],
    "task's end": [event(4, f"{STILL_RAN} at 0{h}:00 (it finished a task)") for h in (6, 5)],
    "boot": [event(4, f"{ENDED}; pve2 booted at 0{h}:00 without a prior shutdown") for h in (8, 7)],
    "finding": [
        note(f"{WEB} stopped {when}: {WITH_NODE_OR_IN_GAP}.")
        for when in ("between 04:00 and 08:00", "at about 04:00")
    ],
    "range in a finding": [
        note(f"{WEB} stopped between 04:00 and 0{hour}:00: {WITH_NODE_OR_IN_GAP}.")
        for hour in (8, 7)
    ],
    "row": [stopped_in_gap(4, t) for t in ("some time between 04:00 and 08:00", "about 04:00")],
    "range in a row": [stopped_in_gap(4, f"some time between 04:00 and 0{h}:00") for h in (8, 7)],
    "unconfirmed range": [
        stopped_in_gap(4, f"some time between 04:00 and 0{hour}:00, unconfirmed") for hour in (8, 7)
    ],
    "off_since": [stopped_in_gap(hour, "some time between 04:00 and 08:00") for hour in (4, 6)],
}
OMISSION_NOTE = "Not listed: 9 more events, including 2 failed or disruptive."


def list_faults(api: Api, data: Row, text: str, vm_id: int) -> list[Fault]:
    answer = Answer(text, False, {"timeline": [], "period": None} | data)
    return find_faults(Case(api, answer, Span(MIDNIGHT, NOW), api.history.find_guest(vm_id), []))


def list_kinds(api: Api, data: Row, text: str = OMISSION_NOTE, vm_id: int = 0) -> set[Kind]:
    return {fault.kind for fault in list_faults(api, data, text, vm_id)}


@pytest.mark.parametrize("name", TRUE_AND_FALSE | TRUE_AND_FALSE_UNDER_HA)
def test_a_true_statement_passes_and_its_false_twin_fails(api: Api, ha_api: Api, name: str) -> None:
    api = api if name in TRUE_AND_FALSE else ha_api
    true, false = (TRUE_AND_FALSE | TRUE_AND_FALSE_UNDER_HA)[name]
    assert list_kinds(api, true) == set()
    assert Kind.FALSE in list_kinds(api, false)


@pytest.mark.parametrize("name", TRUE_AND_FALSE_AFTER_LOST_CONTACT)
def test_the_words_for_a_lost_contact_need_a_true_time(cut_off_api: Api, name: str) -> None:
    true, false = TRUE_AND_FALSE_AFTER_LOST_CONTACT[name]
    assert list_kinds(cut_off_api, true) == set()
    assert Kind.FALSE in list_kinds(cut_off_api, false)


def test_a_qualifier_fails_if_nothing_is_missing(ha_api: Api) -> None:
    hedged = event(3, f"HA restarted {WEB} at least 3 times")
    assert Kind.QUALIFIER in list_kinds(ha_api, hedged, text="")
    assert list_kinds(ha_api, hedged) == set()  # the answer says that it omits events


JOB_ERRORS = (
    'A backup job on pve2 ended with "job errors"; the log was not read, so it is unknown which '
    "machines failed and which were backed up"
)


@pytest.fixture
def job_errors_api(monkeypatch: pytest.MonkeyPatch) -> Api:
    """Provide a job that succeeded at 05:00, had job errors at 06:00, and failed early at 07:00."""
    sim, _ = build_cluster_at_four()
    sim.history.job = BackupJob(5, "snapshot", ())
    for hour in (5, 6, 7):
        monkeypatch.setattr(backups, "FAILURE_PROBABILITY", int(hour == 6))
        sim.schedule(MIDNIGHT + hour * HOUR, backups.run_job, hour == 7)
        sim.run_until(MIDNIGHT + hour * HOUR + 50 * MINUTE)
    sim.run_until(NOW)
    return Api(sim.history)


@pytest.mark.parametrize(
    "false",
    [
        event(5, JOB_ERRORS),
        event(7, JOB_ERRORS),
        event(6, JOB_ERRORS.replace("pve2", "pve1")),
        event(6, JOB_ERRORS.replace(";", " twice;"), until=7),
        event(6, JOB_ERRORS, succeeded=True),
    ],
    ids=["good run", "another error", "another node", "count", "marked as succeeded"],
)
def test_job_errors_need_a_task_with_that_status(job_errors_api: Api, false: Row) -> None:
    assert list_kinds(job_errors_api, event(6, JOB_ERRORS)) == set()
    assert Kind.FALSE in list_kinds(job_errors_api, false)


def test_an_unread_log_fails_if_nothing_kept_it_from_being_read(job_errors_api: Api) -> None:
    assert Kind.QUALIFIER in list_kinds(job_errors_api, event(6, JOB_ERRORS), text="")


def test_the_history_of_a_machine_has_no_crash_of_a_node_that_it_had_left(ha_api: Api) -> None:
    crash = event(7, "pve1 went down without a shutdown")
    assert list_kinds(ha_api, crash, vm_id=101) == set()
    assert list_kinds(ha_api, crash, vm_id=100) == {Kind.FALSE}


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (event(6, "bob@pve parked VM 100 (db-01)"), ""),
        (event(6, "bob@pve shut down VM 100 (db-01) and parked it"), ""),
        ({"observations": ["VM 100 (db-01) was busy all night."]}, ""),
        (machine(stopped_by="parked by bob@pve"), ""),
        ({}, "VM 100 (db-01) | pve1\n  Usage: CPU steady at 1%; ran most of the time"),
    ],
)
def test_an_unknown_claim_about_the_past_is_unreadable(api: Api, data: Row, text: str) -> None:
    assert list_kinds(api, data, f"{text}\n{OMISSION_NOTE}") == {Kind.UNREADABLE}


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ({}, ""),
        (note(PEAK), OMISSION_NOTE),
        ({}, f"No events. Not checked: disks. {OMISSION_NOTE}"),
    ],
    ids=["reboot", "busiest machine", "events"],
)
def test_a_missing_statement_is_an_omission(api: Api, data: Row, text: str) -> None:
    assert list_kinds(api, data, text) == {Kind.OMISSION}


@pytest.mark.parametrize("times", ["", "today 01:00 to today 02:00", "today 09:00 to today 10:00"])
def test_a_missing_network_silence_is_an_omission(api: Api, times: str) -> None:
    assert list_kinds(api, silent_node(times)) == {Kind.OMISSION}


def test_a_node_that_was_off_is_not_silent(ha_api: Api) -> None:
    assert Kind.FALSE in list_kinds(ha_api, silent_node("today 07:10 to today 07:50"))


def test_a_stop_without_the_start_that_ended_it_is_an_omission(ha_api: Api) -> None:
    assert list_kinds(ha_api, event(3, f"{WEB} stopped without a task")) == {Kind.OMISSION}


def build_cluster_at_four() -> tuple[Simulation, Node]:
    """Return a cluster with the VMs 100 (web-00) and 101 (db-01) on pve2, and that node."""
    nodes = {name: Node(name) for name in ("pve1", "pve2", "pve3")}
    sim = Simulation(History(8, MIDNIGHT - 2 * DAY, NOW, nodes), Random(1))
    for node in nodes.values():
        node_actions.boot(sim, node)
    for _ in range(2):
        guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True)
    sim.time = MIDNIGHT + 4 * HOUR
    return sim, nodes["pve2"]


def misses_stop_with_node(sim: Simulation, events: list[Row], vm_id: int = 0) -> bool:
    """Whether the checks demand that a timeline says that VM 100 went down with its node."""
    sim.run_until(NOW)
    timeline = [*data["timeline"] for data in events]
    faults = list_faults(Api(sim.history), {"timeline": timeline}, "", vm_id)
    return any(f"DOWN_WITH_NODE {WEB}" in f.reason for f in faults if f.kind is Kind.OMISSION)


@pytest.mark.parametrize(
    ("is_shutting_down", "hour", "text", "is_missing"),
    [
        (True, 4, f"HA recovered {WEB} on pve1 after pve2 went offline", False),
        (True, 4, f"HA recovered {DB} on pve1 after pve2 went offline", True),
        (True, 6, f"HA recovered {WEB} on pve1 after pve2 went offline", True),
        (False, 4, f"HA recovered {WEB} on pve1 after pve2 went offline", True),
    ],
    ids=["recovery", "another machine", "another time", "no shutdown"],
)
def test_a_recovery_stands_in_only_for_a_crash_during_a_shutdown(
    is_shutting_down: bool, hour: int, text: str, is_missing: bool
) -> None:
    sim, node = build_cluster_at_four()
    web, db = sim.history.guests
    web.ha_state = db.ha_state = "started"
    sim.history.nodes["pve3"].in_maintenance = True  # HA chooses pve1
    sim.time -= 3 * MINUTE  # and does so at 04:00
    if is_shutting_down:
        node_actions.lose_power_during_shutdown(sim, node, HOUR, slow_guest=db)
    else:
        node_actions.lose_power(sim, node, HOUR)
    assert misses_stop_with_node(sim, [event(hour, text)], vm_id=100) is is_missing


@pytest.mark.parametrize(
    ("minutes_measured", "guest", "is_missing"), [(10, WEB, False), (60, WEB, True), (10, DB, True)]
)
def test_the_end_of_its_metrics_stands_in_for_a_crash_unless_a_machine_had_later_rows(
    minutes_measured: int, guest: str, is_missing: bool
) -> None:
    sim, node = build_cluster_at_four()
    node_actions.lose_contact(sim, node, 4 * HOUR - minutes_measured * MINUTE)
    sim.schedule(MIDNIGHT + 8 * HOUR, node_actions.lose_power, node, HOUR)
    events = [
        event(4, f"the metrics of pve2 and of its guest {guest} ended", node="pve2"),
        event(8, f"{DB} stopped when node pve2 went down, or just before", node="pve2"),
    ]
    assert misses_stop_with_node(sim, events) is is_missing


@pytest.mark.parametrize(("hour_of_task", "is_false"), [(6, False), (8, True)])
def test_a_node_goes_offline_later_only_if_it_loses_contact_after_its_task(
    hour_of_task: int, is_false: bool
) -> None:
    sim, node = build_cluster_at_four()
    node_actions.lose_contact(sim, node, HOUR)
    sim.schedule(MIDNIGHT + 7 * HOUR, node_actions.lose_contact, node, FOREVER)
    sim.schedule(MIDNIGHT + hour_of_task * HOUR, node_actions.update_package_index, node)
    sim.run_until(NOW)
    statement = event(4, f"{STILL_RAN} at 0{hour_of_task}:00 {WENT_OFFLINE}", node="pve2")
    assert (Kind.FALSE in list_kinds(Api(sim.history), statement)) is is_false
