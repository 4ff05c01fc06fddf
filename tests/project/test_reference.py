"""Test that the examples in the reference are what the server says."""

import json
import re

import pytest

from tests.support.mcp_client import call_tool
from tests.support.periods import replay_state
from tests.support.process import ROOT
from tests.support.replay import Replay, load_recording

REFERENCE = (ROOT / "src/REFERENCE.md").read_text(encoding="utf-8")


def read_example(tool):
    """Return the arguments and the answer of a tool's example."""
    ((arguments, answer),) = re.findall(rf"(?s)```text\n> {tool} (.*?)\n(.*?)\n```", REFERENCE)
    return json.loads(arguments), answer


@pytest.mark.parametrize(
    ("tool", "titles"),
    [
        ("list_infrastructure", ["Problems", "Not checked"]),
        ("list_machines", ["Machines", "Problems", "History"]),
    ],
)
def test_the_example_of_a_list_is_the_answer_of_a_recorded_host(monkeypatch, tool, titles):
    arguments, example = read_example(tool)
    answer = replay_state(monkeypatch, "vm-backups/during-stopped", 0, tool=tool, **arguments)
    header, *sections = answer.text.split("\n\n")
    sections_by_title = {section.partition("\n")[0]: section for section in sections}
    assert example == "\n\n".join([header, *(sections_by_title[title] for title in titles)])
    assert len(example.splitlines()) <= 16


def test_the_example_of_a_power_action_is_a_recorded_start(monkeypatch):
    arguments, example = read_example("start_machine")
    (content,) = re.findall(r"(?s)```json\n(.*?)```", REFERENCE)
    Replay(load_recording("vm-start")).start(monkeypatch)
    answer = call_tool("start_machine", **arguments)
    assert (example, json.loads(content)) == (answer.text, answer.data)


def test_the_reference_links_to_no_source_file_but_the_models():
    assert re.findall(r"\]\(([^)]*\.py)\)", REFERENCE) == ["models.py"]
