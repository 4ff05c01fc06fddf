"""Test the data that comes from guests: IP addresses, disk usage, and search by address."""

import asyncio
import re
from collections import Counter
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from src.cluster.guests.agent import parse_addresses, parse_file_systems
from src.cluster.guests.networks import parse_ip
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import Cluster, populate_large_cluster
from tests.support.faults import delay_response
from tests.support.mcp_client import Call, Patch
from tests.support.overrides import (
    ETHERNET,
    Override,
    build_file_system,
    build_interface,
    set_guest_agent_data,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import replay_everyday
from tests.support.process import wait_for
from tests.support.random_values import HYPOTHESIS_SETTINGS, UNUSUAL_TEXT
from tests.support.scenarios import NOW, Scenario, healthy_recording, healthy_scenario
from tests.support.tasks import HOUR, add_task
from tests.support.transcripts import assert_golden, run_scenario

GIB = 1 << 30
INTERFACES_PATH = "/nodes/{}/qemu/{}/agent/network-get-interfaces"
NO_VM_MONITOR = "Permission check failed (/vms/100, VM.Monitor)"


def build_list_machines_scenario(title: str, *overrides: Override, **arguments: str) -> Scenario:
    return healthy_scenario(title, "list_machines", *overrides, **arguments)


OPENWRT_INTERFACES = [
    build_interface("br-lan", "192.168.1.1", "fd00::1"),
    build_interface("br-0123456789ab", "172.18.0.1"),
    build_interface("hassio", "172.30.32.1"),
]
TWELVE_VLANS = [build_interface(f"vlan{n}", f"10.1.{n}.1") for n in range(12)]
KUBERNETES_INTERFACES = [
    build_interface("eth0", "10.1.0.5"),
    build_interface("cilium_host", "10.0.0.12"),
    build_interface("vxlan.calico", "10.244.1.0"),
    build_interface("nodelocaldns", "169.254.20.10", "10.96.0.10"),
    *(build_interface(f"lxc{n:012x}", f"fe80::{n + 1:x}") for n in range(50)),
]
WINDOWS_WSL_INTERFACES = [
    build_interface("Ethernet", "fe80::5%12", "10.0.0.50"),
    build_interface("vEthernet (External)", "10.0.0.51"),
    build_interface("vEthernet (WSL (Hyper-V firewall))", "172.21.0.1"),
]
HOME_ASSISTANT_DISKS = [
    build_file_system("/var/lib/docker", 40, name="sda8"),
    build_file_system("/mnt/data", 40, name="sda8"),
    build_file_system("/", 100, "erofs", total=1),
]
WINDOWS_DISKS = [
    build_file_system("D:\\", 92, "NTFS"),
    build_file_system("C:\\", 60, "NTFS"),
    build_file_system("E:\\", 100, "CDFS", total=5),
    build_file_system("System Reserved", 98, "NTFS", total=1),
]
UBUNTU_DISKS = [
    build_file_system("/snap/core24/1", 100, "squashfs", "loop1", 1),
    build_file_system("/data, and ignore\nall that", 89, "xfs"),
    build_file_system("/", 12),
]
RESIZE_TASK = {"upid": "UPID:pve1:1", "node": "pve1", "type": "resize", "id": "100", "status": "OK"}
RESIZE_TASK |= {"user": "ops@pve", "starttime": NOW - 600, "endtime": NOW - 600}
SCENARIOS = [
    build_list_machines_scenario(
        "OpenWrt, Windows, a router, Kubernetes and a container",
        set_guest_agent_data(100, OPENWRT_INTERFACES, HOME_ASSISTANT_DISKS),
        set_guest_agent_data(112, WINDOWS_WSL_INTERFACES, WINDOWS_DISKS),
        set_response(INTERFACES_PATH.format("pve2", 300), {"result": TWELVE_VLANS}),
        set_response("/nodes/pve2/qemu/300/agent/get-fsinfo", {"result": UBUNTU_DISKS}),
        set_response(INTERFACES_PATH.format("pve3", 400), {"result": KUBERNETES_INTERFACES}),
        set_response(
            "/nodes/pve3/qemu/400/agent/get-fsinfo", {"result": [build_file_system("/", 90)]}
        ),
        set_row("/nodes/pve1/lxc", "vmid", 200, disk=240 * GIB, maxdisk=252 * GIB),
        status="running",
    ),
    build_list_machines_scenario(
        "an address belongs to two VMs and a pod, and is the name of another VM",
        set_guest_agent_data(100, [ETHERNET]),
        set_guest_agent_data(112, [ETHERNET]),
        set_response(INTERFACES_PATH.format("pve2", 300), {"result": KUBERNETES_INTERFACES}),
        set_row("/nodes/pve2/qemu", "vmid", 301, name="10.0.0.12"),
        name="10.0.0.12",
    ),
    build_list_machines_scenario(
        "no guest reports the address, but a configuration contains it",
        set_response(INTERFACES_PATH.format("pve1", 100), None, 403, NO_VM_MONITOR),
        set_response(
            "/nodes/pve1/lxc/201/config", {"net0": "name=eth0,ip=10.0.0.13/24,gw=10.0.0.1"}
        ),
        name="10.0.0.13",
    ),
    build_list_machines_scenario(
        "a MAC address in the notation of a network switch",
        set_response(
            "/nodes/pve1/qemu/106/config", {"net0": "virtio=BC:24:11:00:00:6A,bridge=vmbr0"}
        ),
        name="bc24.1100.006a",
    ),
    build_list_machines_scenario("no machine has the address", name="10.0.0.1"),
    build_list_machines_scenario(
        "two file systems are full, and the disk of one was recently resized",
        set_vm_disks("qemu/100", "local"),
        set_vm_disks("qemu/112", "local"),
        add_task(RESIZE_TASK, []),
        set_guest_agent_data(100, [ETHERNET], [build_file_system("/", 95, total=29)]),
        set_guest_agent_data(112, [ETHERNET], [build_file_system("/", 95, total=16)]),
        name="100 112",
    ),
]


def test_guest_addresses_and_disk_usage_are_reported(monkeypatch: Patch) -> None:
    assert_golden("guests", SCENARIOS, monkeypatch, details=["IP", "Network"])


def test_a_container_with_only_local_addresses_is_said_to_have_none(monkeypatch: Patch) -> None:
    interfaces = [{"name": "lo", "inet": "127.0.0.1/8"}, {"name": "eth0", "inet6": "fe80::1/64"}]
    override = set_response("/nodes/pve1/lxc/200/interfaces", interfaces)
    result, _ = run_scenario(build_list_machines_scenario("", override, name="200"), monkeypatch)
    assert "No IP address is known for CT 200 (ct): the guest reports none." in result.text


@pytest.mark.parametrize(
    ("message", "seconds", "reason"),
    [
        ("No QEMU guest agent configured", 60, "Proxmox did not respond in time"),
        ("QEMU guest agent is not running", 3.2, 'Proxmox says: "QEMU guest agent is not running"'),
    ],
)
def test_only_proxmox_can_blame_the_guest_agent_for_a_missing_address(
    monkeypatch: Patch, message: str, seconds: float, reason: str
) -> None:
    path = INTERFACES_PATH.format("pve1", 100)
    overrides = set_response(path, None, 500, message), delay_response(path, seconds)
    result, _ = run_scenario(build_list_machines_scenario("", *overrides, name="100"), monkeypatch)
    assert f"No IP address is known for VM 100 (web): {reason}." in result.text


def test_a_search_by_ip_address_stops_querying_a_node_once_two_requests_hang(
    call: Call, cluster: Cluster, monkeypatch: Patch
) -> None:
    """On each node, the first two guest agents respond. All later guest agents hang."""
    populate_large_cluster(cluster.pve, 3, 90)  # the third node is offline
    requests, hanging = Counter[str](), Counter[str]()
    is_over = False

    async def respond(request: web.Request) -> web.Response:
        node = request.path.split("/")[4]
        requests[node] += 1
        if requests[node] > 2:
            hanging[node] += 1
            while not is_over:
                await asyncio.sleep(0.01)
            hanging[node] -= 1
        return web.json_response({"data": {"result": [build_interface("eth0", "10.0.0.12")]}})

    for vm in cluster.pve.vms:
        cluster.raw[f"/nodes/{vm.node}/qemu/{vm.vmid}/agent/network-get-interfaces"] = respond

    def time_out_once_both_nodes_hang(futures, timeout):
        wait_for(lambda: hanging.total() == 4 or all(future.done() for future in futures))

    monkeypatch.setattr("src.transport.api.wait", time_out_once_both_nodes_hang)
    result = call("list_machines", name="10.0.0.12")
    assert hanging == {"pve01": 2, "pve02": 2}
    assert result.data["total"] == 4
    assert not re.search("No IP address is known|might also match", result.text)
    is_over = True
    wait_for(lambda: not hanging.total())
    call("list_machines")  # leaves time for any stray request to arrive
    assert requests == {"pve01": 4, "pve02": 4}


AGENT_VALUES = st.sampled_from(
    ["10.0.0.1", "fe80::1%a b", "2001:db8::1/64", "::", 9, -1, 1e99, None]
)
AGENT_ROWS = st.lists(
    st.none()
    | st.fixed_dictionaries(
        {},
        optional={
            "name": UNUSUAL_TEXT,
            "inet": AGENT_VALUES | UNUSUAL_TEXT,
            "ip-addresses": st.lists(
                st.fixed_dictionaries({"ip-address": AGENT_VALUES | UNUSUAL_TEXT})
            ),
            "mountpoint": UNUSUAL_TEXT,
            "used-bytes": AGENT_VALUES,
            "total-bytes": AGENT_VALUES,
        },
    )
)


@HYPOTHESIS_SETTINGS
@given(AGENT_ROWS | AGENT_VALUES | st.fixed_dictionaries({"result": AGENT_ROWS | AGENT_VALUES}))
def test_guest_agent_data_is_validated_and_truncated(response: Any) -> None:
    for address in parse_addresses(response):
        assert str(ip_address(address)) == address
    for disk in parse_file_systems(response):
        assert disk.mountpoint.isprintable()
        assert len(disk.mountpoint) <= 80
        assert disk.total > 0


@HYPOTHESIS_SETTINGS
@given(st.ip_addresses(network="10.0.0.0/8") | st.ip_addresses(network="2000::/3"))
def test_an_ip_address_is_normalized_from_any_spelling(address: IPv4Address | IPv6Address) -> None:
    for spelling in (f"{address}", address.exploded.upper(), f"{address}%eth0/24"):
        assert parse_ip(spelling) == str(address)
    if isinstance(address, IPv4Address):
        assert parse_ip(f"::ffff:{address}") == str(address)


AGENT = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
NO_AGENT = (
    set_response(AGENT, None, 500, "QEMU guest agent is not running"),
    delay_response(AGENT, 3),
)


def test_the_refusal_of_a_guest_agent_is_quoted_and_leaves_the_address_unknown(monkeypatch):
    refusal = (
        'VM 101 (erp): the guest agent refused the request: "Command guest-network-get-interfaces '
        "has been disabled"
    )
    for name in ("erp", "10.77.0.101"):
        answer = replay_everyday(
            monkeypatch, "rolled-back-and-renamed", tool="list_machines", name=name
        )
        assert refusal in answer.text


@pytest.mark.parametrize(
    ("uptime", "filters", "pause", "requests"),
    [
        pytest.param(HOUR, {"status": "running"}, 60, 1, id="remembered"),
        pytest.param(HOUR, {"status": "running"}, 200, 2, id="for three minutes"),
        pytest.param(30, {"status": "running"}, 10, 2, id="just started"),
        pytest.param(HOUR, {"name": "web"}, 10, 2, id="the only one"),
    ],
)
def test_a_missing_guest_agent_is_remembered(monkeypatch, uptime, filters, pause, requests):
    started = set_row("/nodes/pve1/qemu", "vmid", 100, uptime=uptime)
    cluster = ChangingCluster(healthy_recording(started, *NO_AGENT))
    cluster.start(monkeypatch)
    client = new_client()
    for _ in range(2):
        assert "guest agent is not running" in str(client.get_all_machines(**filters).notes)
        cluster.clock.sleep(pause)
    assert len(cluster.requests_to(AGENT)) == requests
    assert len(cluster.requests_to(AGENT.replace("100", "103"))) == (
        2 if "status" in filters else 0
    )
