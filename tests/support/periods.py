"""Scenarios for the recordings in the format of tests/recordings/periods."""

import json
from datetime import datetime
from typing import Any

from tests.support.mcp_client import Answer, Patch
from tests.support.outcomes import Outcome
from tests.support.overrides import Override
from tests.support.replay import RECORDINGS, Row, load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import run_scenario

PERIOD_NAMES = sorted(path.stem for path in RECORDINGS.glob("periods/*.json"))


def build_period_scenarios(name: str, folder: str = "periods") -> list[Scenario]:
    """Return a scenario for each tool call of a recording."""
    state = load_recording(f"{folder}/{name}")
    return [_build_scenario(state, position) for position in range(len(state["answers"]))]


def _build_scenario(state: Row, position: int) -> Scenario:
    responses = {
        f"/{response['path']}": response
        for response in state["api"]
        if response["answer"] <= position or response["path"] == "storage"
    }
    before = {path: _expand_rrd(response) for path, response in responses.items()}
    answer = state["answers"][position]
    now = datetime.fromisoformat(f"{answer['day']}T{answer['at']}Z").timestamp()
    tool, _, arguments = answer["call"].partition(" ")
    recorded = {"before": before, "now": int(now)}
    return Scenario(state["truth"], recorded, tool, json.loads(arguments or "{}"), 0)


def build_other_call(scenario: Scenario, tool: str, **arguments: Any) -> Scenario:
    """Return a scenario that makes another call in the same state of the cluster."""
    return scenario._replace(tool=tool, arguments=arguments)


def build_recorded_call(
    state: str, position: int = -1, *overrides: Override, tool: str = "", **arguments: Any
) -> Scenario:
    """Repeat a recorded call, or make another call at its time. Example of `state`: ceph/full."""
    recording = load_recording(state)
    scenario = _build_scenario(recording, range(len(recording["answers"]))[position])
    for override in overrides:
        override(scenario.recorded)
    return build_other_call(scenario, tool, **arguments) if tool else scenario


def replay_state(
    patch: Patch, state: str, *args: Any, expect: Outcome = Outcome.SUCCESS, **options: Any
) -> Answer:
    """Return the answer to a call. The other arguments are those of `build_recorded_call`."""
    return run_scenario(build_recorded_call(state, *args, **options), patch, expect)[0]


def choose_default_tool(arguments: Row) -> str:
    """Return the tool for a test that names none."""
    return "list_machines" if arguments else "list_infrastructure"


def replay_everyday(patch: Patch, state: str, *args: Any, **options: Any) -> Answer:
    return replay_state(patch, f"everyday/{state}", *args, **options)


def list_section(answer: Answer, title: str) -> list[str]:
    """Return the lines of the section of an answer's text whose title begins with `title`."""
    blocks = (block for block in answer.text.split("\n\n") if block.startswith(title))
    return [line.removeprefix("- ") for line in next(blocks, "").splitlines()[1:]]


def _expand_rrd(response: Row) -> Row:
    if "rrd" not in response:
        return response
    fields, rows = response["rrd"]["fields"], []
    for first_time, step, count, *values in response["rrd"]["runs"]:
        pairs = zip(fields, values, strict=False)  # a run without data has no values
        row = {key: value for key, value in pairs if value is not None}
        rows += [{"time": first_time + n * step, **row} for n in range(count)]
    return {"status": 200, "data": rows}
