"""Run scenarios and compare their transcripts with the golden files in tests/answers.

A transcript is a tool call followed by its answer. lists.txt shows the answers for a healthy
cluster in full. The other golden files show only what differs from that baseline.
"""

import json
from collections.abc import Collection
from functools import cache

import pytest

from src.app import calls
from tests.support.baseline import ACTIVITY_MARKER, BaselineDiffer
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Answer, Patch, call_tool
from tests.support.outcomes import Outcome
from tests.support.replay import Replay
from tests.support.scenarios import Scenario, healthy_scenario

BASELINE_SCENARIOS = [
    healthy_scenario("", "list_infrastructure"),
    healthy_scenario("", "list_machines"),
    healthy_scenario("", "list_machines", node="pve1", status="stopped"),
    healthy_scenario("", "list_machines", node="pve1", status="running"),
    healthy_scenario("", "list_machines", node="pve2"),
    healthy_scenario("", "list_machines", node="pve3"),
    healthy_scenario("", "list_storage"),
]
POWER_RESULT_FIELDS = ("status", "changed", "finished")  # in structured content


def run_scenario(
    scenario: Scenario, patch: Patch, expect: Outcome = Outcome.SUCCESS
) -> tuple[Answer, Replay]:
    """Run a scenario with a new client. Return the answer and the replay that served it."""
    replay = Replay(scenario.recorded, scenario.at)
    replay.start(patch)
    calls.get_or_create_client.cache_clear()
    answer = call_tool(scenario.tool, expect=expect, **scenario.arguments)
    assert not replay.unknown, (
        f"tests/support/healthy.py and the scenario lack {sorted(replay.unknown)}"
    )
    return answer, replay


def diff_from_baseline(scenario: Scenario, patch: Patch) -> list[str]:
    """Run a scenario, and return the lines that differ from the healthy cluster's answers."""
    return BaselineDiffer(get_healthy_answers(), None).diff(run_scenario(scenario, patch)[0])


def assert_no_findings(scenario: Scenario, patch: Patch) -> None:
    """Assert that a scenario's answer reports no problems and has no "Not checked" entries."""
    lines = diff_from_baseline(scenario, patch)
    assert not [line for line in lines if not line.startswith((ACTIVITY_MARKER, "+ ", "i "))]


def assert_golden(
    name: str,
    scenarios: list[Scenario],
    patch: Patch,
    about: str = "",
    details: Collection[str] = (),
) -> None:
    """Assert that the transcript of these scenarios equals tests/answers/NAME.txt.

    If `about` is given, the transcript includes only the answer lines that contain that text.
    An error is always included, so a scenario passes with one only if the file has it.
    `details` has the labels of the machine details that matter here, such as "Last backup".
    """
    differ = BaselineDiffer(get_healthy_answers(), details)
    texts = []
    for scenario in scenarios:
        answer, replay = run_scenario(scenario, patch, Outcome.SUCCESS_OR_ERROR)
        new = [line for line in differ.diff(answer) if about in line or answer.is_error]
        texts.append("\n".join([*format_transcript_header(scenario, answer, replay), *new, ""]))
    assert_golden_text(name, "\n".join(texts))


def format_transcript_header(scenario: Scenario, answer: Answer, replay: Replay) -> list[str]:
    """Return the lines that precede an answer in a golden file.

    They show the scenario's title, the tool call, the POSTs sent, the duration and the outcome.
    """
    arguments = ", ".join(f"{k}={json.dumps(v)}" for k, v in scenario.arguments.items())
    lines = [f"# {scenario.title}"] if scenario.title else []
    lines.append(f"> {scenario.tool}({arguments})")
    for path, body in replay.posts:
        lines.append(" ".join(["POST", path, *(f"{k}={v}" for k, v in body.items())]))
    data = answer.data or {}
    outcome = [f"{key} {json.dumps(data[key])}" for key in POWER_RESULT_FIELDS if key in data]
    if seconds := round(replay.clock.now):
        outcome.insert(0, f"{seconds} s")
    if scenario.arguments and "machines" in data:
        outcome.append(" ".join(["found", *(str(row["vm_id"]) for row in data["machines"])]))
    return [*lines, ", ".join(outcome)] if outcome else lines


@cache
def get_healthy_answers() -> list[Answer]:
    """Return the answers of the healthy cluster, with which other answers are compared."""
    with pytest.MonkeyPatch.context() as patch:
        return [run_scenario(scenario, patch)[0] for scenario in BASELINE_SCENARIOS]
