"""What happens to a node, and to all of its guests at once."""

from tests.truth.cluster import backups, guest_actions
from tests.truth.cluster.history import FOREVER, ROOT, Fact, Guest, Node, Span, Verb
from tests.truth.cluster.simulation import Simulation

FENCING_SECONDS = 130  # until HA starts the guests of a lost node elsewhere
MAX_REBOOT_SECONDS = 100  # HA leaves the guests of a node that is back by then


def boot(sim: Simulation, node: Node, outage: Span | None = None) -> None:
    """Boot a node. HA starts its guests, and a bulk start by root@pam those with `onboot`."""
    began = sim.time
    if outage:
        outage.end = began
    node.uptimes.append(Span(began))
    sim.wait(12, 35)
    for task in sim.history.tasks:
        if task.node == node.name and not task.status:  # its end is noticed only now
            task.span.end, task.status = sim.time, "unexpected status"
    guests = sim.history.list_guests(node.name)
    sim.history.locked -= set(guests)
    for guest in guests:
        if guest.ha_state == "started":
            since = sim.time
            guest_actions.run_start_task(sim, guest, None)
            sim.record(Verb.START, guest, since, ROOT)
    _start_all(sim, node, ROOT, [guest for guest in guests if guest.onboot])
    sim.history.facts.append(Fact(Verb.BOOT, Span(began, sim.time), node.name))


def shut_down(sim: Simulation, node: Node, seconds_off: int) -> None:
    """Shut a node down, or reboot it. A bulk shutdown by root@pam and then HA stop its guests."""
    outage = Span(sim.time)
    running = [guest for guest in sim.history.list_guests(node.name) if guest.is_running]
    _stop_all(sim, node, ROOT)
    for guest in running:
        if guest.ha_state:
            since = sim.time
            guest_actions.run_stop_task(sim, guest, None, "shutdown")
            sim.record(Verb.SHUTDOWN, guest, since, ROOT)
        sim.record(Verb.DOWN_WITH_NODE, guest, outage.start)
    sim.wait(3, 10)
    sim.history.facts.append(Fact(Verb.NODE_SHUTDOWN, outage, node.name))
    _power_off(sim, node, outage, seconds_off)


def lose_power(sim: Simulation, node: Node, seconds_off: int) -> None:
    outage = Span(sim.time)
    backups.interrupt(sim, node.name, outage)
    for guest in sim.history.list_guests(node.name):
        if guest.is_running:
            sim.end_run(guest)
            sim.record(Verb.DOWN_WITH_NODE, guest, sim.time)
    sim.history.facts.append(Fact(Verb.POWER_LOSS, outage, node.name))
    _power_off(sim, node, outage, seconds_off)


def _power_off(sim: Simulation, node: Node, outage: Span, seconds_off: int) -> None:
    node.uptimes[-1].end = sim.time
    if seconds_off > MAX_REBOOT_SECONDS:
        sim.schedule(sim.time + FENCING_SECONDS, _recover_ha_guests, node)
    if seconds_off != FOREVER:
        sim.schedule(sim.time + seconds_off, boot, node, outage)


def _recover_ha_guests(sim: Simulation, lost: Node) -> None:
    """Move the HA guests of a fenced node. The only trace is a start on the new node."""
    targets = [node.name for node in sim.history.nodes.values() if node.is_up]
    for guest in sim.history.list_guests(lost.name):
        if guest.ha_state:
            since = sim.time
            sim.move(guest, sim.random.choice(targets))
            sim.history.locked.discard(guest)
            if guest.ha_state == "started":
                guest_actions.run_start_task(sim, guest, None)
                sim.record(Verb.HA_RECOVERY, guest, since)


def bulk_start(sim: Simulation, node: Node, user: str, guests: list[Guest]) -> None:
    began = sim.time
    _start_all(sim, node, user, guests)
    sim.history.facts.append(Fact(Verb.BULK_START, Span(began, sim.time), node.name, user=user))


def bulk_shutdown(sim: Simulation, node: Node, user: str) -> None:
    began = sim.time
    _stop_all(sim, node, user)
    sim.history.facts.append(Fact(Verb.BULK_SHUTDOWN, Span(began, sim.time), node.name, user=user))


def _start_all(sim: Simulation, node: Node, user: str, guests: list[Guest]) -> None:
    task = sim.begin_task(node.name, "startall", "", user)
    for guest in guests:
        if not (guest.is_running or guest.ha_state):
            task.log.append(f"Starting {guest.noun} {guest.vm_id}")
            guest_actions.start(sim, guest, user)
    sim.end_task(task)


def _stop_all(sim: Simulation, node: Node, user: str) -> None:
    task = sim.begin_task(node.name, "stopall", "", user)
    for guest in reversed(sim.history.list_guests(node.name)):
        if guest.is_running and not guest.ha_state:
            task.log.append(f"Stopping {guest.noun} {guest.vm_id} (timeout = 180 seconds)")
            guest_actions.stop(sim, guest, user)
    sim.end_task(task)


def fail_to_remove_osd(sim: Simulation, node: Node, user: str, osd_id: int) -> None:
    """Run a task whose numeric ID is not that of a guest."""
    task = sim.begin_task(node.name, "cephdestroyosd", osd_id, user)
    sim.end_task(task, "got timeout")
    sim.history.facts.append(Fact(Verb.OSD_REMOVAL, task.span, node.name, None, user, False))
