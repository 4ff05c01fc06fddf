"""Where a backup is written: to a storage, to a directory, or to its node's default storage.

A backup that names neither a storage nor a directory goes where /etc/vzdump.conf says, and
otherwise to "local". Only the path of its archive shows which. The present default, which the API
could return, would not say where older backups went.
"""

import posixpath
from enum import IntEnum, auto
from typing import NamedTuple

from ...transport.storage_config import DEFAULT_STORAGE


class TargetKind(IntEnum):
    UNKNOWN = auto()  # the log does not show it, or the archive went to stdout
    DIRECTORY = auto()
    STORAGE = auto()
    DEFAULT = auto()  # the node's default storage, whose name is unknown


class Target(NamedTuple):
    """`name` is a storage's name or a directory's path, and otherwise empty."""

    kind: TargetKind
    name: str = ""

    @property
    def storage(self) -> str:
        """The name of the target's storage, or "" if it has none or the name is unknown."""
        return self.name if self.kind is TargetKind.STORAGE else ""

    @property
    def is_directory(self) -> bool:
        return self.kind is TargetKind.DIRECTORY


UNKNOWN_TARGET = Target(TargetKind.UNKNOWN)
DEFAULT_TARGET = Target(TargetKind.DEFAULT)
LOCAL_TARGET = Target(TargetKind.STORAGE, DEFAULT_STORAGE)
LOCAL_AS_DEFAULT = (LOCAL_TARGET, DEFAULT_TARGET)  # two names of one target


def parse_directory(dumpdir: str) -> Target:
    return Target(TargetKind.DIRECTORY, posixpath.normpath(posixpath.join("/", dumpdir)))


def resolve_target(target: Target) -> Target:
    """Return a directory under its absolute path, by which other logs name it."""
    return parse_directory(target.name) if target.is_directory else target
