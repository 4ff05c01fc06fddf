"""Report the nodes on which a storage may be hanging."""

import math
from collections import defaultdict
from collections.abc import Iterator

from ....cluster.guests.bind_mounts import TYPES_WITH_PATH
from ....cluster.nodes.nodes import probe_unresponsive
from ....cluster.storage.status import StorageStatus
from ....cluster.storage.storages import NODE_STORAGE, list_node_storages
from ....cluster.storage.thin_pools import THIN_POOLS
from ....models import Storage
from ....text.formatting import (
    format_command_advice,
    inflect,
    join_present,
    join_truncated,
    pluralize,
)
from ....text.names import format_storage_names
from ....text.sanitize import quote, sanitize
from ....text.times import MINUTE
from ....transport.endpoints import NODE_STATUS
from ....transport.errors import Obstacle, is_timeout
from ....transport.pvestatd import LVM_TYPES, may_be_mount
from ....transport.reader import ClusterReader
from ....transport.storage_config import (
    CLUSTER_STORAGE,
    DIRECTORY_TYPES,
    STORAGE_CONFIGS,
    is_configured_for,
)
from ....transport.values import parse_bool
from ...explanations.storages import advise_on_dead_mount
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait

SYMPTOMS = {
    Obstacle.PENDING_LIST: "The storage list timed out on {nodes}, so a storage may be hanging.",
    Obstacle.LOST_LIST: (
        "An earlier request to {nodes} got no response, so a storage may be hanging."
    ),
    Obstacle.STALLED_PVESTATD: (
        "The status report of pvestatd is overdue on {nodes}, so a storage may be hanging."
    ),
    Obstacle.DISK_QUERIES: "Disk queries timed out on {nodes}, so a disk or pool may be hanging.",
}
MAY_BE_BUSY = "Or the node may only be busy: check again in a minute."
MAY_BE_CONNECTION = "Or the connection to Proxmox may have failed: check again in a minute."
# Disabling the storage of a dead disk does not help: pvestatd hangs in vgs again.
RESTORE_STEP = "If a storage is dead, first bring it back."
DISABLE_STEP = "If it is a network mount, you can disable its storage instead."
# Disabling a storage frees neither a pvestatd nor a pvedaemon worker that already hangs on it.
RESTART_STEPS = (
    "Then run systemctl restart pvestatd if its report stays overdue. Finally, to replace any "
    "stuck API workers, run systemctl reload pvedaemon."
)
OLD_FIGURES = "Storage figures may be old or missing."
WITHHELD = (
    "Storage figures may be old or missing until pvestatd reports again, because requesting them "
    "could block logins to Proxmox."
)


def check_hanging_storages(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    groups: dict[tuple[Obstacle, str], list[StorageStatus]] = defaultdict(list)
    for status in context.fetch_storage_statuses():
        is_explained = status.is_slowed_by_inactive_storage or status.is_slow_but_healthy
        if is_explained and not context.is_storage_list:
            _record_unread_storages(reader, status)
        elif status.obstacle is Obstacle.PRECAUTION and status.withheld:
            yield _build_precaution_finding(status, status.withheld.seconds_left)
        elif status.obstacle in SYMPTOMS and _probe_needs_finding(reader, status):
            groups[_fetch_causes(reader, status, status.obstacle)].append(status)
    for (obstacle, doubt), group in groups.items():
        yield _build_finding(context, group, obstacle, doubt)


def _record_unread_storages(reader: ClusterReader, status: StorageStatus) -> None:
    """An explanation for a slow list does not show that the other storages work."""
    unread = (s.storage for s in status.shares + status.mounts if s.active is None)
    if names := format_storage_names(unread):
        reader.gaps.add(names, "not read; call list_storage, which waits longer", status.node)


def _build_precaution_finding(status: StorageStatus, seconds_left: float) -> Finding:
    wait = pluralize(math.ceil(seconds_left / MINUTE), "minute")
    text = (
        f"Earlier requests to {status.node} got no response, but pvestatd has reported since. As a "
        f"precaution, the node's storages will not be read for about {wait}. {OLD_FIGURES} "
        "If pvestatd was just restarted, check in a minute that it keeps reporting."
    )
    return Finding(Severity.NOTICE, text, storages=_list_concerned_storages([status]))


def _build_finding(
    context: RuleContext, statuses: list[StorageStatus], obstacle: Obstacle, doubt: str
) -> Finding:
    nodes = [status.node for status in statuses]
    sentences = [SYMPTOMS[obstacle].format(nodes=join_truncated(nodes)), doubt]
    if obstacle is Obstacle.DISK_QUERIES:
        sentences += [OLD_FIGURES, format_command_advice(nodes, "journalctl -k")]
        storages = list_node_storages(s for status in statuses for s in status.storages)
    else:
        sentences += [
            _explain_candidates(context.reader, statuses, obstacle),
            OLD_FIGURES if obstacle is Obstacle.PENDING_LIST else WITHHELD,
            _explain_next_step(context, statuses, obstacle),
        ]
        storages = _list_concerned_storages(statuses)
    return Finding(Severity.WARNING, join_present(*sentences, separator=" "), storages=storages)


def _list_concerned_storages(statuses: list[StorageStatus]) -> list[tuple[str, str]]:
    concerned: list[Storage] = []
    for status in statuses:
        if status.shares or status.is_withheld_for_lvm:
            concerned += status.shares + status.mounts
        else:
            concerned += status.unread
    return list_node_storages(concerned)


def _probe_needs_finding(reader: ClusterReader, status: StorageStatus) -> bool:
    """Whether no finding about the whole node says why its storages are unread."""
    if reader.pvestatd.fetch_suspects(status.node):
        return True
    # If even the node's status is late, the whole node is slow.
    is_slow = is_timeout(reader.fetch(NODE_STATUS, status.node))
    return not (is_slow or probe_unresponsive(reader, status.node))


def _fetch_causes(
    reader: ClusterReader, status: StorageStatus, obstacle: Obstacle
) -> tuple[Obstacle, str]:
    """Return the most telling symptom, and a harmless explanation if there is one."""
    if obstacle is Obstacle.PENDING_LIST:
        return obstacle, ""
    if obstacle is not Obstacle.DISK_QUERIES and reader.pvestatd.probe_stalled(status.node):
        may_be_busy = reader.pvestatd.probe_may_be_busy(status.node)
        return Obstacle.STALLED_PVESTATD, MAY_BE_BUSY if may_be_busy else ""
    may_be_connection = status.withheld and status.withheld.may_be_connection
    return obstacle, MAY_BE_CONNECTION if may_be_connection else ""


def _explain_next_step(
    context: RuleContext, statuses: list[StorageStatus], obstacle: Obstacle
) -> str:
    can_wait = obstacle is Obstacle.PENDING_LIST and not context.is_storage_list
    if can_wait and all(_probe_may_be_slow(context.reader, status) for status in statuses):
        return "Call list_storage, which waits longer."
    advice = advise_on_dead_mount([status.node for status in statuses])
    if obstacle is not Obstacle.STALLED_PVESTATD:
        return advice
    has_mount = any(
        storage.type in TYPES_WITH_PATH for s in statuses for storage in s.shares + s.mounts
    )
    return join_present(
        advice, RESTORE_STEP, has_mount and DISABLE_STEP, RESTART_STEPS, separator=" "
    )


def _probe_may_be_slow(reader: ClusterReader, status: StorageStatus) -> bool:
    """Whether a list is likely to be answered later. A share that is off only delays it."""
    if not status.mounts:
        return True
    return bool(status.shares) and reader.pvestatd.probe_current(status.node)


def _explain_candidates(
    reader: ClusterReader, statuses: list[StorageStatus], obstacle: Obstacle
) -> str:
    """Name the network storages, the directories with their paths, and LVM."""
    storages = [storage for status in statuses for storage in status.shares + status.mounts]
    directories = sorted({s.storage for s in storages if s.type in DIRECTORY_TYPES})
    shares = format_storage_names(s.storage for s in storages if s.storage not in directories)
    labels = join_truncated(_explain_directory(reader, name) for name in directories)
    may_be_lvm = any(_probe_lvm_may_hang(reader, status) for status in statuses)
    candidates = join_present(
        labels and f"directory {inflect(directories, 'storage', 'storages')} {labels}",
        shares and f"network {shares}",
        obstacle is Obstacle.STALLED_PVESTATD and _explain_disabled_mounts(reader, statuses),
        may_be_lvm and "a disk that blocks LVM",
        separator="; ",
    )
    return f"Likely candidates: {candidates}." if candidates else ""


def _probe_lvm_may_hang(reader: ClusterReader, status: StorageStatus) -> bool:
    """Whether an LVM storage is unread, and no scan of LVM has been answered during this call."""
    if not any(storage.type in LVM_TYPES for storage in status.unread):
        return False
    is_cached = reader.get_cache_age(THIN_POOLS, status.node) is not None
    return is_cached or reader.peek(THIN_POOLS, status.node, THIN_POOLS.timeout) is None


def _explain_disabled_mounts(reader: ClusterReader, statuses: list[StorageStatus]) -> str:
    names = sorted(
        config["storage"]
        for config in reader.fetch_list(STORAGE_CONFIGS)
        if parse_bool(config.get("disable")) and may_be_mount(config["storage"], config.get("type"))
        if any(is_configured_for(config, status.node) for status in statuses)
    )
    labels = join_truncated(_explain_directory(reader, name) for name in names)
    return labels and f"disabled {inflect(names, 'storage', 'storages')} {labels}"


def _explain_directory(reader: ClusterReader, name: str) -> str:
    paths = {row["storage"]: row.get("path") for row in reader.fetch_list(STORAGE_CONFIGS)}
    path = paths.get(name)
    return f"{quote(name)} at {quote(sanitize(path))}" if path else quote(name)


RULES = (
    Rule(
        "storage status",
        Topic.STORAGE,
        check_hanging_storages,
        (CLUSTER_STORAGE, NODE_STORAGE),
        Trait.CONCERNS_ISOS,
    ),
)
