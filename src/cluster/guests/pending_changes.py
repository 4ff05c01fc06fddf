"""The changes to a guest's configuration that wait for its next start."""

import re

from ...models import Machine
from ...text.sanitize import quote, sanitize
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.values import Row, parse_rows
from ..tasks.log_details import PRIVATE_OPTIONS
from .config import GuestConfig, parse_config
from .properties import MAX_VALUE_CHARS
from .volumes import Device, Volume

# A pending mount point such as local:8 does not exist yet. If Proxmox cannot create it, the change
# stays pending, and the container starts without it.
EXISTING_VOLUME = re.compile(r"[A-Za-z][\w.-]*:(?![\d.]+$).+")


def build_pending_changes_endpoint(machine: Machine) -> Endpoint[list[Row]]:
    """Each row of the response has an option's `key` and current `value`.

    An option that will change also has either a `pending` value or a `delete` flag.
    """
    return Endpoint(f"{machine.path}/pending", "pending changes", DETAIL_TIMEOUT, parse=parse_rows)


def parse_config_of_next_start(pending_rows: list[Row]) -> GuestConfig:
    """Return the configuration that a start uses, once it has applied the pending changes."""
    kept = (row for row in pending_rows if not row.get("delete"))
    return parse_config({row["key"]: row.get("pending", row.get("value")) for row in kept})


def list_pending_disks(pending_rows: list[Row]) -> list[Volume]:
    """Return the disks that the next start will attach or change. Some may not exist yet."""
    return parse_config_of_next_start([row for row in pending_rows if "pending" in row]).disks


def list_disks_of_next_start(config: GuestConfig, pending_rows: list[Row]) -> list[Device]:
    """Return the disks that are passed through once a start has applied the pending changes."""
    removed = {row["key"] for row in pending_rows if row.get("delete")}
    changes = {row["key"]: row["pending"] for row in pending_rows if "pending" in row}
    unchanged = [disk for disk in config.passed_through_disks if disk.option not in changes]
    disks = unchanged + parse_config(changes).passed_through_disks
    return [disk for disk in disks if disk.option not in removed]


def parse_pending_changes(rows: list[Row]) -> list[str]:
    """Describe each pending configuration change. Example: memory from "128" to "256"."""
    changes = []
    for row in rows:
        option = sanitize(row.get("key"), 40)
        if row.get("delete"):
            changes.append(f"{option} removed")
        elif "pending" in row and option in PRIVATE_OPTIONS:
            changes.append(f"{option} changed")
        elif "pending" in row:
            current = f" from {_quote_value(row['value'])}" if "value" in row else ""
            changes.append(f"{option}{current} to {_quote_value(row['pending'])}")
    return sorted(changes)


def _quote_value(value: object) -> str:
    return quote(sanitize(value, MAX_VALUE_CHARS))
