"""Record the gaps of a tool call: the items that it could not check, and why."""

from collections.abc import Iterator
from typing import NamedTuple

from ..models import ProxmoxError
from ..text.formatting import format_duration
from ..text.times import HOUR, MINUTE
from .cache import Ttl
from .errors import (
    NotProxmoxError,
    Obstacle,
    OutOfTimeError,
    TokenRejectedByNodeError,
    WithheldError,
    is_timeout,
    is_unsupported,
)

TIMEOUT_ADVICE = "Try again in a minute, or call list_infrastructure to check the nodes."
NO_RESPONSE = "no response in time"
POSSIBLY_OLD_FIGURES = "; any figures shown may be old"
WITHHELD = f"not requested, because the request could hang{POSSIBLY_OLD_FIGURES}"
LOST_TWICE = (
    "not requested, because a disk query was unanswered twice; check the disks and pools, then "
    "restart this MCP server"
)
STILL_BEING_READ = "still being read, try again in a minute"
DISK_QUERY_ADVICE = (
    f"For disk health, call list_storage in {Ttl.RECENT_DISK_LIST // MINUTE} minutes: a failed "
    "disk query is not repeated sooner."
)


class Gap(NamedTuple):
    """An item that a tool call could not check, with the reason."""

    subject: str
    reason: str
    node: str = ""  # empty if the gap is not specific to a node
    advice: str = ""
    timed_out: bool = False
    is_permanent: bool = False


class GapLog:
    """The items that one tool call could not check.

    Iteration is in sorted order, so that the answer does not depend on thread timing.
    """

    def __init__(self) -> None:
        self._gaps: set[Gap] = set()  # needs no lock: adding to a set and copying it are atomic
        self._stand_in_ages: dict[tuple[str, str], float] = {}  # by subject and node

    def add(
        self, subject: str, reason: ProxmoxError | str, node: str = "", advice: str = ""
    ) -> None:
        """Record that `subject` could not be checked. `advice` replaces the usual advice."""
        if isinstance(reason, str):
            gap = Gap(subject, reason, node, advice)
        elif isinstance(reason, WithheldError):
            is_final = reason.obstacle is Obstacle.QUERY_LOST_TWICE
            gap = Gap(subject, LOST_TWICE if is_final else WITHHELD, node, timed_out=True)
        elif is_timeout(reason):
            gap = Gap(subject, NO_RESPONSE, node, advice or TIMEOUT_ADVICE, timed_out=True)
        elif isinstance(reason, OutOfTimeError):
            gap = Gap(subject, _describe_error(reason), node, TIMEOUT_ADVICE)
        else:
            if reason.status >= 595 or isinstance(
                reason, NotProxmoxError | TokenRejectedByNodeError
            ):
                advice = advice or reason.advice
            gap = Gap(subject, _describe_error(reason), node, advice)
        self._gaps.add(gap)

    def add_permanent(self, subject: str, reason: str, node: str) -> None:
        """Record an item that every call will lack, so that it is listed after the others."""
        self._gaps.add(Gap(subject, reason, node, is_permanent=True))

    def mark_outdated(self, subject: str, node: str, age: float) -> None:
        """Record that the answer has a response, `age` seconds old, in place of the missing one."""
        self._stand_in_ages[subject, node] = max(age, self._stand_in_ages.get((subject, node), 0))

    def __iter__(self) -> Iterator[Gap]:
        gaps = sorted(self._gaps, key=lambda gap: (gap.is_permanent, gap))
        silent_nodes = {gap.node for gap in gaps if gap.timed_out}
        for gap in gaps:
            is_stuck = gap.reason == STILL_BEING_READ and gap.node in silent_nodes
            reason = NO_RESPONSE if is_stuck else gap.reason
            if (age := self._stand_in_ages.get((gap.subject, gap.node))) is not None:
                reason = reason.removesuffix(POSSIBLY_OLD_FIGURES) + _describe_old_figures(age)
            yield gap._replace(reason=reason)


def _describe_old_figures(age: float) -> str:
    how_old = f"{format_duration(int(age))} old" if age > HOUR else "old"
    return f"; any figures shown are {how_old}"


def _describe_error(error: ProxmoxError) -> str:
    """Summarise in a few words why a request failed."""
    if error.privilege:
        return f"the token needs {error.privilege}"
    if isinstance(error, TokenRejectedByNodeError):
        return "the node rejects the API token"
    if is_unsupported(error):
        return "not supported by this Proxmox VE version"
    if error.status >= 595 and "certificate" in error.detail:
        return "other nodes do not trust the node's certificate"
    if error.status >= 595:
        return "the node is unreachable"
    return error.cause.rstrip(".")
