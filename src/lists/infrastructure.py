"""The cluster at a glance: what needs attention, worst first, what is well, and each node."""

from ..facts.nodes import find_boots
from ..models import Infrastructure, Node, Totals
from ..proxmox.addresses import open_view
from ..proxmox.api import Api
from ..proxmox.rights import WATCH, find_missing, grant_missing, write_rights
from ..proxmox.source import LIST_TIMEOUT
from ..proxmox.view import LATE, RIGHTS, View
from ..rules import (
    backups,
    disks,
    expiry,
    failures,
    ha,
    machines,
    networks,
    nodes,
    replication,
    stops,
    storages,
    updates,
)
from ..rules.findings import Facts, Rank, Rule, apply, collect, sources_of
from ..words import clean, count, duration, line, percent, size
from .record import record_boots, record_day
from .unseen import HIDDEN, note_hidden, write_unseen

MAX_LINES, MAX_TEXT = 20, 2_000  # findings, and characters of each one
FIRST = (nodes, machines, stops, ha, disks, storages)
LAST = (failures, backups, replication, networks, expiry, updates)
RULES: list[Rule] = [*nodes.QUORUM_RULES, *(r for each in (*FIRST, *LAST) for r in each.RULES)]
NEVER_SEEN = [
    "inside guests (a list of at most 10 machines shows VMs' full disks)",
    "whether backups are verified or still exist",
]


def list_infrastructure(api: Api) -> Infrastructure:
    """Ask the cluster and every node at once, and tell what all rules find."""
    view = open_view(api, LIST_TIMEOUT, [RIGHTS, *sources_of(RULES)])
    facts = Facts(view, view.nodes, remembering=view.nodes)
    history, all_ = facts.history, facts.machines
    record = view.api.submit(collect, view, "what was done", record_day, view, history, all_)
    note_hidden(view, *HIDDEN)
    found = apply(RULES, facts)
    boots = [b for b in find_boots(view, facts.history, facts.online) if not b.is_crash]
    done = record.result() + [
        f"{text} Proxmox does not record by whom or why." for text in record_boots(view, boots)
    ]
    _note_late(view)
    attention = [
        f"{rank.name}: {clean(text, MAX_TEXT)}" for rank, text in found if rank != Rank.GOOD
    ]
    name, quorate = facts.cluster
    totals = _add_up(facts.nodes)
    return Infrastructure(
        attention=_at_most(attention, "none of them worse"),
        good_news=[clean(text, MAX_TEXT) for rank, text in found if rank == Rank.GOOD],
        not_seen=[*_at_most(write_unseen(view), "for other reasons"), *NEVER_SEEN],
        cluster=name,
        quorate=quorate,
        summary=_summarize(totals, name, quorate),
        notes=_grants(view),
        totals=totals,
        nodes=facts.nodes,
        done=done,
    )


def _at_most(lines: list[str], others: str) -> list[str]:
    """Shorten a long list: its last line then counts those that are missing."""
    if len(lines) <= MAX_LINES:
        return lines
    return [*lines[: MAX_LINES - 1], f"And {len(lines) - MAX_LINES + 1} more, {others}."]


def _note_late(view: View) -> None:
    """Note the nodes that did not answer all in time, unless that is known already."""
    known = {each.node for each in view.unseen if each.why == LATE}
    for node in view.find_late() - known - view.offline:
        view.miss("some causes and forecasts", LATE, node)


def _grants(view: View) -> list[str]:
    """Say how to grant what the token lacks."""
    missing = find_missing(view.answer(RIGHTS), WATCH)
    if not missing:
        return []
    commands = grant_missing(view.row(RIGHTS), view.settings)
    text = (
        f"The token {view.settings.token_id} lacks {write_rights(missing)}. To grant that, run on"
    )
    return [f"{text} a node as root: {'; '.join(commands)}"]


def _add_up(nodes: list[Node]) -> Totals:
    online = [node for node in nodes if node.status == "online"]
    measured = [node for node in online if node.cpu is not None]
    measured_cpus = sum(node.cpus or 0 for node in measured)
    busy = sum((node.cpu or 0) * (node.cpus or 0) for node in measured)
    return Totals(
        nodes=len(nodes),
        online=len(online),
        cpu=round(busy / measured_cpus, 4) if measured_cpus else None,
        cpus=sum(node.cpus or 0 for node in online) or None,
        memory_used=sum(node.memory_used or 0 for node in online) or None,
        memory_total=sum(node.memory_total or 0 for node in online) or None,
    )


def _summarize(totals: Totals, cluster: str | None, quorate: bool | None) -> str:
    quorum = {None: "", True: ", quorate", False: ", NOT QUORATE"}[quorate]
    head = f"Cluster {cluster or '(unknown)'}{quorum}: " if quorum else ""
    return line(
        f"{head}{totals.online} of {count(totals.nodes, 'node')} online",
        totals.cpu is not None and f"CPU {percent(totals.cpu)} of {totals.cpus}",
        totals.memory_total and f"memory {size(totals.memory_total, totals.memory_used or 0)}",
    )


def node_line(node: Node) -> str:
    return line(
        f"{node.node} {node.status}",
        node.maintenance and "in HA maintenance",
        node.cpu is not None and f"CPU {percent(node.cpu)} of {node.cpus} cores",
        node.memory_total and f"memory {size(node.memory_total, node.memory_used)}",
        node.disk_total and f"root disk {size(node.disk_total, node.disk_used)}",
        node.load and f"load {node.load[-1]:.1f}",
        node.uptime and f"up {duration(node.uptime)}",
        node.version and f"version {node.version}",
    )
