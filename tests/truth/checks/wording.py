"""Split statements into clauses, and check that the tables of phrases cover each of them."""

import re
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.cluster.history import Verb
from tests.truth.proxmox.task_lists import may_be_cut

SKIPPED_PATTERNS = [re.compile(pattern) for pattern in (*phrases.READ_ELSEWHERE, *phrases.NO_CLAIM)]
MAX_SEARCHED_BACKUP_LOGS = 30  # per node
MAX_FAILED_BACKUP_LOGS = 30  # per timeline
NODE_SHUTDOWN_TIMEOUT = 180  # the log of a shorter shutdown may stay unread


class Clause(NamedTuple):
    """The phrases that were found in a clause. `text` lacks the parts that claim nothing."""

    text: str
    node_phrases: list[tuple[set[Verb], str]]  # each with the nodes that it names
    guest_phrases: list[set[Verb]]
    is_hedged: bool
    is_readable: bool


def split_clauses(statement: str) -> list[str]:
    text = phrases.QUOTED_STATUS.sub(r"\1", statement)
    return phrases.CLAUSE_END.split(phrases.QUOTE.sub("", text))


@cache
def read_clause(clause: str) -> Clause:
    text = clause
    for pattern in SKIPPED_PATTERNS:
        text = pattern.sub("", text)
    text, hedges = phrases.HEDGE.subn("", text)
    rest, node_phrases, guest_phrases = text, [], []
    for pattern, verbs in phrases.NODE_PHRASES.items():
        if match := re.search(pattern, rest):
            node_phrases.append((verbs, match.groupdict().get("nodes") or ""))
            rest = rest.replace(match[0], "")
    for pattern, verbs in phrases.GUEST_PHRASES.items():
        rest, matches = re.subn(pattern, "", rest)
        if matches:
            guest_phrases.append(verbs)
    is_unread = phrases.PAST_VERB.search(rest) or (
        rest == clause and phrases.PAST_HINT.search(rest)
    )
    return Clause(text, node_phrases, guest_phrases, bool(hedges), not is_unread)


def check_wording(case: Case) -> Iterator[Fault]:
    """Check that no claim about the past escapes the other checks, in the text or in a field."""
    prose = case.answer.text
    for table in case.usage_tables + case.figures_over_time:
        prose = prose.replace(table, "")
    statements = [line.lstrip("- ") for line in prose.splitlines()]
    statements += [*case.sentences, *(event["text"] for event in case.events)]
    statements += [row.get("stopped_by") or "" for row in case.get_list("machines")]
    clauses = {clause: text for text in statements for clause in split_clauses(text)}
    for clause, text in clauses.items():
        if not read_clause(clause).is_readable:
            reason = f"checks/phrases.py does not know {clause!r}"
            yield Fault(reason, text, case.last_day, kind=Kind.UNREADABLE)


def check_qualifiers(case: Case) -> Iterator[Fault]:
    """Check that an answer with complete evidence has no qualifiers."""
    text = case.answer.text
    has_omissions = phrases.OMITTED_EVENTS.search(text)
    if case.is_impaired or has_omissions or any(map(may_be_cut, case.api.retained.values())):
        return
    for line in [*text.splitlines(), *(event["text"] for event in case.events)]:
        if _exceeds_backup_search(case, line) or _may_lack_quick_kills(case, line):
            continue
        if phrases.UNREAD_JOB_LOGS.search(line) and _has_too_many_failed_backups(case):
            continue
        # Only a limited number of logs is read, which cuts the backups of a long period.
        is_vague = not case.period and phrases.UNREAD_BACKUPS.search(line)
        if qualifier := phrases.QUALIFIER.search(line) or is_vague:
            reason = f"nothing is missing, but the answer says {qualifier[0]!r}"
            yield Fault(reason, line, case.last_day, kind=Kind.QUALIFIER)


def _exceeds_backup_search(case: Case, line: str) -> bool:
    """Whether a line is right to say that too many logs have followed a machine's last backup."""
    if not phrases.UNREAD_LATER_LOGS.search(line):
        return False
    since = case.parse_span(line).start
    nodes = [t.node for t in case.history.tasks if t.type == "vzdump" and t.span.end >= since]
    return any(nodes.count(node) > MAX_SEARCHED_BACKUP_LOGS for node in case.history.nodes)


def _has_too_many_failed_backups(case: Case) -> bool:
    tasks = [fact for fact in case.history.facts if fact.verb is Verb.BACKUP_TASK]
    failures = [task for task in tasks if not task.succeeded]
    in_period = [task for task in failures if not case.period or task.span.touches(case.period)]
    return len(in_period) > MAX_FAILED_BACKUP_LOGS


def _may_lack_quick_kills(case: Case, line: str) -> bool:
    """Whether a line counts the kills of a VM that also had a short shutdown at that time."""
    window = case.period or case.last_day
    ids = {match["id"] for match in phrases.GUEST.finditer(line)}
    return bool(phrases.KILLS.search(line)) and any(
        task.span.seconds < NODE_SHUTDOWN_TIMEOUT and task.span.touches(window)
        for task in case.history.tasks
        if task.type == "qmshutdown" and task.status == "OK" and task.id in ids
    )
