"""Check the present state of nodes and machines, and what a row says about the last stop."""

from collections import Counter
from collections.abc import Iterator

from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.checks.case import Case, Fault
from tests.truth.checks.claims import Claim, Subject, list_metrics_ends, parse_claims
from tests.truth.checks.events import check_claims
from tests.truth.cluster.history import DAY, MINUTE, Guest, Span, Verb
from tests.truth.proxmox import inventory


def check_nodes(case: Case) -> Iterator[Fault]:
    for row in case.get_list("nodes"):
        is_online = case.history.nodes[row["node"]].is_online
        if row["status"] not in ("unknown", "online" if is_online else "offline"):
            yield Fault("the status is wrong", f"{row['node']} is {row['status']}", case.last_day)


def check_machine_list(case: Case) -> Iterator[Fault]:
    if "machines" not in case.answer.data:
        return
    history, summary = case.history, case.answer.data["summary"]
    expected = [case.selected] if case.selected else history.list_guests()
    listed = {row["vm_id"] for row in case.get_list("machines")}
    if not case.is_impaired and listed != {guest.vm_id for guest in expected}:
        yield Fault(f"the machines are {', '.join(map(str, expected))}", summary, case.last_day)
    statuses = Counter(row["status"] for row in case.get_list("machines"))
    for match in phrases.MACHINE_COUNT.finditer(summary):
        if statuses[match["status"]] != int(match["count"]):
            yield Fault(f"the rows have {dict(statuses)}", summary, case.last_day)
    for row, guest in case.machines:
        yield from _check_identity(case, row, guest)
        yield from _check_last_stop(case, row, guest)
        yield from _check_start_error(case, row, guest)


def check_not_yet_created(case: Case) -> Iterator[Fault]:
    for match in phrases.NOT_YET_CREATED.finditer(case.answer.text):
        guest = case.history.find_guest(int(match["id"]))
        if guest.life.start < case.period.end:
            yield Fault(f"{guest} existed", match[0], case.period, guest.vm_id)


def _check_identity(case: Case, row: Row, guest: Guest) -> Iterator[Fault]:
    statuses = {"unknown", inventory.find_qemu_status(guest)}
    if case.lost:  # a node's own list calls each VM that has a process "running"
        statuses.add(inventory.render_guest(case.history, guest)["status"])
    is_right = (row["node"], row["type"]) == (guest.node, guest.kind) and row["status"] in statuses
    if not is_right or row.get("name") not in (None, guest.name):
        statement = f"{row.get('name')} on {row['node']} is {row['status']}"
        yield Fault(f"the machine is {guest}", statement, case.last_day, guest.vm_id)


def _check_last_stop(case: Case, row: Row, guest: Guest) -> Iterator[Fault]:
    off_since, cause = row.get("off_since"), row.get("stopped_by") or ""
    if not (off_since or cause):
        return
    text = f"{guest} off since {row.get('off_since_time')}: {cause}"
    if phrases.NO_START.search(cause) and not guest.is_running:
        yield from _check_no_start_is_on_record(case, guest, text)
    elif phrases.UNCONFIRMED.search(row.get("off_since_time") or "") and not guest.is_running:
        yield from _check_unconfirmed_stop(case, row, guest, text)
    elif phrases.ONLY_REQUEST.search(cause) and not (guest.is_running or off_since):
        default = Claim(set(), [Subject(guest.vm_id, guest.noun, guest.name)], guest.life)
        yield from check_claims(case, text, parse_claims(case, cause, default))
    elif guest.is_running or not guest.runs:
        yield Fault(f"the machine has had {len(guest.runs)} runs", text, case.last_day, guest.vm_id)
    else:
        stop = Span(guest.runs[-1].end, guest.runs[-1].end)
        if off_since and not _is_time_of_stop(case, row, guest, stop.start):
            yield Fault("the machine stopped at another time", text, stop, guest.vm_id)
        default = Claim(set(), [Subject(guest.vm_id, guest.noun, guest.name)], stop)
        yield from check_claims(case, text, parse_claims(case, cause, default))


def _is_time_of_stop(case: Case, row: Row, guest: Guest, stop: int) -> bool:
    """With a range, `off_since` is the time of the last row, or of the machine's later start."""
    off_since, text = row["off_since"], row.get("off_since_time") or ""
    if not phrases.STOP_RANGE.search(text):
        return abs(off_since - stop) <= 2 * MINUTE + case.parse_margin(text, stop)
    times = [fact.span.start for fact in list_metrics_ends(case, Subject(guest.vm_id))]
    times += [run.start for run in guest.runs[-1:]]
    # The tools count on only two thirds of the time that the day's data has in version 8.
    age = case.history.now - off_since
    tolerance = 2 * MINUTE + case.find_step_of_stops(off_since - age // 2)
    is_measured = any(abs(off_since - time) <= tolerance for time in times)
    return is_measured and case.parse_span(text).widen(MINUTE).has(stop)


def _check_unconfirmed_stop(case: Case, row: Row, guest: Guest, text: str) -> Iterator[Fault]:
    """Check that the time is the last stop or, if tasks are missing, the end of another process."""
    time, processes = row["off_since"], guest.runs[-1:]
    if not case.sees_all_tasks(time - DAY):
        holders = [other for other in case.history.guests if other.vm_id == guest.vm_id]
        processes = [span for g in holders for span in (*g.runs, *g.backup_processes)]
    if not any(_is_time_of_stop(case, row, guest, process.end) for process in processes):
        yield Fault("nothing stopped at that time", text, Span(time, time), guest.vm_id)


def _check_no_start_is_on_record(case: Case, guest: Guest, text: str) -> Iterator[Fault]:
    for node in case.history.nodes:
        for task in case.list_visible_tasks(node):
            is_start = (task.type, task.id) == (guest.task_type("start"), str(guest.vm_id))
            if is_start and task.status == "OK" and guest.life.has(task.span.start):
                yield Fault(f"{task.upid} is on record", text, task.span, guest.vm_id)
                return


def _check_start_error(case: Case, row: Row, guest: Guest) -> Iterator[Fault]:
    if not row.get("start_error"):
        return
    starts = [f for f in case.history.facts if f.guest is guest and f.verb is Verb.START]
    failures = [fact.span for fact in starts if not fact.succeeded]
    since = failures[-1].start if failures else guest.life.start
    inside = [
        f.span for f in case.history.facts if f.guest is guest and f.verb is Verb.REBOOT_INSIDE
    ]
    runs = [run for run in guest.runs if not any(span.widen(1).has(run.start) for span in inside)]
    has_started_since = bool(runs) and runs[-1].start > since + 1
    if not failures or (has_started_since and case.sees_all_tasks(since)):
        text = f"{guest}: start_error {row['start_error']} ({row.get('start_error_time')})"
        yield Fault("the last start did not fail", text, Span(since, case.history.now), guest.vm_id)
