"""What a list could not see, and what to do about it."""

from ..text.formatting import some_of
from ..transport.endpoints import RIGHTS
from ..transport.gaps import LATE
from ..transport.permissions import find_missing
from ..transport.reader import View

# What Proxmox leaves out without an error, by the path on which the token lacks a privilege.
HIDDEN = {
    "/": ("Sys.Audit", "tasks and backups"),
    "/vms": ("VM.Audit", "machines"),
    "/storage": ("Datastore.Audit", "storages"),
    "/sdn": ("SDN.Audit", "networks"),
    "/access": ("Sys.Audit", "when the token expires"),
}


def write_unseen(view: View) -> list[str]:
    """Write what was not seen. What has the same reason and the same nodes is named together."""
    nodes: dict[tuple[str, str], list[str]] = {}
    for what, why, node, _ in dict.fromkeys(view.unseen):
        nodes.setdefault((what, why), []).extend([node] if node else [])
    together: dict[tuple[str, str], list[str]] = {}
    for (what, why), names in nodes.items():
        where = f" on {some_of(names)}" if names and not set(view.online) <= set(names) else ""
        together.setdefault((why, where), []).append(what)
    return [f"{', '.join(things)}{where} ({why})" for (why, where), things in together.items()]


def note_unseen(view: View) -> list[str]:
    """Return a note on what a list lacks and what to do about it, none if that is nothing."""
    if not view.unseen:
        return []
    cures = [each.cure for each in view.unseen if each.cure]
    if any(each.why == LATE for each in view.unseen):
        cures.append("Call again in a minute, or list_infrastructure to see what is wrong there.")
    return [" ".join([f"Not seen: {'; '.join(write_unseen(view))}.", *dict.fromkeys(cures)])]


def note_hidden(view: View, *paths: str) -> None:
    """Note what Proxmox leaves out because the token lacks a right on these paths."""
    wanted = {path: HIDDEN[path][0] for path in paths}
    for path, privilege in find_missing(view.answer(RIGHTS), wanted).items():
        view.miss(HIDDEN[path][1], f"needs {privilege} on {path}")


def nothing_visible(view: View, things: str, privilege: str) -> str:
    """Say that the cause of an empty list may be a missing right."""
    return (
        f"The token {view.settings.token_id} can see no {things}. If there are any, it lacks "
        f"{privilege}: grant that to both the user and the token."
    )
