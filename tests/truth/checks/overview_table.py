"""Check the overview's sentences and table on the storages, the backup tasks and the IO wait."""

import re
from collections.abc import Iterator
from datetime import datetime

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.checks.usage_table import (
    SECONDS_BY_HEADING,
    SPAN,
    parse_quantities,
    parse_span,
    parse_time,
)
from tests.truth.cluster.history import DAY, HOUR, MINUTE, ZONE, Span, Task
from tests.truth.proxmox import rrd
from tests.truth.proxmox.metrics import HEARTBEAT, STORAGE_SIZE

STORAGE = r'"(?P<storage>\w+)" on (?P<node>pve\d)'
STORAGE_ITEM = re.compile(
    rf"{STORAGE} (?P<percent>\d+)%"
    r"(?: \((?:peak first recorded (?P<time>[^,)]*)|(?P<start>at the period's start))?[^)]*\))?"
)
TASK = re.compile(
    r"(?P<minimum>at least )?(?P<duration>\d+ \w+(?: \d+ \w+)?)"
    r"(?: \((?:began (?P<time>[^,)]*))?(?:, )?(?P<state>with errors|still running)?"
    r"(?:, )?(?P<doubt>may have ended earlier)?\))?"
)
TASK_ITEM = re.compile(rf"(?P<node>pve\d) {TASK.pattern}")
COLUMN = re.compile(
    rf"highest use of {STORAGE}|longest backup task on (?P<backups>pve\d)|"
    r"average IO wait on (?P<io_wait>pve\d)"
)
PERCENT = re.compile(r"(?P<percent>\d+)%(?: \(data for only [^)]*\))?")
CLOCK = re.compile(r"\d\d:\d\d")
CUT = re.compile(rf"(?P<span>{SPAN}) only")
NO_DATA, NO_TASK = "no data", "none on record"
DIED = "unexpected status"
ROUNDING = 0.006


def check_storage_sentence(case: Case) -> Iterator[Fault]:
    for sentence in filter(phrases.STORAGE_FIGURES.match, case.figures_over_time):
        for item in STORAGE_ITEM.finditer(sentence):
            stated = int(item["percent"]) / 100
            reasons = [*_check_fullness(case, item, stated, case.period)]
            if item["time"] or item["start"]:
                (time,) = case.parse_times(item["time"]) if item["time"] else [case.period.start]
                reasons += _check_fullness(case, item, stated, Span(time, time + MINUTE))
                earlier = Span(case.period.start, time)
                if _find_lasting_fullness(case, item, earlier) > stated - ROUNDING:
                    reasons.append("it was recorded as full earlier")
            yield from (Fault(reason, item[0], case.period) for reason in reasons)


def check_backup_sentence(case: Case) -> Iterator[Fault]:
    sentence = "".join(filter(phrases.BACKUP_DURATIONS.match, case.figures_over_time))
    given = {name for name, value in case.answer.data.items() if value}
    items = {item["node"]: item for item in TASK_ITEM.finditer(sentence)}
    for node in case.history.nodes if {"period", "totals"} <= given else ():
        tasks = [task for task in _list_backups(case, node) if task.status != DIED]
        known = [task for task in tasks if task in case.list_visible_tasks(node) and task.status]
        if item := items.get(node):
            reasons = _check_task(case, item, tasks, known)
            yield from (Fault(reason, item[0], case.period) for reason in reasons)
        elif known:
            yield Fault(f"{node} has backup tasks", sentence, case.period, kind=Kind.OMISSION)


def check_overview_table(case: Case) -> Iterator[Fault]:
    for table in filter(phrases.VARIED_FIGURES.match, case.figures_over_time):
        title, headings, *texts = (line.strip() for line in table.splitlines())
        if table not in case.answer.text:
            yield Fault("the text lacks the table", title, case.period, kind=Kind.OMISSION)
        scale, *names = headings.split(" | ")
        end = None
        for text in texts:
            span, cells = _parse_line(text, SECONDS_BY_HEADING[scale], len(names))
            span = _add_seconds(span, case.period, is_last=text == texts[-1])
            if end not in (None, span.start) or not case.period.contains(span):
                yield Fault("the lines leave a gap, or reach beyond the period", text, span)
            end = span.end
            for name, cell in zip(names, cells, strict=True):
                for reason in _check_cell(case, COLUMN.fullmatch(name), cell, span):
                    yield Fault(reason, f"{name}: {text}", span)


def _parse_line(text: str, seconds: int, columns: int) -> tuple[Span, list[str]]:
    """Return a line's time, and a cell for each column."""
    label, *cells = text.split(" | ")
    if set(cells) <= {NO_DATA, NO_TASK}:
        span = parse_span(label, 0)
        cells *= columns // len(cells)
    elif cut := CUT.fullmatch(cells[-1]):
        span = parse_span(cut["span"], parse_time(label, 0))
        cells.pop()
    else:
        span = Span(parse_time(label, 0), parse_time(label, 0) + seconds)
    return span, cells


def _add_seconds(span: Span, period: Span, is_last: bool) -> Span:
    """The table gives the period's edges without their seconds. The last line can be that short."""
    start = period.start if 0 <= period.start - span.start < MINUTE else span.start
    end = period.end if is_last and 0 <= period.end - span.end < MINUTE else span.end
    return Span(start, end)


def _check_cell(case: Case, column: re.Match[str], cell: str, span: Span) -> Iterator[str]:
    if column["backups"]:
        yield from _check_backup_cell(case, column["backups"], cell, span)
        return
    stated = None if cell == NO_DATA else int(PERCENT.fullmatch(cell)["percent"]) / 100
    if column["io_wait"]:
        yield from _check_io_wait(case, column["io_wait"], stated, span)
    else:
        yield from _check_fullness(case, column, stated or 0, span)


def _get_step(case: Case) -> int:
    return rrd.find_finest_step(case.history.version, case.history.now - case.period.start)


def _check_fullness(case: Case, subject: re.Match[str], stated: float, span: Span) -> Iterator[str]:
    """The figure must be a lower bound, and must not miss what a whole RRD row has recorded."""
    outer = span.widen(_get_step(case) + HEARTBEAT)
    segments = case.api.list_storage_segments(subject["node"], subject["storage"])
    used = [s.values["used"] for s in segments if s.values and outer.touches(Span(s.start, s.end))]
    least, most = _find_lasting_fullness(case, subject, span), max(used, default=0) / STORAGE_SIZE
    if not least - ROUNDING <= stated <= most + ROUNDING:
        yield f"the storage's highest use was between {least:.0%} and {most:.0%}"


def _find_lasting_fullness(case: Case, subject: re.Match[str], span: Span) -> float:
    """Return the highest use that lasted two minutes, far from the span's edges and any outage."""
    step = _get_step(case)
    uptimes = case.history.nodes[subject["node"]].uptimes
    inner = [
        Span(max(uptime.start, span.start), min(uptime.end, span.end)).widen(-step - MINUTE)
        for uptime in uptimes
    ]
    used = [
        segment.values["used"]
        for segment in case.api.list_storage_segments(subject["node"], subject["storage"])
        if any(part.overlap(Span(segment.start, segment.end)) >= 2 * MINUTE for part in inner)
    ]
    return max(used, default=0) / STORAGE_SIZE


def _list_backups(case: Case, node: str) -> list[Task]:
    return [
        task
        for task in case.history.tasks
        if (task.node, task.type) == (node, "vzdump")
        if task.span.start < case.period.end and task.span.end >= case.period.start
    ]


def _check_backup_cell(case: Case, node: str, cell: str, span: Span) -> Iterator[str]:
    tasks = [
        task
        for task in _list_backups(case, node)
        if span.has(max(task.span.start, case.period.start))
    ]
    measurable = [task for task in tasks if task.status != DIED]
    if cell == NO_TASK:
        if tasks:
            yield "a backup task began then"
    elif cell == NO_DATA:
        if any(task.status and task in case.list_visible_tasks(node) for task in measurable):
            yield "a backup task is on record"
    else:
        figure = TASK.fullmatch(cell)
        compared = [] if figure["minimum"] else measurable
        if figure["doubt"]:  # such a cell has no "at least", even if tasks are missing
            compared = [task for task in measurable if task in case.list_visible_tasks(node)]
        yield from _check_task(case, figure, measurable, compared, is_cell=True)


def _check_task(
    case: Case,
    figure: re.Match[str],
    tasks: list[Task],
    compared: list[Task],
    is_cell: bool = False,
) -> Iterator[str]:
    """One of the `tasks` must fit the figure, and none of the `compared` ones may be longer."""

    def measure(task: Task) -> int:
        return min(task.span.end, case.history.now) - task.span.start

    def describe(task: Task) -> str | None:
        return {"": "still running", "OK": None}.get(task.status, "with errors")

    def fits_start(task: Task) -> bool:
        if not (text := figure["time"]):
            return True
        if is_cell and CLOCK.fullmatch(text):  # the line gives the day
            return f"{datetime.fromtimestamp(task.span.start, ZONE):%H:%M}" == text
        return case.parse_span(text).touches(Span(task.span.start, task.span.start))

    seconds = sum(parse_quantities(figure["duration"]))
    precision = DAY if seconds >= 2 * DAY else HOUR if seconds >= 10 * HOUR else MINUTE
    if not any(
        abs(measure(task) - seconds) < precision
        and describe(task) == figure["state"]
        and fits_start(task)
        and (not figure["doubt"] or _lacks_metrics_before_end(case, task))
        for task in tasks
    ):
        yield "no backup task fits"
    if any(measure(task) >= seconds + precision for task in compared):
        yield "another backup task was longer"


def _lacks_metrics_before_end(case: Case, task: Task) -> bool:
    """Whether a finished task's node has a gap in the last rows that the period has of the task."""
    step = _get_step(case)
    end = min(task.span.end, case.period.end)
    last_rows = Span(end - 2 * step, end)
    gaps = [Span(s.start, s.end) for s in case.api.list_segments(task.node) if not s.values]
    return bool(task.status) and any(map(last_rows.touches, gaps))


def _check_io_wait(case: Case, node: str, stated: float | None, span: Span) -> Iterator[str]:
    """The average may lack or include the rows at the line's edges, and at those of each gap."""
    step = _get_step(case)
    segments = [s for s in case.api.list_segments(node) if span.widen(step).touches(Span(*s[:2]))]
    parts = [(span.overlap(Span(*s[:2])), s.values["iowait"]) for s in segments if s.values]
    measured = sum(seconds for seconds, _ in parts)
    uncertain = 2 * step * (1 + len(segments) - len(parts))
    if stated is None:
        if measured > uncertain:
            yield f"there is data for {measured} s"
        return
    levels = [level for _, level in parts]
    average = sum(seconds * level for seconds, level in parts) / max(measured, 1)
    margin = (max(levels) - min(levels)) * min(uncertain / max(measured, 1), 1)
    if abs(stated - (average if measured else levels[0])) > margin + ROUNDING:
        yield f"the true average is {average:.1%}"
