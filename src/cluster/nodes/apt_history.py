"""APT's runs on each node, from nodes/{node}/apt/history. An upgrade leaves no task.

A run's command line and comment can hold a password, so they are never parsed. apt/update is not
requested: it can write a file on the node, and cannot tell security updates.

Known limits:

- Proxmox omits damaged entries and unreadable older logs without an error.
- APT logs local times, so they shift with a change of the node's time zone.
"""

import math
import re
from collections.abc import Collection
from dataclasses import replace
from enum import Enum, auto
from functools import lru_cache, partial
from typing import NamedTuple

from ...models import ProxmoxError
from ...text.period import Span
from ...text.sanitize import sanitize
from ...text.times import DAY
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.endpoints import NODE_STATUS
from ...transport.errors import is_timeout
from ...transport.gaps import NO_RESPONSE
from ...transport.node_versions import NodeVersion, parse_node_version
from ...transport.reader import GRACE_TIMEOUT, ClusterReader
from ...transport.values import Row, parse_bool, parse_int, parse_rows

APT_GAP_LABEL = "past package upgrades"
FIRST_VERSION = (9, 2, 31)  # of pve-manager, on the node and on the node that we connect to
TOO_OLD = f"APT's history needs pve-manager {'.'.join(map(str, FIRST_VERSION))} or later"
RECENT_DAYS = 14
MAX_RUN_DURATION = DAY  # Proxmox selects the runs by their start
MAIN_PACKAGE = re.compile(
    r"proxmox-kernel-\d+\.\d+|pve-manager|pve-qemu-kvm|qemu-server|pve-container|lxc-pve"
    r"|pve-edk2-firmware|libpve-storage-perl|zfsutils-linux|ceph|corosync"
)
MAX_OTHER_CHANGES = 3  # that are named for a run without main packages
CHANGE_FIELDS = ("package", "action", "old-version", "new-version")
MAX_NAME_CHARS = 60
# With the usual timeout, because the first request for a path sets that of the whole call.
STATUS = replace(NODE_STATUS, gap_label=NO_GAP)


class AptResult(Enum):
    SUCCEEDED = auto()
    FAILED = auto()
    INTERRUPTED = auto()
    RUNNING = auto()
    RUNNING_OR_INTERRUPTED = auto()  # before libpve-rs-perl 0.16.7, or if the node cannot tell


class PackageChange(NamedTuple):
    package: str
    action: str  # install, reinstall, upgrade, downgrade, remove, purge or disappear
    old_version: str  # "" if the package is new
    new_version: str  # "" if it is removed


class AptRun(NamedTuple):
    """One of APT's transactions. Its packages are only its plan.

    After Ctrl-C between two calls of dpkg, APT logs its whole plan as a success.

    Attributes:
        end_time: 0 if it has not ended, or was interrupted.
        changes: Those of its main packages, or else its first few.
        is_last: The node has no later run. A repair with dpkg leaves none.
    """

    node: str
    start_time: int
    end_time: int
    result: AptResult
    package_count: int
    changes: tuple[PackageChange, ...]
    is_last: bool

    @property
    def succeeded(self) -> bool:
        return self.result is AptResult.SUCCEEDED

    @property
    def installs_main_package(self) -> bool:
        return any(change.new_version and _is_main(change.package) for change in self.changes)

    @property
    def is_unresolved(self) -> bool:
        return self.is_last and not self.succeeded

    def overlaps(self, span: Span) -> bool:
        has_lasted = max(self.start_time, self.end_time) >= span.start
        return self.start_time <= span.end and (has_lasted or self.result is AptResult.RUNNING)


def fetch_recent_apt_runs(reader: ClusterReader, nodes: Collection[str]) -> list[AptRun]:
    """Return the runs of the last RECENT_DAYS."""
    return fetch_apt_runs(reader, nodes, _build_recent_span(reader))


def fetch_nodes_with_doubtful_last_run(
    reader: ClusterReader, nodes: Collection[str], horizon: float | None
) -> set[str]:
    """Return the nodes whose last recent run did not succeed, or whose request has failed.

    A call about a period passes its start as `horizon`, to share the period's requests.
    """
    recent = _build_recent_span(reader)
    return {
        node
        for node, runs in _fetch_runs_by_node(reader, nodes, horizon or recent.start).items()
        if isinstance(runs, ProxmoxError)
        or (isinstance(runs, list) and any(r.is_unresolved and r.overlaps(recent) for r in runs))
    }


def _build_recent_span(reader: ClusterReader) -> Span:
    end = reader.now + 365 * DAY  # a node's clock can be ahead
    return Span(reader.now - RECENT_DAYS * DAY, end)


def fetch_apt_runs(reader: ClusterReader, nodes: Collection[str], span: Span) -> list[AptRun]:
    """Return the runs within a span, oldest first, except successes that changed nothing."""
    runs = []
    for node, result in _fetch_runs_by_node(reader, nodes, span.start).items():
        if isinstance(result, list):
            runs += [r for r in result if r.overlaps(span) and (r.package_count or not r.succeeded)]
        elif isinstance(result, str):
            reader.gaps.add_permanent(APT_GAP_LABEL, result, node)
        else:
            # As an error, a timeout would replace the node's gap for its other late requests.
            reader.gaps.add(APT_GAP_LABEL, NO_RESPONSE if is_timeout(result) else result, node)
    return sorted(runs, key=lambda run: (run.start_time, run.node))


def _fetch_runs_by_node(
    reader: ClusterReader, nodes: Collection[str], start: float
) -> dict[str, list[AptRun] | ProxmoxError | str]:
    reader.prefetch(STATUS, nodes=nodes)
    start = min(start, reader.now - RECENT_DAYS * DAY)  # all recent spans share one request
    fetch = partial(_fetch_node_runs, reader, nodes, max(0, int(start) - MAX_RUN_DURATION))
    workers = {node: reader.api.submit(fetch, node) for node in nodes}
    return {node: worker.result() for node, worker in workers.items()}


def _fetch_node_runs(
    reader: ClusterReader, nodes: Collection[str], since: int, node: str
) -> list[AptRun] | ProxmoxError | str:
    """Return a node's runs, the error of a request, or which version is too old for one."""
    if error := reader.fetch_error(STATUS, node):
        return error
    serving_node = reader.fetch_serving_node()
    is_blocked = serving_node and () < _fetch_version(reader, serving_node) < FIRST_VERSION
    if is_blocked and any(_fetch_version(reader, other) >= FIRST_VERSION for other in nodes):
        return f"{TOO_OLD} on {serving_node}, the node that this server connects to"
    if _fetch_version(reader, node) < FIRST_VERSION:
        return TOO_OLD
    path = f"nodes/{node}/apt/history?since={since}"
    timeout = GRACE_TIMEOUT if reader.is_out_of_time else DETAIL_TIMEOUT
    endpoint = Endpoint(path, NO_GAP, timeout, parse=partial(_parse_runs, node))
    return reader.derive(_build_history_reader).fetch(endpoint)


def _build_history_reader(reader: ClusterReader) -> ClusterReader:
    """With a reader of its own, a timeout casts no doubt on the node's other responses."""
    return reader.with_timeout(math.inf)  # each request has its own timeout


def _fetch_version(reader: ClusterReader, node: str) -> NodeVersion:
    """Return the version of a node's pve-manager, or () if it is unknown after a short wait."""
    status = reader.peek(STATUS, node)
    return parse_node_version(status) if isinstance(status, dict) else ()


def _parse_runs(node: str, data: object) -> list[AptRun]:
    """Parse the response, which has the newest run first."""
    return [
        AptRun(
            node,
            start_time,
            parse_int(row.get("end-time")) or 0,
            _parse_result(row, is_last=index == 0),
            len(packages := parse_rows(row.get("packages"))),
            _parse_named_changes(packages),
            is_last=index == 0,
        )
        for index, row in enumerate(parse_rows(data))
        if (start_time := parse_int(row.get("start-time")))
    ]


def _parse_result(row: Row, is_last: bool) -> AptResult:
    if row.get("error") is not None:
        return AptResult.FAILED
    if row.get("end-time") is not None:
        return AptResult.SUCCEEDED
    if is_last and row.get("running") is None:  # APT's lock allows only one run at a time
        return AptResult.RUNNING_OR_INTERRUPTED
    return AptResult.RUNNING if parse_bool(row.get("running")) else AptResult.INTERRUPTED


def _parse_named_changes(packages: list[Row]) -> tuple[PackageChange, ...]:
    main = [row for row in packages if _is_main(str(row.get("package")))]
    changes = {
        _parse_change(*(str(row.get(key) or "") for key in CHANGE_FIELDS))
        for row in main or packages[:MAX_OTHER_CHANGES]
    }
    return tuple(sorted(changes))


@lru_cache(maxsize=4096)  # all nodes have the same packages
def _is_main(package: str) -> bool:
    return bool(MAIN_PACKAGE.fullmatch(package))


@lru_cache(maxsize=1024)  # and the same upgrades
def _parse_change(*fields: str) -> PackageChange:
    return PackageChange(*(sanitize(field, MAX_NAME_CHARS) for field in fields))
