"""The check of the usage table notices a false line."""

import re
from dataclasses import replace
from random import Random

import pytest

from tests.truth.calls import Call, make_call
from tests.truth.checks.case import Case, Kind
from tests.truth.checks.usage_table import check_usage_tables
from tests.truth.cluster import guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, HOUR, MINUTE, Burst, History, Node, Span
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api
from tests.truth.proxmox.replay import Loss

MIDNIGHT, NOW = EARLIEST_NOW, EARLIEST_NOW + 8 * HOUR + 30 * MINUTE


@pytest.fixture(scope="module", params=[8, 9])
def case(request: pytest.FixtureRequest) -> Case:
    """Look up a VM that was busy from 01:10 to 01:40, and off from 03:30 to 06:00."""
    node = Node("pve1")
    sim = Simulation(History(request.param, MIDNIGHT - 2 * DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    guest = guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True)
    guest.cores, guest.idle_cpu, guest.memory = 4, 0.1, 2 * 1024**3
    guest.bursts = [Burst(MIDNIGHT + 70 * MINUTE, MIDNIGHT + 100 * MINUTE, 0.9)]
    sim.schedule(MIDNIGHT + 210 * MINUTE, guest_actions.stop, guest, "bob@pve")
    sim.schedule(MIDNIGHT + 6 * HOUR, guest_actions.start, guest, "bob@pve")
    sim.run_until(NOW)
    arguments = {"name": guest.name, "since": str(MIDNIGHT)}
    call = Call("list_machines", Span(MIDNIGHT, NOW), guest, Loss(), arguments)
    with pytest.MonkeyPatch.context() as patch:
        return make_call(Api(sim.history), call, patch)


def list_kinds(case: Case, true: str, false: str) -> set[Kind]:
    """Replace a part of the table in both forms of the answer, and check the result."""
    (table,) = case.usage_tables
    assert true in table
    changed = table.replace(true, false, 1)
    text = case.answer.text.replace(table, changed)
    answer = case.answer._replace(text=text, data=case.answer.data | {"notes": [changed]})
    return {fault.kind for fault in check_usage_tables(replace(case, answer=answer))}


def test_the_true_table_passes(case: Case) -> None:
    assert list_kinds(case, "", "") == set()


@pytest.mark.parametrize(
    ("true", "false"),
    [
        ("of 4 cores", "of 2 cores"),
        ("50% (90%)", "40% (90%)"),
        ("50% (90%)", "50% (80%)"),
        ("10% (10%)", "10% (90%)"),
        ("2.0 GiB", "2.1 GiB"),
        ("2.0 GiB", "unknown"),
        ("205 KiB/s", "305 KiB/s"),
        (" | data for only 30 min", ""),
        ("only 30 min", "only 10 min"),
        (" | 08:00 to 08:30 only", ""),
        ("04:00 to 06:00", "04:00 to 05:00"),
    ],
)
def test_a_false_line_fails(case: Case, true: str, false: str) -> None:
    assert list_kinds(case, true, false) == {Kind.FALSE}


def test_a_line_with_load_is_not_without_data(case: Case) -> None:
    first_line = re.search("00:00 .*", case.usage_tables[0])[0]
    assert list_kinds(case, first_line, "00:00 to 01:00 | no data") == {Kind.FALSE}


def test_only_proxmox_9_has_a_wait_and_a_false_one_fails(case: Case) -> None:
    has_waits = "waits for disk" in case.usage_tables[0]
    assert has_waits is (case.history.version == 9)
    if has_waits:
        assert list_kinds(case, "iB/s | 50%", "iB/s | 40%") == {Kind.FALSE}


def test_an_unknown_line_is_unreadable(case: Case) -> None:
    assert list_kinds(case, "no data", "stopped") == {Kind.UNREADABLE}


def test_a_table_that_only_the_notes_have_is_an_omission(case: Case) -> None:
    case = replace(case, answer=case.answer._replace(text=""))
    assert {fault.kind for fault in check_usage_tables(case)} == {Kind.OMISSION}
