"""Report a cluster that has lost quorum or its QDevice."""

from collections.abc import Iterator

from ..explanations.machines import describe_isolated_node
from ..text.sanitize import quote, sanitize
from ..transport.endpoints import CLUSTER_STATUS, HA_STATUS, QDEVICE
from ..transport.failover import fetch_quorum
from .base import Finding, Rule, RuleCategory, RuleContext, Severity


def check_quorum(context: RuleContext) -> Iterator[Finding]:
    cluster_name, quorate = fetch_quorum(context.reader)
    if quorate is False and cluster_name:
        text = "The cluster has NO QUORUM, so no machine can start. Run pvecm status on a node."
        yield Finding(Severity.CRITICAL, text)
    elif quorate is False:
        text = str(describe_isolated_node(context.reader.nodes))
        yield Finding(Severity.CRITICAL, text, nodes=sorted(context.reader.nodes))
    # Proxmox returns {} if there is no QDevice, and also if the queried node does not run it.
    qdevice = context.reader.fetch_dict(QDEVICE)
    state = sanitize(qdevice.get("State", "Connected"), 60)
    if state != "Connected":
        host = sanitize(qdevice.get("QNetd host"), 80)
        text = (
            f"The cluster cannot reach its QDevice at {host}: {quote(state)}. It may lose quorum "
            "if a node fails. Run systemctl status corosync-qnetd on the QDevice host."
        )
        yield Finding(Severity.WARNING, text)


RULES = (Rule(RuleCategory.QUORUM, "quorum", check_quorum, (CLUSTER_STATUS, HA_STATUS, QDEVICE)),)
