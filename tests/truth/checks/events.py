"""Check that what the timeline and the findings say has happened did happen."""

from collections.abc import Iterable, Iterator

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, find_event_span
from tests.truth.checks.claims import (
    Claim,
    Subject,
    find_unsupported_subjects,
    parse_claims,
    parse_subjects,
)
from tests.truth.cluster.history import HOUR, MINUTE, Verb

MAX_UNSTATED_SECONDS = 15 * MINUTE  # by which a range may end before its last action ended


def parse_event(case: Case, event: Row) -> list[Claim]:
    named = parse_subjects(event["text"])
    unnamed = [Subject(id_) for id_ in event["vm_ids"] if all(s.vm_id != id_ for s in named)]
    subjects = named + unnamed if phrases.UNNAMED_GUESTS.search(event["text"]) else named or unnamed
    default = Claim(set(), subjects, find_event_span(event))
    return list(parse_claims(case, event["text"], default, has_own_times=False))


def check_claims(case: Case, text: str, claims: Iterable[Claim]) -> Iterator[Fault]:
    for claim in claims:
        for subject in find_unsupported_subjects(case, claim):
            verbs = " or ".join(sorted(verb.name for verb in claim.verbs))
            outcome = "" if claim.succeeded else "failed "
            amount = "no" if claim.count == 1 else "too few"
            reason = f"{amount} {outcome}{verbs} of {subject} by {claim.user or 'anybody'}"
            yield Fault(reason, text, claim.span, getattr(subject, "vm_id", None))


def check_timeline(case: Case) -> Iterator[Fault]:
    for event in case.events:
        text, span = event["text"], find_event_span(event)
        claims = parse_event(case, event)
        if not (claims or phrases.BACKUP_TALLY.search(text)):
            yield Fault("checks/phrases.py does not know this wording", text, span)
        yield from check_claims(case, text, claims)
        yield from _check_fields_agree_with_text(case, event)
        yield from _check_backup_tally(case, event)


def _check_fields_agree_with_text(case: Case, event: Row) -> Iterator[Fault]:
    text, span = event["text"], find_event_span(event)
    users = phrases.USER.findall(text)
    if users and event["user"] and event["user"] not in users:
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
    if case.period and not span.touches(case.period.widen(case.find_step(span.start))):
        yield Fault("the event is outside the period", text, span)


def _check_backup_tally(case: Case, event: Row) -> Iterator[Fault]:
    if not (tally := phrases.BACKUP_TALLY.search(event["text"])):
        return
    span, nodes = find_event_span(event), phrases.NODE.findall(event["text"])
    outcomes = [
        fact.succeeded
        for fact in case.history.facts
        if fact.verb is Verb.BACKUP and fact.span.touches(span)
        if not nodes or fact.node in nodes
    ]
    good, bad = int(tally["good"]), int(tally["all"]) - int(tally["good"])
    if good > outcomes.count(True) or bad > outcomes.count(False):
        reason = f"{outcomes.count(True)} of {len(outcomes)} backups succeeded"
        yield Fault(reason, event["text"], span)


def _parse_findings(case: Case) -> Iterator[tuple[str, list[Claim]]]:
    """Yield the dated statements outside the timeline, such as warnings, with their claims."""
    event_texts = {event["text"] for event in case.events}
    for text in case.sentences:
        span = case.parse_span(text)
        if span and text not in event_texts and not phrases.CPU_PEAK.search(text):
            default = Claim(set(), parse_subjects(text), span, is_total=True)
            yield text, list(parse_claims(case, text, default, has_own_times=True))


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
