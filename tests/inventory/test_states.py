"""Regression tests for situations on a real cluster that are easy to misreport.

Each file in tests/recordings/states holds the API responses for one situation. Its `truth` field
describes what really happened.
"""

import json
import re
from datetime import UTC, datetime

import pytest

from tests.support.mcp_client import Patch
from tests.support.replay import RECORDINGS, Row, load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import assert_golden

STATE_NAMES = sorted(path.stem for path in RECORDINGS.glob("states/*.json"))


def build_scenarios(state: Row) -> list[Scenario]:
    """Return a scenario for each tool call in one file from tests/recordings/states."""
    before = {f"/{response['path']}": response for response in state["api"]}
    newest = max(map(int, re.findall(r'"(?:start|end)time": (\d+)', json.dumps(before))))
    day = datetime.fromtimestamp(newest, UTC).date()
    scenarios = []
    for answer in state["answers"]:
        now = datetime.fromisoformat(f"{answer.get('day', day)}T{answer['at']}Z").timestamp()
        tool, _, arguments = answer["call"].partition(" ")
        recorded = {"before": before, "now": int(now)}
        scenarios.append(Scenario(state["truth"], recorded, tool, json.loads(arguments or "{}"), 0))
    return scenarios


@pytest.mark.parametrize("name", STATE_NAMES)
def test_the_tools_report_what_happened_on_the_recorded_cluster(
    monkeypatch: Patch, name: str
) -> None:
    state = load_recording(f"states/{name}")
    assert_golden(f"states/{name}", build_scenarios(state), monkeypatch, state["about"])
