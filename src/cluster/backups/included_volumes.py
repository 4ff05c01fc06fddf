"""The guests of a backup job, and which of their volumes it includes."""

import re
from collections.abc import Iterator
from typing import NamedTuple, TypedDict

from ...models import KINDS, Machine, ProxmoxError
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Flag, parse_bool, parse_int, parse_rows
from ..disks.disks import PASSED_THROUGH_GAP_LABEL
from ..guests.volumes import is_bind_mount
from .job_config import fetch_enabled_jobs

# The ID of a volume's owner is its directory, or else part of its name. A linked clone's volume
# follows that of its base (`parse_volname` in pve-storage's plugins).
VOLUME_OWNER = re.compile(r"[:/](?:(\d+)/|(?:vm|subvol|base|basevol)-(\d+)-)[^/]+$")


class VolumeTree(TypedDict, total=False):
    """An entry in the tree that a backup job's included_volumes endpoint returns.

    The children of the root are guests, and the children of a guest are its volumes.
    """

    id: int | str  # 100 for a guest, 100:scsi0 for a volume
    name: str  # of a volume: STORAGE:VOLUME, or the path of a device or a bind mount
    type: str  # "unknown" for a guest that no longer exists
    included: Flag
    children: list[VolumeTree]


class ExcludedVolume(NamedTuple):
    """A volume or a bind mount that a job leaves out."""

    vm_id: int
    guest: str  # Example: VM 101 (files)
    option: str  # Example: scsi1
    host_path: str  # of a bind mount, not sanitised; otherwise empty
    is_erased_by_restore: bool


def build_included_volumes_endpoint(job_id: str) -> Endpoint[VolumeTree]:
    path = f"cluster/backup/{job_id}/included_volumes"
    return Endpoint(path, NO_GAP, DETAIL_TIMEOUT, Ttl.BACKUP_VOLUMES, shows_problem=_has_omissions)


def fetch_listed_storages(reader: ClusterReader, machines: list[Machine]) -> dict[int, set[str]]:
    """Return the storages of the machines' disks by vm_id, for those that an enabled job lists.

    The disks that a job excludes are listed too. The result can be an hour old.
    """
    endpoints = {
        job.id: build_included_volumes_endpoint(job.id)
        for job in fetch_enabled_jobs(reader)
        if any(job.includes(machine) for machine in machines)
    }
    return {
        parse_int(guest.get("id")) or 0: _parse_storages(guest)
        for tree in reader.fetch_many(endpoints).values()
        if isinstance(tree, dict)
        for guest in parse_rows(tree.get("children"))
    }


def fetch_ids_with_device_paths(reader: ClusterReader) -> set[int | None]:
    """Return the IDs of the guests that an enabled job lists with a volume in /dev.

    The disks that a job excludes are listed too. The result can be an hour old.
    """
    jobs = fetch_enabled_jobs(reader)
    trees = reader.fetch_many({j.id: build_included_volumes_endpoint(j.id) for j in jobs})
    vm_ids = set()
    for tree in trees.values():
        if isinstance(tree, dict):
            guests = parse_rows(tree.get("children"))
            vm_ids |= {parse_int(guest.get("id")) for guest in guests if _has_device_path(guest)}
        elif isinstance(tree, ProxmoxError) and not is_missing_pool(tree):
            reader.gaps.add(PASSED_THROUGH_GAP_LABEL, tree)
    return vm_ids


def fetch_machines_outside_jobs(reader: ClusterReader, machines: list[Machine]) -> list[Machine]:
    """Return the machines that no enabled job includes. Jobs that cannot be read include nothing.

    A machine that has just joined a job stays outside while the job's cached volumes list only
    other guests.
    """
    included_ids = set()
    for job in fetch_enabled_jobs(reader):
        vm_ids = {machine.vm_id for machine in machines if job.includes(machine)}
        endpoint = build_included_volumes_endpoint(job.id)
        guests = parse_rows(reader.fetch_dict(endpoint).get("children"))
        if guests and reader.get_cache_age(endpoint) is not None:
            vm_ids &= {parse_int(guest.get("id")) for guest in guests}
        included_ids |= vm_ids
    return [machine for machine in machines if machine.vm_id not in included_ids]


def is_missing_pool(error: ProxmoxError) -> bool:
    """Whether the request for a job's volumes failed because the job's pool has been deleted."""
    return "does not exist" in error.detail


def _has_device_path(guest: VolumeTree) -> bool:
    volumes = parse_rows(guest.get("children"))
    return any(str(volume.get("name")).startswith("/dev/") for volume in volumes)


def _parse_storages(guest: VolumeTree) -> set[str]:
    names = (str(volume.get("name")) for volume in parse_rows(guest.get("children")))
    return {name.partition(":")[0] for name in names if not name.startswith("/")}


def _has_omissions(tree: VolumeTree | None) -> bool:
    return any(
        guest.get("type") == "unknown" or any(parse_excluded_volumes(guest))
        for guest in parse_rows(tree and tree.get("children"))
    )


def parse_excluded_volumes(guest: VolumeTree) -> Iterator[ExcludedVolume]:
    vm_id = parse_int(guest.get("id")) or 0
    for volume in parse_rows(guest.get("children")):
        option = sanitize(volume.get("id")).partition(":")[2]
        # An EFI disk is excluded only if the VM has no UEFI firmware that would use it.
        if not parse_bool(volume.get("included")) and not option.startswith("efidisk"):
            source = str(volume.get("name"))
            host_path = (source.rstrip("/") or "/") if is_bind_mount(option, source) else ""
            # A restore destroys a container's own volumes (`create_vm` in API2/LXC.pm), but keeps
            # a VM's excluded disks as unused disks.
            is_erased = guest.get("type") == "lxc" and _parse_owner(source) == vm_id
            yield ExcludedVolume(vm_id, _format_guest(guest), option, host_path, is_erased)


def _parse_owner(source: str) -> int | None:
    """Return the ID of the guest that owns a volume, or None for a path on the node."""
    match = None if source.startswith("/") else VOLUME_OWNER.search(source)
    return int(match[1] or match[2]) if match else None


def _format_guest(guest: VolumeTree) -> str:
    kind = KINDS.get(guest.get("type", ""))
    noun = kind.noun if kind else "machine"
    return f"{noun} {sanitize(guest.get('id'), 20)} ({sanitize(guest.get('name'), 40)})"
