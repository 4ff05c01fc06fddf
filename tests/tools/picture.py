"""Draw excerpts of the demo as tests/demo.svg for the README: `python -m tests.tools.picture`."""

import re
import subprocess
import sys
from html import escape
from textwrap import wrap
from typing import NamedTuple

from tests.support.process import ROOT

PICTURE = ROOT / "tests/demo.svg"
# The answers depend on the time of day, so the picture always shows the same Tuesday morning.
DEMO_COMMAND = [sys.executable, "-m", "tests.demo", "--at", "2026-12-22T09:30:10+01:00"]
# The start of each question in the picture, and the start of the result's section that is shown.
EXCERPTS = {
    "Is anything wrong": "Problems",
    "Everything was slow": "Peaks",
    "Start the build": "VM 106",
}
CAPTION = "Excerpts from python3 -m tests.demo"

# In pixels. GitHub shows a README about 830 pixels wide.
WIDTH, MARGIN, TEXT_LEFT, LINE_HEIGHT, GAP = 830, 16, 102, 18, 14
LINE_CHARS = 90  # a character of a 13-pixel monospace font is up to 7.9 pixels wide
STYLE = """
text { font: 13px ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace; fill: #d5dbe3 }
.label { fill: #8f9aa8 }
.caption { fill: #8f9aa8; font-size: 11px; text-anchor: end }
.you { fill: #ffffff; font-weight: bold }
.tool-call { fill: #7ee2a0 }
.CRITICAL { fill: #ff7070; font-weight: bold }
.WARNING { fill: #f2c14e; font-weight: bold }
.NOTICE { fill: #74b9ff; font-weight: bold }
"""


class Example(NamedTuple):
    """A question from the demo, its tool call, and some lines of the result."""

    question: str
    call: str
    result: list[str]


def select_examples(demo: str) -> list[Example]:
    """Return the parts of the demo's output that the picture shows."""
    blocks = demo.split("\n# ")
    examples = []
    for question_start, section_start in EXCERPTS.items():
        (block,) = (block for block in blocks if block.startswith(question_start))
        question, call, result = block.split("\n", 2)
        (section,) = (text for text in result.split("\n\n") if text.startswith(section_start))
        examples.append(Example(question, call.removeprefix("> "), section.splitlines()))
    return examples


def draw_text(label: str, lines: list[str], top: int) -> list[str]:
    """Wrap the lines, and return them as SVG text elements. `label` precedes the first line."""
    rows = []
    for line in lines:
        indent = "  " if line.startswith("- ") else ""
        for text in wrap(line, LINE_CHARS, subsequent_indent=indent, break_on_hyphens=False):
            markup = re.sub(
                r"\b(CRITICAL|WARNING|NOTICE):",
                r'<tspan class="\1">\g<0></tspan>',
                escape(text, quote=False).replace(" ", "\N{NO-BREAK SPACE}"),
            )
            y = top + LINE_HEIGHT * (len(rows) + 1)
            style = label.replace(" ", "-")
            rows.append(f'<text x="{TEXT_LEFT}" y="{y}" class="{style}">{markup}</text>')
    rows[0] = f'<text x="{MARGIN}" y="{top + LINE_HEIGHT}" class="label">{label}</text>{rows[0]}'
    return rows


def draw_picture(examples: list[Example]) -> str:
    """Draw the demo's questions, tool calls and results as an SVG document."""
    elements, y = [], GAP // 2
    for question, call, result in examples:
        for label, lines in (("you", [question]), ("tool call", [call]), ("result", result)):
            rows = draw_text(label, lines, y)
            elements += rows
            y += LINE_HEIGHT * len(rows)
        y += GAP
        elements.append(f'<path d="M0 {y}H{WIDTH}" stroke="#343c48"/>')
        y += GAP // 3
    height = y + LINE_HEIGHT + GAP // 3
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
            f"<style>{STYLE}</style>",
            '<rect width="100%" height="100%" rx="8" fill="#161b22"/>',
            *elements,
            f'<text x="{WIDTH - MARGIN}" y="{y + GAP}" class="caption">{CAPTION}</text>',
            "</svg>\n",
        ]
    )


def main() -> None:
    demo = subprocess.check_output(DEMO_COMMAND, text=True, cwd=ROOT)
    PICTURE.write_text(draw_picture(select_examples(demo)), encoding="utf-8")


if __name__ == "__main__":
    main()
