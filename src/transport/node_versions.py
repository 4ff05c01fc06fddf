"""A node's version of Proxmox VE, which is that of its pve-manager.

The node's status has it in `pveversion`. Example: pve-manager/9.1.2/9d436f37a0ac4172.
"""

import re

from .endpoints import NodeStatus
from .values import parse_version

type NodeVersion = tuple[int, ...]  # such as (9, 1, 2); empty if the version is unknown


def parse_node_version_text(status: NodeStatus) -> str | None:
    """Return the version as Proxmox spells it, such as 9.1.2 or 7.4-3."""
    match = re.search(r"/([^/]+)", str(status.get("pveversion")))
    return match[1] if match else None


def parse_node_version(status: NodeStatus) -> NodeVersion:
    """Return the version's numbers, or () if it is unknown, which sorts before every version."""
    text = parse_node_version_text(status) or ""
    return parse_version(text)[:3] if re.match(r"\d+\.\d", text) else ()


def is_version_7_or_8(version: NodeVersion) -> bool:
    return (7,) <= version < (9,)
