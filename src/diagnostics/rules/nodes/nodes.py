"""Report node problems: outages, high load, low memory, crashes and stopped services."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import NamedTuple, TypedDict

from ....cluster.disks.zfs_pools import ZFS_POOLS
from ....cluster.history.boots import (
    fetch_last_shutdown,
    is_shutdown_task,
    probe_booting,
    probe_shutting_down,
)
from ....cluster.history.outages import fetch_ends_of_metrics
from ....cluster.history.stop_times import StopWindow
from ....cluster.nodes.load import fetch_arc_sizes
from ....cluster.nodes.nodes import (
    fetch_cluster_members,
    fetch_nodes,
    fetch_unresponsive_nodes,
    probe_daemon_refusing,
)
from ....cluster.tasks.task_lists import CLUSTER_TASKS, NODE_TASKS
from ....models import FULL, Node, share
from ....text.formatting import (
    format_command_advice,
    group_by,
    inflect,
    join_present,
    join_truncated,
    pluralize,
)
from ....text.names import format_names_or_count
from ....text.sanitize import quote, sanitize
from ....text.times import MINUTE, TimeFormatter
from ....transport.cache import Ttl
from ....transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ....transport.endpoints import CLUSTER_STATUS, NODE_STATUS
from ....transport.errors import TokenRejectedByNodeError
from ....transport.quorum import IDLE_SERVICE_STATES
from ....transport.reader import ClusterReader
from ....transport.values import parse_bool, parse_rows
from ...explanations.load import explain_busiest_machines, explain_node_memory
from ...explanations.nodes import OFFLINE_NODE_ADVICE
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait
from .crashes import check_crashes

MAX_LOAD_PER_CPU = 2
MAX_REBOOT_DURATION = 10 * MINUTE  # counted from the shutdown of the node's machines
MEMORY_REMARK_RATIO = 0.8  # from this usage on, the list for a node says what uses its memory
# Unlike a restart, a reload does not abort running backups.
RELOAD_ADVICE = "If both are running, API workers may be stuck: run systemctl reload pvedaemon."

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


class NodeOutage(NamedTuple):
    """A node's availability problem, such as being offline, with advice on how to fix it.

    Nodes that have the same problem are reported in one finding.
    """

    severity: Severity
    problem: str  # follows "pve1 is" or "pve1, pve2 are"
    advice: str = ""
    command: str = ""  # to run on each node; it comes before the advice
    is_member: bool = False  # corosync reports the node online, but the API does not respond


def check_offline_nodes(context: RuleContext) -> Iterator[Finding]:
    return _check_outages(context, context.reader.offline.intersection(context.node_names))


def check_node_availability(context: RuleContext) -> Iterator[Finding]:
    """Report the online nodes that fail to answer some API requests."""
    return _check_outages(context, context.online)


def _check_outages(context: RuleContext, names: Collection[str]) -> Iterator[Finding]:
    reader = context.reader
    statuses = fetch_nodes(reader, names)
    unresponsive = fetch_unresponsive_nodes(reader, names)
    outages = {n.node: _fetch_node_outage(context, n, n.node in unresponsive) for n in statuses}
    for outage, nodes in group_by(outages, outages.get).items():
        if not outage:
            continue
        machines = [machine for machine in context.fetch_all_machines() if machine.node in nodes]
        if outage.severity is Severity.WARNING:  # the node is up, so its machines are not at risk
            machines = []
        text = f"{inflect(nodes, 'Node', 'Nodes')} {join_truncated(nodes)}"
        text += f" {inflect(nodes, 'is', 'are')} {outage.problem}."
        if context.topic > Topic.STATUS and reader.offline.issuperset(nodes):
            text += _explain_ends_of_metrics(context, nodes)
        if machines:
            text += f" Affected machines: {format_names_or_count(machines)}."
        if outage.is_member:
            text += _explain_forwarding_addresses(reader, nodes)
        command = outage.command and format_command_advice(nodes, outage.command)
        yield Finding(outage.severity, join_present(text, command, outage.advice, separator=" "))


def _fetch_node_outage(
    context: RuleContext, node: Node, is_unresponsive: bool
) -> NodeOutage | None:
    reader = context.reader
    shutdown = fetch_last_shutdown(reader, node.node)
    is_down = node.status == "offline" or is_unresponsive
    if is_down and shutdown and shutdown.start_time > reader.now - MAX_REBOOT_DURATION:
        advice = "Check again in a few minutes."
        return NodeOutage(Severity.NOTICE, "shutting down or rebooting", advice)
    if node.status == "offline":
        if shutdown:
            when = reader.fetch_time_formatter().format_when(shutdown.start_time)
            problem = f"offline after a bulk shutdown {when}, as when a node is shut down"
            advice = "If it should be running, check power and console."
            return NodeOutage(Severity.CRITICAL, problem, advice)
        return NodeOutage(Severity.CRITICAL, "offline", OFFLINE_NODE_ADVICE)
    error = reader.fetch_error(NODE_STATUS, node.node)
    if isinstance(error, TokenRejectedByNodeError):
        problem = "rejecting the API token, although the cluster accepts it"
        return NodeOutage(Severity.WARNING, problem, error.advice)
    if error and error.status == 596 and not error.lost:
        problem = f"rejected by the other nodes: {quote(error.detail)}"
        return NodeOutage(Severity.WARNING, problem, error.advice)
    if is_down:
        command = "systemctl status pveproxy pvedaemon"
        # Stuck workers cause a timeout. 595 means that no connection was made.
        is_refused = (error and error.status == 595) or probe_daemon_refusing(reader, node.node)
        reload = "" if is_refused else RELOAD_ADVICE
        if node.online_in_cluster:
            problem = "online in the cluster, but not responding to API requests"
            return NodeOutage(Severity.CRITICAL, problem, reload, command, is_member=True)
        problem = "not responding to some or all requests"
        advice = reload if node.status == "online" else ""
        return NodeOutage(Severity.CRITICAL, problem, advice, command)
    is_silent = reader.nodes[node.node].get("status") == "unknown"
    if is_silent and not reader.pvestatd.probe_starting(node.node):
        problem = 'shown as "unknown", so machine and storage figures may be old or missing'
        advice = _explain_stuck_shutdown(context, node.node) if shutdown else ""
        return NodeOutage(Severity.WARNING, problem, advice, "systemctl status pvestatd")
    return None


def _explain_stuck_shutdown(context: RuleContext, node: str) -> str:
    """A shutdown stops pvestatd before it waits for HA. Return "" if HA has nothing to wait for."""
    machines = (machine for machine in context.fetch_all_machines() if machine.node == node)
    if not any(machine.managed and machine.ha not in IDLE_SERVICE_STATES for machine in machines):
        return ""
    return (
        "The node may be stuck in a shutdown, waiting for an HA machine that cannot move. Run "
        f"systemctl list-jobs on {node}, which would list that shutdown."
    )


def _explain_ends_of_metrics(context: RuleContext, nodes: list[str]) -> str:
    """Give the measurement, with a leading space. A node may have been online for hours more."""
    times = context.reader.fetch_time_formatter()
    windows = fetch_ends_of_metrics(context.fetch_history(), nodes)
    groups = group_by(windows, lambda node: _format_window(windows[node], times))
    return "".join(
        f" The metrics of {join_truncated(group)} ended {when}." for when, group in groups.items()
    )


def _format_window(window: StopWindow, times: TimeFormatter) -> str:
    if window.is_exact:
        return times.format_when(window.time, is_estimate=True)
    return times.format_when(window.earliest, window.latest)


def _explain_forwarding_addresses(reader: ClusterReader, nodes: list[str]) -> str:
    """Name the IP address to which Proxmox forwards the API requests for each given node."""
    members = fetch_cluster_members(reader)
    addresses = join_truncated(
        f"{node} to {sanitize(members[node]['ip'], 50)}"
        for node in nodes
        if members[node].get("ip") and not parse_bool(members[node].get("local"))
    )
    if not addresses:
        return ""
    return (
        f" Proxmox forwards requests for {addresses}. Check that the other nodes can reach port "
        f"8006 at {inflect(nodes, 'that address', 'those addresses')}."
    )


def check_node_load(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes with a high load average per CPU, and name their busiest machines."""
    loads = {
        node.node: f"{node.node} ({node.load[-1]:.0f} on {pluralize(node.cpus, 'CPU')})"
        for node in context.fetch_nodes()
        if node.cpus and node.load and node.load[-1] > MAX_LOAD_PER_CPU * node.cpus
        if node.load[0] > node.cpus  # otherwise the overload has already ended
    }
    if loads:
        machines = [machine for machine in context.fetch_all_machines() if machine.node in loads]
        busiest = explain_busiest_machines(context.reader, machines)
        cause = busiest[0] if busiest else format_command_advice(list(loads), "top")
        text = (
            f"The 15-minute load is high on {join_truncated(loads.values())}, so processes are "
            f"waiting for CPU or disk. {cause}"
        )
        yield Finding(Severity.WARNING, text)


def check_node_memory(context: RuleContext) -> Iterator[Finding]:
    """Report the nodes that are low on memory, and what uses their memory."""
    limit = MEMORY_REMARK_RATIO if context.topic is Topic.NODE else FULL
    nodes = [n for n in context.fetch_nodes() if share(n.memory_used, n.memory_total) >= limit]
    arc_sizes = fetch_arc_sizes(context.reader, [node.node for node in nodes])
    for node in nodes:
        arc_size = arc_sizes[node.node]
        # The ZFS cache (ARC) counts as free memory here, because it shrinks on demand.
        if share((node.memory_used or 0) - (arc_size or 0), node.memory_total) >= FULL:
            # Before Proxmox VE 9 the ARC size is unknown, and may account for most of the usage.
            severity = Severity.NOTICE if arc_size is None else Severity.WARNING
        elif context.topic is Topic.NODE:
            severity = Severity.INFO
        else:
            continue
        text = explain_node_memory(context.reader, context.fetch_all_machines(), node, arc_size)
        yield Finding(severity, text)


def check_shutdowns(context: RuleContext) -> Iterator[Finding]:
    """Report the bulk shutdowns that may be the start of a node's shutdown."""
    for task in context.fetch_history().running:
        if is_shutdown_task(task) and task.node in context.node_names:
            since = context.reader.fetch_time_formatter().format_with_age(task.start_time)
            text = (
                f"A bulk shutdown has been running on {task.node} since {since}. The node may "
                "shut down next."
            )
            yield Finding(Severity.NOTICE, text)


def check_services(context: RuleContext) -> Iterator[Finding]:
    """Report enabled services that are not running, except on nodes that boot or shut down."""
    reader = context.reader
    history = context.fetch_history()
    settled = [
        node
        for node in context.online
        if not (probe_booting(history, node) or probe_shutting_down(history, node))
    ]
    nodes_by_service: dict[str, list[str]] = defaultdict(list)
    for node, service in reader.fetch_node_rows(SERVICES, settled):
        name = sanitize(service.get("service"), 40)
        # `check_node_availability` reports a node whose pvestatd has fallen silent.
        if _is_service_down(service) and (name != "pvestatd" or node in reader.reporting):
            nodes_by_service[name].append(node)
    services_by_nodes = group_by(nodes_by_service, lambda name: tuple(nodes_by_service[name]))
    for nodes, names in services_by_nodes.items():
        noun = inflect(names, "Service", "Services")
        verb = inflect(names, "is", "are")
        advice = format_command_advice(nodes, f"systemctl status {' '.join(names)}")
        text = (
            f"{noun} {join_truncated(names)} {verb} enabled but not running on "
            f"{join_truncated(nodes)}. {advice}"
        )
        yield Finding(Severity.WARNING, text)


def check_corosync(context: RuleContext) -> Iterator[Finding]:
    """Report the cluster nodes on which the corosync service is disabled.

    A boot still starts the service, because pve-cluster.service has Wants=corosync.service.
    """
    reader = context.reader
    # Booting nodes are checked too. Without corosync, a node waits for quorum forever, so it never
    # finishes booting.
    nodes = [
        node
        for node, service in reader.fetch_node_rows(SERVICES, context.online)
        if service.get("service") == "corosync" and service.get("unit-state") == "disabled"
    ]
    # `is_quorate` is None on a standalone host, which does not need corosync.
    if nodes and context.fetch_quorum() is not None:
        for node in nodes:
            reader.invalidate(SERVICES, node)
        advice = format_command_advice(nodes, "systemctl enable --now corosync")
        text = (
            f"Service corosync is disabled on {join_truncated(nodes)}. A node needs it to be part "
            f"of the cluster. {advice}"
        )
        yield Finding(Severity.WARNING, text)


def _is_service_down(service: ServiceRow) -> bool:
    """Return True if an enabled service should be running but is not."""
    if not str(service.get("unit-state")).startswith("enabled"):
        return False
    if str(service.get("service")).startswith("pve"):
        return service.get("active-state") in ("failed", "inactive")
    # Other services may be stopped for a good reason. A standalone host does not run corosync, and
    # only one of two installed time daemons runs.
    return service.get("active-state") == "failed"


RULES = (
    Rule("nodes", Topic.STATUS, check_offline_nodes, (CLUSTER_TASKS,)),
    Rule(
        "nodes",
        Topic.MACHINE,
        check_node_availability,
        (NODE_STATUS, CLUSTER_TASKS, ZFS_POOLS),
    ),
    Rule("node memory", Topic.MACHINE, check_node_memory, (NODE_STATUS,), Trait.DESCRIBES_LOAD),
    Rule("node load", Topic.MACHINE, check_node_load, (NODE_STATUS,)),
    Rule("nodes", Topic.MACHINE, check_shutdowns, (CLUSTER_TASKS,)),
    Rule(
        "node crashes",
        Topic.MACHINE,
        check_crashes,
        (CLUSTER_TASKS, NODE_TASKS),
        Trait.DESCRIBES_CRASHES,
    ),
    Rule("services", Topic.NODE, check_services, (SERVICES,)),
    Rule("services", Topic.NODE, check_corosync, (SERVICES, CLUSTER_STATUS)),
)
