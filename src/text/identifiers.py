"""The valid forms of a machine's ID and a node's name, for the tools and for ProxmoxClient."""

import re

from ..models import ProxmoxError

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


def _parse(parameter: str, value: object) -> str:
    pattern, expected = IDENTIFIER_FORMATS[parameter]
    text = str(value).strip()
    if not re.fullmatch(pattern, text):
        raise ProxmoxError(f"Nothing was sent to Proxmox: {parameter} must be {expected}")
    return text
