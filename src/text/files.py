"""Read the small files that hold settings."""

import json
from pathlib import Path

MAX_FILE_MIB = 1  # a bundle of all public CAs has about 0.25 MiB
UNDECODED = "\N{REPLACEMENT CHARACTER}"


class FileTooLargeError(ValueError):
    """A file has more than MAX_FILE_MIB."""


def read_small_file(path: Path) -> bytes:
    """Raises OSError if the file cannot be read, and FileTooLargeError."""
    limit = MAX_FILE_MIB << 20
    with path.open("rb") as file:
        content = file.read(limit + 1)
    if len(content) > limit:
        raise FileTooLargeError(f"is larger than the limit of {MAX_FILE_MIB} MiB")
    return content


def decode_text(content: bytes) -> str:
    """Decode UTF-8, UTF-16 (as from PowerShell's >) or UTF-32. Other bytes become UNDECODED."""
    return content.decode(json.detect_encoding(content), errors="replace")
