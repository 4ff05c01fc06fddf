"""Events that need a particular history. Each answer passes the checks, and its false twin fails.

The only node, pve1, runs VM 100 (web-00) and VM 101 (db-01), which start at boot.
"""

import json
from dataclasses import replace
from random import Random

import pytest

from tests.support.mcp_client import Answer
from tests.truth.calls import find_faults, finish_and_call
from tests.truth.checks.case import Kind
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, HOUR, BackupJob, History, Node, Span
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.replay import Loss

MIDNIGHT, NOW = EARLIEST_NOW, EARLIEST_NOW + 12 * HOUR
WEEK = Span(NOW - 7 * DAY, NOW)
HIDDEN_TASKS_NOTE = (
    "Consoles, shells and Proxmox's successful daily update of the package lists are not shown."
)
WEB, DB = "VM 100 (web-00)", "VM 101 (db-01)"


@pytest.fixture
def sim():
    node = Node("pve1")
    sim = Simulation(History(9, MIDNIGHT - 9 * DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    add_vms(sim, 2)
    return sim


def add_vms(sim, count):
    for _ in range(count):
        guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True).onboot = True


@pytest.fixture
def ask(sim, monkeypatch):
    """Provide a function that checks the overview, or with `name` a list, and returns its case."""

    def ask(name=None, period=WEEK):
        case = finish_and_call(sim, monkeypatch, name, period, Loss())
        assert find_faults(case) == []
        return case

    return ask


def list_kinds_after_edit(case, true, false):
    """Replace a phrase in both forms of an answer, and return the kinds of its faults."""
    assert true in case.answer.text
    data = json.loads(json.dumps(case.answer.data).replace(true, false))
    answer = Answer(case.answer.text.replace(true, false), False, data)
    return {fault.kind for fault in find_faults(replace(case, answer=answer, claims_by_event={}))}


@pytest.mark.parametrize(
    ("more_vms", "name", "true", "false"),
    [
        (11, None, "12 machines", "11 machines"),
        (11, "-", "12 of the listed machines", "14 of the listed machines"),
        (1, "-", f"{DB}, VM 102 (mail-02)", "1 machine"),
        (1, "-", DB, WEB),
    ],
)
def test_a_failed_job_has_the_machines_that_it_backed_up(
    sim, ask, monkeypatch, more_vms, name, true, false
):
    add_vms(sim, more_vms)
    failures = iter([True])  # only the first backup fails
    monkeypatch.setattr(sim, "chance", lambda _: next(failures, False))
    sim.history.job = BackupJob(1, "snapshot", ())
    sim.schedule(MIDNIGHT + HOUR, backups.run_job)
    assert Kind.FALSE in list_kinds_after_edit(ask(name), f"backed up {true}", f"backed up {false}")


def test_a_backup_that_died_with_its_node_has_no_duration(sim, ask):
    sim.schedule(MIDNIGHT + HOUR, backups.begin_endless_backup, sim.history.guests[0], "bob@pve")
    sim.schedule(MIDNIGHT + 2 * HOUR, node_actions.lose_power, sim.history.nodes["pve1"], 4 * HOUR)
    case = ask(period=None)
    true = "Between 01:00 and 06:00 bob@pve failed"
    assert Kind.FALSE in list_kinds_after_edit(case, true, "01:00 to 06:00 bob@pve failed")
    assert Kind.FALSE in list_kinds_after_edit(case, true, true.replace("01:00", "03:00"))


def switch_off_every_night(sim):
    for day in range(-7, 0):
        node = sim.history.nodes["pve1"]
        sim.schedule(MIDNIGHT + day * DAY + 23 * HOUR, node_actions.shut_down, node, 7 * HOUR)


def stop_db_on_four_evenings(sim):
    for day in (-6, -5, -3, -2):
        db = sim.history.guests[1]
        sim.schedule(MIDNIGHT + day * DAY + 18 * HOUR, guest_actions.stop, db, "bob@pve")


@pytest.mark.parametrize(
    ("name", "machines", "reservation"),
    [
        (None, f"{WEB}, {DB} were", ", but not every machine every time"),
        ("db-01", f"{DB} was", ", but not every time"),
    ],
)
def test_a_vm_that_ran_on_three_of_seven_nights_was_not_stopped_every_time(
    sim, ask, name, machines, reservation
):
    switch_off_every_night(sim)
    stop_db_on_four_evenings(sim)
    case = ask(name)
    steps = f"once a day; {machines} stopped and started again"
    assert list_kinds_after_edit(case, f"{steps}{reservation}.", f"{steps}.") == {Kind.FALSE}


@pytest.mark.parametrize(
    "period", [WEEK, Span(MIDNIGHT - 6 * DAY + HOUR, NOW)], ids=["by day", "in the first night"]
)
def test_vms_that_ran_every_night_get_no_reservation_whenever_the_period_begins(sim, ask, period):
    switch_off_every_night(sim)
    true = f"once a day; {WEB}, {DB} were stopped and started again"
    false = f"{true}, but not every machine every time"
    assert list_kinds_after_edit(ask(period=period), f"{true}.", f"{false}.") == {Kind.FALSE}


def test_one_vm_that_is_sometimes_off_gives_another_no_reservation(sim, ask):
    switch_off_every_night(sim)
    stop_db_on_four_evenings(sim)
    assert f"{WEB} was stopped and started again." in ask("web-00").answer.text


def test_a_vm_was_not_part_of_every_bulk_shutdown(sim, ask):
    node, guests = sim.history.nodes["pve1"], sim.history.guests
    for evening in range(MIDNIGHT - 6 * DAY - HOUR, MIDNIGHT, DAY):
        sim.schedule(evening, node_actions.bulk_shutdown, node, "alice@pve")
        sim.schedule(evening + 7 * HOUR, node_actions.bulk_start, node, "alice@pve", guests)
    stop_db_on_four_evenings(sim)
    case = ask()
    assert f"started {WEB}, {DB} in 7 bulk starts on pve1." in case.answer.text
    action = f"shut down {WEB}, {DB} in 7 bulk shutdowns on pve1"
    true = f"{action}, but not every machine every time."
    assert list_kinds_after_edit(case, true, f"{action}.") == {Kind.FALSE}


def test_a_week_with_only_an_update_of_the_package_lists_does_not_deny_it(sim, ask):
    sim.schedule(MIDNIGHT, node_actions.update_package_index, sim.history.nodes["pve1"])
    assert list_kinds_after_edit(ask(), HIDDEN_TASKS_NOTE, "") == {Kind.FALSE}


@pytest.mark.parametrize("name", [None, "db-01"])
def test_a_vm_that_its_node_kills_every_night_has_seven_kills(sim, ask, name):
    sim.history.guests[1].ignores_shutdowns = True
    switch_off_every_night(sim)
    case = ask(name)
    true = "7 shutdowns, the last on Sat at 23:03"
    assert f"{DB} was killed during {true}" in case.answer.text
    assert Kind.OMISSION in list_kinds_after_edit(case, true, true.replace("7", "6"))
    for false in (
        "8 shutdowns, the last on Sat at 23:03",
        "6 shutdowns, the last on Fri at 23:03",
        "7 shutdowns, the last on Sat at 23:30",
    ):
        assert Kind.FALSE in list_kinds_after_edit(case, true, false)
    assert Kind.FALSE in list_kinds_after_edit(case, f"{DB} was kill", f"{WEB}, {DB} were kill")


@pytest.mark.parametrize("name", [None, "db-01"])
def test_an_answer_without_a_period_has_last_nights_kill(sim, ask, name):
    sim.history.guests[1].ignores_shutdowns = True
    switch_off_every_night(sim)
    true = f"{DB} was killed during its shutdown on Sat at 23:03"
    assert Kind.FALSE in list_kinds_after_edit(ask(name, None), true, true.replace(DB, WEB))


def test_runs_with_job_errors_beyond_the_limit_of_logs_are_counted(monkeypatch):
    monkeypatch.setattr(backups, "FAILURE_PROBABILITY", 1)
    node = Node("pve1")
    sim = Simulation(History(9, MIDNIGHT - 50 * DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    add_vms(sim, 2)
    sim.history.job = BackupJob(1, "snapshot", ())
    for days_ago in range(49):
        sim.schedule(MIDNIGHT + HOUR - days_ago * DAY, backups.run_job)
    case = finish_and_call(sim, monkeypatch, "web-00", None, Loss())
    assert 'ended with "job errors" 19 times; the logs were not read' in case.answer.text
    assert find_faults(case) == []
    for false in ("18 times", "20 times"):
        assert Kind.FALSE in list_kinds_after_edit(case, "19 times", false)
