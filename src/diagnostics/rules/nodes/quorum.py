"""Report a cluster that has lost quorum or its QDevice, or that has too few votes for HA."""

from collections.abc import Iterator

from ....cluster.nodes.votes import (
    COROSYNC_NODES,
    QDEVICE,
    QDEVICE_CONNECTED,
    fetch_votes_without,
)
from ....text.formatting import join_truncated
from ....text.sanitize import quote, sanitize
from ....transport.endpoints import HA_STATUS
from ....transport.quorum import QUORUM_ENDPOINTS, fetch_nodes_with_active_watchdog, probe_isolated
from ...explanations.machines import build_isolated_node_error
from ...explanations.quorum import FORCED_QUORUM_WARNING, explain_two_vote_exceptions
from ..base import Finding, Rule, RuleContext, Severity, Topic

# This speaks of the node, because the other side of a split cluster may have quorum. A
# container's own reboot is a stop and a new start too (lxc-pve-poststop-hook in pve-container).
NO_QUORUM_EFFECTS = (
    "A node without quorum makes no backups, and a machine that is rebooted there through Proxmox "
    "stays off. So does a container that is rebooted from inside."
)


def check_quorum(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    if context.fetch_quorum() is not False:
        return
    if probe_isolated(reader, reader.nodes):
        error = build_isolated_node_error(reader.nodes)
        cause, advice = error.cause, error.advice
    else:
        cause = "The cluster has NO QUORUM, so no machine can start."
        advice = f"Run pvecm status on a node. {FORCED_QUORUM_WARNING}"
    if nodes := sorted(fetch_nodes_with_active_watchdog(reader)):
        cause += (
            f" HA is about to reset {join_truncated(nodes)} and all machines there: an active "
            "watchdog does so after about a minute without quorum."
        )
    yield Finding(Severity.CRITICAL, f"{cause} {NO_QUORUM_EFFECTS} {advice}")


def check_qdevice(context: RuleContext) -> Iterator[Finding]:
    qdevice = context.reader.fetch_dict(QDEVICE)
    state = sanitize(qdevice.get("State", QDEVICE_CONNECTED), 60)
    if state == QDEVICE_CONNECTED:
        return
    host = sanitize(qdevice.get("QNetd host"), 80)
    if context.fetch_quorum() is False:
        consequence = "The QDevice's vote is missing."
    elif context.reader.offline and context.reader.fetch_error(HA_STATUS):
        # Only the HA status shows a loss of quorum that the QDevice has caused.
        consequence = "The cluster may already have lost quorum, which pvecm status shows."
    else:
        consequence = "The cluster may lose quorum if a node fails."
    text = (
        f"At least one node cannot reach the QDevice at {host}: {quote(state)}. {consequence} Run "
        "pvecm status on each node to see which, and systemctl status corosync-qnetd on the "
        "QDevice host."
    )
    yield Finding(Severity.WARNING, text)


def check_votes_for_ha(context: RuleContext) -> Iterator[Finding]:
    """Report a cluster of two nodes that uses HA without a third vote."""
    reader = context.reader
    if len(reader.nodes) != 2:
        return
    has_ha_machines = any(
        row.get("type") == "service" and row.get("state") != "ignored"
        for row in reader.fetch_list(HA_STATUS)
    )
    if not has_ha_machines or reader.fetch_error(QDEVICE):
        return
    if error := reader.fetch_error(COROSYNC_NODES):
        reader.gaps.add("quorum votes", error)
    elif fetch_votes_without(reader, ()).total == 2:
        text = (
            "The cluster uses HA, but has only two votes. If a node fails, the other loses quorum, "
            f"{explain_two_vote_exceptions(reader)}. Without quorum, HA recovers nothing, and a "
            "node with HA machines resets itself. Add a QDevice."
        )
        yield Finding(Severity.NOTICE, text)


RULES = (
    Rule("quorum", Topic.STATUS, check_quorum, QUORUM_ENDPOINTS),
    Rule("QDevice", Topic.CLUSTER, check_qdevice, (QDEVICE,)),
    Rule("quorum votes", Topic.CLUSTER, check_votes_for_ha, (HA_STATUS, QDEVICE)),
)
