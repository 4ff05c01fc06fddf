"""What the calls of one client remember about the URLs in PROXMOX_URL and their cluster."""

from threading import Lock
from typing import NamedTuple


class Membership(NamedTuple):
    """What a node reports about its cluster.

    Attributes:
        name: The cluster's name. None on a standalone host, without corosync or without Sys.Audit.
        is_quorate: None on a standalone host, and without Sys.Audit.
    """

    name: str | None
    is_quorate: bool | None
    nodes: set[str]

    @property
    def is_standalone(self) -> bool:
        return self.is_quorate is None and len(self.nodes) <= 1

    def is_same_cluster(self, other: Membership) -> bool:
        """Compare the clusters' names or, if a name is unknown, their nodes."""
        if self.name and other.name:
            return self.name == other.name
        has_same_nodes = self.nodes <= other.nodes or other.nodes <= self.nodes
        return has_same_nodes and self.is_standalone == other.is_standalone


class Route:
    """The state of failover. A call reads it to choose its URL, and never to send a request.

    Attributes:
        urls: The URL that was chosen last, and then the others.
        cluster: The cluster that the calls have been using. None with only one URL.
        last_nodes: The nodes that were not offline in the previous call.
    """

    def __init__(self, urls: tuple[str, ...]) -> None:
        self.urls = list(urls)
        self.cluster: Membership | None = None
        self.last_nodes: list[str] = []
        self._lock = Lock()

    def accept(self, url: str, membership: Membership) -> bool:
        """Whether a URL leads to the cluster in use. The first call decides which that is."""
        with self._lock:
            # The standalone host that is in use may create or join a cluster.
            if not self.cluster or (self.cluster.is_standalone and url == self.urls[0]):
                self.cluster = membership
            is_member = self.cluster.is_same_cluster(membership)
            # A node without corosync has reported neither its cluster's name nor the other nodes.
            if is_member and membership.name and not self.cluster.name:
                self.cluster = membership
            return is_member

    def prefer(self, url: str) -> None:
        """Have the next call try this URL first."""
        self.urls = sorted(self.urls, key=lambda other: other != url)
