"""Find the storages whose server is a listed machine."""

from ....cluster.storage.served_storages import fetch_served_storages
from ....cluster.storage.stopped_servers import fetch_stopped_servers
from ....diagnostics.explanations.served_storages import explain_served_storages
from ..selection import Details, Selection


def fetch_served_storage_details(selection: Selection) -> Details:
    """Say which storages the machines serve. A running guest wins over a stopped one."""
    reader = selection.reader
    served = fetch_served_storages(
        reader, selection.shown, reports_missing_agents=selection.has_few_machines
    )
    matched = [match.storage for match in served]
    statuses = selection.build_rule_context().fetch_storage_statuses()
    stopped = fetch_stopped_servers(reader, statuses, selection.shown, selection.all_machines)
    served += [match for match in stopped if match.storage not in matched]
    return Details(notes=explain_served_storages(reader, served, selection.all_machines))
