"""Updates of Proxmox: those that wait, kernels that wait for a reboot, and searches that fail."""

import re
from collections.abc import Iterator

from ..models import Node
from ..tasks.failure_reasons import fetch_failure_reason
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..transport.cache import Ttl
from ..transport.endpoint import Endpoint
from ..transport.endpoints import NODE_STATUS
from ..transport.values import Row
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

# To answer, a node opens its package cache, which takes about a second.
PACKAGES = Endpoint("nodes/{node}/apt/versions", "updates", timeout=3.0, cache_ttl=Ttl.PACKAGES)
KERNEL = re.compile(r"(?:proxmox|pve)-kernel-(\d.*-pve)(?:-signed)?")


def _find(context: RuleContext) -> Iterator[Finding]:
    online = [node for node in context.nodes if node.node in context.online]
    packages = {node.node: _read_packages(context, node) for node in online}
    waiting: dict[str, list[str]] = {}
    for node, rows in packages.items():
        for name, row in rows.items():
            if row.get("Version") != row.get("OldVersion"):
                waiting.setdefault(name, []).append(node)
    if waiting:
        nodes = join_truncated(sorted({node for each in waiting.values() for node in each}))
        text = f"Updates wait on {nodes}: {join_truncated(waiting)}. Install them in Updates there."
        yield Finding(Severity.NOTICE, text)
    yield from _find_old_kernels(context, packages)
    yield from _find_failed_searches(context)


def _read_packages(context: RuleContext, node: Node) -> dict[str, Row]:
    """Return a node's installed packages, none if it was updated since they were read."""
    rows = (
        row
        for row in context.reader.fetch_list(PACKAGES, node.node)
        if row.get("CurrentState") == "Installed"
    )
    packages = {sanitize(row.get("Package"), 60): row for row in rows}
    manager = str(packages.get("pve-manager", {}).get("ManagerVersion")).partition("/")[0]
    if not packages or not node.version or manager == node.version:
        return packages
    context.reader.invalidate(PACKAGES, node.node)
    return {}


def _find_old_kernels(
    context: RuleContext, packages: dict[str, dict[str, Row]]
) -> Iterator[Finding]:
    waiting: dict[tuple[str, str], list[str]] = {}
    for node, installed in packages.items():
        kernels = [match[1] for name in installed if (match := KERNEL.fullmatch(name))]
        newest = max(kernels, key=_numbers, default="")
        live = str(context.reader.fetch_dict(NODE_STATUS, node).get("kversion"))
        runs = re.match(r"Linux (\S+-pve)", live)  # Linux 6.17.4-2-pve #1 SMP ...
        if runs and _numbers(newest) > _numbers(runs[1]):
            waiting.setdefault((runs[1], newest), []).append(node)
    for (old, new), nodes in waiting.items():
        text = f"Kernel {new} is installed on {join_truncated(nodes)}, but {old} still runs"
        yield Finding(Severity.NOTICE, f"{text}. Reboot when convenient, unless {old} is pinned.")


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def _find_failed_searches(context: RuleContext) -> Iterator[Finding]:
    """Yield the nodes that do not know of newer packages, as the last apt-get update failed."""
    last = {task.node: task for task in context.history.for_id("") if task.type == "aptupdate"}
    failed: dict[str, list[str]] = {}
    for node, task in sorted(last.items()):
        if task.failed:
            why = fetch_failure_reason(context.reader, task.path, task.status)
            failed.setdefault(why, []).append(node)
    for why, nodes in failed.items():
        text = f"{join_truncated(nodes)} may miss new updates: {quote(why)}"
        yield Finding(Severity.NOTICE, f"{text}. Look in Updates > Repositories of the node.")


RULES = (Rule(Topic.UPDATES, "updates", _find, (PACKAGES, NODE_STATUS)),)
