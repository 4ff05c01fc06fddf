"""Check what an answer says about the last backup of a machine, or the lack of one."""

from collections.abc import Iterator
from datetime import datetime

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.checks.usage_table import parse_quantities
from tests.truth.cluster.backups import ARCHIVE_MIB
from tests.truth.cluster.history import (
    DAY,
    FOREVER,
    MINUTE,
    ROOT,
    ZONE,
    Fact,
    Guest,
    Span,
    Verb,
    format_time,
)


def _list_backups(case: Case, guest: Guest, succeeded: bool) -> list[Fact]:
    facts = [fact for fact in case.history.facts if fact.guest is guest]
    return [fact for fact in facts if fact.verb is Verb.BACKUP and fact.succeeded == succeeded]


def _find_task_span(case: Case, backup: Fact) -> Span | None:
    """Return the span of a backup's task, or None if the call could not list that task."""
    tasks = [task for task in case.list_visible_tasks(backup.node) if task.type == "vzdump"]
    return next((task.span for task in tasks if task.span.has(backup.span.start)), None)


def _list_recorded_backups(case: Case, guest: Guest) -> list[Fact]:
    """Return the good backups whose task the call could list, even if it got no log."""
    return [fact for fact in _list_backups(case, guest, True) if _find_task_span(case, fact)]


def _is_qualified(case: Case, guest: Guest) -> bool:
    """Whether the answer says that the guest can have a backup that it does not know."""
    return any(
        phrases.BACKUP.search(text) and phrases.HEDGE.search(text) and "unless" not in text
        for text in case.sentences
        if guest in case.find_named_guests(text)
    )


def _check_last_backup(
    case: Case, guest: Guest, stated: Span, text: str, is_qualified: bool
) -> Iterator[Fault]:
    backups = _list_backups(case, guest, True)
    spans = [_find_task_span(case, backup) or backup.span for backup in backups]
    recorded = _list_recorded_backups(case, guest)
    if not any(span.widen(MINUTE).touches(stated) for span in spans):
        yield Fault(f"{guest} had no good backup then", text, stated, guest.vm_id)
    elif recorded and not is_qualified:
        last = _find_task_span(case, recorded[-1])
        if last.start > stated.end + MINUTE:
            yield Fault(f"{guest} has a later backup", text, recorded[-1].span, guest.vm_id)


def check_backup_fields(case: Case) -> Iterator[Fault]:
    for row, guest in case.machines:
        if time := row.get("last_backup"):
            text = f"{guest}: last_backup {format_time(time)}"
            is_qualified = _is_qualified(case, guest)
            yield from _check_last_backup(case, guest, Span(time, time), text, is_qualified)
        if row.get("backup_error") and not _list_backups(case, guest, False):
            text = f"{guest}: backup_error {row['backup_error']} ({row.get('backup_error_time')})"
            span = case.parse_span(text) or case.last_day
            yield Fault("no backup of the machine failed", text, span, guest.vm_id)


def check_backup_sentences(case: Case) -> Iterator[Fault]:
    for text in case.sentences:
        job = phrases.JOB_WITHOUT_BACKUPS.search(text)
        if job and not phrases.UNREAD_RUNS.search(text):
            for guest in case.history.guests:
                yield from _check_missed_backup(case, guest, case.parse_span(job[0]), text)
        for guest in case.find_named_guests(text):
            recorded = _list_recorded_backups(case, guest)
            denial = phrases.NO_BACKUP_ON_RECORD.search(text)
            if denial and (limit := case.parse_span(denial[0])):  # where the records begin
                recorded = [backup for backup in recorded if backup.span.start > limit.end]
            denies_backups = denial or (
                phrases.NO_KNOWN_BACKUP.search(text) and not case.is_impaired
            )
            if recorded and denies_backups:
                yield Fault(f"{guest} has a good backup", text, recorded[-1].span, guest.vm_id)
            if (last := phrases.LAST_GOOD_BACKUP.search(text)) and case.parse_span(last[0]):
                stated = case.parse_span(last[0])
                yield from _check_last_backup(case, guest, stated, text, bool(last["known"]))
            if gap := phrases.NO_BACKUP_SINCE.search(text):
                since = case.parse_span(gap["since"])
                if recorded and not gap["known"] and recorded[-1].span.start > since.end:
                    yield Fault(f"{guest} has a later backup", text, since, guest.vm_id)
            if ended := phrases.KNOWN_OLDER_BACKUP.search(text):
                yield from _check_backup_under_id(case, guest, case.parse_span(ended[0]), text)
            if (missed := phrases.MISSED_BACKUP.search(text)) and case.parse_span(missed[0]):
                yield from _check_missed_backup(case, guest, case.parse_span(missed[0]), text)


def check_slower_backups(case: Case) -> Iterator[Fault]:
    """Check the date and both durations of each rise against the job's successful tasks."""
    for sentence in " ".join(case.get_list("observations")).split("take longer on ")[1:]:
        rise = phrases.SLOWER_BACKUPS.search(sentence)
        midnight = int(datetime.fromisoformat(rise["date"]).replace(tzinfo=ZONE).timestamp())
        day = Span(midnight, midnight + DAY)
        node = sentence.partition(":")[0]
        spans = [t.span for t in case.history.job.tasks if t.node == node and t.status == "OK"]
        earlier = [span.seconds for span in spans if span.start < day.start]
        later = [span.seconds for span in spans if span.start >= day.start]
        since, before = (sum(parse_quantities(rise[name])) for name in ("since", "before"))
        if not min(later, default=FOREVER) - MINUTE <= since <= max(later, default=0):
            yield Fault(f"the tasks since then took {later} s", sentence, day)
        if 2 * sum(seconds <= before + MINUTE for seconds in earlier) <= len(earlier):
            yield Fault(f"the earlier tasks took {earlier} s", sentence, day)


def _check_backup_under_id(case: Case, guest: Guest, stated: Span, text: str) -> Iterator[Fault]:
    owners = [other for other in case.history.guests if other.vm_id == guest.vm_id]
    if not any(_was_backed_up(case, owner, stated.widen(MINUTE)) for owner in owners):
        yield Fault(f"ID {guest.vm_id} had no good backup then", text, stated, guest.vm_id)


def _check_missed_backup(case: Case, guest: Guest, due: Span, text: str) -> Iterator[Fault]:
    run = Span(due.start, due.end + 60 * MINUTE)
    backups = [fact for fact in _list_backups(case, guest, True) if fact.user == ROOT]
    if any(run.has(fact.span.start) for fact in backups):
        yield Fault(f"the job backed up {guest}", text, due, guest.vm_id)


def _has_readable_log(case: Case, backup: Fact) -> bool:
    return case.history.nodes[backup.node].is_online and any(
        f"/nodes/{task.node}/tasks/{task.upid}/log" not in case.lost
        for task in case.list_visible_tasks(backup.node)
        if task.type == "vzdump" and task.span.contains(backup.span)
    )


def _count_failed(case: Case, guests: list[Guest], needs_log: bool) -> int:
    backups = [_find_last_backup(case, guest, needs_log) for guest in guests]
    return sum(not backup.succeeded for backup in backups if backup)


def _find_last_backup(case: Case, guest: Guest, needs_log: bool = False) -> Fact | None:
    backups = _list_backups(case, guest, True) + _list_backups(case, guest, False)
    backups = [backup for backup in backups if not needs_log or _has_readable_log(case, backup)]
    return max(backups, key=lambda fact: fact.span.start, default=None)


def _was_backed_up(case: Case, guest: Guest, span: Span) -> bool:
    return any(
        (_find_task_span(case, backup) or backup.span).touches(span)
        for backup in _list_backups(case, guest, True)
    )


def check_machine_tallies(case: Case) -> Iterator[Fault]:
    """Check "6 of 11 machines were backed up; 5 failed", which is about the job or all machines."""
    guests, job = case.history.list_guests(), case.history.job
    covered = [guest for guest in guests if job and guest.vm_id not in job.excluded] or guests
    for text in case.sentences:
        if not (tally := phrases.MACHINE_TALLY.search(text)):
            continue
        span = case.parse_span(tally[0]).widen(MINUTE)
        if int(tally["all"]) not in (len(covered), len(guests)):
            yield Fault(f"the job covers {len(covered)} of {len(guests)} machines", text, span)
        good = [guest for guest in guests if _was_backed_up(case, guest, span)]
        if int(tally["good"]) > len(good):
            yield Fault(f"{len(good)} of these machines had a good backup then", text, span)
        if stated := sum(map(int, phrases.FAILED_MACHINES.findall(text))):
            unknown = sum(map(int, phrases.UNKNOWN_MACHINES.findall(text)))
            # A machine counts once: as backed up, even if a later manual backup failed.
            others = [guest for guest in covered if guest not in good]
            counts = [
                _count_failed(case, scope, needs_log)
                for scope in (covered, others)
                for needs_log in (False, True)
            ]
            if not any(stated <= count <= stated + unknown for count in counts):
                yield Fault(f"the last backup of {counts[0]} machines failed", text, span)


def check_old_backups(case: Case) -> Iterator[Fault]:
    """Check "The last known backup was made on 2027-01-28, and 2 of 3 machines have none"."""
    guests = case.history.list_guests()
    for text in case.sentences:
        if not (stated := phrases.OLD_BACKUPS.search(text)):
            continue
        for date in phrases.DATE.findall(stated["dates"]):
            day = case.parse_span(f"{date} 00:00 to 23:59")
            if not any(_was_backed_up(case, guest, day) for guest in guests):
                yield Fault(f"no machine had a good backup on {date}", text, day)
        count = sum(not _list_recorded_backups(case, guest) for guest in guests)
        if stated["source"] == "on record" and int(stated["others"]) > count:
            yield Fault(f"{count} machines have no backup on record", text, case.last_day)


def check_backup_sizes(case: Case) -> Iterator[Fault]:
    """Check that the total has one archive of each machine that it counts, and of no other."""
    for text in case.sentences:
        if stated := phrases.BACKUP_SIZES.search(text):
            count = int(stated["some"] or stated["all"] or 1)
            known = sum(bool(_list_backups(case, guest, True)) for guest in case.history.guests)
            if count > known or float(stated["mib"]) != count * ARCHIVE_MIB:
                reason = f"{known} machines have an archive of {ARCHIVE_MIB} MiB"
                yield Fault(reason, text, case.last_day)


def check_failed_runs(case: Case) -> Iterator[Fault]:
    """Check "3 of 7 scheduled runs had errors". A run has a task on each node that was up."""
    for text in case.sentences:
        if not (stated := phrases.FAILED_RUNS.search(text)):
            continue
        week = Span(case.history.now - 7 * DAY, case.history.now)
        tasks = [task for task in case.history.job.tasks if task.status]
        tasks = [task for task in tasks if week.has(task.span.start)]
        runs = {task.span.start for task in tasks}
        failed = {task.span.start for task in tasks if task.status != "OK"}
        last = case.parse_span(stated["last"])
        if stated["total"]:
            is_true = (int(stated["failed"]), int(stated["total"])) == (len(failed), len(runs))
            is_true = is_true and last.has(max(failed))
        else:
            is_true = int(stated["failed"]) <= len(failed) and any(map(last.has, failed))
        if not is_true:
            yield Fault(f"{len(failed)} of {len(runs)} runs had errors", text, week)


def check_failed_backups_are_reported(case: Case) -> Iterator[Fault]:
    """Check that the overview names each machine whose last backup failed, wherever it is now."""
    if case.is_impaired or "attention" not in case.answer.data:
        return
    warnings = " ".join(filter(phrases.BACKUP.search, case.get_list("attention")))
    for guest in case.history.list_guests():
        last = _find_last_backup(case, guest)
        if not last or last.succeeded or last.span.start < case.history.now - DAY + MINUTE:
            continue
        is_settled = all(task.status for task in case.history.tasks if task.type == "vzdump")
        is_named = guest in case.find_named_guests(warnings)
        if is_settled and not is_named and case.sees_all_tasks(last.span.start):
            yield Fault(f"missing: {last}", "(attention)", last.span, guest.vm_id, Kind.OMISSION)
