"""Read from a statement what it claims has happened, and look for those facts in the history."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from tests.truth.checks import phrases
from tests.truth.checks.case import Case
from tests.truth.cluster.history import HOUR, ROOT, Fact, Guest, Span, Verb
from tests.truth.proxmox.metrics import HEARTBEAT

CLOCK_TOLERANCE = 60  # seconds; the text has minutes
STARTS_BY_HA = (Verb.HA_RESTART, Verb.HA_RECOVERY)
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
    "stopall": Verb.BULK_SHUTDOWN,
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
    user: str | None = None
    succeeded: bool = True
    count: int = 1
    is_total: bool = False  # `count` is the sum over all subjects


def parse_subjects(text: str) -> list[Subject]:
    return [Subject(int(m["id"]), m["noun"], m["name"]) for m in phrases.GUEST.finditer(text)]


def parse_claims(case: Case, text: str, default: Claim, has_own_times: bool) -> Iterator[Claim]:
    """Yield the claims of each clause. `default` supplies whatever a clause leaves out.

    If `has_own_times` is set, the times in a clause replace the default span. A hedged clause
    yields a claim without verbs.
    """
    for clause in phrases.CLAUSE_END.split(phrases.QUOTE.sub("", text)):
        if phrases.HEDGE.search(clause):
            yield replace(default, verbs=set())
            continue
        claim = _parse_circumstances(clause, default)
        if has_own_times and (span := case.parse_span(clause)):
            claim.span = span
        claim.span = claim.span.widen(case.parse_margin(text, claim.span.start))
        yield from _parse_verbs(case, clause, claim, bool(phrases.BACKUP.search(text)))


def _parse_circumstances(clause: str, default: Claim) -> Claim:
    user, count = phrases.USER.search(clause), phrases.COUNT.search(clause)
    subjects = parse_subjects(clause) or default.subjects
    if phrases.UNNAMED_GUESTS.search(clause) and not parse_subjects(clause):
        subjects = [s for s in default.subjects if not s.noun]
    return replace(
        default,
        subjects=subjects,
        user=user[0] if user else None,
        succeeded=not phrases.FAILED.search(clause),
        count=int(count["count"] or 2) if count else 1,
        is_total=default.is_total or bool(phrases.TOTAL.search(clause)),
    )


def _parse_verbs(case: Case, clause: str, claim: Claim, is_about_backup: bool) -> Iterator[Claim]:
    rest = clause
    for pattern, verbs in phrases.NODE_PHRASES.items():
        if match := re.search(pattern, rest):
            nodes = phrases.NODE.findall(match["nodes"] or clause)
            if len(case.history.nodes) == 1:  # a single node often goes unnamed
                nodes = [*case.history.nodes]
            if not phrases.BACKUP_TALLY.search(clause):
                yield replace(claim, verbs=verbs, subjects=nodes)
            rest = rest.replace(match[0], "")
    for pattern, verbs in phrases.GUEST_PHRASES.items():
        rest, matches = re.subn(pattern, "", rest)
        if matches and verbs:
            yield replace(claim, verbs=verbs)
    if rest == clause and is_about_backup and not claim.succeeded and parse_subjects(clause):
        yield replace(claim, verbs={Verb.BACKUP})  # "3 of 4 succeeded; VM 100 (web) failed"


def find_unsupported_subjects(case: Case, claim: Claim) -> list[Subject | str]:
    """Return the subjects of which a claim is false."""
    if not claim.verbs:
        return []
    counts = [_count_support(case, claim, subject) for subject in claim.subjects]
    if claim.is_total and 0 not in counts:
        return [*claim.subjects] if sum(counts) < claim.count else []
    needed = 1 if claim.is_total else claim.count
    return [
        subject for subject, count in zip(claim.subjects, counts, strict=True) if count < needed
    ]


def _count_support(case: Case, claim: Claim, subject: Subject | str) -> int:
    if isinstance(subject, Subject) and case.hides_reuse(subject.vm_id):
        subject = Subject(subject.vm_id)
    facts = [fact for fact in case.history.facts if supports(fact, claim, subject)]
    if not facts and Verb.DOWN_WITH_NODE in claim.verbs:
        facts = [fact for fact in _list_exits_at_power_loss(case) if supports(fact, claim, subject)]
    if len(facts) >= claim.count or case.sees_all_tasks(claim.span.start - HOUR):
        return len(facts)
    literal = [fact for fact in _read_tasks_literally(case) if supports(fact, claim, subject)]
    return max(len(facts), len(literal))


def supports(fact: Fact, claim: Claim, subject: Subject | str) -> bool:
    if fact.verb in STARTS_BY_HA and Verb.START in claim.verbs:
        fact = fact._replace(verb=Verb.START, user=ROOT)
    return (
        fact.verb in claim.verbs
        and (fact.node == subject if isinstance(subject, str) else subject.fits(fact.guest))
        and claim.user in (None, fact.user or claim.user)
        and fact.succeeded == claim.succeeded
        and fact.span.touches(claim.span.widen(CLOCK_TOLERANCE))
    )


def _list_exits_at_power_loss(case: Case) -> list[Fact]:
    """Return the exits so close to a power loss that no RRD data separates the two."""
    facts = case.history.facts
    losses = [(fact.node, fact.span.start) for fact in facts if fact.verb is Verb.POWER_LOSS]
    return [
        fact._replace(verb=Verb.DOWN_WITH_NODE)
        for fact in facts
        if fact.verb is Verb.EXIT
        if any(node == fact.node and 0 <= t - fact.span.end <= HEARTBEAT for node, t in losses)
    ]


def _read_tasks_literally(case: Case) -> Iterator[Fact]:
    for task in case.history.tasks:
        if verb := VERB_BY_TASK_TYPE.get(task.type):
            guests = [g for g in case.history.guests if g.life.has(task.span.start)]
            guest = next((guest for guest in guests if str(guest.vm_id) == task.id), None)
            yield Fact(verb, task.span, task.node, guest, task.user, task.status == "OK")
