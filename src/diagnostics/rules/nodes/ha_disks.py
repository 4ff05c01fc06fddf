"""Report the machines that HA may move to a node without their disks."""

from collections.abc import Iterator

from ....cluster.guests.replication_jobs import REPLICATION_JOBS
from ....cluster.nodes.missing_disks import MissingDisk, fetch_missing_disks
from ....text.formatting import group_by, inflect, join_present, join_truncated
from ....text.guide import cite_guide
from ....text.names import format_names_or_ids
from ....text.sanitize import quote
from ....transport.endpoints import NODE_STATUS
from ..base import Finding, Rule, RuleContext, Severity, Topic

PROBLEM = "After a node failure, HA may move a guest to a node where it cannot start"
# A guest can be in only one node affinity rule, and Proxmox disables rules that conflict.
ADVICE = (
    "Move the disks to a storage that all nodes share, or replicate each of them to those nodes "
    "(ZFS only). Or allow only the guest's own node and the nodes that have its disks, with a "
    "strict node affinity rule (on Proxmox VE 8, a restricted HA group) in place of any that it "
    f"has. See {cite_guide('High Availability')}."
)


def check_ha_disks(context: RuleContext) -> Iterator[Finding]:
    missing = fetch_missing_disks(
        context.reader,
        context.fetch_machines(),
        context.fetch_all_machines(),
        reads_all=context.has_details,
    )
    if not missing:
        return
    groups = group_by(missing, lambda entry: (entry.nodes, entry.disk.storage))
    clauses = join_truncated(map(_describe_group, groups.values()), "; ")
    text = join_present(
        f"{PROBLEM}: {clauses}.", _describe_skipped_disks(missing), ADVICE, separator=" "
    )
    yield Finding(Severity.WARNING, text)


def _describe_group(group: list[MissingDisk]) -> str:
    """Describe the disks on one storage that the same nodes lack."""
    _, disk, nodes = group[0]
    machines = {entry.machine.vm_id: entry.machine for entry in group}.values()
    return (
        f"{join_truncated(nodes)} {inflect(nodes, 'lacks', 'lack')} "
        f"{inflect(group, 'a disk', 'disks')} that {format_names_or_ids(machines)} "
        f"{inflect(machines, 'has', 'have')} on storage {quote(disk.storage)}"
    )


def _describe_skipped_disks(missing: list[MissingDisk]) -> str:
    """Name the disks that no replication job would copy."""
    labels = join_truncated(
        f"{disk.option} of {machine.short}" for machine, disk, _ in missing if not disk.replicate
    )
    return labels and f"The option replicate=0 excludes {labels} from replication."


RULES = (
    Rule("disks of HA's machines", Topic.MACHINE, check_ha_disks, (NODE_STATUS, REPLICATION_JOBS)),
)
