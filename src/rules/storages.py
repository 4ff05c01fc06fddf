"""Storages and root disks that are full or soon will be, and storages that are not active."""

from collections.abc import Iterable, Iterator
from itertools import chain

from ..explanations.storages import write_days_left
from ..inventory.guest_config import UNUSED, get_configurations
from ..inventory.nodes import hangs
from ..inventory.parsing import read_node
from ..inventory.storages import (
    LAST_KNOWN,
    ON_NODES,
    add_days_left,
    group_by_disk,
    merge_storages,
    node_storages,
)
from ..models import Machine, Storage
from ..tasks.history import RECENT
from ..text.formatting import percent, size, some_of
from ..text.sanitize import quote
from ..text.times import write_time
from .base import Finding, Rank, Rule
from .context import Facts

FOR_MACHINES = {"images", "rootdir"}  # the content of a storage that may have machines' disks
HALF = 0.5  # emptier storages get no forecast: there is time
WEEK, MONTH = 7, 30  # days


def _find_full(facts: Facts) -> Iterator[Finding]:
    """Yield what is full or soon will be, each file system once."""
    storages = merge_storages(facts.view, facts.online)
    here = {*facts.online}
    filling = [each for each in storages if each.fullness >= HALF and here & {*each.nodes}]
    add_days_left(facts.view, filling)
    nodes = [read_node(facts.view.nodes[name]) for name in facts.online]
    roots = [
        Storage(storage="root disk", type="", nodes=[n.node], used=n.disk_used, total=n.disk_total)
        for n in nodes
    ]
    for group in group_by_disk([*filling, *(root for root in roots if root.is_full)]):
        days = group[0].full_in_days
        if group[0].is_full:
            yield Finding(Rank.WARNING, _write_fullness(group) + _make_room(facts, group))
        elif days is not None and days <= MONTH:
            yield Finding(Rank.WARNING if days <= WEEK else Rank.NOTICE, _write_fullness(group))


def _write_fullness(group: list[Storage]) -> str:
    """Say how full a file system is, by the storages on it, and when there is no room left."""
    first, *others = group
    name = f"Storage {first.storage}" if first.type else "The root disk"
    where = "" if first.shared else f" on {first.nodes[0]}"
    text = f"{name}{where} is {percent(first.fullness)} full"
    if first.full_in_days is not None:
        text += f", {write_days_left(first.full_in_days)}"
    same = ", ".join(storage.storage for storage in others)
    return f"{text}. On the same file system: {same}." if same else f"{text}."


def _make_room(facts: Facts, group: list[Storage]) -> str:
    """Say what takes most room on a file system.

    GETs the configuration of each machine. Only a token that could change them may see what disks
    really use, and which backups there are.
    """
    here = {storage.storage for storage in group if FOR_MACHINES.intersection(storage.content)}
    if group[0].type == "pbs":
        return " Prune old backups there, then collect its garbage: only that frees room."
    if not here:
        return " It has no disks of machines: look for old backups, ISO images and logs there."
    if group[0].shared and not facts.is_whole:  # others may have larger ones
        return " Call list_storage to see what takes most room there."
    there = [m for m in facts.machines if m.node in group[0].nodes and m.status != "unknown"]
    found = get_configurations(facts.view, there)
    volumes = [
        (volume, machine)
        for machine in there
        if machine.vm_id in found
        for volume in found[machine.vm_id].volumes
        if volume.storage in here
    ]
    disks = [(each.size, machine) for each, machine in volumes if each.use == "disk" and each.size]
    unused = [f"{v.option} of {machine.short}" for v, machine in volumes if v.use == UNUSED]
    if not (disks or unused):
        return ""
    text = f" Unused disks there, whose size is unknown: {some_of(unused)}." if unused else ""
    if disks:
        disks.sort(key=lambda disk: -disk[0])
        text += f" The largest disks there, as configured: {_write_largest(disks)}."
    if off := [(size, machine) for size, machine in disks if machine.status == "stopped"]:
        text += f" Of machines that are off: {_write_largest(off)}."
    owners = {machine.vm_id: machine.short for _, machine in disks}
    if kept := some_of(name for vm_id, name in owners.items() if found[vm_id].has_snapshots):
        text += f" With snapshots: {kept}."
    text += " This token sees neither what they really use nor backups."
    return text


def _write_largest(disks: list[tuple[int, Machine]]) -> str:
    return ", ".join(f"{machine.short} {size(each)}" for each, machine in disks[:3])


def _find_inactive(facts: Facts) -> Iterator[Finding]:
    """Yield the storages that some nodes cannot use, and why: one of the last tasks may tell."""
    dead: dict[str, list[Storage]] = {}
    for storage in node_storages(facts.view, facts.online):
        if storage.active is False and storage.nodes[0] in facts.online:
            dead.setdefault(storage.storage, []).append(storage)
    for name, storages in sorted(dead.items()):
        nodes = sorted(storage.nodes[0] for storage in storages)
        told = f"activate storage '{name}'", f"storage '{name}' is not online"
        tasks = [task for task in facts.view.rows(RECENT) if task.node in nodes]
        failed = [task for task in tasks if any(words in str(task.status) for words in told)]
        why = "Run pvesm status there to see why."
        if last := max(failed, key=lambda task: task.ended, default=None):
            why = f"A task failed there at {write_time(last.ended)}: {quote(str(last.status))}."
        text = f"Storage {name} ({storages[0].type}) is not active on {some_of(nodes)}. {why}"
        yield Finding(Rank.WARNING, text)
    if names := _find_hanging(facts, chain(*dead.values())):
        text = f"Running with disks on a storage that is not active: {names}."
        yield Finding(Rank.CRITICAL, text)
    errors = {node: facts.view.error(ON_NODES, node) for node in facts.online}
    late = [n for n, error in errors.items() if error and error.lost and not hangs(facts.view, n)]
    if late and not dead:
        text = f"A storage may hang on {some_of(late)}: run pvesm status there to see which."
        yield Finding(Rank.WARNING, text)


def _find_hanging(facts: Facts, dead: Iterable[Storage]) -> str:
    """Name the machines that run with disks on a storage that their node cannot use."""
    lost = {
        (storage.storage, storage.nodes[0])
        for storage in dead
        if FOR_MACHINES.intersection(storage.content)
    }
    if not lost:
        return ""
    nodes = {node for _, node in lost}
    # Those that have frozen already are told of as such.
    running = [m for m in facts.machines if m.status == "running" and m.node in nodes]
    found = get_configurations(facts.view, running, "machines on inactive storages")
    return some_of(
        machine.short
        for machine in running
        if machine.vm_id in found
        and any((storage, machine.node) in lost for storage in found[machine.vm_id].storages)
    )


RULES = (
    Rule("full storages", _find_full, (LAST_KNOWN, ON_NODES)),
    Rule("storages", _find_inactive, (LAST_KNOWN, ON_NODES)),
)
