"""Find the stopped guests that serve an inactive storage, by name or configured address.

No guest agent is asked. A stopped guest may be an old copy of the server, so it is no match if the
storage is known to be active on any node, or if a node or a guest that may be running matches too.
A running guest whose address only its agent knows is missed, so a match is never certain.
"""

from ...models import Machine
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from ...transport.storage_config import StorageConfig
from ..guests.config_search import (
    fetch_first_configs,
    fetch_first_configs_in_turn,
    record_unchecked_guests,
)
from ..guests.machines import is_node_silent
from ..guests.networks import parse_ip
from .served_storages import (
    ServedStorage,
    fetch_exporting_node,
    fetch_storages_with_server,
    match_by_name,
    parse_server,
)
from .status import StorageStatus
from .storages import fetch_node_storages

SEARCH_SECONDS = 2.0  # after that, no further configuration of a stopped guest is requested


def fetch_stopped_servers(
    reader: ClusterReader,
    statuses: list[StorageStatus],
    candidates: list[Machine],
    all_machines: list[Machine],
) -> list[ServedStorage]:
    """Return the inactive storages whose server is a stopped machine among `candidates`."""
    stopped = [m for m in candidates if m.status == "stopped" and not m.template]
    inactive = _fetch_inactive_names(reader, statuses) if stopped else set()
    if not inactive:
        return []
    others = [m for m in all_machines if m.status != "stopped" and not is_node_silent(reader, m)]
    until = reader.elapsed + SEARCH_SECONDS
    served = []
    for storage in fetch_storages_with_server(reader):
        if storage["storage"] not in inactive or fetch_exporting_node(reader, storage):
            continue
        matches = _fetch_matches(reader, storage, stopped, until)
        if matches and not _fetch_matches(reader, storage, others, until):
            served += matches
    return served


def _fetch_inactive_names(reader: ClusterReader, statuses: list[StorageStatus]) -> set[str]:
    """Name the storages that are inactive on a node, and not known to be active on another."""
    inactive = {storage.storage for status in statuses for storage in status.inactive}
    active = {s.storage for status in statuses for s in status.storages if s.active}
    # /cluster/resources keeps a lost storage's figures for five minutes. They show that it works on
    # one node only once they have expired for another.
    reported = fetch_node_storages(reader, [])
    expired = {storage.storage for storage in reported if storage.active is False}
    active |= expired.intersection(storage.storage for storage in reported if storage.total)
    return (inactive | expired) - active


def _fetch_matches(
    reader: ClusterReader, storage: StorageConfig, guests: list[Machine], until: float
) -> list[ServedStorage]:
    address = parse_ip(parse_server(storage))
    if not address:
        return match_by_name(storage, guests)
    may_run = any(guest.status != "stopped" for guest in guests)
    if may_run:  # SEARCH_SECONDS does not apply, since a missed match lets an old copy win
        configs = fetch_first_configs(reader, guests)
    else:
        configs = fetch_first_configs_in_turn(reader, guests, until)
    owners = [guest for guest, config in configs if address in config.addresses]
    if not owners:
        status = "running" if may_run else "stopped"
        subject = f"whether storage {quote(storage['storage'])} is served by a {status} guest"
        record_unchecked_guests(reader, subject, guests, configs)
    return [ServedStorage(guest, storage) for guest in owners]
