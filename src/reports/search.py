"""Find the machines that match the filters of list_machines, and fetch their task history."""

from collections.abc import Collection
from dataclasses import replace

from ..inventory.guest_agent import fetch_machines_with_address
from ..inventory.machines import GUEST_LIST_ENDPOINTS, fetch_machines, fetch_machines_with_tasks
from ..models import Machine
from ..tasks.history import fetch_history
from ..text.period import Span
from ..text.times import DAY
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from .activity import MAX_MACHINES_WITH_FULL_HISTORY
from .filters import MAX_MACHINES_WITH_DEFAULT_DETAILS, MAX_MACHINES_WITH_REQUESTED_DETAILS, Filters
from .guest_details import describe_missing_addresses
from .selection import Selection


def fetch_selection(
    reader: ClusterReader, filters: Filters, period: Span | None, wants_details: bool
) -> tuple[Selection, list[str]]:
    """Fetch all machines and apply the filters. Return the Selection and a list of notes.

    After a search by IP or MAC address, the notes name the machines whose addresses are unknown.
    """
    machines = _fetch_all_machines(reader, filters.node)
    on_node = [machine for machine in machines if filters.node in (None, machine.node)]
    address_owners, notes = _fetch_address_matches(reader, filters, on_node)
    shown_ids = address_owners | {machine.vm_id for machine in on_node if filters.match(machine)}
    if period or (wants_details and len(shown_ids) <= MAX_MACHINES_WITH_REQUESTED_DETAILS):
        nodes: Collection[str] = reader.nodes
    else:
        nodes = _choose_nodes_to_query_for_tasks(reader, filters, len(shown_ids))
    horizon = min(reader.now - DAY, period.start if period else reader.now)
    is_full_history = filters.name or len(shown_ids) <= MAX_MACHINES_WITH_FULL_HISTORY
    history = fetch_history(reader, nodes, 0 if is_full_history else horizon)
    machines = fetch_machines_with_tasks(reader, machines, history)
    shown = [machine for machine in machines if machine.vm_id in shown_ids]
    return Selection(reader, filters, machines, shown, history, period, wants_details), notes


def _fetch_all_machines(reader: ClusterReader, node: str | None) -> list[Machine]:
    """Return all machines of the cluster.

    If `node` is given, the live status is requested only for the machines on that node.
    """
    machines = fetch_machines(reader, [node] if node else reader.nodes)
    error = reader.fetch_error(RESOURCES)
    if error and not machines:
        node_errors = (
            reader.fetch_error(GUEST_LIST_ENDPOINTS["qemu"], name) for name in reader.online
        )
        if any(node_errors):
            raise error
    return machines


def _fetch_address_matches(
    reader: ClusterReader, filters: Filters, machines: list[Machine]
) -> tuple[set[int], list[str]]:
    """Find the machines that have the IP or MAC address given in the name filter.

    Return their IDs, and notes that name the machines whose addresses are unknown.
    """
    other_filters = replace(filters, name=None)
    candidates = [machine for machine in machines if other_filters.match(machine)]
    owners, responses = fetch_machines_with_address(reader, candidates, filters.name)
    notes = []
    if responses:
        unknown = [m for m in candidates if not isinstance(responses.get(m.vm_id), tuple)]
        notes = describe_missing_addresses(unknown, responses)
    return {machine.vm_id for machine in owners}, notes


def _choose_nodes_to_query_for_tasks(
    reader: ClusterReader, filters: Filters, match_count: int
) -> Collection[str]:
    """Return the nodes from which list_machines must fetch the full task history."""
    if match_count <= MAX_MACHINES_WITH_DEFAULT_DETAILS:
        return reader.nodes  # a machine may have been on any node before
    if filters.node:
        return [filters.node]
    return reader.nodes if filters.selects_stopped_machines else ()
