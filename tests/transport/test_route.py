"""Test which URLs count as the cluster or host that the server has been using."""

from collections.abc import Iterator

import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from src.transport.route import Membership, Route
from tests.support.certificates import serve_with_certificate_files
from tests.support.cluster import Cluster, drop_connection

FIRST_URL, SECOND_URL = URLS = ("https://pve1.lan:8006", "https://pve2.lan:8006")
LAB = Membership("lab", True, {"pve1", "pve2"})


@pytest.fixture
def other(_fakepve_pki: tuple[str, str]) -> Iterator[Cluster]:
    """Provide a second host, which accepts the same token and has the same CA."""
    with serve_with_certificate_files(*_fakepve_pki) as host:
        yield host


@pytest.mark.parametrize(
    "status",
    [
        [{"type": "node", "name": "pve2"}],
        [{"type": "cluster", "name": "prod", "quorate": 1}, {"type": "node", "name": "pve1"}],
    ],
    ids=["another standalone host", "a cluster with a node of the same name"],
)
def test_a_power_action_for_a_standalone_host_that_is_down_goes_to_no_other_host(
    cluster: Cluster, configured: dict[str, str], other: Cluster, status: list
) -> None:
    cluster.rows["/cluster/status"] = [{"type": "node", "name": "pve1"}]
    other.rows["/cluster/status"] = status
    for host, name in ((cluster, "test-vm"), (other, "prod-db")):
        host.pve.add_vm(100, name, status="running")
    urls = {"PROXMOX_URL": f"{cluster.pve.url},{other.pve.url}"}
    client = ProxmoxClient(Settings.parse(configured | urls))
    assert client.get_machine_status("pve1", 100).name == "test-vm"

    cluster.raw["/cluster/status"] = drop_connection
    with pytest.raises(ProxmoxError, match=f"{other.pve.url} was not used"):
        client.set_machine_state("pve1", 100, "stop")
    assert other.posts == []


@pytest.mark.parametrize(
    "membership",
    [Membership("prod", True, {"pve1", "pve2"}), Membership(None, None, {"pve1"})],
    ids=["it leads to another cluster", "its node has left the cluster"],
)
def test_the_url_in_use_is_refused_once_it_is_outside_the_cluster(membership: Membership) -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, LAB)
    assert not route.accept(FIRST_URL, membership)
    assert route.accept(SECOND_URL, LAB)


@pytest.mark.parametrize(("node", "is_member"), [("pve2", True), ("pve9", False)])
def test_a_node_without_corosync_is_recognised_by_its_name(node: str, is_member: bool) -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, LAB)
    assert route.accept(SECOND_URL, Membership(None, False, {node})) is is_member


def test_two_nodes_without_corosync_are_not_taken_for_one_cluster() -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, Membership(None, False, {"pve1"}))
    assert not route.accept(SECOND_URL, Membership(None, False, {"pve2"}))


def test_a_cluster_that_was_first_seen_without_corosync_is_later_known_by_its_name() -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, Membership(None, False, {"pve1"}))
    assert route.accept(FIRST_URL, LAB)
    assert not route.accept(SECOND_URL, Membership("prod", True, {"pve1", "pve3"}))
    assert route.accept(SECOND_URL, Membership(None, False, {"pve2"}))


@pytest.mark.parametrize(
    "first", [Membership(None, False, {"pve1"}), LAB], ids=["without corosync", "with a name"]
)
def test_a_refused_cluster_is_not_learnt(first: Membership) -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, first)
    assert not route.accept(SECOND_URL, Membership("prod", True, {"pve8", "pve9"}))
    assert route.accept(FIRST_URL, LAB)


@pytest.mark.parametrize("name", ["lab", None], ids=["with a name", "without Sys.Audit"])
def test_a_node_that_lists_fewer_members_does_not_shrink_the_cluster(name: str | None) -> None:
    route = Route(URLS)
    assert route.accept(FIRST_URL, Membership(name, True, {"pve1", "pve2"}))
    assert route.accept(FIRST_URL, Membership(name, False, {"pve1"}))
    assert route.accept(SECOND_URL, Membership(None, False, {"pve2"}))
