"""The situation in which a node would be rebooted, and the form of the advice on it."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from ....cluster.guests.config import fetch_configs
from ....cluster.guests.machines import ignore_backup_processes
from ....cluster.history.boots import probe_shutting_down
from ....cluster.nodes.ha_rules import INACTIVE_HA_STATES
from ....cluster.nodes.nodes import fetch_nodes_in_maintenance
from ....cluster.nodes.reboot_impact import (
    CLUSTER_OPTIONS,
    GuestConfigs,
    probe_ha_freezes_machines,
    probe_ha_ignores_machines,
)
from ....cluster.tasks.task_lists import CLUSTER_TASKS, TaskHistory
from ....models import Machine
from ....text.sanitize import sanitize
from ....transport.endpoints import PERMISSIONS
from ....transport.permissions import has_privilege
from ....transport.quorum import fetch_quorum
from ....transport.reader import ClusterReader

MIGRATING_POLICIES = ("migrate", "maintenance", "unknown")
UNKNOWN_TASKS = (
    "The running tasks could not be read, so the shutdown of another node would go unnoticed. "
    "Check the tasks in Proxmox first."
)


class Advice(NamedTuple):
    """The lines about one subject, such as quorum.

    Attributes:
        risks: What makes the reboot unwise, or is unknown. The answer begins with these.
        facts: Good news and other information. The answer ends with these.
    """

    risks: Sequence[str] = ()
    facts: Sequence[str] = ()


class Reboot(NamedTuple):
    """The situation in which a node would be rebooted.

    Attributes:
        machines: All machines of the cluster.
        configs: The configurations of the node's machines.
        running: The node's running machines.
        managed: Those of them that HA would stop or move.
        evacuated: Those of them that HA would move before the node shuts down.
        leaving: The other nodes that are shutting down.
        are_tasks_known: False if the running tasks are unknown, so `leaving` may lack a node.
        targets: The nodes that can take machines.
        lacks_quorum: True if quorum is known to be lost already, before the reboot.
    """

    reader: ClusterReader
    node: str
    machines: list[Machine]
    configs: GuestConfigs
    running: list[Machine]
    managed: list[Machine]
    evacuated: list[Machine]
    leaving: set[str]
    are_tasks_known: bool
    targets: set[str]
    lacks_quorum: bool


def fetch_reboot(history: TaskHistory, node: str, machines: list[Machine]) -> Reboot:
    reader = history.reader
    machines = [machine for machine in machines if not machine.template]
    if probe_ha_ignores_machines(reader):
        machines = [replace(machine, ha=None) for machine in machines]
    elif probe_ha_freezes_machines(reader):
        # A machine that was added to HA since then shows its requested state, such as started.
        machines = [replace(m, ha="freeze") if m.managed else m for m in machines]
    local = [machine for machine in machines if machine.node == node]
    running = [machine for machine in local if machine.runs and not machine.runs_only_for_backup]
    managed = [m for m in running if m.managed and m.ha not in INACTIVE_HA_STATES]
    evacuated = managed if fetch_shutdown_policy(reader, node)[0] in MIGRATING_POLICIES else []
    others = set(reader.online) - {node}
    leaving = {other for other in others if probe_shutting_down(history, other)}
    return Reboot(
        reader=reader,
        node=node,
        machines=ignore_backup_processes(machines),
        configs=fetch_configs(reader, local),
        running=running,
        managed=managed,
        evacuated=evacuated,
        leaving=leaving,
        are_tasks_known=not reader.fetch_error(CLUSTER_TASKS),
        targets=others - leaving - fetch_nodes_in_maintenance(reader),
        lacks_quorum=fetch_quorum(reader)[1] is False,
    )


def fetch_shutdown_policy(reader: ClusterReader, node: str) -> tuple[str, str]:
    """Return the HA shutdown policy that is in effect on a node, and the reason as text.

    "maintenance" stands for any policy but "migrate" on a node in HA maintenance. HA then moves the
    machines, but the shutdown also queues a stop for each (`shutdown_request` in PVE/HA/LRM.pm).
    """
    options = reader.fetch_dict(CLUSTER_OPTIONS).get("ha") or {}
    # Without Sys.Audit, Proxmox omits the option instead of refusing the request.
    is_visible = has_privilege(reader.fetch_dict(PERMISSIONS), "/", "Sys.Audit")
    default = "conditional" if is_visible and not reader.fetch_error(CLUSTER_OPTIONS) else "unknown"
    policy = sanitize(options.get("shutdown_policy") or default)
    if node in fetch_nodes_in_maintenance(reader):
        return policy if policy == "migrate" else "maintenance", f"{node} is in HA maintenance"
    return policy, f"shutdown_policy {policy}"
