"""The notes of machines, which is the option `description` in their configurations.

People keep passwords in notes, so only this module reads them, and only if the user allows it.
They are untrusted, because anyone who may edit a guest's options can write them.
"""

from ....cluster.guests.config import build_config_endpoint
from ....models import Machine
from ....text.formatting import inflect
from ....text.markup import strip_markup
from ....text.names import join_machine_names
from ....transport.reader import ClusterReader
from ..selection import Details, Selection

MAX_CHARS_IN_SHORT_LIST = 300
MAX_CHARS_IN_LONG_LIST = 100


def fetch_machine_notes(selection: Selection) -> Details:
    """Add each machine's notes if they are allowed. Otherwise, say who has some."""
    details = Details()
    reader = selection.reader
    machines = [machine for machine in selection.live if _fetch_description(reader, machine)]
    if selection.shows_notes:
        limit = MAX_CHARS_IN_LONG_LIST if selection.has_many_machines else MAX_CHARS_IN_SHORT_LIST
        for machine in machines:
            text = strip_markup(_fetch_description(reader, machine))
            details.update(machine, notes=text[:limit] or None, notes_cut=len(text) > limit)
    elif machines and selection.has_few_machines:
        details.notes.append(
            f"{join_machine_names(machines)} {inflect(machines, 'has', 'have')} notes in Proxmox, "
            "which are shown only if the user starts this server with --notes."
        )
    return details


def _fetch_description(reader: ClusterReader, machine: Machine) -> str:
    config = reader.fetch_dict(build_config_endpoint(machine))
    return str(config.get("description") or "").strip()
