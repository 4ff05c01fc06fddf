"""Nodes that do not answer, crashed, have little memory left or lack a service; and quorum."""

from collections.abc import Iterator

from ..explanations.load import describe_memory, find_busiest
from ..explanations.machines import lost_cluster
from ..inventory.disks import ZFS_POOLS
from ..inventory.load import get_caches
from ..inventory.nodes import find_boots, find_shutdown, hangs, is_starting
from ..models import FULL, Node, share
from ..tasks.history import ALL, RECENT
from ..text.formatting import some_of
from ..text.sanitize import clean
from ..text.times import MINUTE, write_pasts
from ..transport.cache import Ttl
from ..transport.endpoint import Source
from ..transport.endpoints import HA_STATUS, LIVE, QDEVICE, STATUS
from ..transport.values import Row, rows_of
from .base import Finding, Rank, Rule
from .context import Facts

OVERLOAD = 2  # times the cores
REBOOT = 10 * MINUTE  # that a server may need for one, from the shutdown of its machines on
SCARCE = 0.8  # from this share of a node's memory in use on, whoever lists it asks what uses that
# To answer, a node runs systemctl for each of some twenty services.
SERVICES = Source(
    "nodes/{node}/services",
    "services",
    seconds=3.0,
    keep=Ttl.SERVICES,
    shows_problem=lambda services: any(map(_is_down, rows_of(services))),
)


def _find_lost_quorum(facts: Facts) -> Iterator[Finding]:
    """Yield if the cluster has no quorum, or may lose it with its next node.

    Proxmox sends {} without a QDevice, and also if the node that is asked does not run it.
    """
    name, quorate = facts.cluster
    if quorate is False and name:
        text = "The cluster has NO QUORUM: nothing can be started. Run pvecm status on a node."
        yield Finding(Rank.CRITICAL, text)
    elif quorate is False:
        yield Finding(Rank.CRITICAL, str(lost_cluster(facts.view.nodes)))
    device = facts.view.row(QDEVICE)
    state = clean(device.get("State", "Connected"), 60)
    if state != "Connected":
        host = clean(device.get("QNetd host"), 80)
        text = f"The cluster cannot reach its QDevice at {host} ({state}), so it may lose quorum if"
        text += " a node fails. Run systemctl status corosync-qnetd on that host."
        yield Finding(Rank.WARNING, text)


def _find_absent(facts: Facts) -> Iterator[Finding]:
    """Yield the nodes that do not answer, or not to all that they are asked."""
    together: dict[tuple[Rank, str, str], list[str]] = {}
    for node in facts.nodes:
        if found := _find_trouble(facts, node):
            together.setdefault(found, []).append(node.node)
    for (rank, trouble, advice), names in together.items():
        lost = [machine.short for machine in facts.machines if machine.node in names]
        theirs = f" Machines there: {some_of(lost)}." if lost and rank != Rank.WARNING else ""
        yield Finding(rank, f"{trouble}: {some_of(names)}.{theirs} {advice}")


def _find_trouble(facts: Facts, node: Node) -> tuple[Rank, str, str] | None:
    """Return how bad it is if a node fails to answer, in which way, and what to do."""
    view = facts.view
    # A task of an offline node is in no history if it seems to run.
    jobs = [task for task in view.rows(RECENT) if task.node == node.node and not task.id]
    shutdown = find_shutdown(jobs)
    is_down = node.status == "offline" or hangs(view, node.node)
    if is_down and shutdown and shutdown.began > view.now - REBOOT:
        advice = "Look again in some minutes."
        return Rank.NOTICE, "Nodes that are being shut down or rebooted", advice
    if node.status == "offline":
        advice = "Look at power, console and network."
        if shutdown:
            when = write_pasts([shutdown.began], view.now)
            advice = f"Shut down at {when}, maybe on purpose. Else: look at power and console."
        return Rank.CRITICAL, "Nodes that are offline", advice
    error = view.error(LIVE, node.node)
    if error and error.status == 596 and not error.lost:
        words = error.cause.partition(": ")[2].rstrip(".")
        return Rank.WARNING, f"Nodes that others refuse to talk to ({words})", error.advice
    if hangs(view, node.node):
        advice = "Look at the console, and run systemctl status pveproxy pvedaemon there."
        return Rank.CRITICAL, "Nodes that do not answer, or only in part", advice
    if view.nodes[node.node].get("status") == "unknown":
        advice = "Run systemctl status pvestatd there."
        return Rank.WARNING, "Nodes that send no news of machines and storages", advice
    return None


def _find_overload(facts: Facts) -> Iterator[Finding]:
    """Yield the nodes on which more processes wait than run, and what is busiest there."""
    busy = {
        node.node: f"{node.node} ({node.load[-1]:.0f} on {node.cpus} cores)"
        for node in facts.nodes
        if node.cpus and node.load and node.load[-1] > OVERLOAD * node.cpus
        if node.load[0] > node.cpus  # else it is over
    }
    if busy:
        text = "The load of the last 15 min is too high, so that programs wait for CPU or disks"
        there = find_busiest(facts.view, [m for m in facts.machines if m.node in busy])
        why = there[0] if there else "Run top on the node to see why."
        yield Finding(Rank.WARNING, f"{text}: {some_of(busy.values())}. {why}")


def _find_full_memory(facts: Facts) -> Iterator[Finding]:
    """Yield what uses the memory of nodes that have little left.

    Of the whole cluster, only those count that ZFS's cache does not fill: it shrinks.
    """
    scarce = FULL if facts.is_whole else SCARCE
    full = [node for node in facts.nodes if share(node.memory_used, node.memory_total) >= scarce]
    caches = get_caches(facts.view, [node.node for node in full])
    for node in full:
        cache = caches[node.node]
        is_full = share((node.memory_used or 0) - (cache or 0), node.memory_total) >= FULL
        if is_full or not facts.is_whole:
            # Before Proxmox VE 9, ZFS's cache may be most of it.
            rank = Rank.WARNING if is_full and cache is not None else Rank.NOTICE
            text = describe_memory(facts.view, facts.machines, node, cache)
            yield Finding(rank, f"Memory of {node.node}: {text}.")


def _find_boots(facts: Facts) -> Iterator[Finding]:
    view, history = facts.view, facts.history
    for task in history.running:
        if find_shutdown([task]):
            text = f"A bulk shutdown has been running on {task.node} since"
            text += f" {write_pasts([task.began], view.now)}: the node may go down next."
            yield Finding(Rank.NOTICE, text)
    boots = [boot for boot in find_boots(view, history, facts.online) if boot.is_crash]
    crashed = [f"{each.node} at about {write_pasts([each.time], view.now)}" for each in boots]
    if crashed:
        text = f"Booted without a shutdown, as after a crash or power cut: {some_of(crashed)}."
        if len(crashed) > 1 and any(row.get("type") == "service" for row in view.rows(HA_STATUS)):
            text += " HA also resets nodes that lose quorum."
        yield Finding(Rank.WARNING, f"{text} Run journalctl -b -1 -e there to see what was before.")


def _find_services(facts: Facts) -> Iterator[Finding]:
    down: dict[str, list[str]] = {}
    up = [each for each in facts.online if not is_starting(facts.view, facts.history, each)]
    for node, service in facts.view.node_rows(SERVICES, up):
        if _is_down(service):
            down.setdefault(clean(service.get("service"), 40), []).append(node)
    together: dict[str, list[str]] = {}
    for name, nodes in down.items():
        together.setdefault(some_of(nodes), []).append(name)
    for where, names in together.items():
        text = f"Enabled, but not running on {where}: {some_of(names)}"
        yield Finding(Rank.WARNING, f"{text}. Run systemctl status {' '.join(names)} there.")


def _is_down(service: Row) -> bool:
    """Whether it has failed, or is one of Proxmox's own that somebody stopped.

    Others may be off for a good reason: corosync on a single host, one of two time servers.
    """
    if not str(service.get("unit-state")).startswith("enabled"):
        return False
    is_own = str(service.get("service")).startswith("pve")
    return service.get("active-state") in (("failed", "inactive") if is_own else ("failed",))


QUORUM_RULES = (Rule("quorum", _find_lost_quorum, (STATUS, HA_STATUS, QDEVICE)),)
RULES = (
    Rule("nodes", _find_absent, (LIVE, RECENT, ZFS_POOLS)),
    Rule("memory", _find_full_memory, (LIVE,)),
    Rule("load", _find_overload, (LIVE,)),
    Rule("crashes of nodes", _find_boots, (RECENT, ALL)),
    Rule("services", _find_services, (SERVICES,)),
)
