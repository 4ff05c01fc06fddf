"""Where to look for the local disks of a machine in HA state error.

In a failover, HA moves only the configuration. On a node without the disks, the start fails with an
error such as "dataset does not exist", which reads as if the data were lost.
"""

from ....cluster.backups.replication import fetch_replica_nodes
from ....cluster.guests.config_search import fetch_first_configs
from ....cluster.guests.machines import is_node_silent
from ....cluster.history.lifetimes import MIGRATION_TYPES, get_lifetime
from ....cluster.history.runs import fetch_runs
from ....cluster.storage.storages import fetch_node_storages
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import inflect, join_present, join_truncated
from ....text.names import format_names_or_ids
from ....text.sanitize import sanitize
from ....transport.reader import ClusterReader


def explain_stranded_disks(history: TaskHistory, machines: list[Machine]) -> str:
    """Say that local disks may be on another node, and name the likely ones. Return "" for none."""
    owners = _fetch_owners_of_local_disks(history.reader, machines)
    if not owners:
        return ""
    advice = (
        f"If HA has moved {format_names_or_ids(owners)} in a failover, "
        f"{inflect(owners, 'its', 'their')} local disks stayed behind, so look for them before you "
        "restore anything."
    )
    clues = join_truncated(filter(None, (_explain_nodes(history, m) for m in owners)), "; ")
    return f"{advice} {clues}." if clues else advice


def _fetch_owners_of_local_disks(reader: ClusterReader, machines: list[Machine]) -> list[Machine]:
    if len(reader.nodes) < 2:
        return []
    local = {storage.storage for storage in fetch_node_storages(reader, []) if not storage.shared}
    configs = fetch_first_configs(reader, [m for m in machines if not is_node_silent(reader, m)])
    return [machine for machine, config in configs if local.intersection(config.storages)]


def _explain_nodes(history: TaskHistory, machine: Machine) -> str:
    last_node = _fetch_node_of_last_run(history, machine) or machine.node
    targets = sorted(sanitize(node, 63) for node in fetch_replica_nodes(history.reader, machine))
    noun = inflect(targets, "target", "targets")
    facts = join_present(
        last_node != machine.node and f"was last seen running on {last_node}",
        targets and f"has {join_truncated(targets)} as its replication {noun}",
        separator=", and ",
    )
    return facts and f"{machine.short} {facts}"


def _fetch_node_of_last_run(history: TaskHistory, machine: Machine) -> str:
    """Return "" if no run is on record, or if a migration has taken the disks along since."""
    runs = [run for run in fetch_runs(history, machine) if not run.is_assumed]
    if not runs:
        return ""
    has_migrated = any(
        task.type in MIGRATION_TYPES and task.succeeded and task.end_time >= runs[-1].end
        for task in get_lifetime(history, machine).tasks
    )
    return "" if has_migrated else runs[-1].node
