"""Test that a machine's details have the overview's problems that concern it, and no others."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import (
    NODES,
    apply_to_all_nodes,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import (
    build_other_call,
    build_recorded_call,
    replay_everyday,
)
from tests.support.replay import RECORDINGS, Replay, load_recording
from tests.support.scenarios import healthy_scenario
from tests.support.states import STATE_NAMES, build_scenarios
from tests.support.transcripts import run_scenario

STATES = [f"states/{name}" for name in STATE_NAMES]
STATES += sorted(
    f"{folder}/{path.stem}"
    for folder in ("everyday", "failover", "ceph", "backup-server")
    for path in RECORDINGS.glob(f"{folder}/*.json")
    if path.stem != "power-no-mon-quorum"  # it has no lists
)
PROBLEM = re.compile("CRITICAL: |WARNING: |NOTICE: ")
MACHINE = re.compile(r"\b(?:VM|CT) (\d+) \(")
# A problem that several machines share is worded for those that are listed. These parts are not.
KIND = re.compile(
    r"stopped|HA (?:\w+ )?re\w+|HA state \w+|HA wants|failed|missed|locked|paused|in state \S+|"
    r"full|not in any|exclude|failing|inactive|offline|not re\w+|booted|memory|load|QUORUM|"
    r"HA may move|again and again|disabled|SMART|bulk shutdown|backed up|cannot run|rejected"
)
NODE_STATE = re.compile(r"Node (\w+) is (?:offline|using|not re|online in)")
STORAGE = re.compile(r'\w+: Storage "([^"]+)"(?: \(\w+\) is inactive on ([^.]+)| on (\w+))?')
# The overview does not read guest agents or snapshots, and has only the last day's failures.
ONLY_IN_DETAILS = re.compile(r"root disk of VM|snapshots:|days ago|failed to start on")


def list_problems(lines):
    return [line for line in lines if PROBLEM.match(line)]


def summarize(problem):
    """Return a problem's severity and kind."""
    kind = KIND.search(re.sub(r'"[^"]*"', "", problem))
    return problem.partition(":")[0], kind[0] if kind else problem


def concerns(problem, machine):
    """Whether a problem is about a machine, the state of its node, or one of its storages."""
    if storage := STORAGE.match(problem):
        nodes = storage[2] or storage[3] or machine.node
        names = re.findall(r'torage "([^"]+)"', problem)  # it may share its file system
        return machine.node in nodes and not set(names).isdisjoint(machine.storages)
    if node := NODE_STATE.search(problem):
        return node[1] == machine.node
    return "load is high" not in problem and str(machine.vm_id) in MACHINE.findall(problem)


def may_concern(problem, machine):
    """Whether a problem concerns a machine, or names no other machine, node or storage."""
    if STORAGE.match(problem):
        return concerns(problem, machine)
    if MACHINE.search(problem):
        is_cut = re.search(r"and \d+ more", problem)
        return is_cut or concerns(problem, machine) or machine.node in problem.partition(". ")[0]
    return not re.search("Service|Updates|Kernel|TLS|SDN|token", problem)


@pytest.mark.parametrize("state", STATES)
def test_each_machine_has_the_problems_of_the_overview_that_concern_it(monkeypatch, state):
    if state.startswith("states/"):
        scenario = build_scenarios(load_recording(state))[-1]
    else:
        scenario = build_recorded_call(state)
    Replay(scenario.recorded, 0).start(monkeypatch)
    client = new_client()
    overview = list_problems(client.get_overview().attention)
    for listed in client.get_all_machines().machines:
        result = new_client().get_all_machines(name=f"VM {listed.vm_id}")
        (machine,) = result.machines
        problems = list_problems(result.notes)
        required = {summarize(problem) for problem in overview if concerns(problem, machine)}
        assert required <= set(map(summarize, problems)), machine.label
        allowed = {summarize(problem) for problem in overview if may_concern(problem, machine)}
        others = [p for p in problems if not ONLY_IN_DETAILS.search(p)]
        assert [p for p in others if summarize(p) not in allowed] == [], machine.label


FAILING_DISK = {"devpath": "/dev/sda", "health": "FAILED!", "serial": "S1", "used": "LVM"}
VOLUME_GROUP = {"children": [{"name": "pve", "children": [{"name": "/dev/sda3", "leaf": 1}]}]}
STORAGE_CONFIGS = [
    {"storage": "thin", "vgname": "pve"},
    {"storage": "other", "vgname": "data"},
    {"storage": "local", "path": "/var/lib/vz"},
    {"storage": "files", "path": "/tank/files"},
    {"storage": "fast", "pool": "tank/vms"},
]
FAILING_DISKS = (
    apply_to_all_nodes("disks/list", set_response("/nodes/pve1/disks/list", [FAILING_DISK])),
    apply_to_all_nodes("disks/lvm", set_response("/nodes/pve1/disks/lvm", VOLUME_GROUP)),
    set_response("/storage", STORAGE_CONFIGS),
)


def ask_about_web(patch, *overrides):
    """Return the notes about VM 100 on pve1, the nodes whose disks were listed, and the seconds."""
    cluster = ChangingCluster(healthy_scenario("", "", *overrides).recorded)
    cluster.start(patch)
    notes = new_client().get_all_machines(name="100").notes
    woken = [node for node in NODES if cluster.requests_to(f"/nodes/{node}/disks/list")]
    return " ".join(notes), woken, cluster.clock.now


@pytest.mark.parametrize(("storage", "is_affected"), [("thin", True), ("other", False)])
def test_a_machine_has_the_failing_disk_under_its_storage_and_wakes_no_other_node(
    monkeypatch, storage, is_affected
):
    notes, woken, _ = ask_about_web(monkeypatch, *FAILING_DISKS, set_vm_disks("qemu/100", storage))
    assert ('Disk /dev/sda on pve1 has SMART status "FAILED!"' in notes) is is_affected
    assert "pve2" not in notes
    assert woken == ["pve1"]


MAY_CONCERN = 'This may concern storage "local", whose underlying disks are unknown.'
DEGRADED = 'ZFS pool "tank" on pve1 is DEGRADED.'
DEGRADED_POOL = (
    set_row("/nodes/pve1/disks/zfs", "name", "tank", health="DEGRADED"),
    set_response("/storage", STORAGE_CONFIGS),
    *(
        set_resource(
            f"storage/pve1/{name}", type="storage", storage=name, node="pve1", status="available"
        )
        for name in ("fast", "files")
    ),
)


@pytest.mark.parametrize("overrides", [FAILING_DISKS, DEGRADED_POOL], ids=["disk", "pool"])
def test_a_problem_of_the_node_may_concern_a_directory_that_cannot_be_traced(
    monkeypatch, overrides
):
    assert MAY_CONCERN in ask_about_web(monkeypatch, *overrides)[0]


def test_a_directory_on_a_zfs_pool_has_the_problems_of_only_that_pool(monkeypatch):
    disks = set_vm_disks("qemu/100", "files")
    notes = ask_about_web(monkeypatch, *FAILING_DISKS, *DEGRADED_POOL, disks)[0]
    assert DEGRADED in notes
    assert "/dev/sda" not in notes
    assert "may concern" not in notes


@pytest.mark.parametrize(
    ("path", "gap"),
    [
        ("/storage", "storage configuration"),
        ("/nodes/pve1/qemu/100/config?current=1", "machine configurations on pve1"),
    ],
)
def test_a_failed_request_does_not_hide_the_degraded_pool_of_a_machine(monkeypatch, path, gap):
    disks = set_vm_disks("qemu/100", "fast")
    notes = ask_about_web(monkeypatch, *DEGRADED_POOL, disks, delay_response(path, 60))[0]
    assert DEGRADED in notes
    assert f"{gap}: no response in time" in notes


def test_a_machine_has_the_full_root_disk_of_its_node(monkeypatch):
    full = [set_row("/nodes", "node", node, disk=1000, maxdisk=1000) for node in NODES]
    notes = ask_about_web(monkeypatch, *full, set_vm_disks("qemu/100", "thin"))[0]
    assert "CRITICAL: The root disk on pve1 is 100% full." in notes
    assert "pve2" not in notes


def test_a_storage_of_the_same_name_on_another_node_does_not_concern_a_machine(ask):
    """Both nodes have a storage "thin" on a failing disk. Only the VM on pve1 uses its own."""
    answer = ask(
        *FAILING_DISKS,
        *(set_resource(f"qemu/{vm_id}", pool="pair") for vm_id in (100, 300)),
        set_vm_disks("qemu/100", "thin"),
        set_vm_disks("qemu/300", "other", node="pve2"),
        tool="list_machines",
        pool="pair",
    )
    assert [machine["node"] for machine in answer.data["machines"]] == ["pve1", "pve2"]
    assert "Disk /dev/sda on pve1" in answer.text
    assert "Disk /dev/sda on pve2" not in answer.text


@pytest.mark.parametrize(
    ("arguments", "wakes_disks"),
    [({}, False), ({"since": "1h"}, False), ({"details": True}, True), ({"name": "dns"}, True)],
)
def test_only_a_filter_or_details_let_a_short_list_wake_disks(monkeypatch, arguments, wakes_disks):
    cluster = ChangingCluster(build_recorded_call("ceph/healthy").recorded)
    cluster.start(monkeypatch)
    assert 0 < len(new_client().get_all_machines(**arguments).machines) <= 10
    assert bool(cluster.requests_to("/nodes/pve1/disks/list")) is wakes_disks


def test_a_machine_on_shared_storage_wakes_no_disks(monkeypatch):
    shared = set_resource("storage/pve1/nas", shared=1)
    assert ask_about_web(monkeypatch, shared, set_vm_disks("qemu/100", "nas"))[1] == []


def test_a_question_about_a_machine_does_not_wait_for_sleeping_disks(monkeypatch):
    notes, _, seconds = ask_about_web(monkeypatch, delay_response("/nodes/pve1/disks/list", 2))
    assert "Not checked: disk health on pve1: still being read, try again in a minute." in notes
    assert "10 minutes" not in notes
    assert seconds < 1.5


def test_the_list_for_a_node_has_the_unexpected_stops_of_its_machines(monkeypatch):
    scenario = build_scenarios(load_recording("states/container-halted-after-stop-backup"))[-1]
    answer, _ = run_scenario(build_other_call(scenario, "list_machines", node="pve2"), monkeypatch)
    assert "WARNING: CT 201 (proxy2) on pve2 stopped at about 19:49" in answer.text


def test_a_full_file_system_is_a_problem_wherever_the_guest_agent_was_read(monkeypatch):
    text = replay_everyday(
        monkeypatch, "guest-disks-full-and-agent-hangs", tool="list_machines"
    ).text
    assert "WARNING: The root disk of VM 100 (dc01) on pve1 is 98% full." in text
    assert "WARNING: The root disk of CT 203 (devbox) on pve3 is 93% full." in text
