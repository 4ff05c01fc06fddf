"""The tools never contradict the truth, whatever happened and whichever responses are lost.

TRUTH_SEEDS selects other seeds. Examples: TRUTH_SEEDS=1000-3000, TRUTH_SEEDS=17,40-45.
Only the seeds from the highest `first_seed` in `cluster/incidents.py` have every kind of incident.
`python -m tests.truth 17` prints the history and the answers of a seed.
"""

import os

import pytest

from tests.support.mcp_client import Patch
from tests.truth.calls import choose_calls, find_faults, format_fault, make_call
from tests.truth.cluster import incidents
from tests.truth.cluster.generator import generate_history
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api
from tests.truth.situations import SITUATIONS, find_situations

# These seeds have each of the SITUATIONS, and most of them have revealed a fault. A new entry in
# INCIDENTS leaves their histories alone. Any other change to the generator can give each seed
# another history, so choose them again after such a change.
DEFAULT_SEEDS = (
    "1,3,6,8,13,23,27,29,42,44,60,82,91,111,117,132,156,186,191,237,254,288,337,362,381,628,"
    "10001,10095,10120,10167,10202,10213,10317,10500,11107,11171,20003,20128,20246,30054,"
    "10854,11002,11515,40209,50054,50220,60064,60070,60477,60991,61552,61819,61851,"
    "63116,63178,64325,64403,64616,64943,64989,65275,66544,66906,67338,68160,69947,70365,"
    "72127,73065,73365,73413,73418,74607,74621,74931,75916,75922,76146,76784,77681,78773,90143,"
    "100046,100054,100083,100163,102297,200025,200285,161,376,12,14,234,1404,184,"
    "1000190,1000237,1133,"
    "2000022,2000104,2000138,2000394,2000421,2000685,2000749,2001112,2001282,2001365,"
    "3000011,3000104,3000014,2003001,2003432,2003411,2003058,2003151,3000290,3000483,"
    "3000948,3000972,3000854,2003176,3000604,3000555,3000617,3000661,2003190,3002389,"
    "3100058,3100113"
)


def parse_seeds(text: str) -> list[int]:
    ranges = [part.split("-") for part in text.split(",")]
    return [*range(int(ends[0]), int(ends[-1]) + 1) for ends in ranges]


def test_the_default_seeds_have_each_situation() -> None:
    histories = map(generate_history, parse_seeds(DEFAULT_SEEDS))
    assert {*find_situations(history) for history in histories} == SITUATIONS


@pytest.mark.parametrize(("first_seed", "is_called"), [(0, True), (3_000_000, False)])
def test_a_new_kind_of_incident_takes_no_random_numbers_from_the_others(
    monkeypatch: Patch, first_seed: int, is_called: bool
) -> None:
    calls = []

    def draw_twice(sim: Simulation) -> None:
        calls.append(sim.random.random())
        sim.schedule(sim.time, lambda sim: sim.random.random())

    before = generate_history(2_000_421)
    new = incidents.Incident("new", draw_twice, first_seed)
    monkeypatch.setattr(incidents, "INCIDENTS", (new, *incidents.INCIDENTS))
    after = generate_history(2_000_421)
    assert bool(calls) is is_called
    assert list(map(str, after.facts)) == list(map(str, before.facts))


@pytest.mark.parametrize("seed", parse_seeds(os.environ.get("TRUTH_SEEDS", DEFAULT_SEEDS)))
def test_the_answers_agree_with_the_true_history(
    monkeypatch: Patch, request: pytest.FixtureRequest, seed: int
) -> None:
    history = generate_history(seed)
    api = Api(history)
    faults = [
        (fault.kind.value, format_fault(seed, call, fault))
        for call in choose_calls(history, seed)
        for fault in find_faults(make_call(api, call, monkeypatch))
    ]
    request.node.user_properties += faults  # for the summary in conftest.py
    if faults:
        pytest.fail("\n".join(line for _, line in faults), pytrace=False)
