"""Regression tests for situations on a real cluster that are easy to misreport.

Each file in tests/recordings/states holds the API responses for one situation. Its `truth` field
describes what really happened.
"""

import pytest

from tests.support.mcp_client import Patch
from tests.support.replay import load_recording
from tests.support.states import STATE_NAMES, build_scenarios
from tests.support.transcripts import assert_golden


@pytest.mark.parametrize("name", STATE_NAMES)
def test_the_tools_report_what_happened_on_the_recorded_cluster(
    monkeypatch: Patch, name: str
) -> None:
    state = load_recording(f"states/{name}")
    scenarios, details = build_scenarios(state), state.get("details", ())
    assert_golden(f"states/{name}", scenarios, monkeypatch, state["about"], details)
