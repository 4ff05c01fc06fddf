"""Generate a history from a seed."""

from random import Random

from tests.truth.cluster import backups, incidents, node_actions
from tests.truth.cluster.history import (
    DAY,
    HOUR,
    MINUTE,
    ROOT,
    BackupJob,
    History,
    Node,
    Span,
    list_daily_times,
)
from tests.truth.cluster.simulation import Simulation

EARLIEST_NOW = 1_799_535_600  # 2027-01-10 00:00 in the cluster's time zone
LENGTHS = (8 * HOUR, 2 * DAY, 5 * DAY, 12 * DAY, 40 * DAY)
DAILY_RUN_SECONDS = (5 * MINUTE, 10 * MINUTE, 2 * HOUR, 9 * HOUR)
INCIDENT_COUNTS = (0, 1, 2, 4)  # of one kind in a history
HIDDEN_CRASH_AGES = (2 * HOUR, 7 * HOUR, 31 * HOUR, 3 * DAY, 9 * DAY)
HIDDEN_CRASH_SEEDS = (4, 5, 10, 12, 14, 24, 26, 30, 33, 34)  # a seed's last two digits
FIRST_SEED_WITH_SILENCES = 1_000_000
SILENCE_SECONDS = (10 * MINUTE, 40 * MINUTE, 3 * HOUR, 8 * HOUR, 2 * DAY)


def generate_history(seed: int) -> History:
    """Return the history of a cluster since its installation. Each seed always gives the same."""
    random = Random(seed)
    now = EARLIEST_NOW + random.randrange(30 * DAY)
    names = [f"pve{number + 1}" for number in range(random.choice((1, 1, 2, 3, 3, 3)))]
    nodes = {name: Node(name) for name in names}
    history = History(random.choice((8, 9)), now - random.choice(LENGTHS), now, nodes)
    history.shutdown_policy = random.choice(("conditional", "migrate"))
    sim = Simulation(history, random)
    _install(sim)
    if sim.chance(0.75):
        _schedule_backup_job(sim)
    if sim.chance(0.4):
        _schedule_daily_runs(sim)
    _schedule_basic_incidents(sim)
    for incident in incidents.INCIDENTS:
        if seed >= incident.first_seed:
            _schedule_incident(sim, incident, seed)
    if seed % 100 in HIDDEN_CRASH_SEEDS:
        _schedule_hidden_crash(sim)
    sim.run_until(now)
    backups.record_unfinished(sim)
    history.now = max(now, sim.time) + 20
    if sim.chance(0.15):
        _freeze_a_vm(sim)
    if seed >= FIRST_SEED_WITH_SILENCES and len(nodes) == 1:  # a cluster would lose the node
        _silence_network_cards(sim)
    history.facts.sort(key=lambda fact: fact.span.start)
    return history


def _install(sim: Simulation) -> None:
    for node in sim.history.nodes.values():
        node_actions.boot(sim, node)
    sim.wait(10 * MINUTE, 20 * MINUTE)
    for _ in range(sim.random.randint(2, 5)):
        incidents.create(sim)
        sim.wait(5, 90)
    for _ in range(2):
        sim.schedule(sim.time + 10 * MINUTE, incidents.put_under_ha)


def _schedule_backup_job(sim: Simulation) -> None:
    mode = "stop" if sim.chance(0.2) else "snapshot"
    job = BackupJob(sim.random.randrange(24), mode, sim.random.choice(((), (101,), (100, 102))))
    sim.history.job = job
    for due in list_daily_times(job.hour * HOUR, sim.time, sim.history.now):
        sim.schedule(due + sim.random.randint(1, 9), backups.run_job, sim.chance(0.06))
        if sim.chance(0.25 if due > sim.history.now - DAY else 0.05):
            sim.schedule(due - 30, incidents.lose_backup_storage)
        if sim.chance(0.03):
            sim.schedule(due + sim.random.randint(20, 200), incidents.lose_power)


def _schedule_daily_runs(sim: Simulation) -> None:
    """Let a script start and stop one guest every day."""
    guest = sim.random.choice(sim.history.guests)
    guest.onboot = False
    seconds = sim.random.choice(DAILY_RUN_SECONDS)
    sim.schedule(sim.time + MINUTE, incidents.stop_if_running, guest, ROOT)
    for time in list_daily_times(sim.random.randrange(DAY), sim.time, sim.history.now):
        sim.schedule(time, incidents.start_if_stopped, guest, ROOT)
        sim.schedule(time + seconds, incidents.stop_if_running, guest, ROOT)


def _schedule_basic_incidents(sim: Simulation) -> None:
    actions, weights = zip(*incidents.WEIGHT_BY_BASIC_INCIDENT.items(), strict=True)
    for action in sim.random.choices(actions, weights, k=sim.random.choice((6, 15, 30, 50))):
        sim.schedule(_choose_incident_time(sim), action)


def _schedule_incident(sim: Simulation, incident: incidents.Incident, seed: int) -> None:
    """Schedule one kind of incident, with random numbers that no other kind uses."""
    with sim.use_random(Random(f"{incident.name} {seed}")):
        for _ in range(sim.random.choice(INCIDENT_COUNTS)):
            sim.schedule(_choose_incident_time(sim), incident.action)


def _choose_incident_time(sim: Simulation) -> int:
    """Return a time that is often recent, as most statements are about the last day."""
    now = sim.history.now
    max_age = sim.random.choice((3 * HOUR, DAY, 7 * DAY, 40 * DAY, 40 * DAY))
    return sim.random.randrange(max(sim.time, now - max_age), now)


def _schedule_hidden_crash(sim: Simulation) -> None:
    """Let a guest die where it is easy to miss."""
    times = [sim.history.now - age for age in HIDDEN_CRASH_AGES]
    action = sim.random.choice((incidents.crash_on_busy_node, incidents.crash_during_hung_backup))
    sim.schedule(sim.random.choice([time for time in times if time > sim.time]), action)


def _silence_network_cards(sim: Simulation) -> None:
    """Let the network cards of a standalone host send nothing at times, also across its reboots."""
    history, random = sim.history, sim.random
    (node,) = history.nodes.values()
    for _ in range(random.choice((1, 4, 12))):
        oldest = max(history.start, history.now - random.choice((DAY, 7 * DAY, 40 * DAY)))
        start = random.randrange(oldest, history.now)
        node.silences.append(Span(start, start + random.choice(SILENCE_SECONDS)))


def _freeze_a_vm(sim: Simulation) -> None:
    """Let an IO error freeze a running VM, soon after the last thing that happened to it."""
    history = sim.history
    for guest in history.list_guests():
        if guest.kind == "qemu" and guest.is_running and guest not in history.locked:
            last = max(fact.span.end for fact in history.facts if fact.guest is guest)
            guest.frozen_since = min(last + 10 * MINUTE, history.now - 15)
            return
