"""Test that NVMe over Fabrics, a storage type of Proxmox VE 9.3, is treated like iSCSI."""

import pytest

from tests.support.overrides import build_interface, set_guest_agent_data, set_response, set_row


def set_lun(state, **fields):
    lun = {"wwid": "eui.0025385b", "used-by-storage": "san", "nodes": {"pve2": {"state": state}}}
    return set_response("/cluster/san/status", {"nodes": {}, "luns": [lun | fields]})


@pytest.mark.parametrize(("storage_type", "is_gap"), [("nvmeof", False), ("nfs", True)])
def test_a_size_of_zero_is_no_gap(ask, storage_type, is_gap):
    fields = {"type": storage_type, "content": "images", "active": 1, "total": 0, "used": 0}
    text = ask(set_row("/nodes/pve1/storage", "storage", "san", **fields)).text
    assert ("is full" in text) is is_gap


@pytest.mark.parametrize(
    ("portals", "is_served"),
    [
        ("192.0.2.10", True),
        ("192.0.2.10:4420,198.51.100.10:4420", True),
        ("[2001:db8::10]:4420 192.0.2.11", True),
        ("[2001:db8::10];192.0.2.11", True),
        ("192.0.2.11,198.51.100.11", False),
    ],
)
def test_a_guest_with_the_address_of_the_first_portal_serves_the_storage(ask, portals, is_served):
    answer = ask(
        set_response("/storage", [{"storage": "san", "type": "nvmeof", "portals": portals}]),
        set_guest_agent_data(100, [build_interface("ens18", "192.0.2.10", "2001:db8::10")]),
        tool="list_machines",
        name="100",
    )
    assert ('VM 100 (web) on pve1 serves storage "san"' in answer.text) is is_served


@pytest.mark.parametrize(
    ("fields", "command"), [({"native": 1}, "nvme list-subsys"), ({}, "multipath -ll")]
)
def test_lost_paths_get_the_command_that_shows_them(ask, fields, command):
    (problem,) = ask(set_lun("degraded", **fields)).data["attention"]
    assert problem.endswith(f"has lost paths on pve2 (degraded). Run {command} on pve2.")


def test_an_unknown_state_is_not_blamed_on_multipathd(ask):
    text = ask(set_lun("unknown", native=1)).text
    assert "multipath LUNs on pve2: the node does not report their state" in text
