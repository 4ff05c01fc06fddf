"""The random incidents of a history. Each picks its subject, and does nothing if none fits."""

from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import NamedTuple

from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.history import (
    DAY,
    ENTRY_NODE,
    FOREVER,
    HOUR,
    MINUTE,
    ROOT,
    ZONE,
    Burst,
    Guest,
    Node,
    list_daily_times,
)
from tests.truth.cluster.simulation import Simulation

USERS = ("alice@pve", "bob@pve", "terraform@pve!provider", ROOT)
PEOPLE = USERS[:2]
MAX_GUESTS = 7
DELAYS = (20, 3 * MINUTE, 40 * MINUTE, 5 * HOUR, 2 * DAY)  # until somebody reacts
OUTAGE_SECONDS = (30, 70, 6 * MINUTE, 40 * MINUTE, 150 * MINUTE, 14 * HOUR, FOREVER)
MIN_AGE_OF_OUTAGE = 15 * MINUTE  # by then the cluster has dropped the node's last figures
MAX_SHUTDOWN_SECONDS = 5 * MINUTE  # from the end of its last task until a node is off
# The tools date a crash by the last RRD row if the boot follows this soon, so a node that ran on
# for a few minutes gets a time that is too early. That is a known limit.
MAX_QUICK_BOOT_SECONDS = 10 * MINUTE
SLOW_MIGRATION_SECONDS = (11 * MINUTE, 25 * MINUTE)  # the least and the most


def _pick_guests(sim: Simulation, fits: Callable[[Guest], object]) -> list[Guest]:
    """Return one random guest that fits and can be changed, or none."""
    guests = [g for g in sim.history.list_guests() if sim.can_change(g) and fits(g)]
    return sim.random.sample(guests, min(1, len(guests)))


def _pick_nodes(sim: Simulation, allow_backup: bool = False) -> list[Node]:
    """Return one random node that is up and has quorum, or none."""
    nodes = [
        node
        for node in sim.history.nodes.values()
        if node.is_online and sim.history.is_quorate
        if allow_backup or node.name not in sim.backup_queues
    ]
    return sim.random.sample(nodes, min(1, len(nodes)))


def _pick_user(sim: Simulation) -> str:
    return sim.random.choice(USERS)


def _schedule_reaction(sim: Simulation, action: Callable[..., None], *args: object) -> None:
    delay = sim.random.choice(DELAYS)
    sim.schedule(sim.time + sim.random.randint(delay // 2, delay), action, *args)


def start_if_stopped(sim: Simulation, guest: Guest, user: str) -> None:
    if sim.can_change(guest) and not guest.is_running:
        guest_actions.start(sim, guest, user)


def stop_if_running(sim: Simulation, guest: Guest, user: str) -> None:
    if sim.can_change(guest) and guest.is_running:
        guest_actions.stop(sim, guest, user)


def create(sim: Simulation) -> None:
    for node in _pick_nodes(sim, allow_backup=True):
        if len(sim.history.list_guests()) < MAX_GUESTS:
            kind, user = sim.random.choice(("qemu", "lxc")), _pick_user(sim)
            guest = guest_actions.create(sim, node.name, user, kind, starts=sim.chance(0.6))
            if sim.chance(0.7):
                _schedule_reaction(sim, start_if_stopped, guest, user)


def destroy(sim: Simulation) -> None:
    """Destroy a guest, which was often busy before. A new guest often gets its ID."""
    if len(sim.history.list_guests()) == 1:
        return
    for guest in _pick_guests(sim, lambda guest: not guest.ha_state):
        user = _pick_user(sim)
        if guest.is_running:
            _add_burst(sim, guest, sim.time - sim.random.choice((2, 6, 30)) * HOUR)
            guest_actions.stop(sim, guest, user, force=sim.chance(0.5))
        sim.wait(1, 20)
        guest_actions.destroy(sim, guest, user)
        if sim.chance(0.7):
            _schedule_reaction(sim, create)


def start(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: not guest.is_running):
        if guest.kind == "lxc" and not guest.ha_state and sim.chance(0.2):
            guest_actions.start_despite_error(sim, guest, _pick_user(sim))
        else:
            guest_actions.start(sim, guest, _pick_user(sim))


def fail_to_start(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: not (guest.is_running or guest.ha_state)):
        user = _pick_user(sim)
        guest_actions.fail_to_start(sim, guest, user)
        if sim.chance(0.5):
            sim.schedule(sim.time + sim.random.randint(1, 50), start_if_stopped, guest, user)


def stop(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.is_running):
        guest_actions.stop(sim, guest, _pick_user(sim), force=sim.chance(0.3))
        if sim.chance(0.5):
            _schedule_reaction(sim, start_if_stopped, guest, _pick_user(sim))


def stop_with_complication(sim: Simulation) -> None:
    """Shut a VM down in a way in which its last task is not the one that stopped it."""
    for guest in _pick_guests(sim, lambda g: g.is_running and g.kind == "qemu" and not g.ha_state):
        user, other_user = sim.random.sample(PEOPLE, 2)
        match sim.random.randrange(3):
            case 0:
                guest_actions.stop_before_reboot(sim, guest, user, other_user)
            case 1:
                guest_actions.ignore_shutdown(sim, guest, user)
            case 2:
                guest_actions.stop(sim, guest, user)
                sim.wait(3 * MINUTE, 5 * MINUTE)
                guest_actions.shut_down_again(sim, guest, other_user)


def reboot(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.is_running):
        if guest.kind == "lxc" and not guest.ha_state and sim.chance(0.3):
            guest_actions.reboot_from_inside(sim, guest)
        else:
            guest_actions.reboot(sim, guest, _pick_user(sim))


def crash(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.is_running):
        guest_actions.exit_without_task(sim, guest)
        if sim.chance(0.6):
            _schedule_reaction(sim, start_if_stopped, guest, _pick_user(sim))
        elif sim.chance(0.4):  # a bulk start must not pass for the boot that comes later
            sim.schedule(sim.time + MINUTE, bulk_start)
            _schedule_reaction(sim, shut_down_node)


def _should_run_without_ha(guest: Guest) -> bool:
    return guest.is_running and guest.onboot and not guest.ha_state


def crash_on_busy_node(sim: Simulation) -> None:
    """Let a guest die, and its node forget all tasks shortly before or after that."""
    for guest in _pick_guests(sim, _should_run_without_ha):
        forgets_crash = sim.chance(0.4)
        sim.schedule(sim.time + 40 * MINUTE, _crash_if_running, guest)
        delay = 80 * MINUTE if forgets_crash else 0
        sim.schedule(sim.time + delay, _add_consoles, sim.history.nodes[guest.node], 1400)


def _crash_if_running(sim: Simulation, guest: Guest) -> None:
    if sim.can_change(guest) and guest.is_running:
        guest_actions.exit_without_task(sim, guest)


def crash_during_hung_backup(sim: Simulation) -> None:
    for guest in _pick_guests(sim, _should_run_without_ha):
        if guest.node not in sim.backup_queues:
            backups.begin_endless_backup(sim, guest, PEOPLE[0])
            sim.wait(20, 60)
            guest_actions.exit_without_task(sim, guest)


def crash_repeatedly(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.is_running and guest.ha_state):
        for _ in range(sim.random.randint(2, 4)):
            guest_actions.exit_without_task(sim, guest)
            sim.wait(10, 25)


def migrate(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: True):
        for target in _pick_nodes(sim, allow_backup=True):
            fails = guest.kind == "qemu" and not guest.ha_state and sim.chance(0.15)
            action = guest_actions.fail_to_migrate if fails else guest_actions.migrate
            if target.name != guest.node and not target.in_maintenance:
                action(sim, guest, _pick_user(sim), target.name)


def put_under_ha(sim: Simulation) -> None:
    """Add a guest to HA, which leaves no task. A backup in stop mode would refuse such a guest."""
    job = sim.history.job
    if len(sim.history.nodes) == 3 and not (job and job.mode == "stop"):
        for guest in _pick_guests(sim, lambda guest: guest.is_running):
            if not sim.history.nodes[guest.node].in_maintenance:
                guest.ha_state = "started"


def back_up(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.node not in sim.backup_queues):
        backups.back_up_manually(sim, guest, sim.random.choice(PEOPLE))


def bulk_start(sim: Simulation) -> None:
    for node in _pick_nodes(sim):
        guests = [guest for guest in sim.history.list_guests(node.name) if sim.chance(0.6)]
        node_actions.bulk_start(sim, node, _pick_user(sim), guests)


def bulk_shutdown(sim: Simulation) -> None:
    """Shut a node's guests down. root@pam's task is the same as in a shutdown of the node."""
    for node in _pick_nodes(sim):
        user = ROOT if sim.chance(0.6) else sim.random.choice(PEOPLE)
        node_actions.bulk_shutdown(sim, node, user)
        if sim.chance(0.5):
            _schedule_reaction(sim, bulk_start)
        else:
            delay = sim.random.choice((15 * MINUTE, 50 * MINUTE, 3 * HOUR, 20 * HOUR))
            sim.schedule(sim.time + delay, _cut_power, node)


def _begin_outage(
    sim: Simulation, action: Callable[..., None], node: Node, seconds_to_stop: int = 0
) -> None:
    """Take a node down. No other node is down, and the entry node is back in time to answer."""
    seconds_left = sim.history.now - MIN_AGE_OF_OUTAGE - seconds_to_stop - sim.time
    seconds_off = sim.random.choice(OUTAGE_SECONDS)
    if seconds_left < 0 or not all(other.is_online for other in sim.history.nodes.values()):
        return
    if seconds_off > seconds_left and (node.name == ENTRY_NODE or seconds_left > 2 * DAY):
        seconds_off = OUTAGE_SECONDS[0]
    action(sim, node, seconds_off)


def _shut_down(sim: Simulation, node: Node, migration_seconds: int = 0) -> None:
    if node.name not in sim.backup_queues:
        action = partial(node_actions.shut_down, migration_seconds=migration_seconds)
        _begin_outage(sim, action, node, migration_seconds)


def _cut_power(sim: Simulation, node: Node) -> None:
    """Cut a node's power, except right after root@pam's bulk shutdown: that is a node shutdown."""
    since = max(node.uptimes[-1].start, sim.time - MAX_SHUTDOWN_SECONDS)
    if not any(
        (task.node, task.type, task.user) == (node.name, "stopall", ROOT) and task.span.end > since
        for task in sim.history.tasks
    ):
        _begin_outage(sim, node_actions.lose_power, node)


def shut_down_node(sim: Simulation) -> None:
    for node in _pick_nodes(sim):
        _shut_down(sim, node)


def shut_down_ha_node(sim: Simulation) -> None:
    """Shut down a node that runs a guest of HA. If HA migrates a VM, that is often slow."""
    for guest in _pick_guests(sim, lambda guest: guest.is_running and guest.ha_state):
        # Nothing else happens during an action, so a slow one would delay the backup job.
        job, hour = sim.history.job, datetime.fromtimestamp(sim.time, ZONE).hour
        is_slow = sim.chance(0.7) and not (job and (hour + 1) % 24 == job.hour)
        seconds = sim.random.randint(*SLOW_MIGRATION_SECONDS) if is_slow else 0
        _shut_down(sim, sim.history.nodes[guest.node], seconds)


def maintain_node(sim: Simulation) -> None:
    """Put a node that runs a guest of HA in maintenance for a while, and often shut it down."""
    nodes = sim.history.nodes
    if any(node.in_maintenance or not node.is_online for node in nodes.values()):
        return
    for guest in _pick_guests(sim, lambda guest: guest.is_running and guest.ha_state):
        node = nodes[guest.node]
        if node.name not in sim.backup_queues:
            node_actions.begin_maintenance(sim, node)
            sim.wait(20, 60)
            if sim.chance(0.6):
                _shut_down(sim, node)
            _schedule_reaction(sim, node_actions.end_maintenance, node)


def lose_power(sim: Simulation) -> None:
    for node in _pick_nodes(sim, allow_backup=True):
        _cut_power(sim, node)


def lose_backup_storage(sim: Simulation) -> None:
    """Let one node lose the mount of the backup storage. A crash can then move its guests."""
    for node in _pick_nodes(sim):
        node.has_backup_storage = False
        sim.schedule(sim.time + sim.random.choice(DELAYS[2:]), _mount_backup_storage, node)
        if sim.chance(0.3):
            delay = sim.random.choice(DELAYS[1:4])
            sim.schedule(sim.time + delay, _cut_power, node)


def _mount_backup_storage(_: Simulation, node: Node) -> None:
    node.has_backup_storage = True


def _add_burst(sim: Simulation, guest: Guest, start: int) -> None:
    seconds = sim.random.choice((4, 12, 45, 100, 360)) * MINUTE
    guest.bursts.append(Burst(start, start + seconds, sim.random.choice((0.5, 0.9, 0.95))))


def burst(sim: Simulation) -> None:
    for guest in _pick_guests(sim, lambda guest: guest.is_running):
        _add_burst(sim, guest, sim.time)


def remove_osd(sim: Simulation) -> None:
    for node in _pick_nodes(sim):
        node_actions.fail_to_remove_osd(sim, node, ROOT, osd_id=100)


def open_consoles(sim: Simulation) -> None:
    """Push older tasks out of /cluster/tasks, or even out of the node's index."""
    for node in _pick_nodes(sim, allow_backup=True):
        _add_consoles(sim, node, sim.random.choice((30, 30, 700)))


def _add_consoles(sim: Simulation, node: Node, count: int) -> None:
    if node.is_online:
        for _ in range(count):
            sim.end_task(sim.begin_task(node.name, "vncshell", "", PEOPLE[0]))


def retry_failing_start(sim: Simulation) -> None:
    """Let a script fill the node's task index with a few hundred long messages."""
    for guest in _pick_guests(sim, lambda guest: not (guest.is_running or guest.ha_state)):
        for attempt in range(sim.random.randint(280, 620)):
            sim.schedule(sim.time + 5 * attempt, _retry_start, guest)


def _retry_start(sim: Simulation, guest: Guest) -> None:
    if sim.can_change(guest) and not (guest.is_running or guest.ha_state):
        guest_actions.fail_to_start(sim, guest, USERS[2], guest_actions.LONG_START_ERROR)


def cut_off_node(sim: Simulation) -> None:
    """Cut a member off from the cluster, until its network is back or somebody resets it.

    HA's watchdog would reset a node that has a guest of HA.
    """
    if any(node.in_maintenance for node in sim.history.nodes.values()):
        return
    nodes = [
        node
        for node in sim.history.nodes.values()
        if node.name != ENTRY_NODE and node.name not in sim.backup_queues
        if not any(guest.ha_state for guest in sim.history.list_guests(node.name))
    ]
    for node in sim.random.sample(nodes, min(1, len(nodes))):
        _begin_outage(sim, _run_without_contact, node)


def _run_without_contact(sim: Simulation, node: Node, seconds: int) -> None:
    if sim.chance(0.5) and not 2 * MINUTE < seconds < MAX_QUICK_BOOT_SECONDS:
        node_actions.lose_contact_until_reset(sim, node, seconds)
    else:
        node_actions.lose_contact(sim, node, seconds)
    end = min(sim.time + seconds, sim.history.now)
    if sim.chance(0.5):
        sim.schedule(sim.random.randrange(sim.time, end), node_actions.update_package_index, node)
    if sim.chance(0.3):
        sim.schedule(sim.random.randrange(sim.time, end), _crash_unseen, node)


def _crash_unseen(sim: Simulation, node: Node) -> None:
    running = [guest for guest in sim.history.list_guests(node.name) if guest.is_running]
    if running:
        guest_actions.exit_without_task(sim, sim.random.choice(running))


def lose_power_during_shutdown(sim: Simulation) -> None:
    """Cut the power while a guest shuts down, either with its node or at a user's request."""
    for guest in _pick_guests(sim, lambda g: g.is_running and g.node not in sim.backup_queues):
        if guest.ha_state and sim.history.shutdown_policy == "migrate":
            return
        if guest.ha_state or sim.chance(0.7):
            action = partial(node_actions.lose_power_during_shutdown, slow_guest=guest)
        else:
            user = sim.random.choice(PEOPLE)
            action = partial(node_actions.lose_power_during_guest_shutdown, guest=guest, user=user)
        _begin_outage(sim, action, sim.history.nodes[guest.node], MAX_SHUTDOWN_SECONDS)


def lose_power_during_backup(sim: Simulation) -> None:
    """Cut the power during the job's next run, or during a manual backup."""
    job = sim.history.job
    if job and sim.chance(0.6):
        start = list_daily_times(job.hour * HOUR, sim.time, FOREVER)[0]
    else:
        start = sim.time
        back_up(sim)
    sim.schedule(start + sim.random.choice((15, 80, 5 * MINUTE)), _cut_power_of_backup)


def _cut_power_of_backup(sim: Simulation) -> None:
    if sim.backup_queues:
        _cut_power(sim, sim.history.nodes[sim.random.choice(sorted(sim.backup_queues))])


def kill_in_shutdown(sim: Simulation) -> None:
    """Let a VM ignore this and all later shutdowns of its node."""
    for guest in _pick_guests(sim, lambda g: _should_run_without_ha(g) and g.kind == "qemu"):
        guest.ignores_shutdowns = True
        _shut_down(sim, sim.history.nodes[guest.node])


class Incident(NamedTuple):
    """A kind of incident that has its own random numbers.

    Attributes:
        name: Selects the random numbers, so another name gives other histories.
        first_seed: Lower seeds never have the incident.
    """

    name: str
    action: Callable[[Simulation], None]
    first_seed: int


# To add a kind, add an entry whose `first_seed` is the next million above all saved seeds. Their
# histories then stay as they are, and the higher seeds combine the new kind with all others.
INCIDENTS = (
    Incident("cut-off node", cut_off_node, 2_000_000),
    Incident("power failure during a shutdown", lose_power_during_shutdown, 2_000_000),
    Incident("power failure during a backup", lose_power_during_backup, 2_000_000),
    Incident("kill in a node's shutdown", kill_in_shutdown, 3_000_000),
)
# Every seed has these. They share their random numbers, so a change here changes every history.
WEIGHT_BY_BASIC_INCIDENT: dict[Callable[[Simulation], None], float] = {
    create: 2,
    destroy: 3,
    start: 4,
    fail_to_start: 3,
    stop: 4,
    stop_with_complication: 2,
    reboot: 3,
    crash: 5,
    crash_repeatedly: 1,
    migrate: 4,
    put_under_ha: 2,
    back_up: 2,
    bulk_start: 1,
    bulk_shutdown: 1.5,
    shut_down_node: 2,
    shut_down_ha_node: 3,
    maintain_node: 3,
    lose_power: 2.5,
    burst: 5,
    remove_osd: 0.3,
    open_consoles: 0.8,
    retry_failing_start: 0.15,
}
