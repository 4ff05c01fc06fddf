"""Report unfinished, recent and pending updates, new kernels, and nodes that get no updates."""

import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import takewhile

from ....cluster.nodes.apt_history import APT_GAP_LABEL, fetch_nodes_with_doubtful_last_run
from ....cluster.nodes.packages import (
    PACKAGES,
    PackageRow,
    has_update,
    lacks_repository,
    list_incomplete_packages,
)
from ....cluster.tasks.failure_reasons import fetch_failure_reason
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Node
from ....text.formatting import group_by, inflect, join_truncated
from ....text.sanitize import quote, sanitize
from ....transport.endpoints import NODE_STATUS
from ....transport.reader import ClusterReader
from ....transport.values import parse_version
from ...explanations.packages import describe_incomplete_packages, explain_recent_apt_runs
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait

# The list of all pending updates needs Sys.Modify.
SCOPE_NOTE = "Only Proxmox's own packages were checked, not the rest of Debian."
# The nightly check discards apt's output, so only this status is left. Refresh logs the output.
VAGUE_APT_ERROR = "command 'apt-get update' failed: exit code 100"
SUBSCRIPTION_HINT = (
    "One possible cause is an enterprise repository, for Proxmox VE or Ceph, without a "
    "subscription. Click Refresh under Updates to see the actual error."
)
KERNEL_PACKAGE_PATTERN = re.compile(r"(?:proxmox|pve)-kernel-(\d.*-pve)(?:-signed)?")
RUNNING_KERNEL_PATTERN = re.compile(r"Linux (\S+-pve)")  # Linux 6.17.4-2-pve #1 SMP ...
# By major version, from the FAQ in the Proxmox VE Administration Guide, which gives only the month.
END_OF_LIFE = {"7": datetime(2024, 7, 31, tzinfo=UTC), "8": datetime(2026, 8, 31, tzinfo=UTC)}


type PackagesByName = dict[str, PackageRow]


def check_updates(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    # Proxmox omits a kernel whose upgrade has failed, and with it that kernel's update.
    doubtful = fetch_nodes_with_doubtful_last_run(reader, context.node_names, context.horizon)
    nodes = [node for node in context.fetch_nodes() if node.node not in reader.offline]
    packages_by_node = {
        node.node: packages
        for node in nodes
        if (packages := _fetch_installed_packages(reader, node)) is not None
    }
    incomplete = {
        node.node: names
        for node in nodes
        if (names := list_incomplete_packages(reader.fetch_list(PACKAGES, node.node)))
    }
    for name, names in incomplete.items():
        yield Finding(Severity.WARNING, describe_incomplete_packages(name, names))
    yield from _check_end_of_life(nodes, reader.now)
    pending = list(_check_pending_updates(packages_by_node))
    yield from pending
    yield from _check_running_kernels(reader, packages_by_node)
    history = context.fetch_history()
    refreshes = {task.node: task for task in history.list_tasks(None) if task.type == "aptupdate"}
    yield from _check_apt_update_failures(history, refreshes)
    without_repository = [
        node for node, packages in packages_by_node.items() if lacks_repository(packages.values())
    ]
    # A failed refresh leaves a fresh install without package lists, and has its own notice.
    failed = {node for node, task in refreshes.items() if task.failed}
    yield from _check_missing_repositories([n for n in without_repository if n not in failed])
    current = [
        node
        for node in packages_by_node
        if node in history.indexes and _confirm_package_list(reader, node, refreshes.get(node))
        if node not in without_repository and node not in incomplete and node not in doubtful
    ]
    if current and not pending:
        # The lists may be old: apt-get update only warns if it cannot resolve a host name.
        text = (
            f"Package lists of unknown age show no updates on {join_truncated(current)} "
            "(Proxmox's packages only)."
        )
        yield Finding(Severity.OK, text)


def _check_missing_repositories(nodes: list[str]) -> Iterator[Finding]:
    if nodes:
        text = (
            f"No Proxmox VE repository is known on {join_truncated(nodes)}, so "
            f"{inflect(nodes, 'it gets', 'they get')} no Proxmox updates. Check the node's "
            "Updates > Repositories page, then click Refresh under Updates."
        )
        yield Finding(Severity.NOTICE, text)


def _confirm_package_list(reader: ClusterReader, node: str, refresh: Task | None) -> bool:
    """Whether a node's list follows a successful apt-get update. An older list is discarded."""
    if not refresh:
        return True
    age = reader.get_cache_age(PACKAGES, node)
    if age is not None and refresh.end_time >= reader.now - age:
        reader.invalidate(PACKAGES, node)
        reader.gaps.add(
            "the latest updates", "the cached package list is outdated, try again", node
        )
        return False
    return not refresh.failed


def _fetch_installed_packages(reader: ClusterReader, node: Node) -> PackagesByName | None:
    """Return a node's installed packages by name, or None if the response is lost or outdated."""
    rows = reader.fetch(PACKAGES, node.node)
    if not isinstance(rows, list):
        return None
    packages = {
        sanitize(row.get("Package"), 60): row
        for row in rows
        if row.get("CurrentState") == "Installed"
    }
    manager = next((row for row in rows if row.get("Package") == "pve-manager"), PackageRow())
    manager_version = str(manager.get("ManagerVersion")).partition("/")[0]
    if not packages or not node.version or manager_version == node.version:
        return packages
    # The node has been upgraded since its package list was cached.
    reader.invalidate(PACKAGES, node.node)
    return None


def _check_end_of_life(nodes: list[Node], now: float) -> Iterator[Finding]:
    for major, end in END_OF_LIFE.items():
        names = [node.node for node in nodes if str(node.version).startswith(f"{major}.")]
        if names and now > end.timestamp():
            text = (
                f"Proxmox VE {major} on {join_truncated(names)} gets no more updates: its support "
                f"ended in {end:%B %Y}. Plan an upgrade."
            )
            yield Finding(Severity.NOTICE, text)


def _check_pending_updates(packages_by_node: dict[str, PackagesByName]) -> Iterator[Finding]:
    pending = [
        (node, name)
        for node, packages in packages_by_node.items()
        for name, package in packages.items()
        if has_update(package)
    ]
    if pending:
        nodes = sorted({node for node, _ in pending})
        names = join_truncated(dict.fromkeys(name for _, name in pending))
        advice = inflect(
            nodes,
            "Install them on the node's Updates page.",
            "Install them on one node at a time, on its Updates page, and check that the node "
            "works before you update the next.",
        )
        text = f"Updates are available on {join_truncated(nodes)}: {names}. {advice} {SCOPE_NOTE}"
        yield Finding(Severity.NOTICE, text)


def _check_running_kernels(
    reader: ClusterReader, packages_by_node: dict[str, PackagesByName]
) -> Iterator[Finding]:
    """Report the nodes on which the running kernel is older than the newest installed kernel."""
    nodes_by_kernels: dict[tuple[str, str], list[str]] = defaultdict(list)
    for node, packages in packages_by_node.items():
        installed = [
            match[1] for name in packages if (match := KERNEL_PACKAGE_PATTERN.fullmatch(name))
        ]
        newest = max(installed, key=parse_version, default="")
        match = RUNNING_KERNEL_PATTERN.match(
            str(reader.fetch_dict(NODE_STATUS, node).get("kversion"))
        )
        if match and parse_version(newest) > parse_version(match[1]):
            nodes_by_kernels[match[1], newest].append(node)
    outdated = [*nodes for nodes in nodes_by_kernels.values()]
    advice = inflect(
        outdated,
        "Before you reboot the node, check its reboot advice (list_machines with that node).",
        "Never reboot more than one node at a time, and first check that node's reboot advice "
        "(list_machines with that node).",
    )
    for (running, newest), nodes in nodes_by_kernels.items():
        text = (
            f"Kernel {newest} is installed on {join_truncated(nodes)}, but {running} is still "
            "running. The new kernel takes effect at the next boot, unless an older one is pinned. "
            f"{advice}"
        )
        yield Finding(Severity.NOTICE, text)


def _check_apt_update_failures(
    history: TaskHistory, refreshes: dict[str, Task]
) -> Iterator[Finding]:
    """Report the nodes whose package lists are stale because the last apt-get update failed."""
    reader = history.reader
    reasons = {
        node: fetch_failure_reason(reader, task.path, task.status)
        for node, task in sorted(refreshes.items())
        if task.failed
    }
    for reason, nodes in group_by(reasons, reasons.__getitem__).items():
        durations = join_truncated(
            inflect(nodes, "", f"on {node} ") + _explain_start_of_failures(history, node)
            for node in nodes
        )
        text = (
            f"The check for updates failed on {join_truncated(nodes)}: {quote(reason)}. "
            f"The check has been failing {durations}. See the node's Updates > Repositories page."
        )
        if reason == VAGUE_APT_ERROR:
            text += f" {SUBSCRIPTION_HINT}"
        yield Finding(Severity.NOTICE, text)


def _explain_start_of_failures(history: TaskHistory, node: str) -> str:
    """Say since when every apt-get update on a node has failed, whatever the reason."""
    tasks = [t for t in history.list_tasks(None) if t.type == "aptupdate" and t.node == node]
    failures = list(takewhile(lambda task: task.failed, reversed(tasks)))
    since = history.reader.fetch_time_formatter().format_with_age(failures[-1].start_time)
    may_be_older = len(failures) == len(tasks) and history.find_start_of_record([node]) > 0
    return f"since {since} or earlier" if may_be_older else f"since {since}"


def check_apt_runs(context: RuleContext) -> Iterator[Finding]:
    for text in explain_recent_apt_runs(context.reader, context.node_names):
        yield Finding(Severity.INFO, text)


RULES = (
    Rule("updates", Topic.CLUSTER, check_updates, (PACKAGES, NODE_STATUS)),
    Rule(APT_GAP_LABEL, Topic.CLUSTER, check_apt_runs, (NODE_STATUS,), Trait.OBSERVES_PAST),
)
