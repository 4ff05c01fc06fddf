"""The package version, and the check of Python's version.

Every import of the package runs this module first, and so does its build. The module must therefore
parse on an older Python, as must `server` and the commands at the top of `tests`.
"""

import sys

if sys.version_info < (3, 15):  # noqa: UP036 - an older Python gets this far
    sys.exit(
        f"mcp-proxmox needs Python 3.15 or later, not {sys.version_info[0]}.{sys.version_info[1]}: "
        "use python3.15 (py -3.15 on Windows, --python python3.15 with uvx and pipx), and delete "
        "the project's .venv if the older Python created it."
    )

from importlib import metadata
from pathlib import Path
from zlib import crc32

RELEASE = "3.7.0"
SOURCE_DIR = Path(__file__).resolve().parent


def compute_version() -> str:
    """Return the release number with a checksum of the source and its requirements.

    pip and pipx upgrade a package only if its version has changed. The checksum lets users who
    install from the repository upgrade between releases.
    """
    if SOURCE_DIR.name != "src":  # installed: the version was computed at build time
        return metadata.version("mcp-proxmox")
    requirements = [SOURCE_DIR.parent / "requirements.txt", SOURCE_DIR / "constraints.txt"]
    files = [*requirements, *sorted(SOURCE_DIR.rglob("*.py"))]
    # Without carriage returns, the checksum is the same on Windows.
    contents = b"".join(file.read_bytes() for file in files).replace(b"\r", b"")
    return f"{RELEASE}+{crc32(contents)}"
