"""Reduce a tool's answer to what differs from the answers for a healthy cluster.

The diff omits the heading, section titles and known sentences. A row keeps only the cells and
details that differ from the healthy row of the same machine, node or storage; metric values are
ignored. Proxmox's messages appear in quotes without a prefix.

Markers replace the section titles and severities: "!!!" (critical), "!!" (warning), "!" (notice),
"+" (backups and other good news), "i" (observation), "~" (activity) and "?" (not checked).
"""

import re
from collections.abc import Collection
from itertools import zip_longest

from src.app.rendering.rows import EMPTY_CELL
from src.diagnostics.rules.inside.visits import Obstacle
from src.reports.infrastructure.report import NO_PROBLEMS
from src.text.sanitize import quote_proxmox
from tests.support.mcp_client import Answer

SENTENCE_BREAK = re.compile(r"(?<=\w\.) (?=[A-Z])")
QUOTE_PREFIX = quote_proxmox("").removesuffix('""')
METRIC = re.compile(
    r"([\d.]+ of )?[\d.]+ ?(%|[KMGT]iB|days|h\b|min|s\b) ?|load .*| \(\d+ cores in .*"
)
GUEST_MEMORY = re.compile(r"\n  Guests' memory: .*")  # metrics, which change with any machine
# As on the healthy cluster, whose VMs have no agents. The line changes with any VM.
NO_GUEST_AGENTS = re.compile(rf"\n- disk usage inside .*: {Obstacle.NO_REPORT}")
NODE_LOAD = re.compile(r"- Node \S+: CPU")  # compared like a row
# Example: "IP: ". The exceptions are basic columns and remarks, which are always kept.
DETAIL = re.compile(
    r"(?!CPU cores|Remarks|Stopped|Last stop|Start failed|Pending until)([A-Z][\w ]+): "
)
SEVERITY_MARKERS = {"CRITICAL: ": "!!! ", "WARNING: ": "!! ", "NOTICE: ": "! "}
ACTIVITY_MARKER = "~ "
SECTION_MARKERS = {  # by the first word of the title
    "Backups": "+ ",
    "Other": "+ ",
    "Observations": "i ",
    "Recent": ACTIVITY_MARKER,
    "Activity": ACTIVITY_MARKER,
    "History": ACTIVITY_MARKER,
    "Not": "? ",
}
type Details = Collection[str] | None


class BaselineDiffer:
    """Compare a tool result with the results for a healthy cluster."""

    def __init__(self, healthy: list[Answer], details: Details) -> None:
        """If `details` is given, rows keep only the details with these labels, such as "IP"."""
        self.details = details
        self.sentences: set[str] = set()
        self.rows: dict[str, set[str]] = {}  # the cells of each row, by its first cell
        for answer in healthy:
            lines, rows = split_answer(answer, details)
            for _, text in lines:
                self.sentences.update(SENTENCE_BREAK.split(text))
            for name, *cells in rows:
                self.rows.setdefault(name, set()).update(METRIC.sub("", cell) for cell in cells)

    def diff(self, answer: Answer) -> list[str]:
        """Return the lines of an answer that differ from the baseline."""
        lines, rows = split_answer(answer, self.details)
        new_lines = []
        for marker, text in lines:
            if new := [part for part in SENTENCE_BREAK.split(text) if part not in self.sentences]:
                new_lines.append(marker + " ".join(new))
        return new_lines + [line for line in map(self._diff_row, rows) if line]

    def _diff_row(self, row: list[str]) -> str:
        """Format the cells of a table row that differ from the baseline. Return "" if none does."""
        name, *cells = row
        known = self.rows.get(name, set())
        new = [cell for cell in cells if cell != EMPTY_CELL and METRIC.sub("", cell) not in known]
        return " | ".join([name, *new]) if new else ""


def split_answer(answer: Answer, details: Details) -> tuple[list[tuple[str, str]], list[list[str]]]:
    """Split a tool's answer into text lines and table rows.

    Each line is a (marker, text) pair. The marker stands for the line's severity or section. Each
    row is a list of cells.
    """
    text = GUEST_MEMORY.sub("", answer.text.replace(QUOTE_PREFIX, ""))
    text = NO_GUEST_AGENTS.sub("", text)
    if "summary" not in (answer.data or {}):
        return [("ERROR: " if answer.is_error else "", text)], []
    lines, rows = [], []
    for block in text.split("\n\n")[1:]:
        title, *body = block.replace("\n  ", " | ").splitlines()
        if title == "Machines":
            rows += [_split_machine_row(body[0], row, details) for row in body[1:]]
        elif title in ("Nodes", "Storages", "Disks"):
            rows += [_split_resource_line(line.removeprefix("- ")) for line in body]
        else:
            rows += [_split_resource_line(line[2:-1]) for line in body if NODE_LOAD.match(line)]
            marker = SECTION_MARKERS.get(title.split()[0], "") if body else ""
            lines += [
                _replace_prefix_with_marker(marker, line.removeprefix("- "))
                for line in body or [title]
                if not NODE_LOAD.match(line)
            ]
    return [line for line in lines if line[1] != NO_PROBLEMS], rows


def _split_machine_row(header: str, row: str, details: Details) -> list[str]:
    """Split a machine's row into cells. A detail is a column or has its label as a prefix."""
    cells = []
    for heading, column in zip_longest(header.split(" | "), row.split(" | "), fillvalue=""):
        for cell in re.split(r"; (?=[A-Z]|tags|pool|root)", column):
            label = DETAIL.match(f"{heading}: " if heading else cell)
            if details is None or not label or label[1] in details:
                cells.append(cell)
    return cells


def _split_resource_line(line: str) -> list[str]:
    """Split a line that describes a node, storage or disk into the name and the details."""
    name, details = line.split(": ", 1)
    details, separator, use = details.partition("; ")  # a storage's content, or a disk's use
    return [name, *details.split(", "), *([use] if separator else [])]


def _replace_prefix_with_marker(section_marker: str, line: str) -> tuple[str, str]:
    for prefix, marker in SEVERITY_MARKERS.items():
        if line.startswith(prefix):
            return marker, line.removeprefix(prefix)
    return section_marker, line
