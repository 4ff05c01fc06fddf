"""What a call could not check, and why."""

from typing import NamedTuple

from ..models import ProxmoxError

LATE, CUT_OFF = "no answer in time", "the node cannot be reached"


class Unseen(NamedTuple):
    """What cannot be seen, why, on which node if it is about one, and what to do about it."""

    what: str
    why: str
    node: str = ""
    cure: str = ""


def why_not_seen(error: ProxmoxError) -> str:
    """Say in a few words why a source has no answer."""
    if error.privilege:
        return f"needs {error.privilege}"
    if error.status == 501:
        return "unknown to this version of Proxmox VE"
    if error.lost:
        return LATE
    if error.status >= 595:
        return "others do not trust its certificate" if "certificate" in error.cause else CUT_OFF
    return error.cause.rstrip(".")
