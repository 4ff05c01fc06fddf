"""The data types for health checks: Rule, Finding, Severity and RuleCategory."""

from collections.abc import Callable, Collection, Iterator, Sequence
from enum import Enum, IntEnum, auto
from typing import Any, NamedTuple

from ..models import Machine
from ..transport.endpoint import Endpoint
from .context import RuleContext


class Severity(IntEnum):
    """How serious a finding is. A lower value is more serious and is listed first."""

    CRITICAL = 0  # nodes or machines are down, or HA does not protect them
    WARNING = 1  # something has failed, is full, or will soon cause harm
    NOTICE = 2  # the problem can wait, or may be intentional
    INFO = 3  # not a problem, but worth a mention in list_infrastructure
    OK = 4  # something that administrators ask about was checked and is healthy


class RuleCategory(Enum):
    """The category of a health check rule, such as nodes, storage or backups."""

    QUORUM = auto()
    NODES = auto()
    MACHINES = auto()
    HA = auto()
    DISKS = auto()
    STORAGE = auto()
    TASKS = auto()
    BACKUPS = auto()
    REPLICATION = auto()
    NETWORKS = auto()
    EXPIRY = auto()
    UPDATES = auto()


class Finding(NamedTuple):
    """One result of a health check, with the machines, nodes and storages that it concerns."""

    severity: Severity
    text: str
    vm_ids: Sequence[int] = ()
    nodes: Sequence[str] = ()
    storages: Sequence[str] = ()
    category: RuleCategory | None = None  # filled in by `run_rules`


def build_machine_finding(
    severity: Severity, text: str, machines: Collection[Machine], storages: Sequence[str] = ()
) -> Finding:
    """Return a finding that concerns the given machines and their nodes."""
    vm_ids = [machine.vm_id for machine in machines]
    return Finding(severity, text, vm_ids, sorted({machine.node for machine in machines}), storages)


class Rule(NamedTuple):
    """A health check for one kind of problem."""

    category: RuleCategory
    subject: str  # listed as not checked if `check` raises an exception
    check: Callable[[RuleContext], Iterator[Finding]]
    endpoints: tuple[Endpoint[Any], ...] = ()  # prefetched before any rule runs
