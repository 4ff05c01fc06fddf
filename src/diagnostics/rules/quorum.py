"""Report a cluster that has lost quorum or its QDevice."""

from collections.abc import Iterator

from ...text.formatting import join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.endpoints import CLUSTER_STATUS
from ...transport.quorum import (
    QDEVICE,
    QDEVICE_CONNECTED,
    fetch_nodes_with_active_watchdog,
    fetch_quorum,
)
from ..explanations.machines import build_isolated_node_error
from .base import Finding, Rule, RuleContext, Severity, Topic


def check_quorum(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    cluster_name, quorate = fetch_quorum(reader)
    if quorate is not False:
        return
    if cluster_name:
        text = "The cluster has NO QUORUM, so no machine can start. Run pvecm status on a node."
    else:
        text = str(build_isolated_node_error(reader.nodes))
    if nodes := sorted(fetch_nodes_with_active_watchdog(reader)):
        text += (
            f" HA is about to reset {join_truncated(nodes)} and all machines there: an active "
            "watchdog does so after about a minute without quorum."
        )
    yield Finding(Severity.CRITICAL, text)


def check_qdevice(context: RuleContext) -> Iterator[Finding]:
    qdevice = context.reader.fetch_dict(QDEVICE)
    state = sanitize(qdevice.get("State", QDEVICE_CONNECTED), 60)
    if state != QDEVICE_CONNECTED:
        host = sanitize(qdevice.get("QNetd host"), 80)
        text = (
            f"The cluster cannot reach its QDevice at {host}: {quote(state)}. It may lose quorum "
            "if a node fails. Run systemctl status corosync-qnetd on the QDevice host."
        )
        yield Finding(Severity.WARNING, text)


RULES = (
    Rule("quorum", Topic.STATUS, check_quorum, (CLUSTER_STATUS,)),
    Rule("QDevice", Topic.CLUSTER, check_qdevice, (QDEVICE,)),
)
