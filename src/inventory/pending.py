"""Configuration changes that take effect only at a machine's next start."""

from ..models import Machine
from ..tasks.log_details import PRIVATE_OPTIONS
from ..text.sanitize import quote, sanitize
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.values import parse_rows

MAX_VALUE_CHARS = 80


def build_pending_changes_endpoint(machine: Machine) -> Endpoint[list[str]]:
    return Endpoint(f"{machine.path}/pending", timeout=DETAIL_TIMEOUT, parse=parse_pending_changes)


def parse_pending_changes(data: object) -> list[str]:
    """Describe each pending configuration change. Example: memory from "128" to "256".

    Each row of the response has an option's `key` and current `value`. An option that will change
    also has either a `pending` value or a `delete` flag.
    """
    changes = []
    for row in parse_rows(data):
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
