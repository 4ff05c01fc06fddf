"""What is wrong with the storages that machines use."""

from collections.abc import Collection

from ..inventory.guest_config import GuestConfig
from ..inventory.storages import NODE_STORAGE, fetch_node_storages
from ..models import Machine
from ..text.formatting import format_percent, pluralize
from ..transport.reader import ClusterReader
from ..transport.values import parse_bool


def format_days_left(days: int) -> str:
    """Write full in about 3 days at its recent rate."""
    when = f"in about {pluralize(days, 'day')}" if days else "within a day"
    return f"full {when} at its recent rate"


def fetch_storage_problems(
    reader: ClusterReader, nodes: Collection[str]
) -> dict[tuple[str, str], str]:
    """Say what is wrong with each storage, by its id and node: not active, 97 % full.

    A storage without trouble, or of which nothing is known, is missing.
    """
    troubles = {
        (str(row["storage"]), node): "not enabled for its node"
        for node, row in reader.fetch_node_rows(NODE_STORAGE, nodes)
        if not parse_bool(row.get("enabled", 1))
    }
    for storage in fetch_node_storages(reader, nodes):
        if storage.active is False:
            troubles[storage.storage, storage.nodes[0]] = "not active"
        elif storage.is_full:
            troubles[storage.storage, storage.nodes[0]] = f"{format_percent(storage.fullness)} full"
    return troubles


def explain_disk_storages(
    reader: ClusterReader,
    machines: Collection[Machine],
    configurations: dict[int, GuestConfig],
) -> dict[int, str]:
    """Say on which storages the disks of machines are, and what is wrong there, by vm_id.

    nas (not active) and local. GETs nodes/{node}/storage, since the cluster calls a storage
    available for five minutes after it was lost. Machines without a configuration are missing.
    """
    if not machines:
        return {}
    troubles = fetch_storage_problems(reader, {machine.node for machine in machines})
    described = {}
    for machine in machines:
        if found := configurations.get(machine.vm_id):
            each = {storage: troubles.get((storage, machine.node)) for storage in found.storages}
            parts = [f"{name} ({trouble})" if trouble else name for name, trouble in each.items()]
            described[machine.vm_id] = " and ".join(parts) or "no storage"
    return described
