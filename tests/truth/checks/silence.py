"""Check that the overview is never silent about a guest that should run and is off."""

from collections.abc import Iterator

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.cluster.history import HOUR, Guest, History, Span, Verb
from tests.truth.proxmox import rrd

UNWANTED_STOPS = (Verb.EXIT, Verb.DOWN_WITH_NODE, Verb.SHUTDOWN_WITH_NODE, Verb.STOP_FOR_BACKUP)


def list_dead_guests(history: History) -> list[Guest]:
    """Return the guests with Start at boot that are off unintentionally, on nodes that are up."""
    return [
        guest
        for guest in history.list_guests()
        if guest.onboot and not guest.ha_state and history.nodes[guest.node].is_online
        if guest.runs and not guest.is_running and _is_off_unintentionally(history, guest)
    ]


def _is_off_unintentionally(history: History, guest: Guest) -> bool:
    stop = Span(guest.runs[-1].end, guest.runs[-1].end)
    facts = [fact for fact in history.facts if fact.guest is guest]
    # A guest can obey a shutdown after its task has timed out, and a row's step blurs the time.
    delay = HOUR + rrd.TIMEFRAMES[history.version]["day"][0]
    was_asked = any(
        fact.verb is Verb.SHUTDOWN and not fact.succeeded and fact.span.widen(delay).touches(stop)
        for fact in facts
    )
    has_new_backup = guest in history.locked and any(
        fact.verb is Verb.UNFINISHED_BACKUP and fact.span.start > history.now - HOUR
        for fact in facts
    )
    was_unwanted = any(fact.verb in UNWANTED_STOPS and fact.span.touches(stop) for fact in facts)
    return was_unwanted and not (was_asked or has_new_backup)


def check_dead_guests_are_named(case: Case) -> Iterator[Fault]:
    if case.lost or "attention" not in case.answer.data:
        return
    if phrases.UNCHECKED_ONBOOT.search(" ".join(case.get_list("not_seen"))):
        return
    problems = filter(phrases.STOPPED_GUEST_PROBLEM.search, case.get_list("attention"))
    named = case.find_named_guests(" ".join(problems))
    for guest in list_dead_guests(case.history):
        if guest not in named:
            reason = f"missing: {guest} should run, but is off"
            yield Fault(reason, "(attention)", guest.runs[-1], guest.vm_id, Kind.OMISSION)
