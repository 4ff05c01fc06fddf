"""Report the health of HA: its arming, its daemons, nodes in maintenance, and their clocks."""

from collections.abc import Iterable, Iterator

from ....cluster.history.boots import probe_booting, probe_shutting_down
from ....cluster.history.stops import fetch_last_stops
from ....cluster.nodes.nodes import fetch_nodes_in_maintenance, probe_unreachable
from ....cluster.nodes.stale_replicas import fetch_stale_replicas
from ....models import Machine
from ....text.formatting import (
    format_command_advice,
    format_duration,
    inflect,
    join_truncated,
    pluralize,
)
from ....text.names import join_machine_labels
from ....text.sanitize import quote, sanitize
from ....text.times import MINUTE
from ....transport.endpoints import HA_STATUS, HaStatusRow
from ....transport.quorum import OLD_TIMESTAMP_MARKER
from ....transport.reader import ClusterReader
from ....transport.time_zone import NODE_TIME
from ....transport.values import parse_bool, parse_int
from ...explanations.machines import HA_STATES
from ..base import Finding, Rule, RuleContext, Severity, Topic

# HA's daemons write a timestamp every 10 s. An old one means a dead daemon or a late clock.
TIME_DRIFT_MARKER = "time drift"  # in a daemon's status from a difference of 2 s
SIGNIFICANT_CLOCK_LAG = 20  # seconds by which a clock must be late to look like a dead daemon
MAX_RESTART_WAIT = 5 * MINUTE  # HA usually starts a guest that has stopped within 20 s


def check_ha(context: RuleContext) -> Iterator[Finding]:
    """Report what keeps HA from protecting its machines, or confirm that nothing does."""
    reader = context.reader
    rows = reader.fetch_list(HA_STATUS)
    if not all(parse_bool(row.get("quorate", 1)) for row in rows):
        return  # without quorum, no daemon can write its timestamp
    services = [row for row in rows if row.get("type") == "service"]
    if not any(context.covers(_parse_vm_id(row)) for row in services):
        if services and context.topic is Topic.NODE:  # maintenance moves a node's machines away
            yield from _check_maintenance(context, context.online)
        return  # HA manages none of the machines
    is_disarmed = any(row.get("armed-state") in ("disarmed", "disarming") for row in rows)
    if is_disarmed:
        text = (
            "HA is disarmed, so it will not restart or move any machine. When the maintenance is "
            "over, arm it in Datacenter > HA."
        )
        yield Finding(Severity.CRITICAL, text)
    problems = [
        *_check_starting_machines(context, services),
        *_check_machines_left_off(context, services),
        *_check_maintenance(context, reader.online),
    ]
    yield from problems
    # HA keeps the rows of nodes that were removed from the cluster.
    suspect_rows = [
        row for row in rows if row.get("node") in reader.nodes and _has_bad_timestamp(row)
    ]
    if suspect_rows:
        yield from _check_timestamps(context, suspect_rows)
    elif not (is_disarmed or problems):
        yield from _report_if_healthy(context, rows, services)


def _check_starting_machines(
    context: RuleContext, services: list[HaStatusRow]
) -> Iterator[Finding]:
    """Report the machines that HA has yet to start, as while an LRM waits for its lock."""
    if waiting := _fetch_idle_stopped_machines(context, services, "starting"):
        verb = inflect(waiting, "it is", "they are")
        text = f"HA wants {join_machine_labels(waiting)} running, but {verb} stopped"
        yield Finding(Severity.WARNING, f"{text} (HA state starting). See Datacenter > HA.")


def _check_machines_left_off(
    context: RuleContext, services: list[HaStatusRow]
) -> Iterator[Finding]:
    """Report the machines that stay off although HA's state is "started".

    That state remains after a crash or a VM's reboot, while the start waits for a worker.
    """
    reader = context.reader
    history = context.fetch_history()
    since = reader.now - MAX_RESTART_WAIT
    stopped = [
        machine
        for machine in _fetch_idle_stopped_machines(context, services, "started")
        if reader.fetch_boot_time(machine.node) <= since
        if not probe_shutting_down(history, machine.node)
    ]
    stops = [stop.outdated or stop for stop in fetch_last_stops(history, stopped, ["hour", "day"])]
    if waiting := [stop.machine for stop in stops if stop.bounds[1] <= since]:
        text = (
            f"HA wants {join_machine_labels(waiting)} running, but has not started "
            f"{inflect(waiting, 'it', 'them')} after {format_duration(MAX_RESTART_WAIT)} or more. "
            "HA's workers may be busy, as with slow shutdowns. See Datacenter > HA."
        )
        yield Finding(Severity.WARNING, text)
    # Without metrics, a machine may have been off for hours, or only for a moment.
    if undated := [stop.machine for stop in stops if stop.bounds[0] <= since < stop.bounds[1]]:
        text = (
            f"HA wants {join_machine_labels(undated)} running, but "
            f"{inflect(undated, 'it is', 'they are')} stopped. If HA has not started "
            f"{inflect(undated, 'it', 'them')} in a minute, see Datacenter > HA."
        )
        yield Finding(Severity.NOTICE, text)


def _fetch_idle_stopped_machines(
    context: RuleContext, services: list[HaStatusRow], state: str
) -> list[Machine]:
    """Return the stopped machines that have no running task, and this state in HA's status."""
    vm_ids = {_parse_vm_id(row) for row in services if row.get("state") == state}
    return [
        machine
        for machine in context.fetch_machines()
        if machine.vm_id in vm_ids and machine.status == "stopped" and not machine.task
    ]


def _check_maintenance(context: RuleContext, online: Iterable[str]) -> Iterator[Finding]:
    """Report the nodes in maintenance mode, which lasts even through a reboot."""
    nodes = [
        node
        for node in sorted(fetch_nodes_in_maintenance(context.reader).intersection(online))
        if not probe_shutting_down(context.fetch_history(), node)  # a shutdown sets the mode too
    ]
    if nodes:
        subject = inflect(nodes, f"Node {nodes[0]} is", f"Nodes {join_truncated(nodes)} are")
        text = (
            f"{subject} in HA maintenance, so HA moves no machine to "
            f"{inflect(nodes, 'it', 'them')}. When the work on {inflect(nodes, 'the', 'a')} node "
            "is done, run ha-manager crm-command node-maintenance disable "
            f"{inflect(nodes, nodes[0], 'NODE')}."
        )
        yield Finding(Severity.NOTICE, text)


def _parse_vm_id(service: HaStatusRow) -> int | None:
    return parse_int(str(service.get("id")).rpartition(":")[2])  # Example: service:vm:100


def _has_bad_timestamp(row: HaStatusRow) -> bool:
    status = str(row.get("status"))
    return OLD_TIMESTAMP_MARKER in status or TIME_DRIFT_MARKER in status


def _report_if_healthy(
    context: RuleContext, rows: list[HaStatusRow], services: list[HaStatusRow]
) -> Iterator[Finding]:
    """Yield an OK finding if the HA manager is active and no node or HA resource has a problem."""
    has_master = any(
        row.get("type") == "master" and "(active" in row.get("status", "") for row in rows
    )
    states = {row.get("state") for row in services} | {
        machine.ha for machine in context.fetch_machines()
    }
    managed = [row for row in services if row.get("state") != "ignored"]
    if not (has_master and managed and states.isdisjoint(HA_STATES)):
        return
    reader = context.reader
    replicas = fetch_stale_replicas(reader, context.fetch_machines(), context.fetch_all_machines())
    if any(replica.is_used_by_ha for replica in replicas):
        return
    if not reader.offline and not any(probe_unreachable(reader, node) for node in context.online):
        count = pluralize(len(managed), "machine")
        text = (
            f"HA is active and manages {count}. Its own status has no errors, which does not show "
            "whether a machine could start on another node."
        )
        yield Finding(Severity.OK, text)


def _check_timestamps(context: RuleContext, suspect_rows: list[HaStatusRow]) -> Iterator[Finding]:
    """Report the HA daemons whose status timestamp is too old or has drifted.

    Either the daemon is dead or a node's clock is wrong. Comparing the nodes' clocks shows which.
    """
    reader = context.reader
    nodes = [node for node in reader.online if not probe_booting(context.fetch_history(), node)]
    daemons = [
        row for row in suspect_rows if row["node"] in nodes and row["node"] in context.online
    ]
    if not daemons:
        return
    lags = _fetch_clock_lags(reader, nodes)
    stale = [
        row
        for row in daemons
        if OLD_TIMESTAMP_MARKER in row["status"]
        and lags.get(row["node"], 0) < SIGNIFICANT_CLOCK_LAG
    ]
    if len(stale) < len(daemons):
        yield _build_clock_lag_finding(lags)
    if stale:
        # The node that serves the request compares each timestamp with its own clock.
        rows = reader.fetch_list(HA_STATUS)
        responding_nodes = {row.get("node") for row in rows if row.get("type") == "quorum"} - {None}
        are_clocks_known = responding_nodes | {row["node"] for row in stale} <= lags.keys()
        yield _build_stale_daemon_finding(stale, are_clocks_known)


def _fetch_clock_lags(reader: ClusterReader, nodes: list[str]) -> dict[str, int]:
    """Return each node's clock lag in seconds, relative to the node with the latest time.

    A node is omitted if its time cannot be fetched.
    """
    reader.prefetch(NODE_TIME, nodes=nodes)
    clocks = {}
    for node in nodes:
        if (clock := parse_int(reader.fetch_dict(NODE_TIME, node).get("time"))) is not None:
            clocks[node] = clock
    fastest = max(clocks.values(), default=0)
    return {node: fastest - clock for node, clock in clocks.items()}


def _build_clock_lag_finding(lags: dict[str, int]) -> Finding:
    late = {node: lag for node, lag in lags.items() if lag > 1}
    text = "The nodes' clocks differ, but HA needs them in sync."
    if late:
        amounts = (f"{format_duration(lag)} on {node}" for node, lag in late.items())
        text += f" The lag behind the fastest clock is {join_truncated(amounts)}."
    return Finding(Severity.WARNING, f"{text} Run chronyc tracking on each node.")


def _build_stale_daemon_finding(daemons: list[HaStatusRow], are_clocks_known: bool) -> Finding:
    statuses = [
        f"{sanitize(row['id'], 80)} reports {quote(sanitize(row['status']))}" for row in daemons
    ]
    text = f"HA may not be protecting all its machines: {join_truncated(statuses, '; ')}."
    commands = "systemctl status pve-ha-crm pve-ha-lrm"
    if not are_clocks_known:
        text += " A late clock looks the same, and the nodes' clocks could not be compared."
        commands += " and chronyc tracking"
    nodes = sorted({row["node"] for row in daemons})
    return Finding(Severity.CRITICAL, f"{text} {format_command_advice(nodes, commands)}")


RULES = (Rule("HA", Topic.MACHINE, check_ha, (HA_STATUS,)),)
