"""Check each line of the tables of usage over time.

A line has whole RRD rows. If a row spans one of the line's edges, the line's figures can be those
of a slightly longer or shorter time.
"""

import re
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from tests.support.replay import Row
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.checks.usage import admits_reuse, list_loads
from tests.truth.cluster.history import DAY, HOUR, MIB, MINUTE, ZONE, Guest, Span
from tests.truth.proxmox.metrics import HEARTBEAT

SECONDS_BY_HEADING = {
    "10-minute interval starting at": 10 * MINUTE,
    "hour starting at": HOUR,
    "6-hour interval starting at": 6 * HOUR,
    "day": DAY,
    "week starting on": 7 * DAY,
    "4-week interval starting on": 28 * DAY,
}
HEADING = re.compile(
    rf"(?P<scale>{'|'.join(SECONDS_BY_HEADING)})"
    r"(?P<cpu> \| CPU(?: \(peak\))?(?:, of (?P<cores>\d+) cores?)?)?"
    r"(?P<memory> \| memory(?: on the node)?)(?P<disk> \| disk I/O)?(?P<network> \| network)?"
    r"(?: \| waits for disk)?"
)
_TIME = r"(?:\w{3} \d{4}-\d\d-\d\d(?: \d\d:\d\d)?|\d\d:\d\d)"
SPAN = rf"{_TIME}(?: to {_TIME})?"
EMPTY_LINE = re.compile(rf"(?P<span>{SPAN}) \| no data")
LINE = re.compile(
    rf"(?P<start>{_TIME})(?: \| (?P<cpu>\d+)%(?: \((?P<peak>\d+)%\))?)?"
    r" \| (?P<memory>[\d.]+ [MG]iB|unknown)(?P<rates>(?: \| (?:under )?[\d.]+ [KM]iB/s)*)"
    r"(?: \| (?P<wait>\d+)%)?"
    rf"(?: \| (?P<cut>{SPAN}) only)?"
    r"(?:(?:,| \|) data for only(?P<duration>(?: \d+ (?:days|h|min|s))+))?"
)
UNITS = {"s": 1, "min": MINUTE, "h": HOUR, "days": DAY, "KiB": 1024, "MiB": MIB, "GiB": 1024 * MIB}
CPU_TOLERANCE = 0.01  # for rounding, and for the process that backs up a stopped VM
RATE_PER_CPU = 2 * MIB  # of a simulated guest's disk I/O, and of its traffic
MIN_ROW_SHARE = 0.4  # RRDtool needs half of a row, but counts whole minutes
UNFINISHED_SHARE = 0.1  # of a line that is cut


class Line(NamedTuple):
    """A line's text, the time that it claims to describe, and its figures if it has data."""

    text: str
    span: Span
    figures: re.Match[str] | None


def check_usage_tables(case: Case) -> Iterator[Fault]:
    for table in case.usage_tables:
        title, heading, *texts = (line.strip() for line in table.splitlines())
        columns = HEADING.fullmatch(heading)
        unknown = [t for t in texts if not (LINE.fullmatch(t) or EMPTY_LINE.fullmatch(t))]
        if unknown or not columns:
            reason = f"checks/usage_table.py does not know {unknown or heading!r}"
            yield Fault(reason, title, case.period, kind=Kind.UNREADABLE)
            continue
        if table not in case.answer.text:
            yield Fault("the text lacks the table", title, case.period, kind=Kind.OMISSION)
        (guest,) = case.find_named_guests(title)
        lines = [_parse_line(text, SECONDS_BY_HEADING[columns["scale"]]) for text in texts]
        usage = next(row["usage"] for row, other in case.machines if other is guest)
        reasons = [*_check_times(case, usage, lines), *_check_summary(usage, lines)]
        if not admits_reuse(case, guest):
            if columns["cores"] and int(columns["cores"]) != guest.cores:
                reasons.append(f"the machine has {guest.cores} cores")
            for line in lines:
                for reason in _check_line(case, guest, line):
                    yield Fault(reason, f"{guest}: {line.text}", line.span, guest.vm_id)
        yield from (Fault(reason, title, case.period, guest.vm_id) for reason in reasons)


def _parse_line(text: str, seconds: int) -> Line:
    if empty := EMPTY_LINE.fullmatch(text):
        return Line(text, parse_span(empty["span"], 0), None)
    figures = LINE.fullmatch(text)
    start = parse_time(figures["start"], 0)
    span = parse_span(figures["cut"], start) if figures["cut"] else Span(start, start + seconds)
    return Line(text, span, figures)


def parse_span(text: str, earliest: int) -> Span:
    """A last day without a time of day is included in full."""
    first, _, last = text.partition(" to ")
    start = parse_time(first, earliest)
    end = parse_time(last or first, start)
    return Span(start, end if ":" in last else end + DAY)


def parse_time(text: str, earliest: int) -> int:
    """A time of day without a date is its first occurrence from `earliest` on."""
    if text[0].isalpha():
        return int(datetime.fromisoformat(text[4:]).replace(tzinfo=ZONE).timestamp())
    clock = int(datetime.fromisoformat(f"1970-01-01 {text}").replace(tzinfo=ZONE).timestamp())
    return earliest + (clock - earliest) % DAY


def parse_quantities(text: str) -> list[float]:
    return [float(number) * UNITS[unit] for number, unit in re.findall(r"([\d.]+) (\w+)", text)]


def _get_step(case: Case) -> int:
    return case.answer.data["period"]["resolution"]


def _check_times(case: Case, usage: Row, lines: list[Line]) -> Iterator[str]:
    """The lines must cover the period, and an unmarked line must not reach beyond it."""
    step = _get_step(case)
    if any(first.span.end != second.span.start for first, second in pairwise(lines)):
        yield "the lines overlap or leave a gap"
    covered = Span(lines[0].span.start, lines[-1].span.end)
    if not case.period.widen(step if usage.get("covers") else MINUTE).contains(covered):
        yield "a line reaches beyond the period"
    if not covered.widen(1.5 * step + MINUTE).contains(case.period):
        yield "the lines leave out a part of the period"


def _check_summary(usage: Row, lines: list[Line]) -> Iterator[str]:
    figures = [line.figures for line in lines if line.figures and line.figures["cpu"]]
    averages = [int(line["cpu"]) / 100 for line in figures]
    if averages and not _is_within(usage["cpu_average"], averages, CPU_TOLERANCE):
        yield f"the summary has the average {usage['cpu_average']}"
    peaks = [int(line["peak"]) / 100 for line in figures if line["peak"]]
    if peaks and abs(max(peaks) - usage["cpu_peak"]) > CPU_TOLERANCE:
        yield f"the summary has the peak {usage['cpu_peak']}"


def _is_within(value: float, values: list[float], tolerance: float) -> bool:
    return min(values) - tolerance <= value <= max(values) + tolerance


def _check_line(case: Case, guest: Guest, line: Line) -> Iterator[str]:
    step = _get_step(case)
    start, end = (_find_edge(case, time, step) for time in (line.span.start, line.span.end))
    inner, outer = Span(start.end, end.start), Span(start.start, end.end)
    least, most = _count_seconds_with_data(case, guest, inner, outer, step)
    if not line.figures:
        if least:
            yield f"there is data for {least} s"
        return
    if duration := line.figures["duration"]:
        is_true = least - MINUTE <= sum(parse_quantities(duration)) <= most
    else:
        share = 1 - UNFINISHED_SHARE if line.figures["cut"] else 1
        is_true = share * inner.seconds - MINUTE <= most
    if not (is_true and most):
        yield f"there is data for {least} to {most} s"
        return
    yield from _check_figures(case, guest, line.figures, inner, outer, least >= inner.seconds > 0)


def _find_edge(case: Case, time: int, step: int) -> Span:
    """Return the RRD row that spans a line's edge. The period's edges are shown without seconds."""
    edges = (case.period.start, case.period.end)
    latest = next((edge for edge in edges if 0 <= edge - time < MINUTE), time)
    return Span(time - time % step, latest + -latest % step)


def _count_seconds_with_data(
    case: Case, guest: Guest, inner: Span, outer: Span, step: int
) -> tuple[int, int]:
    """Return the time of the rows that must have the guest's load, and of those that may have."""
    segments = case.api.list_segments(guest.vm_id)
    last_update = min(max(s.end for s in segments if s.values), case.history.now)
    loaded = [Span(s.start, s.end) for s in segments if "cpu" in s.values]
    loaded = [span for span in loaded if span.touches(outer) and span.end > guest.life.start]
    least = most = 0
    for start in range(outer.start, outer.end, step):
        row = Span(start, start + step)
        seconds = sum(map(row.overlap, loaded))
        if row.end <= last_update and seconds >= MIN_ROW_SHARE * step:
            most += step
            is_certain = seconds == step and row.start >= guest.life.start + MINUTE
            least += step if is_certain and inner.contains(row) else 0
    return least, most


def _check_figures(
    case: Case, guest: Guest, figures: re.Match[str], inner: Span, outer: Span, is_steady: bool
) -> Iterator[str]:
    """`is_steady` says that the guest ran and was measured throughout `inner`."""
    memory = parse_quantities(figures["memory"])
    if not memory or abs(memory[0] - guest.memory) > 0.051 * UNITS[figures["memory"][-3:]]:
        yield f"the machine always used {guest.memory} bytes of memory"
    # RRDtool fills a short gap with the values that follow it.
    levels = [cpu for _, cpu in list_loads(case, guest, Span(outer.start, outer.end + HEARTBEAT))]
    levels += [0 for process in guest.backup_processes if process.touches(outer.widen(HEARTBEAT))]
    if not levels:
        yield "the machine did not run"
        return
    averages, peaks = levels, levels
    if is_steady and guest.running_seconds(inner) == inner.seconds:
        loads = list_loads(case, guest, inner)
        total = sum(part.seconds * cpu for part, cpu in loads)
        edges = outer.seconds - inner.seconds
        averages = [(total + edges * cpu) / outer.seconds for cpu in (min(levels), max(levels))]
        lasting = [cpu for part, cpu in loads if part.seconds >= 2 * MINUTE]
        peaks = [max(lasting, default=min(levels)), max(levels)]
    # A simulated guest waits for its disk for the same share of the time as it uses its CPUs.
    for name, values in (("cpu", averages), ("peak", peaks), ("wait", averages)):
        if figures[name] and not _is_within(int(figures[name]) / 100, values, CPU_TOLERANCE):
            yield f"the true {name} is between {min(values):.3f} and {max(values):.3f}"
    for rate in parse_quantities(figures["rates"]):
        rounding = 0.05 * MIB if rate >= MIB else 0
        if not _is_within(rate / RATE_PER_CPU, averages, CPU_TOLERANCE + rounding / RATE_PER_CPU):
            yield f"the true rates are those of a CPU at {min(averages):.3f} to {max(averages):.3f}"
