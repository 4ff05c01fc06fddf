"""Report SDN zones and fabrics whose status is unhealthy on any node."""

from collections import defaultdict
from collections.abc import Iterator

from ....text.formatting import join_truncated
from ....text.sanitize import quote, sanitize
from ....transport.endpoints import RESOURCES
from ..base import Finding, Rule, RuleContext, Severity, Topic

SDN_RESOURCE_TYPES = ("sdn", "network")  # "sdn" before Proxmox VE 9
HEALTHY_STATES = ("ok", "available")


def check_sdn(context: RuleContext) -> Iterator[Finding]:
    reporting = context.reader.reporting
    nodes_by_problem: dict[tuple[str, str], list[str]] = defaultdict(list)
    for row in context.reader.fetch_list(RESOURCES):
        if row["type"] in SDN_RESOURCE_TYPES and row.get("node") in reporting:
            network = sanitize(row.get("network") or row.get("sdn"))
            status = sanitize(row.get("status"), 40)
            if status not in HEALTHY_STATES:
                nodes_by_problem[network, status].append(row["node"])
    for (network, status), nodes in nodes_by_problem.items():
        nodes.sort()
        text = f"SDN network {quote(network)} has status {quote(status)} on {join_truncated(nodes)}"
        # "pending" means that a configuration change has not been applied yet.
        severity = Severity.NOTICE if status == "pending" else Severity.WARNING
        yield Finding(severity, f"{text}. See Datacenter > SDN.")


RULES = (Rule("networks", Topic.CLUSTER, check_sdn, (RESOURCES,)),)
