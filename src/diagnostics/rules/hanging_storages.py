"""Report the nodes on which a storage may be hanging."""

from collections.abc import Iterator

from ...cluster.inventory.nodes import probe_unresponsive
from ...cluster.inventory.storage_status import StorageStatus
from ...cluster.inventory.storages import NODE_STORAGE, list_node_storages
from ...text.formatting import (
    format_command_advice,
    group_by,
    inflect,
    join_present,
    join_truncated,
)
from ...text.sanitize import quote, sanitize
from ...transport.endpoints import NODE_STATUS
from ...transport.errors import is_timeout
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, DIRECTORY_TYPES, STORAGE_CONFIGS
from ..explanations.storages import advise_on_dead_mount, format_storage_names
from .base import Finding, Rule, RuleContext, Severity, Topic, Trait

TIMED_OUT = "The storage list timed out on {nodes}, so a storage may be hanging."
STILL_UNANSWERED = "An earlier request to {nodes} got no response, so a storage may be hanging."
STALLED = "The status report of pvestatd is overdue on {nodes}, so a storage may be hanging."
OLD_FIGURES = "Storage figures are old or missing."
WITHHELD = (
    "Storage figures are old or missing until pvestatd reports again, because requesting them "
    "could block logins to Proxmox."
)


def check_hanging_storages(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    statuses = [s for s in context.fetch_storage_statuses() if _probe_needs_finding(context, s)]
    if waiting := [status for status in statuses if status.waits_for_disks]:
        yield _build_disk_finding(waiting)
    statuses = [status for status in statuses if not status.waits_for_disks]
    for evidence, group in group_by(statuses, lambda s: _fetch_evidence(reader, s)).items():
        nodes = [status.node for status in group]
        is_withheld = group[0].is_withheld
        mounts = [storage for status in group for storage in status.mounts]
        advice = advise_on_dead_mount(nodes)
        if not (mounts or is_withheld or context.is_storage_list):
            advice = "Call list_storage, which waits longer."
        text = join_present(
            evidence.format(nodes=join_truncated(nodes)),
            _explain_candidates(reader, group),
            WITHHELD if is_withheld else OLD_FIGURES,
            advice,
            evidence is STALLED and "Restarting pvestatd does not help while a storage hangs.",
            separator=" ",
        )
        concerned = [s for status in group for s in status.shares or status.unanswered or ()]
        yield Finding(Severity.WARNING, text, storages=list_node_storages(concerned + mounts))


def _build_disk_finding(statuses: list[StorageStatus]) -> Finding:
    nodes = [status.node for status in statuses]
    text = (
        f"Disk queries timed out on {join_truncated(nodes)}, so a disk or pool may be hanging. "
        f"{OLD_FIGURES} {format_command_advice(nodes, 'journalctl -k')}"
    )
    storages = list_node_storages(storage for status in statuses for storage in status.storages)
    return Finding(Severity.WARNING, text, storages=storages)


def _probe_needs_finding(context: RuleContext, status: StorageStatus) -> bool:
    """Whether a node's list is unanswered, and no other finding says why."""
    if not status.suggests_hang:
        return False
    if status.is_slowed_by_inactive_storage and not context.is_storage_list:  # that waits longer
        return False
    reader = context.reader
    if reader.pvestatd.fetch_suspects(status.node):
        return True
    # If even the node's status is late, the whole node is slow.
    is_slow = is_timeout(reader.fetch(NODE_STATUS, status.node))
    return not (is_slow or probe_unresponsive(reader, status.node))


def _fetch_evidence(reader: ClusterReader, status: StorageStatus) -> str:
    if not status.is_withheld:
        return TIMED_OUT
    return STALLED if reader.pvestatd.probe_stalled(status.node) else STILL_UNANSWERED


def _explain_candidates(reader: ClusterReader, statuses: list[StorageStatus]) -> str:
    """Name the network storages, and the directories with their paths."""
    storages = [storage for status in statuses for storage in status.shares + status.mounts]
    directories = sorted({s.storage for s in storages if s.type in DIRECTORY_TYPES})
    shares = format_storage_names(s.storage for s in storages if s.storage not in directories)
    labels = join_truncated(_explain_directory(reader, name) for name in directories)
    candidates = join_present(
        labels and f"directory {inflect(directories, 'storage', 'storages')} {labels}",
        shares and f"network {shares}",
        separator="; ",
    )
    return f"Likely candidates: {candidates}." if candidates else ""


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
