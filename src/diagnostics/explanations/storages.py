"""Descriptions of problems with the storages that machines use.

Detecting that a disk's storage was removed requires Datastore.Audit on /storage.
"""

import math
from collections.abc import Collection, Sequence

from ...cluster.guests.bind_mounts import fetch_needed_storages
from ...cluster.guests.config import GuestConfig, fetch_config
from ...cluster.storage.shared_space import get_free_space
from ...cluster.storage.storages import (
    NODE_STORAGE,
    StorageEndpoint,
    fetch_node_storages,
    list_node_storages,
)
from ...models import Machine, PastUsage, Storage, UsageGrowth, share
from ...text.formatting import (
    format_bytes,
    format_command_advice,
    format_file_size,
    format_percent,
    pluralize,
)
from ...text.names import format_storage_names
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from ...transport.values import parse_bool

NOTABLE_DIFFERENCE_RATIO = 0.01  # of a storage's size
SAME_USAGE_RATIO = 0.001  # of its size; a change must be below both of these
SAME_USAGE_BYTES = 1 << 30
SAME_RATE_RATIO = 0.15  # a forecast states its rate if that is further from the measured one
USAGE_TREND_TEXTS = {
    "steady": "usage was steady in the last week",
    "falling": "usage is falling",
    "unknown": "usage trend is unknown",
}


def advise_on_dead_mount(nodes: Sequence[str]) -> str:
    """Return a next step that touches no mount. pvesm status and df would hang too."""
    return f"Check the storage's server or disk. {format_command_advice(nodes, 'journalctl -k')}"


def format_usage_trend(storage: Storage) -> str:
    """Format a storage's usage trend. Example: usage is falling.

    Returns "" if the trend is not set, or is "growing", which comes with a forecast.
    """
    if storage.past_usage:
        return _format_past_usage(storage.past_usage, storage)
    return USAGE_TREND_TEXTS.get(storage.usage_trend or "", "")


def _format_past_usage(past: PastUsage, storage: Storage) -> str:
    """Example: usage is 42.0 GiB higher than a week ago."""
    then = "a week ago" if past.days_ago == 7 else f"{pluralize(past.days_ago, 'day')} ago"
    change = _format_change(past, storage)
    usage_range = _format_range(past, storage)
    if math.isclose(past.total, storage.total or 0, rel_tol=NOTABLE_DIFFERENCE_RATIO):
        comparison = f"{change} than" if change else "about the same as"
        return f"usage is {comparison} {then}{usage_range}"
    percent = format_percent(share(past.used, past.total))
    free = format_bytes(past.total - past.used)
    return (
        f"usage was {percent} ({free} free) {then}{usage_range}, and the used space is now "
        f"{change or 'about the same'}"
    )


def _format_change(past: PastUsage, storage: Storage) -> str:
    """Example: 42.0 GiB higher. Returns "" if the usage is about the same."""
    change = (storage.used or 0) - past.used
    if abs(change) < min(SAME_USAGE_RATIO * (storage.total or 0), SAME_USAGE_BYTES):
        return ""
    return f"{format_file_size(abs(change))} {'higher' if change > 0 else 'lower'}"


def _format_range(past: PastUsage, storage: Storage) -> str:
    """Give the range since then, with a leading space, if it goes beyond both ends.

    The RRD rows are averages, so the usage may have been lower and higher still.
    """
    lower, higher = sorted([share(past.used, past.total), storage.fullness])
    if max(lower - past.lowest, past.highest - higher) <= NOTABLE_DIFFERENCE_RATIO:
        return ""
    lowest, highest = format_percent(past.lowest), format_percent(past.highest)
    return f" and has been as low as {lowest} and as high as {highest} since"


def format_forecast(storage: Storage) -> str:
    """Format the forecast for a storage's row, or return "" if it has none.

    Example: usage grew 87.0 GiB in the last 3 days; full in about 4 days if that continues.
    """
    growth = storage.growth
    if not growth:
        return ""
    text = _format_growth(growth, is_named=growth.storage != storage.storage)
    if growth.peak:
        text += f", and a recurring peak needs about {format_bytes(growth.peak)} extra"
    return f"{text}; {_format_date(storage, growth)}"


def describe_forecast(storage: Storage, is_subject: bool) -> str:
    """Like `format_forecast`, but as sentences. `is_subject` lets them call the storage "it"."""
    growth = storage.growth
    if not growth:
        return ""
    outlook = f"will be {_format_date(storage, growth)}"
    if storage.full_in_days == 0 and not growth.peak:  # a percentage hides ext4's reserve
        outlook = f"has only {format_free_space(storage)} free, and {outlook}"
    if is_subject and growth.storage == storage.storage:
        return f"Its {_format_growth(growth, is_named=False)}. It {outlook}."
    name = quote(storage.storage)
    return f"The {_format_growth(growth, is_named=True)}. Storage {name} {outlook}."


def format_free_space(storage: Storage) -> str:
    """Format the free space as the storage's row does, without ext4's reserve if that is known."""
    return format_bytes(get_free_space(storage) if storage.available is None else storage.available)


def _format_growth(growth: UsageGrowth, is_named: bool) -> str:
    noun, verb = ("free space", "fell") if growth.is_loss_of_free_space else ("usage", "grew")
    if growth.is_of_peaks:
        noun = f"{'minimum' if growth.is_loss_of_free_space else 'peak'} {noun}"
    owner = f" of storage {quote(growth.storage)}" if is_named else ""
    period = f"{24 * growth.days:.0f} hours" if growth.days < 2 else f"{growth.days:.0f} days"
    text = f"{noun}{owner} {verb} {format_bytes(growth.amount)} in the last {period}"
    if growth.level_days:
        return f"{text}, but has been level for {pluralize(growth.level_days, 'day')}"
    return f"{text}, in steps" if growth.is_in_steps else text


def _format_date(storage: Storage, growth: UsageGrowth) -> str:
    """A job that has just reached its retention looks like a runaway, so a date is conditional."""
    days = storage.full_in_days
    when = f"in about {pluralize(days, 'day')}" if days else "within a day"
    text = f"full {when} if that {'resumes' if growth.level_days else 'continues'}"
    rate = growth.assumed_per_day
    is_as_measured = math.isclose(rate, growth.amount / growth.days, rel_tol=SAME_RATE_RATIO)
    if days and (growth.level_days or not is_as_measured):
        rate, period = (7 * rate, "week") if growth.is_in_steps else (rate, "day")
        text += f" at {format_bytes(rate)} a {period}"
    return f"{text}, or sooner during a backup" if days and growth.can_fill_during_backup else text


def fetch_storage_problems(
    reader: ClusterReader, used: set[tuple[str, str]], endpoint: StorageEndpoint
) -> dict[tuple[str, str], str]:
    """Return each storage's problem, such as "not active", by node and storage ID.

    Storages that are healthy or whose state is unknown are omitted.
    """
    # Query the nodes directly: /cluster/resources shows a lost storage as available for five more
    # minutes.
    storages = fetch_node_storages(reader, {node for node, _ in used}, endpoint)
    problems = {}
    for storage in storages:
        key = (storage.nodes[0], storage.storage)
        if storage.active is False:
            problems[key] = "not active"
        elif storage.is_full:
            problems[key] = f"{format_percent(storage.fullness)} full"
    # Only a node's complete list has the storages that are not enabled there.
    unlisted = used.difference(list_node_storages(storages))
    if unlisted and not reader.probe_lacks_privilege("/storage", "Datastore.Audit"):
        for node, row in reader.fetch_node_rows(NODE_STORAGE, {node for node, _ in unlisted}):
            if not parse_bool(row.get("enabled", 1)):
                problems[node, row["storage"]] = "not enabled on this node"
        for node, name in unlisted:
            rows = reader.fetch(NODE_STORAGE, node)
            if isinstance(rows, list) and all(row["storage"] != name for row in rows):
                # NoAccess on one storage also removes it from the list.
                problems[node, name] = "removed, or hidden from the token"
    return problems


def explain_disk_storages(
    reader: ClusterReader,
    machines: Collection[Machine],
    configs: dict[int, GuestConfig],
    endpoint: StorageEndpoint,
) -> dict[int, str]:
    """Name the storages that hold each machine's disks, by vm_id.

    A storage's problem follows its name in parentheses. Example: nas (not active) and local.

    Machines without an entry in `configs` are omitted.
    """
    if not machines:
        return {}
    used = {
        (machine.node, storage)
        for machine in machines
        if machine.vm_id in configs
        for storage in configs[machine.vm_id].storages
    }
    problems = fetch_storage_problems(reader, used, endpoint)
    descriptions = {}
    for machine in machines:
        if config := configs.get(machine.vm_id):
            names = []
            for storage in config.storages:
                problem = problems.get((machine.node, storage))
                names.append(f"{storage} ({problem})" if problem else storage)
            descriptions[machine.vm_id] = " and ".join(names) or "no storage"
    return descriptions


def explain_lost_storages(
    reader: ClusterReader, machine: Machine, has_started: bool = False
) -> str:
    """Name the storages that a machine needs and /cluster/resources shows as unavailable.

    This sends no storage list. A start has activated all storages except those of bind mounts.
    """
    node = machine.node
    config = fetch_config(reader, machine)
    if not config:
        return ""
    needed = fetch_needed_storages(reader, node, config)
    if has_started:
        needed -= config.required_storages
    storages = fetch_node_storages(reader, []) if needed else []
    inactive = {s.storage for s in storages if s.nodes == [node] and s.active is False}
    names = format_storage_names(needed & inactive)
    return names and f"The machine uses {names}, which {node} reports as unavailable."
