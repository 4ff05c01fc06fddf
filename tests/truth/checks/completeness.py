"""Check that an answer that got all responses has the outages, crashes and failures."""

from collections.abc import Iterator

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind, find_event_span
from tests.truth.checks.claims import Claim, Subject, is_about, is_reported
from tests.truth.checks.events import parse_event
from tests.truth.cluster.history import HA, HOUR, MINUTE, ROOT, Fact, Guest, Span, Verb
from tests.truth.cluster.incidents import MAX_SHUTDOWN_SECONDS

OUTAGES = {Verb.POWER_LOSS, Verb.NODE_SHUTDOWN}
STOPS = {Verb.SHUTDOWN, Verb.FORCE_STOP, Verb.EXIT, Verb.DOWN_WITH_NODE, Verb.METRICS_END}
STARTS = {Verb.START, Verb.HA_RESTART, Verb.HA_RECOVERY, Verb.REBOOT}
# What a user does to one guest. An answer that says nothing of omissions lists all of these.
ACTIONS = {Verb.CREATE, Verb.DESTROY, Verb.START, Verb.SHUTDOWN, Verb.FORCE_STOP, Verb.MIGRATE}


def _omit(fact: Fact, statement: str) -> Fault:
    moment, vm_id = Span(fact.span.start, fact.span.start), fact.guest and fact.guest.vm_id
    return Fault(f"missing: {fact}", statement, moment, vm_id, Kind.OMISSION)


def _find_window(case: Case) -> Span | None:
    """Return the time that the answer's timeline must cover."""
    if case.period:
        return case.period
    return case.last_day if "attention" in case.answer.data else None


def _list_facts_in_scope(case: Case, window: Span) -> Iterator[Fact]:
    for fact in case.history.facts:
        is_inside = window.widen(-2 * MINUTE).has(fact.span.start)
        if is_inside and case.selected in (None, fact.guest):
            yield fact


def _is_revealed_by_rrd(case: Case, fact: Fact, window: Span) -> bool:
    """Whether whole rows show the guest running before a fact, and stopped after it."""
    step, time = case.find_step_of_stops(window.start), fact.span.start
    before, after = Span(time - 2 * step, time - 1), Span(time + 1, time + 2 * step)
    if not window.widen(-step).has(time) or after.end > case.history.now:
        return False
    segments = case.api.list_segments(fact.guest.vm_id)
    ran = [s.values for s in segments if before.overlap(Span(s.start, s.end))]
    stopped = [s.values for s in segments if after.overlap(Span(s.start, s.end))]
    return all("cpu" in v for v in ran) and all(v and "cpu" not in v for v in stopped)


def _find_power_loss(case: Case, fact: Fact) -> Fact:
    losses = (other for other in case.history.facts if other.verb is Verb.POWER_LOSS)
    return next(loss for loss in losses if loss.span.start == fact.span.start)


def _is_end_of_forgotten_run(case: Case, fact: Fact, began: int) -> bool:
    """If a node has forgotten a guest's start, the tools find its crash only while it stays off."""
    oldest = case.api.retained[fact.node][-1].span.start
    return began < oldest and fact.guest.runs[-1].start > fact.span.start


def _was_being_shut_down_by_ha(case: Case, fact: Fact) -> bool:
    """The bulk shutdown was over by then, so only the guest's failed shutdown is certain."""
    return any(
        (other.verb, other.guest, other.user) == (Verb.SHUTDOWN, fact.guest, HA)
        and other.span.has(fact.span.start)
        for other in case.history.facts
    )


def _is_revealed(case: Case, fact: Fact, window: Span) -> bool:
    """Whether the data shows an outage, a crash or a failure beyond doubt."""
    if fact.verb is Verb.EXIT:
        restart = fact.span.widen(MINUTE)
        facts = [other for other in case.history.facts if other.guest is fact.guest]
        by_ha = any(f.verb is Verb.HA_RESTART and f.span.touches(restart) for f in facts)
        began = max(run.start for run in fact.guest.runs if run.start <= fact.span.start)
        by_ha = by_ha and case.sees_all_tasks(began - MINUTE)  # else it is just a start by HA
        if _is_end_of_forgotten_run(case, fact, began):
            return False
        return by_ha or (fact.guest.exists and _is_revealed_by_rrd(case, fact, window))
    if fact.verb is Verb.DOWN_WITH_NODE:
        if _was_being_shut_down_by_ha(case, fact):
            return False
        return bool(case.selected) and _is_revealed(case, _find_power_loss(case, fact), window)
    if fact.verb is Verb.POWER_LOSS:  # only the boot is exact; the loss is a gap in the RRD data
        step = case.find_step(window.start)
        is_gap = fact.span.seconds > 3 * step + 3 * MINUTE and window.widen(-step).has(
            fact.span.start
        )
        return window.widen(-MINUTE).has(fact.span.end) or is_gap
    is_failure = not fact.succeeded and fact.verb in (*ACTIONS, Verb.BACKUP_TASK)
    return is_failure or fact.verb is Verb.NODE_SHUTDOWN


def _crashed_while_shutting_down(case: Case, stop: Fact) -> bool:
    """Whether a guest's node had begun its shutdown, so that its tasks show no crash."""
    before = Span(stop.span.start - MAX_SHUTDOWN_SECONDS, stop.span.start)
    return any(
        (fact.verb, fact.node, fact.user) == (Verb.BULK_SHUTDOWN, stop.node, ROOT)
        and fact.span.touches(before)
        for fact in case.history.facts
    )


def _is_recovery_listed(case: Case, claims: list[Claim], stop: Fact) -> bool:
    """Whether the claims have the recovery by HA that followed a guest's stop."""
    outage = _find_power_loss(case, stop).span
    recoveries = [claim for claim in claims if Verb.HA_RECOVERY in claim.verbs]
    return any(
        (fact.verb, fact.guest) == (Verb.HA_RECOVERY, stop.guest)
        and outage.has(fact.span.start)
        and is_reported(fact, recoveries)
        for fact in case.history.facts
    )


def _is_listed(case: Case, claims: list[Claim], fact: Fact) -> bool:
    if fact.verb is Verb.BACKUP_TASK:
        failures = [event for event in case.events if event["succeeded"] is False]
        return any(find_event_span(event).touches(fact.span) for event in failures)
    if fact.verb is Verb.DOWN_WITH_NODE and case.selected:
        crashes = [
            claim for claim in claims if claim.verbs != OUTAGES
        ]  # not "after pve1 went offline"
        if _is_listed(case, crashes, _find_power_loss(case, fact)):
            return True
        if _crashed_while_shutting_down(case, fact) and _is_recovery_listed(case, claims, fact):
            return True
    verbs = {fact.verb}
    if fact.verb in (Verb.EXIT, Verb.DOWN_WITH_NODE, Verb.POWER_LOSS):
        verbs.add(Verb.METRICS_END)
    if fact.verb is Verb.EXIT:
        verbs |= {Verb.HA_RESTART, Verb.DOWN_WITH_NODE}
    elif fact.verb in OUTAGES:
        verbs |= {Verb.BOOT, Verb.CRASH, Verb.BOOT_AFTER_CRASH}
    return any(
        (claim.verbs & verbs or not claim.verbs)
        and claim.succeeded == fact.succeeded
        and claim.span.touches(fact.span.widen(MINUTE))
        and (not claim.subjects or any(is_about(fact, s) for s in claim.subjects))
        for claim in claims
    )


def _is_request(case: Case, fact: Fact) -> bool:
    """Whether a fact is a user's action with a good task. root@pam's can be steps of a boot."""
    has_failed_task = fact._replace(succeeded=False) in case.history.facts
    return fact.verb in ACTIONS and fact.user not in (ROOT, HA) and not has_failed_task


def check_timeline_is_complete(case: Case) -> Iterator[Fault]:
    window, text = _find_window(case), case.answer.text
    if not window or case.is_impaired or phrases.OMITTED_DISRUPTIONS.search(text):
        return
    claims = [*parse_event(case, event) for event in case.events]
    lists_everything = not phrases.OMITTED_EVENTS.search(text)
    for fact in _list_facts_in_scope(case, window):
        is_required = _is_revealed(case, fact, window) or (
            lists_everything and _is_request(case, fact)
        )
        if not is_required or _is_listed(case, claims, fact):
            continue
        if case.sees_all_tasks(fact.span.start - HOUR):
            yield _omit(fact, "No events" if phrases.NO_EVENTS.search(text) else "(the timeline)")


def _ran_again_before(stop: Fact, period: Span) -> bool:
    """Whether a guest's downtime was over when a period began, even if its node's was not."""
    return any(stop.span.start < run.start < period.start for run in stop.guest.runs)


def _is_end_of_unseen_run(case: Case, stop: Fact) -> bool:
    """Whether neither an RRD row nor HA can show that a guest still ran when its node crashed."""
    time = stop.span.start
    began = max(run.start for run in stop.guest.runs if run.start <= time)
    return not stop.guest.ha_state and time - began < case.find_step_of_stops(case.period.start) / 2


def _is_end_of_metrics_listed(case: Case, claims: list[Claim], stop: Fact) -> bool:
    """Whether a guest's metrics are said to have ended, and no later row can show its last run."""
    time = stop.span.start
    ends = [
        claim.span.end
        for claim in claims
        if Verb.METRICS_END in claim.verbs and claim.span.start <= time
        if any(is_about(stop, subject) for subject in claim.subjects)
    ]
    if not ends:
        return False
    gap, segments = Span(max(ends), time), case.api.list_segments(stop.guest.vm_id)
    measured_seconds = sum(gap.overlap(Span(s.start, s.end)) for s in segments if "cpu" in s.values)
    return measured_seconds < case.find_step_of_stops(time) / 2


def check_crashes_name_all_machines(case: Case) -> Iterator[Fault]:
    """Check that a list of the machines that went down with a node has those that HA recovered."""
    if case.is_impaired or case.selected or not case.period:
        return
    claims = [*parse_event(case, event) for event in case.events]
    stops = [fact for fact in case.history.facts if fact.verb is Verb.DOWN_WITH_NODE]
    lists = [claim for claim in claims if claim.verbs & {Verb.STOP_BEFORE_CRASH, Verb.METRICS_END}]
    times = {fact.span.start for fact in stops if _is_listed(case, lists, fact)}
    for fact in stops:
        is_due = fact.span.start in times and fact.guest.exists and case.sees_all_tasks(0)
        if not is_due or _ran_again_before(fact, case.period) or _is_end_of_unseen_run(case, fact):
            continue
        if not (_is_listed(case, claims, fact) or _is_end_of_metrics_listed(case, claims, fact)):
            yield _omit(fact, "(the machines that went down with the node)")


def check_no_events(case: Case) -> Iterator[Fault]:
    """Check that "no events" is not said without a reservation if tasks could not be listed."""
    text = case.answer.text
    if case.period and phrases.NO_EVENTS.search(text) and not phrases.MISSING_TASKS.search(text):
        for fact in _list_facts_in_scope(case, case.period):
            if fact.verb in ACTIONS:
                yield _omit(fact, "No events")


def check_hidden_tasks(case: Case) -> Iterator[Fault]:
    """Check that "no events" does not deny the shells and package updates of its period."""
    text = case.answer.text
    if case.period and phrases.NO_EVENTS.search(text) and not phrases.HIDDEN_TASKS.search(text):
        for task in case.history.tasks:
            if task.type in ("vncshell", "aptupdate") and case.period.touches(task.span):
                yield Fault(f"{task.type} is on record", "No events", task.span)


def check_failed_start_is_not_the_last_word(case: Case) -> Iterator[Fault]:
    """Check that a machine's timeline does not end with a failed start that was made up for."""
    window = _find_window(case) or Span(0, case.history.now)
    for guest in () if case.is_impaired else case.history.list_guests():
        events = [event for event in case.events if guest.vm_id in event["vm_ids"]]
        last = max(events, key=lambda event: find_event_span(event).end, default=None)
        claims = [c for c in parse_event(case, last) if Verb.START in c.verbs] if last else []
        if claims and not any(claim.succeeded for claim in claims):
            retry = Span(last["end_time"] + 1, min(last["end_time"] + MINUTE, window.end - 5))
            if any(retry.has(run.start - 1) and retry.has(run.start) for run in guest.runs):
                reason = "a good start followed at once"
                yield Fault(reason, last["text"], retry, guest.vm_id, Kind.OMISSION)


def check_stop_is_not_the_last_word(case: Case) -> Iterator[Fault]:
    """Check that the timeline of a running machine does not end with its stop."""
    if case.lost or (case.period and case.period.end < case.history.now):
        return
    claims = [(event, claim) for event in case.events for claim in parse_event(case, event)]
    for guest in case.history.list_guests():
        own = [(e, c) for e, c in claims if any(_is_guest(s, guest) for s in c.subjects)]
        stops = [(e, c) for e, c in own if c.verbs & STOPS and c.succeeded]
        stops = [(e, c) for e, c in stops if find_event_span(e).end >= guest.life.start]
        if not (stops and guest.is_running):
            continue
        event, stop = max(stops, key=lambda pair: pair[1].span.start)
        starts = [c for _, c in own if c.verbs & STARTS or not c.verbs]
        is_started = any(claim.span.end >= stop.span.start for claim in starts)
        if not is_started and case.sees_all_tasks(stop.span.start):
            reason = f"{guest} was started again"
            yield Fault(reason, event["text"], stop.span, guest.vm_id, Kind.OMISSION)


def _is_guest(subject: Subject | str, guest: Guest) -> bool:
    return isinstance(subject, Subject) and subject.fits(guest)


def _was_asked_to_stop(case: Case, guest: Guest) -> bool:
    """Whether a guest ignored a shutdown in its last run. Its exit can be the late response."""
    return any(
        fact.guest is guest and fact.verb is Verb.SHUTDOWN and guest.runs[-1].has(fact.span.start)
        for fact in case.history.facts
    )


def check_problems_are_reported(case: Case) -> Iterator[Fault]:
    """Check that the overview reports offline nodes, and the guests that are down after a crash."""
    if case.lost or "attention" not in case.answer.data:
        return
    findings = " ".join(case.get_list("attention") + case.get_list("observations"))
    for name, node in case.history.nodes.items():
        if not node.is_online and name not in findings:
            yield Fault(
                f"missing: {name} is offline", "(attention)", case.last_day, kind=Kind.OMISSION
            )
    if case.is_impaired or not case.sees_all_tasks(0):
        return
    for fact in _list_facts_in_scope(case, case.last_day):
        if fact.verb is Verb.EXIT and fact.guest.exists and fact.guest not in case.history.locked:
            is_still_down = fact.guest.runs[-1].end == fact.span.start
            is_named = fact.guest in case.find_named_guests(findings)
            is_unreported = is_still_down and not (is_named or _was_asked_to_stop(case, fact.guest))
            if is_unreported and _is_revealed(case, fact, case.last_day):
                yield _omit(fact, "(attention)")
