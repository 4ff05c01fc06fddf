"""Build the event timeline that list_machines shows for existing or destroyed machines."""

import re
from collections.abc import Collection

from ....diagnostics.explanations.task_remarks import explain_successful_tasks
from ....diagnostics.timeline.build import fetch_timeline
from ....diagnostics.timeline.names import fetch_destroyed_machine_ids
from ....text.times import DAY
from ...period import fetch_period_timeline
from ..selection import MAX_MACHINES_WITH_FULL_HISTORY, Details, Selection

VM_ID = re.compile(r"[0-9]{3,9}")
MAX_RECENT_EVENTS = 5  # in the timeline of a longer list, which only the structured content has
STORAGES_HINT = "call list_infrastructure with the same period"


def fetch_activity(selection: Selection) -> Details:
    """Fetch the timeline of the listed machines."""
    details = _fetch_history(selection, [machine.vm_id for machine in selection.shown])
    if selection.has_few_machines:
        details.activity[:0] = explain_successful_tasks(
            selection.history, selection.shown, selection.period
        )
    return details


def fetch_destroyed_machines(selection: Selection) -> Details:
    """Fetch the history of the machines that match the name filter, but do not exist now."""
    history = selection.history
    filters = selection.filters
    if not filters.name:
        return Details()
    existing_ids = {machine.vm_id for machine in selection.all_machines}
    ids = [int(word) for word in filters.name.split() if VM_ID.fullmatch(word)]
    has_tasks = any(map(history.list_tasks, ids))
    if not has_tasks and not any(
        map(filters.matches_name, (m.name for m in selection.all_machines))
    ):
        ids += fetch_destroyed_machine_ids(history, filters.matches_name)
    missing_ids = [vm_id for vm_id in dict.fromkeys(ids) if vm_id not in existing_ids]
    if not missing_ids:
        return Details()
    details = _fetch_history(selection, missing_ids[:MAX_MACHINES_WITH_FULL_HISTORY])
    # A failed clone has no task under the new ID, but the timeline finds it in the clone's log.
    listed_ids = {*event.vm_ids for event in details.timeline}
    details.notes = [
        f"Machine {vm_id} was not found, but the history shows its tasks."
        for vm_id in missing_ids
        if vm_id in listed_ids or (selection.period and history.list_tasks(vm_id))
    ]
    return details if details.notes else Details()


def _fetch_history(selection: Selection, vm_ids: Collection[int]) -> Details:
    reader = selection.reader
    history = selection.history
    machines = selection.all_machines
    # A list of all machines also shows what happened to nodes and destroyed machines.
    scope = None if selection.filters.is_empty else vm_ids
    if selection.period:
        reader.gaps.add("how full the storages were in this period", STORAGES_HINT)
    if selection.period and (node := selection.filters.whole_node):
        timeline = fetch_period_timeline(history, machines, selection.period, node=node)
    elif selection.period:
        timeline = fetch_period_timeline(history, machines, selection.period, scope)
    elif len(vm_ids) <= MAX_MACHINES_WITH_FULL_HISTORY:
        timeline = fetch_timeline(history, machines, 0, reader.now, vm_ids=vm_ids)
    else:
        timeline = fetch_timeline(
            history,
            machines,
            reader.now - DAY,
            reader.now,
            vm_ids=scope,
            limit=MAX_RECENT_EVENTS,
            include_routine_backups=False,  # each row has the machine's last backup
        )
    return Details(timeline=timeline.events, activity=timeline.notes)
