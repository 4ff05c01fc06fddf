"""Check averages, running shares, rankings, and what is called idle or stopped throughout."""

from collections.abc import Iterator
from itertools import pairwise

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault
from tests.truth.cluster.history import MINUTE, Guest, Span
from tests.truth.proxmox import metrics

SHARE_TOLERANCE = 0.1
CPU_TOLERANCE = 0.02
LEAST_PRINTED_CORES = 0.05  # less is printed as 0.0 cores
BUSY_CPU = 0.3  # no definition of "idle" allows this
SHORTEST_VISIBLE = 2 * MINUTE  # shorter runs, stops and bursts can vanish in one-minute rows


def list_loads(case: Case, guest: Guest, span: Span, node: str = "") -> list[tuple[Span, float]]:
    """Return the parts of a span in which a guest ran, with the fraction of its cores in use."""
    changes = {time for time in metrics.list_changes(case.history, [guest]) if span.has(time)}
    runs = [run for run in guest.runs if run.touches(span) and node in ("", run.node)]
    return [
        (Span(start, end), guest.cpu_at(start))
        for start, end in pairwise(sorted({span.start, span.end, *changes}))
        if any(run.has(start) for run in runs)
    ]


def sum_core_seconds(case: Case, guest: Guest, span: Span, node: str = "") -> float:
    loads = list_loads(case, guest, span, node)
    return guest.cores * sum(part.seconds * cpu for part, cpu in loads)


def _list_measured(case: Case, subject: int | str, span: Span) -> list[Span]:
    spans = [Span(s.start, s.end) for s in case.api.list_segments(subject) if s.values]
    parts = [Span(max(part.start, span.start), min(part.end, span.end)) for part in spans]
    return [part for part in parts if part.seconds > 0]


def _find_lived_part(guest: Guest, period: Span) -> Span:
    return Span(min(max(period.start, guest.life.start), period.end), period.end)


def _find_distinct_guests(case: Case, text: str) -> list[Guest]:
    """Return the guests in a text, except those that the data cannot tell from an earlier one."""
    return [guest for guest in case.find_named_guests(text) if not case.hides_reuse(guest.vm_id)]


def check_machine_usage(case: Case) -> Iterator[Fault]:
    for row, guest in case.machines:
        if (usage := row.get("usage")) and not case.hides_reuse(guest.vm_id):
            fields = {k: v for k, v in usage.items() if k.startswith(("cpu", "run", "cov", "mem"))}
            for reason in (*_check_figures(case, usage, guest), *_check_share(case, usage, guest)):
                yield Fault(reason, f"{guest}: {fields}", case.period, guest.vm_id)


def _check_figures(case: Case, usage: Row, guest: Guest) -> Iterator[str]:
    """Check that the figures are this guest's own, allowing for rows that straddle the period."""
    step = case.find_step(case.period.start)
    inner, outer = case.period.widen(-step), case.period.widen(step)
    levels = [cpu for _, cpu in list_loads(case, guest, outer)]
    levels += [0 for process in guest.backup_processes if process.touches(outer)]
    if usage.get("memory_average") and abs(usage["memory_average"] / guest.memory - 1) > 0.01:
        yield f"the machine always used {guest.memory} bytes of memory"
    if usage.get("running_share") == 0 and usage.get("memory_average") and not usage.get("covers"):
        yield "a machine that never ran has no averages"
    for field in ("cpu_average", "cpu_peak"):
        if usage.get(field) is None:
            continue
        if not levels:
            yield "the machine did not run"
        elif not min(levels) - CPU_TOLERANCE <= usage[field] <= max(levels) + CPU_TOLERANCE:
            yield f"{field} is outside the true range, {min(levels)} to {max(levels)}"
    measured = sum(part.seconds for part in _list_measured(case, guest.vm_id, outer))
    if inner.seconds > 0 and guest.running_seconds(outer) == measured == outer.seconds:
        yield from _check_figures_of_steady_run(case, usage, guest, inner, outer)


def _check_figures_of_steady_run(
    case: Case, usage: Row, guest: Guest, inner: Span, outer: Span
) -> Iterator[str]:
    least = sum_core_seconds(case, guest, inner) / guest.cores / case.period.seconds
    most = sum_core_seconds(case, guest, outer) / guest.cores / inner.seconds
    average, peak = usage.get("cpu_average"), usage.get("cpu_peak")
    if average is not None and not least - CPU_TOLERANCE <= average <= most + CPU_TOLERANCE:
        yield f"the true cpu_average is between {least:.3f} and {most:.3f}"
    loads = list_loads(case, guest, inner)
    true_peak = max((cpu for part, cpu in loads if part.seconds >= SHORTEST_VISIBLE), default=0)
    if peak is not None and peak < true_peak - CPU_TOLERANCE:
        yield f"the true cpu_peak is {true_peak}"


def _check_share(case: Case, usage: Row, guest: Guest) -> Iterator[str]:
    """Check `running_share`, which may refer to the measured time, the life or the period."""
    share, life = usage.get("running_share"), _find_lived_part(guest, case.period)
    last_row = case.history.now - case.history.now % case.find_step(life.start)
    measured = _list_measured(case, guest.vm_id, Span(life.start, min(life.end, last_row)))
    if share is None:
        return
    true_shares = _list_true_shares(case, guest)
    if seconds := sum(part.seconds for part in measured):
        true_shares.append(sum(guest.running_seconds(part) for part in measured) / seconds)
    if not _fits_share(case, guest, share, true_shares):
        yield f"the machine ran {true_shares[-1]:.1%} of the measured time"


def _list_true_shares(case: Case, guest: Guest) -> list[float]:
    spans = (case.period, _find_lived_part(guest, case.period))
    return [guest.running_seconds(span) / span.seconds for span in spans if span.seconds]


def _fits_share(case: Case, guest: Guest, share: float, true_shares: list[float]) -> bool:
    """Whether a stated share is true. "Never" and "always" must be exact, and the rest roughly."""
    life = _find_lived_part(guest, case.period)
    if not life.seconds:
        return share == 0
    least, most = min(true_shares), max(true_shares)
    if share == 0:
        return guest.running_seconds(life) <= SHORTEST_VISIBLE
    if share == 1:
        return most >= 0.99 - SHORTEST_VISIBLE / life.seconds
    backups = sum(process.overlap(life) for process in guest.backup_processes)
    tolerance = SHARE_TOLERANCE + (case.find_step(life.start) + backups) / life.seconds
    return least - tolerance <= share <= most + tolerance


def check_node_usage(case: Case) -> Iterator[Fault]:
    for row in case.get_list("nodes"):
        if not (usage := row.get("usage")):
            continue
        step = case.find_step(case.period.start)
        outer, text = case.period.widen(step), f"{row['node']}: {usage}"
        segments = case.api.list_segments(row["node"])
        parts = [s for s in segments if s.values and outer.overlap(Span(s.start, s.end))]
        levels = [part.values["cpu"] for part in parts] or [0]
        least, most = min(levels) - CPU_TOLERANCE, max(levels) + CPU_TOLERANCE
        stated = [usage.get(field) for field in ("cpu_average", "cpu_peak")]
        if any(value is not None and not least <= value <= most for value in stated):
            yield Fault(f"the CPU was between {min(levels)} and {max(levels)}", text, case.period)


def check_stated_shares(case: Case) -> Iterator[Fault]:
    """Check "ran 40% of the time" in the text. The phrase is about the guest named before it."""
    text = case.answer.text
    for match in phrases.RUNNING_SHARE.finditer(text):
        last_mention = [*phrases.GUEST.finditer(text, 0, match.start())][-1][0]
        for guest in _find_distinct_guests(case, last_mention):
            share, true_shares = int(match["percent"] or 0) / 100, _list_true_shares(case, guest)
            is_rounded = match["percent"] and any(abs(share - s) < 0.005 for s in true_shares)
            if not (is_rounded or _fits_share(case, guest, share, true_shares)):
                reason = f"the machine ran {true_shares[-1]:.1%} of the time"
                yield Fault(reason, f"{guest} {match[0]}", case.period, guest.vm_id)


def check_throughout(case: Case) -> Iterator[Fault]:
    for text in case.sentences:
        if match := phrases.STOPPED_THROUGHOUT.search(text):
            for guest in _find_distinct_guests(case, match[0]):
                if guest.running_seconds(case.period) > SHORTEST_VISIBLE:
                    yield Fault(f"{guest} ran", match[0], case.period, guest.vm_id)
        if match := phrases.IDLE_THROUGHOUT.search(text):
            for guest in _find_distinct_guests(case, match[0]):
                if reason := _find_why_not_idle(case, guest, bool(match["until"])):
                    yield Fault(f"{guest} {reason}", match[0], case.period, guest.vm_id)


def _find_why_not_idle(case: Case, guest: Guest, ends_with_last_row: bool) -> str:
    period, now = case.period, case.history.now
    if ends_with_last_row:
        period = Span(period.start, min(period.end, now - now % case.find_step(period.start)))
    loads = list_loads(case, guest, period)
    if any(cpu > BUSY_CPU and part.seconds > SHORTEST_VISIBLE for part, cpu in loads):
        return "was busy"
    if guest.frozen_since < case.period.end and "/cluster/resources" not in case.lost:
        return "was frozen"
    life = _find_lived_part(guest, case.period)
    return "was mostly stopped" if guest.running_seconds(life) <= life.seconds / 2 else ""


def check_ranking(case: Case) -> Iterator[Fault]:
    """Check that no listed machine used far more CPU than the one that is called the heaviest."""
    for text in case.sentences:
        ranking = phrases.HEAVIEST_CPU.search(text)
        named = case.find_named_guests(ranking[0]) if ranking else []
        if not named or case.hides_reuse(named[0].vm_id) or phrases.MISSING_DATA.search(text):
            continue
        step = case.find_step(case.period.start)
        most = sum_core_seconds(case, named[0], case.period.widen(step))
        for _, guest in case.machines:
            inner = case.period.widen(-step)
            limit = max(2 * most + 600, LEAST_PRINTED_CORES * case.period.seconds)
            if inner.seconds > 0 and sum_core_seconds(case, guest, inner) > limit:
                yield Fault(f"{guest} used over twice as much", text, case.period, guest.vm_id)
