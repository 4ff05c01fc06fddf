"""Run the detail fetchers and the health rules for the machines that list_machines shows.

A detail fetcher is a function that fetches one kind of extra data, such as backups or snapshots.
"""

from collections.abc import Callable
from functools import partial

from ..cluster.inventory.storages import NODE_STORAGE
from ..diagnostics.rules.base import (
    RuleContext,
    Severity,
    Topic,
    collect_endpoints,
    record_errors_as_unchecked,
    run_rules,
)
from ..diagnostics.rules.disks import DISK_HEALTH_RULE
from ..diagnostics.rules.nodes import NODE_MEMORY_RULE
from ..diagnostics.rules.registry import select_rules
from ..transport.endpoint import DEFAULT_GAP_LABEL
from ..transport.endpoints import NODE_STATUS
from . import details as machine_details
from .activity import fetch_activity
from .filters import MAX_MACHINES_WITH_DEFAULT_DETAILS, MAX_MACHINES_WITH_REQUESTED_DETAILS
from .past_details import fetch_backup_details, fetch_retention_details, fetch_stop_details
from .reboot.advice import fetch_reboot_impact_details
from .sections import record_missing_privileges, record_optional_timeouts
from .selection import Details, Selection
from .usage import fetch_machine_usage

Fetcher = Callable[[Selection], Details]

DETAIL_FETCHERS: tuple[Fetcher, ...] = (
    fetch_stop_details,
    fetch_backup_details,
    fetch_retention_details,
    machine_details.fetch_node_load,
    machine_details.fetch_guest_details,
    machine_details.fetch_config_details,
    machine_details.fetch_replication_details,
    machine_details.fetch_pending_changes,
    machine_details.fetch_snapshot_details,
)
# A node reports all its storages together, and needs 7 s for each server that drops packets.
LOCAL_STORAGE_TIMEOUT = 2.0
NO_DETAILS_HINT = (
    "Addresses, disks, snapshots and backups are shown for lists of up to "
    f"{MAX_MACHINES_WITH_DEFAULT_DETAILS} machines. "
    f"Pass details=true to get them for up to {MAX_MACHINES_WITH_REQUESTED_DETAILS}."
)
TOO_MANY_MACHINES_HINT = (
    f"Details and past usage are shown for up to {MAX_MACHINES_WITH_REQUESTED_DETAILS} machines. "
    "Add a filter, such as node, status, tag or pool."
)


def fetch_details(selection: Selection) -> Details:
    """Run the detail fetchers and the health rules concurrently, and merge their results.

    The results are always merged in the same order.
    """
    reader = selection.reader
    context = _build_rule_context(selection)
    rules = select_rules(context.topic)
    if selection.filters.is_empty and not selection.wants_details:
        rules = [rule for rule in rules if rule is not DISK_HEALTH_RULE]  # it wakes sleeping disks
    online = context.online
    reader.prefetch(*collect_endpoints(rules), nodes=online)
    details = Details()
    is_bulk = selection.has_many_machines and selection.is_detailed
    if is_bulk:
        reader.throttle.throttles_all_guest_requests = True
        reader.throttle.shares_rrd_queue = True
    if selection.is_detailed:
        # For their boot times. The timeline of an unfiltered list covers every node.
        reader.prefetch(NODE_STATUS, nodes=reader.online if selection.filters.is_empty else online)
        machine_details.prefetch_details(selection)
        details = run_fetcher(machine_details.fetch_live_states, selection)
        selection = selection.with_details(details)  # everything else depends on the status
        if context.probe_only_local_storages():
            for node in online:
                reader.shorten_wait(NODE_STORAGE, node, LOCAL_STORAGE_TIMEOUT)
    workers = [reader.api.submit(run_fetcher, f, selection) for f in _choose_fetchers(selection)]
    details.findings += run_rules(rules, _build_rule_context(selection))
    details.load += (
        finding.text
        for finding in details.findings
        if finding.severity is Severity.INFO and finding.rule is NODE_MEMORY_RULE
    )
    for worker in workers:
        details.merge(worker.result())
    if selection.is_detailed or selection.filters.selects_stopped_machines or selection.period:
        record_missing_privileges(reader, "/")
    if is_bulk:
        record_optional_timeouts(reader)
    if selection.has_too_many_for_details and (selection.wants_details or selection.period):
        details.notes.append(TOO_MANY_MACHINES_HINT)
    elif not selection.is_detailed:
        details.notes.append(NO_DETAILS_HINT)
    return details


def run_fetcher(fetcher: Fetcher, selection: Selection) -> Details:
    """Run a function that fetches machine details. Record an exception as an unchecked item."""
    with record_errors_as_unchecked(selection.reader, DEFAULT_GAP_LABEL):
        return fetcher(selection)
    return Details()


def _choose_fetchers(selection: Selection) -> list[Fetcher]:
    fetchers: list[Fetcher] = [machine_details.fetch_load_explanations]
    if selection.filters.whole_node and not selection.period:
        fetchers.append(fetch_reboot_impact_details)
    if selection.is_detailed:
        fetchers += DETAIL_FETCHERS
    elif selection.filters.selects_stopped_machines:
        fetchers.append(fetch_stop_details)
    if (selection.is_detailed and selection.shown) or selection.period:
        fetchers.append(fetch_activity)
    if selection.period and not selection.has_too_many_for_details:
        fetchers.append(partial(fetch_machine_usage, selection.period))
    return fetchers


def _build_rule_context(selection: Selection) -> RuleContext:
    """Return the nodes, machines and topics that the health rules should check.

    Normally, the rules check the listed machines and their nodes. If the answer is about a
    whole node, they check that node and all its machines.
    """
    reader = selection.reader
    all_machines = selection.all_machines
    machines = selection.shown
    nodes = {machine.node for machine in machines} & reader.nodes.keys()
    topic = Topic.STORAGE if selection.is_detailed else Topic.STATUS
    if node := selection.filters.whole_node:
        machines = selection.filters.select_on_node(all_machines)
        nodes = {node}
        topic = Topic.NODE
    return RuleContext(reader, nodes, topic, machines, snapshot=(all_machines, selection.history))
