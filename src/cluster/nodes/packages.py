"""The states and versions of a node's packages, from a fixed list of about 70.

Proxmox omits a kernel that is not completely installed, so only APT's history may point to one.
"""

import math
from collections.abc import Iterable
from typing import TypedDict

from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import Endpoint
from ...transport.values import parse_rows

# Only the repositories of Proxmox VE have these, and not those of Ceph or the Backup Server.
PVE_PACKAGES = ("pve-manager", "proxmox-ve")
INCOMPLETE_STATES = (
    "UnPacked",
    "HalfConfigured",
    "HalfInstalled",
    "TriggersAwaited",
    "TriggersPending",
)
SLOW_RESPONSE_SECONDS = 2.0


class PackageRow(TypedDict, total=False):
    Package: str
    CurrentState: str
    OldVersion: str  # the installed version
    Version: str  # the newest available version
    Origin: str  # of that version: "Proxmox", or "unknown" if no package list has it
    ManagerVersion: str  # only for pve-manager: 9.1.2/9d436f37a0ac4172


def list_incomplete_packages(rows: list[PackageRow]) -> list[str]:
    """Name the packages that an upgrade is working on, or has left unfinished."""
    incomplete = (row for row in parse_rows(rows) if row.get("CurrentState") in INCOMPLETE_STATES)
    return [sanitize(row.get("Package"), 60) for row in incomplete]


def has_update(package: PackageRow) -> bool:
    is_installed = package.get("CurrentState") == "Installed"
    return is_installed and package.get("Version") != package.get("OldVersion")


def lacks_repository(packages: Iterable[PackageRow]) -> bool:
    """Whether a node's package lists offer none of PVE_PACKAGES.

    pve-manager alone can be newer than the lists, as after a change to the enterprise repository.
    """
    rows = [row for row in packages if row.get("Package") in PVE_PACKAGES]
    return bool(rows) and all(
        row.get("Origin") == "unknown" and row.get("Version") == row.get("OldVersion")
        for row in rows
    )


def _shows_problem(rows: list[PackageRow]) -> bool:
    has_incomplete = bool(list_incomplete_packages(rows))
    return has_incomplete or lacks_repository(rows) or any(map(has_update, rows))


# To respond, a node opens its package cache, which takes one to several seconds.
PACKAGES: Endpoint[list[PackageRow]] = Endpoint(
    "nodes/{node}/apt/versions",
    "updates",
    timeout=8.0,
    cache_ttl=Ttl.PACKAGES,
    shows_problem=lambda rows: _shows_problem(parse_rows(rows)),
    may_stand_in=False,
    # The warning on an incomplete package must end with the repair.
    slow_after=lambda rows: math.inf if list_incomplete_packages(rows) else SLOW_RESPONSE_SECONDS,
)
