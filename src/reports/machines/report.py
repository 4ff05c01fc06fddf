"""list_machines: find the machines that match the filters, and summarise them and their details."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from ...cluster.backups.guest_names import fetch_machines_with_names
from ...cluster.guests.agent import fetch_machines_with_address, forget_silence
from ...cluster.guests.consistent_state import fetch_machines_and_history
from ...cluster.guests.machines import GUEST_LIST_ENDPOINTS, fetch_machines
from ...cluster.guests.networks import parse_ip, parse_mac
from ...cluster.nodes.reboot_impact import REBOOT_ENDPOINTS
from ...cluster.tasks.task_lists import CLUSTER_TASKS, NODE_TASKS, TaskHistory
from ...diagnostics.explanations.load import explain_high_disk_waits
from ...diagnostics.explanations.rates import describe_rates
from ...diagnostics.rules.base import Topic, collect_endpoints
from ...diagnostics.rules.registry import select_rules
from ...models import FULL, Machine, Machines
from ...text.formatting import format_percent, join_truncated, pluralize
from ...text.period import Span
from ...text.sanitize import quote
from ...text.times import DAY
from ...transport.api import Api
from ...transport.deadlines import LIST_TIMEOUT, LONGER_LIST_TIMEOUT
from ...transport.endpoint import Endpoint
from ...transport.endpoints import PERMISSIONS, RESOURCES
from ...transport.quorum import QUORUM_ENDPOINTS
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE
from ..period import PEAKS, PERIOD_ACTIVITY, build_period_and_section, open_list_reader
from ..sections import (
    NOTES,
    PROBLEMS,
    Layout,
    Report,
    Section,
    build_not_checked_section,
    collect_notes,
    explain_empty_list,
    explain_local_time,
    format_events,
    format_problems,
    record_missing_privileges,
)
from .details.activity import fetch_destroyed_machines
from .details.addresses import describe_missing_addresses
from .filters import (
    MAX_MACHINES_WITH_DEFAULT_DETAILS,
    MAX_MACHINES_WITH_REQUESTED_DETAILS,
    QEMU_STATES,
    Filters,
    describe_filter_caveats,
    suggest_alternatives,
)
from .qemu_states import record_unknown_qemu_states
from .runner import fetch_details, run_fetcher
from .selection import MAX_MACHINES_WITH_FULL_HISTORY, Details, Selection

STATUS_ORDER = {"running": 0, "stopped": 1, "unknown": 3, "template": 4}  # all others are 2
MAX_TAGS = 100
MIN_LISTED_FILE_SYSTEMS = 5  # more are listed if more are nearly full


class MachineReport(Machines, Report):
    """The result of list_machines, plus the sections of its text output."""


def list_machines(
    api: Api,
    filters: Filters,
    since: str | None = None,
    until: str | None = None,
    wants_details: bool = False,
    shows_notes: bool = False,
) -> MachineReport:
    """Return the machines that match the filters, with their details, problems and notes."""
    endpoints = _choose_endpoints_to_prefetch(filters)
    timeout = LONGER_LIST_TIMEOUT if wants_details else LIST_TIMEOUT
    reader, period = open_list_reader(api, endpoints, since, until, filters.node, timeout)
    if filters.node:
        filters = replace(filters, node=reader.resolve_node(filters.node))
    selection, search_notes = _fetch_selection(reader, filters, period, wants_details)
    selection = replace(selection, shows_notes=shows_notes)
    filters = selection.filters
    details = Details(notes=search_notes)
    if not selection.shown and not search_notes:
        details = _explain_no_match(selection)
    if selection.shown or filters.whole_node:
        details.merge(fetch_details(selection))
    selection = selection.with_details(details)
    record_unknown_qemu_states(reader, _list_machines_with_reported_states(selection))
    usages = (machine.usage for machine in selection.shown)
    figures = details.peaks + details.load_causes + details.load
    details.notes += describe_rates(usages, figures, details.resolution)
    details.notes += describe_filter_caveats(filters, selection.all_machines, bool(selection.shown))
    if filters.pool and not any(machine.pool for machine in selection.all_machines):
        details.notes += explain_empty_list(reader, "/pool")
    if not selection.all_machines:
        details.notes += explain_empty_list(reader, "/vms")
    else:
        record_missing_privileges(reader, "/vms")
    api.raise_if_cancelled()
    return _build_report(selection, details)


def _list_machines_with_reported_states(selection: Selection) -> list[Machine]:
    """Return the machines for which a row or the status filter relies on pvestatd's report."""
    filters = selection.filters
    if filters.status in QEMU_STATES:
        running_ids = replace(filters, status="running").select_ids(selection.all_machines)
        return [machine for machine in selection.all_machines if machine.vm_id in running_ids]
    return [] if selection.is_detailed else selection.shown


def _build_report(selection: Selection, details: Details) -> MachineReport:
    """Arrange the machine details into sections, and build the result of list_machines."""
    reader = selection.reader
    period = None
    before_rows = []  # the sections that the caller requested with `since` or `details`
    findings = sorted(details.findings, key=lambda finding: finding.severity)
    advice = details.reboot_risks + details.reboot_outcomes + details.reboot_facts
    tables, load = _build_usage_sections(details)
    after_rows = [tables, Section(PROBLEMS, format_problems(findings))]
    if node := selection.filters.node:
        after_rows.append(Section(f"If {node} is rebooted", advice))
    after_rows.append(load)
    if selection.period:
        period, introduction = build_period_and_section(
            selection.period, details.resolution, reader.fetch_time_formatter()
        )
        before_rows += [
            introduction,
            Section("Usage", details.usage),
            Section(PEAKS, details.peaks),
        ]
    if selection.has_many_machines and selection.is_detailed:
        lines = summarize_machine_details(selection.shown) + details.unused_disks
        before_rows.append(Section("Disks and snapshots", lines))
    before_rows.append(Section("Disk sizes by storage", details.storage_totals))
    # `timeline` has the events, so the notes need only say which events are missing.
    notes = collect_notes(
        reader, [*before_rows, *after_rows, Section(NOTES, details.activity + details.notes)]
    )
    if period:
        events = [event.text for event in details.timeline]
        before_rows.append(Section(PERIOD_ACTIVITY, events + details.activity))
    elif selection.has_few_machines:  # for more machines, the overview has the recent activity
        events = format_events(details.timeline, findings)
        after_rows.append(Section("History", events + details.activity))
    after_rows += [Section(NOTES, details.notes), build_not_checked_section(reader)]
    return MachineReport(
        summary=_summarize(selection),
        local_time=explain_local_time(reader),
        notes=notes,
        machines=list(map(_limit_tags, selection.shown)),
        total=len(selection.shown),
        timeline=details.timeline,
        period=period,
    ).with_layout(Layout(before_rows, after_rows))


def _build_usage_sections(details: Details) -> tuple[Section, Section]:
    """Return the past usage and the load. The first that needs the note on disk waits has it."""
    tables_note = explain_high_disk_waits(details.table_disk_waits)
    load_note = [] if tables_note else explain_high_disk_waits(details.disk_waits)
    return (
        Section("Usage over time", details.usage_tables + tables_note),
        Section("Load", details.load_causes + load_note + details.load),
    )


def _limit_tags(machine: Machine) -> Machine:
    """Proxmox allows so many tags that one row could fill the whole answer."""
    if len(machine.tags) <= MAX_TAGS:
        return machine
    return replace(machine, tags=machine.tags[:MAX_TAGS], more_tags=len(machine.tags) - MAX_TAGS)


def _choose_endpoints_to_prefetch(filters: Filters) -> list[Endpoint[Any]]:
    """Return the endpoints to prefetch while the list of machines is still loading."""
    endpoints: list[Endpoint[Any]] = [
        RESOURCES,
        *QUORUM_ENDPOINTS,
        CLUSTER_TASKS,
        CLUSTER_STORAGE,
        PERMISSIONS,
    ]
    if filters.name:  # the list will probably be short enough for details
        rule_endpoints = collect_endpoints(select_rules(Topic.MACHINE))
        endpoints += [NODE_TASKS, *(e for e in rule_endpoints if "{node}" not in e.path)]
    if filters.whole_node:
        endpoints += [*REBOOT_ENDPOINTS, *collect_endpoints(select_rules(Topic.NODE))]
    return [*endpoints, *GUEST_LIST_ENDPOINTS.values()]


def _explain_no_match(selection: Selection) -> Details:
    """Explain why no machine matches the filters.

    If the name filter matches a destroyed machine, show that machine's history. Otherwise suggest
    similar names.
    """
    details = run_fetcher(fetch_destroyed_machines, selection)
    if not details.notes:
        details.notes = suggest_alternatives(selection.filters, selection.all_machines)
    return details


def _summarize(selection: Selection) -> str:
    """Return the summary line, which says how many machines exist and how many match."""
    filters = selection.filters
    shown = selection.shown
    candidates = filters.select_on_node(selection.all_machines)
    where = filters.node or pluralize(len(selection.reader.nodes), "node")
    may_be_hidden = selection.reader.probe_lacks_privilege("/vms", "VM.Audit")
    noun = "visible machine" if may_be_hidden else "machine"
    summary = f"{pluralize(len(candidates), noun)} on {where}"
    hidden = [machine for machine in candidates if machine.vm_id not in selection.shown_ids]
    if hidden:
        summary = f"{len(shown):,} of {summary} {'matches' if len(shown) == 1 else 'match'}"
        summary += f" ({filters})"
    if shown:
        summary += f": {_count_by_status(shown)}"
    if hidden and filters.status:
        summary += f". Not shown: {_count_by_status(hidden)}"
    return summary


def _count_by_status(machines: Iterable[Machine]) -> str:
    """Count machines. Example: 230 running, 178 stopped, 1 paused, 2 templates."""
    counts = Counter("template" if machine.template else machine.status for machine in machines)
    return ", ".join(
        pluralize(counts[status], status)
        if status == "template"
        else f"{counts[status]:,} {status}"
        for status in sorted(counts, key=lambda status: (STATUS_ORDER.get(status, 2), status))
    )


def _fetch_selection(
    reader: ClusterReader, filters: Filters, period: Span | None, wants_details: bool
) -> tuple[Selection, list[str]]:
    """Fetch all machines and apply the filters. Return the Selection and a list of notes.

    If no machine has the IP or MAC address searched for, the notes say whose address is unknown.
    """
    machines = _fetch_all_machines(reader, filters.node)
    filters = filters.choose_between_name_and_id(machines)
    owner_ids, notes = _fetch_address_matches(reader, filters, machines)
    running_ids = {machine.vm_id for machine in machines if machine.status == "running"}
    machines, history = _fetch_corrected_machines(
        reader, filters, machines, owner_ids, period, wants_details
    )
    for vm in machines:  # the search may have taken a VM's pause for a lack of its guest agent
        if vm.type == "qemu" and vm.vm_id in running_ids and vm.status != "running":
            forget_silence(reader, vm)
    shown_ids = filters.select_ids(machines, owner_ids)
    return Selection(reader, filters, machines, shown_ids, history, period, wants_details), notes


def _fetch_corrected_machines(
    reader: ClusterReader,
    filters: Filters,
    machines: list[Machine],
    owner_ids: set[int],
    period: Span | None,
    wants_details: bool,
) -> tuple[list[Machine], TaskHistory]:
    """Fetch as many tasks as the list needs, and apply them to the machines."""
    candidate_ids = replace(filters, status=None).select_ids(machines, owner_ids)
    candidates = [machine for machine in machines if machine.vm_id in candidate_ids]
    excluded_ids = {machine.vm_id for machine in machines} - candidate_ids
    examined_ids = filters.select_ids(candidates, owner_ids)
    length = len(examined_ids)
    while True:
        nodes, horizon = _choose_tasks(reader, filters, machines, period, wants_details, length)
        corrected, history = fetch_machines_and_history(
            reader, machines, examined_ids, nodes, horizon, excluded_ids
        )
        candidates = [machine for machine in corrected if machine.vm_id in candidate_ids]
        corrected_length = len(filters.select_ids(candidates, owner_ids))
        if corrected_length >= length:
            return corrected, history
        length = corrected_length  # a shorter list can need more tasks


def _choose_tasks(
    reader: ClusterReader,
    filters: Filters,
    machines: list[Machine],
    period: Span | None,
    wants_details: bool,
    length: int,
) -> tuple[list[str], float]:
    """Return the nodes whose tasks a list of this length needs, and the horizon of its history."""
    needs_all_tasks = (
        period
        or filters.node
        or filters.selects_stopped_machines
        or length <= MAX_MACHINES_WITH_DEFAULT_DETAILS
        or (wants_details and length <= MAX_MACHINES_WITH_REQUESTED_DETAILS)
        # Only the migration's task shows whether it is safe to remove such a lock.
        or any(m.lock == "migrate" and m.status == "stopped" for m in machines)
    )
    # A machine may have been on any node. Its history says if it was on one that is offline.
    nodes = reader.online if needs_all_tasks else []
    horizon = min(reader.now - DAY, period.start if period else reader.now)
    is_full_history = filters.name or length <= MAX_MACHINES_WITH_FULL_HISTORY
    return nodes, 0 if is_full_history else horizon


def _fetch_all_machines(reader: ClusterReader, node: str | None) -> list[Machine]:
    """Return all machines of the cluster.

    If `node` is given, the live status is requested only for the machines on that node.
    """
    machines = fetch_machines(reader, [node] if node else reader.nodes)
    error = reader.fetch_error(RESOURCES)
    node_errors = (reader.fetch_error(GUEST_LIST_ENDPOINTS["qemu"], name) for name in reader.online)
    if error and not machines and any(node_errors):
        raise error
    return fetch_machines_with_names(reader, machines)


def _fetch_address_matches(
    reader: ClusterReader, filters: Filters, machines: list[Machine]
) -> tuple[set[int], list[str]]:
    """Find the machines that have the IP or MAC address given in the name filter.

    Return their IDs, and if there are none, notes on the machines whose addresses are unknown.
    With a filter such as status=paused, this misses a VM that was paused after pvestatd's report.
    """
    if not (parse_ip(filters.name) or parse_mac(filters.name)):
        return set(), []
    other_filters = replace(filters, name=None)
    possible_ids = replace(other_filters, status=None).select_ids(machines)
    possible = _correct_halted_vms(reader, [m for m in machines if m.vm_id in possible_ids])
    candidates = list(filter(other_filters.match, possible))
    owners, responses = fetch_machines_with_address(reader, candidates, filters.name)
    notes = []
    if responses and not owners:
        unknown = [m for m in candidates if not isinstance(responses.get(m.vm_id), tuple)]
        notes = describe_missing_addresses(unknown, responses)
    return {machine.vm_id for machine in owners}, notes


def _correct_halted_vms(reader: ClusterReader, machines: list[Machine]) -> list[Machine]:
    """Let a search ask the VMs that run again. Examining every guest could use up its time."""
    halted = {machine.vm_id: machine for machine in machines if machine.is_halted}
    if not halted:
        return machines
    nodes = {vm.node for vm in halted.values()}
    corrected, _ = fetch_machines_and_history(reader, list(halted.values()), halted, nodes, 0)
    by_id = {vm.vm_id: vm for vm in corrected}
    return [by_id.get(machine.vm_id, machine) for machine in machines]


def summarize_machine_details(machines: list[Machine]) -> list[str]:
    """Name the fullest file systems and the oldest snapshots, and count what is unknown."""
    without_storages = sum(machine.disks_on is None for machine in machines)
    return [
        *_describe_file_systems(machines),
        *_describe_snapshots(machines),
        *_describe_machines_without_data("Storages are", without_storages),
    ]


def _describe_file_systems(machines: list[Machine]) -> list[str]:
    running = [machine for machine in machines if machine.runs]
    known = [(machine, disk) for machine in running if (disk := machine.fullest_file_system)]
    known.sort(key=lambda item: -item[1].fullness)
    count = max(MIN_LISTED_FILE_SYSTEMS, sum(disk.fullness >= FULL for _, disk in known))
    fullest = ", ".join(
        f"{machine.short} {quote(disk.mountpoint)} {format_percent(disk.fullness)}"
        for machine, disk in known[:count]
    )
    lines = [f"Fullest guest file systems: {fullest}."] if fullest else []
    return lines + _describe_machines_without_data(
        "File system usage is", len(running) - len(known), "running "
    )


def _describe_snapshots(machines: list[Machine]) -> list[str]:
    owners = [machine for machine in machines if machine.oldest_snapshot]
    owners.sort(key=lambda machine: machine.oldest_snapshot or 0)
    oldest = join_truncated(f"{m.short} from {m.oldest_snapshot_time}" for m in owners)
    unknown_count = sum(machine.snapshots is None for machine in machines)
    lines = _describe_machines_without_data("Snapshots are", unknown_count)
    if oldest:
        return [f"Oldest snapshots: {oldest}.", *lines]
    has_incomplete = any(machine.incomplete_snapshots for machine in machines)
    return lines or [f"No listed machine has a {'complete ' if has_incomplete else ''}snapshot."]


def _describe_machines_without_data(subject: str, count: int, adjective: str = "") -> list[str]:
    return [f"{subject} unknown for {pluralize(count, f'{adjective}machine')}."] if count else []
