"""Whether a QDevice runs on a node or in one of its guests, so that it goes down with the node.

No guest is asked for this. Its address comes from its configuration, or from the response that the
call has requested for the machine's details or for the storages that it may serve.
"""

from typing import NamedTuple

from ...models import Machine
from ...text.sanitize import sanitize
from ...transport.reader import ClusterReader
from ..guests.agent import build_addresses_endpoint
from ..guests.config import fetch_config
from ..guests.networks import parse_ip
from ..storage.served_storages import fetch_node_by_host, is_same_name, probe_addresses_known
from .votes import QDEVICE


class QDeviceHost(NamedTuple):
    """Where the QDevice's server runs, as far as one node is concerned.

    Attributes:
        address: Its IP address or host name.
        is_node: It runs on the node itself.
        guests: The node's guests that have its address or name.
        unknown: The node's guests that may have it. A host name is not resolved, so any guest may.
    """

    address: str
    is_node: bool
    guests: list[Machine]
    unknown: list[Machine]


def fetch_qdevice_host(reader: ClusterReader, node: str, running: list[Machine]) -> QDeviceHost:
    """Compare the QDevice's address with those of a node and of its `running` guests."""
    host_and_port = sanitize(reader.fetch_dict(QDEVICE).get("QNetd host", ""), 80)
    host = host_and_port.rpartition(":")[0].strip("[]")
    if owner := fetch_node_by_host(reader, host):
        return QDeviceHost(host, owner == node, [], [])
    if not (address := parse_ip(host)):
        guests = [guest for guest in running if host and is_same_name(guest.name or "", host)]
        return QDeviceHost(host, False, guests, running if host else [])
    guests = []
    unknown = []
    for guest in running:
        endpoint = build_addresses_endpoint(guest)
        reported = reader.fetch(endpoint) if reader.has_requested(endpoint) else None
        response = tuple(reported) if isinstance(reported, dict) else None
        if address in _fetch_addresses(reader, guest, response):
            guests.append(guest)
        elif not probe_addresses_known(reader, guest, response):
            unknown.append(guest)
    return QDeviceHost(host, False, guests, unknown)


def _fetch_addresses(reader: ClusterReader, guest: Machine, response: object) -> tuple[str, ...]:
    if isinstance(response, tuple) and response:
        return response
    config = fetch_config(reader, guest)
    return config.ip_addresses if config else ()
