"""Test when a machine's start gets a warning about low memory or storage space."""

import pytest

from src.diagnostics.explanations.start_failures import (
    compare_with_free_memory,
    explain_full_storages,
)
from src.models import Machine
from src.transport.values import Row
from tests.support.cluster import build_stub_reader

NODE = {"type": "node", "node": "pve1"}
STORAGE = {"type": "storage", "node": "pve1", "storage": "local", "status": "available"}


def build_reader(machine, row, **config):
    storages = [{"storage": "local", "path": "/var/lib/vz"}]
    responses = {"cluster/resources": [row], "storage": storages, f"{machine.path}/config": config}
    reader = build_stub_reader({}, responses)
    reader.prefetch = lambda *_: None
    return reader


def test_a_start_warns_of_a_full_storage_under_a_bind_mount():
    machine = Machine(vm_id=1, node="pve1", type="lxc", status="stopped")
    reader = build_reader(machine, STORAGE | {"maxdisk": 100, "disk": 95}, mp0="/var/lib/vz/a")
    (warning,) = explain_full_storages(reader, machine)
    assert warning.startswith('Storage "local" is 95% full. If its space runs out, writes to the')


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
    assert explain_full_storages(build_reader(machine, row, scsi0="local:disk"), machine) == []
    assert not compare_with_free_memory(machine, [row])[0]
