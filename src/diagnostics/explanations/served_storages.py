"""Say which storages a guest or a node serves, and what else stops working while it is down."""

from ...cluster.storage.served_storages import (
    ServedStorage,
    fetch_exported_storages,
    fetch_running_users,
    parse_host_name,
)
from ...models import Machine
from ...text.formatting import group_by, inflect, join_truncated
from ...text.names import format_names_or_ids, format_storage_names, join_machine_labels
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.storage_config import StorageConfig


def explain_served_storages(
    reader: ClusterReader, served: list[ServedStorage], all_machines: list[Machine]
) -> list[str]:
    """Return one line for each guest, with its storages and their running users."""
    lines = []
    for group in group_by(served, lambda match: match.guest.vm_id).values():
        guest = group[0].guest
        storages = [match.storage for match in group]
        others = [machine for machine in all_machines if machine.vm_id != guest.vm_id]
        subject = guest.label
        condition = f"While {guest.short} is down"
        if not guest.runs:  # a replacement's address may be known only to its guest agent
            subject += " is stopped. Unless another machine has replaced it, it"
            condition = "While the server is down"
        lines.append(
            f"{subject} serves {_describe_storages(storages)}. "
            f"{condition}, {_explain_outage(reader, storages, others)}."
        )
    return lines


def explain_exported_storages(
    reader: ClusterReader, node: str, machines: list[Machine]
) -> list[str]:
    """Name the storages that a node serves to other nodes, and their users among `machines`."""
    storages = fetch_exported_storages(reader, node)
    if not storages:
        return []
    outage = _explain_outage(reader, storages, machines)
    return [f"Node {node} serves {_describe_storages(storages)}. While {node} is down, {outage}."]


def describe_stopped_servers(matches: list[ServedStorage], qualifier: str = "") -> str:
    """Name the stopped guests that match one inactive storage, or return "" if none does."""
    if not matches:
        return ""
    guests = join_machine_labels([match.guest for match in matches])
    evidence = "name" if parse_host_name(matches[0].storage) else "address"
    step = inflect(matches, "Start it", "Start only the current server, and")
    return (
        f"{guests} {inflect(matches, 'is', 'are')} stopped{qualifier}, and "
        f"{inflect(matches, 'has', 'have')} the "
        f"{evidence} of the storage's server. {step} only if no other machine has taken over "
        f"that {evidence}."
    )


def _describe_storages(storages: list[StorageConfig]) -> str:
    text = format_storage_names(storage["storage"] for storage in storages)
    by_name = [storage for storage in storages if parse_host_name(storage)]
    if by_name:
        hosts = join_truncated(sorted({quote(sanitize(parse_host_name(s))) for s in by_name}))
        names = join_truncated(quote(storage["storage"]) for storage in by_name)
        subject = "" if by_name == storages else f"{names} "
        owner = inflect(by_name, "storage's", "storages'")
        text += f" ({subject}matched by name with the {owner} server {hosts})"
    return text


def _explain_outage(
    reader: ClusterReader, storages: list[StorageConfig], machines: list[Machine]
) -> str:
    def refer_to(part: list[StorageConfig]) -> str:
        if part == storages:
            return inflect(part, "this storage", "these storages")
        return format_storage_names(storage["storage"] for storage in part)

    datastores = [storage for storage in storages if storage.get("type") == "pbs"]
    shares = [storage for storage in storages if storage not in datastores]
    effects = [f"backups to {refer_to(datastores)} fail"] if datastores else []
    users = {m.vm_id for share in shares for m in fetch_running_users(reader, share, machines)}
    if names := _format_by_node([machine for machine in machines if machine.vm_id in users]):
        effects.append(f"the running machines that use {refer_to(shares)} can hang: {names}")
    elif shares:
        effects.append(f"{refer_to(shares)} {inflect(shares, 'is', 'are')} unavailable")
    return ", and ".join(effects)


def _format_by_node(machines: list[Machine]) -> str:
    groups = sorted(group_by(machines, lambda machine: machine.node).items())
    return "; ".join(f"{format_names_or_ids(group)} on {node}" for node, group in groups)
