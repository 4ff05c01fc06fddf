"""Render some of the demo's calls as tests/demo.svg for the README: `python -m tests.picture`."""

import io
import re
import subprocess
import sys

from rich.console import Console
from rich.text import Text

from tests.support.process import ROOT

PICTURE = ROOT / "tests/demo.svg"
PICTURED_QUESTIONS = ("Is anything wrong", "Start the build")
STYLES = {"#": "bold", ">": "green", "E": "red"}


def select_calls(demo: str) -> str:
    """Return the part of the demo's output that the picture shows."""
    legend, *calls = demo.split("\n# ")
    return "\n".join(
        [legend, *(f"# {call}" for call in calls if call.startswith(PICTURED_QUESTIONS))]
    )


def main() -> None:
    demo = subprocess.check_output([sys.executable, "-m", "tests.demo"], text=True, cwd=ROOT)
    console = Console(record=True, width=110, file=io.StringIO())
    for line in select_calls(demo).splitlines():
        console.print(Text(line, STYLES.get(line[:1], "")))
    console.print()  # otherwise the bottom edge clips underscores in the last line
    picture = console.export_svg(title="mcp-proxmox", unique_id="demo")
    # Rich's @font-face rules would make the reader's browser contact another host.
    picture = re.sub(r"(?s)@font-face {.*?}\s*", "", picture)
    PICTURE.write_text(picture)
