"""Read from a statement what it claims has happened, and look for those facts in the history."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from tests.truth.checks import phrases
from tests.truth.checks.case import Case
from tests.truth.checks.wording import read_clause, split_clauses
from tests.truth.cluster.history import FOREVER, HA, HOUR, ROOT, Fact, Guest, Span, Verb

CLOCK_TOLERANCE = 60  # seconds; the text has minutes
STARTS_BY_HA = (Verb.HA_RESTART, Verb.HA_RECOVERY)
NODE_EVENTS = {Verb.POWER_LOSS, Verb.NODE_SHUTDOWN, Verb.BOOT, Verb.CRASH, Verb.BOOT_AFTER_CRASH}
# A start or a stop during one of these is a step of it, and need not be counted.
NODE_ACTIONS = (Verb.BOOT, Verb.NODE_SHUTDOWN, Verb.BULK_START, Verb.BULK_SHUTDOWN)
GUEST_ACTIONS = (Verb.CREATE, Verb.MIGRATE, Verb.BACKUP)
STEPS = (Verb.START, Verb.SHUTDOWN, Verb.STOP_FOR_BACKUP)
# What a task says by itself. This is all that is known when the action's other tasks are missing.
VERB_BY_TASK_TYPE = {
    "qmstart": Verb.START,
    "vzstart": Verb.START,
    "hastart": Verb.START,
    "qmshutdown": Verb.SHUTDOWN,
    "vzshutdown": Verb.SHUTDOWN,
    "qmstop": Verb.FORCE_STOP,
    "vzstop": Verb.FORCE_STOP,
    "qmigrate": Verb.MIGRATE,
    "vzmigrate": Verb.MIGRATE,
}


@dataclass
class Subject:
    """A guest as a statement names it. The noun and the name can be absent."""

    vm_id: int
    noun: str | None = None
    name: str | None = None

    def fits(self, guest: Guest | None) -> bool:
        return (
            guest is not None
            and guest.vm_id == self.vm_id
            and self.noun in (None, "machine", guest.noun)
            and self.name in (None, guest.name)
        )

    def __str__(self) -> str:
        return f"{self.noun or 'machine'} {self.vm_id}{f' ({self.name})' if self.name else ''}"


@dataclass
class Claim:
    """One of `verbs` happened to each subject within `span`. A subject is a guest or a node."""

    verbs: set[Verb]
    subjects: list[Subject] | list[str]
    span: Span
    actors: Sequence[str] = ()  # one of these users did it, or HA
    succeeded: bool = True
    least: int = 1  # how often
    most: int = FOREVER
    is_total: bool = False  # the count is the sum over all subjects
    places: Sequence[str] = ()  # it happened to a guest on one of these nodes
    destinations: Sequence[str] = ()  # of a migration
    error: str = ""  # the count is that of the failures with this message
    status: str = ""  # the backup tasks ended with this error


def parse_subjects(text: str) -> list[Subject]:
    return [Subject(int(m["id"]), m["noun"], m["name"]) for m in phrases.GUEST.finditer(text)]


def parse_claims(case: Case, text: str, default: Claim, is_event: bool = False) -> Iterator[Claim]:
    """Yield the claims of each clause. `default` supplies whatever a clause leaves out.

    The first clause of an event keeps the default span, which is more precise than its text.
    A hedged clause yields a claim without verbs. A clause without a time refers to the one before
    it, as a cause does to a list of stops.
    """
    nodes = phrases.NODE.findall(text) if len(case.history.nodes) > 1 else [*case.history.nodes]
    default = replace(default, error="".join(phrases.ONLY_ERROR.findall(text)[:1]))
    clauses = [read_clause(clause) for clause in split_clauses(text)]
    for position, clause in enumerate(clauses):
        if clause.is_hedged:
            yield replace(default, verbs=set())
        if not (clause.node_phrases or clause.guest_phrases):
            continue
        claim = _parse_circumstances(clause.text, default, is_event)
        if position or not is_event:
            claim.span = case.parse_span(clause.text) or claim.span
        if not (position and case.parse_times(clause.text)):
            claim.span = claim.span.widen(case.parse_margin(text, claim.span.start))
        is_undated = position and not case.parse_times(clause.text)
        previous = clauses[position - 1].text if is_undated else ""
        for verbs, named in clause.node_phrases:
            subjects = phrases.NODE.findall(named or clause.text) or nodes
            whole = replace(claim, verbs=verbs, subjects=[*dict.fromkeys(subjects)], places=())
            if phrases.BEFORE_OUTAGE.search(clause.text):
                earlier = case.parse_span(previous) or claim.span
                # A count in such a clause is that of the guests' stops.
                whole = replace(whole, span=Span(earlier.start), least=1, most=FOREVER)
            yield from _split_list(case, clause.text, whole)
        if phrases.OR_EARLIER.search(clause.text):
            claim = replace(claim, span=Span(case.history.start, claim.span.end))
        listing = previous if parse_subjects(previous) == claim.subjects else clause.text
        for verbs in clause.guest_phrases:
            yield from _split_list(case, listing, replace(claim, verbs=verbs))


def _parse_circumstances(clause: str, default: Claim, is_event: bool) -> Claim:
    subjects = parse_subjects(clause) or default.subjects
    if phrases.UNNAMED_GUESTS.search(clause) and not parse_subjects(clause):
        subjects = [s for s in default.subjects if not s.noun]
    actors = phrases.BY_HA.findall(clause) + phrases.USER.findall(clause)
    if not actors:
        actors = [ROOT] if phrases.BY_JOB.search(clause) else default.actors
    # Outside the timeline, "VM 100 on pve1" says where the machine is now.
    places = (phrases.PLACE if is_event else phrases.PLACE_OF_FAILURE).findall(clause)
    status = "".join(phrases.STATUS.findall(clause))
    claim = replace(
        default,
        subjects=subjects,
        actors=actors,
        succeeded=not (status or phrases.FAILED.search(clause)),
        status=status,
        places=phrases.NODE.findall(" ".join(places)),
        destinations=phrases.NODE.findall(" ".join(phrases.DESTINATION.findall(clause))),
    )
    return _parse_count(clause, claim)


def _parse_count(text: str, claim: Claim) -> Claim:
    if not (count := phrases.COUNT.search(text)):
        return replace(claim, least=1, most=FOREVER)
    least = int(count["least"] or 2)
    most = FOREVER if phrases.AT_LEAST.search(text) else least
    return replace(claim, least=least, most=most, is_total=bool(phrases.TOTAL.search(text)))


def _split_list(case: Case, clause: str, claim: Claim) -> list[Claim]:
    """Split a list whose items have their own times, such as "pve1 twice ..., pve2 at 09:00"."""
    if runs := phrases.LISTED_RUNS.search(clause):
        return [_parse_run(case, run, claim) for run in phrases.RUN_SEPARATOR.split(runs[0])]
    is_about_nodes = any(isinstance(subject, str) for subject in claim.subjects)
    pattern = phrases.NODE if is_about_nodes else phrases.GUEST
    starts = [match.start() for match in pattern.finditer(clause)]
    items = [clause[start:end] for start, end in pairwise([*starts, len(clause)])]
    if len(items) < 2 or not all(map(case.parse_times, items)):
        return [claim]
    return [
        replace(
            _parse_count(item, claim),
            subjects=(pattern.findall(item) if is_about_nodes else parse_subjects(item)),
            span=_parse_item_span(case, item, claim),
        )
        for item in items
    ]


def _parse_run(case: Case, run: str, claim: Claim) -> Claim:
    """Read "Tue 22:00 (on pve2)". A backup job's run that names no node was on all of them."""
    nodes = phrases.NODE.findall(run) or [*case.history.nodes]
    return replace(claim, subjects=nodes, span=case.parse_span(run))


def _parse_item_span(case: Case, item: str, claim: Claim) -> Span:
    span = case.parse_span(item).widen(case.parse_margin(item, claim.span.start))
    return Span(case.history.start, span.end) if phrases.OR_EARLIER.search(item) else span


def find_contradictions(case: Case, claim: Claim, others: Sequence[Claim] = ()) -> Iterator[str]:
    """Say why a claim is false. Its count may leave out the facts that `others` report."""
    if not (claim.verbs and claim.subjects):
        return
    supported = [_list_support(case, claim, subject) for subject in claim.subjects]
    for subject, facts in zip(claim.subjects, supported, strict=True):
        if not facts:
            yield f"no {_describe(claim, [subject])}{_describe_nearest(case, claim, subject)}"
    if not all(supported):
        return
    groups = [([subject], facts) for subject, facts in zip(claim.subjects, supported, strict=True)]
    if claim.is_total:  # "CT 100" and "CT 100 (web)" can fit the same fact
        groups = [(claim.subjects, [*{id(f): f for facts in supported for f in facts}.values()])]
    for subjects, facts in groups:
        if len(facts) < claim.least:
            yield f"only {len(facts)} {_describe(claim, subjects)}"
        if claim.most < FOREVER:
            own = replace(claim, subjects=subjects)
            true = [fact for fact in case.history.facts if is_reported(fact, [own])]
            if len(true) <= claim.most:  # the usual case, and counting is slow
                continue
            count = sum(_must_be_counted(case, claim, fact, others) for fact in true)
            if count > claim.most:
                yield f"{count} {_describe(claim, subjects)} that no other event reports"


def _describe(claim: Claim, subjects: Sequence[Subject | str]) -> str:
    verbs = " or ".join(sorted(verb.name for verb in claim.verbs))
    text = f"{'' if claim.succeeded else 'failed '}{verbs} of {', '.join(map(str, subjects))}"
    text += f" with {claim.status}" if claim.status else ""
    return f"{text} by {' or '.join(claim.actors)}" if claim.actors else text


def _describe_nearest(case: Case, claim: Claim, subject: Subject | str) -> str:
    """Describe what happened to the subject, or to another guest with its ID, nearest in time."""
    subject = subject if isinstance(subject, str) else Subject(subject.vm_id)
    facts = [fact for fact in case.history.facts if is_about(fact, subject)]
    facts.sort(key=lambda fact: (fact.span.distance(claim.span), fact.verb not in claim.verbs))
    return f"; nearest: {facts[0]}" if facts else ""


def _list_support(case: Case, claim: Claim, subject: Subject | str) -> list[Fact]:
    known = [*case.history.facts, *_derive_facts(case, claim.verbs, subject)]
    facts = [fact for fact in known if supports(fact, claim, subject)]
    if claim.verbs == {Verb.STOP_FOR_BACKUP}:  # "a stop mode backup" lasts longer than its stop
        facts = [fact for fact in _list_stop_mode_backups(case) if supports(fact, claim, subject)]
    if len(facts) >= claim.least:
        return facts
    # HA also carries out what users ask for, so its tasks always support "HA started".
    if HA not in claim.actors and case.sees_all_tasks(claim.span.start - HOUR):
        return facts
    literal = [fact for fact in _read_tasks_literally(case) if supports(fact, claim, subject)]
    return max(facts, literal, key=len)


def _derive_facts(case: Case, verbs: set[Verb], subject: Subject | str) -> Iterator[Fact]:
    if Verb.METRICS_END in verbs:
        yield from list_metrics_ends(case, subject)
    if verbs & {Verb.TASK_START, Verb.TASK_END}:
        for task in case.history.tasks:
            yield Fact(Verb.TASK_START, Span(task.span.start, task.span.start), task.node)
            if task.status == "OK" or task.status.startswith("WARNINGS"):
                yield Fact(Verb.TASK_END, Span(task.span.end, task.span.end), task.node)


def list_metrics_ends(case: Case, subject: Subject | str) -> Iterator[Fact]:
    """Yield the moments at which the RRD file of a node or an ID ceased to show it running."""
    segments = case.api.list_segments(subject if isinstance(subject, str) else subject.vm_id)
    ends = [a.end for a, b in pairwise(segments) if "cpu" in a.values and "cpu" not in b.values]
    for end in ends:
        if isinstance(subject, str):
            yield Fact(Verb.METRICS_END, Span(end, end), subject)
            continue
        for guest in case.history.guests:
            if subject.fits(guest) and guest.life.has(end - 1):
                yield Fact(Verb.METRICS_END, Span(end, end), guest.node_at(end - 1), guest)


def _list_stop_mode_backups(case: Case) -> Iterator[Fact]:
    """Yield each stop for a backup, with the span of that guest's backup."""
    backups = [fact for fact in case.history.facts if fact.verb is Verb.BACKUP]
    for stop in (fact for fact in case.history.facts if fact.verb is Verb.STOP_FOR_BACKUP):
        spans = (b.span for b in backups if b.guest is stop.guest and b.span.has(stop.span.start))
        yield stop._replace(span=next(spans, stop.span))


def _must_be_counted(case: Case, claim: Claim, fact: Fact, others: Sequence[Claim]) -> bool:
    if fact.verb not in claim.verbs or not claim.span.contains(fact.span) or _is_step(case, fact):
        return False
    if fact.succeeded and fact._replace(succeeded=False) in case.history.facts:
        return False  # a start that worked although its task failed
    if not fact.succeeded and not any(
        task.node == fact.node and task.span.touches(fact.span) and claim.error in "".join(task.log)
        for task in case.history.tasks
    ):
        return False
    parts = [fact]
    if fact.verb is Verb.BACKUP_TASK:
        backups = (f for f in case.history.facts if f.verb is Verb.BACKUP and f.node == fact.node)
        parts += [backup for backup in backups if fact.span.contains(backup.span)]
    if fact.verb in (*NODE_EVENTS, Verb.BULK_SHUTDOWN):  # the steps of a reboot are one event
        events = (f for f in case.history.facts if f.verb in NODE_EVENTS and f.node == fact.node)
        parts += [event for event in events if event.span.touches(fact.span)]
    return not any(is_reported(part, others) for part in parts)


def is_reported(fact: Fact, claims: Sequence[Claim]) -> bool:
    return any(supports(fact, claim, subject) for claim in claims for subject in claim.subjects)


def _is_step(case: Case, step: Fact) -> bool:
    return step.verb in STEPS and any(
        fact.span.contains(step.span)
        for fact in case.history.facts
        if (fact.verb in NODE_ACTIONS and fact.node == step.node)
        or (fact.verb in GUEST_ACTIONS and fact.guest is step.guest)
    )


def is_about(fact: Fact, subject: Subject | str) -> bool:
    if isinstance(subject, str):
        return not fact.guest and fact.node == subject
    return subject.fits(fact.guest)


def supports(fact: Fact, claim: Claim, subject: Subject | str) -> bool:
    return (
        (fact.verb in claim.verbs or (fact.verb in STARTS_BY_HA and Verb.START in claim.verbs))
        and is_about(fact, subject)
        and (not (claim.actors and fact.user) or fact.user in claim.actors)
        and fact.succeeded == claim.succeeded
        and claim.status in ("", fact.status)
        and fact.span.touches(claim.span.widen(CLOCK_TOLERANCE))
        and fact.node in (claim.places or [fact.node])
        and _reached_destination(fact, claim)
    )


def _reached_destination(fact: Fact, claim: Claim) -> bool:
    if fact.verb is Verb.MIGRATE and fact.succeeded and claim.destinations:
        return fact.guest.node_at(fact.span.end) in claim.destinations
    return True


def _read_tasks_literally(case: Case) -> Iterator[Fact]:
    for task in case.history.tasks:
        if verb := VERB_BY_TASK_TYPE.get(task.type):
            guests = [g for g in case.history.guests if g.life.has(task.span.start)]
            guest = next((guest for guest in guests if str(guest.vm_id) == task.id), None)
            yield Fact(verb, task.span, task.node, guest, task.actor, task.status == "OK")
