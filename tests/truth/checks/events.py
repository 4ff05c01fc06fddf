"""Check that what the timeline and the findings say has happened did happen."""

from collections.abc import Iterable, Iterator, Sequence

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, find_event_span
from tests.truth.checks.claims import (
    CLOCK_TOLERANCE,
    NODE_EVENTS,
    Claim,
    Subject,
    find_contradictions,
    parse_claims,
    parse_subjects,
)
from tests.truth.cluster.history import HOUR, MINUTE, Guest, Span, Verb

MAX_UNSTATED_SECONDS = 15 * MINUTE  # by which a range may end before its last action ended


def parse_event(case: Case, event: Row) -> list[Claim]:
    """Return an event's claims. Many checks need them, so each event is parsed only once."""
    if id(event) not in case.claims_by_event:
        case.claims_by_event[id(event)] = _parse_event(case, event)
    return case.claims_by_event[id(event)]


def _parse_event(case: Case, event: Row) -> list[Claim]:
    named = parse_subjects(event["text"])
    unnamed = [Subject(id_) for id_ in event["vm_ids"] if all(s.vm_id != id_ for s in named)]
    subjects = named + unnamed if phrases.UNNAMED_GUESTS.search(event["text"]) else named or unnamed
    actors = [event["user"]] if event["user"] else []
    default = Claim(set(), subjects, find_event_span(event), actors)
    return list(parse_claims(case, event["text"], default, is_event=True))


def check_claims(
    case: Case, text: str, claims: Iterable[Claim], others: Sequence[Claim] = ()
) -> Iterator[Fault]:
    for claim in claims:
        vm_id = getattr(claim.subjects[0], "vm_id", None) if len(claim.subjects) == 1 else None
        for reason in find_contradictions(case, claim, others):
            yield Fault(reason, text, claim.span, vm_id)


def check_timeline(case: Case) -> Iterator[Fault]:
    readings = [(event, parse_event(case, event)) for event in case.events]
    for event, claims in readings:
        others = [*claims for other, claims in readings if other is not event]
        yield from check_claims(case, event["text"], claims, others)
        yield from _check_fields_agree_with_text(case, event)
        yield from _check_stop_mode_tally(case, event)
        yield from _check_guest_counts(case, event)
        yield from _check_duration(case, event)
        yield from _check_machine_was_on_node(case, event["text"], claims)


def _check_machine_was_on_node(case: Case, text: str, claims: list[Claim]) -> Iterator[Fault]:
    """Check that a machine's history has only the boots and outages of its node at that time."""
    if not (guest := case.selected):
        return
    for claim in claims:
        is_node_event = claim.verbs & {*NODE_EVENTS, Verb.METRICS_END}
        for node in (s for s in claim.subjects if is_node_event and isinstance(s, str)):
            spans = [f.span for f in case.history.facts if f.verb in NODE_EVENTS and f.node == node]
            spans = [span for span in spans if span.touches(claim.span.widen(CLOCK_TOLERANCE))]
            if spans and not any(guest.was_on(node, span) for span in spans):
                yield Fault(f"{guest} was not on {node} then", text, claim.span, guest.vm_id)


def _check_fields_agree_with_text(case: Case, event: Row) -> Iterator[Fault]:
    text, span = event["text"], find_event_span(event)
    users = phrases.USER.findall(text)
    if users and event["user"] and event["user"] not in users:
        yield Fault(f"the event's user is {event['user']}", text, span)
    if event["user"] and phrases.BY_HA.search(text):
        yield Fault(f"the event's user is {event['user']}", text, span)
    if {subject.vm_id for subject in parse_subjects(text)} - set(event["vm_ids"]):
        yield Fault(f"the event's vm_ids are {event['vm_ids']}", text, span)
    if event["succeeded"] and phrases.FAILED.search(text):
        yield Fault("the event is marked as succeeded", text, span)
    stated = case.parse_span(text)
    if stated and not stated.widen(MINUTE).has(span.start):
        yield Fault("the event's time differs from its text", text, span)
    is_range = stated and stated.seconds > MINUTE and event["end_time"]
    if is_range and span.end - stated.end > MAX_UNSTATED_SECONDS:
        yield Fault("the range ends long before the event's end_time", text, span)
    period = case.period and case.period.widen(case.find_step(span.start))
    if period and not _extend_over_gap(case, event).touches(period):
        yield Fault("the event is outside the period", text, span)


def _extend_over_gap(case: Case, event: Row) -> Span:
    """Return an event's span. The end of a node's metrics concerns the time until its boot."""
    span = find_event_span(event)
    if not any(Verb.METRICS_END in claim.verbs for claim in parse_event(case, event)):
        return span
    boots = (uptime.start for uptime in case.history.nodes[event["node"]].uptimes)
    return Span(span.start, next((time for time in boots if time > span.end), case.history.now))


def _check_stop_mode_tally(case: Case, event: Row) -> Iterator[Fault]:
    if tally := phrases.STOP_MODE_TALLY.search(event["text"]):
        span = find_event_span(event)
        stops = [fact for fact in case.history.facts if fact.verb is Verb.STOP_FOR_BACKUP]
        count = len({fact.guest for fact in stops if fact.span.touches(span)})
        if count < int(tally["count"].replace("it", "1")):
            yield Fault(f"the backups stopped {count} machines", event["text"], span)


def _check_duration(case: Case, event: Row) -> Iterator[Fault]:
    """Check that a task which died with its node is not said to have lasted until the boot."""
    if event["succeeded"] is False and phrases.DURATION.search(event["text"]):
        span = find_event_span(event)
        for task in case.history.tasks:
            if (task.node, task.span, task.status) == (event["node"], span, "unexpected status"):
                yield Fault("the task died earlier", event["text"], span)


def _check_guest_counts(case: Case, event: Row) -> Iterator[Fault]:
    """Check the counts of machines. A plain count of a job's backups reads as that of all."""
    text, span = event["text"], find_event_span(event)
    listed_ids = {row["vm_id"] for row in case.get_list("machines")}.intersection(event["vm_ids"])
    if any(int(count) > len(listed_ids) for count in phrases.LISTED_GUESTS.findall(text)):
        yield Fault(f"the event has {len(listed_ids)} of the listed machines", text, span)
    if tally := phrases.COUNTED_BACKUPS.search(text):
        saved = _list_saved_guests(case, event)
        if int(tally["count"]) < len(saved):
            yield Fault(f"the task backed up {len(saved)} machines", text, span)


def _list_saved_guests(case: Case, event: Row) -> set[Guest]:
    """Return the guests that the first backup task of an event saved."""
    tasks = [t for t in case.history.tasks if (t.type, t.node) == ("vzdump", event["node"])]
    task = max((t for t in tasks if t.span.start <= event["time"]), key=lambda t: t.span.start)
    return {
        fact.guest
        for fact in case.history.facts
        if (fact.verb, fact.node, fact.succeeded) == (Verb.BACKUP, task.node, True)
        and task.span.contains(fact.span)
    }


def _parse_findings(case: Case) -> Iterator[tuple[str, list[Claim]]]:
    """Yield the statements outside the timeline, such as warnings, with their claims."""
    event_texts = {event["text"] for event in case.events}
    for text in case.sentences:
        if text not in event_texts:
            span = case.parse_span(text) or Span(case.history.start, case.history.now)
            yield text, list(parse_claims(case, text, Claim(set(), parse_subjects(text), span)))


def check_findings(case: Case) -> Iterator[Fault]:
    for text, claims in _parse_findings(case):
        yield from check_claims(case, text, claims)


def check_backups_concern_the_machine(case: Case) -> Iterator[Fault]:
    """Check that the failed backups in an answer about one machine were meant to include it."""
    guest = case.selected
    if not guest or case.is_impaired or not case.sees_all_tasks(guest.life.start - HOUR):
        return
    statements = [(event["text"], parse_event(case, event)) for event in case.events]
    backups = [
        f for f in case.history.facts if f.verb is Verb.BACKUP and f.guest.vm_id == guest.vm_id
    ]
    spans = [
        task.span
        for task in case.history.tasks
        if task.type == "vzdump"
        if any(f.node == task.node and f.span.touches(task.span) for f in backups)
    ]
    for text, claims in statements + list(_parse_findings(case)):
        for claim in claims:
            is_failed_backup = Verb.BACKUP_TASK in claim.verbs and not claim.succeeded
            if is_failed_backup and not any(map(claim.span.touches, spans)):
                yield Fault(f"that backup did not cover {guest}", text, claim.span, guest.vm_id)
