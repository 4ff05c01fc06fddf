"""Read the small files that hold settings."""

import json
from pathlib import Path

MAX_FILE_BYTES = 1 << 20  # a bundle of all public CAs has about a quarter of that
TOO_LARGE = f"is larger than the limit of {MAX_FILE_BYTES >> 20} MiB"
HAS_NULLS = "has null characters, as Windows PowerShell's >> adds them"
SAVE_AS_UTF8 = "Save it as UTF-8, and retype any garbled line."
UNDECODED = "\N{REPLACEMENT CHARACTER}"


class FileTooLargeError(ValueError):
    """A file has more than MAX_FILE_BYTES."""


class MixedEncodingError(ValueError):
    """A text has null characters, as after Windows PowerShell's >> has added UTF-16 to UTF-8."""


def read_small_file(path: Path) -> bytes:
    """Raises OSError if the file cannot be read, and FileTooLargeError."""
    with path.open("rb") as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise FileTooLargeError(TOO_LARGE)
    return content


def decode_text(content: bytes) -> str:
    """Decode UTF-8, UTF-16 (as from PowerShell's >) or UTF-32. Other bytes become UNDECODED.

    Raises MixedEncodingError, because a part of the text would otherwise be ignored.
    """
    text = content.decode(json.detect_encoding(content), errors="replace")
    if "\0" in text:
        raise MixedEncodingError(HAS_NULLS)
    return text
