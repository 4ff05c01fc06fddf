"""Software-defined networks: zones and fabrics that do not work on some nodes."""

from collections.abc import Iterator

from ..text.formatting import some_of
from ..text.sanitize import clean
from ..transport.endpoints import RESOURCES
from .base import Finding, Rank, Rule
from .context import Facts

TYPES = ("sdn", "network")  # sdn before Proxmox VE 9
WELL = ("ok", "available")


def _find(facts: Facts) -> Iterator[Finding]:
    networks = [row for row in facts.view.rows(RESOURCES) if row["type"] in TYPES]
    bad: dict[tuple[str, str], list[str]] = {}
    for row in networks:
        node, status = str(row.get("node")), clean(row.get("status"), 40)
        if node in facts.view.reporting and status not in WELL:
            bad.setdefault((clean(row.get("network") or row.get("sdn")), status), []).append(node)
    for (network, status), nodes in bad.items():
        text = f"SDN {network} is in state {status} on {some_of(sorted(nodes))}"
        # Pending is what nobody has applied there yet.
        rank = Rank.NOTICE if status == "pending" else Rank.WARNING
        yield Finding(rank, f"{text}. Look in Datacenter > SDN.")


RULES = (Rule("networks", _find, (RESOURCES,)),)
