"""Check whether the machines of a repeated reboot or bulk action were part of it every time."""

from collections.abc import Iterator
from itertools import pairwise

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, find_event_span
from tests.truth.checks.claims import NODE_EVENTS, Subject, parse_subjects
from tests.truth.checks.events import parse_event
from tests.truth.checks.wording import split_clauses
from tests.truth.cluster.history import HOUR, MINUTE, Fact, Span, Verb

MAX_SHUTDOWN_SECONDS = 15 * MINUTE  # it can wait three minutes for each VM
# By the word in a clause: the action, and what it does to a guest.
ACTION_AND_STEP = {
    "started": (Verb.BOOT, Verb.START),
    "stopped": (Verb.NODE_SHUTDOWN, Verb.SHUTDOWN),
}
BULK_ACTION_AND_STEP = {
    "started": (Verb.BULK_START, Verb.START),
    "shut down": (Verb.BULK_SHUTDOWN, Verb.SHUTDOWN),
}


def check_repeated_steps(case: Case) -> Iterator[Fault]:
    for event in case.events:
        first, *others = split_clauses(event["text"])
        if match := phrases.STEPS_OF_BULK_ACTIONS.search(first):
            kinds = [BULK_ACTION_AND_STEP[match["verbs"]]]
            yield from _check_clause(case, event, first, kinds, int(match["count"]))
        for clause in others:
            if match := phrases.STEPS_OF_NODE.search(clause):
                kinds = [kind for word, kind in ACTION_AND_STEP.items() if word in match["verbs"]]
                yield from _check_clause(case, event, clause, kinds, _count_boots(case, event))


def _count_boots(case: Case, event: Row) -> int:
    """Return the event's count. Without one, it has all shutdowns that no other event can have."""
    if match := phrases.COUNT.search(event["text"]):
        return int(match["least"] or 2)
    span = find_event_span(event)
    others = [*parse_event(case, other) for other in case.events if other is not event]
    has_rival = any(claim.verbs & NODE_EVENTS and claim.span.touches(span) for claim in others)
    if has_rival or phrases.OMITTED_EVENTS.search(case.answer.text):
        return 1
    return len(_list_actions(case, Verb.NODE_SHUTDOWN, {event["node"]}, span))


def _check_clause(
    case: Case, event: Row, clause: str, kinds: list[tuple[Verb, Verb]], count: int
) -> Iterator[Fault]:
    """Without a reservation, a clause about one node claims `count` steps for each machine."""
    span = find_event_span(event)
    nodes = set(phrases.NODE.findall(event["text"]))
    subjects = parse_subjects(clause) or [
        Subject(guest.vm_id, name=guest.name)  # an ID can have been reused within the event
        for guest in case.history.guests
        if guest.vm_id in event["vm_ids"] and guest.life.touches(span)
    ]
    outcomes = [
        [
            _has_step(case, action, step, subject)
            for action in _list_actions(case, verb, nodes, span)
        ]
        for subject in subjects
        for verb, step in kinds
    ]
    if phrases.NOT_EVERY_TIME.search(clause):
        if all(map(all, outcomes)):
            yield Fault("each machine was part of it every time", event["text"], span)
    elif len(nodes) == 1 and parse_subjects(clause) and count > 1:
        is_cut = case.period and span.start < case.period.start
        if case.sees_all_tasks(span.start - HOUR) and min(map(sum, outcomes)) < count - bool(
            is_cut
        ):
            yield Fault("not every machine was part of it every time", event["text"], span)


def _list_actions(case: Case, verb: Verb, nodes: set[str], span: Span) -> list[Fact]:
    facts = [fact for fact in case.history.facts if fact.verb is verb and fact.node in nodes]
    if verb is Verb.NODE_SHUTDOWN:
        facts += [*_list_interrupted_shutdowns(case, node) for node in nodes]
    return [fact for fact in facts if fact.span.touches(span)]


def _list_interrupted_shutdowns(case: Case, node: str) -> Iterator[Fact]:
    """Yield each bulk shutdown that a power failure followed, until the end of that outage."""
    verbs = (Verb.BULK_SHUTDOWN, Verb.BULK_START, Verb.POWER_LOSS)
    facts = (fact for fact in case.history.facts if fact.verb in verbs and fact.node == node)
    for first, second in pairwise(facts):
        is_soon = second.span.start - first.span.start < MAX_SHUTDOWN_SECONDS
        if (first.verb, second.verb) == (Verb.BULK_SHUTDOWN, Verb.POWER_LOSS) and is_soon:
            yield first._replace(span=Span(first.span.start, second.span.end))


def _has_step(case: Case, action: Fact, verb: Verb, subject: Subject) -> bool:
    return any(
        (fact.verb, fact.node, fact.succeeded) == (verb, action.node, True)
        and subject.fits(fact.guest)
        and action.span.contains(fact.span)
        for fact in case.history.facts
    )
