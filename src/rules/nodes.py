"""Nodes that do not answer, crashed, have little memory left or lack a service; and quorum."""

from collections.abc import Iterator

from ..explanations.load import explain_busiest, explain_memory
from ..explanations.machines import describe_lost_cluster
from ..inventory.disks import ZFS_POOLS
from ..inventory.load import fetch_arc_sizes
from ..inventory.nodes import fetch_recent_boots, final_shutdown, probe_booting, probe_unresponsive
from ..models import FULL, Node, share
from ..tasks.history import CLUSTER_TASKS, NODE_TASKS
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..text.times import MINUTE
from ..transport.cache import Ttl
from ..transport.endpoint import Endpoint
from ..transport.endpoints import CLUSTER_STATUS, HA_STATUS, NODE_STATUS, QDEVICE
from ..transport.values import Row, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

OVERLOAD = 2  # times the cores
REBOOT = 10 * MINUTE  # that a server may need for one, from the shutdown of its machines on
SCARCE = 0.8  # from this share of a node's memory in use on, whoever lists it asks what uses that
# To answer, a node runs systemctl for each of some twenty services.
SERVICES = Endpoint(
    "nodes/{node}/services",
    "services",
    timeout=3.0,
    cache_ttl=Ttl.SERVICES,
    shows_problem=lambda services: any(map(_is_down, parse_rows(services))),
)


def _find_lost_quorum(context: RuleContext) -> Iterator[Finding]:
    """Yield if the cluster has no quorum, or may lose it with its next node.

    Proxmox sends {} without a QDevice, and also if the node that is asked does not run it.
    """
    name, quorate = context.quorum
    if quorate is False and name:
        text = "The cluster has NO QUORUM: nothing can be started. Run pvecm status on a node."
        yield Finding(Severity.CRITICAL, text)
    elif quorate is False:
        yield Finding(Severity.CRITICAL, str(describe_lost_cluster(context.reader.nodes)))
    device = context.reader.fetch_dict(QDEVICE)
    state = sanitize(device.get("State", "Connected"), 60)
    if state != "Connected":
        host = sanitize(device.get("QNetd host"), 80)
        text = f"The cluster cannot reach its QDevice at {host} ({state}), so it may lose quorum if"
        text += " a node fails. Run systemctl status corosync-qnetd on that host."
        yield Finding(Severity.WARNING, text)


def _find_absent(context: RuleContext) -> Iterator[Finding]:
    """Yield the nodes that do not answer, or not to all that they are asked."""
    together: dict[tuple[Severity, str, str], list[str]] = {}
    for node in context.nodes:
        if found := _find_trouble(context, node):
            together.setdefault(found, []).append(node.node)
    for (severity, trouble, advice), names in together.items():
        lost = [machine.short for machine in context.machines if machine.node in names]
        theirs = (
            f" Machines there: {join_truncated(lost)}."
            if lost and severity != Severity.WARNING
            else ""
        )
        yield Finding(severity, f"{trouble}: {join_truncated(names)}.{theirs} {advice}")


def _find_trouble(context: RuleContext, node: Node) -> tuple[Severity, str, str] | None:
    """Return how bad it is if a node fails to answer, in which way, and what to do."""
    reader = context.reader
    # A task of an offline node is in no history if it seems to run.
    jobs = [
        task for task in reader.fetch_list(CLUSTER_TASKS) if task.node == node.node and not task.id
    ]
    shutdown = final_shutdown(jobs)
    is_down = node.status == "offline" or probe_unresponsive(reader, node.node)
    if is_down and shutdown and shutdown.start_time > reader.now - REBOOT:
        advice = "Look again in some minutes."
        return Severity.NOTICE, "Nodes that are being shut down or rebooted", advice
    if node.status == "offline":
        advice = "Look at power, console and network."
        if shutdown:
            when = reader.times.format_range([shutdown.start_time])
            advice = f"Shut down at {when}, maybe on purpose. Else: look at power and console."
        return Severity.CRITICAL, "Nodes that are offline", advice
    error = reader.fetch_error(NODE_STATUS, node.node)
    if error and error.status == 596 and not error.lost:
        words = quote(error.detail)
        return Severity.WARNING, f"Nodes that others refuse to talk to ({words})", error.advice
    if probe_unresponsive(reader, node.node):
        advice = "Look at the console, and run systemctl status pveproxy pvedaemon there."
        return Severity.CRITICAL, "Nodes that do not answer, or only in part", advice
    if reader.nodes[node.node].get("status") == "unknown":
        advice = "Run systemctl status pvestatd there."
        return Severity.WARNING, "Nodes that send no news of machines and storages", advice
    return None


def _find_overload(context: RuleContext) -> Iterator[Finding]:
    """Yield the nodes on which more processes wait than run, and what is busiest there."""
    busy = {
        node.node: f"{node.node} ({node.load[-1]:.0f} on {node.cpus} cores)"
        for node in context.nodes
        if node.cpus and node.load and node.load[-1] > OVERLOAD * node.cpus
        if node.load[0] > node.cpus  # else it is over
    }
    if busy:
        text = "The load of the last 15 min is too high, so that programs wait for CPU or disks"
        there = explain_busiest(context.reader, [m for m in context.machines if m.node in busy])
        why = there[0] if there else "Run top on the node to see why."
        yield Finding(Severity.WARNING, f"{text}: {join_truncated(busy.values())}. {why}")


def _find_full_memory(context: RuleContext) -> Iterator[Finding]:
    """Yield what uses the memory of nodes that have little left.

    Of the whole cluster, only those count that ZFS's cache does not fill: it shrinks.
    """
    scarce = FULL if context.is_cluster_wide else SCARCE
    full = [node for node in context.nodes if share(node.memory_used, node.memory_total) >= scarce]
    caches = fetch_arc_sizes(context.reader, [node.node for node in full])
    for node in full:
        cache = caches[node.node]
        is_full = share((node.memory_used or 0) - (cache or 0), node.memory_total) >= FULL
        if is_full or not context.is_cluster_wide:
            # Before Proxmox VE 9, ZFS's cache may be most of it.
            severity = Severity.WARNING if is_full and cache is not None else Severity.NOTICE
            text = explain_memory(context.reader, context.machines, node, cache)
            yield Finding(severity, f"Memory of {node.node}: {text}.")


def _find_boots(context: RuleContext) -> Iterator[Finding]:
    reader, history = context.reader, context.history
    for task in history.running:
        if final_shutdown([task]):
            text = f"A bulk shutdown has been running on {task.node} since"
            text += f" {reader.times.format_range([task.start_time])}: the node may go down next."
            yield Finding(Severity.NOTICE, text)
    boots = [boot for boot in fetch_recent_boots(reader, history, context.online) if boot.is_crash]
    crashed = [f"{each.node} at about {reader.times.format_range([each.time])}" for each in boots]
    if crashed:
        text = (
            f"Booted without a shutdown, as after a crash or power cut: {join_truncated(crashed)}."
        )
        if len(crashed) > 1 and any(
            row.get("type") == "service" for row in reader.fetch_list(HA_STATUS)
        ):
            text += " HA also resets nodes that lose quorum."
        yield Finding(
            Severity.WARNING, f"{text} Run journalctl -b -1 -e there to see what was before."
        )


def _find_services(context: RuleContext) -> Iterator[Finding]:
    down: dict[str, list[str]] = {}
    up = [
        each for each in context.online if not probe_booting(context.reader, context.history, each)
    ]
    for node, service in context.reader.fetch_node_rows(SERVICES, up):
        if _is_down(service):
            down.setdefault(sanitize(service.get("service"), 40), []).append(node)
    together: dict[str, list[str]] = {}
    for name, nodes in down.items():
        together.setdefault(join_truncated(nodes), []).append(name)
    for where, names in together.items():
        text = f"Enabled, but not running on {where}: {join_truncated(names)}"
        yield Finding(Severity.WARNING, f"{text}. Run systemctl status {' '.join(names)} there.")


def _is_down(service: Row) -> bool:
    """Whether it has failed, or is one of Proxmox's own that somebody stopped.

    Others may be off for a good reason: corosync on a single host, one of two time servers.
    """
    if not str(service.get("unit-state")).startswith("enabled"):
        return False
    is_own = str(service.get("service")).startswith("pve")
    return service.get("active-state") in (("failed", "inactive") if is_own else ("failed",))


QUORUM_RULES = (
    Rule(Topic.QUORUM, "quorum", _find_lost_quorum, (CLUSTER_STATUS, HA_STATUS, QDEVICE)),
)
RULES = (
    Rule(Topic.NODES, "nodes", _find_absent, (NODE_STATUS, CLUSTER_TASKS, ZFS_POOLS)),
    Rule(Topic.NODES, "memory", _find_full_memory, (NODE_STATUS,)),
    Rule(Topic.NODES, "load", _find_overload, (NODE_STATUS,)),
    Rule(Topic.NODES, "crashes of nodes", _find_boots, (CLUSTER_TASKS, NODE_TASKS)),
    Rule(Topic.NODES, "services", _find_services, (SERVICES,)),
)
