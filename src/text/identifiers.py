"""The valid forms of IDs, node names, actions and text, for the tools and for ProxmoxClient."""

import re
from typing import get_args

from ..models import Action, ProxmoxError
from .sanitize import quote, sanitize

MAX_TEXT_CHARS = 1_000
# The pattern of a valid value and its description, by parameter name.
IDENTIFIER_FORMATS = {
    "vm_id": (r"[1-9][0-9]{2,8}(\.0)?", "an integer from 100 to 999999999"),
    # list_machines also accepts a fully qualified name, such as pve1.example.com.
    "node": (
        r"[A-Za-z0-9-]{1,63}(\.[A-Za-z][A-Za-z0-9.-]{0,99})?",
        "a node name (letters, digits and hyphens)",
    ),
}


def parse_vm_id(value: object) -> int:
    """Accept 100 or "100". Raises ProxmoxError if the value is not an ID."""
    return int(_parse("vm_id", value).removesuffix(".0"))


def parse_node_name(value: object) -> str:
    """Raises ProxmoxError if the value cannot be a node's name."""
    return _parse("node", value)


def parse_action(action: Action) -> Action:
    """Raises ProxmoxError if the value is not one of the four actions."""
    if action not in get_args(Action):
        raise ProxmoxError(f"{quote(sanitize(action))} is not one of {', '.join(get_args(Action))}")
    return action


def parse_text_argument(parameter: str, value: object) -> str | None:
    """Accept a string or None. Take an integer as text.

    Raises ProxmoxError for other types: as text, timedelta(hours=3) would be the time 3:00:00.
    """
    if isinstance(value, str) and len(value) > MAX_TEXT_CHARS:
        raise ProxmoxError(
            f"Nothing was sent to Proxmox: {parameter} must have at most {MAX_TEXT_CHARS:,} "
            "characters"
        )
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    raise ProxmoxError(
        f"Nothing was sent to Proxmox: {parameter} must be a string, not {type(value).__name__}",
        'Examples: "3h", "2026-12-24 02:00".' if parameter in ("since", "until") else "",
    )


def _parse(parameter: str, value: object) -> str:
    pattern, expected = IDENTIFIER_FORMATS[parameter]
    text = str(value).strip()
    if not re.fullmatch(pattern, text):
        raise ProxmoxError(f"Nothing was sent to Proxmox: {parameter} must be {expected}")
    return text
