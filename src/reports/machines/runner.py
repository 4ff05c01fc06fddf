"""Run the detail fetchers and the health rules for the machines that list_machines shows.

A detail fetcher is a function that fetches one kind of extra data, such as backups or snapshots.
"""

from collections.abc import Callable
from functools import partial

from ...cluster.guests.heartbeat import FREEZE_GAP_LABEL
from ...cluster.nodes.apt_history import APT_GAP_LABEL
from ...diagnostics.rules.base import (
    Finding,
    Rule,
    RuleContext,
    Severity,
    Topic,
    Trait,
    record_errors_as_unchecked,
    run_rules,
)
from ...diagnostics.rules.registry import select_rules
from ...transport.endpoint import DEFAULT_GAP_LABEL
from ...transport.endpoints import NODE_STATUS
from ..sections import record_missing_privileges, record_optional_timeouts
from .details.activity import fetch_activity
from .details.address_conflicts import fetch_address_conflicts
from .details.addresses import fetch_guest_details
from .details.backups import fetch_backup_details, fetch_retention_details
from .details.configs import fetch_config_details, fetch_pending_changes
from .details.file_systems import fetch_mount_point_details
from .details.guest_settings import fetch_guest_settings
from .details.inside_vms import fetch_boot_order_note, fetch_frozen_vms
from .details.live_states import fetch_live_states
from .details.load import (
    fetch_cpu_emulation_note,
    fetch_file_cache_note,
    fetch_guest_limits,
    fetch_load_explanations,
    fetch_node_load,
)
from .details.machine_notes import fetch_machine_notes
from .details.prefetch import prefetch_details
from .details.replication import fetch_replication_details
from .details.saved_memory import fetch_saved_memory_details
from .details.served_storages import fetch_served_storage_details
from .details.snapshots import fetch_snapshot_details
from .details.stops import fetch_stop_details
from .details.storage_totals import fetch_storage_totals
from .details.unused_disks import fetch_unused_disks
from .details.usage import fetch_machine_usage
from .filters import MAX_MACHINES_WITH_DEFAULT_DETAILS, MAX_MACHINES_WITH_REQUESTED_DETAILS
from .reboot.advice import (
    fetch_reboot_impact_details,
    fetch_reboot_outcome_details,
    prefetch_reboot_impact,
)
from .reboot.packages import fetch_apt_run_details, fetch_incomplete_package_details
from .selection import Details, Selection

type Fetcher = Callable[[Selection], Details]

DETAIL_FETCHERS: tuple[Fetcher, ...] = (
    fetch_stop_details,
    fetch_saved_memory_details,
    fetch_backup_details,
    fetch_retention_details,
    fetch_guest_limits,
    fetch_cpu_emulation_note,
    fetch_node_load,
    fetch_file_cache_note,
    fetch_guest_details,
    fetch_mount_point_details,
    fetch_config_details,
    fetch_unused_disks,
    fetch_guest_settings,
    fetch_machine_notes,
    fetch_replication_details,
    fetch_pending_changes,
    fetch_snapshot_details,
)
STATUS_ONLY_HINT = (
    "Only the machines' status was checked for problems. list_infrastructure has the rest, such as "
    "stopped machines that should be running."
)
MACHINES_ONLY_HINT = (
    "Only the machines and their storages were checked for problems. list_infrastructure has the "
    "rest, such as disks and services."
)
INSIDE_VMS_CHECKS = "whether any VMs have frozen or have full file systems"
NO_DETAILS_HINT = (
    f"A list of up to {MAX_MACHINES_WITH_DEFAULT_DETAILS} machines, or "
    f"{MAX_MACHINES_WITH_REQUESTED_DETAILS} with details=true, has addresses, OS types, disks, "
    f"devices, snapshots and backups, and checks {INSIDE_VMS_CHECKS}."
)
TOO_MANY_MACHINES_HINT = (
    f"Details and past usage are shown for up to {MAX_MACHINES_WITH_REQUESTED_DETAILS} machines. "
    "Add a filter, such as node, status, tag or pool. "
    f"Only a list that shows details checks {INSIDE_VMS_CHECKS}."
)


def fetch_details(selection: Selection) -> Details:
    """Run the detail fetchers and the health rules concurrently, and merge their results.

    The results are always merged in the same order.
    """
    reader = selection.reader
    context = selection.build_rule_context()
    rules = _choose_rules(context)
    context.prefetch(rules)
    details = Details()
    apt_worker = None  # a slow history of APT must delay no other check
    if selection.has_reboot_advice:
        apt_worker = reader.api.submit(run_fetcher, fetch_apt_run_details, selection, APT_GAP_LABEL)
    if selection.is_detailed:
        _prefetch_details(selection, context.online)
        details = run_fetcher(fetch_live_states, selection)
        selection = selection.with_details(details)  # everything else depends on the status
    workers = [reader.api.submit(run_fetcher, f, selection) for f in _choose_fetchers(selection)]
    if selection.has_reboot_advice:
        workers.append(reader.api.submit(_run_advice_fetcher, prefetch_reboot_impact, selection))
    details.findings += run_rules(rules, selection.build_rule_context())
    details.load_causes += _list_remarks(details.findings, Trait.DESCRIBES_LOAD)
    if not selection.has_many_machines:
        details.notes += _list_remarks(details.findings, Trait.DESCRIBES_BACKUPS)
    for worker in workers:
        details.merge(worker.result())
    if selection.is_detailed:
        with_addresses = selection.with_details(details)
        details.merge(run_fetcher(fetch_boot_order_note, with_addresses))
        # The searches come after the rules, whose requests they could otherwise crowd out.
        details.merge(run_fetcher(fetch_address_conflicts, with_addresses, "address conflicts"))
    if selection.has_reboot_advice:
        outcomes = _run_advice_fetcher(fetch_reboot_outcome_details, selection)
        details.merge(_run_advice_fetcher(fetch_reboot_impact_details, selection))
        details.merge(outcomes)
    elif selection.is_detailed:
        details.merge(run_fetcher(fetch_served_storage_details, selection))
    if selection.is_detailed:  # no other check needs the queue for RRD data any more
        details.merge(run_fetcher(fetch_frozen_vms, selection, FREEZE_GAP_LABEL))
    if apt_worker:
        details.merge(apt_worker.result())
        details.merge(_run_advice_fetcher(fetch_incomplete_package_details, selection))
    _record_silent_gaps(selection)
    details.notes += _describe_omissions(selection, context.topic)
    return details


def _choose_rules(context: RuleContext) -> list[Rule]:
    rules = select_rules(context.topic)
    if not context.may_wake_disks:
        return [rule for rule in rules if rule.trait is not Trait.WAKES_DISKS]
    return rules


def _prefetch_details(selection: Selection, nodes: list[str]) -> None:
    reader = selection.reader
    if selection.has_many_machines:
        reader.throttle.throttles_all_guest_requests = True
        reader.throttle.shares_rrd_queue = True
    # For their boot times. The timeline of an unfiltered list covers every node.
    reader.prefetch(NODE_STATUS, nodes=reader.online if selection.filters.is_empty else nodes)
    prefetch_details(selection)


def _list_remarks(findings: list[Finding], trait: Trait) -> list[str]:
    return [
        finding.text
        for finding in findings
        if finding.severity is Severity.INFO and finding.trait is trait
    ]


def _record_silent_gaps(selection: Selection) -> None:
    """Record the missing data for which no failed request has left a gap."""
    needs_tasks = selection.is_detailed or selection.filters.selects_stopped_machines
    if needs_tasks or selection.period:
        record_missing_privileges(selection.reader, "/")
    if selection.has_many_machines and selection.is_detailed:
        record_optional_timeouts(selection.reader)


def _describe_omissions(selection: Selection, topic: Topic) -> list[str]:
    """Say in one note which problems and details the list leaves out, and how to get them."""
    hints = []
    if topic is Topic.STATUS:
        hints.append(STATUS_ONLY_HINT)
    elif selection.is_plain:
        hints.append(MACHINES_ONLY_HINT)
    if selection.has_too_many_for_details and (selection.wants_details or selection.period):
        hints.append(TOO_MANY_MACHINES_HINT)
    elif not selection.is_detailed:
        hints.append(NO_DETAILS_HINT)
    return [" ".join(hints)] if hints else []


def run_fetcher(
    fetcher: Fetcher, selection: Selection, gap_label: str = DEFAULT_GAP_LABEL
) -> Details:
    """Run a function that fetches machine details. Record an exception as an unchecked item."""
    with record_errors_as_unchecked(selection.reader, gap_label):
        return fetcher(selection)
    return Details()


def _run_advice_fetcher(fetcher: Fetcher, selection: Selection) -> Details:
    """If one part of the advice on a reboot fails, the other must not look complete."""
    return run_fetcher(fetcher, selection, "part of the advice on the reboot")


def _choose_fetchers(selection: Selection) -> list[Fetcher]:
    fetchers: list[Fetcher] = [fetch_load_explanations]
    if selection.is_detailed:
        fetchers += DETAIL_FETCHERS
    elif selection.filters.selects_stopped_machines:
        fetchers += [fetch_stop_details, fetch_saved_memory_details]
    elif selection.filters.node:
        fetchers.append(fetch_saved_memory_details)
    if selection.is_detailed and selection.wants_details:
        fetchers.append(fetch_storage_totals)
    if (selection.is_detailed and selection.shown) or selection.period:
        fetchers.append(fetch_activity)
    if selection.period and not selection.has_too_many_for_details:
        fetchers.append(partial(fetch_machine_usage, selection.period))
    return fetchers
