"""A node's name servers, which each start copies into a container that has none of its own.

GET nodes/{node}/dns needs Sys.Audit, and only parses the node's /etc/resolv.conf. It shows neither
when the servers changed nor whether they respond. Example: {"search": "lan", "dns1": "10.0.0.1"}.
"""

from collections.abc import Collection

from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_text


def parse_name_servers(row: Row) -> list[str]:
    return [server for key in ("dns1", "dns2", "dns3") if (server := parse_text(row.get(key)))]


NAME_SERVERS = Endpoint("nodes/{node}/dns", NO_GAP, DETAIL_TIMEOUT, parse=parse_name_servers)


def fetch_name_servers(reader: ClusterReader, nodes: Collection[str]) -> dict[str, list[str]]:
    """Return each node's servers. A failed or late request gives none, and is no gap or timeout."""
    reader.prefetch(NAME_SERVERS, nodes=nodes)
    return {node: reader.peek(NAME_SERVERS, node) or [] for node in nodes}
