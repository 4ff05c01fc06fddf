"""Report storages that are full or filling up, and full ZFS pools and root disks.

- A storage gets a notice if its forecast is within 30 days, and a warning within 7 days or at 90%
  (except thick LVM). It is critical if it can hold guest disks and has no room left.
- From 85%, a storage without such a finding gets an observation in the overview (except thick LVM).
  `space_users` adds the guests that have its space to the overview's line.
- A storage that lost more free space on each of the last two days than it has left counts as full
  within a day.
- A root disk gets a warning at 90%. It is critical at 99.5%, or with no room left.
- A ZFS pool gets a notice at 85% allocated, and a warning at 90%. For a pool without a storage, the
  finding gives only the usage and the next step.

From 85%, a ZFS pool's finding includes the findings and forecasts of its storages, and takes the
highest severity. A storage can be fuller than its pool, because of reservations, quotas or a
special vdev. A forecast for a pool's root dataset also appears for the containers that bind-mount
the pool.
"""

from collections.abc import Iterator

from ....cluster.backups.backups import fetch_backup_jobs, find_due_backups
from ....cluster.backups.job_config import probe_job_may_write_to
from ....cluster.backups.record import fetch_backup_record
from ....cluster.ceph.storages import CEPH_TYPES
from ....cluster.disks.zfs_pools import (
    ZFS_POOLS,
    ZfsPoolUsage,
    fetch_nearly_full_zfs_pools,
    fetch_zfs_pool_usages,
)
from ....cluster.forecast.backup_peaks import BackupPeak
from ....cluster.forecast.forecasts import has_good_news
from ....cluster.guests.bind_mounts import fetch_mounted_storages
from ....cluster.guests.config import fetch_configs
from ....cluster.guests.machines import is_node_silent
from ....cluster.guests.volumes import VolumeKind
from ....cluster.storage.shared_space import (
    ROOT_DISK,
    ROOT_POOL,
    build_root_disk,
    fetch_pool_members,
    fetch_zfs_pool_name,
    probe_fits_in_pool,
)
from ....cluster.storage.storages import (
    NODE_STORAGE,
    TYPES_WITHOUT_SIZE,
    fetch_merged_storages,
    fetch_untraced_storages,
    has_run_out,
    holds_guest_disks,
    list_node_storages,
)
from ....cluster.storage.thin_pools import (
    THIN_POOLS,
    fetch_storages_on_thin_pool,
    fetch_thin_pools,
)
from ....models import FULL, Storage
from ....text.formatting import (
    format_bytes,
    format_percent,
    join_present,
    join_with_and,
)
from ....text.names import format_storage_names
from ....text.sanitize import quote
from ....text.times import DAY, WEEK
from ....transport.endpoints import RESOURCES
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE, DEFAULT_STORAGE, STORAGE_CONFIGS
from ...explanations.retentions import explain_missing_pruning
from ...explanations.space import ZFS_ADVICE, advise_on_space, describe_effects
from ...explanations.storages import describe_forecast, format_free_space, format_usage_trend
from ..backups.backup_outcomes import find_failures_without_room
from ..base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic, identify_pool
from .shortages import Shortage, fetch_shortages
from .space_users import NO_DISK_CONTENT, explain_space_users

EMPTIER_POOL_POINTS = 20  # a pool's allocation is given if it is further below its storage's usage
# A storage can still hold disks that no configuration lists, such as those of a destroyed guest.
NO_CONFIGURED_DISKS = "No guest's configuration has a disk on it."
NEW_JOB_ADVICE = (
    "If a backup job is new, pruning may end its growth, so check whether its retention fits."
)
UNREADABLE_STORAGE_ADVICE = (
    "Its status could not be read, so check that its server or disk works before using it."
)


def check_storage_usage(context: RuleContext) -> Iterator[Finding]:
    """Report each space that is nearly full, or whose growth would fill it within a month.

    On ZFS, a storage's size is its own usage plus the pool's free space. Its percentage does not
    show what else fills the pool, so each pool is judged too.
    """
    reader = context.reader
    storages = fetch_merged_storages(reader, context.online, context.storage_endpoint)
    if context.is_cluster_wide:
        _record_unknown_sizes(reader, storages)
    storages += list(_find_full_root_disks(context, storages))
    all_shortages = list(fetch_shortages(reader, context.online, storages))
    observed = [shortage for shortage in all_shortages if shortage.severity is Severity.INFO]
    shortages = _fetch_without_false_comfort(
        context, [s for s in all_shortages if s not in observed]
    )
    reported = [*shortage.storages for shortage in shortages]
    for pool in fetch_nearly_full_zfs_pools(reader, context.online):
        members = fetch_pool_members(reader, pool, storages)
        reported += members
        in_pool = [shortage for shortage in shortages if shortage.concerns(members)]
        shortages = [shortage for shortage in shortages if shortage not in in_pool]
        finding = _build_pool_finding(context, pool, members, in_pool)
        yield finding._replace(suspects=_fetch_possible_members(reader, pool, members, storages))
    for shortage in shortages:
        if not _probe_on_failed_thin_pool(reader, shortage.storages[0]):
            yield _build_storage_finding(context, shortage, storages)
    if context.topic is Topic.CLUSTER:
        yield from _check_observed(context, [s for s in observed if not s.concerns(reported)])


def _check_observed(context: RuleContext, shortages: list[Shortage]) -> Iterator[Finding]:
    for shortage in _fetch_without_false_comfort(context, shortages):
        if not _probe_on_failed_thin_pool(context.reader, shortage.storages[0]):
            group = shortage.storages
            yield Finding(Severity.INFO, _describe_usage(group), unexplained_storages=group)


def _fetch_without_false_comfort(context: RuleContext, shortages: list[Shortage]) -> list[Shortage]:
    """Return the shortages without the good news on a space that had no room for a backup."""
    if not any(has_good_news(shortage.storages[0]) for shortage in shortages):
        return shortages
    too_full = _fetch_too_full_storages(context)
    return [shortage.without_good_news(too_full) for shortage in shortages]


def _fetch_too_full_storages(context: RuleContext) -> NodeStorages:
    """Return the storages that had no room for a backup, from logs that the call reads anyway."""
    if context.is_storage_list:
        return context.too_full
    machines = [machine for machine in context.fetch_machines() if not machine.template]
    due = find_due_backups(fetch_backup_jobs(context.reader, machines))
    record = fetch_backup_record(context.fetch_history(), context.fetch_machines(), due)
    failures = find_failures_without_room(record, context.fetch_machines())
    return {(log.task.node, log.storage) for _, log in failures}


def _probe_on_failed_thin_pool(reader: ClusterReader, storage: Storage) -> bool:
    """Whether `check_thin_pools` reports the storage. Its pool needs a repair before more space."""
    return storage.type == "lvmthin" and any(
        (pool.node, storage.storage) in fetch_storages_on_thin_pool(reader, pool)
        for pool in fetch_thin_pools(reader, storage.nodes)
        if pool.has_failed
    )


def _record_unknown_sizes(reader: ClusterReader, storages: list[Storage]) -> None:
    for storage in storages:
        if storage.active and not storage.total and storage.type not in TYPES_WITHOUT_SIZE:
            subject = f"whether storage {quote(storage.storage)} is full"
            reader.gaps.add(subject, "Proxmox does not report its size")


def _find_full_root_disks(context: RuleContext, storages: list[Storage]) -> Iterator[Storage]:
    for name in context.online:
        root_disk = build_root_disk(context.reader.nodes[name], storages, context.is_storage_list)
        if root_disk.is_full:
            yield root_disk


def _fetch_possible_members(
    reader: ClusterReader, pool: ZfsPoolUsage, members: list[Storage], storages: list[Storage]
) -> set[tuple[str, str]]:
    """Return the storages that cannot be traced, unless they have more room than the pool."""
    # Only a ZFS storage shows the free space by which other directories are traced to the pool.
    if _find_zfs_storage(members) and not reader.fetch_error(STORAGE_CONFIGS):
        return set()
    local = [storage for storage in storages if storage.nodes == [pool.node]]
    elsewhere = list_node_storages(s for s in local if not probe_fits_in_pool(reader, s, pool.name))
    return set(fetch_untraced_storages(reader, pool.node)).difference(elsewhere)


def _build_pool_finding(
    context: RuleContext, pool: ZfsPoolUsage, members: list[Storage], shortages: list[Shortage]
) -> Finding:
    """Report a nearly full pool, together with the shortages of the storages on it."""
    percent = format_percent(pool.fullness)
    sentences = [f"ZFS pool {quote(pool.name)} on {pool.node} is {percent} full."]
    if names := format_storage_names(storage.storage for storage in members if storage.type):
        sentences.append(f"It holds {names}.")
    sentences.append("ZFS refuses writes before a pool reaches 100%.")  # it keeps a reserve
    exhausted = {storage.storage for storage in members if has_run_out(storage)}
    if with_room := [s for s in _add_root_disk(pool, members) if s.storage not in exhausted]:
        sentences.append(describe_effects(with_room))
    names_guests = False
    for shortage in shortages:
        group = _omit_mere_sharers(shortage.storages)
        sentences += [_describe_usage(group), *_explain_forecast(context.reader, shortage)]
        if any(map(has_run_out, group)):
            sentences.append(describe_effects(group, _choose_subject(shortage)))
        sentences += _explain_backups(context.reader, shortage)
        explained = _list_explained(context, shortage._replace(storages=group))
        contents = explain_space_users(context, explained)
        sentences += contents
        names_guests |= _names_guests(contents)
    sentences.append(ZFS_ADVICE.format(node=pool.node))
    severity = Severity.WARNING if pool.fullness >= FULL else Severity.NOTICE
    storages = [*members, *(storage for shortage in shortages for storage in shortage.storages)]
    return Finding(
        min([severity, *(shortage.severity for shortage in shortages)]),
        " ".join(sentences),
        storages=[*list_node_storages(storages), identify_pool(pool.node, pool.name)],
        unexplained_storages=() if names_guests else members,
    )


def _add_root_disk(pool: ZfsPoolUsage, members: list[Storage]) -> list[Storage]:
    """Add the root disk to the members of the installer's pool, however little it uses itself."""
    if pool.name == ROOT_POOL and any(storage.storage == DEFAULT_STORAGE for storage in members):
        return [*members, Storage(storage=ROOT_DISK, type="", nodes=[pool.node])]
    return members


def _build_storage_finding(
    context: RuleContext, shortage: Shortage, all_storages: list[Storage]
) -> Finding:
    severity, group, _ = shortage
    storages = [*list_node_storages(group), *_fetch_reserved_pools(context.reader, group)]
    is_unused = _probe_unused_by_guests(context, group)
    contents = [NO_CONFIGURED_DISKS]
    if not is_unused:
        contents = explain_space_users(context, _list_explained(context, shortage))
    sentences = [
        _describe_usage(group),
        *_explain_forecast(context.reader, shortage),
        describe_effects(group, _choose_subject(shortage), has_guest_disks=not is_unused),
        *_explain_backups(context.reader, shortage),
        *contents,
        *_explain_emptier_pool(context.reader, group),
        _explain_next_step(context, shortage, all_storages),
    ]
    unexplained = () if _names_guests(contents) else group
    return Finding(
        severity, " ".join(sentences), storages=storages, unexplained_storages=unexplained
    )


def _explain_emptier_pool(reader: ClusterReader, group: list[Storage]) -> Iterator[str]:
    """Give the allocation of a ZFS pool that is much emptier than its nearly full storage."""
    first = group[0]
    zfs_storage = _find_zfs_storage(group)
    if not (zfs_storage and first.is_full):
        return
    name = fetch_zfs_pool_name(reader, zfs_storage, group)
    for pool in fetch_zfs_pool_usages(reader, first.nodes):
        is_known = pool.name == name and pool.fullness > 0  # 0 stands for missing figures
        if is_known and 100 * first.fullness - 100 * pool.fullness > EMPTIER_POOL_POINTS:
            yield (
                f"ZFS pool {quote(name)} itself is {format_percent(pool.fullness)} allocated. "
                "Reservations or quotas may explain why the storage is at "
                f"{format_percent(first.fullness)}."
            )


def _explain_next_step(
    context: RuleContext, shortage: Shortage, all_storages: list[Storage]
) -> str:
    """Do not advise du in a directory that may be on a dead mount, or that is not what grows."""
    _, group, forecast = shortage
    first = group[0]
    mounts = [*status.mounts for status in context.fetch_storage_statuses()]
    if not set(list_node_storages(mounts)).isdisjoint(list_node_storages([first])):
        return UNREADABLE_STORAGE_ADVICE
    if forecast.is_filled_by_others and fetch_zfs_pool_name(context.reader, first, all_storages):
        return ZFS_ADVICE.format(node=first.nodes[0])
    return advise_on_space(group, _probe_holds_containers(context, group))


def _probe_holds_containers(context: RuleContext, group: list[Storage]) -> bool:
    """Whether a thin pool is known to hold containers."""
    names = {s.storage for s in group if s.type == "lvmthin"}
    if not names:
        return False
    # The finding about a nearly full pool reads all configurations anyway, for the largest disks.
    machines = context.fetch_all_machines() if group[0].is_full else context.fetch_machines()
    containers = [
        machine
        for machine in machines
        if machine.type == "lxc" and machine.node in group[0].nodes
        if not is_node_silent(context.reader, machine)
    ]
    configs = fetch_configs(context.reader, containers).values()
    return any(names.intersection(config.storages) for config in configs)


def _probe_unused_by_guests(context: RuleContext, group: list[Storage]) -> bool:
    """Whether a full space allows guest disks, but all configurations show that it has none.

    Disks > Directory allows every content type, even on a disk for backups. The free space of ZFS
    and Ceph also serves other datasets and pools.
    """
    reader = context.reader
    first = group[0]
    if not (first.is_full and any(map(holds_guest_disks, group))):
        return False
    if first.type in CEPH_TYPES or _find_zfs_storage(group):
        return False
    machines = [machine for machine in context.fetch_all_machines() if machine.node in first.nodes]
    may_be_hidden = reader.fetch_error(RESOURCES) or reader.probe_lacks_privilege(
        "/vms", "VM.Audit"
    )
    if may_be_hidden or (first.shared and not context.is_cluster_wide):
        return False
    configs = fetch_configs(reader, (m for m in machines if not is_node_silent(reader, m))).values()
    used = {v.storage for config in configs for v in config.volumes if v.kind is not VolumeKind.ISO}
    for config in configs:
        used |= fetch_mounted_storages(reader, first.nodes[0], config)
    return len(configs) == len(machines) and used.isdisjoint(s.storage for s in group)


def _fetch_reserved_pools(reader: ClusterReader, group: list[Storage]) -> Iterator[tuple[str, str]]:
    """Yield the ZFS pool that is as short of space as a group, as when thick disks reserve it.

    A single storage below the pool's root dataset may only have reached its own quota.
    """
    if storage := _find_zfs_storage(group):
        pool = fetch_zfs_pool_name(reader, storage, group)
        datasets = {row["storage"]: row.get("pool") for row in reader.fetch_list(STORAGE_CONFIGS)}
        if len(group) > 1 or datasets.get(storage.storage) == pool:
            yield identify_pool(storage.nodes[0], pool)


def _find_zfs_storage(group: list[Storage]) -> Storage | None:
    return next((storage for storage in group if storage.type == "zfspool"), None)


def _omit_mere_sharers(group: list[Storage]) -> list[Storage]:
    """Keep the first storage and the full ones. On ZFS, the others hold little of the data."""
    first, *others = group
    return [first, *(storage for storage in others if storage.is_full)]


def _list_explained(context: RuleContext, shortage: Shortage) -> list[Storage]:
    """Return the storages whose contents a finding describes.

    The largest disks are named if a space is nearly full, and by list_storage also if its own usage
    fills it up, because naming them takes a request for each machine.
    """
    _, group, forecast = shortage
    if not (group[0].is_full or (context.is_storage_list and not forecast.is_filled_by_others)):
        return []
    return _select_holders(group)


def _select_holders(group: list[Storage]) -> list[Storage]:
    """Return the storages that may hold much of a space's data."""
    return _omit_mere_sharers(group) if _find_zfs_storage(group) else group


def _names_guests(contents: list[str]) -> bool:
    return bool(set(contents) - {NO_DISK_CONTENT, NO_CONFIGURED_DISKS})


def _describe_usage(group: list[Storage]) -> str:
    """Describe how full a file system is, and when its growth would fill it.

    `group` holds the storages that share the file system.
    """
    first, *others = group
    name = f"Storage {quote(first.storage)}" if first.type else "The root disk"
    location = "" if first.shared else f" on {first.nodes[0]}"
    text = f"{name}{location} is {format_percent(first.fullness)} full"
    if trend := format_usage_trend(first):
        text += f", and its {trend}"
    other_names = join_with_and(
        [f"storage {quote(other.storage)}" if other.type else "the root disk" for other in others]
    )
    text += f". It {_describe_sharing(group)} with {other_names}." if others else "."
    return join_present(text, describe_forecast(first, is_subject=True), separator=" ")


def _describe_sharing(group: list[Storage]) -> str:
    """Only equal figures show a common file system, and two equal data disks can have them too."""
    if not _is_one_file_system(group):
        return "shares its free space"
    is_root_disk = any(not storage.type for storage in group)
    return f"{'shares' if is_root_disk else 'appears to share'} its file system"


def _is_one_file_system(group: list[Storage]) -> bool:
    """Directories of different sizes are different datasets of a ZFS pool."""
    if group[0].type in CEPH_TYPES or _find_zfs_storage(group):
        return False
    return len({storage.total for storage in group if storage.type == "dir"}) <= 1


def _explain_forecast(reader: ClusterReader, shortage: Shortage) -> Iterator[str]:
    """Add what `_describe_usage` does not say about the date."""
    forecast = shortage.forecast
    name = quote(forecast.storage.storage)
    if shortage.has_date_of_sharer:
        yield describe_forecast(forecast.storage, is_subject=False)
    if forecast.peak:
        yield _describe_peak(forecast.peak, has_date=bool(forecast.storage.full_in_days))
    if forecast.growing_sharer:
        yield f"Most of the growth is on storage {quote(forecast.growing_sharer)}."
    elif forecast.is_filled_by_others and not shortage.has_date_of_sharer:
        yield (
            f"The usage of {name} itself has not grown enough to explain this forecast, so check "
            "what else uses the space."
        )


def _explain_backups(reader: ClusterReader, shortage: Shortage) -> Iterator[str]:
    """Say how backups may fill a space.

    A forecast for a recurring peak suggests that vzdump.conf prunes. Without such a forecast, that
    pruning goes unnoticed here, so the text gives only the settings and a possibility.
    """
    _, group, forecast = shortage
    may_accumulate = not (forecast.peak or forecast.is_filled_by_others)
    if may_accumulate and (cause := explain_missing_pruning(reader, _select_holders(group))):
        yield cause
    elif _probe_new_job_possible(reader, shortage):
        yield NEW_JOB_ADVICE


def _probe_new_job_possible(reader: ClusterReader, shortage: Shortage) -> bool:
    """Until a backup job reaches its retention, its growth looks like one that never ends."""
    forecast = shortage.forecast
    storage = forecast.storage
    is_recent = storage.growth is not None and storage.growth.days < WEEK / DAY
    is_for_backups = "backup" in storage.content and not holds_guest_disks(storage)
    if not (is_recent and is_for_backups) or forecast.is_filled_by_others:
        return False
    # Storages on one file system have the same size, and a backup to one makes all of them grow.
    targets = (other for other in shortage.storages if other.total == storage.total)
    return any(probe_job_may_write_to(reader, target) for target in targets)


def _choose_subject(shortage: Shortage) -> str:
    """Return the storage that the effects may call "it": none, if another was named in between."""
    names_another = shortage.has_date_of_sharer or shortage.forecast.growing_sharer
    return "" if names_another else shortage.storages[0].storage


def _describe_peak(peak: BackupPeak, has_date: bool) -> str:
    """The RRD data does not show what causes a peak, so a backup is only the example."""
    subject = "That date" if has_date else "That forecast"
    return (
        f"{subject} is for a recurring peak: storage {quote(peak.storage.storage)} has "
        f"{format_free_space(peak.storage)} free, and temporarily needs about "
        f"{format_bytes(peak.swing)}, as when a backup is written before the old one is pruned."
    )


RULES = (
    Rule(
        "storage usage",
        Topic.STORAGE,
        check_storage_usage,
        (CLUSTER_STORAGE, NODE_STORAGE, ZFS_POOLS, THIN_POOLS),
    ),
)
