"""Reduce a tool's answer to what differs from the answers for a healthy cluster.

The diff omits headings, totals and known sentences. A row keeps only the fields that differ from
the healthy row of the same machine, node or storage; metric values are ignored. Times are shortened
to "2026-12-17 20:01 (5 h)", and Proxmox's messages appear in quotes without a prefix.

Lines are marked "!!!" (critical), "!!" (warning), "!" (notice), "+" (successful backup) or "?"
(could not be checked).
"""

import re

from src.rendering.response import COLUMNS, UNTRUSTED_DATA_NOTE
from src.rules.backups import BACKED_UP
from src.rules.base import Severity
from src.text.sanitize import quote_proxmox
from src.text.times import TimeFormatter
from tests.support.mcp_client import Answer

SENTENCE_BREAK = re.compile(r"(?<=\w\.) (?=[A-Z])")
# The suffixes of a formatted time. Example: 2026-12-17 20:01 UTC (5 h ago)
ZONE_SUFFIX = TimeFormatter(0).format(0).removeprefix("1970-01-01 00:00")
AGO_SUFFIX = TimeFormatter(3600).format_with_age(0).rpartition("1 h")[2]
QUOTE_PREFIX = quote_proxmox("").removesuffix('""')
METRIC = re.compile(r"[\d./]+ ?(%|[KMGT]iB|[dhms]\b)|load .*")


class BaselineDiffer:
    """Compare answers with a baseline of answers for a healthy cluster."""

    def __init__(self, *healthy: Answer) -> None:
        self.sentences: set[str] = set()
        self.rows: dict[str, set[str]] = {}  # the fields of each row, by its first field
        for answer in healthy:
            lines, rows = split_answer(answer)
            self.sentences.update(*map(SENTENCE_BREAK.split, lines))
            for row in rows:
                name, *parts = row.split(", ")
                self.rows.setdefault(name, set()).update(METRIC.sub("", part) for part in parts)

    def diff(self, answer: Answer) -> list[str]:
        """Return the lines of an answer that differ from the baseline."""
        lines, rows = split_answer(answer)
        new = [
            " ".join(
                sentence
                for sentence in SENTENCE_BREAK.split(line)
                if sentence not in self.sentences
            )
            for line in lines
        ]
        return [line for line in [*new, *map(self._diff_row, rows)] if line]

    def _diff_row(self, row: str) -> str:
        """Return a row without the fields of its baseline row, or "" if none differs."""
        name, *parts = row.split(", ")
        if name not in self.rows:
            return row
        new = [part for part in parts if METRIC.sub("", part) not in self.rows[name]]
        return ", ".join([name, *new]) if new else ""


def split_answer(answer: Answer) -> tuple[list[str], list[str]]:
    """Split an answer into prose lines and table rows, dropping a list's headings and totals."""
    data = answer.data or {}
    text = "ERROR: " * answer.is_error + answer.text.replace(ZONE_SUFFIX, "").replace(
        AGO_SUFFIX, ")"
    )
    for rank in Severity:
        text = re.sub(f"(?im)^- {rank.name}: ", "!" * (3 - rank) + " ", text)
    lines = text.replace(QUOTE_PREFIX, "").replace(BACKED_UP, "+").splitlines()
    if "summary" not in data:
        return lines, []
    first_row = lines.index(UNTRUSTED_DATA_NOTE) + 1
    prose = [
        line for line in lines[:first_row] if line != data["summary"] and not line.endswith(":")
    ]
    gaps = data.get("not_seen", [])
    for number, line in enumerate(prose):
        if gaps and "; ".join(gaps) in line:
            prose[number : number + 1] = [f"? {gap}" for gap in gaps]
            break
    return prose, [line for line in lines[first_row:] if line != COLUMNS]
