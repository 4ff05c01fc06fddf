"""list_infrastructure: the cluster's problems, backups, recent activity and nodes."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ...cluster.nodes.guest_memory import fetch_guest_memory_by_node
from ...cluster.nodes.load import fetch_arc_sizes
from ...cluster.nodes.nodes import fetch_nodes
from ...cluster.storage.storages import fetch_zfs_node_names
from ...diagnostics.explanations.kills import KILL_GAP_LABEL, explain_kills_in_cluster
from ...diagnostics.explanations.rates import describe_rates
from ...diagnostics.rules.base import (
    Finding,
    RuleContext,
    Severity,
    Trait,
    collect_endpoints,
    record_errors_as_unchecked,
    run_rules,
)
from ...diagnostics.rules.inside.overview import SKIPPED, fetch_guest_checks
from ...diagnostics.rules.registry import ALL_RULES
from ...diagnostics.rules.storage.space_users import fetch_findings_with_space_users
from ...diagnostics.timeline.build import Timeline, fetch_timeline
from ...diagnostics.usage.figures import format_usage
from ...models import Infrastructure, Node, Totals
from ...text.formatting import format_bytes, format_percent, join_present, pluralize
from ...text.period import Span
from ...text.times import DAY, TimeFormatter
from ...transport.api import Api
from ...transport.endpoints import PERMISSIONS
from ...transport.permissions import (
    AUDIT_PRIVILEGES,
    find_missing_privileges,
    format_audit_grant_commands,
    format_privileges,
)
from ...transport.quorum import fetch_quorum
from ...transport.reader import ClusterReader
from ..machines.filters import MAX_MACHINES_WITH_REQUESTED_DETAILS
from ..machines.qemu_states import record_unknown_qemu_states
from ..period import (
    PEAKS,
    PERIOD_ACTIVITY,
    build_period_and_section,
    fetch_period_timeline,
    open_list_reader,
)
from ..sections import (
    NOT_CHECKED,
    NOTES,
    PROBLEMS,
    Layout,
    Report,
    Section,
    explain_local_time,
    format_events,
    format_finding,
    format_not_checked,
    format_problems,
    record_missing_privileges,
    record_optional_timeouts,
)
from .node_usage import ClusterUsage, fetch_cluster_usage, fetch_figures_over_time

NO_PROBLEMS = "None found by the checks that ran."
CURRENT_STATE_HINT = "Call list_infrastructure without since for all problems, backups and nodes."
DETAILS_HINT = (
    "disk usage inside VMs, frozen VMs, boot orders without a disk, and address conflicts within a "
    "node: use list_machines with details=true, for up to "
    f"{MAX_MACHINES_WITH_REQUESTED_DETAILS} machines at a time"
)
NEVER_SEEN = (
    "VMs' own ZFS pools and network shares, and some kinds of VM freeze and address conflict "
    "(list_machines with details=true checks more addresses)"
)
ITEMS_NEVER_CHECKED = [
    "disk usage of containers' mount points",
    "whether backups still exist and can be restored",
]


class InfrastructureReport(Infrastructure, Report):
    """The result of list_infrastructure, plus the sections of its text output."""


def list_infrastructure(
    api: Api, since: str | None = None, until: str | None = None, wants_details: bool = False
) -> InfrastructureReport:
    """Query the cluster and all nodes concurrently, and run every health rule.

    If `since` is given, the result also has the events and the node usage of the requested period.
    Otherwise, `wants_details` adds the checks inside the guests.
    """
    endpoints = [PERMISSIONS, *collect_endpoints(ALL_RULES)]
    reader, period = open_list_reader(api, endpoints, since, until)
    horizon = min(reader.now - DAY, period.start if period else reader.now)
    context = RuleContext(reader, reader.nodes, horizon=horizon)
    usage_worker = api.submit(fetch_cluster_usage, context, period) if period else None
    activity_worker = api.submit(_fetch_activity, context, period)
    nodes_worker = api.submit(fetch_nodes_with_zfs_cache, reader, reader.nodes)
    rules = [rule for rule in ALL_RULES if not (period and rule.trait is Trait.OBSERVES_PAST)]
    findings = run_rules(rules, context)
    activity = activity_worker.result()
    # After the rules and the timeline, whose logs share a queue with those of the shutdowns
    activity = activity._replace(notes=_fetch_kills(context, period) + activity.notes)
    nodes = _fetch_nodes_with_guest_memory(context, nodes_worker.result())
    usage = usage_worker.result() if usage_worker else None
    over_time = fetch_figures_over_time(context, period, usage) if period and usage else []
    cluster, quorate = fetch_quorum(reader)
    local_time = explain_local_time(reader)
    record_missing_privileges(reader, "/", "/vms", "/storage", "/sdn", "/access")
    record_optional_timeouts(reader)
    guest_checks = fetch_guest_checks(context) if wants_details and not period else SKIPPED
    if guest_checks.has_read_guests:
        with record_errors_as_unchecked(reader, "which guests use a storage"):
            findings = fetch_findings_with_space_users(context, findings)
    with record_errors_as_unchecked(reader, "machines"):
        record_unknown_qemu_states(reader, context.fetch_machines())
    findings = sorted(findings + guest_checks.findings, key=lambda finding: finding.severity)
    api.raise_if_cancelled()

    problems = format_problems(findings)
    backups = _format_findings(
        [finding for finding in findings if finding.trait is Trait.DESCRIBES_BACKUPS], Severity.OK
    )
    others = [line for line in _format_findings(findings, Severity.OK) if line not in backups]
    observations = _format_findings(findings, Severity.INFO)
    inside_guests = NEVER_SEEN if guest_checks.has_run else DETAILS_HINT
    not_checked = [*format_not_checked(reader), inside_guests, *ITEMS_NEVER_CHECKED]
    notes = _explain_missing_privileges(reader)
    totals = _compute_node_totals(nodes)
    report = InfrastructureReport(
        attention=problems,
        good_news=backups + others,
        observations=observations,
        done=activity.lines,
        timeline=activity.events,
        not_seen=not_checked,
        cluster=cluster,
        quorate=quorate,
        summary=_summarize(totals, _count_measured_cpus(nodes), cluster, quorate),
        local_time=local_time,
        notes=notes,
        totals=totals,
        nodes=nodes,
    )
    report.layout = Layout(
        before_rows=[
            Section(PROBLEMS, problems or [NO_PROBLEMS]),
            Section("Backups", backups),
            Section("Other checks", others),
            Section("Observations", observations),
            Section(
                "Recent activity (last 24 hours)",
                format_events(activity.events, findings) + activity.notes,
            ),
        ],
        after_rows=[Section(NOT_CHECKED, not_checked), Section(NOTES, notes)],
    )
    if period and usage:
        times = reader.fetch_time_formatter()
        return _focus_on_period(report, findings, period, usage, over_time, times)
    return report


def _focus_on_period(
    report: InfrastructureReport,
    findings: list[Finding],
    span: Span,
    usage: ClusterUsage,
    over_time: list[str],
    times: TimeFormatter,
) -> InfrastructureReport:
    """Return a copy of the report whose text is about a period's events, peaks and usage.

    Of the current state, the text keeps only the critical problems. The fields keep everything.
    """
    period, introduction = build_period_and_section(span, usage.resolution, times)
    introduction.lines.extend(describe_rates(usage.nodes.values(), usage.peaks, usage.resolution))
    nodes = [replace(node, usage=usage.nodes.get(node.node)) for node in report.nodes]
    usage_lines = [
        f"{node.node}{_format_capacity(node)}: {format_usage(node.usage, period)}"
        for node in nodes
        if node.usage
    ]
    sections = [
        introduction,
        Section(PERIOD_ACTIVITY, report.done),
        Section(PEAKS, usage.peaks),
        Section("Node usage", usage_lines),
        Section("Storages, backups and IO wait over time", over_time),
        Section(PROBLEMS, _format_problems_of_period(findings, span)),
    ]
    notes = introduction.lines + over_time + report.notes
    focused = replace(report, period=period, peaks=usage.peaks, nodes=nodes, notes=notes)
    return focused.with_layout(report.layout._replace(before_rows=sections))


def _format_capacity(node: Node) -> str:
    if not node.cpus or not node.memory_total:
        return ""
    return f" ({pluralize(node.cpus, 'CPU')}, {format_bytes(node.memory_total)})"


def _format_problems_of_period(findings: list[Finding], span: Span) -> list[str]:
    """List the critical problems and the period's crashes. Count the other problems by level."""
    shown = format_problems(finding for finding in findings if _is_shown_in_period(finding, span))
    hidden = [finding.severity for finding in findings if not _is_shown_in_period(finding, span)]
    counts = [
        pluralize(hidden.count(severity), severity.name.lower())
        for severity in (Severity.WARNING, Severity.NOTICE)
        if severity in hidden
    ]
    if counts:
        return [*shown, f"Not shown: {' and '.join(counts)}. {CURRENT_STATE_HINT}"]
    return [*(shown or [NO_PROBLEMS]), CURRENT_STATE_HINT]


def _is_shown_in_period(finding: Finding, span: Span) -> bool:
    return finding.severity is Severity.CRITICAL or (
        finding.trait is Trait.DESCRIBES_CRASHES  # the timeline has each failed task
        and any(span.start <= time <= span.end for time in finding.times)
    )


def _fetch_activity(context: RuleContext, period: Span | None) -> Timeline:
    reader = context.reader
    with record_errors_as_unchecked(reader, "recent activity"):
        history = context.fetch_history()
        machines = context.fetch_machines()
        if period:
            return fetch_period_timeline(history, machines, period)
        return fetch_timeline(history, machines, reader.now - DAY, reader.now)
    return Timeline([], [])


def _fetch_kills(context: RuleContext, period: Span | None) -> list[str]:
    with record_errors_as_unchecked(context.reader, KILL_GAP_LABEL):
        return explain_kills_in_cluster(context.fetch_history(), context.fetch_machines(), period)
    return []


def fetch_nodes_with_zfs_cache(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return the named nodes. Each one that has a ZFS storage includes the size of its cache."""
    arc_sizes = {}
    with record_errors_as_unchecked(reader, "ZFS cache size"):
        zfs_nodes = fetch_zfs_node_names(reader)
        arc_sizes = fetch_arc_sizes(reader, zfs_nodes.intersection(names, reader.online))
    return [
        replace(node, zfs_cache=arc_sizes.get(node.node)) if node.memory_used else node
        for node in fetch_nodes(reader, names)
    ]


def _fetch_nodes_with_guest_memory(context: RuleContext, nodes: list[Node]) -> list[Node]:
    memory = {}
    with record_errors_as_unchecked(context.reader, "guests' memory"):
        memory = fetch_guest_memory_by_node(context.reader, context.fetch_all_machines())
    return [
        replace(node, guest_memory=memory.get(node.node)) if node.status == "online" else node
        for node in nodes
    ]


def _format_findings(findings: list[Finding], severity: Severity) -> list[str]:
    return [format_finding(f) for f in findings if f.severity is severity]


def _explain_missing_privileges(reader: ClusterReader) -> list[str]:
    """Say which audit privileges the token lacks, and give the commands that grant them."""
    missing = find_missing_privileges(reader.fetch(PERMISSIONS), AUDIT_PRIVILEGES)
    if not missing:
        return []
    commands = format_audit_grant_commands(reader.fetch_dict(PERMISSIONS), reader.settings)
    problem = f"The token {reader.settings.token_id} lacks {format_privileges(missing)}."
    return [f"{problem} To fix this, run on a node as root: {'; '.join(commands)}"]


def _compute_node_totals(nodes: list[Node]) -> Totals:
    """Add up the nodes that respond. The CPU usage is weighted by their CPUs."""
    online = [node for node in nodes if node.status == "online"]
    not_responding = sum(bool(node.online_in_cluster) for node in nodes)
    measured_cpus = _count_measured_cpus(nodes)
    busy_cpus = sum((node.cpu or 0) * (node.cpus or 0) for node in online)
    return Totals(
        nodes=len(nodes),
        online=len(online) + not_responding,
        not_responding=not_responding,
        cpu=round(busy_cpus / measured_cpus, 4) if measured_cpus else None,
        cpus=_add_up(node.cpus for node in online),
        memory_used=_add_up(node.memory_used for node in online),
        memory_total=_add_up(node.memory_total for node in online),
    )


def _count_measured_cpus(nodes: list[Node]) -> int | None:
    """Count the CPUs of the nodes that report their CPU usage, which only pvestatd measures."""
    return _add_up(node.cpus for node in nodes if node.status == "online" and node.cpu is not None)


def _add_up(values: Iterable[int | None]) -> int | None:
    """Add up the known values. Return None if there are none."""
    return sum(filter(None, values)) or None


def _summarize(
    totals: Totals, measured_cpus: int | None, cluster: str | None, quorate: bool | None
) -> str:
    """Summarise the cluster in one line. Example: Cluster lab: 3 of 3 nodes online, quorate ..."""
    online = f"{totals.online} of {pluralize(totals.nodes, 'node')} online"
    if totals.not_responding:
        online += f" ({totals.not_responding} not responding)"
    if quorate is not None:
        name = f"Cluster {cluster}" if cluster else "Cluster"
        online = f"{name}: {online}, {'quorate' if quorate else 'NOT QUORATE'}"
    cpu = memory = None
    if totals.cpu is not None and measured_cpus:
        noun = "CPU" if measured_cpus == totals.cpus else "measured CPU"
        cpu = f"CPU {format_percent(totals.cpu)} of {pluralize(measured_cpus, noun)}"
    if totals.memory_total and totals.memory_used:
        memory = f"memory {format_bytes(totals.memory_total, totals.memory_used)}"
    return join_present(online, cpu, memory)
