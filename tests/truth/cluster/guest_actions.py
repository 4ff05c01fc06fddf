"""What happens to a guest, with the tasks that Proxmox runs for it."""

from tests.truth.cluster.history import (
    HA,
    HA_LOG_LINE,
    MIB,
    ROOT,
    Fact,
    Guest,
    Span,
    Verb,
    format_duration,
    format_time,
)
from tests.truth.cluster.simulation import Simulation

NAMES = ("web", "db", "mail", "wiki", "git", "dns", "shop", "blog", "cache", "proxy", "erp")
START_ERROR = "bridge 'vmbr9' does not exist"
KILL_LINE = "VM still running - terminating now with SIGTERM"
MIGRATION_ERROR = "Problem found while scanning volumes - can't migrate VM - check log"
LONG_START_ERROR = (
    "unable to activate storage 'usb' - directory is expected to be a mount point but is not "
    "mounted: '/mnt/usb'"
)


def create(sim: Simulation, node: str, user: str, kind: str, starts: bool) -> Guest:
    """Create a guest with the lowest free ID, which is the one that Proxmox offers."""
    history, random, began = sim.history, sim.random, sim.time
    number = len(history.guests)
    guest = Guest(
        vm_id=next(vm_id for vm_id in range(100, 999) if not history.find_guest(vm_id)),
        kind=kind,
        name=f"{NAMES[number % len(NAMES)]}-{number:02}",
        node=node,
        life=Span(began),
        cores=random.choice((1, 2, 4, 8)),
        idle_cpu=random.choice((0.004, 0.01, 0.02, 0.08)),
        memory=(300 + 70 * number) * MIB,
        onboot=sim.chance(0.6),
        placements=[(began, node)],
    )
    history.guests.append(guest)
    with sim.guest_task(guest, "create", user):
        sim.wait(1, 8)
        if starts:  # the creation runs the start as a task of its own
            start(sim, guest, user)
    sim.record(Verb.CREATE, guest, began, user)
    return guest


def destroy(sim: Simulation, guest: Guest, user: str) -> None:
    with sim.guest_task(guest, "destroy", user) as task:
        sim.wait(0, 3)
    guest.life.end = sim.time
    sim.record(Verb.DESTROY, guest, task.span.start, user)


def run_start_task(sim: Simulation, guest: Guest, user: str | None, status: str = "OK") -> None:
    with sim.guest_task(guest, "start", user, status):
        sim.wait(0, 1)
        sim.begin_run(guest)
        sim.wait(1, 4)


def run_stop_task(sim: Simulation, guest: Guest, user: str | None, action: str) -> None:
    """Run a "shutdown" or "stop" task. The task is also OK for a VM that is stopped already."""
    with sim.guest_task(guest, action, user):
        sim.wait(1, 2 if action == "stop" else 12)
        if guest.is_running:
            sim.end_run(guest)


def start_by_ha(sim: Simulation, guest: Guest, verb: Verb = Verb.START) -> None:
    began = sim.time
    run_start_task(sim, guest, None)
    sim.record(verb, guest, began, HA)


def stop_by_ha(sim: Simulation, guest: Guest) -> None:
    began = sim.time
    run_stop_task(sim, guest, None, "shutdown")
    sim.record(Verb.SHUTDOWN, guest, began, HA)


def _ask_ha(sim: Simulation, guest: Guest, user: str, request: str, target: str = "") -> None:
    """Queue a request. HA carries it out a few seconds later, as root@pam."""
    task = sim.begin_task(guest.node, f"ha{request}", guest.vm_id, user)
    subject = f"for {guest.noun} {guest.vm_id}"
    line = f"migration {subject} to node {target}" if target else f"{request} {subject}"
    task.log.append(f"Requesting HA {line}")
    sim.wait(1, 3)
    sim.end_task(task)
    sim.wait(5, 14)


def start(sim: Simulation, guest: Guest, user: str) -> None:
    began = sim.time
    if guest.ha_state:
        _ask_ha(sim, guest, user, "start")
        guest.ha_state = "started"
    run_start_task(sim, guest, None if guest.ha_state else user)
    sim.record(Verb.START, guest, began, user)


def fail_to_start(sim: Simulation, guest: Guest, user: str, error: str = START_ERROR) -> None:
    with sim.guest_task(guest, "start", user, error) as task:
        sim.wait(0, 1)
    sim.record(Verb.START, guest, task.span.start, user, succeeded=False)


def start_despite_error(sim: Simulation, guest: Guest, user: str) -> None:
    """Start a container whose task fails although the container runs."""
    began = sim.time
    run_start_task(sim, guest, user, f"unable to get PID for CT {guest.vm_id} (not running?)")
    sim.record(Verb.START, guest, began, user, succeeded=False)
    sim.record(Verb.START, guest, began, user)


def stop(sim: Simulation, guest: Guest, user: str, force: bool = False) -> None:
    began = sim.time
    if guest.ha_state:
        _ask_ha(sim, guest, user, "stop")
        guest.ha_state = "stopped"
    run_stop_task(sim, guest, None if guest.ha_state else user, "stop" if force else "shutdown")
    sim.record(Verb.FORCE_STOP if force else Verb.SHUTDOWN, guest, began, user)


def ignore_shutdown(sim: Simulation, guest: Guest, user: str) -> None:
    with sim.guest_task(guest, "shutdown", user, "VM quit/powerdown failed - got timeout") as task:
        sim.wait(60, 63)
    sim.record(Verb.SHUTDOWN, guest, task.span.start, user, succeeded=False)


def kill_after_timeout(sim: Simulation, guest: Guest, user: str) -> None:
    """Run the shutdown of a bulk action, which ends with OK although it kills the VM."""
    with sim.guest_task(guest, "shutdown", user) as task:
        sim.wait(181, 183)
        task.log.append(KILL_LINE)
        sim.end_run(guest)
    sim.record(Verb.SHUTDOWN, guest, task.span.start, user)
    sim.record(Verb.KILL, guest, sim.time, user)


def begin_interrupted_shutdown(sim: Simulation, guest: Guest, user: str) -> None:
    """Begin a shutdown that the guest has not finished when its node loses power.

    `user` can be HA. The failure lasts as long as the task, which ends when the node is back.
    """
    task_user = ROOT if user == HA else user
    task = sim.begin_task(guest.node, guest.task_type("shutdown"), guest.vm_id, task_user)
    if user == HA:
        task.log.append(HA_LOG_LINE)
    sim.history.facts.append(Fact(Verb.SHUTDOWN, task.span, guest.node, guest, user, False))
    sim.wait(2, 55)


def shut_down_again(sim: Simulation, guest: Guest, user: str) -> None:
    began = sim.time
    run_stop_task(sim, guest, user, "shutdown")
    sim.record(Verb.NEEDLESS_SHUTDOWN, guest, began, user)


def reboot(sim: Simulation, guest: Guest, user: str) -> None:
    """Reboot a guest. A VM's reboot task only stops it, and root@pam then starts it."""
    began = sim.time
    with sim.guest_task(guest, "reboot", user):
        sim.wait(1, 9)
        sim.end_run(guest)
        if guest.kind == "lxc":
            sim.wait(1, 3)
            sim.begin_run(guest)
    if guest.kind == "qemu":
        sim.wait(0, 3)
        if guest.ha_state:
            _ask_ha(sim, guest, ROOT, "start")
        run_start_task(sim, guest, None if guest.ha_state else ROOT)
    sim.record(Verb.REBOOT, guest, began, user)


def stop_before_reboot(sim: Simulation, guest: Guest, user: str, other_user: str) -> None:
    """Shut a VM down while another user's reboot waits for its lock. That reboot does nothing."""
    with (
        sim.guest_task(guest, "shutdown", user) as task,
        sim.guest_task(guest, "reboot", other_user),
    ):
        sim.wait(3, 8)
        sim.end_run(guest)
    sim.record(Verb.SHUTDOWN, guest, task.span.start, user)
    sim.record(Verb.NEEDLESS_REBOOT, guest, task.span.start, other_user)


def exit_without_task(sim: Simulation, guest: Guest) -> None:
    """Let a guest crash, or shut down from inside. HA starts it again."""
    sim.end_run(guest)
    sim.record(Verb.EXIT, guest, sim.time)
    if guest.ha_state:
        sim.wait(3, 12)
        start_by_ha(sim, guest, Verb.HA_RESTART)


def reboot_from_inside(sim: Simulation, guest: Guest) -> None:
    """Reboot a container from inside, which only resets its uptime."""
    began = sim.time
    sim.end_run(guest)
    sim.wait(1, 3)
    sim.begin_run(guest)
    sim.record(Verb.REBOOT_INSIDE, guest, began)


def migrate(sim: Simulation, guest: Guest, user: str, target: str, seconds: int = 0) -> None:
    """Migrate a guest. A running VM moves live, and a running container is restarted.

    `user` can be HA. Copying a VM's memory takes `seconds` longer than usual.
    """
    began = sim.time
    if guest.ha_state and user != HA:
        _ask_ha(sim, guest, user, "migrate", target)
        sim.ha_homes.pop(guest, None)
    if guest.ha_state and guest.kind == "lxc" and guest.is_running:  # HA uses three tasks
        stop_by_ha(sim, guest)
        _run_migration_task(sim, guest, None, target)
        sim.wait(12, 15)
        start_by_ha(sim, guest)
    else:
        _run_migration_task(sim, guest, None if guest.ha_state else user, target, seconds)
    sim.record(Verb.MIGRATE, guest, began, user)


def _run_migration_task(
    sim: Simulation, guest: Guest, user: str | None, target: str, seconds: int = 0
) -> None:
    restarts = guest.is_running and guest.kind == "lxc"
    with sim.guest_task(guest, "migrate", user) as task:
        if restarts:
            task.log.append(f"{format_time(sim.time)} shutdown CT {guest.vm_id}")
            sim.wait(2, 8)
            sim.end_run(guest)
        task.log.append(_format_migration_start(sim, guest, target))
        sim.wait(1, 3)
        if guest.is_running:
            _migrate_live(sim, guest, target, task.log, seconds)
        else:
            sim.move(guest, target)
        if restarts:
            task.log.append(f"{format_time(sim.time)} start container on target node")
            run_start_task(sim, guest, ROOT)
        duration = format_duration(sim.time - task.span.start)
        task.log.append(
            f"{format_time(sim.time)} migration finished successfully (duration {duration})"
        )


def fail_to_migrate(sim: Simulation, guest: Guest, user: str, target: str) -> None:
    with sim.guest_task(guest, "migrate", user, "migration aborted") as task:
        task.log.append(_format_migration_start(sim, guest, target))
        sim.wait(0, 2)
        summary = f"migration aborted (duration {format_duration(sim.time - task.span.start)})"
        task.log.append(f"{format_time(sim.time)} ERROR: {summary}: {MIGRATION_ERROR}")
    sim.record(Verb.MIGRATE, guest, task.span.start, user, succeeded=False)


def _format_migration_start(sim: Simulation, guest: Guest, target: str) -> str:
    route = f"{guest.noun} {guest.vm_id} to node '{target}' (10.99.0.1{target[-1]})"
    return f"{format_time(sim.time)} starting migration of {route}"


def _migrate_live(sim: Simulation, guest: Guest, target: str, log: list[str], seconds: int) -> None:
    log.append(f"{format_time(sim.time)} starting VM {guest.vm_id} on remote node '{target}'")
    start_task = sim.begin_task(target, "qmstart", guest.vm_id, ROOT)
    sim.wait(1, 3)
    sim.end_task(start_task)
    sim.wait(seconds + 2, seconds + 6)
    sim.end_run(guest)
    sim.move(guest, target)
    sim.begin_run(guest)
    log.append(f"{format_time(sim.time)} migration status: completed")
    sim.wait(3, 5)
