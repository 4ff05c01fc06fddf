"""Choose which URL in PROXMOX_URL a call uses: one of the same cluster, preferably with quorum.

If a URL is silent for 1 s, the next is tried too. The first call decides which cluster is used,
until this process restarts.
"""

from collections.abc import Collection, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Any

from ..models import ProxmoxError
from ..text.formatting import join_present
from .api import Api, wait_for_result
from .endpoint import Endpoint
from .endpoints import NODES
from .quorum import fetch_membership
from .reader import ClusterReader, matches_node_name
from .route import Membership

HEAD_START = 1.0  # seconds for a URL to respond before the next URL is tried as well
ONE_CLUSTER_STEPS = "list only the nodes of one cluster in PROXMOX_URL, and restart the MCP server."


def open_reader(
    api: Api, timeout: float, endpoints: Collection[Endpoint[Any]], only_node: str | None = None
) -> ClusterReader:
    """Choose a URL, fetch the node list, and prefetch `endpoints` from all online nodes.

    `only_node` limits the prefetching to one node. Raises ProxmoxError if /nodes fails.
    """
    reader = ClusterReader(choose_url(api), timeout)
    reader.prefetch(NODES)

    last_nodes = api.route.last_nodes  # no need to wait for /nodes
    reader.prefetch(*endpoints, nodes=select_nodes(last_nodes, only_node))
    api.route.last_nodes = reader.fetch_nodes()
    reader.restart_timeouts()  # a slow lookup of the host's name may have used up the short ones
    reader.prefetch(*endpoints, nodes=select_nodes(reader.online, only_node))
    reader.prefetch_time_zone()
    return reader


def select_nodes(nodes: list[str], name: str | None) -> list[str]:
    return [node for node in nodes if not name or matches_node_name(node, name)]


def choose_url(api: Api) -> Api:
    """Return the Api for all requests of one call.

    Its URL is the first to report that its node has quorum, or else the first to respond. Quorum
    matters because an isolated node wrongly reports all other nodes as offline. A URL of another
    cluster is never chosen. Raises ProxmoxError if no URL is usable.
    """
    route = api.route
    if len(route.urls) == 1:
        return api
    chosen = ""
    failures = []
    for url, result in _fetch_memberships(api):
        if isinstance(result, ProxmoxError):
            failures.append(result)
        elif not route.accept(url, result):
            failures.append(_build_other_cluster_error(url, result, route.cluster))
        elif result.is_quorate is False:
            chosen = chosen or url
        else:
            chosen = url
            break
    if not chosen:
        causes = " ".join(failure.cause for failure in failures)
        advice = join_present(*dict.fromkeys(failure.advice for failure in failures), separator=" ")
        raise ProxmoxError(causes, advice, failures[0].status)
    route.prefer(chosen)
    return api.with_url(chosen)


def _fetch_memberships(api: Api) -> Iterator[tuple[str, Membership | ProxmoxError]]:
    """Ask the URLs in turn, each with a head start, and yield the results as they arrive.

    While no cluster is in use yet, a standalone host comes last unless it is the first URL. It may
    be a node that has left the cluster.
    """
    untried = list(api.route.urls)
    pending: dict[Future[Membership], str] = {}
    postponed = []
    while untried or pending:
        if untried:
            url = untried.pop(0)
            pending[api.submit(fetch_membership, api.with_url(url))] = url
        finished, _ = wait(pending, HEAD_START, FIRST_COMPLETED)
        for request in finished:
            url = pending.pop(request)
            result = wait_for_result(request, 0)
            is_standalone = isinstance(result, Membership) and result.is_standalone
            if is_standalone and not api.route.cluster and url != api.route.urls[0]:
                postponed.append((url, result))
            else:
                yield url, result
    yield from postponed


def _build_other_cluster_error(
    url: str, membership: Membership, in_use: Membership | None
) -> ProxmoxError:
    """Without corosync, a node names neither its cluster nor the other nodes."""
    if not (in_use and in_use.name and (membership.name or membership.is_standalone)):
        return ProxmoxError(
            f"{url} was not used: this server could not confirm that it belongs to the cluster or "
            "host that has been in use",
            f"If {url} belongs to another cluster or host, {ONE_CLUSTER_STEPS}",
        )
    owner = "a standalone host" if membership.is_standalone else "another cluster"
    return ProxmoxError(
        f"{url} was not used: it belongs to {owner}, not to the cluster that this server has been "
        "using",
        f"To fix this, {ONE_CLUSTER_STEPS}",
    )
