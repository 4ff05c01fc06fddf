"""Test which URLs count as the cluster or host that the server has been using."""

import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from tests.support.certificates import serve_with_certificate_files
from tests.support.cluster import Cluster, drop_connection


@pytest.mark.parametrize(
    "status",
    [
        [{"type": "node", "name": "pve2"}],
        [{"type": "cluster", "name": "prod", "quorate": 1}, {"type": "node", "name": "pve1"}],
    ],
    ids=["another standalone host", "a cluster with a node of the same name"],
)
def test_a_power_action_for_a_standalone_host_that_is_down_goes_to_no_other_host(
    cluster: Cluster, configured: dict[str, str], _fakepve_pki: tuple[str, str], status: list
) -> None:
    with serve_with_certificate_files(*_fakepve_pki) as other:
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
