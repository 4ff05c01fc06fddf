"""Explain whether the cluster keeps quorum while a node reboots, and what HA does without it."""

from ....cluster.nodes.qdevice_host import QDeviceHost, fetch_qdevice_host
from ....cluster.nodes.votes import (
    COROSYNC_NODES,
    DEFAULT_QDEVICE_ALGORITHM,
    QDEVICE,
    QDEVICE_CONNECTED,
    Votes,
    fetch_votes_without,
)
from ....diagnostics.explanations.quorum import explain_two_vote_exceptions
from ....text.formatting import join_present, join_truncated
from ....text.names import format_names_or_ids, join_machine_labels
from ....transport.endpoints import HA_STATUS
from ....transport.quorum import fetch_nodes_with_active_watchdog
from .situation import UNKNOWN_TASKS, Advice, Reboot


def explain_quorum(reboot: Reboot, has_ceph: bool) -> Advice:
    """Say that the cluster keeps quorum, that it loses quorum, or why that is unknown."""
    reader = reboot.reader
    if len(reader.nodes) == 1:  # without corosync, a node of a cluster also lists only itself
        effect = "After a reboot, its machines stay off at least until it has quorum."
        risk = f"{reboot.node} has NO QUORUM. {effect}"
        return Advice(risks=[risk]) if reboot.lacks_quorum else Advice()
    absent = " and ".join([reboot.node, *sorted(reboot.leaving)])
    unknown = f"Whether the cluster keeps quorum without {absent} is unknown."
    if error := reader.fetch_error(COROSYNC_NODES):
        return Advice(risks=[f"{unknown} {error.cause} Run pvecm status first."])
    votes = fetch_votes_without(reader, {reboot.node, *reboot.leaving})
    qdevice = fetch_qdevice_host(reader, reboot.node, reboot.running) if votes.of_qdevice else None
    if lost_qdevice := _describe_lost_qdevice(reboot, qdevice):
        votes = votes._replace(of_qdevice=0)
    if not votes.is_quorate:
        return Advice(risks=[_explain_lost_quorum(reboot, votes, absent, qdevice)])
    if reboot.lacks_quorum:  # some votes are missing that we cannot see
        return Advice(risks=["The cluster already has NO QUORUM. Run pvecm status first."])
    # pvecm status counts the QDevice's vote even if the reboot would take the QDevice down.
    place_check = _advise_on_place(reboot, qdevice) if qdevice and votes.rests_on_qdevice else ""
    if doubt := _explain_doubt(reboot, votes):
        return Advice(risks=[join_present(unknown, doubt, place_check, separator=" ")])
    text = join_present(
        f"The cluster keeps quorum without {absent} ({_format_votes(votes)}).",
        votes.rests_on_qdevice and "That includes the QDevice's vote.",
        place_check,
        lost_qdevice,
        has_ceph and "That is corosync's quorum, not Ceph's.",
        separator=" ",
    )
    return Advice(facts=[text])


def _describe_lost_qdevice(reboot: Reboot, qdevice: QDeviceHost | None) -> str:
    """Say that the QDevice goes down with the node, or return ""."""
    if not (qdevice and (qdevice.is_node or qdevice.guests)):
        return ""
    place = f"in {join_machine_labels(qdevice.guests)}" if qdevice.guests else f"on {reboot.node}"
    condition = ", unless that guest is migrated first" if qdevice.guests else ""
    return f"The QDevice runs {place}, so its vote goes down with the node{condition}."


def _advise_on_place(reboot: Reboot, qdevice: QDeviceHost) -> str:
    """A container inside a VM, for example, has an address that the VM does not report."""
    condition = (
        f"The QDevice's vote remains only if it runs neither on {reboot.node} nor in its guests, "
        "and the other nodes can reach it."
    )
    if not qdevice.unknown:
        return condition
    return (
        f"{condition} Before the reboot, check that the QDevice ({qdevice.address}) does not run "
        f"in {format_names_or_ids(qdevice.unknown)}."
    )


def _format_votes(votes: Votes) -> str:
    return f"{votes.present} of {votes.total} votes, {votes.needed} needed"


def _explain_doubt(reboot: Reboot, votes: Votes) -> str:
    """Say why a sufficient count of votes cannot be trusted, and what to check, or return ""."""
    reader = reboot.reader
    if reader.fetch_error(QDEVICE):
        return "The request for a QDevice's status failed. Run pvecm status first."
    if votes.rests_on_qdevice and (nodes := _fetch_nodes_with_unconfirmed_qdevice(reboot)):
        return (
            f"It would need the QDevice's vote ({_format_votes(votes)}), which a node gets only "
            f"through its own link to the QDevice. Run pvecm status on {join_truncated(nodes)} "
            f"first, and check that it counts that vote.{_explain_resets(reboot)}"
        )
    if not reboot.are_tasks_known:
        return UNKNOWN_TASKS
    return ""


def _fetch_nodes_with_unconfirmed_qdevice(reboot: Reboot) -> list[str]:
    """Return the remaining nodes that are not known to get the QDevice's vote."""
    reader = reboot.reader
    remaining = set(reader.online) - {reboot.node, *reboot.leaving}
    # Only the serving node's link is visible, and only ffsplit was tried on a real cluster.
    if reader.fetch_dict(QDEVICE).get("Algorithm") == DEFAULT_QDEVICE_ALGORITHM:
        return sorted(remaining - {reader.fetch_serving_node()})
    return sorted(remaining)


def _explain_lost_quorum(
    reboot: Reboot, votes: Votes, absent: str, qdevice: QDeviceHost | None
) -> str:
    reader = reboot.reader
    sentences = [
        f"Wait for {node}, which appears to be shutting down." for node in sorted(reboot.leaving)
    ]
    count = _format_votes(votes)
    if reader.offline:
        count += f"; offline: {join_truncated(sorted(reader.offline))}"
    verdict = f"The cluster has NO QUORUM without {absent} ({count})"
    if reader.fetch_error(QDEVICE):
        verdict += ", unless it has a QDevice, which pvecm status shows"
    elif votes.present == 1 and votes.total == 2:
        verdict += f", {explain_two_vote_exceptions(reader)}"
    lost_qdevice = _describe_lost_qdevice(reboot, qdevice)
    sentences.append(join_present(f"{verdict}.", lost_qdevice, separator=" "))
    if reader.fetch_dict(QDEVICE).get("State", QDEVICE_CONNECTED) != QDEVICE_CONNECTED:
        # The other nodes' links are not visible, and a node with a link gets the vote.
        sentences.append(
            "That count lacks the QDevice's vote, because at least one node cannot reach it."
        )
        if votes.of_nodes + 1 >= votes.needed:
            sentences.append(
                "The other nodes may keep quorum if pvecm status on each of them counts that vote."
            )
    sentences.append(_explain_return(reboot, qdevice))
    return " ".join(sentences)


def _explain_return(reboot: Reboot, qdevice: QDeviceHost | None) -> str:
    """Say whether quorum returns with the node, and what HA does until then."""
    votes = fetch_votes_without(reboot.reader, reboot.leaving)
    no_start = "No machine can start until quorum returns"
    no_return = f"{no_start}. The return of {reboot.node} alone does not restore quorum"
    if not votes.is_quorate:
        return f"{no_return}."
    resets = _explain_resets(reboot)
    if qdevice and votes.rests_on_qdevice and qdevice.guests:
        return f"{no_return}, because the QDevice's guest cannot start without quorum.{resets}"
    if qdevice and votes.rests_on_qdevice and qdevice.unknown:
        return (
            f"{no_start}. It returns with {reboot.node} only if the QDevice ({qdevice.address}) "
            f"does not run in {format_names_or_ids(qdevice.unknown)}, so check that before the "
            f"reboot.{resets}"
        )
    return f"{no_start} with {reboot.node}.{resets}"


def _explain_resets(reboot: Reboot) -> str:
    """Name the other nodes that HA would reset if the cluster lost quorum."""
    reader = reboot.reader
    down = {reboot.node, *reboot.leaving, *reader.offline}
    text = ""
    if active := fetch_nodes_with_active_watchdog(reader) - down:
        text += (
            " After about a minute without quorum, the HA watchdog resets "
            f"{join_truncated(sorted(active))} and all machines there."
        )
    # A watchdog also becomes active when an HA machine arrives, and its state may be unknown.
    is_unknown = reader.fetch_error(HA_STATUS)
    ha_nodes = {m.node for m in reboot.machines if m.ha == "started" or (m.managed and is_unknown)}
    if reboot.evacuated:
        ha_nodes |= reboot.targets
    if at_risk := ha_nodes - active - down:
        text += (
            f" HA may reset {join_truncated(sorted(at_risk))} and all machines there: a node that "
            "has or receives an HA machine resets itself after about a minute without quorum."
        )
    return text
