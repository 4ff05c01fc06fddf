"""Refuse a reboot if there is proof that the guest could not start again.

Anything that is still unknown after REBOOT_CHECK_TIMEOUT lets the reboot pass. So does an inactive
storage, because a working one looks the same if its `df` takes 2 s. A deleted volume, a bridge and
a PCI device are not checked. Nor is a passed-through disk that is given as /dev/sdX or by an
unusual ID, or whose guest has a hookscript. An NVMe disk that Proxmox VE 9.3 does not list never
causes a refusal either.
"""

from dataclasses import replace

from ..cluster.guests.config import GuestConfig
from ..cluster.guests.pending_changes import EXISTING_VOLUME, parse_config_of_next_start
from ..cluster.guests.volumes import Device, Volume, VolumeKind
from ..cluster.storage.unlisted_disks import fetch_missing_disk_ids
from ..models import Machine, ProxmoxError
from ..text.formatting import group_by, join_present, join_truncated
from ..text.sanitize import quote
from ..transport.deadlines import REBOOT_CHECK_TIMEOUT
from ..transport.endpoint import Endpoint
from ..transport.endpoints import RESOURCES, Permissions
from ..transport.permissions import has_privilege
from ..transport.reader import ClusterReader
from ..transport.storage_config import STORAGE_CONFIGS, is_configured_for
from ..transport.values import parse_bool
from .request import PowerRequest

type Cause = tuple[str, str]  # what is wrong, and how to fix it


def refuse_if_start_would_fail(reader: ClusterReader, request: PowerRequest) -> None:
    """Raise ProxmoxError if the next start needs a storage or a disk that its node lacks."""
    machine = request.before
    rows = request.fetch_pending_rows() or []
    config = parse_config_of_next_start(rows)
    # A hookscript may provide a disk, but runs only after Proxmox has checked the storages.
    has_hookscript = any(row.get("key") == "hookscript" for row in rows)
    disks = [] if has_hookscript else config.passed_through_disks
    # The two checks run side by side, so that a hung one does not use up the other's time.
    disk_causes = reader.api.submit(_explain_disks, reader, machine, disks)
    causes = _explain_storages(reader, request, config) or disk_causes.result()
    if not causes:
        return
    problems, fixes = zip(*causes, strict=True)
    raise ProxmoxError(
        f"{machine.short} could not start again on {machine.node} after a reboot. "
        f"{' '.join(problems)}",
        join_present(*fixes, _describe_stop(machine), separator=" "),
    )


def _fetch_patiently[T](reader: ClusterReader, endpoint: Endpoint[T]) -> T | None:
    """Wait for a response until the check's limit, whatever the endpoint's own timeout is."""
    endpoint = replace(endpoint, timeout=REBOOT_CHECK_TIMEOUT)
    return reader.peek(endpoint, timeout=REBOOT_CHECK_TIMEOUT)


def _describe_stop(machine: Machine) -> str:
    if machine.ha in ("freeze", "error"):  # HA would not carry out a stop
        return ""
    exception = ", unless HA can start it on another node" if machine.managed else ""
    return (
        "stop_machine still works, but the guest would then stay off until the cause is "
        f"fixed{exception}."
    )


def _explain_storages(
    reader: ClusterReader, request: PowerRequest, config: GuestConfig
) -> list[Cause]:
    node = request.before.node
    volumes = [
        volume
        for volume in config.volumes
        if volume.kind is not VolumeKind.UNUSED and EXISTING_VOLUME.fullmatch(volume.name)
    ]
    if not volumes:
        return []
    # Each storage that is enabled on a node has a row, if the token may see it.
    enabled = {
        row["storage"]
        for row in _fetch_patiently(request.reader, RESOURCES) or []
        if row["type"] == "storage" and row["node"] == node
    }
    suspects = group_by((v for v in volumes if v.storage not in enabled), lambda v: v.storage)
    causes = (_explain_storage(reader, node, name, group) for name, group in suspects.items())
    return [cause for cause in causes if cause]


def _explain_storage(
    reader: ClusterReader, node: str, name: str, volumes: list[Volume]
) -> Cause | None:
    """Say why a node cannot use a storage. Returns None unless its configuration proves that."""
    configs = _fetch_patiently(reader, STORAGE_CONFIGS)
    if configs is None:
        return None
    config = next((config for config in configs if config["storage"] == name), None)
    storage = f"storage {quote(name)}"
    if config is None:
        if not _probe_may_see_storage(reader, name):
            return None
        state, fix = "does not exist", f"add {storage} again"
    elif not is_configured_for(config, node):
        state, fix = "is restricted to other nodes", f"allow {storage} on {node}"
    elif parse_bool(config.get("disable")):
        state, fix = "is disabled", f"enable {storage}"
    else:
        return None
    drives = join_truncated(f"{volume.option} ({volume.kind.value})" for volume in volumes)
    # An administrator may have disabled a dead storage, which would hang the node's API again.
    advice = f"If the storage works, an administrator can {fix} in Datacenter > Storage."
    if all(volume.kind is VolumeKind.ISO for volume in volumes):
        advice += " Ejecting the ISO in the VM's Hardware also removes that obstacle."
    return f"It needs {storage} for {drives}, but that storage {state}.", advice


def _probe_may_see_storage(reader: ClusterReader, name: str) -> bool:
    """/storage omits a storage that the token may not see, just like one that was removed."""
    path = f"/storage/{name}"
    endpoint: Endpoint[Permissions] = Endpoint(f"access/permissions?path={path}")
    return has_privilege(_fetch_patiently(reader, endpoint) or {}, path, "Datastore.Audit")


def _explain_disks(reader: ClusterReader, machine: Machine, disks: list[Device]) -> list[Cause]:
    missing = fetch_missing_disk_ids(reader, machine, disks)
    if not missing:
        return []
    paths = join_truncated(f"{disk.name} ({disk.option})" for disk in missing)
    problem = f"It needs {paths}, which the node does not list."
    fix = (
        f"Run ls -l /dev/disk/by-id on {machine.node} to see what is gone or renamed. Then "
        "reconnect the disk, or correct or detach that drive in the guest's configuration. If it "
        "is an optical drive, which Proxmox never lists, add media=cdrom to it instead."
    )
    return [(problem, fix)]
