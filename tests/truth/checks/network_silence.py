"""Check the times in which a running node's network cards are said to have sent nothing."""

from collections.abc import Iterator
from enum import Enum, auto
from itertools import groupby

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.cluster.history import MINUTE, Span
from tests.truth.proxmox.rrd import Segment

MIN_SILENCE = 30 * MINUTE


class State(Enum):
    OFF = auto()
    SILENT = auto()
    SENDING = auto()


def check_network_silences(case: Case) -> Iterator[Fault]:
    for row in case.get_list("nodes"):
        if not (usage := row.get("usage")):
            continue
        node, text = row["node"], usage.get("network_silence") or ""
        times = case.parse_times(text)
        stated = list(map(Span, times[::2], times[1::2], strict=False))
        earlier = phrases.EARLIER_TIMES.search(text)
        earlier_count = int(earlier["count"]) if earlier else 0
        for reason in _check_statement(case, node, stated, earlier_count):
            yield Fault(reason, f"{node}: {text}", case.period)
        for span in _list_omitted(case, node, stated, earlier_count):
            yield Fault(f"{node} sent nothing in {span}", text, span, kind=Kind.OMISSION)


def _get_state(segment: Segment) -> State:
    if not segment.values:
        return State.OFF
    return State.SENDING if segment.values["netout"] else State.SILENT


def _list_spans(case: Case, node: str, state: State) -> list[Span]:
    groups = groupby(case.api.list_segments(node), _get_state)
    runs = [list(segments) for other, segments in groups if other is state]
    return [Span(run[0].start, run[-1].end) for run in runs]


def _check_statement(
    case: Case, node: str, stated: list[Span], earlier_count: int
) -> Iterator[str]:
    """A row can lack up to half of its time, so two rows can hide a gap of one step."""
    step = case.find_step(case.period.start)
    for span in stated:
        if any(map(span.widen(-MINUTE).overlap, _list_spans(case, node, State.SENDING))):
            yield f"it sent something in {span}"
        if any(span.overlap(gap) > step + MINUTE for gap in _list_spans(case, node, State.OFF)):
            yield f"it was off in {span}"
    if earlier_count:
        before = Span(case.period.start - step, stated[-1].start - MINUTE)
        count = sum(map(before.touches, _list_spans(case, node, State.SILENT)))
        if earlier_count > count:
            yield f"it had at most {count} earlier silences"


def _list_omitted(case: Case, node: str, stated: list[Span], earlier_count: int) -> list[Span]:
    """Return the silences that whole rows of the period show, and that the answer lacks."""
    step = case.find_step(case.period.start)
    inner = case.period.widen(-step)
    if all(inner.overlap(span) < 2 * step for span in _list_spans(case, node, State.SENDING)):
        return []
    missing = [
        span
        for span in _list_spans(case, node, State.SILENT)
        if inner.overlap(span) >= MIN_SILENCE + 2 * step and not any(map(span.overlap, stated))
    ]
    # The count stands only for silences before the stated ones.
    return [span for span in missing if not earlier_count or span.start > stated[-1].start]
