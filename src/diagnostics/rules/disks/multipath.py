"""Report the SAN LUNs that have lost some or all of their paths."""

from collections.abc import Iterator
from typing import TypedDict

from ....text.formatting import (
    format_command_advice,
    join_truncated,
)
from ....text.sanitize import quote, sanitize
from ....transport.cache import Ttl
from ....transport.endpoint import NO_GAP, Endpoint
from ....transport.errors import is_unsupported
from ....transport.values import Flag, parse_bool, parse_rows
from ..base import Finding, Rule, RuleContext, Severity, Topic

ALL_PATHS_LOST_STATES = ("failed", "missing")


LunRow = TypedDict(
    "LunRow",
    {
        "name": str,
        "wwid": str,
        "native": Flag,  # an NVMe namespace, whose paths the kernel manages without multipathd
        "used-by-storage": str,
        "nodes": dict[str, dict[str, str]],
    },
    total=False,
)

# Available since Proxmox VE 9.3.
SAN_STATUS: Endpoint[dict[str, list[LunRow]]] = Endpoint(
    "cluster/san/status", NO_GAP, timeout=5.0, cache_ttl=Ttl.MULTIPATH_STATUS
)


def check_multipath(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    error = reader.fetch_error(SAN_STATUS)
    if error and not is_unsupported(error):  # older versions lack this endpoint
        reader.gaps.add("multipath LUNs", error)
    for lun in parse_rows(reader.fetch_dict(SAN_STATUS).get("luns")):
        states = {node: row.get("state") for node, row in (lun.get("nodes") or {}).items()}
        reporter = "the node" if parse_bool(lun.get("native")) else "multipathd"
        for node in context.online:
            if states.get(node) == "unknown":
                reader.gaps.add("multipath LUNs", f"{reporter} does not report their state", node)
        bad_states = {
            node: states[node]
            for node in sorted(context.node_names)
            if states.get(node) in ("degraded", *ALL_PATHS_LOST_STATES)
        }
        if bad_states:
            yield _build_lost_paths_finding(lun, bad_states)


def _build_lost_paths_finding(lun: LunRow, states_by_node: dict[str, str]) -> Finding:
    name = sanitize(lun.get("name") or lun.get("wwid"), 80)
    storage = sanitize(lun.get("used-by-storage") or "", 80)
    if storage:
        name += f" of storage {quote(storage)}"
    states = join_truncated(f"{node} ({state})" for node, state in states_by_node.items())
    command = "nvme list-subsys" if parse_bool(lun.get("native")) else "multipath -ll"
    advice = format_command_advice(list(states_by_node), command)
    text = f"Multipath LUN {name} has lost paths on {states}. {advice}"
    is_down = storage and any(state in ALL_PATHS_LOST_STATES for state in states_by_node.values())
    severity = Severity.CRITICAL if is_down else Severity.WARNING
    return Finding(severity, text, storages=[(node, storage) for node in states_by_node])


RULES = (Rule("multipath LUNs", Topic.STORAGE, check_multipath, (SAN_STATUS,)),)
