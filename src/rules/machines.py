"""Machines that do not run as they should, are locked, or whose node is gone."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.machines import advise_unlock, left_behind, lost_cluster
from ..explanations.storages import describe_disks
from ..inventory.guest_config import get_configurations
from ..inventory.machines import MAKING
from ..models import BROKEN, FULL, HA_STATES, Machine, share
from ..tasks.history import RECENT
from ..text.formatting import percent, some_of
from ..transport.endpoints import RESOURCES, RIGHTS
from .base import Finding, Rank, Rule
from .context import Facts

PAUSED = ("paused", "suspended")  # by a person, or by a task for a while


def _find_states(facts: Facts) -> Iterator[Finding]:
    """Yield each state in which machines do not work, with all that are in it."""
    in_ha: dict[str, list[str]] = defaultdict(list)
    by_status: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    frozen = [machine for machine in facts.machines if machine.status == "io-error"]
    disks = describe_disks(facts.view, frozen, get_configurations(facts.view, frozen))
    for machine in facts.machines:
        if machine.ha in HA_STATES:
            in_ha[machine.ha].append(machine.label)
        # A backup, for example, runs the QEMU of a VM that is off.
        if machine.trouble and (machine.status in BROKEN or _is_idle(machine, facts)):
            why = machine.status, machine.trouble, disks.get(machine.vm_id, "")
            by_status[why].append(machine.label)
    for state, labels in in_ha.items():
        text = f"In HA state {state} ({HA_STATES[state]}): {some_of(labels)}"
        rank = Rank.NOTICE if state == "queued" else Rank.CRITICAL
        yield Finding(rank, f"{text}. Look in Datacenter > HA.")
    for (status, meaning, where), labels in by_status.items():
        rank = Rank.NOTICE if status in PAUSED else Rank.CRITICAL
        disks_there = f", with disks on {where}" if where else ""
        text = f"In state {status} ({meaning}){disks_there}: {some_of(labels)}."
        yield Finding(rank, text)


def _is_idle(machine: Machine, facts: Facts) -> bool:
    """Whether no task runs on a machine, as far as that can be known."""
    is_known = facts.sees_tasks and not facts.view.error(RECENT)
    return is_known and machine.task is None and machine.node not in facts.view.offline


def _find_what_rows_have(facts: Facts) -> Iterator[Finding]:
    """Yield what the machines' rows say, if the answer has none."""
    if not facts.is_whole:
        return
    shares = {each.label: share(each.disk_used, each.disk_total) for each in facts.machines}
    full = (f"{label} ({percent(each)})" for label, each in shares.items() if each >= FULL)
    if names := some_of(full):
        yield Finding(Rank.WARNING, f"The root disk is nearly full in {names}.")


def _find_locked(facts: Facts) -> Iterator[Finding]:
    """Yield the machines that are locked although no task runs on them."""
    by_advice: dict[bool, list[Machine]] = {}
    for machine in facts.machines:
        if machine.lock_without_task:
            by_advice.setdefault(machine.lock in MAKING, []).append(machine)
    for group in by_advice.values():
        names = some_of(f"{machine.label} ({machine.lock})" for machine in group)
        text = f"Locked, but no task runs on it: {names}. {advise_unlock(*group)}"
        yield Finding(Rank.NOTICE, text)


def _find_homeless(facts: Facts) -> Iterator[Finding]:
    """Yield the machines whose node the cluster does not have any more."""
    homeless: dict[str, list[Machine]] = defaultdict(list)
    for machine in facts.machines:
        if machine.node not in facts.view.nodes:
            homeless[machine.node].append(machine)
    if homeless and facts.cluster[1] is False:  # it only does not see them
        if not facts.is_whole:
            yield Finding(Rank.CRITICAL, str(lost_cluster(facts.view.nodes)))
        return
    for node, machines in homeless.items():
        if any(not machine.managed for machine in machines):
            yield Finding(Rank.WARNING, str(left_behind(node, machines)))


RULES = (
    Rule("machines", _find_states, (RESOURCES, RECENT, RIGHTS)),
    Rule("machines", _find_what_rows_have),
    Rule("machines", _find_homeless),
    Rule("machines", _find_locked, (RECENT,)),
)
