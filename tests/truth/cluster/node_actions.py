"""What happens to a node, and to all of its guests at once."""

from tests.truth.cluster import backups, guest_actions
from tests.truth.cluster.history import (
    FOREVER,
    HA,
    HOUR,
    MINUTE,
    ROOT,
    Fact,
    Guest,
    Node,
    Span,
    Verb,
    list_daily_times,
)
from tests.truth.cluster.simulation import Simulation

FENCING_SECONDS = 130  # until HA starts the guests of a lost node elsewhere
FAILOVER_SECONDS = 55  # the same after a shutdown, in which the node releases its lock
JUST_BEFORE_SECONDS = 5 * MINUTE
RESET_SECONDS = 30
MAX_REBOOT_SECONDS = 100  # HA leaves the guests of a node that is back by then


def boot(sim: Simulation, node: Node, outage: Span | None = None) -> None:
    """Boot a node. A bulk start by root@pam starts the guests with `onboot`, and HA its own."""
    began = sim.time
    if outage:
        outage.end = began
        if Fact(Verb.POWER_LOSS, outage, node.name) in sim.history.facts:
            sim.history.facts.append(Fact(Verb.BOOT_AFTER_CRASH, Span(began, began), node.name))
    node.uptimes.append(Span(began))
    node.has_backup_storage = True
    sim.nodes_with_overdue_job.discard(node.name)
    sim.wait(12, 35)
    for task in sim.history.tasks:
        if task.node == node.name and not task.status:  # its end is noticed only now
            task.span.end, task.status = sim.time, "unexpected status"
    guests = sim.history.list_guests(node.name)
    sim.history.locked -= set(guests)
    bulk_start(sim, node, ROOT, [guest for guest in guests if guest.onboot])
    ha_guests = [guest for guest in guests if guest.ha_state == "started"]
    if ha_guests:
        sim.wait(5, 9)
    for guest in ha_guests:
        guest_actions.start_by_ha(sim, guest)
    sim.history.facts.append(Fact(Verb.BOOT, Span(began, sim.time), node.name))
    sim.schedule(sim.time + 20, _bring_back_ha_guests, node)


def shut_down(sim: Simulation, node: Node, seconds_off: int, migration_seconds: int = 0) -> None:
    """Shut a node down, or reboot it.

    A bulk shutdown by root@pam skips HA's guests. HA then stops them or, with the policy
    "migrate", moves them away. The node waits for that, however long it takes.
    """
    outage = Span(sim.time)
    running = [guest for guest in sim.history.list_guests(node.name) if guest.is_running]
    bulk_shutdown(sim, node, ROOT)
    if any(guest.ha_state for guest in running):
        sim.wait(5, 11)
    if sim.history.shutdown_policy == "migrate":
        _evacuate(sim, node, migration_seconds)
    for guest in running:
        if guest.node == node.name:
            if guest.ha_state:
                guest_actions.stop_by_ha(sim, guest)
            sim.record(Verb.SHUTDOWN_WITH_NODE, guest, outage.start)
    sim.wait(3, 10)
    sim.history.facts.append(Fact(Verb.NODE_SHUTDOWN, outage, node.name))
    _power_off(sim, node, outage, seconds_off, FAILOVER_SECONDS)


def begin_maintenance(sim: Simulation, node: Node) -> None:
    """Put a node in HA's maintenance mode. Only the migrations leave tasks."""
    node.in_maintenance = True
    sim.wait(15, 25)
    _evacuate(sim, node)


def end_maintenance(sim: Simulation, node: Node) -> None:
    node.in_maintenance = False
    sim.wait(15, 25)
    _bring_back_ha_guests(sim, node)


def _pick_ha_target(sim: Simulation, source: Node) -> str:
    nodes = [node for node in sim.history.nodes.values() if node is not source and node.is_online]
    return sim.random.choice([node.name for node in nodes if not node.in_maintenance])


def _evacuate(sim: Simulation, node: Node, migration_seconds: int = 0) -> None:
    """Let HA move its running guests away. The first VM takes `migration_seconds` longer."""
    for guest in sim.history.list_guests(node.name):
        if guest.ha_state and guest.is_running:
            sim.ha_homes.setdefault(guest, node.name)
            guest_actions.migrate(sim, guest, HA, _pick_ha_target(sim, node), migration_seconds)
            if guest.kind == "qemu":
                migration_seconds = 0


def _bring_back_ha_guests(sim: Simulation, node: Node) -> None:
    if not node.is_online or node.in_maintenance:
        return
    for guest in [guest for guest, home in sim.ha_homes.items() if home == node.name]:
        del sim.ha_homes[guest]
        if guest.is_running and guest.node != node.name and sim.can_change(guest):
            guest_actions.migrate(sim, guest, HA, node.name)


def lose_power(sim: Simulation, node: Node, seconds_off: int) -> None:
    outage = Span(sim.time)
    backups.interrupt(sim, node.name, outage)
    for guest in sim.history.list_guests(node.name):
        if guest.is_running:
            sim.end_run(guest)
            sim.record(Verb.DOWN_WITH_NODE, guest, sim.time)
        elif guest.runs and sim.time - (end := guest.runs[-1].end) <= JUST_BEFORE_SECONDS:
            sim.record(Verb.STOP_BEFORE_CRASH, guest, end)
    sim.history.facts.append(Fact(Verb.POWER_LOSS, outage, node.name))
    sim.history.facts.append(Fact(Verb.CRASH, Span(sim.time, sim.time), node.name))
    _power_off(sim, node, outage, seconds_off, FENCING_SECONDS)


def lose_power_during_guest_shutdown(
    sim: Simulation, node: Node, seconds_off: int, guest: Guest, user: str
) -> None:
    guest_actions.begin_interrupted_shutdown(sim, guest, user)
    lose_power(sim, node, seconds_off)


def lose_power_during_shutdown(
    sim: Simulation, node: Node, seconds_off: int, slow_guest: Guest
) -> None:
    """Begin a node's shutdown, and cut the power while the node waits for a guest.

    The bulk shutdown has ended by then only if HA manages that guest.
    """
    if slow_guest.ha_state:
        bulk_shutdown(sim, node, ROOT)
        sim.wait(5, 11)
    else:
        bulk_shutdown(sim, node, ROOT, slow_guest)
    user = HA if slow_guest.ha_state else ROOT
    lose_power_during_guest_shutdown(sim, node, seconds_off, slow_guest, user)


def lose_contact(sim: Simulation, node: Node, seconds: int) -> None:
    """Cut off a member without HA for a while. The node and its guests keep running."""
    node.disconnections.append(span := Span(sim.time))
    sim.history.facts.append(Fact(Verb.DISCONNECTION, span, node.name))
    sim.history.facts.append(Fact(Verb.LOSS_OF_CONTACT, Span(sim.time, sim.time), node.name))
    sim.nodes_with_overdue_job.clear()
    if seconds != FOREVER:
        sim.schedule(sim.time + seconds, _regain_contact, span)


def _regain_contact(sim: Simulation, disconnection: Span) -> None:
    disconnection.end = sim.time
    sim.schedule(sim.time + MINUTE, backups.run_overdue_job)


def lose_contact_until_reset(sim: Simulation, node: Node, seconds: int) -> None:
    """Let the network card of a member without HA hang, until somebody resets the node."""
    lose_contact(sim, node, seconds)
    sim.schedule(sim.time + seconds, lose_power, node, RESET_SECONDS)


def _power_off(sim: Simulation, node: Node, outage: Span, seconds_off: int, ha_delay: int) -> None:
    node.uptimes[-1].end = sim.time
    if seconds_off > MAX_REBOOT_SECONDS:
        sim.schedule(sim.time + ha_delay, _recover_ha_guests, node)
    if seconds_off != FOREVER:
        sim.schedule(sim.time + seconds_off, boot, node, outage)


def _recover_ha_guests(sim: Simulation, lost: Node) -> None:
    """Move the HA guests of a fenced node. The only trace is a start on the new node."""
    for guest in sim.history.list_guests(lost.name):
        if guest.ha_state:
            sim.move(guest, _pick_ha_target(sim, lost))
            sim.history.locked.discard(guest)
            if guest.ha_state == "started":
                guest_actions.start_by_ha(sim, guest, Verb.HA_RECOVERY)


def bulk_start(sim: Simulation, node: Node, user: str, guests: list[Guest]) -> None:
    task = sim.begin_task(node.name, "startall", "", user)
    for guest in guests:
        if not (guest.is_running or guest.ha_state):
            task.log.append(f"Starting {guest.noun} {guest.vm_id}")
            guest_actions.start(sim, guest, user)
    sim.end_task(task)
    sim.history.facts.append(Fact(Verb.BULK_START, task.span, node.name, user=user))


def bulk_shutdown(sim: Simulation, node: Node, user: str, slow_guest: Guest | None = None) -> None:
    """Shut a node's guests down. The task never gets past `slow_guest`, and so fails."""
    task = sim.begin_task(node.name, "stopall", "", user)
    for guest in reversed(sim.history.list_guests(node.name)):
        if guest.is_running and not guest.ha_state:
            task.log.append(f"Stopping {guest.noun} {guest.vm_id} (timeout = 180 seconds)")
            if guest is slow_guest:
                break
            if guest.ignores_shutdowns and not _is_job_near(sim):
                guest_actions.kill_after_timeout(sim, guest, user)
            else:
                guest_actions.stop(sim, guest, user)
    fact = Fact(Verb.BULK_SHUTDOWN, task.span, node.name, user=user)
    sim.history.facts.append(fact)
    if slow_guest:  # the bulk shutdown ran, and it also failed
        sim.history.facts.append(fact._replace(succeeded=False))
    else:
        sim.end_task(task)


def _is_job_near(sim: Simulation) -> bool:
    """Nothing else happens during an action, so the wait for a kill would delay the backup job."""
    job = sim.history.job
    return bool(job and list_daily_times(job.hour * HOUR, sim.time - MINUTE, sim.time + 4 * MINUTE))


def update_package_index(sim: Simulation, node: Node) -> None:
    """Run the task that every node runs once a night, also without a network."""
    task = sim.begin_task(node.name, "aptupdate", "", ROOT)
    sim.wait(2, 9)
    sim.end_task(task)


def fail_to_remove_osd(sim: Simulation, node: Node, user: str, osd_id: int) -> None:
    """Run a task whose numeric ID is not that of a guest."""
    task = sim.begin_task(node.name, "cephdestroyosd", osd_id, user)
    sim.end_task(task, "got timeout")
    sim.history.facts.append(Fact(Verb.OSD_REMOVAL, task.span, node.name, None, user, False))
