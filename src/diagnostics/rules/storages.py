"""Report storages that are full, filling up or inactive, and nodes with a full root disk."""

from collections.abc import Iterator

from ...cluster.inventory.guest_config import VolumeKind, fetch_machines_with_configs
from ...cluster.inventory.nodes import probe_hung, probe_unresponsive
from ...cluster.inventory.parsing import parse_node
from ...cluster.inventory.storages import (
    CEPH_TYPES,
    CLUSTER_STORAGE,
    NODE_STORAGE,
    TREND_MIN_USAGE_RATIO,
    fetch_merged_storages,
    fetch_node_storages,
    fetch_sharers,
    fetch_storages_with_forecasts,
    group_by_file_system,
)
from ...cluster.tasks.task_lists import CLUSTER_TASKS
from ...models import Machine, Storage
from ...text.formatting import (
    format_bytes,
    format_command_advice,
    format_percent,
    group_by,
    inflect,
    join_truncated,
)
from ...text.names import format_names_or_count
from ...text.sanitize import quote
from ...transport.errors import is_timeout
from ...transport.reader import ClusterReader
from ..explanations.storages import format_days_left, format_storage_names, format_usage_trend
from .base import ROOT_DISK, Finding, NodeStorages, Rule, RuleContext, Severity, Topic

GUEST_DISK_CONTENT_TYPES = {"images", "rootdir"}
CRITICAL_ROOT_DISK_RATIO = 0.995
FORECAST_WARNING_DAYS = 7
FORECAST_NOTICE_DAYS = 30
MAX_DISKS_LISTED = 3


def check_storage_usage(context: RuleContext) -> Iterator[Finding]:
    """Report each file system that is nearly full, or that will be full within a month.

    The largest disks are named if it is nearly full, and by list_storage in both cases, because
    naming them takes a request for each machine.
    """
    online = context.online
    all_storages = fetch_merged_storages(context.reader, online)
    storages = [
        storage
        for storage in all_storages
        if storage.fullness >= TREND_MIN_USAGE_RATIO and not set(storage.nodes).isdisjoint(online)
    ]
    storages = fetch_storages_with_forecasts(context.reader, storages)
    for group in group_by_file_system([*storages, *_find_full_root_disks(context)]):
        if group[0].is_full and (sharers := fetch_sharers(context.reader, group[0], all_storages)):
            group = sorted([group[0], *sharers], key=_rank_by_usage)
            if group[0] in sharers:
                continue  # the storage that has taken the space gets the finding
        days_left = group[0].full_in_days
        text = _describe_usage(group)
        if group[0].fullness >= CRITICAL_ROOT_DISK_RATIO and not group[-1].type:
            severity = Severity.CRITICAL  # the node cannot write its configuration or task logs
        elif group[0].is_full:
            severity = Severity.WARNING
        elif days_left is not None and days_left <= FORECAST_NOTICE_DAYS:
            severity = Severity.WARNING if days_left <= FORECAST_WARNING_DAYS else Severity.NOTICE
        else:
            continue
        if group[0].is_full or context.is_storage_list:
            text = " ".join([text, *_explain_space_usage(context, group)])
        yield Finding(severity, text, storages=_list_node_storages(group))


def _rank_by_usage(storage: Storage) -> tuple[float, int, str]:
    return -round(storage.fullness, 2), -(storage.used or 0), storage.storage


def _list_node_storages(storages: list[Storage]) -> NodeStorages:
    return [(node, storage.storage) for storage in storages for node in storage.nodes]


def _find_full_root_disks(context: RuleContext) -> Iterator[Storage]:
    """Yield a Storage for each node whose root file system is nearly full.

    The `type` of each such Storage is empty.
    """
    for name in context.online:
        node = parse_node(context.reader.nodes[name])
        root_disk = Storage(
            storage=ROOT_DISK, type="", nodes=[name], used=node.disk_used, total=node.disk_total
        )
        if root_disk.is_full:
            yield root_disk


def _describe_usage(group: list[Storage]) -> str:
    """Describe how full a file system is and when it will run out of space.

    `group` holds the storages that share the file system.
    """
    first, *others = group
    name = f"Storage {quote(first.storage)}" if first.type else "The root disk"
    location = "" if first.shared else f" on {first.nodes[0]}"
    text = f"{name}{location} is {format_percent(first.fullness)} full"
    if first.full_in_days is not None:
        text += f" and will be {format_days_left(first.full_in_days)}"
    elif trend := format_usage_trend(first):
        text += f", and its {trend}"
    other_names = ", ".join(
        f"storage {quote(storage.storage)}" if storage.type else "the root disk"
        for storage in others
    )
    space = "free space" if first.type in CEPH_TYPES else "file system"
    return f"{text}. It shares its {space} with {other_names}." if others else f"{text}."


def _explain_space_usage(context: RuleContext, group: list[Storage]) -> list[str]:
    """Name the largest guest disks on a full file system."""
    names = {storage.storage for storage in group if _holds_guest_disks(storage)}
    if not names:
        return ["It holds no guest disks."]
    if group[0].shared and not context.is_cluster_wide:  # other nodes may have larger disks
        return ["Call list_storage to see its largest disks."]
    machines = [
        machine
        for machine in context.fetch_all_machines()
        if machine.node in group[0].nodes and machine.status != "unknown"
    ]
    return _explain_largest_disks(context.reader, machines, names)


def _holds_guest_disks(storage: Storage) -> bool:
    return not GUEST_DISK_CONTENT_TYPES.isdisjoint(storage.content)


def _explain_largest_disks(
    reader: ClusterReader, machines: list[Machine], storages: set[str]
) -> list[str]:
    """Name the largest guest disks and the unused guest disks on the given storages."""
    # The sizes come from the configurations. To see actual disk usage and backup files, a token
    # needs write access to the storage content.
    disks = []
    unused = []
    with_snapshots = []
    for machine, config in fetch_machines_with_configs(reader, machines):
        for volume in config.volumes:
            if volume.storage not in storages:
                continue
            if volume.kind is VolumeKind.UNUSED:
                unused.append(f"{volume.option} of {machine.short}")
            elif volume.kind is VolumeKind.DISK and volume.size:
                disks.append((volume.size, machine.short))
        if config.has_snapshots and storages.intersection(config.storages):
            with_snapshots.append(machine.short)
    disks.sort(key=lambda disk: -disk[0])
    sentences = []
    if unused:
        sentences.append(f"Unused disks of unknown size: {join_truncated(unused)}.")
    if disks:
        largest = (f"{name} {format_bytes(size)}" for size, name in disks[:MAX_DISKS_LISTED])
        sentences.append(f"Largest disks by configured size: {', '.join(largest)}.")
    if with_snapshots:
        sentences.append(f"Machines with snapshots: {join_truncated(with_snapshots)}.")
    return sentences


def check_inactive_storages(context: RuleContext) -> Iterator[Finding]:
    """Report the storages that are inactive on a node, and the running machines that use them."""
    reader = context.reader
    online = context.online
    inactive = [
        storage
        for storage in fetch_node_storages(reader, online)
        if storage.active is False and storage.nodes[0] in online
    ]
    for name, group in sorted(group_by(inactive, lambda storage: storage.storage).items()):
        nodes = sorted(storage.nodes[0] for storage in group)
        reason = _explain_inactive_storage(reader, name, nodes)
        text = f"Storage {quote(name)} ({group[0].type}) is inactive on {join_truncated(nodes)}."
        yield Finding(Severity.WARNING, f"{text} {reason}", storages=_list_node_storages(group))
    if inactive:
        yield from _check_machines_on_inactive_storages(context, inactive)
    elif nodes := [node for node in online if _probe_storage_list_timed_out(context, node)]:
        text = f"The storage list timed out on {join_truncated(nodes)}, so a storage may be"
        text += f" hanging. {format_command_advice(nodes, 'pvesm status')}"
        suspects = [s for s in fetch_node_storages(reader, nodes) if s.nodes[0] in nodes]
        yield Finding(Severity.WARNING, text, storages=_list_node_storages(suspects))


def _explain_inactive_storage(reader: ClusterReader, storage: str, nodes: list[str]) -> str:
    """Quote the last task error caused by an inactive storage, or advise how to find the cause."""
    errors = f"activate storage '{storage}'", f"storage '{storage}' is not online"
    failures = [
        task
        for task in reader.fetch_list(CLUSTER_TASKS)
        if task.node in nodes and any(error in str(task.status) for error in errors)
    ]
    if not failures:
        return format_command_advice(nodes, "pvesm status")
    last = max(failures, key=lambda task: task.end_time)
    when = reader.fetch_time_formatter().format_when(last.end_time)
    return f"A task on {last.node} failed {when}: {quote(str(last.status))}."


def _probe_storage_list_timed_out(context: RuleContext, node: str) -> bool:
    """Return True if a node answers other requests but the request for its storages timed out."""
    reader = context.reader
    if not is_timeout(reader.fetch(NODE_STORAGE, node)) or probe_unresponsive(reader, node):
        return False
    # list_storage has waited longer than disks take to wake up.
    return context.is_storage_list or probe_hung(reader, node, "storage")


def _check_machines_on_inactive_storages(
    context: RuleContext, inactive: list[Storage]
) -> Iterator[Finding]:
    """Report the running machines with a disk on a storage that is inactive on their node."""
    lost = set(_list_node_storages(list(filter(_holds_guest_disks, inactive))))
    nodes = {node for node, _ in lost}
    # check_qemu_states reports the machines that are already frozen.
    running = [m for m in context.fetch_machines() if m.status == "running" and m.node in nodes]
    affected = []
    storages = set[str]()
    for machine, config in fetch_machines_with_configs(context.reader, running):
        if missing := {name for name in config.storages if (machine.node, name) in lost}:
            affected.append(machine)
            storages |= missing
    if affected:
        names = format_names_or_count(affected)
        verb = inflect(affected, "is", "are")
        text = f"{names} {verb} running with disks on inactive {format_storage_names(storages)}."
        yield Finding(Severity.CRITICAL, text, storages=_list_node_storages(inactive))


STORAGE_ENDPOINTS = (CLUSTER_STORAGE, NODE_STORAGE)
RULES = (
    Rule("storage usage", Topic.STORAGE, check_storage_usage, STORAGE_ENDPOINTS),
    Rule("storage status", Topic.STORAGE, check_inactive_storages, STORAGE_ENDPOINTS),
)
