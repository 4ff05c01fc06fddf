"""The nodes and machines that the rules of one call examine."""

from collections.abc import Collection
from dataclasses import dataclass

from ..inventory.machines import add_tasks, read_machines
from ..inventory.nodes import read_nodes
from ..models import Machine, Node
from ..tasks.history import History, read_history
from ..transport.endpoints import RIGHTS
from ..transport.failover import read_quorum
from ..transport.permissions import find_missing
from ..transport.reader import View


@dataclass
class Facts:
    """What a call is about: rules ask for no other machines and nodes, and speak of no others.

    What takes time is read when the first rule needs it. Several may do so at once, which does no
    harm: each request is sent once.
    """

    view: View
    names: Collection[str]  # of the nodes
    chosen: list[Machine] | None = None  # None for all machines
    remembering: Collection[str] = ()  # the nodes that are asked for all tasks they remember
    _history: History | None = None
    _machines: list[Machine] | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the call is about the whole cluster."""
        return self.chosen is None

    @property
    def online(self) -> list[str]:
        return sorted(set(self.names) - self.view.offline)

    @property
    def history(self) -> History:
        if self._history is None:
            self._history = read_history(self.view, self.remembering)
        return self._history

    @property
    def machines(self) -> list[Machine]:
        if self.chosen is not None:
            return self.chosen
        if self._machines is None:
            machines = read_machines(self.view)
            add_tasks(self.view, machines, self.history)
            self._machines = machines
        return self._machines

    @property
    def nodes(self) -> list[Node]:
        return read_nodes(self.view, self.names)

    @property
    def cluster(self) -> tuple[str | None, bool | None]:
        """The cluster's name and whether it has quorum, both None for a single host."""
        return read_quorum(self.view)

    @property
    def sees_tasks(self) -> bool:
        """Whether the token sees tasks. Without the right to, Proxmox sends it an empty list."""
        return not find_missing(self.view.answer(RIGHTS), {"/": "Sys.Audit"})

    def is_about(self, vm_id: object) -> bool:
        """Whether the call is about the machine with an id. That may be gone."""
        return self.is_whole or str(vm_id) in {str(machine.vm_id) for machine in self.machines}
