"""Report storages that are inactive, and the machines that use them.

A report that a disk blocks LVM can be wrong, because a NAS or Backup Server that is off can look
the same. The report applies only from pve-storage 9.1.20 on, which every node with Proxmox VE 9.2
or later is assumed to have.
"""

from collections.abc import Iterator

from ....cluster.guests.bind_mounts import TYPES_WITH_PATH, fetch_mounted_storages
from ....cluster.guests.config import fetch_configs, fetch_machines_with_configs
from ....cluster.guests.consistent_state import fetch_machines_and_history
from ....cluster.guests.machines import fetch_machines
from ....cluster.guests.volumes import VolumeKind
from ....cluster.history.lifetimes import START_TYPES
from ....cluster.storage.status import probe_may_have_dead_mount
from ....cluster.storage.stopped_servers import fetch_stopped_servers
from ....cluster.storage.storages import (
    NODE_STORAGE,
    holds_guest_disks,
    list_node_storages,
)
from ....cluster.storage.thin_pools import THIN_POOLS, fetch_thin_pools
from ....cluster.tasks.logs import fetch_vzdump_logs
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import CLUSTER_TASKS, NODE_TASKS
from ....models import Machine, Storage
from ....text.formatting import (
    format_command_advice,
    group_by,
    inflect,
    join_present,
    join_truncated,
)
from ....text.names import format_names_or_count, format_storage_names
from ....text.sanitize import quote, sanitize
from ....text.times import DAY
from ....transport.pvestatd import LVM_TYPES
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS
from ...explanations.machines import LAST_KNOWN
from ...explanations.served_storages import describe_stopped_servers
from ...explanations.storages import advise_on_dead_mount
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait

FINGERPRINT_ADVICE = (
    "Check the Backup Server's new certificate, then update the storage's fingerprint in "
    "Datacenter > Storage."
)
# Proxmox mounts a share only if it is not mounted, and a stale mount still is. Unlike umount -f and
# umount -l, a plain umount refuses a mount that is in use.
STALE_MOUNT_HINT = (
    "If pvesm calls the directory unreachable although the server works, one possible cause is a "
    "stale mount, which Proxmox renews only after you run umount on that directory."
)
STALE_MOUNT_TYPES = ("nfs", "cifs")
THIN_POOL_ADVICE = "If the thin pool has failed its check, repair it as lvmthin(7) describes."


def check_inactive_storages(context: RuleContext) -> Iterator[Finding]:
    statuses = context.fetch_storage_statuses()
    inactive = [*status.inactive for status in statuses]
    if not inactive:
        return
    used = context.fetch_used_storages(with_isos=True)
    if used is not None and set(used).isdisjoint(list_node_storages(inactive)):
        return  # the list would drop the findings, so the search for the servers is not needed
    machines = _fetch_current_machines(context, inactive)
    # The search for the servers comes second, so that its requests do not delay this check.
    yield from _check_machines_on_inactive_storages(context, inactive, machines)
    servers = fetch_stopped_servers(context.reader, statuses, machines, machines)
    for name, group in sorted(group_by(inactive, lambda storage: storage.storage).items()):
        nodes = sorted(storage.nodes[0] for storage in group)
        matches = [server for server in servers if server.storage["storage"] == name]
        is_reported = not all(match.guest.live for match in matches)
        text = join_present(
            f"Storage {quote(name)} ({group[0].type}) is inactive on {join_truncated(nodes)}.",
            _explain_isos(context, name, nodes),
            describe_stopped_servers(matches, LAST_KNOWN if is_reported else ""),
            _explain_inactive_storage(context, group[0], nodes),
            separator=" ",
        )
        yield Finding(Severity.WARNING, text, storages=list_node_storages(group))


def _fetch_current_machines(context: RuleContext, inactive: list[Storage]) -> list[Machine]:
    """Return all machines. list_storage has no live status, and a lost storage delays pvestatd."""
    if not context.is_storage_list:
        return context.fetch_all_machines()
    reader = context.reader
    nodes = {storage.nodes[0] for storage in inactive}
    reader.prefetch(CLUSTER_TASKS, NODE_TASKS, nodes=nodes)
    machines = fetch_machines(reader, nodes)
    ids = {machine.vm_id for machine in machines if machine.node in nodes}
    return fetch_machines_and_history(reader, machines, ids, nodes, reader.now - DAY)[0]


def _explain_isos(context: RuleContext, storage: str, nodes: list[str]) -> str:
    """Name a short list's VMs on `nodes` that have an ISO from a storage, or return "" if none has.

    Their start is not certain to fail: a hookscript may wake the NAS, an eject may be pending, and
    Proxmox also reports a slow share as inactive.
    """
    machines = [m for m in context.short_list if m.node in nodes and not m.template]
    drives_by_vm = {}
    for machine, config in fetch_machines_with_configs(context.reader, machines):
        isos = [v for v in config.volumes if v.kind is VolumeKind.ISO and v.storage == storage]
        if isos:
            drives_by_vm[machine.short] = " and ".join(iso.option for iso in isos)
    if not drives_by_vm:
        return ""
    risk = "next start, also in a reboot, can fail without the storage"
    if len(drives_by_vm) == 1:
        vm, drives = drives_by_vm.popitem()
        return f"{vm} has an ISO from this storage in {drives}, so its {risk}."
    vms = ", ".join(f"{vm} in {drives}" for vm, drives in drives_by_vm.items())
    return f"These VMs have an ISO from this storage, so their {risk}: {vms}."


def _explain_inactive_storage(context: RuleContext, storage: Storage, nodes: list[str]) -> str:
    """Say why a storage is inactive, if that is known, and give the next step."""
    reader = context.reader
    blocked = [
        node
        for node in nodes
        if storage.type in LVM_TYPES and reader.api.gate.probe_lvm_blocked(node, reader.pvestatd)
    ]
    others = [node for node in nodes if node not in blocked]
    return join_present(
        blocked and _describe_blocked_lvm(blocked),
        others and _explain_own_fault(context, storage, others),
        separator=" ",
    )


def _describe_blocked_lvm(nodes: list[str]) -> str:
    return (
        f"A disk may be blocking LVM on {join_truncated(nodes)}, which makes even healthy LVM "
        f"storages inactive. {format_command_advice(nodes, 'journalctl -k')}"
    )


def _explain_own_fault(context: RuleContext, storage: Storage, nodes: list[str]) -> str:
    failure = ""
    task = _fetch_current_failure(context, storage.storage, nodes)
    is_server_offline = task is not None and "is not online" in str(task.status)
    may_be_stale = storage.type in STALE_MOUNT_TYPES and not is_server_offline
    advice = _explain_how_to_check(context, nodes, may_be_stale)
    if task and task.status:
        when = context.reader.fetch_time_formatter().format_when(task.end_time)
        failure = f"A task on {task.node} failed {when}: {quote(task.status)}."
        advice = _advise_on_error(task.status, nodes) or advice
    if storage.type == "lvmthin":
        advice = (
            _explain_missing_thin_pool(context, storage, nodes) or f"{advice} {THIN_POOL_ADVICE}"
        )
    return join_present(failure, advice, separator=" ")


def _explain_how_to_check(
    context: RuleContext, nodes: list[str], may_be_stale: bool = False
) -> str:
    statuses = [status for status in context.fetch_storage_statuses() if status.node in nodes]
    if any(probe_may_have_dead_mount(context.reader, status) for status in statuses):
        return advise_on_dead_mount(nodes)
    advice = format_command_advice(nodes, "pvesm status")
    return f"{advice} {STALE_MOUNT_HINT}" if may_be_stale else advice


def _advise_on_error(error: str, nodes: list[str]) -> str:
    if "fingerprint" in error:
        return FINGERPRINT_ADVICE
    return format_command_advice(nodes, "zpool import") if "no such pool available" in error else ""


def _explain_missing_thin_pool(context: RuleContext, storage: Storage, nodes: list[str]) -> str:
    """Name those of the `nodes` that lack a storage's thin pool, or return "" if none does.

    A node that joins a cluster gets the cluster's storages, whatever its own disks are. But a
    pool also disappears if its disk fails.
    """
    reader = context.reader
    configs = {row["storage"]: row for row in reader.fetch_list(STORAGE_CONFIGS)}
    config = configs.get(storage.storage, {})
    pool = join_present(config.get("vgname"), config.get("thinpool"), separator="/")
    lacking = [node for node in nodes if _probe_lacks_thin_pool(reader, node, pool)]
    if not lacking:
        return ""
    if len(reader.nodes) == 1 or _probe_may_hold_disks(context, storage.storage, lacking):
        advice = f"A disk may have failed. {format_command_advice(lacking, 'lsblk')}"
    else:
        advice = "Restrict the storage to the nodes that have the pool, in Datacenter > Storage."
    others = [node for node in nodes if node not in lacking]
    return join_present(
        "Its thin pool",
        pool and quote(sanitize(pool)),
        f"does not exist on {join_truncated(lacking)}.",
        advice,
        others and _explain_how_to_check(context, others),
        separator=" ",
    )


def _probe_may_hold_disks(context: RuleContext, storage: str, nodes: list[str]) -> bool:
    """Whether a machine on one of the nodes has a disk on a storage, or that is unknown."""
    machines = [machine for machine in context.fetch_all_machines() if machine.node in nodes]
    configs = fetch_configs(context.reader, machines).values()
    return len(configs) < len(machines) or any(storage in config.storages for config in configs)


def _probe_lacks_thin_pool(reader: ClusterReader, node: str, pool: str) -> bool:
    """`pool` is a name such as pve/data. If it is unknown, any thin pool may be the right one."""
    if reader.fetch_error(THIN_POOLS, node):
        return False
    names = [thin_pool.name for thin_pool in fetch_thin_pools(reader, [node])]
    return pool not in names if pool else not names


def _fetch_current_failure(context: RuleContext, storage: str, nodes: list[str]) -> Task | None:
    """Return the last task that a storage made fail, unless a backup or start has used it since."""
    tasks = [task for task in context.reader.fetch_list(CLUSTER_TASKS) if task.node in nodes]
    failures = [task for task in tasks if _has_failed_to_activate(task, storage)]
    if not failures:
        return None
    last = max(failures, key=lambda task: task.end_time)
    later = [task for task in tasks if task.start_time > last.end_time]
    if _probe_may_be_used_by_backup(context.reader, storage, later):
        return None
    if _probe_used_by_start(context, storage, later):
        return None
    return last


def _has_failed_to_activate(task: Task, storage: str) -> bool:
    errors = f"activate storage '{storage}'", f"storage '{storage}' is not online"
    return any(error in (task.status or "") for error in errors)


def _probe_may_be_used_by_backup(reader: ClusterReader, storage: str, tasks: list[Task]) -> bool:
    logs = fetch_vzdump_logs(reader, (task for task in tasks if task.type == "vzdump"))
    return any(log.fetch_error or log.storage == storage for log in logs.values())


def _probe_used_by_start(context: RuleContext, storage: str, tasks: list[Task]) -> bool:
    started_ids = {task.vm_id for task in tasks if task.type in START_TYPES and task.succeeded}
    started = [machine for machine in context.fetch_all_machines() if machine.vm_id in started_ids]
    configs = fetch_configs(context.reader, started).values()
    return any(storage in config.required_storages for config in configs)


def _check_machines_on_inactive_storages(
    context: RuleContext, inactive: list[Storage], all_machines: list[Machine]
) -> Iterator[Finding]:
    """Report the running machines with a disk or a bind mount on an inactive storage."""
    reader = context.reader
    lost = set(list_node_storages(inactive))
    running = _select_machines_at_risk(
        [m for m in all_machines if context.covers(m.vm_id)], inactive
    )
    disks = []
    mounts = []
    for machine, config in fetch_machines_with_configs(reader, running):
        on_node = {name for node, name in lost if node == machine.node}
        if names := on_node.intersection(config.storages):
            disks.append((machine, names))
        if names := on_node & fetch_mounted_storages(reader, machine.node, config):
            mounts.append((machine, names))
    for noun, affected in (("disks", disks), ("bind mounts", mounts)):
        if affected:
            machines = format_names_or_count(machine for machine, _ in affected)
            storages = format_storage_names(name for _, names in affected for name in names)
            verb = inflect(affected, "is", "are")
            state = "running"
            if not all(machine.live for machine, _ in affected):
                state += LAST_KNOWN
            text = f"{machines} {verb} {state} with {noun} on inactive {storages}."
            yield Finding(Severity.CRITICAL, text, storages=lost)


def _select_machines_at_risk(machines: list[Machine], inactive: list[Storage]) -> list[Machine]:
    """Return the running machines that could use an inactive storage of their node."""
    with_disks = {storage.nodes[0] for storage in inactive if holds_guest_disks(storage)}
    with_paths = {storage.nodes[0] for storage in inactive if storage.type in TYPES_WITH_PATH}
    return [
        machine
        for machine in machines
        if machine.status == "running"  # check_qemu_states reports those that are frozen
        if machine.node in with_disks or (machine.type == "lxc" and machine.node in with_paths)
    ]


RULES = (
    Rule(
        "storage status",
        Topic.STORAGE,
        check_inactive_storages,
        (CLUSTER_STORAGE, NODE_STORAGE),
        Trait.CONCERNS_ISOS,
    ),
)
