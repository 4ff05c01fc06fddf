"""Scenarios for the recordings with RRD data: periods, failover and everyday."""

import json
from datetime import datetime
from typing import Any

from tests.support.mcp_client import Answer, Patch
from tests.support.overrides import Override
from tests.support.replay import RECORDINGS, Row, load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import run_scenario

PERIOD_NAMES = sorted(path.stem for path in RECORDINGS.glob("periods/*.json"))


def build_period_scenarios(name: str, folder: str = "periods") -> list[Scenario]:
    """Return a scenario for each tool call of a recording."""
    state = load_recording(f"{folder}/{name}")
    scenarios = []
    for position, answer in enumerate(state["answers"]):
        before = {
            f"/{response['path']}": _expand_rrd(response)
            for response in state["api"]
            if response["answer"] <= position
        }
        now = datetime.fromisoformat(f"{answer['day']}T{answer['at']}Z").timestamp()
        tool, _, arguments = answer["call"].partition(" ")
        recorded = {"before": before, "now": int(now)}
        scenarios.append(Scenario(state["truth"], recorded, tool, json.loads(arguments or "{}"), 0))
    return scenarios


def build_other_call(scenario: Scenario, tool: str, **arguments: Any) -> Scenario:
    """Return a scenario that makes another call in the same state of the cluster."""
    return scenario._replace(tool=tool, arguments=arguments)


def replay_everyday(
    patch: Patch,
    state: str,
    position: int = -1,
    *overrides: Override,
    tool: str = "",
    **arguments: Any,
) -> Answer:
    """Repeat a recorded call in one of the everyday states, or make another call at its time."""
    scenario = build_period_scenarios(state, "everyday")[position]
    for override in overrides:
        override(scenario.recorded)
    if tool:
        scenario = build_other_call(scenario, tool, **arguments)
    return run_scenario(scenario, patch)[0]


def _expand_rrd(response: Row) -> Row:
    if "rrd" not in response:
        return response
    fields, rows = response["rrd"]["fields"], []
    for first_time, step, count, *values in response["rrd"]["runs"]:
        pairs = zip(fields, values, strict=False)  # a run without data has no values
        row = {key: value for key, value in pairs if value is not None}
        rows += [{"time": first_time + n * step} | row for n in range(count)]
    return {"status": 200, "data": rows}
