"""Find the guests that serve a storage, such as a NAS in a VM, and the machines that depend on it.

Proxmox does not record this. A storage has only the address or host name of its server, which is
compared with the guests' addresses or names. Host names are not resolved: this computer may get
another address than the nodes do.
"""

import re
from pathlib import PurePosixPath
from typing import NamedTuple

from ...models import Machine, ProxmoxError
from ...text.names import format_names_or_ids
from ...text.sanitize import quote
from ...transport.api import build_timeout_error
from ...transport.endpoints import CLUSTER_STATUS
from ...transport.errors import is_timeout
from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS, StorageConfig, is_configured_for
from ...transport.values import parse_bool
from .bind_mounts import fetch_needed_storages
from .guest_agent import AddressResponses, fetch_machines_with_address, may_be_frozen
from .guest_config import fetch_configs, parse_ip

# An iSCSI portal may have a port, as in nas:3260 and [2001:db8::10]:3260.
HOST_AND_PORT = re.compile(r"(\[.+\]|[^:]+):\d+")
GAP_LABEL = "whether a storage is served by"


class ServedStorage(NamedTuple):
    """A storage whose server is a guest."""

    guest: Machine
    storage: StorageConfig
    host_name: str = ""  # of the server, if the match is by name instead of by address


def fetch_served_storages(
    reader: ClusterReader, machines: list[Machine], may_ask_guests: bool = True
) -> list[ServedStorage]:
    """Return the enabled storages that the running machines among `machines` serve.

    A silent guest agent occupies a pvedaemon worker and the node's request queue for 3 s. Call this
    after the call's other requests, and without `may_ask_guests` if the node may lack workers.
    """
    guests = [machine for machine in machines if machine.runs]
    if not guests:
        return []
    served = []
    for storage in sorted(reader.fetch_list(STORAGE_CONFIGS), key=lambda row: row["storage"]):
        host = _parse_server(storage)
        if not host or parse_bool(storage.get("disable")):
            continue
        if address := parse_ip(host):
            owners = _fetch_owners(reader, guests, address, may_ask_guests)
            served += [ServedStorage(guest, storage) for guest in owners]
        else:
            served += [ServedStorage(g, storage, host) for g in guests if _has_name(g, host)]
    return served


def _parse_server(storage: StorageConfig) -> str:
    """Return the address or host name of a storage's server, or "" if it has none."""
    server = str(storage.get("server") or storage.get("portal") or "")
    match = HOST_AND_PORT.fullmatch(server)
    return (match[1] if match else server).strip("[]")


def _has_name(guest: Machine, host: str) -> bool:
    """Compare a guest's name with a host name. Either may have a domain that the other lacks."""
    name = (guest.name or "").lower()
    host = host.lower()
    return name in (host, host.partition(".")[0]) or name.partition(".")[0] == host


def _fetch_owners(
    reader: ClusterReader, guests: list[Machine], address: str, may_ask_guests: bool
) -> list[Machine]:
    # A Backup Server is often installed on a node itself.
    if any(parse_ip(row.get("ip")) == address for row in reader.peek(CLUSTER_STATUS) or []):
        return []
    if not may_ask_guests:
        reason = "guests are not asked for their addresses while a storage may be hanging"
        reader.gaps.add(f"{GAP_LABEL} a guest", reason)
        return []
    owners, responses = fetch_machines_with_address(reader, guests, address)
    if not owners:
        _record_unknown_addresses(reader, guests, responses)
    return owners


def _record_unknown_addresses(
    reader: ClusterReader, guests: list[Machine], responses: AddressResponses
) -> None:
    """List the guests that responded late or were not asked. A missing agent is no such gap."""
    late = [guest for guest in guests if _is_late(responses.get(guest.vm_id))]
    if late:
        reader.gaps.add(f"{GAP_LABEL} {format_names_or_ids(late)}", build_timeout_error())
    if frozen := [guest for guest in guests if may_be_frozen(guest)]:
        reason = "addresses are not requested while a VM has a backup or snapshot lock"
        reader.gaps.add(f"{GAP_LABEL} {format_names_or_ids(frozen)}", reason)


def _is_late(response: object) -> bool:
    """Whether the request timed out, or Proxmox's own wait for the guest agent did."""
    if isinstance(response, ProxmoxError) and "timeout" in response.detail:
        return True
    return is_timeout(response)


def fetch_running_users(
    reader: ClusterReader, served: ServedStorage, machines: list[Machine]
) -> list[Machine]:
    """Return the other running machines that have a disk, an ISO or a bind mount on a storage.

    A machine need not be `live`: the list for one node has the others from /cluster/resources.
    """
    candidates = [
        machine
        for machine in machines
        if machine.vm_id != served.guest.vm_id and machine.status != "stopped"
        if machine.node in reader.online and is_configured_for(served.storage, machine.node)
    ]
    configs = fetch_configs(reader, [machine for machine in candidates if machine.runs])
    names = fetch_dependent_storages(reader, served.storage)
    users = []
    for machine in candidates:
        config = configs.get(machine.vm_id)
        if not config:
            subject = f"other users of storage {quote(served.storage['storage'])}"
            reason = "a machine's status or configuration could not be read"
            reader.gaps.add(subject, reason, machine.node)
        elif names & fetch_needed_storages(reader, machine.node, config):
            users.append(machine)
    return users


def fetch_dependent_storages(reader: ClusterReader, storage: StorageConfig) -> set[str]:
    """Name a storage, the LVM storages on its iSCSI LUNs, and the directory storages inside it."""
    names = {storage["storage"]}
    mount_point = storage.get("path")
    for other in reader.fetch_list(STORAGE_CONFIGS):
        is_on_lun = other.get("base", "").partition(":")[0] == storage["storage"]
        is_inside = mount_point and PurePosixPath(other.get("path", "")).is_relative_to(mount_point)
        if is_on_lun or is_inside:
            names.add(other["storage"])
    return names
