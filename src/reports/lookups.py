"""The rows of the lists without their health checks, for programs that use ProxmoxClient."""

from dataclasses import replace
from typing import Any

from ..cluster.storage.storages import fetch_node_storages
from ..diagnostics.explanations.nodes import OFFLINE_NODE_ADVICE
from ..diagnostics.rules.storage.full_backup_targets import (
    fetch_full_targets,
    fetch_space_failures,
    list_affected_storages,
)
from ..models import Node, ProxmoxError, Storage
from ..transport.api import Api
from ..transport.connection import READ_TIMEOUT
from ..transport.endpoint import Endpoint
from ..transport.endpoints import NODE_STATUS, NODES, RESOURCES
from ..transport.failover import choose_url
from ..transport.reader import ClusterReader, build_unknown_node_error
from .infrastructure.report import fetch_nodes_with_zfs_cache
from .storages import FRESH_NODE_STORAGE, fetch_storages_with_details


def look_up_nodes(api: Api) -> list[Node]:
    reader = ClusterReader(choose_url(api))
    reader.prefetch(NODE_STATUS, RESOURCES, nodes=reader.fetch_nodes())
    return fetch_nodes_with_zfs_cache(reader, reader.nodes)


def look_up_node(api: Api, name: str) -> Node:
    reader = _open_node_reader(api, name, replace(NODE_STATUS, timeout=READ_TIMEOUT))
    (node,) = fetch_nodes_with_zfs_cache(reader, [name])
    return node


def look_up_storages(api: Api, node: str) -> list[Storage]:
    reader = _open_node_reader(api, node, FRESH_NODE_STORAGE)
    storages = [s for s in fetch_node_storages(reader, [node]) if s.nodes == [node]]
    targets = fetch_full_targets(reader, storages, fetch_space_failures(reader))
    return fetch_storages_with_details(reader, storages, list_affected_storages(targets))


def _open_node_reader(api: Api, node: str, endpoint: Endpoint[Any]) -> ClusterReader:
    """Return a reader that has a node's response for `endpoint`.

    Raises ProxmoxError if the node does not exist or is offline, or if the request fails.
    """
    reader = ClusterReader(choose_url(api), READ_TIMEOUT)
    error = reader.fetch_error(NODES)
    # Without its row in /nodes, the node's own response still answers the question.
    if error and error.status >= 500:
        reader.nodes = {node: {"node": node, "status": "online"}}
    else:
        reader.fetch_nodes()
    if node not in reader.nodes:
        raise build_unknown_node_error(node, reader.nodes)
    if node in reader.offline:
        raise ProxmoxError(f"Node {node} is offline", OFFLINE_NODE_ADVICE)
    if error := reader.fetch_error(endpoint, node):
        raise error
    return reader
