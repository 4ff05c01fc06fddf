"""Check the peaks of nodes, and the machines that are named for them."""

from collections.abc import Iterator

from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault, Kind
from tests.truth.checks.claims import Subject, parse_subjects
from tests.truth.checks.usage import list_loads, sum_core_seconds
from tests.truth.cluster.history import MINUTE, NODE_CORES, Span

CORES_TOLERANCE = 0.3
LEVEL_TOLERANCE = 0.03
MIN_PEAK_SECONDS = 15 * MINUTE


def check_peaks(case: Case) -> Iterator[Fault]:
    for text in case.sentences:
        if peak := phrases.CPU_PEAK.search(text):
            node, span = peak["node"], case.parse_span(peak["times"])
            reasons = [
                *_check_level(case, node, span, int(peak["percent"]) / 100),
                *_check_names(case, text, span),
                *_check_busiest(case, text, node, span),
                *_check_tasks(case, text, node, span),
            ]
            yield from (Fault(reason, text, span) for reason in reasons)
            for reason in _check_busiest_are_named(case, text, node, span):
                yield Fault(reason, text, span, kind=Kind.OMISSION)
        if no_peak := phrases.NO_PEAK.search(text):
            yield from _check_no_peak(case, text, int(no_peak["percent"]) / 100)


def _list_levels(case: Case, node: str, span: Span) -> list[tuple[int, float]]:
    """Return the node's measured CPU levels within a span, each with its duration."""
    segments = [segment for segment in case.api.list_segments(node) if segment.values]
    levels = [(span.overlap(Span(s.start, s.end)), s.values["cpu"]) for s in segments]
    return [(seconds, cpu) for seconds, cpu in levels if seconds]


def _check_level(case: Case, node: str, span: Span, level: float) -> Iterator[str]:
    levels = _list_levels(case, node, span.widen(case.find_step(span.start)))
    highest = max((cpu for _, cpu in levels), default=0)
    if level > highest + LEVEL_TOLERANCE:
        yield f"the node's CPU was at most {highest:.0%}"


def _check_names(case: Case, text: str, span: Span) -> Iterator[str]:
    guests = [guest for guest in case.history.guests if guest.life.touches(span)]
    text = phrases.POSSIBLE_MACHINE.sub("", text)
    if not case.sees_all_tasks(span.start):  # a later creation can be unknown
        text = phrases.NOT_COUNTED.sub("", text)
    for subject in parse_subjects(text):
        if not any(map(_read_name(case, text, subject, span).fits, guests)):
            yield f"{subject} did not exist then"


def _read_name(case: Case, text: str, subject: Subject, span: Span) -> Subject:
    """Reduce a name to its ID if no task shows the ID's reuse, and the peak's line warns of it."""
    is_id = phrases.UNCERTAIN_PEAK_IDS.search(text) and case.admits_reuse(subject.vm_id, span.start)
    return Subject(subject.vm_id) if is_id else subject


def _check_busiest(case: Case, text: str, node: str, span: Span) -> Iterator[str]:
    history, outer = case.history, span.widen(case.find_step(span.start))
    for match in phrases.BUSIEST.finditer(text):
        subject = Subject(int(match["id"]), match["noun"], match["name"])
        subject = _read_name(case, text, subject, span)
        guests = filter(subject.fits, history.guests)
        levels = [g.cores * cpu for g in guests for _, cpu in list_loads(case, g, outer, node)]
        if float(match["cores"]) > max(levels, default=0) + CORES_TOLERANCE:
            yield f"{subject} used at most {max(levels, default=0):.1f} cores of {node}"


def _check_busiest_are_named(case: Case, text: str, node: str, span: Span) -> Iterator[str]:
    if phrases.MISSING_LOADS.search(text):
        return
    subjects = parse_subjects(phrases.RUNNING_TASKS.sub("", text))
    for guest in case.history.guests:
        cores = sum_core_seconds(case, guest, span, node) / span.seconds
        if cores > NODE_CORES / 3 and not any(subject.fits(guest) for subject in subjects):
            yield f"{guest} used {cores:.1f} cores and is not named"


def _check_tasks(case: Case, text: str, node: str, span: Span) -> Iterator[str]:
    tasks = [task for task in case.history.tasks if task.span.touches(span.widen(MINUTE))]
    for task in (task for task in tasks if task.node == node):
        seconds = task.span.overlap(span)
        if phrases.NO_TASK_RAN.search(text) and seconds > 2 * MINUTE:
            yield f"{task.upid} was running"
        if phrases.ONLY_SHORT_TASKS.search(text) and seconds > span.seconds / 2:
            yield f"{task.upid} ran for {seconds} s"
    for actors in phrases.ACTORS.findall(" ".join(phrases.RUNNING_TASKS.findall(text))):
        if all(task.actor not in actors.split(" or ") for task in tasks):
            yield f"no task of {actors} was running"


def _check_no_peak(case: Case, text: str, threshold: float) -> Iterator[Fault]:
    shortest = max(MIN_PEAK_SECONDS, 2 * case.find_step(case.period.start))
    for node in phrases.NODE.findall(text):
        for seconds, cpu in _list_levels(case, node, case.period):
            if seconds >= shortest and cpu > threshold + LEVEL_TOLERANCE:
                yield Fault(f"{node} was at {cpu:.0%} for {seconds} s", text, case.period)
