"""Report the running VMs that cannot start again, because a passed-through disk is not listed.

If over MAX_CONFIG_LOOKUPS running VMs are in no enabled backup job, the overview and list_storage
skip them. For a VM in a job, they can notice its first such disk an hour late. A list with details
checks all of its VMs. Only /dev/sd*, /dev/nvme* and the usual IDs of local disks are checked.
"""

from collections.abc import Iterator

from ....cluster.disks.disks import PASSED_THROUGH_GAP_LABEL
from ....cluster.storage.unlisted_disks import (
    NeededDisk,
    fetch_needed_disks,
    fetch_unlisted_disks,
    get_cached_disk_lists,
)
from ....text.formatting import group_by, inflect, join_truncated
from ..base import Finding, Rule, RuleContext, Severity, Topic
from .disks import fetch_disk_rows


def check_passed_through_disks(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    # The rule on the disks' health reads the same lists, and records a gap if they fail.
    rows = fetch_disk_rows(context) if context.may_wake_disks else []
    cached_lists = (get_cached_disk_lists(reader, node) for node in context.online)
    if context.is_cluster_wide and not (rows or any(cached_lists)):
        return  # the search would only add requests for nodes that may be hanging
    needed = fetch_needed_disks(reader, context.fetch_machines_to_search_for_disks())
    workers = [
        reader.api.submit(fetch_unlisted_disks, reader, node, disks)
        for node, disks in group_by(needed, lambda disk: disk.vm.node).items()
    ]
    unlisted = [disk for worker in workers for disk in worker.result() or ()]
    for disks in group_by(unlisted, lambda disk: (disk.vm.vm_id, disk.may_be_remote)).values():
        yield _build_finding(disks)


def _build_finding(disks: list[NeededDisk]) -> Finding:
    """Report the unlisted disks of one VM."""
    vm = disks[0].vm
    subject = inflect(disks, "a disk that is", f"{len(disks)} disks that are")
    paths = join_truncated(f"{disk.device.name} ({disk.device.option})" for disk in disks)
    effect = f"Without {inflect(disks, 'it', 'them')}"
    if disks[0].may_be_remote:
        this_disk = inflect(disks, "this disk", "one of these disks")
        effect = f"Proxmox lists no NVMe over TCP or RDMA. If {this_disk} is local"
    text = (
        f"Node {vm.node} does not list {subject} passed through to {vm.short}: {paths}. "
        f"{effect}, the VM cannot start again, so a reboot would leave it off. Run "
        f"ls -l /dev/disk/by-id on {vm.node} to see whether "
        f"{inflect(disks, 'the disk is', 'the disks are')} gone or renamed."
    )
    return Finding(Severity.WARNING, text, machines=[vm])


RULES = (Rule(PASSED_THROUGH_GAP_LABEL, Topic.STORAGE, check_passed_through_disks),)
