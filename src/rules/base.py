"""What rules go by and what they return, and how all of them are applied."""

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import NamedTuple

from ..transport.endpoint import Endpoint
from .context import RuleContext


class Severity(IntEnum):
    """How bad a finding is: the list begins with the worst."""

    CRITICAL = 0  # nodes or machines are down, or nothing watches over them
    WARNING = 1  # something has failed, is full, or will soon harm somebody
    NOTICE = 2  # it can wait, or may be on purpose
    OK = 3  # people ask about it, and it is well


class Finding(NamedTuple):
    """A sentence about one thing, with where to look."""

    severity: Severity
    text: str


class Rule(NamedTuple):
    """What finds one kind of trouble. `sources` are asked for at once, before any rule runs."""

    subject: str  # as it is called if it cannot be seen
    check: Callable[[RuleContext], Iterator[Finding]]
    endpoints: tuple[Endpoint, ...] = ()
