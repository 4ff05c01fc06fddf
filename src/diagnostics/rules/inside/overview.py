"""The overview's checks inside the guests: full disks, freezes, boot orders, addresses and limits.

They need requests for each guest, so they run only on a small cluster, after all other checks, and
only if the reader has no `timeouts`. They give no good news, because each can miss a problem.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ....cluster.backups.backups import fetch_backup_jobs, find_due_backups
from ....cluster.backups.record import fetch_backup_record
from ....cluster.guests.config_search import (
    MAX_CONFIG_LOOKUPS,
    GuestConfigs,
    fetch_configs_in_pairs,
)
from ....models import Machine
from ....text.formatting import group_by
from ....text.names import format_names_or_ids
from ....transport.reader import ClusterReader
from ...explanations.guest_limits import explain_ballooning, explain_reached_limits
from ..base import Finding, RuleContext, Severity, record_errors_as_unchecked
from .addresses import check_running_guests, check_starts_at_boot, may_start_at_boot
from .boot_orders import describe_boot_orders
from .file_systems import build_vm_file_systems, check_system_disks
from .visits import PERMANENT_OBSTACLES, Visit, fetch_visits, probe_node_responds


class GuestChecks(NamedTuple):
    """The result of the checks inside the guests."""

    findings: list[Finding]
    has_run: bool = True
    has_read_guests: bool = False  # every online node has responded, with each configuration


SKIPPED = GuestChecks([], has_run=False)


def fetch_guest_checks(context: RuleContext) -> GuestChecks:
    """Run the checks if possible. Call this after the rules, whose backup logs it reuses."""
    with record_errors_as_unchecked(context.reader, "the checks inside guests"):
        if context.reader.timeouts:
            return SKIPPED
        guests = [machine for machine in context.fetch_machines() if not machine.template]
        if len(guests) <= MAX_CONFIG_LOOKUPS:
            return _fetch_checks(context, guests)
    return SKIPPED


def _fetch_checks(context: RuleContext, guests: list[Machine]) -> GuestChecks:
    reader = context.reader
    due = find_due_backups(fetch_backup_jobs(reader, guests))
    record = fetch_backup_record(context.fetch_history(), context.fetch_machines(), due)
    guests = [guest for guest in guests if guest.node in reader.online]
    compared = [
        guest
        for guest in guests
        if guest.status == "running" or may_start_at_boot(guest)
        if probe_node_responds(reader, guest.node)
    ]
    subject = "boot orders and address conflicts"
    config_worker = reader.api.submit(fetch_configs_in_pairs, reader, compared, subject)
    vms = [guest for guest in guests if guest.type == "qemu" and guest.runs and not guest.is_off]
    visits = fetch_visits(record, vms)
    visited = {visit.vm.vm_id: visit.vm for visit in visits}
    configs = [
        (visited.get(guest.vm_id, guest), config) for guest, config in config_worker.result()
    ]
    findings = [
        *(*visit.findings for visit in visits),
        *_check_file_systems(visits, configs),
        *_check_boot_orders(visits, configs),
        *_check_addresses(configs),
        *_check_limits(reader, visits, guests),
    ]
    _record_unknown_usage(reader, visits)
    all_respond = all(probe_node_responds(reader, node) for node in reader.online)
    return GuestChecks(findings, has_read_guests=all_respond and len(configs) == len(compared))


def _check_file_systems(visits: list[Visit], configs: GuestConfigs) -> Iterator[Finding]:
    config_by_id = {guest.vm_id: config for guest, config in configs}
    return check_system_disks(
        [
            build_vm_file_systems(visit.vm, visit.file_systems, config_by_id.get(visit.vm.vm_id))
            for visit in visits
            if isinstance(visit.file_systems, list)
        ]
    )


def _check_boot_orders(visits: list[Visit], configs: GuestConfigs) -> Iterator[Finding]:
    unproven_ids = {visit.vm.vm_id for visit in visits if visit.has_status and not visit.has_booted}
    vms = [(vm, c) for vm, c in configs if vm.vm_id in unproven_ids and vm.status == "running"]
    if text := describe_boot_orders(vms):
        yield Finding(Severity.NOTICE, text)


def _check_addresses(configs: GuestConfigs) -> Iterator[Finding]:
    running = [(guest, config) for guest, config in configs if guest.status == "running"]
    yield from check_running_guests(running)
    yield from check_starts_at_boot(configs, running)


def _check_limits(
    reader: ClusterReader, visits: list[Visit], guests: list[Machine]
) -> Iterator[Finding]:
    lines = explain_ballooning(reader, (visit.vm for visit in visits if visit.has_status))
    lines += [*explain_reached_limits(reader, guest) for guest in guests]
    return (Finding(Severity.INFO, line) for line in lines)


def _record_unknown_usage(reader: ClusterReader, visits: list[Visit]) -> None:
    """Record the VMs with unknown disk usage. One without a status has missed every check."""
    unknown = [visit for visit in visits if visit.obstacle and not visit.vm.is_off]
    groups = group_by(unknown, lambda visit: (visit.obstacle, visit.has_status))
    for (obstacle, has_status), group in groups.items():
        subject = "disk usage inside" if has_status else "disk usage, freezes and boot order of"
        names = format_names_or_ids([visit.vm for visit in group])
        is_permanent = obstacle in PERMANENT_OBSTACLES
        record = reader.gaps.add_permanent if is_permanent else reader.gaps.add
        record(f"{subject} {names}", str(obstacle), "")
