"""Say which storages a guest serves, and what else stops working while the guest is down."""

from ...cluster.inventory.served_storages import ServedStorage, fetch_running_users
from ...models import Machine
from ...text.formatting import group_by
from ...text.names import format_names_or_ids
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader


def explain_served_storages(
    reader: ClusterReader, storages: list[ServedStorage], all_machines: list[Machine]
) -> list[str]:
    """Return one line for each storage, with its guest and its running users."""
    return [
        f"{_describe_match(served)} {_explain_outage(reader, served, all_machines)}"
        for served in storages
    ]


def _describe_match(served: ServedStorage) -> str:
    text = f"{served.guest.label} serves storage {quote(served.storage['storage'])}"
    if served.host_name:
        text += f" (matched by name with the storage's server {quote(sanitize(served.host_name))})"
    return f"{text}."


def _explain_outage(reader: ClusterReader, served: ServedStorage, machines: list[Machine]) -> str:
    condition = f"While {served.guest.short} is down"
    if served.storage.get("type") == "pbs":
        return f"{condition}, backups to this storage fail."
    users = fetch_running_users(reader, served, machines)
    if not users:
        return f"{condition}, this storage is unavailable."
    users_by_node = group_by(users, lambda machine: machine.node)
    names = "; ".join(
        f"{format_names_or_ids(group)} on {node}" for node, group in sorted(users_by_node.items())
    )
    return f"{condition}, the running machines that use this storage can hang: {names}."
