"""Storages and root disks that are full or soon will be, and storages that are not active."""

from collections.abc import Iterable, Iterator
from itertools import chain

from ..explanations.storages import format_days_left
from ..inventory.guest_config import VolumeKind, fetch_configs
from ..inventory.nodes import probe_unresponsive
from ..inventory.parsing import parse_node
from ..inventory.storages import (
    CLUSTER_STORAGE,
    NODE_STORAGE,
    fetch_forecasts,
    fetch_merged_storages,
    fetch_node_storages,
    group_by_file_system,
)
from ..models import Machine, Storage
from ..tasks.history import CLUSTER_TASKS
from ..text.formatting import format_bytes, format_percent, join_truncated
from ..text.sanitize import quote
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

FOR_MACHINES = {"images", "rootdir"}  # the content of a storage that may have machines' disks
HALF = 0.5  # emptier storages get no forecast: there is time
WEEK, MONTH = 7, 30  # days


def _find_full(context: RuleContext) -> Iterator[Finding]:
    """Yield what is full or soon will be, each file system once."""
    storages = fetch_merged_storages(context.reader, context.online)
    here = {*context.online}
    filling = [each for each in storages if each.fullness >= HALF and here & {*each.nodes}]
    filling = fetch_forecasts(context.reader, filling)
    nodes = [parse_node(context.reader.nodes[name]) for name in context.online]
    roots = [
        Storage(storage="root disk", type="", nodes=[n.node], used=n.disk_used, total=n.disk_total)
        for n in nodes
    ]
    for group in group_by_file_system([*filling, *(root for root in roots if root.is_full)]):
        days = group[0].full_in_days
        if group[0].is_full:
            yield Finding(Severity.WARNING, _write_fullness(group) + _make_room(context, group))
        elif days is not None and days <= MONTH:
            yield Finding(
                Severity.WARNING if days <= WEEK else Severity.NOTICE, _write_fullness(group)
            )


def _write_fullness(group: list[Storage]) -> str:
    """Say how full a file system is, by the storages on it, and when there is no room left."""
    first, *others = group
    name = f"Storage {first.storage}" if first.type else "The root disk"
    where = "" if first.shared else f" on {first.nodes[0]}"
    text = f"{name}{where} is {format_percent(first.fullness)} full"
    if first.full_in_days is not None:
        text += f", {format_days_left(first.full_in_days)}"
    same = ", ".join(storage.storage for storage in others)
    return f"{text}. On the same file system: {same}." if same else f"{text}."


def _make_room(context: RuleContext, group: list[Storage]) -> str:
    """Say what takes most room on a file system.

    GETs the configuration of each machine. Only a token that could change them may see what disks
    really use, and which backups there are.
    """
    here = {storage.storage for storage in group if FOR_MACHINES.intersection(storage.content)}
    if group[0].type == "pbs":
        return " Prune old backups there, then collect its garbage: only that frees room."
    if not here:
        return " It has no disks of machines: look for old backups, ISO images and logs there."
    if group[0].shared and not context.is_cluster_wide:  # others may have larger ones
        return " Call list_storage to see what takes most room there."
    there = [m for m in context.machines if m.node in group[0].nodes and m.status != "unknown"]
    found = fetch_configs(context.reader, there)
    volumes = [
        (volume, machine)
        for machine in there
        if machine.vm_id in found
        for volume in found[machine.vm_id].volumes
        if volume.storage in here
    ]
    disks = [
        (each.size, machine)
        for each, machine in volumes
        if each.kind is VolumeKind.DISK and each.size
    ]
    unused = [
        f"{v.option} of {machine.short}" for v, machine in volumes if v.kind is VolumeKind.UNUSED
    ]
    if not (disks or unused):
        return ""
    text = (
        f" Unused disks there, whose size is unknown: {join_truncated(unused)}." if unused else ""
    )
    if disks:
        disks.sort(key=lambda disk: -disk[0])
        text += f" The largest disks there, as configured: {_write_largest(disks)}."
    if off := [(size, machine) for size, machine in disks if machine.status == "stopped"]:
        text += f" Of machines that are off: {_write_largest(off)}."
    owners = {machine.vm_id: machine.short for _, machine in disks}
    if kept := join_truncated(name for vm_id, name in owners.items() if found[vm_id].has_snapshots):
        text += f" With snapshots: {kept}."
    text += " This token sees neither what they really use nor backups."
    return text


def _write_largest(disks: list[tuple[int, Machine]]) -> str:
    return ", ".join(f"{machine.short} {format_bytes(each)}" for each, machine in disks[:3])


def _find_inactive(context: RuleContext) -> Iterator[Finding]:
    """Yield the storages that some nodes cannot use, and why: one of the last tasks may tell."""
    dead: dict[str, list[Storage]] = {}
    for storage in fetch_node_storages(context.reader, context.online):
        if storage.active is False and storage.nodes[0] in context.online:
            dead.setdefault(storage.storage, []).append(storage)
    for name, storages in sorted(dead.items()):
        nodes = sorted(storage.nodes[0] for storage in storages)
        told = f"activate storage '{name}'", f"storage '{name}' is not online"
        tasks = [task for task in context.reader.fetch_list(CLUSTER_TASKS) if task.node in nodes]
        failed = [task for task in tasks if any(words in str(task.status) for words in told)]
        why = "Run pvesm status there to see why."
        if last := max(failed, key=lambda task: task.end_time, default=None):
            why = f"A task failed there at {context.reader.times.format(last.end_time)}: {quote(str(last.status))}."
        text = (
            f"Storage {name} ({storages[0].type}) is not active on {join_truncated(nodes)}. {why}"
        )
        yield Finding(Severity.WARNING, text)
    if names := _find_hanging(context, chain(*dead.values())):
        text = f"Running with disks on a storage that is not active: {names}."
        yield Finding(Severity.CRITICAL, text)
    errors = {node: context.reader.fetch_error(NODE_STORAGE, node) for node in context.online}
    late = [
        n
        for n, error in errors.items()
        if error and error.lost and not probe_unresponsive(context.reader, n)
    ]
    if late and not dead:
        text = f"A storage may hang on {join_truncated(late)}: run pvesm status there to see which."
        yield Finding(Severity.WARNING, text)


def _find_hanging(context: RuleContext, dead: Iterable[Storage]) -> str:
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
    running = [m for m in context.machines if m.status == "running" and m.node in nodes]
    found = fetch_configs(context.reader, running, "machines on inactive storages")
    return join_truncated(
        machine.short
        for machine in running
        if machine.vm_id in found
        and any((storage, machine.node) in lost for storage in found[machine.vm_id].storages)
    )


RULES = (
    Rule(Topic.STORAGE, "full storages", _find_full, (CLUSTER_STORAGE, NODE_STORAGE)),
    Rule(Topic.STORAGE, "storages", _find_inactive, (CLUSTER_STORAGE, NODE_STORAGE)),
)
