"""Recognize the situations in a history that are easiest to misreport."""

from collections.abc import Iterator
from itertools import pairwise

from tests.truth.checks.silence import list_dead_guests
from tests.truth.cluster.backups import STORAGE_ERROR
from tests.truth.cluster.history import DAY, FOREVER, HA, MINUTE, ROOT, Fact, History, Task, Verb
from tests.truth.proxmox.task_lists import list_retained_tasks

SITUATIONS = {
    "maintenance",
    "migration back by HA",
    "slow migration during a shutdown",
    "failover after a shutdown",
    "recovery after a crash",
    "logs of HA on an offline node",
    "backup job without its storage",
    "crash after a bulk shutdown by root",
    "reused ID",
    "kill in a shutdown",
    "silent network cards",
    "dead guest whose start is forgotten",
    "dead guest whose stop is older than the tasks",
    "dead guest with a long task",
    "node that is still cut off",
    "cut-off node whose network came back",
    "cut-off node that was reset",
    "power failure during a node's bulk shutdown",
    "power failure during a shutdown by HA",
    "power failure during a user's shutdown",
    "power failure during a backup job",
    "power failure during a manual backup",
}
INTERRUPTED_SHUTDOWNS = {ROOT: "a node's bulk shutdown", HA: "a shutdown by HA"}  # by actor


def find_situations(history: History) -> Iterator[str]:
    """Yield the situations of the last day, which every call without a period is about."""
    facts = [fact for fact in history.facts if fact.span.end > history.now - DAY]
    tasks = [task for task in history.tasks if task.span.end > history.now - DAY]
    shutdowns = [fact for fact in facts if fact.verb is Verb.NODE_SHUTDOWN]
    if any(node.in_maintenance for node in history.nodes.values()):
        yield "maintenance"
    if any(s.end > history.now - DAY for node in history.nodes.values() for s in node.silences):
        yield "silent network cards"
    for fact in facts:
        is_in_shutdown = any(shutdown.span.has(fact.span.start) for shutdown in shutdowns)
        if fact.verb is Verb.KILL:
            yield "kill in a shutdown"
        if fact.verb is Verb.HA_RECOVERY:
            yield "failover after a shutdown" if is_in_shutdown else "recovery after a crash"
        if fact.verb is Verb.MIGRATE and is_in_shutdown and fact.span.seconds > 10 * MINUTE:
            yield "slow migration during a shutdown"
        if fact.verb is Verb.MIGRATE and fact.user == HA and _is_return(fact, facts):
            yield "migration back by HA"
        if (
            fact.verb is Verb.CREATE
            and sum(g.vm_id == fact.guest.vm_id for g in history.guests) > 1
        ):
            yield "reused ID"
    if any(task.actor == HA and not history.nodes[task.node].is_online for task in tasks):
        yield "logs of HA on an offline node"
    if len(history.nodes) > 1 and any(t.status == STORAGE_ERROR and not t.id for t in tasks):
        yield "backup job without its storage"
    for node in history.nodes:
        own = [f for f in facts if f.node == node and not f.guest and f.verb is not Verb.CRASH]
        for first, second in pairwise(own):
            if (first.verb, first.user, second.verb) == (Verb.BULK_SHUTDOWN, ROOT, Verb.POWER_LOSS):
                yield "crash after a bulk shutdown by root"
    yield from _find_hidden_deaths(history)
    yield from _find_disconnections(facts)
    yield from _find_interruptions(tasks)


def _find_disconnections(facts: list[Fact]) -> Iterator[str]:
    crashes = {(fact.node, fact.span.start) for fact in facts if fact.verb is Verb.CRASH}
    for fact in facts:
        if fact.verb is not Verb.DISCONNECTION or fact.span.seconds < 30 * MINUTE:
            continue
        if fact.span.end == FOREVER:
            yield "node that is still cut off"
        elif (fact.node, fact.span.end) in crashes:
            yield "cut-off node that was reset"
        else:
            yield "cut-off node whose network came back"


def _find_interruptions(tasks: list[Task]) -> Iterator[str]:
    for task in (task for task in tasks if task.status == "unexpected status"):
        if task.type == "vzdump":
            action = "a backup job" if task.user == ROOT else "a manual backup"
        else:
            action = INTERRUPTED_SHUTDOWNS.get(task.actor, "a user's shutdown")
        yield f"power failure during {action}"


def _find_hidden_deaths(history: History) -> Iterator[str]:
    for guest in list_dead_guests(history):
        oldest = list_retained_tasks(history, guest.node)[-1].span.start
        if guest in history.locked:
            yield "dead guest with a long task"
        elif guest.runs[-1].end < oldest:
            yield "dead guest whose stop is older than the tasks"
        elif guest.runs[-1].start < oldest:
            yield "dead guest whose start is forgotten"


def _is_return(migration: Fact, facts: list[Fact]) -> bool:
    target = migration.guest.node_at(migration.span.end)
    return any(
        (fact.verb, fact.guest, fact.user, fact.node) == (Verb.MIGRATE, migration.guest, HA, target)
        for fact in facts
        if fact.span.start < migration.span.start
    )
