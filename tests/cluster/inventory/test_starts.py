"""Test the cases in which a machine's start gets no warning about low memory or storage space."""

import pytest

from src.diagnostics.explanations.start_failures import (
    compare_with_free_memory,
    describe_full_storages,
)
from src.models import Machine
from src.transport.values import Row

NODE = {"type": "node", "node": "pve1"}
STORAGE = {"type": "storage", "node": "pve1", "storage": "local", "status": "available"}


@pytest.mark.parametrize(
    "row",
    [
        pytest.param(NODE, id="the token lacks Sys.Audit"),
        pytest.param(
            NODE | {"maxmem": 8 << 30, "mem": 4 << 30}, id="exactly enough memory is free"
        ),
        pytest.param(NODE | {"maxmem": 8, "mem": 8, "node": "pve2"}, id="another node is full"),
        pytest.param(STORAGE | {"maxdisk": 100, "disk": 89}, id="the storage has free space"),
        pytest.param(
            STORAGE | {"maxdisk": 9, "disk": 9, "storage": "nas"},
            id="the full storage has none of its disks",
        ),
        pytest.param(
            STORAGE | {"maxdisk": 9, "disk": 9, "plugintype": "lvm"},
            id="the storage is not thin-provisioned",
        ),
    ],
)
def test_a_start_with_enough_resources_reports_no_shortage(row: Row) -> None:
    machine = Machine(vm_id=1, node="pve1", type="qemu", status="stopped", memory_total=4 << 30)
    assert describe_full_storages(machine, ["local"], [row]) == []
    assert not compare_with_free_memory(machine, [row])[0]
