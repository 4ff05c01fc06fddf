"""The version: a number for the release, and another for exactly what it contains."""

from importlib import metadata
from pathlib import Path
from zlib import crc32

RELEASE = "1.0.0"
SOURCE_DIR = Path(__file__).resolve().parent


def _compute_version() -> str:
    """Return the release and a checksum of the source and its requirements.

    People install from the repository, between releases too, and pip and pipx keep the old code
    as long as the version stays the same.
    """
    if SOURCE_DIR.name != "src":  # installed: the build called this, and wrote it down
        return metadata.version("mcp-proxmox")
    files = [SOURCE_DIR.parent / "requirements.txt", *sorted(SOURCE_DIR.rglob("*.py"))]
    contents = "".join(file.read_text("utf-8") for file in files)  # the same on Windows
    return f"{RELEASE}+{crc32(contents.encode())}"


VERSION = _compute_version()
