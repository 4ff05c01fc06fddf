"""Where a backup is written: to a storage, to a directory, or to its node's default storage.

A target is a storage's name, a directory's absolute path, or DEFAULT_TARGET. A backup that names
neither goes where /etc/vzdump.conf says, and otherwise to "local". Only the path of its archive
shows which.
"""

import posixpath

from ...text.sanitize import quote, sanitize
from ...transport.storage_config import DEFAULT_STORAGE

DEFAULT_TARGET = "the node's default storage"  # no storage's name has a space
LOCAL_AS_DEFAULT = (DEFAULT_STORAGE, DEFAULT_TARGET)  # two names of one target


def parse_directory(dumpdir: str) -> str:
    return posixpath.normpath(posixpath.join("/", dumpdir))


def get_storage_name(target: str) -> str:
    """Return the name of the target's storage, or "" if it has none or the name is unknown."""
    return "" if target == DEFAULT_TARGET or target.startswith("/") else target


def format_target(target: str) -> str:
    """Examples: storage "nas", directory "/mnt/usb", the node's default storage."""
    if target == DEFAULT_TARGET:
        return target
    return f"{'storage' if get_storage_name(target) else 'directory'} {quote(sanitize(target))}"
