"""Software-defined networks: zones and fabrics that do not work on some nodes."""

from collections.abc import Iterator

from ..text.formatting import join_truncated
from ..text.sanitize import sanitize
from ..transport.endpoints import RESOURCES
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

TYPES = ("sdn", "network")  # sdn before Proxmox VE 9
WELL = ("ok", "available")


def _find(context: RuleContext) -> Iterator[Finding]:
    networks = [row for row in context.reader.fetch_list(RESOURCES) if row["type"] in TYPES]
    bad: dict[tuple[str, str], list[str]] = {}
    for row in networks:
        node, status = str(row.get("node")), sanitize(row.get("status"), 40)
        if node in context.reader.reporting and status not in WELL:
            bad.setdefault((sanitize(row.get("network") or row.get("sdn")), status), []).append(
                node
            )
    for (network, status), nodes in bad.items():
        text = f"SDN {network} is in state {status} on {join_truncated(sorted(nodes))}"
        # Pending is what nobody has applied there yet.
        severity = Severity.NOTICE if status == "pending" else Severity.WARNING
        yield Finding(severity, f"{text}. Look in Datacenter > SDN.")


RULES = (Rule(Topic.NETWORKS, "networks", _find, (RESOURCES,)),)
