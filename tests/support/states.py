"""Scenarios for the recordings in tests/recordings/states."""

import json
import re
from datetime import UTC, datetime

from tests.support.replay import RECORDINGS, Row
from tests.support.scenarios import Scenario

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
