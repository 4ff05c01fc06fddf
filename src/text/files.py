"""Read the small files that hold settings."""

from pathlib import Path

MAX_FILE_MIB = 1  # a bundle of all public CAs has about 0.25 MiB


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
