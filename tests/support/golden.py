"""Compare texts with the files of tests/answers, which a reviewer reads as the model does.

UPDATE_ANSWERS=1 rewrites them; review the diff.
"""

import os
from pathlib import Path

ANSWERS = Path(__file__).parents[1] / "answers"


def assert_golden_text(name: str, text: str) -> None:
    """Compare a text with tests/answers/NAME.txt."""
    path = ANSWERS / f"{name}.txt"
    if os.environ.get("UPDATE_ANSWERS"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert text == path.read_text()
