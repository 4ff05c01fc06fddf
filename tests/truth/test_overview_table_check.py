"""The checks of the overview's figures over time notice a false one."""

from dataclasses import replace
from random import Random

import pytest

from tests.truth.calls import finish_and_call
from tests.truth.checks import overview_table
from tests.truth.checks.case import Case, Kind
from tests.truth.cluster import guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, HOUR, MINUTE, History, Node, Span
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.replay import Loss

START, NOW = EARLIEST_NOW, EARLIEST_NOW + 5 * DAY + 12 * HOUR
CHECKS = (
    overview_table.check_storage_sentence,
    overview_table.check_backup_sentence,
    overview_table.check_overview_table,
)


def back_up(sim: Simulation, minutes: int) -> None:
    task = sim.begin_task("pve1", "vzdump", "", "root@pam")
    sim.schedule(sim.time + minutes * MINUTE, lambda sim: sim.end_task(task, "OK"))


@pytest.fixture(scope="module", params=[8, 9])
def case(request: pytest.FixtureRequest) -> Case:
    """Ask about days with backups of 10 and 40 minutes, after which two guests were stopped."""
    node = Node("pve1")
    sim = Simulation(History(request.param, START - DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    for _ in range(2):
        guest = guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True)
        sim.schedule(START + 3 * DAY, guest_actions.stop, guest, "bob@pve")
    sim.schedule(START + DAY + 10 * HOUR, back_up, 10)
    sim.schedule(START + 2 * DAY + 10 * HOUR, back_up, 40)
    with pytest.MonkeyPatch.context() as patch:
        return finish_and_call(sim, patch, None, Span(START, NOW), Loss())


def list_kinds(case: Case, true: str, false: str) -> set[Kind]:
    """Replace a text in both forms of the answer, and check the result."""
    assert true in "".join(case.figures_over_time)
    notes = [note.replace(true, false, 1) for note in case.get_list("notes")]
    answer = case.answer._replace(text="\n".join(notes), data=case.answer.data | {"notes": notes})
    return {fault.kind for check in CHECKS for fault in check(replace(case, answer=answer))}


def test_the_true_figures_pass(case: Case) -> None:
    assert list_kinds(case, "", "") == set()
    assert list_kinds(case, "| 10 min", "| 10 min (began 10:00)") == set()


@pytest.mark.parametrize(
    ("true", "false"),
    [
        ("pve1 13% (peak", "pve1 14% (peak"),
        ("pve1 13% (peak", "pve1 1% (peak"),
        ("recorded Mon ", "recorded Tue "),
        ("recorded Mon ", "recorded Sun "),
        ("peak first recorded Mon ", "at the period's start, "),
        ("pve1 40 min (began Tue", "pve1 10 min (began Mon"),
        ("began Tue 10:00", "began Tue 11:00"),
        ("began Tue 10:00", "began Tue 10:00, with errors"),
        ("began Tue 10:00", "began Tue 10:00, may have ended earlier"),
        ("| 10 min", "| 10 min (may have ended earlier)"),
        ("| 13% | 10 min", "| 1% | 10 min"),
        ("| 13% | 10 min", "| no data | 10 min"),
        ("| 1% |", "| 13% |"),
        ("| 10 min", "| 12 min"),
        ("| 10 min", "| 10 min (began 10:01)"),
        ("| 10 min", "| none on record"),
        ("| 10 min", "| no data"),
        ("| none on record", "| 10 min"),
        ("| 4%", "| 2%"),
        ("| 4%", "| no data"),
        (" | 00:00 to 12:00 only", ""),
    ],
)
def test_a_false_figure_fails(case: Case, true: str, false: str) -> None:
    assert list_kinds(case, true, false) == {Kind.FALSE}


def test_a_node_whose_backups_are_left_out_is_an_omission(case: Case) -> None:
    assert list_kinds(case, "Longest backup task", "") == {Kind.OMISSION}


def test_a_last_line_of_a_few_seconds_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node("pve1")
    sim = Simulation(History(9, START - DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    for hours_ago, minutes in ((5, 10), (3, 40)):
        sim.schedule(NOW - hours_ago * HOUR, back_up, minutes)
    sim.schedule(NOW - HOUR + 5, back_up, 10)
    case = finish_and_call(sim, monkeypatch, None, Span(NOW - 6 * HOUR, NOW - HOUR + 17), Loss())
    assert "11:00 to 11:00 only" in case.answer.text
    assert list_kinds(case, "", "") == set()
