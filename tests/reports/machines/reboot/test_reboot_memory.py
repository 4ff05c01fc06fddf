"""Test the warning that HA would migrate more than the other nodes have memory for."""

import pytest

from tests.support.events import add_task_at
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import list_section

GIB = 1 << 30
PVE3_IS_TARGET = set_resource("node/pve3", hastate="online")


def set_free_memory(node, gib):
    return set_row("/nodes", "node", node, maxmem=256 * GIB, mem=(256 - gib) * GIB)


def add_zfs_cache(size):
    return (
        set_resource("storage/pve2/local", plugintype="zfspool"),
        set_response("/nodes/pve2/rrddata?timeframe=hour", [{"arcsize": size}]),
    )


@pytest.fixture
def advise(ask):
    cluster = (
        set_response("/cluster/options", {"ha": {"shutdown_policy": "migrate"}}),
        set_resource("node/pve3", hastate="maintenance"),
        set_machine("qemu/100", hastate="started", memhost=60 * GIB, maxmem=64 * GIB),
        set_machine("qemu/112", hastate="started", memhost=48 * GIB, maxmem=64 * GIB),
        set_free_memory("pve2", 55),
    )
    return lambda *overrides: list_section(
        ask(*cluster, *overrides, tool="list_machines", node="pve1"), "If pve1"
    )


@pytest.mark.parametrize("overrides", [(), add_zfs_cache(52 * GIB)], ids=["no ZFS", "small cache"])
def test_a_lack_of_memory_is_the_first_risk(advise, overrides):
    assert advise(*overrides)[0].startswith(
        "pve2 can run out of memory: the machines that HA would migrate use 108.0 GiB, but that "
        "node has only 55.0 GiB free"
    )


@pytest.mark.parametrize("memhost", [None, GIB], ids=["version 8", "doubtful"])
def test_the_memory_inside_a_guest_is_a_minimum(advise, memhost):
    risk = advise(set_machine("qemu/100", memhost=memhost, mem=47 * GIB))[0]
    assert "would migrate use at least 95.0 GiB, but that node has only 55.0 GiB free" in risk


def test_the_free_memory_of_all_targets_is_added_up(advise):
    risk = advise(PVE3_IS_TARGET, set_free_memory("pve3", 5))[0]
    assert risk.startswith("pve2, pve3 can run out of memory")
    assert "only 60.0 GiB free in total" in risk


def test_a_machine_that_is_being_backed_up_moves_afterwards(advise):
    backup = set_machine("qemu/100", lock="backup"), add_task_at(0, "vzdump", 100, status=None)
    assert "would migrate use 108.0 GiB" in " ".join(advise(*backup))


def confine(resources, nodes, **options):
    rule = {"type": "node-affinity", "resources": resources, "nodes": nodes} | options
    return set_row("/cluster/ha/rules", "rule", resources, **rule)


@pytest.fixture
def list_lacks(advise):
    """pve2 has 55 GiB free, and pve3 has 200. VM 100 uses 60 GiB, and VM 112 uses 48."""
    cluster = PVE3_IS_TARGET, set_free_memory("pve3", 200)
    return lambda *overrides: [line for line in advise(*cluster, *overrides) if "run out" in line]


@pytest.mark.parametrize("strict", [0, 1])
def test_room_that_the_rules_exclude_does_not_count(list_lacks, strict):
    (lack,) = list_lacks(confine("vm:100", "pve1,pve2", strict=strict))
    assert lack == (
        "pve2 can run out of memory: the machines that HA's rules would send there use 60.0 GiB, "
        "but that node has only 55.0 GiB free in total. HA migrates machines even if memory is "
        "short."
    )


def test_machines_of_different_rules_share_the_room_of_their_nodes(list_lacks):
    rules = confine("vm:100", "pve2"), confine("vm:112", "pve2:2,pve3:1")
    (lack,) = list_lacks(*rules, set_free_memory("pve2", 100))
    assert "use 108.0 GiB, but that node has only 100.0 GiB free" in lack


def test_a_machine_that_may_go_elsewhere_is_not_counted_for_a_rules_nodes(list_lacks):
    assert not list_lacks(confine("vm:112", "pve1,pve2"))


@pytest.mark.parametrize(("state", "count"), [("started", 1), ("ignored", 0)])
def test_only_a_guest_that_ha_manages_keeps_another_away(list_lacks, state, count):
    apart = confine("vm:100,vm:400", "", type="resource-affinity", affinity="negative")
    assert len(list_lacks(apart, set_resource("qemu/400", hastate=state))) == count


def test_the_totals_are_compared_too(list_lacks):
    (lack,) = list_lacks(confine("vm:112", "pve2"), set_free_memory("pve3", 5))
    assert lack.startswith("pve2, pve3 can run out of memory: the machines that HA would migrate")


def test_an_unknown_node_outside_the_rule_hides_no_lack(list_lacks):
    (lack,) = list_lacks(confine("vm:100", "pve2"), set_row("/nodes", "node", "pve3", mem=None))
    assert lack.startswith("pve2 can run out of memory")


NO_KNOWN_LACK = {
    "one is already migrating": [
        set_machine("qemu/100", lock="migrate"),
        add_task_at(0, "qmigrate", 100, status=None),
    ],
    "one has a stale lock": [set_machine("qemu/100", lock="backup")],
    "enough is free": [set_free_memory("pve2", 108)],
    "HA does not migrate": [set_response("/cluster/options", {})],
    "one is not under HA": [set_machine("qemu/100", hastate=None)],
    "one cannot move": [
        set_response("/nodes/pve1/qemu/100/config?current=1", {"hostpci0": "0000:01:00.0"})
    ],
    "the cache can shrink": add_zfs_cache(53 * GIB),
    "the cache is unknown": add_zfs_cache(None),
    "the known minimum fits": [set_machine("qemu/100", memhost=None, mem=7 * GIB)],
    "a target is unknown": [PVE3_IS_TARGET, set_row("/nodes", "node", "pve3", mem=None)],
}


@pytest.mark.parametrize("case", NO_KNOWN_LACK)
def test_without_a_known_lack_there_are_only_the_figures(advise, case):
    advice = advise(*NO_KNOWN_LACK[case])
    assert "run out of memory" not in " ".join(advice)
    assert "Free elsewhere: pve2" in advice[-1]
