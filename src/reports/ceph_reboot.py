"""Explain whether Ceph can spare the monitors and OSDs of a node that would be rebooted."""

from ..cluster.inventory.ceph import (
    CEPH_HOSTS,
    MONITORS,
    OSD_TREE,
    Refusal,
    fetch_ceph_host,
    fetch_ceph_nodes,
    fetch_ceph_status,
    fetch_daemons,
    fetch_refusal,
)
from ..cluster.inventory.storages import fetch_ceph_storages
from ..diagnostics.explanations.storages import format_storage_names
from ..models import ProxmoxError
from ..text.formatting import group_by, join_present, join_truncated
from ..text.sanitize import quote
from ..transport.reader import ClusterReader

BadAndGoodNews = tuple[list[str], list[str]]
CONSEQUENCE_BY_SERVICE = {
    "mon": "Ceph's monitors would lose their quorum",
    "osd": "part of the data would be unavailable",
}


def explain_ceph_safety(reader: ClusterReader, node: str, leaving: set[str]) -> BadAndGoodNews:
    """Say whether Ceph agrees to a node's reboot.

    `leaving` are the other nodes that are shutting down, which Ceph cannot foresee.
    """
    status = fetch_ceph_status(reader) or reader.fetch_error(CEPH_HOSTS)
    if isinstance(status, ProxmoxError):
        return [_describe_unknown(node, status)] if _probe_may_have_ceph(reader, node) else [], []
    if not (status and status.get("osdmap")):
        return [], []
    host = fetch_ceph_host(reader)
    daemons = fetch_daemons(reader, host)
    local = [daemon for daemon in daemons if daemon.node == node]
    results = [reader.fetch_error(MONITORS, host), reader.fetch_error(OSD_TREE, host)] + [
        fetch_refusal(reader, host, group)
        for group in group_by(local, lambda daemon: daemon.service).values()
    ]
    risks = []
    if refusals := [result for result in results if isinstance(result, Refusal)]:
        risks.append(_explain_refusals(reader, node, refusals))
    elif error := next((result for result in results if isinstance(result, ProxmoxError)), None):
        risks.append(_describe_unknown(node, error))
    if local and (absent := sorted(leaving & {daemon.node for daemon in daemons})):
        risks.append(
            f"Do not reboot {node} yet: Ceph also runs on {join_truncated(absent)}, which appears "
            "to be shutting down. Ceph's safety check does not foresee that."
        )
    if risks or not local:
        return risks, []
    names = join_truncated(daemon.name for daemon in local)
    text = f"Ceph says that it is safe to stop {names}, which the reboot of {node} takes down."
    if "noout" not in reader.fetch_dict(OSD_TREE, host).get("flags", ""):
        text += " Run ceph osd set noout first, and ceph osd unset noout afterwards."
    return [], [text]


def _probe_may_have_ceph(reader: ClusterReader, node: str) -> bool:
    if reader.fetch_error(CEPH_HOSTS):
        return bool(fetch_ceph_storages(reader))
    return node in fetch_ceph_nodes(reader)


def _describe_unknown(node: str, error: ProxmoxError) -> str:
    return (
        f"Ceph could not be asked whether {node}'s monitors and OSDs may stop, so the reboot may "
        f"stop I/O on all nodes. {error.cause} Check Datacenter > Ceph first."
    )


def _explain_refusals(reader: ClusterReader, node: str, refusals: list[Refusal]) -> str:
    sentences = [f"Rebooting {node} is NOT SAFE: Ceph's I/O may stop on all nodes."]
    for daemon, reason in refusals:
        consequence = f"Without {daemon.name}, {CONSEQUENCE_BY_SERVICE[daemon.service]}"
        sentences.append(join_present(consequence, reason and quote(reason), separator=": ") + ".")
    if storages := format_storage_names(name for _, name in fetch_ceph_storages(reader)):
        sentences.append(f"Machines with disks on {storages} may hang.")
    return " ".join(sentences)
