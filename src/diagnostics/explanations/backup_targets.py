"""Text for the target of a backup."""

from ...cluster.tasks.backup_targets import Target, TargetKind
from ...text.sanitize import quote, sanitize


def format_target(target: Target) -> str:
    """Name a known target. Examples: storage "nas", directory "/mnt/usb"."""
    if target.kind is TargetKind.DEFAULT:
        return "the node's default storage"
    noun = "storage" if target.kind is TargetKind.STORAGE else "directory"
    return f"{noun} {quote(sanitize(target.name))}"
