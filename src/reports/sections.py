"""The parts that all list tools share: titled sections, the local time and the unchecked items."""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import timezone
from typing import NamedTuple, Self
from zoneinfo import available_timezones

from ..diagnostics.rules.base import Finding, Severity
from ..diagnostics.timeline.phrases import QUOTED_ERROR
from ..models import Event, ProxmoxError
from ..text.formatting import join_truncated
from ..text.sanitize import sanitize
from ..transport.endpoint import DEFAULT_GAP_LABEL
from ..transport.endpoints import PERMISSIONS
from ..transport.reader import ClusterReader
from ..transport.time_zone import UTC_NAMES

MAX_FINDING_CHARS = 3_000  # a finding about space can name over 30 machines
NUMBER = re.compile(r"\d+")

PROBLEMS = "Problems"
DISKS = "Disks"
NOTES = "Notes"
NOT_CHECKED = "Not checked"
FIXED_OFFSET_REMARK = (
    "so all times use the current offset, even those before a clock change; to fix this, install "
    "or update the Python package tzdata"
)
# If the token lacks the privilege on one of these paths, Proxmox omits rows without an error.
PRIVILEGE_AND_HIDDEN_DATA_BY_PATH = {
    "/": ("Sys.Audit", "tasks and backups"),
    "/vms": ("VM.Audit", "machines"),
    "/storage": ("Datastore.Audit", "storages"),
    "/pool": ("Pool.Audit", "pools"),
    "/sdn": ("SDN.Audit", "SDN zones"),
    "/access": ("Sys.Audit", "token expiry"),
}
PARTLY_VISIBLE_PATHS = ("/vms", "/storage")  # a grant on a pool shows some of their rows


class Section(NamedTuple):
    """A title and its lines. A section without lines is not shown."""

    title: str
    lines: list[str]


class Layout(NamedTuple):
    """The sections that appear before and after the table in a list tool's text output."""

    before_rows: Sequence[Section] = ()
    after_rows: Sequence[Section] = ()
    disks_title: str = DISKS  # in list_storage; it can give their age


class Report:
    """Adds a layout to a result. It is no field of the dataclass, so `asdict` omits it."""

    layout = Layout()

    def with_layout(self, layout: Layout) -> Self:
        self.layout = layout
        return self


def format_problems(findings: Iterable[Finding]) -> list[str]:
    """Format the findings that need attention, each with its severity as a prefix."""
    return [
        f"{finding.severity.name}: {format_finding(finding)}"
        for finding in findings
        if finding.severity <= Severity.NOTICE
    ]


def format_finding(finding: Finding) -> str:
    return sanitize(finding.text, MAX_FINDING_CHARS if finding.may_be_cut else len(finding.text))


def format_events(events: list[Event], findings: list[Finding]) -> list[str]:
    """Return the events' lines, without the errors that a problem quotes for the same time.

    This searches the problems' text, because a finding does not keep its quotations as data.
    """
    lines = []
    for event in events:
        text = event.text
        problems = " ".join(
            finding.text
            for finding in findings
            if any(event.time <= time <= (event.end_time or 0) for time in finding.times)
        )
        # One problem stands for the errors that differ only in numbers, such as machine IDs.
        for error in QUOTED_ERROR.finditer(text):
            if NUMBER.sub("", error[1]) in NUMBER.sub("", problems):
                text = text.replace(error[0], "")
        lines.append(text)
    return lines


def explain_local_time(reader: ClusterReader) -> str:
    """State the time and its zone. Example: Fri 2026-12-25 19:44 CET (Europe/Paris)."""
    now = reader.fetch_time_formatter().format_now()
    zone = reader.fetch_time_zone()
    if isinstance(zone, ProxmoxError):
        reason = f"the token needs {zone.privilege}" if zone.privilege else "no node reported it"
        return f"{now} (the cluster's time zone is unknown: {reason})"
    remarks = [] if zone.name in UTC_NAMES else [zone.name]
    if remarks and isinstance(zone.zone, timezone):
        missing = "this time zone" if available_timezones() else "a time zone database"
        remarks.append(f"Python lacks {missing} here, {FIXED_OFFSET_REMARK}")
    if zone.other_zones:
        remarks.append(join_truncated(f"{n} uses {name}" for n, name in zone.other_zones.items()))
    return f"{now} ({'; '.join(remarks)})" if remarks else now


def format_not_checked(reader: ClusterReader) -> list[str]:
    """Format the unchecked items. Items with the same reason and nodes share one line."""
    nodes_by_gap: dict[tuple[str, str], set[str]] = defaultdict(set)
    for gap in reader.gaps:
        nodes_by_gap[gap.subject, gap.reason].update([gap.node] if gap.node else [])
    subjects_by_cause: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (subject, reason), nodes in nodes_by_gap.items():
        is_everywhere = not nodes or nodes.issuperset(reader.online)
        where = "" if is_everywhere else f" on {join_truncated(sorted(nodes))}"
        subjects_by_cause[where, reason].append(subject)
    return [
        f"{', '.join(subjects)}{where}: {reason}"
        for (where, reason), subjects in subjects_by_cause.items()
    ]


def _collect_advice(reader: ClusterReader) -> list[str]:
    """Return the advice for the unchecked items, without duplicates."""
    return sorted({gap.advice for gap in reader.gaps if gap.advice})


def build_not_checked_section(reader: ClusterReader) -> Section:
    return Section(NOT_CHECKED, format_not_checked(reader) + _collect_advice(reader))


def collect_notes(reader: ClusterReader, sections: Iterable[Section]) -> list[str]:
    """Return the `notes` of the structured content: the sections' lines, and what is unchecked."""
    notes = [*section.lines for section in sections]
    if gaps := format_not_checked(reader):
        notes.append(" ".join([f"Not checked: {'; '.join(gaps)}.", *_collect_advice(reader)]))
    return notes


def record_optional_timeouts(reader: ClusterReader) -> None:
    """Record an unchecked item for each node on which an optional request timed out.

    A node is skipped if a timeout is already recorded for it.
    """
    listed_nodes = {gap.node for gap in reader.gaps if gap.timed_out}
    for node in reader.timeouts.keys() - listed_nodes:
        reader.gaps.add(DEFAULT_GAP_LABEL, reader.timeouts[node], node)


def record_missing_privileges(reader: ClusterReader, *paths: str) -> None:
    """Record an unchecked item for each ACL path on which the token lacks the audit privilege."""
    for path in paths:
        privilege, subject = PRIVILEGE_AND_HIDDEN_DATA_BY_PATH[path]
        if reader.probe_lacks_privilege(path, privilege):
            hidden = f"{subject} that may be hidden" if path in PARTLY_VISIBLE_PATHS else subject
            reader.gaps.add(hidden, f"the token needs {privilege} on {path}")


def explain_empty_list(reader: ClusterReader, path: str) -> list[str]:
    """Return a note if a missing privilege on the ACL path may be why a result is empty."""
    privilege, subject = PRIVILEGE_AND_HIDDEN_DATA_BY_PATH[path]
    token = reader.settings.token_id
    advice = "Grant it to both the user and the token."
    if reader.fetch_error(PERMISSIONS):
        return [f"If {subject} exist, the token {token} lacks {privilege} on {path}. {advice}"]
    if reader.probe_lacks_privilege(path, privilege):
        return [f"The token {token} cannot see {subject}: it lacks {privilege} on {path}. {advice}"]
    return []
