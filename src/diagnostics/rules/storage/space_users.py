"""Say who has a storage's space: unused and large disks, snapshots, and VMs without Discard.

The sizes come from the guests' configurations, which take a request each. To see actual disk usage
and backup files, a token would need write access to the storage's content.
"""

from collections import defaultdict

from ....cluster.disks.zfs_pools import probe_zfs_pool_works
from ....cluster.guests.config import (
    build_config_endpoint,
    fetch_machines_with_configs,
    fetch_optional_configs,
)
from ....cluster.guests.config_search import MAX_CONFIG_LOOKUPS, GuestConfigs
from ....cluster.guests.machines import is_node_silent
from ....cluster.guests.volumes import VolumeKind
from ....cluster.storage.shared_space import fetch_zfs_pool_name
from ....cluster.storage.storages import holds_guest_disks
from ....models import Machine, Storage
from ....text.formatting import format_bytes, join_truncated
from ....text.names import format_storage_names
from ....transport.reader import ClusterReader
from ....transport.storage_config import STORAGE_CONFIGS, is_configured_for
from ..base import Finding, RuleContext
from .discard import explain_missing_discard
from .shortages import OBSERVATION_RATIO

MAX_MACHINES_LISTED = 3
NO_DISK_CONTENT = "It allows no guest disks."


def explain_space_users(context: RuleContext, group: list[Storage]) -> list[str]:
    """Name the largest guest disks on a full file system, and the VMs without discard."""
    names = {storage.storage for storage in group if holds_guest_disks(storage)}
    if not names:
        return [NO_DISK_CONTENT] if group and "backup" not in group[0].content else []
    if group[0].shared and not context.is_cluster_wide:  # other nodes may have larger disks
        return ["list_storage names its largest disks."]
    machines = _fetch_possible_users(context, group)
    configs = fetch_machines_with_configs(context.reader, machines)
    sentences = _describe_largest_disks(configs, names)
    if sentences:
        sentences += _explain_unread_guests(context, group[0], configs)
    return [*sentences, *explain_missing_discard(context.reader, machines, group)]


def fetch_findings_with_space_users(context: RuleContext, findings: list[Finding]) -> list[Finding]:
    """Append the users of those `unexplained_storages` that are at least 85% full.

    The overview calls this last, because the requests would delay more urgent checks. If one of
    them fails, the finding stays as it is, and there is no gap.
    """
    workers = {
        index: context.reader.api.submit(_fetch_with_space_users, context, finding)
        for index, finding in enumerate(findings)
        if finding.unexplained_storages
    }
    return [workers[i].result() if i in workers else finding for i, finding in enumerate(findings)]


def _fetch_with_space_users(context: RuleContext, finding: Finding) -> Finding:
    reader = context.reader
    group = finding.unexplained_storages
    filling = [s for s in group if s.fullness >= OBSERVATION_RATIO and s.type != "lvm"]
    holders = list(filter(holds_guest_disks, filling))
    if not holders or _probe_on_failed_zfs_pool(reader, holders):
        return finding
    if not _probe_has_all_configs(reader, _fetch_possible_users(context, filling)):
        return finding
    sentences = explain_space_users(context, filling)
    if sentences and len(group) > 1:
        sentences.insert(0, f"On {format_storage_names(storage.storage for storage in holders)}:")
    return finding._replace(text=" ".join([finding.text, *sentences]))


def _probe_on_failed_zfs_pool(reader: ClusterReader, group: list[Storage]) -> bool:
    """Such a pool needs a repair before more space. A failed thin pool has no finding on space."""
    pool = fetch_zfs_pool_name(reader, group[0], group)
    return bool(pool) and not probe_zfs_pool_works(reader, group[0].nodes[0], pool)


def _probe_has_all_configs(reader: ClusterReader, machines: list[Machine]) -> bool:
    """Request the configurations that the call lacks, unless they are too many or may hang."""
    missing = [m for m in machines if not reader.has_requested(build_config_endpoint(m))]
    may_be_late = any(reader.is_out_of_time or m.node in reader.timeouts for m in missing)
    if may_be_late or len(missing) > MAX_CONFIG_LOOKUPS:
        return False
    return len(fetch_optional_configs(reader, machines)) == len(machines)


def _fetch_possible_users(context: RuleContext, group: list[Storage]) -> list[Machine]:
    return [
        machine
        for machine in context.fetch_all_machines()
        if machine.node in group[0].nodes and not is_node_silent(context.reader, machine)
    ]


def _explain_unread_guests(context: RuleContext, storage: Storage, read: GuestConfigs) -> list[str]:
    """Name the nodes whose guests could use a storage, but were not all read."""
    read_ids = {machine.vm_id for machine, _ in read}
    nodes = {m.node for m in context.fetch_all_machines() if m.vm_id not in read_ids}
    if not storage.shared:
        nodes &= set(storage.nodes)
    elif nodes:  # `storage.nodes` lacks a node that is offline or does not respond
        for config in context.reader.fetch_list(STORAGE_CONFIGS):
            if config["storage"] == storage.storage:
                nodes = {node for node in nodes if is_configured_for(config, node)}
    guests = "Some guests" if any(machine.node in nodes for machine, _ in read) else "Guests"
    return [f"{guests} on {join_truncated(sorted(nodes))} are not included."] if nodes else []


def _describe_largest_disks(configs: GuestConfigs, storages: set[str]) -> list[str]:
    """Name the largest guest disks and the unused guest disks on the given storages."""
    size_by_machine: dict[str, int] = defaultdict(int)
    unused = []
    with_snapshots = []
    for machine, config in configs:
        for volume in config.volumes:
            if volume.storage not in storages:
                continue
            if volume.kind is VolumeKind.UNUSED:
                unused.append(f"{volume.option} of {machine.short}")
            elif volume.kind is VolumeKind.DISK and volume.size:
                size_by_machine[machine.short] += volume.size
        if config.has_snapshots and storages.intersection(config.storages):
            with_snapshots.append(machine.short)
    ranking = sorted(size_by_machine.items(), key=lambda item: -item[1])[:MAX_MACHINES_LISTED]
    sentences = []
    if unused:
        sentences.append(
            f"Disks of unknown size that their owners list as unused: {join_truncated(unused)}. "
            "Before removing one, check that no other guest has it attached."
        )
    if ranking:
        largest = ", ".join(f"{name} {format_bytes(size)}" for name, size in ranking)
        sentences.append(f"Largest disks by configured size, added up per machine: {largest}.")
    if with_snapshots:
        sentences.append(f"Machines with snapshots: {join_truncated(with_snapshots)}.")
    return sentences
