"""Check the sentences on the VMs that shutdowns killed, and that none of those kills is missing."""

import re
from collections.abc import Iterator

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.checks.claims import parse_subjects
from tests.truth.cluster.history import HOUR, Fact, Span, Verb


def check_kills(case: Case) -> Iterator[Fault]:
    statements = [*case.sentences, *case.get_list("done")]
    matches = list(filter(None, map(phrases.KILLS.search, statements)))
    for match in matches:
        yield from _check_sentence(case, match)
    count = sum(int(match["count"] or 1) for match in matches)
    if count < len(due := _list_due_kills(case)):
        yield Fault(f"missing: {len(due)} kills", "(the kills)", due[-1].span, kind=Kind.OMISSION)


def _check_sentence(case: Case, match: re.Match[str]) -> Iterator[Fault]:
    text, last = match.string, case.parse_span(match[0])
    subjects = parse_subjects(text)
    window = _find_window(case)
    kills = [
        fact
        for fact in _list_kills(case, Span(window.start, last.end))
        if any(subject.fits(fact.guest) for subject in subjects)
    ]
    if not any(last.touches(fact.span) for fact in kills):
        yield Fault("no such kill at that time", text, last)
    if not all(any(subject.fits(fact.guest) for fact in kills) for subject in subjects):
        yield Fault("one of the VMs was not killed", text, last)
    if len(kills) < int(match["count"] or 1):
        yield Fault(f"there were {len(kills)} kills until then", text, last)
    later = [fact for fact in _list_due_kills(case) if fact.span.start > last.end]
    if match["count"] and not match["minimum"] and later:
        yield Fault(f"there is a later kill: {later[-1]}", text, last)


def _find_window(case: Case) -> Span:
    if case.period:
        return case.period
    return case.last_day if "attention" in case.answer.data else Span(0, case.history.now)


def _list_kills(case: Case, span: Span) -> list[Fact]:
    return [f for f in case.history.facts if f.verb is Verb.KILL and f.span.touches(span)]


def _list_due_kills(case: Case) -> list[Fact]:
    """Return the kills that the answer must count, unless it says that it could not check some."""
    window = _find_window(case)
    if case.is_impaired or not case.sees_all_tasks(window.start - HOUR):
        return []
    if phrases.UNCHECKED_KILLS.search(case.answer.text):
        return []
    kills = _list_kills(case, window)
    if "attention" in case.answer.data:
        return kills
    return [fact for fact in kills if case.period and fact.guest is case.selected]
