"""Test that filters match names the way users type them."""

import pytest

from src.models import Machine
from src.reports.filters import Filters, suggest_alternatives
from tests.support.cluster import Cluster
from tests.support.mcp_client import Call

NAMES = {
    100: "home-assistant",
    101: "HomeAssistant-test",
    110: "web1",
    111: "web2.example.com",
    112: "mailcow",
}
MACHINES = [
    Machine(vm_id=vm_id, name=name, node="pve1", type="qemu", status="running")
    for vm_id, name in NAMES.items()
]
MATCHES = {
    "home assistant": [100, 101],
    "homeassistant": [100, 101],
    "Home_Assistant": [100, 101],
    "homeassistant.local": [100],
    "assistant home": [],
    "web*": [110, 111],
    "*": list(NAMES),
    "web1.example.com": [110],
    "web2.example.com": [111],
    "web2": [111],
    "110": [110],
    "VM 110 (web1)": [110],
    "VM 110 (renamed) on pve1": [110],
    "11": [],
    "10.0.0.110": [],
}
SUGGESTIONS = {
    "home asistant": "Nearest names: home-assistant, HomeAssistant-test.",
    "the web server": "Nearest names: web1, web2.example.com.",
    "the mail server": "Nearest names: mailcow.",
    "accounting": "No name is like accounting: list all without it.",
}


@pytest.mark.parametrize("name", MATCHES)
def test_the_name_filter_accepts_common_spellings(name: str) -> None:
    assert [machine.vm_id for machine in MACHINES if Filters(name=name).match(machine)] == MATCHES[
        name
    ]


@pytest.mark.parametrize("name", SUGGESTIONS)
def test_an_unknown_name_suggests_the_nearest_names(name: str) -> None:
    assert suggest_alternatives(Filters(name=name), MACHINES) == [SUGGESTIONS[name]]


def test_tag_and_pool_filters_ignore_case_and_separators() -> None:
    machine = Machine(
        vm_id=100, node="pve1", type="lxc", status="running", tags=("home-lab",), pool="Lab_1/web"
    )
    for filters in (Filters(tag="Home Lab"), Filters(pool="lab 1"), Filters(pool="lab1/Web")):
        assert filters.match(machine)
    for filters in (Filters(tag="home"), Filters(pool="lab"), Filters(pool="web")):
        assert not filters.match(machine)


def test_a_machine_label_from_an_answer_works_as_a_name_filter(call: Call, demo: Cluster) -> None:
    (machine,) = call("list_machines", name="VM 106 (build)").data["machines"]
    assert machine["vm_id"] == 106


def test_power_tools_require_the_exact_node_name(call: Call, demo: Cluster) -> None:
    for node in ("PVE2", "pve2.example.com", "pve1"):
        assert call("start_machine", vm_id=106, node=node).is_error
    assert demo.posts == []
