"""What a call could not check, and why."""

from typing import NamedTuple

from ..models import ProxmoxError

TIMED_OUT, UNREACHABLE_NODE = "no answer in time", "the node cannot be reached"


class Gap(NamedTuple):
    """What cannot be seen, why, on which node if it is about one, and what to do about it."""

    subject: str
    reason: str
    node: str = ""
    advice: str = ""


def describe_error(error: ProxmoxError) -> str:
    """Say in a few words why a source has no answer."""
    if error.privilege:
        return f"needs {error.privilege}"
    if error.status == 501:
        return "unknown to this version of Proxmox VE"
    if error.lost:
        return TIMED_OUT
    if error.status >= 595:
        return (
            "others do not trust its certificate"
            if "certificate" in error.detail
            else UNREACHABLE_NODE
        )
    return error.cause.rstrip(".")
