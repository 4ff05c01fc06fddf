"""Titled sections, such as "Problems" and "Notes", in the text output of the list tools."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from ..rules.base import Finding, Severity
from ..text.sanitize import sanitize

MAX_FINDING_CHARS = 2_000
MAX_SECTION_LINES, MAX_SECTION_CHARS = 20, 10_000
PROBLEMS, NOTES, NOT_CHECKED = "Problems", "Notes", "Not checked"


class Section(NamedTuple):
    """A title and its lines. A section without lines is not shown."""

    title: str
    lines: list[str]


@dataclass(kw_only=True)
class Layout:
    """The sections that appear before and after the table in a list tool's text output.

    The structured content omits the sections, because it has the same lines in other fields.
    """

    before_rows: list[Section] = field(default_factory=list)
    after_rows: list[Section] = field(default_factory=list)


def format_problems(findings: Iterable[Finding]) -> list[str]:
    """Format the findings that need attention, each with its severity as a prefix."""
    return [
        f"{finding.severity.name}: {sanitize(finding.text, MAX_FINDING_CHARS)}"
        for finding in findings
        if finding.severity <= Severity.NOTICE
    ]


def truncate_section(lines: list[str], remark: str) -> list[str]:
    """Shorten a long section. The last line then says how many lines were omitted."""
    count = sum(chars <= MAX_SECTION_CHARS for chars in accumulate(map(len, lines)))
    if len(lines) <= min(count, MAX_SECTION_LINES):
        return lines
    count = min(count, MAX_SECTION_LINES - 1)
    return [*lines[:count], f"And {len(lines) - count} more, {remark}."]


def flatten_sections(sections: Iterable[Section]) -> list[str]:
    """Join the lines of all sections into one list, for the `notes` of the structured content."""
    return [line for section in sections for line in section.lines]
