"""Descriptions of problems with the storages that machines use."""

from collections.abc import Collection, Iterable

from ...cluster.inventory.guest_config import GuestConfig
from ...cluster.inventory.storages import NODE_STORAGE, fetch_node_storages
from ...models import Machine, Storage
from ...text.formatting import format_percent, inflect, join_truncated, pluralize
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from ...transport.values import parse_bool

USAGE_TREND_TEXTS = {
    "steady": "usage is steady",
    "falling": "usage is falling",
    "irregular": "usage grew too irregularly for a forecast",
    "unknown": "usage trend is unknown",
}


def format_storage_names(names: Iterable[str]) -> str:
    """Name storages, or return "" if there are none. Example: storages "fast", "tank"."""
    quoted = sorted(set(map(quote, names)))
    return f"{inflect(quoted, 'storage', 'storages')} {join_truncated(quoted)}" if quoted else ""


def format_usage_trend(storage: Storage) -> str:
    """Format a storage's usage trend. Example: usage is steady.

    Returns "" if the trend is not set, or is "growing", which comes with a forecast.
    """
    return USAGE_TREND_TEXTS.get(storage.usage_trend or "", "")


def format_days_left(days: int) -> str:
    """Format the time until a storage is full. Example: full in about 3 days at its recent rate."""
    when = f"in about {pluralize(days, 'day')}" if days else "within a day"
    return f"full {when} at its recent rate"


def explain_last_sync(reader: ClusterReader, time: int | None) -> str:
    when = time and reader.fetch_time_formatter().format_when(time)
    return f"last synced {when}" if when else "never synced"


def fetch_storage_problems(
    reader: ClusterReader, nodes: Collection[str]
) -> dict[tuple[str, str], str]:
    """Return each storage's problem, such as "not active", by storage ID and node.

    Storages that are healthy or whose state is unknown are omitted.
    """
    problems = {
        (str(row["storage"]), node): "not enabled on this node"
        for node, row in reader.fetch_node_rows(NODE_STORAGE, nodes)
        if not parse_bool(row.get("enabled", 1))
    }
    for storage in fetch_node_storages(reader, nodes):
        key = (storage.storage, storage.nodes[0])
        if storage.active is False:
            problems[key] = "not active"
        elif storage.is_full:
            problems[key] = f"{format_percent(storage.fullness)} full"
    return problems


def explain_disk_storages(
    reader: ClusterReader, machines: Collection[Machine], configs: dict[int, GuestConfig]
) -> dict[int, str]:
    """Name the storages that hold each machine's disks, by vm_id.

    A storage's problem follows its name in parentheses. Example: nas (not active) and local.

    Machines without an entry in `configs` are omitted.
    """
    if not machines:
        return {}
    # Query the nodes directly: /cluster/resources shows a lost storage as available for five more
    # minutes.
    problems = fetch_storage_problems(reader, {machine.node for machine in machines})
    descriptions = {}
    for machine in machines:
        if config := configs.get(machine.vm_id):
            names = []
            for storage in config.storages:
                problem = problems.get((storage, machine.node))
                names.append(f"{storage} ({problem})" if problem else storage)
            descriptions[machine.vm_id] = " and ".join(names) or "no storage"
    return descriptions
