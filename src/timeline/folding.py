"""Folds tasks into the larger action that they belong to.

One action is often several tasks, and Proxmox runs most of the later ones as root@pam. No task
names its parent, so FOLDS recognises a part by its type, machine, node, user and start time.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from enum import Flag, auto
from operator import attrgetter
from typing import NamedTuple

from ..tasks.task import ROOT_USER
from ..text.times import MINUTE
from .entry import Entry, Kind

STARTS = ("qmstart", "vzstart")
SHUTDOWNS = ("qmshutdown", "vzshutdown")
STOPS = (*SHUTDOWNS, "qmstop", "vzstop")
MIGRATIONS = ("qmigrate", "vzmigrate")
CREATIONS = ("qmcreate", "vzcreate", "qmrestore", "vzrestore", "qmrollback", "vzrollback")
HA_REQUESTS = ("hastart", "hastop", "hashutdown", "hamigrate")
CLUSTER_BULK_TYPES = ("bulk-start", "bulk-shutdown", "bulk-suspend", "bulk-migrate")
BULK_TYPES = ("startall", "stopall", "suspendall", "migrateall", *CLUSTER_BULK_TYPES)
HA_DELAY = 10 * MINUTE  # HA usually reacts within 20 s, but runs only four actions at a time
NODE_SHUTDOWN_STATUS = "broken pipe"  # how stopall often ends when its node shuts down


class Match(Flag):
    """Conditions on a part, in relation to its parent."""

    SAME_MACHINE = auto()
    SAME_NODE = auto()
    OTHER_NODE = auto()
    SAME_USER = auto()
    BY_ROOT = auto()
    MANAGED = auto()  # HA manages the part's machine
    FIRST = auto()  # the parent has no part of this type for this machine yet


class Fold(NamedTuple):
    """A rule that folds parts into a parent.

    Attributes:
        after: A part starts while its parent runs, or up to this many seconds later.
        before: A part may also start this many seconds before its parent.
        single: A parent has at most one such part.
        delegates: The parent is only a request, and the part is the action itself.
    """

    parents: tuple[str | Kind, ...]
    parts: tuple[str, ...]
    match: Match
    after: int = 0
    before: int = 0
    single: bool = False
    delegates: bool = False


FOLLOW_UP = Match.SAME_MACHINE | Match.BY_ROOT
ON_TARGET = FOLLOW_UP | Match.OTHER_NODE
ON_NODE = Match.SAME_NODE | Match.BY_ROOT
IN_NODE_BULK = Match.SAME_NODE | Match.SAME_USER

# Inner actions come first, because a part takes its own parts along.
FOLDS = (
    # A migration starts the machine on the target, and cleans up there if it fails.
    Fold(MIGRATIONS, (*STARTS, "qmresume", "qmstop", "imgdel"), ON_TARGET),
    # HA moves a container by shutting it down, migrating it and starting it.
    Fold(("vzmigrate",), SHUTDOWNS, FOLLOW_UP | Match.MANAGED, before=MINUTE, single=True),
    Fold(("vzmigrate",), STARTS, ON_TARGET | Match.MANAGED, after=30, single=True),
    # A request to HA ends at once. HA then carries it out as root.
    Fold(("hastart",), STARTS, FOLLOW_UP, after=HA_DELAY, single=True, delegates=True),
    Fold(("hastop",), STOPS, FOLLOW_UP, after=HA_DELAY, single=True, delegates=True),
    Fold(("hamigrate",), MIGRATIONS, FOLLOW_UP, after=HA_DELAY, single=True, delegates=True),
    # The reboot task of a VM only shuts it down. Proxmox starts it again in another task.
    Fold(("qmreboot",), ("qmstart", "hastart"), FOLLOW_UP, after=15, single=True),
    # These actions have an option to start the machine afterwards.
    Fold(CREATIONS, STARTS, Match.SAME_MACHINE | Match.SAME_USER, after=2, single=True),
    # A backup in stop or suspend mode. Its log confirms these parts later.
    Fold(("vzdump",), ("qmshutdown", "qmstart", "qmpause", "qmresume"), ON_NODE),
    # A node stops and starts its machines itself, except for those that HA manages.
    Fold((Kind.NODE_BOOT,), ("stopall", "startall", *STOPS, *STARTS), ON_NODE),
    Fold((Kind.NODE_BOOT,), STARTS, ON_NODE | Match.MANAGED | Match.FIRST, after=MINUTE),
    Fold((Kind.NODE_SHUTDOWN,), ("stopall", *STOPS), ON_NODE, after=HA_DELAY),
    # Bulk actions on one node, and on the whole cluster. A request to HA becomes a part only
    # once HA carries it out.
    Fold(("startall",), STARTS, IN_NODE_BULK),
    Fold(("stopall",), SHUTDOWNS, IN_NODE_BULK),
    Fold(("suspendall",), ("qmsuspend",), IN_NODE_BULK),
    Fold(("migrateall",), MIGRATIONS, IN_NODE_BULK),
    Fold(("bulk-start",), (*STARTS, "qmresume"), Match.SAME_USER),
    Fold(("bulk-shutdown",), SHUTDOWNS, Match.SAME_USER),
    Fold(("bulk-suspend",), ("qmsuspend", "qmpause"), Match.SAME_USER),
    Fold(("bulk-migrate",), MIGRATIONS, Match.SAME_USER),
)
start_time = attrgetter("time")


def fold_entries(entries: list[Entry]) -> list[Entry]:
    """Attach parts to their parents, and return the entries that remain, in the same order."""
    by_type: dict[str | Kind, list[Entry]] = defaultdict(list)
    for entry in entries:
        by_type[entry.type].append(entry)
    for fold in FOLDS:
        parents = _unclaimed(by_type, fold.parents)
        if not parents:
            continue
        _apply(fold, parents, _unclaimed(by_type, fold.parts))
        if fold.delegates:  # a request that was carried out has taken its part's type
            for parent in parents:
                if parent.request:
                    by_type[parent.type].append(parent)
    remaining = [entry for entry in entries if not entry.parent or entry.failed]
    for entry in remaining:
        # The action that a request delegated ran as root. The request knows who asked for it.
        request = entry.parent.parent if entry.parent else None
        if entry.parent and request and request.task == entry.parent.task:
            entry.parent = request
    return remaining


def _unclaimed(by_type: dict[str | Kind, list[Entry]], types: Iterable[str | Kind]) -> list[Entry]:
    """Return the entries of these types that have no parent yet, oldest first."""
    entries = [e for type_ in types for e in by_type[type_] if e.type == type_ and not e.parent]
    return sorted(entries, key=start_time)


def _apply(fold: Fold, parents: list[Entry], parts: list[Entry]) -> None:
    shared_field = attrgetter(_shared_field(fold.match))
    index: dict[object, list[Entry]] = defaultdict(list)
    for part in parts:
        index[shared_field(part)].append(part)
    for parent in parents:
        candidates = index.get(shared_field(parent))
        if not candidates or (fold.single and parent.failed):
            continue
        first = bisect_left(candidates, parent.time - fold.before, key=start_time)
        last = bisect_right(candidates, parent.end_time + fold.after, key=start_time)
        for part in candidates[first:last]:
            if not part.parent and _matches(fold.match, parent, part):
                _attach(fold, parent, part)
                if fold.single:
                    break


def _shared_field(match: Match) -> str:
    """Return the most selective field in which a part equals its parent."""
    if Match.SAME_MACHINE in match:
        return "vm_id"
    return "node" if Match.SAME_NODE in match else "user"


def _matches(match: Match, parent: Entry, part: Entry) -> bool:
    """Check the conditions that the index has not already checked."""
    return (
        parent.vm_id in (None, part.vm_id)
        and (Match.OTHER_NODE not in match or part.node != parent.node)
        and (Match.SAME_USER not in match or part.user == parent.user)
        and (Match.BY_ROOT not in match or part.user == ROOT_USER)
        and (Match.MANAGED not in match or part.is_managed)
        and (Match.FIRST not in match or not any(_is_repeat(part, other) for other in parent.parts))
    )


def _is_repeat(part: Entry, other: Entry) -> bool:
    return part.type == other.type and part.vm_id == other.vm_id


def _attach(fold: Fold, parent: Entry, part: Entry) -> None:
    part.parent = parent
    if part.type == "stopall" and part.error == NODE_SHUTDOWN_STATUS:
        part.error = ""
    if fold.delegates:
        parent.request, parent.task = parent.task, part.task
        parent.type, parent.node, parent.end_time = part.type, part.node, part.end_time
        parent.parts, parent.error = part.parts, part.error
        part.error = ""  # the parent reports the failure
    elif not part.failed:
        parent.parts.append(part)
