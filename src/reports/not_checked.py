"""What a list could not see, and what to do about it."""

from ..text.formatting import join_truncated
from ..transport.endpoints import PERMISSIONS
from ..transport.permissions import missing_privileges
from ..transport.reader import ClusterReader

# What Proxmox leaves out without an error, by the path on which the token lacks a privilege.
HIDDEN = {
    "/": ("Sys.Audit", "tasks and backups"),
    "/vms": ("VM.Audit", "machines"),
    "/storage": ("Datastore.Audit", "storages"),
    "/sdn": ("SDN.Audit", "networks"),
    "/access": ("Sys.Audit", "when the token expires"),
}


def format_gaps(reader: ClusterReader) -> list[str]:
    """Write what was not seen. What has the same reason and the same nodes is named together."""
    nodes: dict[tuple[str, str], list[str]] = {}
    for what, why, node in dict.fromkeys(gap[:3] for gap in reader.gaps):
        nodes.setdefault((what, why), []).extend([node] if node else [])
    together: dict[tuple[str, str], list[str]] = {}
    for (what, why), names in nodes.items():
        where = (
            f" on {join_truncated(names)}" if names and not set(reader.online) <= set(names) else ""
        )
        together.setdefault((why, where), []).append(what)
    return [f"{', '.join(things)}{where} ({why})" for (why, where), things in together.items()]


def format_gap_notes(reader: ClusterReader) -> list[str]:
    """Return a note on what a list lacks and what to do about it, none if that is nothing."""
    if not any(reader.gaps):
        return []
    cures = [each.advice for each in reader.gaps if each.advice]
    if any(each.timed_out for each in reader.gaps):
        cures.append("Call again in a minute, or list_infrastructure to see what is wrong there.")
    return [" ".join([f"Not seen: {'; '.join(format_gaps(reader))}.", *dict.fromkeys(cures)])]


def record_hidden(reader: ClusterReader, *paths: str) -> None:
    """Note what Proxmox leaves out because the token lacks a right on these paths."""
    wanted = {path: HIDDEN[path][0] for path in paths}
    for path, privilege in missing_privileges(reader.fetch(PERMISSIONS), wanted).items():
        reader.gaps.add(HIDDEN[path][1], f"needs {privilege} on {path}")


def describe_empty_list(reader: ClusterReader, things: str, privilege: str) -> str:
    """Say that the cause of an empty list may be a missing right."""
    return (
        f"The token {reader.settings.token_id} can see no {things}. If there are any, it lacks "
        f"{privilege}: grant that to both the user and the token."
    )
