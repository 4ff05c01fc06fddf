"""Check averages, running shares and rankings."""

from collections.abc import Iterator
from itertools import pairwise

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault
from tests.truth.cluster.history import MINUTE, Guest, Span
from tests.truth.proxmox import metrics

SHARE_TOLERANCE = 0.04
NEARLY_ALL_PERCENT = 98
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


def admits_reuse(case: Case, guest: Guest) -> bool:
    """Whether the answer allows that the period's RRD rows include an earlier machine's."""
    return case.admits_reuse(guest.vm_id, case.period.start - case.find_step(case.period.start))


def check_machine_usage(case: Case) -> Iterator[Fault]:
    for row, guest in case.machines:
        if (usage := row.get("usage")) and not admits_reuse(case, guest):
            fields = {k: v for k, v in usage.items() if k.startswith(("cpu", "run", "cov", "mem"))}
            share = usage.get("running_share")
            for reason in (*_check_figures(case, usage, guest), *_check_share(case, guest, share)):
                yield Fault(reason, f"{guest}: {fields}", case.period, guest.vm_id)
            if silence := usage.get("silence"):
                yield from _check_silence(case, silence, guest)


def _check_silence(case: Case, silence: Row, guest: Guest) -> Iterator[Fault]:
    """A simulated guest has disk I/O and traffic whenever it uses its CPU."""
    span = Span(silence["since"], silence["until"])
    loads = list_loads(case, guest, span)
    if not loads or any(cpu for _, cpu in loads):
        yield Fault("the machine was off or active", f"{guest}: {silence}", span, guest.vm_id)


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


def _check_share(case: Case, guest: Guest, share: float | None) -> Iterator[str]:
    """Check a share of the period. 0 and 1 must be exact, apart from its first and last minute."""
    if share is None:
        return
    usage = next((row.get("usage", {}) for row, other in case.machines if other is guest), {})
    covered = case.parse_times(usage.get("covers") or "")
    period = Span(*covered) if covered else case.period
    inner, running = period.widen(-MINUTE), guest.running_seconds(period)
    if share == 0:
        is_true = not guest.running_seconds(inner)
    elif share == 1:
        is_true = inner.seconds - guest.running_seconds(inner) <= MAX_UNSEEN_SECONDS
    else:
        is_true = abs(share - running / period.seconds) <= SHARE_TOLERANCE
    if not is_true:
        yield f"it ran for {running} of {period.seconds} s"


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


def check_longest_gaps(case: Case) -> Iterator[Fault]:
    """A row can lack up to half of its time, so each edge of a gap can be off by a step.

    A node's last row is not written before its next update, so no response has that row's data.
    """
    for row in case.get_list("nodes"):
        if not (text := (row.get("usage") or {}).get("longest_gap")):
            continue
        times = case.parse_times(text)
        start = case.period.start if phrases.GAP_FROM_START.search(text) else times[0]
        end = case.period.end if phrases.GAP_TO_END.search(text) else times[-1]
        step = case.find_step(case.period.start)
        stated, margin = Span(start, end), step + MINUTE
        statement = f"{row['node']}: longest gap {text}"
        last_update = max(s.end for s in case.api.list_segments(row["node"]) if s.values)
        written = Span(start, min(end, last_update - last_update % step))
        if any(part.seconds > margin for part in _list_measured(case, row["node"], written)):
            yield Fault("the node has data in that time", statement, stated)
        gaps = (Span(s.start, s.end) for s in case.api.list_segments(row["node"]) if not s.values)
        if max(map(case.period.overlap, gaps)) > stated.seconds + 2 * margin:
            yield Fault("the node has a longer gap", statement, stated)


def check_stated_shares(case: Case) -> Iterator[Fault]:
    """Check "ran about 40% of the period" in the text, which is about the guest named last."""
    text = case.answer.text
    for match in phrases.RUNNING_SHARE.finditer(text):
        last_mention = [*phrases.GUEST.finditer(text, 0, match.start())][-1][0]
        share = int(match["percent"] or NEARLY_ALL_PERCENT) / 100
        share = 1 if match["always"] else 0 if match["never"] else share
        for guest in case.find_named_guests(last_mention):
            if admits_reuse(case, guest):
                continue
            for reason in _check_share(case, guest, share):
                yield Fault(reason, f"{guest} {match[0]}", case.period, guest.vm_id)


def check_ranked_figures(case: Case) -> Iterator[Fault]:
    for text in filter(phrases.HEAVIEST_CPU.search, case.sentences):
        outer = case.period.widen(case.find_step(case.period.start))
        for match in phrases.RANKED_CORES.finditer(text):
            for guest in case.find_named_guests(match[0]):
                if admits_reuse(case, guest):
                    continue
                most = max((cpu for _, cpu in list_loads(case, guest, outer)), default=0)
                if float(match["cores"]) > most * guest.cores + CORES_TOLERANCE:
                    reason = f"{guest} used at most {most * guest.cores:.1f} cores"
                    yield Fault(reason, text, case.period, guest.vm_id)


def check_ranking(case: Case) -> Iterator[Fault]:
    """Check that no listed machine used far more CPU than the one that is called the heaviest."""
    for text in case.sentences:
        ranking = phrases.HEAVIEST_CPU.search(text)
        named = case.find_named_guests(ranking[0]) if ranking else []
        if not named or phrases.NOT_RANKED.search(case.answer.text):
            continue
        if admits_reuse(case, named[0]):
            continue
        step = case.find_step(case.period.start)
        most = sum_core_seconds(case, named[0], case.period.widen(step))
        for _, guest in case.machines:
            inner = case.period.widen(-step)
            limit = max(2 * most + 600, LEAST_PRINTED_CORES * case.period.seconds)
            if inner.seconds > 0 and sum_core_seconds(case, guest, inner) > limit:
                yield Fault(f"{guest} used over twice as much", text, case.period, guest.vm_id)
