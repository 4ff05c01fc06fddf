"""Choose which URL in PROXMOX_URL a tool call uses, preferring a node that has quorum."""

from collections.abc import Collection
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Any

from ..models import ProxmoxError
from .api import Api
from .connection import CONNECT_TIMEOUT
from .endpoint import Endpoint
from .endpoints import CLUSTER_STATUS, HA_STATUS, NODES
from .errors import NotProxmoxError
from .reader import ClusterReader, matches_node_name
from .values import parse_bool, parse_text

HEAD_START = 1.0  # seconds for a URL to respond before the next URL is tried as well


def open_reader(
    api: Api, timeout: float, endpoints: Collection[Endpoint[Any]], only_node: str | None = None
) -> ClusterReader:
    """Choose a URL, fetch the node list, and prefetch `endpoints` from all online nodes.

    `only_node` limits the prefetching to one node. Raises ProxmoxError if /nodes fails.
    """
    fail_over(api)
    reader = ClusterReader(api, timeout)
    reader.prefetch(NODES)

    def prefetch_from(nodes: list[str]) -> None:
        if only_node:
            nodes = [node for node in nodes if matches_node_name(node, only_node)]
        reader.prefetch(*endpoints, nodes=nodes)

    prefetch_from(api.last_nodes)  # online in the previous call, so no need to wait for /nodes
    api.last_nodes = reader.fetch_nodes()
    prefetch_from(reader.online)
    reader.prefetch_time_zone()
    return reader


def fail_over(api: Api) -> None:
    """If PROXMOX_URL lists several URLs, switch to one whose node has quorum.

    Quorum matters because an isolated node wrongly reports all other nodes as offline.
    """
    if len(api.urls) > 1:
        connect_to_quorate_node(api)


def connect_to_quorate_node(api: Api) -> bool:
    """Switch to the first URL to report that its node has quorum, and return True.

    If no node has quorum, switch to the first URL that responds, and return False. Raises
    ProxmoxError if no URL responds.
    """
    untried = list(api.urls)
    pending: dict[Future[Any], str] = {}
    urls_without_quorum = []
    failures = []
    while untried or pending:
        if untried:
            url = untried.pop(0)
            pending[api.submit(_probe_quorum, api, url)] = url
        finished, _ = wait(pending, HEAD_START, FIRST_COMPLETED)
        for probe in finished:
            url = pending.pop(probe)
            result = probe.result()
            if isinstance(result, ProxmoxError):
                failures.append(result)
            elif result:
                api.prefer(url)
                return True
            else:
                urls_without_quorum.append(url)
    if not urls_without_quorum:
        causes = " ".join(failure.cause for failure in failures)
        raise ProxmoxError(causes, failures[0].advice, failures[0].status)
    api.prefer(urls_without_quorum[0])
    return False


def _probe_quorum(api: Api, url: str) -> bool | ProxmoxError:
    """Return whether the node at `url` may have quorum, or the error if the URL is unusable."""
    reader = ClusterReader(api, CONNECT_TIMEOUT + 1, url)
    if error := reader.fetch_error(CLUSTER_STATUS):
        # Without Sys.Audit, quorum is unknown, and the URL is accepted.
        return (error.status == 403 and not isinstance(error, NotProxmoxError)) or error
    return fetch_quorum(reader)[1] is not False


def fetch_quorum(reader: ClusterReader) -> tuple[str | None, bool | None]:
    """Return the cluster's name and whether the cluster has quorum.

    Both values are None for a standalone host. The name is also None if corosync is not running.
    """
    for row in reader.fetch_list(CLUSTER_STATUS):
        if row.get("type") == "cluster":
            return parse_text(row.get("name")), parse_bool(row.get("quorate"))
    # Without corosync, /cluster/status makes a cluster node look standalone. The HA status still
    # reports the missing quorum.
    if any(row.get("quorate") == 0 for row in reader.fetch_list(HA_STATUS)):
        return None, False
    return None, None
