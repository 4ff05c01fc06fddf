"""Updates of Proxmox: those that wait, kernels that wait for a reboot, and searches that fail."""

import re
from collections.abc import Iterator

from ..models import Node
from ..tasks.failure_reasons import get_reason
from ..text.formatting import some_of
from ..text.sanitize import clean, quote
from ..transport.cache import Ttl
from ..transport.endpoint import Source
from ..transport.endpoints import LIVE
from ..transport.values import Row
from .base import Finding, Rank, Rule
from .context import Facts

# To answer, a node opens its package cache, which takes about a second.
PACKAGES = Source("nodes/{node}/apt/versions", "updates", seconds=3.0, keep=Ttl.PACKAGES)
KERNEL = re.compile(r"(?:proxmox|pve)-kernel-(\d.*-pve)(?:-signed)?")


def _find(facts: Facts) -> Iterator[Finding]:
    online = [node for node in facts.nodes if node.node in facts.online]
    packages = {node.node: _read_packages(facts, node) for node in online}
    waiting: dict[str, list[str]] = {}
    for node, rows in packages.items():
        for name, row in rows.items():
            if row.get("Version") != row.get("OldVersion"):
                waiting.setdefault(name, []).append(node)
    if waiting:
        nodes = some_of(sorted({node for each in waiting.values() for node in each}))
        text = f"Updates wait on {nodes}: {some_of(waiting)}. Install them in Updates there."
        yield Finding(Rank.NOTICE, text)
    yield from _find_old_kernels(facts, packages)
    yield from _find_failed_searches(facts)


def _read_packages(facts: Facts, node: Node) -> dict[str, Row]:
    """Return a node's installed packages, none if it was updated since they were read."""
    rows = (
        row
        for row in facts.view.rows(PACKAGES, node.node)
        if row.get("CurrentState") == "Installed"
    )
    packages = {clean(row.get("Package"), 60): row for row in rows}
    manager = str(packages.get("pve-manager", {}).get("ManagerVersion")).partition("/")[0]
    if not packages or not node.version or manager == node.version:
        return packages
    facts.view.forget(PACKAGES, node.node)
    return {}


def _find_old_kernels(facts: Facts, packages: dict[str, dict[str, Row]]) -> Iterator[Finding]:
    waiting: dict[tuple[str, str], list[str]] = {}
    for node, installed in packages.items():
        kernels = [match[1] for name in installed if (match := KERNEL.fullmatch(name))]
        newest = max(kernels, key=_numbers, default="")
        live = str(facts.view.row(LIVE, node).get("kversion"))
        runs = re.match(r"Linux (\S+-pve)", live)  # Linux 6.17.4-2-pve #1 SMP ...
        if runs and _numbers(newest) > _numbers(runs[1]):
            waiting.setdefault((runs[1], newest), []).append(node)
    for (old, new), nodes in waiting.items():
        text = f"Kernel {new} is installed on {some_of(nodes)}, but {old} still runs"
        yield Finding(Rank.NOTICE, f"{text}. Reboot when convenient, unless {old} is pinned.")


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def _find_failed_searches(facts: Facts) -> Iterator[Finding]:
    """Yield the nodes that do not know of newer packages, as the last apt-get update failed."""
    last = {task.node: task for task in facts.history.about("") if task.type == "aptupdate"}
    failed: dict[str, list[str]] = {}
    for node, task in sorted(last.items()):
        if task.failed:
            why = get_reason(facts.view, task.path, task.status)
            failed.setdefault(why, []).append(node)
    for why, nodes in failed.items():
        text = f"{some_of(nodes)} may miss new updates: {quote(why)}"
        yield Finding(Rank.NOTICE, f"{text}. Look in Updates > Repositories of the node.")


RULES = (Rule("updates", _find, (PACKAGES, LIVE)),)
