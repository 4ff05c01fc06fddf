"""Report the notification targets that a node's latest backup could not reach."""

from collections.abc import Iterator

from ....cluster.backups.record import BackupRecord
from ....text.formatting import group_by, inflect, join_truncated
from ....text.sanitize import quote, sanitize
from ..base import Finding, Severity


def check_notifications(record: BackupRecord) -> Iterator[Finding]:
    finished = [log for log in record.logs if not (log.task.is_running or log.fetch_error)]
    finished.sort(key=lambda log: log.task.end_time)
    targets_by_node = {log.task.node: log.failed_notification_targets for log in finished}
    nodes = sorted(node for node, targets in targets_by_node.items() if targets)
    if not nodes:
        return
    groups = group_by(nodes, lambda node: _format_targets(targets_by_node[node]))
    failures = " ".join(
        f"The latest {inflect(group, 'backup', 'backups')} on {join_truncated(group)} could not "
        f"notify {targets}."
        for targets, group in groups.items()
    )
    text = (
        f"{failures} Other alerts may be lost too. Select the target in Datacenter > Notifications "
        'and click "Test".'
    )
    if any(target.startswith("<") for node in nodes for target in targets_by_node[node]):
        text += (
            " A target in angle brackets is not listed there: it is the backup's own recipient, "
            "so check the node's Postfix."
        )
    yield Finding(Severity.NOTICE, text)


def _format_targets(targets: tuple[str, ...]) -> str:
    names = sorted({quote(sanitize(target, 60)) for target in targets})
    return f"{inflect(names, 'target', 'targets')} {join_truncated(names)}"
