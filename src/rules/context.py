"""The input that all health check rules share during one tool call."""

from collections.abc import Collection
from threading import RLock

from ..inventory.machines import fetch_machines, fetch_machines_with_tasks
from ..inventory.nodes import fetch_nodes
from ..models import Machine, Node
from ..tasks.history import TaskHistory, fetch_history
from ..transport.endpoints import PERMISSIONS
from ..transport.failover import fetch_quorum
from ..transport.permissions import find_missing_privileges
from ..transport.reader import ClusterReader


class RuleContext:
    """The nodes and machines that the health check rules examine during one tool call.

    A rule must not query or report on any other node or machine.
    """

    def __init__(
        self,
        reader: ClusterReader,
        node_names: Collection[str],
        selected_machines: list[Machine] | None = None,
        *,
        history: TaskHistory | None = None,
        horizon: float | None = None,
    ) -> None:
        """Create a rule context. Without `selected_machines`, the whole cluster is examined.

        `history` is the task history, if the caller has already fetched it. Otherwise, the
        nodes' full task lists are fetched if `horizon`, the start of the period, is given.
        """
        self.reader = reader
        self.node_names = node_names
        self.selected_machines = selected_machines
        self._horizon = horizon
        # These are fetched on first use, so a rule waits only for the data that it needs.
        self._history = history
        self._machines: list[Machine] | None = None
        self._lock = RLock()

    @property
    def is_cluster_wide(self) -> bool:
        """True if the rules examine the whole cluster rather than selected machines."""
        return self.selected_machines is None

    @property
    def online(self) -> list[str]:
        """The names of the examined nodes that are online."""
        return sorted(set(self.node_names) - self.reader.offline)

    def fetch_history(self) -> TaskHistory:
        with self._lock:
            if self._history is None:
                nodes = () if self._horizon is None else self.node_names
                self._history = fetch_history(self.reader, nodes, self._horizon or 0)
            return self._history

    def fetch_machines(self) -> list[Machine]:
        if self.selected_machines is not None:
            return self.selected_machines
        with self._lock:
            if self._machines is None:
                machines = fetch_machines(self.reader)
                self._machines = fetch_machines_with_tasks(
                    self.reader, machines, self.fetch_history()
                )
            return self._machines

    def fetch_nodes(self) -> list[Node]:
        return fetch_nodes(self.reader, self.node_names)

    def fetch_quorum(self) -> bool | None:
        """Return whether the cluster has quorum, or None on a standalone host."""
        _, is_quorate = fetch_quorum(self.reader)
        return is_quorate

    def fetch_task_access(self) -> bool:
        """Return whether the token has the privilege to list tasks.

        Without the privilege, Proxmox returns an empty task list instead of an error.
        """
        return not find_missing_privileges(self.reader.fetch(PERMISSIONS), {"/": "Sys.Audit"})

    def covers(self, vm_id: object) -> bool:
        """Return True if the rules should report on the machine with this ID.

        When the rules examine the whole cluster, the result is True even for a deleted machine.
        """
        if self.is_cluster_wide:
            return True
        return any(str(machine.vm_id) == str(vm_id) for machine in self.fetch_machines())
