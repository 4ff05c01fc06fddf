"""Report LVM thin pools that have failed, or whose metadata is nearly full."""

from collections.abc import Iterator

from ....cluster.guests.config import fetch_configs
from ....cluster.guests.machines import fetch_machines
from ....cluster.storage.thin_pools import (
    THIN_POOLS,
    ThinPool,
    fetch_storages_on_thin_pool,
    fetch_thin_pools,
    fetch_untraced_thin_storages,
)
from ....text.formatting import format_percent
from ....text.names import format_storage_names
from ....text.sanitize import quote
from ....transport.endpoints import RESOURCES
from ...explanations.space import MOVE_ADVICE, READ_ONLY_CONTAINER_ADVICE
from ..base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic


def check_thin_pools(context: RuleContext) -> Iterator[Finding]:
    """Report what the usage of a pool's storages does not show."""
    reader = context.reader
    for pool in fetch_thin_pools(reader, context.fetch_nodes_to_scan()):
        if pool.has_problem:
            storages = fetch_storages_on_thin_pool(reader, pool)
            text = _describe_problem(pool, storages)
            if pool.has_failed and _probe_may_hold_containers(context, pool, storages):
                text += f" {READ_ONLY_CONTAINER_ADVICE}"
            yield Finding(
                Severity.CRITICAL if pool.has_failed else Severity.WARNING,
                text,
                storages=storages,
                suspects=fetch_untraced_thin_storages(reader, pool.node),
            )


def _probe_may_hold_containers(
    context: RuleContext, pool: ThinPool, storages: NodeStorages
) -> bool:
    """A container counts unless its configuration shows that it has no disk on the pool."""
    reader = context.reader
    if reader.fetch_error(RESOURCES):
        return True
    machines = fetch_machines(reader) if context.is_storage_list else context.fetch_machines()
    containers = [m for m in machines if m.type == "lxc" and m.node == pool.node]
    names = {name for _, name in (*storages, *fetch_untraced_thin_storages(reader, pool.node))}
    configs = fetch_configs(reader, containers).values()
    return len(configs) < len(containers) or any(names.intersection(c.storages) for c in configs)


def _describe_problem(pool: ThinPool, storages: NodeStorages) -> str:
    label = f"{quote(pool.name)} on {pool.node}"
    target = format_storage_names(name for _, name in storages) or "it"
    metadata = format_percent(pool.metadata_usage)
    if pool.has_failed:
        return (
            f"Thin pool {label} has failed and is read-only, so writes to {target} fail (metadata "
            f"{metadata} full, data {format_percent(pool.data_usage)}). Check and repair the pool "
            "as lvmthin(7) describes, before you add space."
        )
    return (
        f"The metadata of thin pool {label} is {metadata} full. If the metadata runs out, the "
        f"pool becomes read-only, and writes to {target} fail. If vgs shows free space, "
        f"enlarge the metadata with lvextend --poolmetadatasize. {MOVE_ADVICE}"
    )


RULES = (Rule("thin pools", Topic.STORAGE, check_thin_pools, (THIN_POOLS,)),)
