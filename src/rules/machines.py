"""Machines that do not run as they should, are locked, or whose node is gone."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.machines import describe_lost_cluster, describe_orphaned_machines, unlock_advice
from ..explanations.storages import explain_disk_storages
from ..inventory.guest_config import fetch_configs
from ..inventory.machines import CREATION_LOCKS
from ..models import BROKEN, FULL, HA_STATES, Machine, share
from ..tasks.history import CLUSTER_TASKS
from ..text.formatting import format_percent, join_truncated
from ..transport.endpoints import PERMISSIONS, RESOURCES
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

PAUSED = ("paused", "suspended")  # by a person, or by a task for a while


def _find_states(context: RuleContext) -> Iterator[Finding]:
    """Yield each state in which machines do not work, with all that are in it."""
    in_ha: dict[str, list[str]] = defaultdict(list)
    by_status: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    frozen = [machine for machine in context.machines if machine.status == "io-error"]
    disks = explain_disk_storages(context.reader, frozen, fetch_configs(context.reader, frozen))
    for machine in context.machines:
        if machine.ha in HA_STATES:
            in_ha[machine.ha].append(machine.label)
        # A backup, for example, runs the QEMU of a VM that is off.
        if machine.trouble and (machine.status in BROKEN or _is_idle(machine, context)):
            why = machine.status, machine.trouble, disks.get(machine.vm_id, "")
            by_status[why].append(machine.label)
    for state, labels in in_ha.items():
        text = f"In HA state {state} ({HA_STATES[state]}): {join_truncated(labels)}"
        severity = Severity.NOTICE if state == "queued" else Severity.CRITICAL
        yield Finding(severity, f"{text}. Look in Datacenter > HA.")
    for (status, meaning, where), labels in by_status.items():
        severity = Severity.NOTICE if status in PAUSED else Severity.CRITICAL
        disks_there = f", with disks on {where}" if where else ""
        text = f"In state {status} ({meaning}){disks_there}: {join_truncated(labels)}."
        yield Finding(severity, text)


def _is_idle(machine: Machine, context: RuleContext) -> bool:
    """Whether no task runs on a machine, as far as that can be known."""
    is_known = context.can_see_tasks and not context.reader.fetch_error(CLUSTER_TASKS)
    return is_known and machine.task is None and machine.node not in context.reader.offline


def _find_what_rows_have(context: RuleContext) -> Iterator[Finding]:
    """Yield what the machines' rows say, if the answer has none."""
    if not context.is_cluster_wide:
        return
    shares = {each.label: share(each.disk_used, each.disk_total) for each in context.machines}
    full = (f"{label} ({format_percent(each)})" for label, each in shares.items() if each >= FULL)
    if names := join_truncated(full):
        yield Finding(Severity.WARNING, f"The root disk is nearly full in {names}.")


def _find_locked(context: RuleContext) -> Iterator[Finding]:
    """Yield the machines that are locked although no task runs on them."""
    by_advice: dict[bool, list[Machine]] = {}
    for machine in context.machines:
        if machine.lock_without_task:
            by_advice.setdefault(machine.lock in CREATION_LOCKS, []).append(machine)
    for group in by_advice.values():
        names = join_truncated(f"{machine.label} ({machine.lock})" for machine in group)
        text = f"Locked, but no task runs on it: {names}. {unlock_advice(*group)}"
        yield Finding(Severity.NOTICE, text)


def _find_homeless(context: RuleContext) -> Iterator[Finding]:
    """Yield the machines whose node the cluster does not have any more."""
    homeless: dict[str, list[Machine]] = defaultdict(list)
    for machine in context.machines:
        if machine.node not in context.reader.nodes:
            homeless[machine.node].append(machine)
    if homeless and context.quorum[1] is False:  # it only does not see them
        if not context.is_cluster_wide:
            yield Finding(Severity.CRITICAL, str(describe_lost_cluster(context.reader.nodes)))
        return
    for node, machines in homeless.items():
        if any(not machine.managed for machine in machines):
            yield Finding(Severity.WARNING, str(describe_orphaned_machines(node, machines)))


RULES = (
    Rule(Topic.MACHINES, "machines", _find_states, (RESOURCES, CLUSTER_TASKS, PERMISSIONS)),
    Rule(Topic.MACHINES, "machines", _find_what_rows_have),
    Rule(Topic.MACHINES, "machines", _find_homeless),
    Rule(Topic.MACHINES, "machines", _find_locked, (CLUSTER_TASKS,)),
)
