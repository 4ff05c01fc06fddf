"""Test that unavailable storages, and the machines that they affect, are reported."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, disk_on, resource, response_for, row
from tests.support.replay import Row
from tests.support.scenarios import Scenario, overview
from tests.support.transcripts import assert_golden, assert_no_findings


def dead_storage(recorded: Row) -> None:
    """Make a storage fail on all nodes, freezing the forty VMs that use it."""
    for node in ("pve1", "pve2", "pve3"):
        fields = {"type": "storage", "storage": "nas", "node": node, "shared": 1}
        resource(f"storage/{node}/nas", status="unknown", **fields)(recorded)
        row(f"/nodes/{node}/storage", "storage", "nas", type="nfs", shared=1, active=0)(recorded)
    for vm_id in range(500, 540):
        frozen = {"vmid": vm_id, "name": f"app{vm_id}", "type": "qemu", "node": "pve2"}
        row("/cluster/resources", "id", f"qemu/{vm_id}", status="io-error", **frozen)(recorded)
        disk_on(f"qemu/{vm_id}", "nas", node="pve2")(recorded)


def nfs_storage(status: str, active: int, seconds: float = 0) -> Override:
    """Add an NFS storage. `status` is from /cluster/resources, `active` from each node's list."""

    def override(recorded: Row) -> None:
        for node in ("pve1", "pve2", "pve3"):
            size = {"maxdisk": 4 << 40, "disk": 1 << 40} if status == "available" else {}
            fields = {"type": "storage", "storage": "nas", "node": node, "plugintype": "nfs"}
            resource(f"storage/{node}/nas", status=status, shared=1, **fields, **size)(recorded)
            node_row = {"type": "nfs", "shared": 1, "enabled": 1, "active": active}
            node_row |= {"total": 4 << 40, "used": 1 << 40} if active else {}
            row(f"/nodes/{node}/storage", "storage", "nas", **node_row)(recorded)
            response_for(recorded, f"/nodes/{node}/storage")["seconds"] = seconds

    return override


SCENARIOS = {
    "storages": [
        overview("it was switched off a minute ago", nfs_storage("available", 0, 6.3)),
        overview("its server drops the questions", nfs_storage("available", 0, 12)),
        overview("it has been off for weeks", nfs_storage("unknown", 0, 12)),
    ],
    "one-cause": [
        overview("a dead storage hits forty machines", dead_storage),
    ],
}
HEALTHY_SCENARIOS = [
    overview("storages: newly added", nfs_storage("unknown", 1)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_storage_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
