"""Test that a lookup shows which addresses a machine would share with a running guest."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response, silence_guest_agent
from tests.support.overrides import (
    build_interface,
    set_guest_agent_data,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording

MAC = "BC:24:11:00:00:53"
NETWORK = "name=eth0,bridge=vmbr0,type=veth"
STATIC = f"{NETWORK},ip=10.0.0.53/24,gw=10.0.0.1"
DHCP = f"{NETWORK},hwaddr={MAC},ip=dhcp"
NOTICE = (
    "NOTICE: Starting CT 204 (dns2) can cause an address conflict: CT 200 (dns) on pve1 is "
    "running, and is also configured with {}. Ask the user before starting CT 204 (dns2)."
)


def set_container(vm_id, name, status, *networks):
    config = {f"net{number}": network for number, network in enumerate(networks)}
    query = "" if status == "stopped" else "?current=1"
    return (
        set_machine(f"lxc/{vm_id}", name=name, status=status),
        set_response(f"/nodes/pve1/lxc/{vm_id}/config{query}", config),
    )


def set_original(*networks, status="running"):
    return set_container(200, "dns", status, *networks)


def set_copy(*networks, status="stopped"):
    return set_container(204, "dns2", status, *networks)


@pytest.fixture
def look_up(ask):
    return lambda *overrides, name="dns2": ask(*overrides, tool="list_machines", name=name)


def list_conflicts(answer):
    return [line for line in list_section(answer, "Problems") if "conflict" in line]


def test_only_a_stopped_container_has_its_configured_addresses(look_up):
    answer = look_up(*set_original(STATIC), *set_copy(f"{STATIC},ip6=fd00::53/64"), name="dns")
    original, copy = answer.data["machines"]
    assert "configured_addresses" not in original
    assert copy["configured_addresses"] == ["10.0.0.53", "fd00::53"]
    assert "addresses" not in copy
    assert "Configured IP: 10.0.0.53, fd00::53;" in answer.text


@pytest.mark.parametrize("name", ["dns2", "dns"])
def test_a_stopped_copy_names_the_running_guest_that_has_its_address(look_up, name):
    answer = look_up(*set_original(STATIC), *set_copy(STATIC), name=name)
    notice = NOTICE.format("IP address 10.0.0.53 on vmbr0")
    assert list_conflicts(answer) == [notice]
    assert notice in answer.data["notes"]


def test_a_vm_on_another_node_has_its_address_from_cloud_init(look_up):
    config = {"net1": f"virtio={MAC},bridge=vmbr0,tag=20", "ipconfig1": "ip=10.0.0.53/16"}
    vm = set_response("/nodes/pve2/qemu/300/config?current=1", config)
    (notice,) = list_conflicts(look_up(vm, *set_copy(f"{STATIC},tag=20,hwaddr={MAC.lower()}")))
    assert "VM 300 (db) on pve2 is running" in notice
    assert f"IP address 10.0.0.53 and MAC address {MAC} on vmbr0 VLAN 20." in notice


@pytest.mark.parametrize(
    ("reported", "live"), [("unknown", "running"), ("stopped", "running"), ("running", "stopped")]
)
def test_a_node_filter_still_uses_the_live_status_of_other_nodes(ask, reported, live):
    original = (
        set_machine("lxc/402", status=live),
        set_resource("lxc/402", status=reported),
        set_response("/nodes/pve3/lxc/402/config?current=1", {"net0": STATIC}),
    )
    answer = ask(*original, *set_copy(STATIC), tool="list_machines", name="dns2", node="pve1")
    assert bool(list_conflicts(answer)) is (live == "running")


def test_the_mac_addresses_of_the_listed_machines_are_compared(look_up):
    network = f"{NETWORK},hwaddr={MAC},ip=dhcp"
    answer = look_up(*set_original(network), *set_copy(network), name="dns")
    assert list_conflicts(answer) == [NOTICE.format(f"MAC address {MAC} on vmbr0")]


@pytest.mark.parametrize("network", [STATIC, f"{NETWORK},hwaddr={MAC}"])
def test_two_running_machines_with_one_address_get_a_warning(look_up, network):
    answer = look_up(*set_original(network), *set_copy(network, status="running"), name="dns")
    (warning,) = list_conflicts(answer)
    assert warning.startswith("WARNING: CT 200 (dns) on pve1 and CT 204 (dns2) on pve1 are both")


NO_CONFLICT = {
    "another address": (*set_original(STATIC.replace(".53", ".5")), *set_copy(STATIC)),
    "another VLAN": (*set_original(f"{STATIC},tag=20"), *set_copy(STATIC)),
    "another bridge": (*set_original(STATIC.replace("vmbr0", "vmbr1")), *set_copy(STATIC)),
    "the bridge of another interface": (
        *set_original(NETWORK, STATIC.replace("vmbr0", "vmbr1")),
        *set_copy(STATIC),
    ),
    "DHCP": (*set_original(f"{NETWORK},ip=dhcp"), *set_copy(f"{NETWORK},ip=dhcp")),
    "two stopped copies": (*set_original(STATIC, status="stopped"), *set_copy(STATIC)),
    "its own two interfaces": (*set_original(STATIC, STATIC), *set_copy(NETWORK)),
    "the copy's own two interfaces": (*set_original(NETWORK), *set_copy(STATIC, STATIC)),
    "a disconnected copy": (*set_original(STATIC), *set_copy(f"{STATIC},link_down=1")),
    "a stopped VM that is being backed up": (
        *set_original(STATIC),
        set_machine("qemu/100", name="dns-vm", status="prelaunch"),
        set_response(
            "/nodes/pve1/qemu/100/config?current=1",
            {"net0": "bridge=vmbr0", "ipconfig0": "ip=10.0.0.53/24"},
        ),
    ),
    "a template": (*set_original(STATIC), *set_copy(STATIC), set_machine("lxc/204", template=1)),
}


@pytest.mark.parametrize("case", NO_CONFLICT)
def test_without_a_conflict_the_answer_says_nothing_about_one(look_up, case):
    assert "conflict" not in look_up(*NO_CONFLICT[case], name="dns").text


@pytest.fixture
def list_requests(monkeypatch):
    def list_requests(*overrides, **arguments):
        cluster = ChangingCluster(healthy_recording(*overrides))
        cluster.start(monkeypatch)
        new_client().get_all_machines(**arguments)
        return [exchange.path for exchange in cluster.exchanges]

    return list_requests


@pytest.mark.parametrize(
    ("copy", "arguments", "count"),
    [
        (set_copy(f"{DHCP},link_down=1"), {"name": "dns2"}, 1),
        (set_copy(STATIC, status="running"), {"name": "dns2"}, 1),
        (set_copy(STATIC), {}, 0),
    ],
    ids=["disconnected", "running", "a long list"],
)
def test_only_a_stopped_address_causes_a_search(list_requests, copy, arguments, count):
    assert sum(path.endswith("/config") for path in list_requests(*copy, **arguments)) == count


def test_the_search_is_bounded_asks_no_agent_and_says_if_it_was_cut(look_up, list_requests):
    guests = add_running_vms("pve3")
    paths = list_requests(*guests, *set_copy(STATIC), name="dns2")
    assert sum(path.endswith("/config") for path in paths) == 1 + 30
    assert not any("/agent/" in path or path.endswith("/interfaces") for path in paths)
    (gap,) = list_section(look_up(*guests, *set_copy(STATIC)), "Not checked")
    assert gap.startswith("whether other running guests have the IP address of CT 204 (dns2): only")
    answer = look_up(*guests, *set_copy(STATIC), *set_original(STATIC))
    assert list_conflicts(answer)
    assert not list_section(answer, "Not checked")


def set_vm(vm_id, name, status, node="pve1", mac=MAC, **options):
    query = "" if status == "stopped" else "?current=1"
    config = {"net0": f"virtio={mac},bridge=vmbr0"} | options
    return (
        set_machine(f"qemu/{vm_id}", name=name, status=status),
        set_response(f"/nodes/{node}/qemu/{vm_id}/config{query}", config),
    )


def add_running_vms(node, name="app"):
    """Add more running VMs than one search reads, with lower IDs than the originals."""
    overrides = []
    for vm_id in range(120, 160):
        fields = {"name": f"{name}-{vm_id}", "status": "running", "node": node}
        overrides += [
            set_row("/cluster/resources", "id", f"qemu/{vm_id}", vmid=vm_id, type="qemu", **fields),
            set_row(f"/nodes/{node}/qemu", "vmid", vm_id, **fields),
        ]
    return overrides


ERP = set_vm(300, "erp", "running", "pve2")
ERP_COPY = set_vm(401, "erp-test", "stopped", "pve3", onboot=1)
ERP_HOLDER = f"VM 300 (erp) on pve2 is running, and is also configured with MAC address {MAC}"


@pytest.mark.parametrize(
    "arguments",
    [{"name": "401"}, {"name": "erp-test"}, {"node": "pve3", "status": "stopped"}, {"tag": "lab"}],
    ids=str,
)
def test_a_restored_vm_with_only_a_mac_address_gets_the_notice(ask, arguments):
    tags = [set_machine(f"qemu/{vm_id}", tags="lab") for vm_id in (100, 101, 102, 105, 401)]
    answer = ask(*ERP, *ERP_COPY, *tags, tool="list_machines", **arguments)
    (notice,) = list_conflicts(answer)
    assert f"Starting VM 401 (erp-test) can cause an address conflict: {ERP_HOLDER}" in notice


def test_a_restored_container_with_dhcp_gets_the_notice(look_up):
    answer = look_up(*set_original(DHCP), *set_copy(DHCP))
    assert list_conflicts(answer) == [NOTICE.format(f"MAC address {MAC} on vmbr0")]


def test_a_copy_that_was_restored_as_unique_gets_no_notice(look_up):
    copy = set_vm(401, "erp-test", "stopped", "pve3", mac="BC:24:11:00:00:54")
    assert "conflict" not in look_up(*ERP, *copy, name="401").text


@pytest.mark.parametrize("has_many_machines", [False, True])
@pytest.mark.parametrize("status", [{}, {"status": "running"}], ids=str)
@pytest.mark.parametrize("onboot", [0, 1])
def test_the_reboot_advice_names_the_conflict_of_a_start_at_boot(
    ask, onboot, status, has_many_machines
):
    copy = set_vm(401, "erp-test", "stopped", "pve3", onboot=onboot)
    others = add_running_vms("pve3") if has_many_machines else []
    answer = ask(*ERP, *copy, *others, tool="list_machines", node="pve3", **status)
    advice = " ".join(list_section(answer, "If pve3 is rebooted"))
    conflict = f"Starting VM 401 (erp-test) at boot can cause an address conflict: {ERP_HOLDER}"
    assert (conflict in advice) is bool(onboot)


def test_one_search_finds_the_original_of_each_stopped_machine(ask, list_requests):
    copies = [set_machine(name, tags="lab") for name in ("qemu/101", "qemu/401")]
    state = *add_running_vms("pve1"), *set_vm(101, "app", "stopped"), *ERP, *ERP_COPY, *copies
    assert len(list_conflicts(ask(*state, tool="list_machines", tag="lab"))) == 2
    assert sum(path.endswith("/config") for path in list_requests(*state, tag="lab")) == 2 + 30


@pytest.mark.parametrize(
    ("original", "copy"),
    [({"name": "erp"}, {"name": "copy-of-erp"}), ({"maxmem": 5 << 30}, {"maxmem": 5 << 30})],
    ids=["part of its name", "its size"],
)
def test_the_search_begins_with_the_guest_that_resembles_the_copy(look_up, original, copy):
    pair = (
        set_machine("qemu/300", **{"name": "shop", "cpus": 4, "maxmem": 2 << 30} | original),
        set_machine("qemu/401", **{"name": "restored", "cpus": 4, "maxmem": 3 << 30} | copy),
    )
    answer = look_up(*add_running_vms("pve1"), *ERP, *ERP_COPY, *pair, name="401")
    assert list_conflicts(answer)


def test_a_machine_that_is_not_listed_gets_no_notice(ask):
    answer = ask(*ERP, *ERP_COPY, tool="list_machines", node="pve3", status="running")
    assert not list_conflicts(answer)


def test_a_locked_machine_causes_no_conflict_at_boot(ask):
    copy = set_vm(401, "erp-test", "stopped", "pve3", onboot=1, lock="snapshot")
    lock = set_machine("qemu/401", lock="snapshot")
    answer = ask(*ERP, *copy, lock, tool="list_machines", node="pve3")
    advice = " ".join(list_section(answer, "If pve3 is rebooted"))
    assert "will stay stopped because of a lock" in advice
    assert "conflict" not in advice
    (notice,) = list_conflicts(answer)
    assert "boot" not in notice


@pytest.mark.parametrize(
    ("onboot", "ha_state", "starts_at_boot"),
    [(1, None, True), (0, None, False), (1, "stopped", False), (1, "ignored", True)],
)
def test_the_notice_says_whether_a_boot_can_cause_the_conflict(
    look_up, onboot, ha_state, starts_at_boot
):
    copy = set_vm(401, "erp-test", "stopped", "pve3", onboot=onboot)
    answer = look_up(*ERP, *copy, set_resource("qemu/401", hastate=ha_state), name="401")
    (notice,) = list_conflicts(answer)
    _, addition = notice.split("Ask the user before starting VM 401 (erp-test).")
    at_boot = " Start at boot is on, so the next boot of pve3 can cause the conflict too."
    assert addition == (at_boot if starts_at_boot else "")


def test_a_cut_search_for_a_mac_address_is_no_gap(look_up):
    answer = look_up(*add_running_vms("pve1"), *ERP_COPY, name="401")
    assert "conflict" not in answer.text
    assert not list_section(answer, "Not checked")


def test_a_search_for_a_mac_address_does_not_depend_on_other_guests(ask, list_requests):
    assert "/nodes/pve2/qemu" not in list_requests(*ERP, *ERP_COPY, node="pve3", status="stopped")
    failure = set_response("/nodes/pve1/qemu/100/config?current=1", None, 500, "got timeout")
    answer = ask(*ERP, *ERP_COPY, failure, tool="list_machines", name="401")
    assert list_conflicts(answer)
    assert not list_section(answer, "Not checked")


def test_a_slow_storage_list_does_not_hide_a_conflict(look_up):
    slow = delay_response("/nodes/pve1/storage", 20)
    assert list_conflicts(look_up(*set_original(DHCP), *set_copy(DHCP), slow))


def report(vm_id, *addresses, node="pve1"):
    interfaces = [build_interface("eth0", *addresses) | {"hwaddr": MAC.lower()}]
    return set_response(f"/nodes/{node}/lxc/{vm_id}/interfaces", interfaces)


def set_running_pair(original=STATIC, copy=STATIC):
    """Let both containers report the address, whatever their configurations have."""
    reports = report(200, "10.0.0.53"), report(204, "10.0.0.53")
    return *set_original(original), *set_copy(copy, status="running"), *reports


DUPLICATE = (
    "WARNING: {} are running on pve1 and connected to {}, and each reports IP address 10.0.0.53. "
    "This can be an address conflict. Check their network settings, also inside the guests."
)
PAIR = "CT 200 (dns), CT 204 (dns2)"
FIVE_TAGGED = [
    set_machine(name, tags="lab")
    for name in ("qemu/100", "qemu/300", "qemu/400", "lxc/200", "lxc/204")
]
CLOUD_INIT_VM = set_vm(100, "web", "running", ipconfig0="ip=10.0.0.53/24")


@pytest.mark.parametrize("arguments", [{"details": True}, {"tag": "lab"}], ids=str)
def test_a_longer_list_warns_of_an_address_that_two_guests_have_and_report(ask, arguments):
    answer = ask(*set_running_pair(), *FIVE_TAGGED, tool="list_machines", **arguments)
    assert list_conflicts(answer) == [DUPLICATE.format(PAIR, "vmbr0")]
    assert DUPLICATE.format(PAIR, "vmbr0") in answer.data["notes"]


def test_three_guests_with_one_address_get_one_warning(ask):
    others = (f"10.0.1.{number}" for number in range(12))  # more than a row shows
    agent = set_guest_agent_data(100, [build_interface("ens18", *others, "10.0.0.53")])
    answer = ask(*set_running_pair(), *CLOUD_INIT_VM, agent, tool="list_machines", details=True)
    assert list_conflicts(answer) == [DUPLICATE.format(f"VM 100 (web), {PAIR}", "vmbr0")]


def test_the_warning_names_the_vlan(ask):
    state = set_running_pair(f"{STATIC},tag=20", f"{STATIC},tag=20")
    answer = ask(*state, tool="list_machines", details=True)
    assert list_conflicts(answer) == [DUPLICATE.format(PAIR, "vmbr0 VLAN 20")]


def build_mac(vm_id, device=0):
    return f"BC:24:11:00:{device + 1:02X}:{vm_id:02X}"


def build_device(vm_id, name, *addresses, device=0):
    """Return a guest's interface that has the MAC address of one of its network devices."""
    return build_interface(name, *addresses) | {
        "hardware-address": build_mac(vm_id, device).lower()
    }


def set_reporting_vm(vm_id, *addresses, others=(), **options):
    vm = set_vm(vm_id, f"web{vm_id}", "running", mac=build_mac(vm_id), **options)
    return *vm, set_guest_agent_data(vm_id, [build_device(vm_id, "ens18", *addresses), *others])


def set_vm_with_second_device(network, **options):
    """Let VM 102 have 10.0.0.53 on net1, and another address on vmbr0."""
    second = build_device(102, "ens19", "10.0.0.53", device=1)
    net1 = f"virtio={build_mac(102, 1)},{network}"
    return set_reporting_vm(102, "10.0.0.52", others=[second], net1=net1, **options)


def set_vms_with_inner_address(interface, address="172.16.0.2"):
    others = [build_interface(interface, address)]
    return *set_reporting_vm(100, others=others), *set_reporting_vm(102, others=others)


@pytest.mark.parametrize("arguments", [{"details": True}, {"name": "web1"}], ids=str)
@pytest.mark.parametrize(
    "second",
    [
        set_reporting_vm(102, "10.0.0.53", "fd00::2"),
        set_reporting_vm(102, "10.0.0.52", "10.0.0.53"),
        set_reporting_vm(102, "10.0.0.53", "10.0.1.1", net1="bridge=vmbr1"),
        set_vm_with_second_device("bridge=vmbr0"),
    ],
    ids=["its only address", "a further address", "two devices", "its second device"],
)
@pytest.mark.parametrize("cloud_init", [{}, {"ipconfig0": "ip=10.0.0.9/24"}], ids=str)
def test_a_vms_only_address_conflicts_although_it_is_set_inside(ask, cloud_init, second, arguments):
    first = set_reporting_vm(100, "10.0.0.53", "fd00::1", **cloud_init)
    answer = ask(*first, *second, tool="list_machines", **arguments)
    assert list_conflicts(answer) == [DUPLICATE.format("VM 100 (web100), VM 102 (web102)", "vmbr0")]


@pytest.mark.parametrize("original", [STATIC, DHCP], ids=["static", "DHCP"])
def test_a_lease_conflicts_with_the_same_address_of_another_container(ask, original):
    answer = ask(*set_running_pair(original, DHCP), tool="list_machines", details=True)
    assert list_conflicts(answer) == [DUPLICATE.format(PAIR, "vmbr0")]


@pytest.mark.parametrize("interface", ["clat", "CloudflareWARP", "wgcf", "pterodactyl0"])
def test_the_address_of_an_internal_interface_is_neither_shown_nor_a_conflict(ask, interface):
    state = set_vms_with_inner_address(interface)
    assert "172.16.0.2" not in ask(*state, tool="list_machines", name="web1").text


@pytest.mark.parametrize("address", ["192.0.0.1", "192.0.0.7"])
def test_an_address_of_464xlat_on_the_device_itself_is_neither_shown_nor_a_conflict(ask, address):
    state = *set_reporting_vm(100, address, "fd00::1"), *set_reporting_vm(102, address, "fd00::2")
    text = ask(*state, tool="list_machines", name="web1").text
    assert address not in text
    assert "fd00::1" in text


def test_the_first_address_after_those_of_464xlat_can_conflict(ask):
    state = *set_reporting_vm(100, "192.0.0.8"), *set_reporting_vm(102, "192.0.0.8")
    assert list_conflicts(ask(*state, tool="list_machines", name="web1"))


def test_a_guest_is_found_by_its_unique_warp_address(ask):
    tunnel = build_interface("CloudflareWARP", "100.96.0.5")
    state = set_reporting_vm(100, "10.0.0.53", others=[tunnel])
    (machine,) = ask(*state, tool="list_machines", name="100.96.0.5").data["machines"]
    assert machine["addresses"] == ["10.0.0.53", "100.96.0.5"]


def test_a_tunnels_address_does_not_hide_a_conflict(ask):
    first, second = (
        set_reporting_vm(i, "10.0.0.53", others=[build_interface("tailscale0", f"100.64.0.{i}")])
        for i in (100, 102)
    )
    answer = ask(*first, *second, tool="list_machines", name="web1")
    assert list_conflicts(answer) == [DUPLICATE.format("VM 100 (web100), VM 102 (web102)", "vmbr0")]


ORIGINAL = *set_original(STATIC), report(200, "10.0.0.53")
NO_DUPLICATE = {
    "keepalived": set_running_pair(STATIC.replace(".53", ".51"), STATIC.replace(".53", ".52")),
    "a silent agent": (*ORIGINAL, *CLOUD_INIT_VM, silence_guest_agent(100)),
    "another VLAN": set_running_pair(copy=f"{STATIC},tag=20"),
    "another bridge": set_running_pair(copy=STATIC.replace("vmbr0", "vmbr1")),
    "another node": (
        *ORIGINAL,
        set_machine("lxc/402", status="running"),
        set_response("/nodes/pve3/lxc/402/config?current=1", {"net0": STATIC}),
        report(402, "10.0.0.53", node="pve3"),
    ),
    "a disconnected copy": set_running_pair(copy=f"{STATIC},link_down=1"),
    "a stopped copy": (*ORIGINAL, *set_copy(STATIC)),
    "its own two interfaces": (*set_original(STATIC, STATIC), report(200, "10.0.0.53")),
    "a further address of two VMs": (
        *set_reporting_vm(100, "10.0.0.51", "10.0.0.53"),
        *set_reporting_vm(102, "10.0.0.52", "10.0.0.53"),
    ),
    "a disconnected VM": (
        *set_reporting_vm(100, "10.0.0.53"),
        *set_reporting_vm(
            102, "10.0.0.53", net0=f"virtio={build_mac(102)},bridge=vmbr0,link_down=1"
        ),
    ),
    "a disconnected device beside a connected one": (
        *ORIGINAL,
        *set_vm_with_second_device("bridge=vmbr0,link_down=1"),
    ),
    "a device on another bridge": (*ORIGINAL, *set_vm_with_second_device("bridge=vmbr1")),
    "a device on another VLAN": (*ORIGINAL, *set_vm_with_second_device("bridge=vmbr0,tag=20")),
    "a VLAN inside the guest": (
        *ORIGINAL,
        *set_reporting_vm(102, others=[build_device(102, "ens18.20", "10.0.0.53")]),
    ),
    "a load balancer's address on lo": (
        *ORIGINAL,
        *set_reporting_vm(102, "10.0.0.52", others=[build_interface("lo", "10.0.0.53")]),
    ),
    "a bridge inside the guests": set_vms_with_inner_address("br-mailcow", "172.22.1.1"),
    "a tunnel inside the guests": set_vms_with_inner_address("wg0"),
    "a link-local address": (
        *set_reporting_vm(100, "169.254.0.53"),
        *set_reporting_vm(102, "169.254.0.53"),
    ),
    "two VMs with a second device": (
        *set_reporting_vm(100, "10.0.0.53", net1="bridge=vmbr1"),
        *set_reporting_vm(102, "10.0.0.53", net1="bridge=vmbr2"),
    ),
    "configured on the other guest's second bridge": (
        *ORIGINAL,
        *set_vm_with_second_device("bridge=vmbr1", ipconfig1="ip=10.0.0.53/24"),
    ),
    "only an IPv6 address": (
        *set_reporting_vm(100, "fd00::53"),
        *set_reporting_vm(102, "fd00::53"),
    ),
}


def test_an_address_that_only_one_container_reports_is_only_said_to_be_configured(ask):
    state = *set_running_pair(), report(204, "10.0.0.54")
    text = ask(*state, tool="list_machines", details=True).text
    assert "each is configured with IP address 10.0.0.53" in text
    assert "each reports" not in text


@pytest.mark.parametrize("state", NO_DUPLICATE)
def test_a_longer_list_is_quiet_about_other_shared_addresses(ask, state):
    assert "conflict" not in ask(*NO_DUPLICATE[state], tool="list_machines", details=True).text


def test_a_short_list_keeps_its_one_warning(look_up):
    (warning,) = list_conflicts(look_up(*set_running_pair(), name="dns"))
    assert "are both running" in warning


@pytest.mark.parametrize("details", [True, False])
def test_a_duplicate_address_costs_no_request(list_requests, details):
    usual = list_requests(*NO_DUPLICATE["keepalived"], details=details)
    assert sorted(list_requests(*set_running_pair(), details=details)) == sorted(usual)


def test_a_running_machines_lookup_reads_only_its_own_configuration(list_requests):
    paths = list_requests(*set_running_pair(), name="dns2")
    assert [path for path in paths if path.endswith("/config")] == ["/nodes/pve1/lxc/204/config"]


def test_a_stopped_copy_in_its_backup_is_not_called_running(look_up):
    copy = set_vm(102, "copy", "running")  # as the node's list shows it
    status = {"status": "running", "qmpstatus": "prelaunch"}
    backup = set_response("/nodes/pve1/qemu/102/status/current", status)
    assert not list_conflicts(look_up(*set_vm(100, "web", "running"), *copy, backup, name="100"))


@pytest.mark.parametrize("is_original_listed", [False, True])
def test_a_long_list_compares_only_its_own_machines(ask, list_requests, is_original_listed):
    names = [f"qemu/{vm_id}" for vm_id in (*range(120, 131), 401, *[300] * is_original_listed)]
    tags = [set_machine(name, tags="lab") for name in names]
    state = *add_running_vms("pve3"), *ERP, *ERP_COPY, *tags
    conflicts = list_conflicts(ask(*state, tool="list_machines", tag="lab", details=True))
    assert [ERP_HOLDER in notice for notice in conflicts] == [True] * is_original_listed
    paths = list_requests(*state, tag="lab", details=True)
    assert sum(path.endswith("/config") for path in paths) == len(names)


def test_a_long_list_does_not_take_a_template_for_a_start_at_boot(ask):
    template = set_machine("qemu/401", template=1)
    assert not list_conflicts(ask(*ERP, *ERP_COPY, template, tool="list_machines", details=True))
