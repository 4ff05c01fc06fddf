"""Find the running guest or the node that serves a storage, and the machines that depend on it.

Proxmox does not record this. A storage has only the address or host name of its server, which is
compared with the addresses or names of guests and nodes.

Known limits:

- Host names are not resolved: this computer may get another address than the nodes do. A host name
  without a match is no gap, because no guest's address would settle it.
- Only a node's address in /cluster/status is known, not one in a separate storage network.
- A GlusterFS storage with a second server is not checked. For NVMe over Fabrics, only the first
  portal is compared.
"""

import re
from pathlib import PurePosixPath
from typing import NamedTuple

from ...models import Machine, ProxmoxError
from ...text.formatting import inflect
from ...text.names import format_names_or_ids, format_storage_names
from ...text.sanitize import quote
from ...transport.endpoints import CLUSTER_STATUS
from ...transport.errors import LockUnknownError, MayBeQuiescedError, is_timeout
from ...transport.gaps import NO_RESPONSE, TIMEOUT_ADVICE
from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS, StorageConfig, is_configured_for
from ...transport.values import parse_bool, parse_list
from ..guests.agent import AddressResponses, fetch_machines_with_address
from ..guests.bind_mounts import fetch_needed_storages
from ..guests.config import fetch_config, fetch_configs
from ..guests.networks import parse_ip
from ..guests.volumes import DeviceKind

# An iSCSI portal may have a port, as in nas:3260 and [2001:db8::10]:3260.
HOST_AND_PORT = re.compile(r"(\[.+\]|[^:]+):\d+")
NO_ADDRESS = "guest IP addresses are unknown"
MAY_BE_QUIESCED = (
    "addresses are not requested while a backup, snapshot or replication may pause a VM's writes"
)


class ServedStorage(NamedTuple):
    """A storage whose server is a guest."""

    guest: Machine
    storage: StorageConfig


def fetch_storages_with_server(reader: ClusterReader) -> list[StorageConfig]:
    """Return the enabled storages that have a server, sorted by name."""
    storages = sorted(reader.fetch_list(STORAGE_CONFIGS), key=lambda row: row["storage"])
    return [row for row in storages if parse_server(row) and not parse_bool(row.get("disable"))]


def fetch_served_storages(
    reader: ClusterReader,
    machines: list[Machine],
    may_ask_guests: bool = True,
    reports_missing_agents: bool = True,
) -> list[ServedStorage]:
    """Return the enabled storages that the running machines among `machines` serve.

    A silent guest agent occupies a pvedaemon worker and the node's request queue for 3 s. Call this
    after the call's other requests, and without `may_ask_guests` if the node may lack workers.

    If a storage has no match, the guests with an unknown address are a gap. Without
    `reports_missing_agents`, only those count that responded late or could not be asked.
    """
    guests = [machine for machine in machines if machine.runs]
    if not guests:
        return []
    served = []
    unmatched = []
    responses: AddressResponses = {}
    for storage in fetch_storages_with_server(reader):
        address = parse_ip(parse_server(storage))
        if not address:
            served += match_by_name(storage, guests)
        elif fetch_exporting_node(reader, storage):
            continue
        elif not may_ask_guests:
            reason = "guests are not asked for their addresses while a storage may be hanging"
            reader.gaps.add("whether a storage is served by a guest", reason)
        else:
            owners, responses = fetch_machines_with_address(reader, guests, address)
            served += [ServedStorage(guest, storage) for guest in owners]
            if not owners:
                unmatched.append(storage)
    if unmatched:
        _record_unknown_addresses(reader, unmatched, guests, responses, reports_missing_agents)
    return served


def fetch_exported_storages(reader: ClusterReader, node: str) -> list[StorageConfig]:
    """Return the storages that a node itself serves to other nodes."""
    return [
        storage
        for storage in fetch_storages_with_server(reader)
        if any(is_configured_for(storage, other) for other in reader.nodes.keys() - {node})
        if fetch_exporting_node(reader, storage) == node
    ]


def fetch_exporting_node(reader: ClusterReader, storage: StorageConfig) -> str:
    """Return the node that is a storage's server, as it often is for a Backup Server, or ""."""
    return fetch_node_by_host(reader, parse_server(storage))


def fetch_node_by_host(reader: ClusterReader, host: str) -> str:
    """Return the node that has this address or host name, or ""."""
    if address := parse_ip(host):
        rows = reader.peek(CLUSTER_STATUS) or []
        return next((row["name"] for row in rows if parse_ip(row.get("ip")) == address), "")
    return next((node for node in reader.nodes if is_same_name(node, host)), "")


def parse_server(storage: StorageConfig) -> str:
    """Return the address or host name of a storage's server, or "" if it depends on none."""
    if storage.get("server2"):  # Proxmox falls back to this server of a GlusterFS storage
        return ""
    # As for iSCSI, the first portal stands for all paths to the server.
    portals = parse_list(storage.get("portals") or "")
    server = str(storage.get("server") or storage.get("portal") or next(iter(portals), ""))
    match = HOST_AND_PORT.fullmatch(server)
    return (match[1] if match else server).strip("[]")


def parse_host_name(storage: StorageConfig) -> str:
    """Return the host name of a storage's server, or "" if the storage has its address."""
    host = parse_server(storage)
    return "" if parse_ip(host) else host


def match_by_name(storage: StorageConfig, guests: list[Machine]) -> list[ServedStorage]:
    host = parse_server(storage)
    return [ServedStorage(g, storage) for g in guests if is_same_name(g.name or "", host)]


def is_same_name(name: str, host: str) -> bool:
    """Compare a name with a host name. Either may have a domain that the other lacks."""
    name = name.lower()
    host = host.lower()
    return name in (host, host.partition(".")[0]) or name.partition(".")[0] == host


def _record_unknown_addresses(
    reader: ClusterReader,
    unmatched: list[StorageConfig],
    guests: list[Machine],
    responses: AddressResponses,
    reports_missing_agents: bool,
) -> None:
    """Record one gap with the storages and the guests that could be serving them."""
    reasons = {}
    for guest in guests:
        response = responses.get(guest.vm_id)
        if _is_late(response):
            reasons[guest.vm_id] = NO_RESPONSE
        elif isinstance(response, MayBeQuiescedError):
            reasons[guest.vm_id] = MAY_BE_QUIESCED
        elif isinstance(response, LockUnknownError):
            reasons[guest.vm_id] = response.cause
        elif reports_missing_agents and not probe_addresses_known(reader, guest, response):
            reasons[guest.vm_id] = NO_ADDRESS
    unknown = [guest for guest in guests if guest.vm_id in reasons]
    storages = [s for s in unmatched if any(_probe_may_serve(reader, g, s) for g in unknown)]
    unknown = [g for g in unknown if any(_probe_may_serve(reader, g, s) for s in storages)]
    if unknown:
        causes = {reasons[guest.vm_id] for guest in unknown}
        reason, *other_reasons = causes
        subject = format_storage_names(storage["storage"] for storage in storages)
        verb = inflect(storages, "is", "are")
        reader.gaps.add(
            f"whether {subject} {verb} served by {format_names_or_ids(unknown)}",
            NO_ADDRESS if other_reasons else reason,
            advice=TIMEOUT_ADVICE if NO_RESPONSE in causes else "",
        )


def _probe_may_serve(reader: ClusterReader, guest: Machine, storage: StorageConfig) -> bool:
    """False if the storage's server holds all of the guest's disks."""
    config = fetch_config(reader, guest) if guest.live else None
    if not (config and config.storages):
        return True
    on_server = {
        *fetch_dependent_storages(reader, other)
        for other in fetch_storages_with_server(reader)
        if parse_server(other) == parse_server(storage)
    }
    has_node_disk = any(device.kind is DeviceKind.DISK for device in config.devices)
    return has_node_disk or not on_server.issuperset(config.storages)


def probe_addresses_known(reader: ClusterReader, guest: Machine, response: object) -> bool:
    if isinstance(response, tuple):  # a node reads its containers' addresses itself
        return bool(response) or guest.type == "lxc"
    config = fetch_config(reader, guest) if guest.live else None
    return bool(config and config.has_only_static_addresses)


def _is_late(response: object) -> bool:
    """Whether the request timed out, or Proxmox's own wait for the guest agent did."""
    if isinstance(response, ProxmoxError) and "timeout" in response.detail:
        return True
    return is_timeout(response)


def fetch_running_users(
    reader: ClusterReader, storage: StorageConfig, machines: list[Machine]
) -> list[Machine]:
    """Return the running machines that have a disk, an ISO or a bind mount on a storage.

    A machine need not be `live`: the list for one node has the others from /cluster/resources.
    """
    candidates = [
        machine
        for machine in machines
        if machine.status != "stopped"
        if machine.node in reader.online and is_configured_for(storage, machine.node)
    ]
    configs = fetch_configs(reader, [m for m in candidates if m.runs or m.live])
    names = fetch_dependent_storages(reader, storage)
    users = []
    for machine in candidates:
        config = configs.get(machine.vm_id)
        if not config:
            subject = f"other users of storage {quote(storage['storage'])}"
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
