"""Machines that do not run as they should, are locked, or whose node is gone."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from ..facts.configuration import get_configurations
from ..facts.machines import MAKING
from ..models import BROKEN, FULL, HA_STATES, KINDS, Machine, ProxmoxError, share
from ..proxmox.history import RECENT
from ..proxmox.view import RESOURCES, RIGHTS
from ..words import percent, some_of
from .findings import Facts, Finding, Rank, Rule
from .storages import describe_disks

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


def advise_unlock(*machines: Machine) -> str:
    """Say what to do about machines with locks of one kind that no task holds."""
    if machines[0].lock in MAKING:
        return "Half made, because a clone or restore broke off: to be removed, or restored again."
    unlock = ", ".join(f"{KINDS[each.type].command} unlock {each.vm_id}" for each in machines)
    return f"Look at what the last task has left half done, then run there: {unlock}."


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


def lost_cluster(nodes: Iterable[str]) -> ProxmoxError:
    """Say that the only node that is seen is cut off from its cluster."""
    return ProxmoxError(
        f"{some_of(nodes)} has lost its cluster: it sees no other node, and can "
        "start nothing. What runs elsewhere is unknown",
        "Run systemctl status corosync there. Move no machine's files: it may run on its node.",
    )


def left_behind(node: str, machines: list[Machine]) -> ProxmoxError:
    """Say how to get back machines whose files lie on a node that the cluster does not have."""
    by_hand = [machine for machine in machines if not machine.managed]
    if not by_hand:
        names = some_of(machine.short for machine in machines)
        cause = f"The cluster has no node {node} any more, and HA moves {names} to another one"
        return ProxmoxError(cause, "Look again in 3 minutes.")
    files = (
        f"/etc/pve/nodes/{node}/{KINDS[machine.type].folder}/{machine.vm_id}.conf"
        for machine in by_hand
    )
    return ProxmoxError(
        f"The cluster has no node {node} any more, but still has files of "
        f"{some_of(machine.short for machine in by_hand)} there",
        f"If {node} is switched off for good or was renamed, an administrator must move "
        f"{some_of(files)} to the same folder of the node that has the disks, as root on a node "
        "with quorum.",
    )


RULES = (
    Rule("machines", _find_states, (RESOURCES, RECENT, RIGHTS)),
    Rule("machines", _find_what_rows_have),
    Rule("machines", _find_homeless),
    Rule("machines", _find_locked, (RECENT,)),
)
