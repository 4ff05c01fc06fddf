"""The cluster that a test has described to `MockProxmox`, and the responses that show it."""

from proxmoxer import ResourceException
from proxmoxer.core import ANYEVENT_HTTP_STATUS_CODES

from src.models import KINDS


class MockCluster:
    """A cluster with quorum.

    Attributes:
        nodes: The result of each `add_node`, by name. A node that only a machine or a storage
            names is online, and has no figures.
        machines: The result of each `add_machine`, by ID.
        storages: The result of each `add_storage`, by name and node.
    """

    def __init__(self):
        self.nodes = {}
        self.machines = {}
        self.storages = {}

    def build_responses(self, explicit_responses):
        """Return the responses by path. A node's row follows its status in `explicit_responses`."""
        members = [*self.machines.values(), *self.storages.values()]
        nodes = sorted({*self.nodes, *(member.node for member in members)})
        if not nodes:
            return {}
        node_rows = [self._build_node_row(node, explicit_responses) for node in nodes]
        resources = [member.build_resource(self._is_online(member.node)) for member in members]
        responses = {
            "nodes": node_rows,
            "cluster/resources": node_rows + resources,
            "cluster/status": [
                {"type": "cluster", "name": "mock", "quorate": 1},
                *({"type": "node", "name": n, "online": int(self._is_online(n))} for n in nodes),
            ],
        }
        for node in nodes:
            responses |= self._build_node_responses(node)
        return responses

    def _is_online(self, node):
        return node not in self.nodes or self.nodes[node].status == "online"

    def _build_node_row(self, node, explicit_responses):
        if not self._is_online(node):
            return {"type": "node", "node": node, "status": "offline"}
        row = {"type": "node", "node": node, "status": "online"}
        if node in self.nodes:
            row |= self.nodes[node].build_figures(explicit_responses.get(f"nodes/{node}/status"))
        return row

    def _build_node_responses(self, node):
        responses = {f"nodes/{node}/{kind}": [] for kind in KINDS}
        for machine in self.machines.values():
            if machine.node == node:
                responses[f"nodes/{node}/{machine.type}"].append(machine.build_row())
                responses[f"{machine.path}/status/current"] = machine.build_live_status()
                responses[f"{machine.path}/pending"] = []  # a start looks there for saved memory
        storage_rows = [s.build_row() for s in self.storages.values() if s.node == node]
        if storage_rows or node in self.nodes:
            responses[f"nodes/{node}/storage"] = storage_rows
        if node in self.nodes:
            responses[f"nodes/{node}/status"] = self.nodes[node].build_live_status()
        if not self._is_online(node):
            error = ResourceException(595, ANYEVENT_HTTP_STATUS_CODES[595], "No route to host")
            return dict.fromkeys(responses, error)
        return responses
