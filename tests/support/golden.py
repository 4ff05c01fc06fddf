"""Compare text with the golden files in tests/answers, which show what the model reads.

Set UPDATE_ANSWERS=1 to rewrite them, then review the diff.
"""

import os
from pathlib import Path

ANSWERS = Path(__file__).parents[1] / "answers"


def assert_golden_text(name: str, text: str) -> None:
    """Assert that `text` equals tests/answers/NAME.txt."""
    path = ANSWERS / f"{name}.txt"
    if os.environ.get("UPDATE_ANSWERS"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert text == path.read_text()
