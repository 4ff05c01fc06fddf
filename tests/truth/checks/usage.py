"""Check averages, running shares and rankings."""

from collections.abc import Iterator
from itertools import pairwise

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault
from tests.truth.cluster.history import MINUTE, Guest, Span
from tests.truth.proxmox import metrics

SHARE_TOLERANCE = 0.05
MAX_UNSEEN_SECONDS = 5  # a container that reboots from inside leaves no task and no gap
CPU_TOLERANCE = 0.02
CORES_TOLERANCE = 0.1
LEAST_PRINTED_CORES = 0.05  # less is printed as 0.0 cores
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


def check_machine_usage(case: Case) -> Iterator[Fault]:
    for row, guest in case.machines:
        if usage := row.get("usage"):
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
    if (share := usage.get("running_share")) is not None:
        yield from _check_running_time(case, guest, share, of_recorded_time=True)


def _find_described_period(case: Case, guest: Guest) -> Span:
    """Return the period, or the time that a row's figures cover instead."""
    usages = [row.get("usage") or {} for row, other in case.machines if other is guest]
    times = case.parse_times(usages[0].get("covers") or "") if usages else []
    return Span(*times) if times else case.period


def _check_running_time(
    case: Case, guest: Guest, share: float, of_recorded_time: bool
) -> Iterator[str]:
    """Check a share of the guest's life in the period, or of the part that its RRD data covers.

    0 and 1 must be exact, apart from the first and the last minute.
    """
    period, now = _find_described_period(case, guest), case.history.now
    life = _find_lived_part(guest, period)
    last_row = now - now % case.find_step(life.start)
    recorded = _list_measured(case, guest.vm_id, Span(life.start, min(life.end, last_row)))
    wholes = [[period], [life], recorded if of_recorded_time else []]
    if not any(_fits_share(guest, share, parts, period.widen(-MINUTE)) for parts in wholes):
        running, seconds = _sum_running_seconds(guest, recorded)
        yield (
            f"it ran for {guest.running_seconds(life)} of {life.seconds} s, "
            f"and for {running} of the {seconds} s with data"
        )


def _sum_running_seconds(guest: Guest, parts: list[Span]) -> tuple[int, int]:
    """Return the seconds of these parts in which a guest ran, and all their seconds."""
    return sum(map(guest.running_seconds, parts)), sum(max(part.seconds, 0) for part in parts)


def _fits_share(guest: Guest, share: float, parts: list[Span], inner: Span) -> bool:
    running, seconds = _sum_running_seconds(guest, parts)
    if not seconds:
        return False
    if 0 < share < 1:
        return abs(share - running / seconds) <= SHARE_TOLERANCE
    parts = [Span(max(part.start, inner.start), min(part.end, inner.end)) for part in parts]
    running, seconds = _sum_running_seconds(guest, parts)
    return seconds - running <= MAX_UNSEEN_SECONDS if share else not running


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
        share = int(match["percent"] or 100) / 100 if match["verb"] == "ran" else 0
        for guest in case.find_named_guests(last_mention):
            for reason in _check_running_time(case, guest, share, bool(match["recorded"])):
                yield Fault(reason, f"{guest} {match[0]}", case.period, guest.vm_id)


def check_ranked_figures(case: Case) -> Iterator[Fault]:
    for text in filter(phrases.HEAVIEST_CPU.search, case.sentences):
        outer = case.period.widen(case.find_step(case.period.start))
        for match in phrases.RANKED_CORES.finditer(text):
            for guest in case.find_named_guests(match[0]):
                most = max((cpu for _, cpu in list_loads(case, guest, outer)), default=0)
                if float(match["cores"]) > most * guest.cores + CORES_TOLERANCE:
                    reason = f"{guest} used at most {most * guest.cores:.1f} cores"
                    yield Fault(reason, text, case.period, guest.vm_id)


def check_ranking(case: Case) -> Iterator[Fault]:
    """Check that no listed machine used far more CPU than the one that is called the heaviest."""
    for text in case.sentences:
        ranking = phrases.HEAVIEST_CPU.search(text)
        named = case.find_named_guests(ranking[0]) if ranking else []
        if not named or phrases.MISSING_LOADS.search(text):
            continue
        step = case.find_step(case.period.start)
        most = sum_core_seconds(case, named[0], case.period.widen(step))
        for _, guest in case.machines:
            inner = case.period.widen(-step)
            limit = max(2 * most + 600, LEAST_PRINTED_CORES * case.period.seconds)
            if inner.seconds > 0 and sum_core_seconds(case, guest, inner) > limit:
                yield Fault(f"{guest} used over twice as much", text, case.period, guest.vm_id)
