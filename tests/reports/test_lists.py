"""Test the full text of list_infrastructure, list_machines and list_storage.

The other golden files show only how an answer differs from this text.
"""

import pytest

from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.cluster import GIB, Cluster
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Patch
from tests.support.replay import load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import BASELINE_SCENARIOS, format_transcript_header, run_scenario

NODE_FAILURE_RECORDING = load_recording("9.2/node-dies")
DEGRADED_SCENARIOS = [
    Scenario("pve3 lost its power a minute ago", NODE_FAILURE_RECORDING, tool, {}, 70)
    for tool in ("list_infrastructure", "list_machines", "list_storage")
]


def test_the_full_text_of_each_read_only_tool_matches_the_golden_file(monkeypatch: Patch) -> None:
    texts = []
    for scenario in [*BASELINE_SCENARIOS, *DEGRADED_SCENARIOS]:
        answer, replay = run_scenario(scenario, monkeypatch)
        texts.append(
            "\n".join([*format_transcript_header(scenario, answer, replay), answer.text, ""])
        )
    assert_golden_text("lists", "\n".join(texts))


def test_the_client_can_query_a_single_node(
    configured: dict[str, str], sample_cluster: Cluster
) -> None:
    client = ProxmoxClient(Settings.parse(configured))
    assert client.get_node_resources("pve1").memory_used == 25 * GIB
    storages = {storage.storage: storage.active for storage in client.get_storage_status("pve1")}
    assert (storages["nfs1"], storages["old-nas"]) == (True, False)


@pytest.mark.parametrize(
    ("arguments", "is_status_only"),
    [({}, True), ({"details": True}, False), ({"name": "web"}, False), ({"node": "pve1"}, False)],
)
def test_a_list_says_if_it_checked_only_the_status_of_machines(ask, arguments, is_status_only):
    answer = ask(tool="list_machines", **arguments)
    note = "Only the machines' status was checked for problems. list_infrastructure has the rest"
    assert (note in answer.text) is is_status_only
    notes = [line for line in answer.data["notes"] if note in line]
    assert len(notes) == is_status_only
    assert all("details=true" in line for line in notes)
