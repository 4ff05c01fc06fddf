"""A node's wrong clock shifts the times in an answer, and changes nothing else.

CLOCK_SEEDS sets the number of seeds, which choose the durations of the actions.
"""

import os
import re
from functools import partial
from itertools import product
from random import Random

import pytest

from src.models import ProxmoxError
from src.transport.reader import ClusterReader
from src.transport.time_zone import choose_time_zone
from tests.support.changing_cluster import new_client
from tests.support.replay import record_requests
from tests.truth.cluster import guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, FOREVER, HA, HOUR, MINUTE, ROOT, History, Node, Span
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.wrong_clock import DatedReplay, WrongClock, WrongClockApi

SEEDS = range(int(os.environ.get("CLOCK_SEEDS", "1")))
OFFSETS = (5, -5, 40, -40, 7 * MINUTE, -7 * MINUTE)
NOW = EARLIEST_NOW + 22 * HOUR
USER = "bob@pve"
OTHER_NODE = "pve3"
TIMES = re.compile(
    r"\([^()]* ago\)|([Bb]etween|[Aa]t about|[Aa]bout|at) (?=\d)|(and |to )?\d\d:\d\d"
)


def build_cluster(seed, size=3):
    nodes = {name: Node(name) for name in ("pve1", "pve2", "pve3")[:size]}
    sim = Simulation(History(9, NOW - 3 * DAY, NOW, nodes), Random(seed))
    for node in nodes.values():
        node_actions.boot(sim, node)
    sim.time += HOUR
    return sim


def add_guest(sim, node, kind, is_managed=False, starts=True):
    guest = guest_actions.create(sim, node, USER, kind, starts)
    guest.onboot = starts
    guest.ha_state = "started" if is_managed else None
    return guest


def schedule_hourly(sim, *actions):
    """Schedule each action, which is a function and its arguments."""
    for position, action in enumerate(actions):
        sim.schedule(NOW - (len(actions) - position) * HOUR, *action)


def migrate_both_ways(sim, node, is_managed=False):
    user = HA if is_managed else USER
    routes = product(("qemu", "lxc"), ((node, OTHER_NODE), (OTHER_NODE, node)))
    migrations = [
        (guest_actions.migrate, add_guest(sim, source, kind, is_managed), user, target)
        for kind, (source, target) in routes
    ]
    schedule_hourly(sim, *migrations)


def let_ha_migrate(sim, node):
    migrate_both_ways(sim, node, is_managed=True)


def abort_live_migration(sim, guest, target):
    """The migration starts a copy on the target, and stops it again."""
    with sim.guest_task(guest, "migrate", USER, "migration problems"):
        for task_type in ("qmstart", "qmstop"):
            sim.wait(1, 3)
            sim.end_task(sim.begin_task(target, task_type, guest.vm_id, ROOT))
        sim.wait(1, 3)


def abort_migrations(sim, node):
    leaving, arriving = add_guest(sim, node, "qemu"), add_guest(sim, OTHER_NODE, "qemu")
    schedule_hourly(
        sim, (abort_live_migration, leaving, OTHER_NODE), (abort_live_migration, arriving, node)
    )


def reboot_and_start(sim, node):
    add_guest(sim, node, "qemu")
    stopped = add_guest(sim, node, "lxc", starts=False)
    reboot = node_actions.shut_down, sim.history.nodes[node], MINUTE
    schedule_hourly(sim, reboot, (guest_actions.start, stopped, USER))


def crash_guests(sim, node):
    dead, restarted = add_guest(sim, node, "qemu"), add_guest(sim, node, "qemu")
    managed, rebooted = add_guest(sim, node, "qemu", True), add_guest(sim, node, "lxc")
    crashes = ((guest_actions.exit_without_task, guest) for guest in (dead, managed, restarted))
    schedule_hourly(sim, *crashes, (guest_actions.reboot_from_inside, rebooted))
    sim.schedule(NOW - 2 * HOUR + 3 * MINUTE, guest_actions.start, restarted, USER)


def cut_power(sim, node, is_managed=False):
    add_guest(sim, node, "qemu")
    add_guest(sim, node, "lxc", is_managed)
    sim.schedule(NOW - 3 * HOUR, node_actions.lose_power, sim.history.nodes[node], 20 * MINUTE)


STORIES = {  # with words that the overview has for right clocks
    migrate_both_ways: "migrated",
    let_ha_migrate: "HA migrated",
    abort_migrations: "Migration of",
    reboot_and_start: "rebooted",
    crash_guests: "HA restarted",
    cut_power: "without a prior shutdown",
}


def build_history(story, node, seed=0, size=3):
    sim = build_cluster(seed, size)
    story(sim, node)
    sim.run_until(NOW)
    return sim.history


def start_replay(monkeypatch, history, clock):
    replay = DatedReplay(WrongClockApi(history, clock))
    replay.start(monkeypatch)
    return replay


def read_overview(monkeypatch, history, clock):
    """Return the problems and the events, without their times."""
    start_replay(monkeypatch, history, clock)
    overview = new_client().get_overview()
    return sorted(
        " ".join(TIMES.sub("", line).split()) for line in overview.attention + overview.done
    )


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["connected", "other"])
@pytest.mark.parametrize("story", STORIES)
def test_a_wrong_clock_changes_only_the_times(monkeypatch, story, node, seed):
    history = build_history(story, node, seed)
    expected = read_overview(monkeypatch, history, WrongClock(node, 0))
    assert STORIES[story] in str(expected)
    for offset, since in product(OFFSETS, (0, NOW - 20 * MINUTE)):
        clock = WrongClock(node, offset, since)
        assert read_overview(monkeypatch, history, clock) == expected, clock


@pytest.mark.parametrize("offset", OFFSETS)
def test_a_restart_by_ha_just_after_a_migration_is_no_recovery(monkeypatch, offset):
    def crash_after_migration(sim, node):
        vm = add_guest(sim, OTHER_NODE, "qemu", is_managed=True)
        sim.schedule(NOW - HOUR, guest_actions.migrate, vm, HA, node)
        sim.schedule(NOW - HOUR + 30, guest_actions.exit_without_task, vm)

    history = build_history(crash_after_migration, "pve2")
    text = str(read_overview(monkeypatch, history, WrongClock("pve2", offset)))
    assert "WARNING: HA restarted VM 100" in text
    assert "recovered" not in text


@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["connected", "other"])
def test_a_real_recovery_keeps_its_warning(monkeypatch, node):
    history = build_history(partial(cut_power, is_managed=True), node)
    for offset in OFFSETS:
        lines = read_overview(monkeypatch, history, WrongClock(node, offset))
        assert f"WARNING: HA recovered CT 101 (db-01) after {node} went offline." in lines


@pytest.mark.parametrize("offset", [3 * DAY, -3 * DAY])
def test_a_boot_that_reset_the_clock_by_days_is_still_a_crash(monkeypatch, offset):
    history = build_history(cut_power, "pve2")
    clock = WrongClock("pve2", offset, history.nodes["pve2"].uptimes[-1].start)
    assert "without a prior shutdown on record" in str(read_overview(monkeypatch, history, clock))


def test_a_stop_just_after_a_successful_migration_is_not_one_of_its_steps(monkeypatch):
    def stop_after_migration(sim, node):
        vm = add_guest(sim, OTHER_NODE, "qemu")
        sim.schedule(NOW - HOUR, guest_actions.migrate, vm, USER, node)
        sim.schedule(NOW - HOUR + MINUTE, guest_actions.stop, vm, ROOT, True)

    history = build_history(stop_after_migration, "pve2")
    lines = read_overview(monkeypatch, history, WrongClock("pve2", 7 * MINUTE))
    assert lines == read_overview(monkeypatch, history, WrongClock("pve2", 0))
    assert [line for line in lines if "root@pam" in line and "VM 100" in line]


@pytest.mark.parametrize("since", [0, NOW - 40], ids=["steady", "since the boot"])
def test_a_lagging_node_that_is_still_booting_has_not_crashed(monkeypatch, since):
    def begin_boot(sim, node):
        sim.history.nodes[node].uptimes.append(Span(sim.time))

    def reboot(sim, node):
        add_guest(sim, node, "qemu")
        sim.schedule(NOW - 2 * MINUTE, node_actions.shut_down, sim.history.nodes[node], FOREVER)
        sim.schedule(NOW - 40, begin_boot, node)

    clock = WrongClock("pve2", -7 * MINUTE, since)
    text = str(read_overview(monkeypatch, build_history(reboot, "pve2"), clock))
    assert "pve2" in text
    assert "WARNING" not in text


def test_one_other_nodes_lag_hides_no_restart_on_the_right_node(monkeypatch):
    def restart(sim, node):
        container = add_guest(sim, node, "lxc", starts=False)
        sim.schedule(NOW - 50 * MINUTE, guest_actions.start, container, USER)
        sim.schedule(NOW - 10 * MINUTE, guest_actions.reboot_from_inside, container)

    history = build_history(restart, "pve1", size=2)
    lines = read_overview(monkeypatch, history, WrongClock("pve2", -HOUR))
    assert "restarted without a Proxmox task" in str(lines)


def test_a_backup_that_a_leading_clock_has_dated_explains_a_restart(monkeypatch):
    def back_up_in_stop_mode(sim, container):
        with sim.guest_task(container, "dump", USER):
            guest_actions.reboot_from_inside(sim, container)

    def back_up(sim, node):
        sim.schedule(NOW - HOUR, back_up_in_stop_mode, add_guest(sim, node, "lxc"))

    clock = WrongClock("pve2", 7 * MINUTE)
    text = str(read_overview(monkeypatch, build_history(back_up, "pve2"), clock))
    assert "CT 100" in text
    assert "restarted" not in text


def test_a_task_just_after_the_boot_of_a_lagging_node_is_still_running(monkeypatch):
    def reboot(sim, node):
        vm = add_guest(sim, node, "qemu")
        sim.schedule(NOW - 6 * MINUTE, node_actions.shut_down, sim.history.nodes[node], MINUTE)
        sim.schedule(NOW - MINUTE, Simulation.begin_task, node, "qmsnapshot", vm.vm_id, USER)

    start_replay(monkeypatch, build_history(reboot, "pve2"), WrongClock("pve2", -7 * MINUTE))
    (vm,) = new_client().get_all_machines()
    assert vm.task


def test_an_old_boot_without_its_startall_is_dated_by_the_lagging_clock(monkeypatch):
    history = build_history(reboot_and_start, "pve2")
    history.tasks.remove([task for task in history.tasks if task.type == "startall"][-1])
    expected = read_overview(monkeypatch, history, WrongClock("pve2", 0))
    assert read_overview(monkeypatch, history, WrongClock("pve2", -7 * MINUTE)) == expected


def test_a_power_action_ignores_the_offsets_that_came_with_its_time_zone(monkeypatch):
    start_replay(monkeypatch, build_history(cut_power, "pve2"), WrongClock("pve2", -40))
    api = new_client().api
    readers = ClusterReader(api), ClusterReader(api.for_power_action(50))
    for reader in readers:
        reader.fetch_time_zone()
    assert [reader.fetch_clock_offsets().get("pve2") for reader in readers] == [-40, None]


def test_a_reader_without_the_time_zone_does_not_look_the_clocks_up(monkeypatch):
    start_replay(monkeypatch, build_history(cut_power, "pve2"), WrongClock("pve2", -40))
    urls = record_requests(monkeypatch)
    assert ClusterReader(new_client().api).fetch_clock_offsets() == {}
    assert not urls


def test_the_offsets_cost_no_request(monkeypatch):
    urls = record_requests(monkeypatch)
    read_overview(monkeypatch, build_history(migrate_both_ways, "pve2"), WrongClock("pve2", -40))
    assert sum(url.endswith("/time") for url in urls) == 3


def test_a_power_action_does_not_look_the_clocks_up(monkeypatch):
    def leave_stopped(sim, node):
        add_guest(sim, node, "qemu", starts=False)
        sim.begin_task(node, "aptupdate", "", ROOT)  # a running task needs its node's boot time

    replay = start_replay(
        monkeypatch, build_history(leave_stopped, "pve2"), WrongClock("pve2", -40)
    )
    urls = record_requests(monkeypatch)
    with pytest.raises(ProxmoxError):  # the history has no response to a POST
        new_client().set_machine_state("pve2", 100, "start")
    assert replay.posts
    assert not [url for url in urls if url.endswith("/time")]


@pytest.mark.parametrize(
    ("time", "offset"),
    [(1001, 0), (1004, 0), (1005, 2), (999, 0), (998, -2), (8203, 7200), (8204, 0), (None, 0)],
)
def test_an_offset_is_how_far_a_time_lies_outside_its_lookup(time, offset):
    zone = choose_time_zone({"pve1": {"timezone": "UTC", "time": time}}, 1000, 1003)
    assert zone.clock_offsets == {"pve1": offset}
