"""What rules go by and what they return, and how all of them are applied."""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple, ParamSpec, TypeVar

from ..facts.machines import add_tasks, read_machines
from ..facts.nodes import read_nodes
from ..models import Machine, Node, ProxmoxError
from ..proxmox.addresses import read_quorum
from ..proxmox.history import History, read_history
from ..proxmox.rights import find_missing
from ..proxmox.source import Source
from ..proxmox.view import RIGHTS, View

P = ParamSpec("P")
T = TypeVar("T")
log = logging.getLogger("mcp-proxmox")


class Rank(IntEnum):
    """How bad a finding is: the list begins with the worst."""

    CRITICAL = 0  # nodes or machines are down, or nothing watches over them
    WARNING = 1  # something has failed, is full, or will soon harm somebody
    NOTICE = 2  # it can wait, or may be on purpose
    GOOD = 3  # people ask about it, and it is well


class Finding(NamedTuple):
    """A sentence about one thing, with where to look."""

    rank: Rank
    text: str


@dataclass
class Facts:
    """What a call is about: rules ask for no other machines and nodes, and speak of no others.

    What takes time is read when the first rule needs it. Several may do so at once, which does no
    harm: each request is sent once.
    """

    view: View
    names: Collection[str]  # of the nodes
    chosen: list[Machine] | None = None  # None for all machines
    remembering: Collection[str] = ()  # the nodes that are asked for all tasks they remember
    _history: History | None = None
    _machines: list[Machine] | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the call is about the whole cluster."""
        return self.chosen is None

    @property
    def online(self) -> list[str]:
        return sorted(set(self.names) - self.view.offline)

    @property
    def history(self) -> History:
        if self._history is None:
            self._history = read_history(self.view, self.remembering)
        return self._history

    @property
    def machines(self) -> list[Machine]:
        if self.chosen is not None:
            return self.chosen
        if self._machines is None:
            machines = read_machines(self.view)
            add_tasks(self.view, machines, self.history)
            self._machines = machines
        return self._machines

    @property
    def nodes(self) -> list[Node]:
        return read_nodes(self.view, self.names)

    @property
    def cluster(self) -> tuple[str | None, bool | None]:
        """The cluster's name and whether it has quorum, both None for a single host."""
        return read_quorum(self.view)

    @property
    def sees_tasks(self) -> bool:
        """Whether the token sees tasks. Without the right to, Proxmox sends it an empty list."""
        return not find_missing(self.view.answer(RIGHTS), {"/": "Sys.Audit"})

    def is_about(self, vm_id: object) -> bool:
        """Whether the call is about the machine with an id. That may be gone."""
        return self.is_whole or str(vm_id) in {str(machine.vm_id) for machine in self.machines}


class Rule(NamedTuple):
    """What finds one kind of trouble. `sources` are asked for at once, before any rule runs."""

    subject: str  # as it is called if it cannot be seen
    find: Callable[[Facts], Iterator[Finding]]
    sources: tuple[Source, ...] = ()


def sources_of(rules: Iterable[Rule]) -> list[Source]:
    return [source for rule in rules for source in rule.sources]


def apply(rules: Iterable[Rule], facts: Facts) -> list[Finding]:
    """Return what all these rules find, the worst first."""
    rules = list(rules)
    facts.view.ask(*sources_of(rules), nodes=facts.online)
    submit = facts.view.api.submit  # one may have to wait
    asked = [submit(collect, facts.view, rule.subject, rule.find, facts) for rule in rules]
    found = [each for findings in asked for each in findings.result()]
    return sorted(found, key=lambda finding: finding.rank)


def collect(
    view: View, subject: str, find: Callable[P, Iterable[T]], *args: P.args, **options: P.kwargs
) -> list[T]:
    """Return what a function finds. If it fails midway, what it has found by then still counts."""
    found: list[T] = []
    try:
        found.extend(find(*args, **options))
    except ProxmoxError as error:
        view.miss(subject, error)
    except Exception:
        log.exception("This should not happen. Please report it:")
        view.miss(subject, "an unexpected answer from Proxmox; the server's log has it")
    return found
