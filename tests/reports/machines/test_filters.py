"""Test that filters match names the way users type them."""

from dataclasses import replace

import pytest

from src.client import ProxmoxClient
from src.diagnostics.explanations.machines import QEMU_STATE_TEXTS
from src.models import Machine, ProxmoxError
from src.reports.machines.filters import Filters, parse_status, suggest_alternatives
from src.settings import Settings
from tests.support.cluster import Cluster
from tests.support.mcp_client import Call
from tests.support.outcomes import Outcome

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
VM_IDS_BY_NAME_FILTER = {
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
SUGGESTIONS_BY_UNKNOWN_NAME = {
    "home asistant": "Similar names: home-assistant, HomeAssistant-test.",
    "the web server": "Similar names: web1, web2.example.com.",
    "the mail server": "Similar names: mailcow.",
    "accounting": 'No known name is similar to "accounting". Try without the name filter.',
}


def add_workers(total: int) -> list[Machine]:
    ids = range(500, 500 + total - len(MACHINES))
    return MACHINES + [replace(MACHINES[0], vm_id=vm_id, name=f"k8s-{vm_id}") for vm_id in ids]


@pytest.mark.parametrize("name", VM_IDS_BY_NAME_FILTER)
def test_the_name_filter_accepts_common_spellings(name: str) -> None:
    assert [
        machine.vm_id for machine in MACHINES if Filters(name=name).match(machine)
    ] == VM_IDS_BY_NAME_FILTER[name]


@pytest.mark.parametrize("name", SUGGESTIONS_BY_UNKNOWN_NAME)
def test_an_unknown_name_suggests_the_nearest_of_many_names(name: str) -> None:
    notes = suggest_alternatives(Filters(name=name), add_workers(total=51))
    assert notes == [SUGGESTIONS_BY_UNKNOWN_NAME[name]]


def test_an_unknown_name_lists_the_names_of_up_to_50_machines() -> None:
    machines = add_workers(total=50)
    (note,) = suggest_alternatives(Filters(name="Pi-hole"), machines)
    assert note.startswith(
        'No known name matches "Pi-hole". Known machines: VM 100 (home-assistant), '
    )
    assert all(machine.short in note for machine in machines)


def test_tag_and_pool_filters_ignore_case_and_separators() -> None:
    machine = Machine(
        vm_id=100, node="pve1", type="lxc", status="running", tags=("home-lab",), pool="Lab_1/web"
    )
    for filters in (Filters(tag="Home Lab"), Filters(pool="lab 1"), Filters(pool="lab1/Web")):
        assert filters.match(machine)
    for filters in (Filters(tag="home"), Filters(pool="lab"), Filters(pool="web")):
        assert not filters.match(machine)


def build_tagged_container(vm_id, *tags):
    return Machine(vm_id=vm_id, name="app", node="pve1", type="lxc", status="running", tags=tags)


@pytest.mark.parametrize(
    ("filters", "vm_ids"),
    [
        (Filters(name="10.0.1.12"), [100]),
        (Filters(name="10.0.11.2"), [101]),
        (Filters(name="10.0.1.1"), []),
        (Filters(tag="10.0.1.12"), [100]),
        (Filters(tag="10.0.11.2"), [101]),
        (Filters(tag="1.12"), [102]),
        (Filters(tag="11.2"), []),
        (Filters(tag="ubuntu2204"), [102]),
    ],
    ids=str,
)
def test_an_ip_address_that_is_used_as_a_tag_is_found(filters, vm_ids):
    machines = [
        build_tagged_container(100, "web", "10.0.1.12"),
        build_tagged_container(101, "10.0.11.2"),
        build_tagged_container(102, "1.12", "ubuntu-22.04"),
    ]
    assert [machine.vm_id for machine in machines if filters.match(machine)] == vm_ids


def test_a_vm_without_a_guest_agent_is_found_by_an_ip_address_in_its_tags(call, cluster):
    cluster.pve.add_vm(100, "web", status="running", config={"tags": "10.0.1.12"})
    cluster.pve.add_vm(101, "db", status="running", config={"tags": "10.0.11.2"})
    for argument in ("name", "tag"):
        machines = call("list_machines", **{argument: "10.0.1.12"}).data["machines"]
        assert [machine["vm_id"] for machine in machines] == [100]


def test_synonyms_of_a_status_are_accepted_in_any_case():
    for word in ("Stopped", "off", "OFF", "down", "halted", "powered off", "shut down", "offline"):
        assert parse_status(word) == "stopped"
    for word in ("RUNNING", "on", "Up", "powered_on", "started", "online"):
        assert parse_status(word) == "running"
    for word in (None, "", "all"):
        assert parse_status(word) is None


def test_the_status_filter_accepts_qemu_state_names():
    for state in (*QEMU_STATE_TEXTS, "unknown", "inmigrate", "finish-migrate"):
        assert parse_status(state.upper()) == state


def test_a_status_synonym_selects_the_same_machines_as_the_status(call, sample_cluster):
    stopped = call("list_machines", status="stopped").data["machines"]
    assert stopped
    vm_ids = [machine["vm_id"] for machine in stopped]
    powered_off = call("list_machines", status="Powered Off").data["machines"]
    assert [machine["vm_id"] for machine in powered_off] == vm_ids
    off = ProxmoxClient(Settings.read()).get_all_machines(status="off").machines
    assert [machine.vm_id for machine in off] == vm_ids


def test_an_invalid_status_is_refused_before_any_request(call, sample_cluster):
    answer = call("list_machines", expect=Outcome.ERROR, status="broken")
    assert '"broken" is not a valid status. Use running, stopped, unknown or' in answer.text
    with pytest.raises(ProxmoxError, match="paused, suspended"):
        ProxmoxClient(Settings.read()).get_all_machines(status="broken")
    assert sample_cluster.sent == []


def test_a_machine_label_from_an_answer_works_as_a_name_filter(
    call: Call, sample_cluster: Cluster
) -> None:
    (machine,) = call("list_machines", name="VM 106 (build)").data["machines"]
    assert machine["vm_id"] == 106


def test_power_tools_require_the_exact_node_name(call: Call, sample_cluster: Cluster) -> None:
    for node in ("PVE2", "pve2.example.com", "pve1"):
        assert call("start_machine", expect=Outcome.ERROR, vm_id=106, node=node).is_error
    assert sample_cluster.posts == []


@pytest.mark.parametrize(("name", "vm_ids"), [("vm110", [110]), ("VM-111", [111]), ("vm112", [7])])
def test_a_type_with_an_id_finds_that_machine_unless_a_name_matches(name, vm_ids):
    machines = [*MACHINES, replace(MACHINES[0], vm_id=7, name="vm112")]
    filters = Filters(name=name).choose_between_name_and_id(machines)
    assert [machine.vm_id for machine in machines if filters.match(machine)] == vm_ids


def test_a_type_with_an_id_works_as_a_name_filter(ask):
    (machine,) = ask(tool="list_machines", name="vm100").data["machines"]
    assert machine["vm_id"] == 100
