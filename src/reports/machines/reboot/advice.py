"""Put the advice on a reboot together, and say what happens to the node's tasks and machines."""

import re

from ....cluster.backups.replication import fetch_nodes_with_replica, fetch_unreplicated_disks
from ....cluster.history.migrated_copies import probe_may_run_elsewhere
from ....cluster.nodes.ha_rules import (
    INACTIVE_HA_STATES,
    HaRule,
    fetch_ha_rules,
    fetch_ha_targets,
    parse_node_priorities,
)
from ....cluster.nodes.reboot_impact import (
    Prediction,
    RebootOutcome,
    fetch_reboot_predictions,
    probe_ha_ignores_machines,
)
from ....cluster.storage.served_storages import ServedStorage, fetch_served_storages
from ....cluster.storage.storages import NODE_STORAGE
from ....diagnostics.explanations.served_storages import (
    explain_exported_storages,
    explain_served_storages,
)
from ....models import Machine
from ....text.formatting import MAX_NAMES, format_duration, group_by, join_truncated
from ....text.names import format_names_or_ids
from ....text.times import DAY
from ....transport.errors import is_timeout
from ....transport.values import parse_bool
from ...sections import record_missing_privileges
from ..details.address_conflicts import fetch_start_conflicts
from ..selection import Details, Selection
from .ceph import explain_ceph_safety
from .migration import explain_migration
from .quorum import explain_quorum
from .situation import Reboot, fetch_reboot, fetch_shutdown_policy
from .slow_shutdowns import explain_slow_shutdowns
from .start_order import explain_start_order

# The most harmful outcomes come first. Those in `start_order` go between these two tables.
FAILURE_TEMPLATES = {
    RebootOutcome.LOSES_POWER: (
        'Rebooting {node} forces off these VMs, whose QEMU state is not "running": {machines}.'
    ),
    RebootOutcome.LACKS_STORAGE: (
        "After the reboot, {machines} will stay stopped while {node} cannot use storage {storages}."
    ),
    RebootOutcome.HAS_BROKEN_POOL: (
        "After the reboot, {machines} may not start because of a full or failed thin pool."
    ),
    RebootOutcome.HAS_FULL_ROOT_DISK: (
        "After the reboot, {machines} may not start because the root disk of {node} is full."
    ),
    RebootOutcome.LACKS_DISK: (
        "After the reboot, {machines} may not start because of a passed-through disk that {node} "
        "does not list."
    ),
    RebootOutcome.MAY_LACK_STORAGE: (
        "After the reboot, {machines} may not start because storage {storages} may be "
        "unavailable: its status could not be read."
    ),
}
OUTCOME_TEMPLATES = {
    RebootOutcome.HAS_EMPTY_MOUNT: (
        "After the reboot, {machines} may start with an empty bind mount if {node} cannot use "
        "storage {storages}."
    ),
    RebootOutcome.HAS_UNREAD_POOL: (
        "Whether {node} can restart {machines} depends on thin pools that were not read (storage "
        "{storages})."
    ),
    RebootOutcome.HAS_UNCHECKED_DISK: (
        "Whether {node} can restart {machines} depends on passed-through disks that were not "
        "checked."
    ),
    RebootOutcome.IS_LOCKED: "After the reboot, {machines} will stay stopped because of a lock.",
    RebootOutcome.STAYS_OFF: (
        "After the reboot, {machines} will stay stopped: Start at boot is off."
    ),
    RebootOutcome.GOES_DOWN: "Rebooting {node} stops {machines}. Start at boot could not be read.",
    RebootOutcome.RESTARTS: (
        "Rebooting {node} stops and then tries to restart {machines}: Start at boot is on."
    ),
    RebootOutcome.STARTS: (
        "At boot, {node} tries to start {machines}: stopped now, but Start at boot is on."
    ),
    RebootOutcome.STARTS_FROM_UNKNOWN: (
        "At boot, {node} tries to start {machines}: status unknown, and Start at boot is on."
    ),
}
OUTCOME_TEMPLATES_WITHOUT_QUORUM = OUTCOME_TEMPLATES | {
    RebootOutcome.RESTARTS: (
        "After the reboot, {machines} will stay stopped at least until {node} has quorum, although "
        "Start at boot is on."
    ),
}
DEFAULT_HA_TEMPLATE = "HA stops {machines} at least until {node} has rebooted ({reason})."
HA_TEMPLATES_BY_POLICY = {
    # HA freezes the machines only for a reboot (`shutdown_request` in PVE/HA/LRM.pm).
    "conditional": (
        DEFAULT_HA_TEMPLATE
        + " If {node} is shut down instead, even cleanly, HA then treats it as a failed node."
    ),
    "migrate": (
        "HA will try to migrate {machines} ({reason}). The shutdown of {node} waits, with no time "
        "limit, for any machine that cannot move."
    ),
    "maintenance": (
        "HA will try to migrate {machines} ({reason}). Reboot only when no HA machine is running "
        "on {node}, so first shut down any that cannot move. Otherwise, the node may wait for that "
        "machine with no time limit, or leave it off in HA state error. An HA machine that you "
        "shut down through Proxmox stays off until you start it."
    ),
    "failover": (
        "HA stops {machines}, and tries another node if {node} stays down for about two minutes "
        "({reason})."
    ),
    "unknown": "HA either stops {machines} or tries to migrate them ({reason}).",
}
POLICIES_WITH_FAILOVER = ("conditional", "failover")


def prefetch_reboot_impact(selection: Selection) -> Details:
    """Send the requests of `fetch_reboot_impact_details` that depend on earlier responses."""
    reboot = _fetch_selected_reboot(selection)
    explain_ceph_safety(reboot)
    explain_migration(reboot)
    return Details()


def fetch_reboot_impact_details(selection: Selection) -> Details:
    """Explain what rebooting the selected node would do to the cluster, its tasks and HA.

    Call this after `fetch_reboot_outcome_details`, whose addresses may locate a QDevice.
    """
    reboot = _fetch_selected_reboot(selection)
    ceph = explain_ceph_safety(reboot)
    quorum = explain_quorum(reboot, has_ceph=bool(ceph.risks or ceph.facts))
    migration = explain_migration(reboot)
    risks = [
        *quorum.risks,
        *_describe_running_tasks(selection),
        *_describe_unknown_machines(reboot),
        *migration.risks,
        *_explain_limits_of_ha(reboot),
    ]
    if reboot.reader.probe_lacks_privilege("/vms", "VM.Audit"):
        risks.insert(0, f"{reboot.node} may run other machines, which are hidden from this token.")
    facts = [*_explain_ha_actions(reboot), *ceph.facts, *quorum.facts, *migration.facts]
    return Details(reboot_risks=[*ceph.risks, *risks], reboot_facts=facts)


def fetch_reboot_outcome_details(selection: Selection) -> Details:
    """Name the storages that go down with the node or its guests, and the machines that restart."""
    reader = selection.reader
    reboot = _fetch_selected_reboot(selection)
    record_missing_privileges(reader, "/storage")
    # A list with details has already asked the guests.
    may_ask_guests = selection.is_detailed or not is_timeout(
        reader.fetch(NODE_STORAGE, reboot.node)
    )
    served = fetch_served_storages(reader, reboot.running, may_ask_guests)
    still_running = [m for m in reboot.machines if m.node != reboot.node] + reboot.evacuated
    exported = explain_exported_storages(reader, reboot.node, still_running)
    return Details(
        reboot_risks=exported + explain_served_storages(reader, served, reboot.machines),
        reboot_outcomes=_explain_outcomes(selection, reboot, served),
    )


def _fetch_selected_reboot(selection: Selection) -> Reboot:
    return fetch_reboot(selection.history, str(selection.filters.node), selection.all_machines)


def _describe_running_tasks(selection: Selection) -> list[str]:
    node = selection.filters.node
    names = {str(machine.vm_id): machine.short for machine in selection.all_machines}
    recent = []
    lines = []
    for task in selection.history.running:
        if task.node != node:
            continue
        label = f"{task.label} of {names.get(str(task.vm_id), task.id)}" if task.id else task.label
        age = int(selection.reader.now) - task.start_time
        if age > DAY:
            lines.append(
                f"The {label} on {node} has been running for {format_duration(age)}, and may be "
                "stuck. A reboot aborts it, so read its task log first."
            )
        else:
            recent.append(label)
    if recent:
        tasks = join_truncated(recent)
        lines.append(f"Wait for running tasks to finish before rebooting {node}: {tasks}.")
    return lines


def _describe_unknown_machines(reboot: Reboot) -> list[str]:
    unknown = [m for m in reboot.machines if m.node == reboot.node and m.status == "unknown"]
    if not unknown:
        return []
    text = (
        f"{format_names_or_ids(unknown)} may be running (status unknown), which this advice does "
        f"not take into account. Call list_machines again before rebooting {reboot.node}."
    )
    return [text]


def _explain_outcomes(
    selection: Selection, reboot: Reboot, served: list[ServedStorage]
) -> list[str]:
    """Say which machines stay off, and which start at boot."""
    node = reboot.node
    machines = [machine for machine in reboot.machines if machine.node == node]
    policy, _ = fetch_shutdown_policy(reboot.reader, node)
    migrating = reboot.evacuated if policy == "migrate" else []
    interrupted = [storage for storage in served if storage.guest not in migrating]
    predictions = list(
        fetch_reboot_predictions(reboot.reader, node, machines, reboot.configs, interrupted)
    )
    starting_ids = {
        prediction.machine.vm_id
        for prediction in predictions
        if prediction.machine.status == "stopped"
        if prediction.outcome is not RebootOutcome.IS_LOCKED
    }
    templates = OUTCOME_TEMPLATES_WITHOUT_QUORUM if reboot.lacks_quorum else OUTCOME_TEMPLATES
    return [
        *explain_slow_shutdowns(selection.history, reboot, migrating),
        *_describe_predictions(node, predictions, FAILURE_TEMPLATES),
        *explain_start_order(reboot, interrupted, predictions),
        *_describe_predictions(node, predictions, templates),
        *_explain_starting_copies(selection, starting_ids),
        *_explain_address_conflicts(selection, starting_ids),
    ]


def _explain_starting_copies(selection: Selection, starting_ids: set[int]) -> list[str]:
    copies = [
        machine
        for machine in selection.all_machines
        if machine.vm_id in starting_ids and probe_may_run_elsewhere(selection.history, machine)
    ]
    if not copies:
        return []
    text = (
        f"Before the reboot, turn off Start at boot for {format_names_or_ids(copies)}, which may "
        "be running on another cluster and must stay off here."
    )
    return [text]


def _explain_address_conflicts(selection: Selection, starting_ids: set[int]) -> list[str]:
    """Name the conflicts of the stopped machines that the node would try to start at boot."""
    if not starting_ids:
        return []
    return [
        f"Starting {conflict.machine.short} at boot can cause an address conflict: "
        f"{conflict.describe_holders()}. Before the reboot, ask the user whether to turn off Start "
        f"at boot for {conflict.machine.short}."
        for conflict in fetch_start_conflicts(selection)
        if conflict.machine.vm_id in starting_ids
    ]


def _describe_predictions(
    node: str, predictions: list[Prediction], templates: dict[RebootOutcome, str]
) -> list[str]:
    groups = group_by(predictions, lambda prediction: prediction.outcome)
    lines = []
    for outcome, template in templates.items():
        if group := groups.get(outcome):
            affected = format_names_or_ids([prediction.machine for prediction in group])
            storages = sorted({*prediction.storages for prediction in group})
            lines.append(
                template.format(node=node, machines=affected, storages=", ".join(storages))
            )
    return lines


def _explain_limits_of_ha(reboot: Reboot) -> list[str]:
    """Name the machines that HA would not take care of."""
    lines = []
    if probe_ha_ignores_machines(reboot.reader):
        lines.append("HA is disarmed and ignores its machines, so Start at boot decides for them.")
    if inactive := format_names_or_ids([m for m in reboot.running if m.ha in INACTIVE_HA_STATES]):
        lines.append(f"HA will not move or restart {inactive} while in HA state error or freeze.")
    staying = reboot.managed if reboot.targets and not reboot.evacuated else []
    if local := [machine for machine in staying if _probe_has_unreplicated_disk(reboot, machine)]:
        lines.append(
            f"HA cannot recover {format_names_or_ids(local)} on another node if {reboot.node} "
            "stays down: a local disk is not replicated."
        )
    return lines


def _explain_ha_actions(reboot: Reboot) -> list[str]:
    """Say what HA does with the node's machines, and which of its rules apply."""
    if not reboot.managed:
        return []
    policy, reason = fetch_shutdown_policy(reboot.reader, reboot.node)
    text = HA_TEMPLATES_BY_POLICY.get(policy, DEFAULT_HA_TEMPLATE).format(
        machines=format_names_or_ids(reboot.managed), node=reboot.node, reason=reason
    )
    if policy in POLICIES_WITH_FAILOVER and (replicated := _fetch_machines_with_replicas(reboot)):
        text += (
            f" If HA then starts {format_names_or_ids(replicated)} from a replica on another node, "
            "the writes since the last sync are lost."
        )
    if containers := format_names_or_ids([m for m in reboot.evacuated if m.type == "lxc"]):
        text += f" HA stops containers to move them: {containers}."
    names = {str(machine.vm_id): machine.short for machine in reboot.machines}
    rules = fetch_ha_rules(reboot.reader, reboot.managed)[:MAX_NAMES]
    return [text, *(_describe_ha_rule(rule, names) for rule in rules)]


def _fetch_machines_with_replicas(reboot: Reboot) -> list[Machine]:
    """Return the machines that HA could start from a replica on a node that it may choose."""
    reader = reboot.reader
    return [
        machine
        for machine in reboot.managed
        if (targets := fetch_ha_targets(reader, machine, reboot.targets, reboot.machines))
        if targets & fetch_nodes_with_replica(reader, machine)
        if not _probe_has_unreplicated_disk(reboot, machine)
    ]


def _probe_has_unreplicated_disk(reboot: Reboot, machine: Machine) -> bool:
    config = reboot.configs.get(machine.vm_id)
    return bool(config and fetch_unreplicated_disks(reboot.reader, machine, config))


def _describe_ha_rule(rule: HaRule, names: dict[str, str]) -> str:
    """Describe an HA rule. Example: HA runs VM 130 (portal) only on hv3, then hv1."""
    resources = re.findall(r"(vm|ct):(\d+)", str(rule.get("resources")))
    machines = join_truncated(names.get(id_, f"{kind.upper()} {id_}") for kind, id_ in resources)
    is_negative = rule.get("affinity") == "negative"
    if rule.get("type") == "resource-affinity":
        return f"HA keeps {machines} on {'separate nodes' if is_negative else 'the same node'}."
    nodes = _format_node_priorities(parse_node_priorities(rule))
    is_strict = parse_bool(rule.get("strict"))
    if is_negative:
        return f"HA {'never runs' if is_strict else 'avoids running'} {machines} on {nodes}."
    return f"HA runs {machines} {'only' if is_strict else 'preferably'} on {nodes}."


def _format_node_priorities(priorities: dict[str, int]) -> str:
    """Order nodes by their HA priority. Example: "a:1,b:2,c:2" becomes "b or c, then a"."""
    nodes_by_priority = group_by(priorities, lambda node: priorities[node])
    groups = (nodes_by_priority[priority] for priority in sorted(nodes_by_priority, reverse=True))
    return ", then ".join(" or ".join(group) for group in groups)
