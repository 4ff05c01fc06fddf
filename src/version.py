"""The package version: the release number plus a checksum of the code."""

from importlib import metadata
from pathlib import Path
from zlib import crc32

RELEASE = "2.2.0"
SOURCE_DIR = Path(__file__).resolve().parent


def _compute_version() -> str:
    """Return the release number with a checksum of the source and its requirements.

    pip and pipx upgrade a package only if its version has changed. The checksum lets users who
    install from the repository upgrade between releases.
    """
    if SOURCE_DIR.name != "src":  # installed: the version was computed at build time
        return metadata.version("mcp-proxmox")
    requirements = [SOURCE_DIR.parent / "requirements.txt", SOURCE_DIR / "constraints.txt"]
    files = [*requirements, *sorted(SOURCE_DIR.rglob("*.py"))]
    # Text mode normalises line endings, so the checksum is the same on Windows.
    contents = "".join(file.read_text("utf-8") for file in files)
    return f"{RELEASE}+{crc32(contents.encode())}"


VERSION = _compute_version()
