"""Test what the model reads, in full. Other answers show what differs from a healthy cluster."""

from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.cluster import GIB, Cluster
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Patch
from tests.support.replay import recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import HEALTHY, describe, play

DYING = recording("9.2/node-dies")
TROUBLED = [
    Scenario("pve3 lost its power a minute ago", DYING, tool, {}, 70)
    for tool in ("list_infrastructure", "list_machines", "list_storage")
]


def test_a_healthy_and_a_troubled_cluster_are_reviewed_in_full(monkeypatch: Patch) -> None:
    texts = []
    for scenario in [*HEALTHY, *TROUBLED]:
        answer, replay = play(scenario, monkeypatch)
        texts.append("\n".join([*describe(scenario, answer, replay), answer.text, ""]))
    assert_golden_text("lists", "\n".join(texts))


def test_a_program_can_ask_a_single_node(configured: dict[str, str], demo: Cluster) -> None:
    client = ProxmoxClient(Settings.parse(configured))
    assert client.get_node_resources("pve1").memory_used == 25 * GIB
    storages = {storage.storage: storage.active for storage in client.get_storage_status("pve1")}
    assert (storages["nfs1"], storages["old-nas"]) == (True, False)
