"""Test the sentences on guests that ballooning or their own limits hold back."""

import pytest

from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_response,
    set_row,
    set_storage,
)
from tests.support.replay import record_requests
from tests.support.running_vms import VM_LIST, run_only_vms
from tests.support.scenarios import NOW

MIB, GIB = 1 << 20, 1 << 30
NODE_STATUS = "/nodes/pve1/status"
CUT = (
    "VM 100 (vm100) from 32.0 GiB to 10.9 GiB (324.9 MiB free inside it; ballooning minimum "
    "8.0 GiB)"
)
RETURN = (
    "Proxmox returns memory slowly, and only while pve1's memory usage is below its ballooning "
    "target (80% unless changed)."
)
CPU_LIMIT = "VM 100 (web) is at or near its CPU limit (cpulimit=1)."
MEMORY_LIMIT = "CT 200 (ct) uses 99% of its memory limit (2.0 of 2.0 GiB)."
# Measured in Linux 6.12 with 768 MiB, cut to 352: free and swapped-in MiB, and whether it is named.
LINUX_STATES = {
    "idle": (266.9, 0, False),
    "the file cache fills the rest": (62.7, 0, False),
    "the same with a small reserve": (15.0, 0, False),
    "a program that fits": (57.9, 0, False),
    "a program that swaps": (51.1, 460, True),
    "swapping with a small reserve": (6.8, 411, True),
    "thrashing without swap": (59.2, 0, False),
    "the program has ended": (250.2, 575, False),
    "recovered, with a full cache": (57.7, 791, True),
}


def set_balloon(vm_id=100, swapped_in=40_000, **changes):
    """Cut a VM of 32 GiB that fills the rest. Sizes are in MiB, and None removes a field."""
    sizes = {"maxmem": 32_768, "balloon": 11_162, "balloon_min": 8192, "freemem": 324.9} | changes
    shares = sizes.pop("shares", 1000)
    fields = {key: int(size * MIB) for key, size in sizes.items() if size is not None}
    report = {"total_mem": fields["maxmem"], "last_update": NOW}
    if swapped_in is not None:
        report["mem_swapped_in"] = swapped_in * MIB

    def override(recorded):
        status = recorded["before"][f"{VM_LIST}/{vm_id}/status/current"]["data"]
        status |= fields | {"shares": shares, "ballooninfo": report}
        set_machine(f"qemu/{vm_id}", maxmem=fields["maxmem"])(recorded)

    return override


def fill_node(recorded):
    ensure_response(recorded, NODE_STATUS)["data"]["memory"] = {
        "used": 81 * GIB,
        "total": 100 * GIB,
    }


def limit_cpu(vm_id=100, cpu=0.49, limit=1, **waits):
    config = {"scsi0": "local:disk,size=8G", "cpulimit": str(limit)}
    return (
        set_machine(f"qemu/{vm_id}", cpu=cpu, cpus=2, maxcpu=2, **waits),
        set_response(f"{VM_LIST}/{vm_id}/config?current=1", config),
    )


def fill_memory(machine="lxc/200", ratio=0.99, **waits):
    return set_machine(machine, mem=int(ratio * 2 * GIB), maxmem=2 * GIB, **waits)


@pytest.fixture
def ask_both(ask):
    """Provide a function that returns the overview's observations, and an extended list's notes."""

    def ask_both(*overrides):
        overview = ask(*overrides)
        assert "checks inside guests" not in overview.text  # they have not failed
        notes = ask(*overrides, tool="list_machines", details=True).data["notes"]
        return "\n".join(overview.data["observations"]), "\n".join(notes)

    return ask_both


def test_a_cut_vm_is_an_observation_and_is_under_load(ask):
    state = run_only_vms(2), set_balloon(), fill_node
    line = f"Ballooning has cut {CUT}. {RETURN} pve1 now uses 81%."
    overview = ask(*state)
    assert line in overview.data["observations"]
    assert overview.data["attention"] == []
    lookup = ask(*state, tool="list_machines", name="100").text
    assert f"Load\n- {line}\n" in lookup
    assert "VM 100 (vm100) was ballooned down from 32.0 GiB of memory." in lookup


def test_the_cut_vms_of_a_node_share_a_line(ask_both):
    for text in ask_both(run_only_vms(3), set_balloon(), set_balloon(102)):
        assert f"Ballooning has cut {CUT}, {CUT.replace('100', '102')}. {RETURN}" in text


def test_the_nodes_usage_says_that_it_includes_the_zfs_cache(ask_both):
    zfs = set_storage("local", "pve1", type="zfspool")
    for text in ask_both(run_only_vms(1), set_balloon(), fill_node, zfs):
        assert "pve1 now uses 81%, including its ZFS cache." in text


def test_an_unknown_usage_of_the_node_is_omitted(ask_both):
    hidden = set_response(NODE_STATUS, None, 403), set_row("/nodes", "node", "pve1", mem=None)
    for text in ask_both(run_only_vms(1), set_balloon(), *hidden):
        assert f"Ballooning has cut {CUT}. {RETURN}" in text.splitlines()


@pytest.mark.parametrize("state", LINUX_STATES)
def test_a_linux_vm_is_named_only_if_it_is_full_and_has_swapped(ask_both, state):
    free, swapped_in, is_named = LINUX_STATES[state]
    balloon = set_balloon(100, swapped_in, maxmem=768, balloon=352, balloon_min=352, freemem=free)
    for text in ask_both(run_only_vms(1), balloon):
        assert ("Ballooning has cut" in text) is is_named


@pytest.mark.parametrize(
    ("changes", "is_named"),
    [
        ({"freemem": 1116}, True),
        ({"freemem": 1117}, False),
        ({"freemem": 0}, True),
        ({"freemem": None}, False),
        ({"balloon": 16_384}, True),
        ({"balloon": 16_385}, False),
        ({"balloon": 32_768}, False),
        ({"balloon": None}, False),
        ({"swapped_in": 11_162}, True),
        ({"swapped_in": 11_161}, False),
        ({"swapped_in": None}, False),
        ({"shares": 0}, False),
        ({"balloon_min": None}, False),
    ],
    ids=str,
)
def test_each_condition_of_a_cut_is_needed(ask_both, changes, is_named):
    for text in ask_both(run_only_vms(1), set_balloon(**changes)):
        assert ("Ballooning has cut" in text) is is_named


@pytest.mark.parametrize(
    ("state", "sentence"),
    [
        (limit_cpu(pressurecpusome=60), CPU_LIMIT),
        (limit_cpu(pressurecpusome=30, pressureiosome=60), CPU_LIMIT),
        ([fill_memory(pressurememorysome=60)], MEMORY_LIMIT),
    ],
    ids=["CPU", "CPU behind a longer wait", "memory"],
)
def test_a_reached_limit_is_named_once(ask_both, state, sentence):
    for text in ask_both(*state):
        assert text.count(sentence) == 1
        assert "configured CPU limit" not in text


def test_a_container_without_cores_has_its_usage_as_a_share_of_its_limit(ask_both):
    usage = set_machine("lxc/200", cpu=0.95, cpus=0.5, maxcpu=0.5, pressurecpusome=60)
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"cpulimit": "0.5"})
    for text in ask_both(usage, config):
        assert "CT 200 (ct) is at or near its CPU limit (cpulimit=0.5)." in text


@pytest.mark.parametrize(
    "state",
    [
        limit_cpu(pressurecpusome=24),
        limit_cpu(cpu=0.44, pressurecpusome=60),
        limit_cpu(cpu=1, limit=0, pressurecpusome=60),
        [fill_memory(pressurecpusome=60)],
        [fill_memory(ratio=0.5, pressurememorysome=60)],
        [fill_memory("qemu/100", pressurememorysome=60)],
    ],
    ids=["no CPU wait", "below CPU", "unlimited", "no memory wait", "below memory", "VM's memory"],
)
def test_a_limit_needs_both_the_wait_and_the_usage(ask_both, state):
    for text in ask_both(*state):
        assert "its CPU limit" not in text
        assert "its memory limit" not in text


def test_an_extended_list_has_the_limits_of_more_than_its_three_slowest_machines(ask_both):
    limits = [*limit_cpu(vm_id, pressurecpusome=60) for vm_id in range(100, 105)]
    for text in ask_both(run_only_vms(5), *limits):
        assert text.count("is at or near its CPU limit") == 5


@pytest.mark.parametrize("count", [14, 30])
def test_the_limits_cost_the_overview_no_request(ask, monkeypatch, count):
    state = run_only_vms(count), set_balloon(101), *limit_cpu(pressurecpusome=60)
    urls = record_requests(monkeypatch)
    observations = str(ask(*state).data["observations"])
    assert "Ballooning has cut" in observations
    assert "its CPU limit" in observations
    with_limits = sorted(urls)
    urls.clear()
    monkeypatch.setattr("src.diagnostics.rules.inside.overview._check_limits", lambda *_: [])
    ask(*state)
    assert sorted(urls) == with_limits


def test_a_plain_list_requests_no_configuration_for_a_lesser_wait(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    text = ask(*limit_cpu(pressurecpusome=30, pressurememorysome=60), tool="list_machines").text
    assert "VM 100 (web) waited mainly for memory" in text
    assert not [url for url in urls if "/100/config" in url]


def test_a_vm_that_the_overview_had_no_time_for_is_not_asked_about_its_balloon(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    text = ask(run_only_vms(5, agent_seconds=2.5), set_balloon(104)).text
    assert "VM 104 (vm104): not checked in time" in text
    assert not [url for url in urls if "/104/status" in url]
