"""The guests of a backup job, and which of their volumes it includes."""

from collections.abc import Iterator
from typing import TypedDict

from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.values import Flag, parse_bool, parse_rows


class VolumeTree(TypedDict, total=False):
    """An entry in the tree that a backup job's included_volumes endpoint returns.

    The children of the root are guests, and the children of a guest are its volumes.
    """

    id: int | str  # 100 for a guest, 100:scsi0 for a volume
    name: str
    type: str  # "unknown" for a guest that no longer exists
    included: Flag
    children: list["VolumeTree"]


def build_included_volumes_endpoint(job_id: str) -> Endpoint[VolumeTree]:
    path = f"cluster/backup/{job_id}/included_volumes"
    return Endpoint(path, NO_GAP, DETAIL_TIMEOUT, Ttl.BACKUP_VOLUMES, shows_problem=_has_omissions)


def _has_omissions(tree: VolumeTree | None) -> bool:
    return any(
        guest.get("type") == "unknown" or any(parse_excluded_volumes(guest))
        for guest in parse_rows(tree and tree.get("children"))
    )


def parse_excluded_volumes(guest: VolumeTree) -> Iterator[str]:
    """Yield the name of each guest volume that is excluded from backups. Example: scsi1."""
    for volume in parse_rows(guest.get("children")):
        option = sanitize(volume.get("id")).partition(":")[2]
        # An EFI disk is excluded only if the VM has no UEFI firmware that would use it.
        if not parse_bool(volume.get("included")) and not option.startswith("efidisk"):
            yield option
