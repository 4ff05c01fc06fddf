"""The nodes and machines that the rules of one call examine."""

from collections.abc import Collection
from threading import RLock

from ..inventory.machines import fetch_machines, fetch_machines_with_tasks
from ..inventory.nodes import fetch_nodes
from ..models import Machine, Node
from ..tasks.history import TaskHistory, fetch_history
from ..transport.endpoints import PERMISSIONS
from ..transport.failover import fetch_quorum
from ..transport.permissions import missing_privileges
from ..transport.reader import ClusterReader


class RuleContext:
    """The nodes and machines in scope for one call. Rules must not query or report on others.

    The history and the machines are fetched when the first rule needs them, so that a rule that
    needs neither does not wait for them.
    """

    def __init__(
        self,
        reader: ClusterReader,
        node_names: Collection[str],
        selected_machines: list[Machine] | None = None,
        *,
        history: TaskHistory | None = None,
        full_history_nodes: Collection[str] = (),
    ) -> None:
        """Without `selected_machines`, the call covers the whole cluster.

        Pass `history` if it has already been fetched. Otherwise it is fetched on demand, with the
        full task lists of `full_history_nodes`.
        """
        self.reader = reader
        self.node_names = node_names
        self.selected_machines = selected_machines
        self.full_history_nodes = full_history_nodes
        self._history = history
        self._machines: list[Machine] | None = None
        self._lock = RLock()

    @property
    def is_cluster_wide(self) -> bool:
        """True if the call covers the whole cluster rather than selected machines."""
        return self.selected_machines is None

    @property
    def online(self) -> list[str]:
        return sorted(set(self.node_names) - self.reader.offline)

    @property
    def history(self) -> TaskHistory:
        with self._lock:
            if self._history is None:
                self._history = fetch_history(self.reader, self.full_history_nodes)
            return self._history

    @property
    def machines(self) -> list[Machine]:
        if self.selected_machines is not None:
            return self.selected_machines
        with self._lock:
            if self._machines is None:
                machines = fetch_machines(self.reader)
                self._machines = fetch_machines_with_tasks(self.reader, machines, self.history)
            return self._machines

    @property
    def nodes(self) -> list[Node]:
        return fetch_nodes(self.reader, self.node_names)

    @property
    def quorum(self) -> tuple[str | None, bool | None]:
        """The cluster's name and whether it has quorum. Both are None on a standalone host."""
        return fetch_quorum(self.reader)

    @property
    def can_see_tasks(self) -> bool:
        """True if the token may list tasks. Otherwise Proxmox returns an empty list, no error."""
        return not missing_privileges(self.reader.fetch(PERMISSIONS), {"/": "Sys.Audit"})

    def covers(self, vm_id: object) -> bool:
        """Return True if `vm_id` is in scope. A cluster-wide call includes deleted machines."""
        if self.is_cluster_wide:
            return True
        return any(str(machine.vm_id) == str(vm_id) for machine in self.machines)
