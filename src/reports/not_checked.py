"""Report the items that a list tool could not check, and advise the user what to do."""

from collections import defaultdict

from ..text.formatting import join_truncated
from ..transport.endpoints import PERMISSIONS
from ..transport.permissions import find_missing_privileges
from ..transport.reader import ClusterReader
from .sections import NOT_CHECKED, Section

# If the token lacks the privilege on one of these paths, Proxmox omits rows without an error.
PRIVILEGE_AND_HIDDEN_DATA_BY_PATH = {
    "/": ("Sys.Audit", "tasks and backups"),
    "/vms": ("VM.Audit", "machines"),
    "/storage": ("Datastore.Audit", "storages"),
    "/pool": ("Pool.Audit", "pools"),
    "/sdn": ("SDN.Audit", "SDN zones"),
    "/access": ("Sys.Audit", "token expiry"),
}


def format_not_checked(reader: ClusterReader) -> list[str]:
    """Format the unchecked items. Items with the same reason and nodes share one line."""
    nodes_by_gap: dict[tuple[str, str], set[str]] = defaultdict(set)
    for gap in reader.gaps:
        nodes_by_gap[gap.subject, gap.reason].update([gap.node] if gap.node else [])
    subjects_by_cause: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (subject, reason), nodes in nodes_by_gap.items():
        is_everywhere = not nodes or nodes.issuperset(reader.online)
        where = "" if is_everywhere else f" on {join_truncated(sorted(nodes))}"
        subjects_by_cause[where, reason].append(subject)
    return [
        f"{', '.join(subjects)}{where}: {reason}"
        for (where, reason), subjects in subjects_by_cause.items()
    ]


def _collect_advice(reader: ClusterReader) -> list[str]:
    """Return the advice for the unchecked items, without duplicates."""
    return sorted({gap.advice for gap in reader.gaps if gap.advice})


def build_not_checked_section(reader: ClusterReader) -> Section:
    return Section(NOT_CHECKED, format_not_checked(reader) + _collect_advice(reader))


def format_not_checked_note(reader: ClusterReader) -> list[str]:
    """Combine the unchecked items and the advice into one note for the structured content."""
    if not (gaps := format_not_checked(reader)):
        return []
    return [" ".join([f"Not checked: {'; '.join(gaps)}.", *_collect_advice(reader)])]


def record_optional_timeouts(reader: ClusterReader) -> None:
    """Record an unchecked item for each node on which an optional request timed out.

    A node is skipped if a timeout is already recorded for it.
    """
    listed_nodes = {gap.node for gap in reader.gaps if gap.timed_out}
    for node in reader.timeouts.keys() - listed_nodes:
        reader.gaps.add("some details", reader.timeouts[node], node)


def record_missing_privileges(reader: ClusterReader, *paths: str) -> None:
    """Record an unchecked item for each ACL path on which the token lacks the audit privilege."""
    required = {path: PRIVILEGE_AND_HIDDEN_DATA_BY_PATH[path][0] for path in paths}
    for path, privilege in find_missing_privileges(reader.fetch(PERMISSIONS), required).items():
        _, subject = PRIVILEGE_AND_HIDDEN_DATA_BY_PATH[path]
        reader.gaps.add(subject, f"the token needs {privilege} on {path}")


def explain_empty_list(reader: ClusterReader, path: str) -> list[str]:
    """Return a note if a missing privilege on the ACL path may be why a result is empty."""
    privilege, subject = PRIVILEGE_AND_HIDDEN_DATA_BY_PATH[path]
    token, permissions = reader.settings.token_id, reader.fetch(PERMISSIONS)
    advice = "Grant it to both the user and the token."
    if not isinstance(permissions, dict):
        return [f"If {subject} exist, the token {token} lacks {privilege} on {path}. {advice}"]
    if find_missing_privileges(permissions, {path: privilege}):
        return [f"The token {token} cannot see {subject}: it lacks {privilege} on {path}. {advice}"]
    return []
