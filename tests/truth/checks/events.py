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
from tests.truth.cluster.history import HOUR, MINUTE, Span, Verb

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


def check_findings(case: Case) -> Iterator[Fault]:
    """Check the dated statements outside the timeline, such as warnings."""
    event_texts = {event["text"] for event in case.events}
    for text in case.sentences:
        span = case.parse_span(text)
        if span and text not in event_texts and not phrases.CPU_PEAK.search(text):
            default = Claim(set(), parse_subjects(text), span, is_total=True)
            yield from check_claims(case, text, parse_claims(case, text, default, True))


def check_history_of_one_machine(case: Case) -> Iterator[Fault]:
    """Check that the failed backups in a machine's history were meant to include the machine."""
    guest = case.selected
    for event in case.events if guest else ():
        span = find_event_span(event)
        verbs = {verb for claim in parse_event(case, event) for verb in claim.verbs}
        if event["succeeded"] is not False or not verbs & {Verb.BACKUP, Verb.BACKUP_TASK}:
            continue
        namesakes = [other for other in case.history.guests if other.vm_id == guest.vm_id]
        facts = [fact for fact in case.history.facts if fact.verb is Verb.BACKUP]
        if any(fact.guest in namesakes and fact.span.touches(span) for fact in facts):
            continue
        could_tell = not case.is_impaired and case.sees_all_tasks(guest.life.start - HOUR)
        if could_tell and not phrases.HEDGE.search(event["text"]):
            reason = f"that backup did not cover {guest}"
            yield Fault(reason, event["text"], Span(span.start, span.start), guest.vm_id)
