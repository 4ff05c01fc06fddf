"""Explain whether Ceph can spare the daemons of a node that would be rebooted.

The API can ask Ceph about only one daemon at a time. Ceph's agreement for each daemon counts for
the node only if no daemon of the node stands in for another.
"""

from collections.abc import Sequence

from ....cluster.ceph.ceph import (
    CEPH_HOSTS,
    CephStatus,
    fetch_ceph_host,
    fetch_ceph_nodes,
    fetch_ceph_status,
    list_placement_group_states,
)
from ....cluster.ceph.crush import PLACEMENT_ENDPOINTS, fetch_pools_with_other_rules
from ....cluster.ceph.daemons import (
    METADATA_SERVERS,
    MONITORS,
    OSD_TREE,
    Daemon,
    Refusal,
    fetch_metadata_servers,
    fetch_monitors,
    fetch_osds,
    fetch_refusal,
    has_active_metadata_server,
    prefetch_verdicts,
)
from ....cluster.ceph.storages import (
    CEPH_TYPES,
    fetch_ceph_storages,
    fetch_own_ceph_storages,
    probe_abandoned,
)
from ....models import ProxmoxError
from ....text.formatting import inflect, join_present, join_truncated
from ....text.names import format_storage_names
from ....text.sanitize import quote, sanitize
from ....transport.reader import ClusterReader
from .situation import UNKNOWN_TASKS, Advice, Reboot

type DaemonsByService = dict[str, list[Daemon] | ProxmoxError]

NOUN_BY_SERVICE = {"mon": "monitors", "osd": "OSDs", "mds": "metadata servers"}
CONSEQUENCE_BY_SERVICE = {
    "mon": "Ceph's monitors would lose their quorum",
    "osd": "part of the data would be unavailable",
    "mds": "CephFS would be unavailable",
}


def explain_ceph_safety(reboot: Reboot) -> Advice:
    """Say that Ceph agrees to a node's reboot, that it refuses, or why that is unknown."""
    reader = reboot.reader
    status = fetch_ceph_status(reader)
    if status is None:  # the list of Ceph's nodes is empty, or its request failed
        status = reader.fetch_error(CEPH_HOSTS)
    if isinstance(status, ProxmoxError):
        return _explain_missing_status(reboot, status)
    if not (status and status.get("osdmap")):
        return Advice()
    host = fetch_ceph_host(reader)
    daemons_by_service = _fetch_daemons(reader, host, status)
    daemons = [*response for response in daemons_by_service.values() if isinstance(response, list)]
    in_use = _select_daemons_in_use(daemons, reboot.node)
    prefetch_verdicts(reader, host, (daemon for daemon in in_use if daemon.service != "osd"))
    risks = _explain_risks(reboot, host, status, daemons_by_service)
    if in_use and (shutdowns := _explain_other_shutdowns(reboot, daemons)):
        risks.append(shutdowns)
    if risks or not in_use:
        return Advice(risks=risks)
    return Advice(facts=[_explain_agreement(reboot, host, in_use)])


def _explain_missing_status(reboot: Reboot, error: ProxmoxError) -> Advice:
    reader = reboot.reader
    if not _probe_may_have_ceph(reader, reboot.node) or probe_abandoned(reader, error):
        return Advice()
    text = (
        f"Ceph could not be asked whether {reboot.node}'s monitors and OSDs may stop, so the "
        f"reboot may stop I/O on all nodes. {error.cause} Check Datacenter > Ceph first."
    )
    return Advice(risks=[text])


def _probe_may_have_ceph(reader: ClusterReader, node: str) -> bool:
    if reader.fetch_error(CEPH_HOSTS):
        return bool(fetch_ceph_storages(reader))
    return node in fetch_ceph_nodes(reader)


def _fetch_daemons(reader: ClusterReader, host: str, status: CephStatus) -> DaemonsByService:
    """Return all daemons of the cluster. The requests for the pools' rules are sent with these."""
    has_cephfs = has_active_metadata_server(status)
    reader.prefetch(MONITORS, OSD_TREE, *PLACEMENT_ENDPOINTS, nodes=[host])
    if has_cephfs:
        reader.prefetch(METADATA_SERVERS, nodes=[host])
    return {
        "mon": fetch_monitors(reader, host),
        "osd": fetch_osds(reader, host),
        "mds": fetch_metadata_servers(reader, host) if has_cephfs else [],
    }


def _select_daemons_in_use(daemons: list[Daemon], node: str) -> list[Daemon]:
    return [daemon for daemon in daemons if daemon.node == node and not daemon.is_standby]


def _explain_risks(
    reboot: Reboot, host: str, status: CephStatus, daemons_by_service: DaemonsByService
) -> list[str]:
    """Ask Ceph about the node's daemons. Return its refusals, then what it could not confirm."""
    refusals = []
    doubts = []
    for service, daemons in daemons_by_service.items():
        if isinstance(daemons, ProxmoxError):
            doubts.append(_describe_doubt(reboot.node, service, daemons.cause, ids=()))
            continue
        in_use = _select_daemons_in_use(daemons, reboot.node)
        verdict = fetch_refusal(reboot.reader, host, in_use)
        if isinstance(verdict, Refusal):
            refusals.append(verdict)
        elif doubt := _explain_doubt(reboot, host, status, service, daemons, verdict):
            doubts.append(doubt)
    if refusals:
        return [_explain_refusals(reboot, status, refusals), *doubts]
    return doubts


def _explain_doubt(
    reboot: Reboot,
    host: str,
    status: CephStatus,
    service: str,
    daemons: list[Daemon],
    error: ProxmoxError | None,
) -> str:
    """Say why the node's daemons of one service are not known to be safe to stop, or return "".

    `daemons` are those of all nodes. `error` is the reason if Ceph did not answer for each one.
    """
    node = reboot.node
    if unlocated := join_truncated(daemon.name for daemon in daemons if not daemon.node):
        reason = f"The node of {unlocated} is unknown."
        return _describe_doubt(node, service, reason, ids=())
    if not _select_daemons_in_use(daemons, node):
        return ""
    local = [daemon for daemon in daemons if daemon.node == node]
    if service == "osd":
        reason = _explain_unchecked_placement(reboot.reader, host, status, local)
    elif len(local) > 1:
        reason = "The API can ask about only one of them at a time."
    else:
        reason = ""
    if error and not reason:
        reason = error.cause
    if not reason:
        return ""
    return _describe_doubt(node, service, reason, ids=[daemon.id for daemon in local])


def _explain_unchecked_placement(
    reader: ClusterReader, host: str, status: CephStatus, osds: list[Daemon]
) -> str:
    """Say why one node's OSDs may hold several copies of the same data, or return ""."""
    if len(osds) == 1:
        return ""
    if any(osd.crush_host != osd.node for osd in osds):
        return f"They are not all under the host {sanitize(osds[0].node)} in the CRUSH map."
    pools = fetch_pools_with_other_rules(reader, host)
    if isinstance(pools, ProxmoxError):
        return f"The pools' CRUSH rules could not be read. {pools.cause}"
    if pools:
        subject = inflect(pools, "rule of pool", "rules of pools")
        names = join_truncated(map(quote, pools))
        return f"The CRUSH {subject} {names} may put several copies on one host."
    # After a change of its rule, a placement group uses its old OSDs until its data has moved.
    if any("remapped" in states for states, _ in list_placement_group_states(status)):
        return "Ceph is moving data between OSDs, so several copies may still be on one host."
    return ""


def _describe_doubt(node: str, service: str, reason: str, ids: Sequence[str]) -> str:
    """Name the command that asks about all daemons at once. `ids` is empty if they are unknown."""
    noun = NOUN_BY_SERVICE[service]
    command = f"ceph {service} ok-to-stop"
    if ids:
        advice = f"Run {command} {' '.join(ids)} first."
    else:
        advice = f"Run {command} first, with the IDs of all of {node}'s {noun}."
    effect = "CephFS" if service == "mds" else "I/O"
    return (
        f"Whether Ceph can spare the {noun} on {node} is unknown, so the reboot may stop {effect} "
        f"on all nodes. {reason} {advice}"
    )


def _explain_refusals(reboot: Reboot, status: CephStatus, refusals: list[Refusal]) -> str:
    is_only_cephfs = all(daemon.service == "mds" for daemon, _ in refusals)
    effect = "CephFS may hang" if is_only_cephfs else "Ceph's I/O may stop"
    sentences = [f"Rebooting {reboot.node} is NOT SAFE: {effect} on all nodes."]
    for daemon, reason in refusals:
        consequence = f"Without {daemon.name}, {CONSEQUENCE_BY_SERVICE[daemon.service]}"
        sentences.append(join_present(consequence, reason and quote(reason), separator=": ") + ".")
    types = ("cephfs",) if is_only_cephfs else CEPH_TYPES
    own = fetch_own_ceph_storages(reboot.reader, status, types)
    names = format_storage_names(name for _, name in own.certain + own.possible)
    if names and is_only_cephfs:
        sentences.append(f"Anything that uses {names} may hang. RBD does not need this daemon.")
    elif names:
        sentences.append(f"Machines with disks on {names} may hang.")
    return " ".join(sentences)


def _explain_other_shutdowns(reboot: Reboot, daemons: list[Daemon]) -> str:
    """Warn of other Ceph nodes that are going down, or return ""."""
    if leaving := sorted(reboot.leaving & {daemon.node for daemon in daemons}):
        return (
            f"Do not reboot {reboot.node} yet: Ceph also runs on {join_truncated(leaving)}, which "
            "appears to be shutting down. Ceph's safety check does not foresee that."
        )
    if not reboot.are_tasks_known:
        return f"Whether Ceph can spare {reboot.node} is unknown. {UNKNOWN_TASKS}"
    return ""


def _explain_agreement(reboot: Reboot, host: str, daemons: list[Daemon]) -> str:
    names = join_truncated(daemon.name for daemon in daemons)
    text = (
        f"Ceph says that it is safe to stop {names}, which the reboot of {reboot.node} takes down."
    )
    if "noout" not in reboot.reader.fetch_dict(OSD_TREE, host).get("flags", ""):
        text += " Run ceph osd set noout first, and ceph osd unset noout afterwards."
    return text
