"""Report nodes that are unavailable, overloaded or short of memory, crashed, or lack a service."""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple, TypedDict

from ..explanations.load import explain_busiest, explain_memory
from ..inventory.disks import ZFS_POOLS
from ..inventory.load import fetch_arc_sizes
from ..inventory.nodes import fetch_recent_boots, final_shutdown, probe_booting, probe_unresponsive
from ..models import FULL, Node, share
from ..tasks.history import CLUSTER_TASKS, NODE_TASKS
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..text.times import MINUTE
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import HA_STATUS, NODE_STATUS
from ..transport.reader import ClusterReader
from ..transport.values import parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

MAX_LOAD_PER_CORE = 2
MAX_REBOOT_DURATION = 10 * MINUTE  # counted from the shutdown of the node's machines
MEMORY_NOTICE_RATIO = 0.8  # from this usage on, a list of one node says what uses its memory

ServiceRow = TypedDict(
    "ServiceRow", {"service": str, "unit-state": str, "active-state": str}, total=False
)
# To respond, a node runs systemctl for each of about twenty services.
SERVICES: Endpoint[list[ServiceRow]] = Endpoint(
    "nodes/{node}/services",
    "services",
    timeout=DETAIL_TIMEOUT,
    cache_ttl=Ttl.SERVICES,
    shows_problem=lambda services: any(map(_is_service_down, parse_rows(services))),
)


class Outage(NamedTuple):
    """The way in which a node is unavailable. Nodes with equal outages share a finding."""

    severity: Severity
    problem: str
    advice: str


def check_node_availability(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes that are offline, or that respond to only some requests."""
    nodes_by_outage: dict[Outage, list[str]] = defaultdict(list)
    for node in context.nodes:
        if outage := _fetch_outage(context.reader, node):
            nodes_by_outage[outage].append(node.node)
    for outage, nodes in nodes_by_outage.items():
        machines = [machine for machine in context.machines if machine.node in nodes]
        if outage.severity is Severity.WARNING:  # the node is up, so its machines are not at risk
            machines = []
        text = f"{outage.problem}: {join_truncated(nodes)}."
        if machines:
            text += f" Machines there: {join_truncated(machine.short for machine in machines)}."
        vm_ids = [machine.vm_id for machine in machines]
        yield Finding(outage.severity, f"{text} {outage.advice}", vm_ids, nodes)


def _fetch_outage(reader: ClusterReader, node: Node) -> Outage | None:
    # The history omits an offline node's tasks that still appear to be running.
    tasks = reader.fetch_list(CLUSTER_TASKS)
    shutdown = final_shutdown(task for task in tasks if task.node == node.node and not task.id)
    is_down = node.status == "offline" or probe_unresponsive(reader, node.node)
    if is_down and shutdown and shutdown.start_time > reader.now - MAX_REBOOT_DURATION:
        advice = "Look again in some minutes."
        return Outage(Severity.NOTICE, "Nodes that are being shut down or rebooted", advice)
    if node.status == "offline":
        advice = "Look at power, console and network."
        if shutdown:
            when = reader.times.format_range([shutdown.start_time])
            advice = f"Shut down at {when}, maybe on purpose. Else: look at power and console."
        return Outage(Severity.CRITICAL, "Nodes that are offline", advice)
    error = reader.fetch_error(NODE_STATUS, node.node)
    if error and error.status == 596 and not error.lost:
        problem = f"Nodes that others refuse to talk to ({quote(error.detail)})"
        return Outage(Severity.WARNING, problem, error.advice)
    if is_down:
        advice = "Look at the console, and run systemctl status pveproxy pvedaemon there."
        return Outage(Severity.CRITICAL, "Nodes that do not answer, or only in part", advice)
    if reader.nodes[node.node].get("status") == "unknown":
        advice = "Run systemctl status pvestatd there."
        return Outage(Severity.WARNING, "Nodes that send no news of machines and storages", advice)
    return None


def check_node_load(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes on which more processes wait than run, and their busiest machines."""
    loads = {
        node.node: f"{node.node} ({node.load[-1]:.0f} on {node.cpus} cores)"
        for node in context.nodes
        if node.cpus and node.load and node.load[-1] > MAX_LOAD_PER_CORE * node.cpus
        if node.load[0] > node.cpus  # otherwise the overload has already ended
    }
    if loads:
        machines = [machine for machine in context.machines if machine.node in loads]
        busiest = explain_busiest(context.reader, machines)
        cause = busiest[0] if busiest else "Run top on the node to see why."
        text = (
            "The load of the last 15 min is too high, so that programs wait for CPU or disks: "
            f"{join_truncated(loads.values())}. {cause}"
        )
        yield Finding(Severity.WARNING, text, nodes=list(loads))


def check_node_memory(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes that have little free memory, and what uses it.

    The overview ignores memory that is filled by the ZFS cache (ARC), which shrinks on demand.
    """
    limit = FULL if context.is_cluster_wide else MEMORY_NOTICE_RATIO
    nodes = [node for node in context.nodes if share(node.memory_used, node.memory_total) >= limit]
    arc_sizes = fetch_arc_sizes(context.reader, [node.node for node in nodes])
    for node in nodes:
        arc_size = arc_sizes[node.node]
        is_full = share((node.memory_used or 0) - (arc_size or 0), node.memory_total) >= FULL
        if is_full or not context.is_cluster_wide:
            # Before Proxmox VE 9 the ARC size is unknown, and may account for most of the usage.
            severity = Severity.WARNING if is_full and arc_size is not None else Severity.NOTICE
            text = explain_memory(context.reader, context.machines, node, arc_size)
            yield Finding(severity, text, nodes=[node.node])


def check_shutdowns_and_crashes(context: RuleContext) -> Iterator[Finding]:
    """Report running bulk shutdowns, and nodes that booted without a prior shutdown."""
    reader, history = context.reader, context.history
    for task in history.running:
        if final_shutdown([task]):
            since = reader.times.format_range([task.start_time])
            text = (
                f"A bulk shutdown has been running on {task.node} since {since}: the node may go "
                "down next."
            )
            yield Finding(Severity.NOTICE, text, nodes=[task.node])
    boots = fetch_recent_boots(reader, history, context.online)
    if crashes := [boot for boot in boots if boot.is_crash]:
        boot_times = join_truncated(
            f"{boot.node} at about {reader.times.format_range([boot.time])}" for boot in crashes
        )
        text = f"Booted without a shutdown, as after a crash or power cut: {boot_times}."
        if len(crashes) > 1 and _probe_ha_in_use(reader):
            text += " HA also resets nodes that lose quorum."
        text += " Run journalctl -b -1 -e there to see what was before."
        yield Finding(Severity.WARNING, text, nodes=[boot.node for boot in crashes])


def _probe_ha_in_use(reader: ClusterReader) -> bool:
    return any(row.get("type") == "service" for row in reader.fetch_list(HA_STATUS))


def check_services(context: RuleContext) -> Iterator[Finding]:
    """Report enabled services that are not running. Nodes that are still booting are skipped."""
    reader = context.reader
    booted = [node for node in context.online if not probe_booting(reader, context.history, node)]
    nodes_by_service: dict[str, list[str]] = defaultdict(list)
    for node, service in reader.fetch_node_rows(SERVICES, booted):
        if _is_service_down(service):
            nodes_by_service[sanitize(service.get("service"), 40)].append(node)
    services_by_nodes: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for name, affected_nodes in nodes_by_service.items():
        services_by_nodes[tuple(affected_nodes)].append(name)
    for nodes, names in services_by_nodes.items():
        text = (
            f"Enabled, but not running on {join_truncated(nodes)}: {join_truncated(names)}. "
            f"Run systemctl status {' '.join(names)} there."
        )
        yield Finding(Severity.WARNING, text, nodes=nodes)


def _is_service_down(service: ServiceRow) -> bool:
    """Return True if an enabled service has failed, or if a pve* service was stopped.

    Other services can be stopped for a good reason, such as corosync on a standalone host, or one
    of two time daemons.
    """
    if not str(service.get("unit-state")).startswith("enabled"):
        return False
    if str(service.get("service")).startswith("pve"):
        return service.get("active-state") in ("failed", "inactive")
    return service.get("active-state") == "failed"


RULES = (
    Rule(Topic.NODES, "nodes", check_node_availability, (NODE_STATUS, CLUSTER_TASKS, ZFS_POOLS)),
    Rule(Topic.NODES, "memory", check_node_memory, (NODE_STATUS,)),
    Rule(Topic.NODES, "load", check_node_load, (NODE_STATUS,)),
    Rule(Topic.NODES, "crashes of nodes", check_shutdowns_and_crashes, (CLUSTER_TASKS, NODE_TASKS)),
    Rule(Topic.NODES, "services", check_services, (SERVICES,)),
)
