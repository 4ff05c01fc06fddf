"""Test the CPU types and IP settings in a list of up to 3 machines."""

import json

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording, healthy_scenario
from tests.support.transcripts import assert_golden

FIELDS = ("ip_settings", "cpu_type")
STATIC = "ip=10.0.0.5/24,gw=10.0.0.1"
STATIC_TEXT = "eth0: 10.0.0.5/24, gateway 10.0.0.1"
NO_ADDRESS = "no IPv4 address and no DHCPv4 in Proxmox"
NO_GATEWAY = "no IPv4 gateway is set"
COPIED = "name servers: copied from the host"
HOST_DNS = f"{COPIED} at each start, and the host now has 192.0.2.53"
NODE_DNS = "/nodes/pve1/dns"
DHCP_DNS = f"{HOST_DNS} (DHCP can replace them)"
UNMANAGED = "left to the container, because its OS type is unmanaged"
IGNORED = "other settings are not applied, because the OS type is unmanaged"


def set_vm(vm_id=100, node="pve1", **options):
    config = {"onboot": 1, "scsi0": f"local:{vm_id}/vm-{vm_id}-disk-0.qcow2,size=8G"} | options
    return set_response(f"/nodes/{node}/qemu/{vm_id}/config?current=1", config)


def set_container(*devices, path="/nodes/pve1/lxc/200/config?current=1", **options):
    """Each of `devices` has the IP options of one network device."""
    config = {"onboot": 1, "ostype": "debian", "rootfs": "local:root,size=8G", "unprivileged": 1}
    for number, device in enumerate(devices):
        parts = f"name=eth{number}", "bridge=vmbr0", device, "type=veth"
        config[f"net{number}"] = ",".join(filter(None, parts))
    return set_response(path, config | options)


def look_up(ask, vm_id, *state):
    answer = ask(*state, tool="list_machines", name=str(vm_id))
    (machine,) = answer.data["machines"]
    return answer, machine


def test_a_hibernated_vm_has_the_cpu_type_with_which_it_resumes(ask):
    hibernated = set_machine("qemu/101", status="stopped", lock="suspended")
    with_pending_changes = set_response("/nodes/pve1/qemu/101/config", {"cpu": "host"})
    _, machine = look_up(ask, 101, hibernated, with_pending_changes, set_vm(101, cpu="kvm64"))
    assert machine["cpu_type"] == "kvm64"


def test_lookups_match_the_golden_file(monkeypatch):
    moved_disk = set_vm(cpu="x86-64-v2-AES", unused0="local-lvm:vm-100-disk-0")
    states = {
        "a VM whose disk was moved": ("100", moved_disk),
        "a CPU type in args": ("100", set_vm(cpu="Penryn", args="-cpu host")),
        "a static address": ("200", set_container(STATIC, nameserver="10.0.0.53")),
        "a missing gateway": ("200", set_container("ip=10.0.0.5/24")),
        "DHCP and a second device": ("200", set_container("ip=dhcp", "ip=10.9.0.5/24")),
        "an unmanaged container": ("200", set_container(STATIC, ostype="unmanaged")),
    }
    scenarios = [
        healthy_scenario(title, "list_machines", state, name=name)
        for title, (name, state) in states.items()
    ]
    labels = "CPU type", "Unused disks", "IP settings"
    assert_golden("guest-settings", scenarios, monkeypatch, details=labels)


@pytest.mark.parametrize(
    ("options", "cpu_type"),
    [
        ({"cpu": "x86-64-v2-AES"}, "x86-64-v2-AES"),
        ({"cpu": "host,flags=+pcid;-spec-ctrl"}, "host"),
        ({"cpu": "flags=+aes,cputype=custom-lab,hidden=1"}, "custom-lab"),
        ({"cpu": "custom-\x1b[31mlab\nProblems\x07"}, "custom-lab Problems"),
        ({"cpu": f"custom-{'x' * 200}"}, f"custom-{'x' * 30}...{'x' * 40}"),
        ({}, "default (kvm64)"),
        ({"arch": "x86_64", "kvm": 1}, "default (kvm64)"),
        ({"kvm": 0}, "default"),
        ({"arch": "aarch64"}, "default"),
    ],
    ids=str,
)
def test_a_vm_has_its_cpu_type_without_flags(ask, options, cpu_type):
    answer, machine = look_up(ask, 100, set_vm(**options))
    assert f"; CPU type: {cpu_type};" in answer.text
    assert machine["cpu_type"] == cpu_type


@pytest.mark.parametrize("options", [{}, {"cpu": "Penryn"}], ids=str)
@pytest.mark.parametrize(
    "cpu_arguments", ["-cpu Haswell-noTSX,+invtsc", "--cpu Haswell", "'-cpu'\t'Haswell,+avx'"]
)
def test_a_cpu_type_in_args_overrides_any_other_and_is_not_quoted(ask, options, cpu_arguments):
    args = f'-device isa-applesmc,osk="private key" {cpu_arguments} -smbios type=2'
    answer, machine = look_up(ask, 100, set_vm(args=args, **options))
    assert "; CPU type: set by the VM's args option;" in answer.text
    assert machine["cpu_type"] == "set by the VM's args option"
    for hidden in ("Penryn", "kvm64", "Haswell", "private key"):
        assert hidden not in answer.text + json.dumps(answer.data)


@pytest.mark.parametrize(
    "args",
    [
        "-device host-x86_64-cpu,id=cpu1",
        "-device host-x86_64-cpu",
        "-overcommit cpu-pm=on",
        "-smbios 'type=1,product=no -cpu here'",
        "-cpu Haswell -name 'unclosed",
    ],
)
def test_other_args_leave_the_cpu_type_as_configured(ask, args):
    _, machine = look_up(ask, 100, set_vm(cpu="host", args=args))
    assert machine["cpu_type"] == "host"


@pytest.mark.parametrize(
    ("vm_id", "node", "cpu_type"),
    [(100, "pve1", "default"), (300, "pve2", "default"), (300, "pve1", "default (kvm64)")],
)
def test_the_default_cpu_type_is_not_kvm64_on_an_arm_node(ask, vm_id, node, cpu_type):
    _, machine = look_up(ask, vm_id, set_resource(f"node/{node}", **{"host-arch": "aarch64"}))
    assert machine["cpu_type"] == cpu_type


def test_the_default_cpu_type_is_not_named_if_the_nodes_architecture_is_unknown(ask):
    _, machine = look_up(ask, 100, set_response("/cluster/resources", None, 500))
    assert machine["cpu_type"] == "default"


CONTAINERS_AND_IP_SETTINGS = {
    "a static address": (set_container(STATIC), f"{STATIC_TEXT}; {HOST_DNS}"),
    "DHCP": (set_container("ip=dhcp"), f"eth0: DHCP; {DHCP_DNS}"),
    "no gateway": (set_container("ip=10.0.0.5/24"), f"eth0: 10.0.0.5/24; {NO_GATEWAY}; {HOST_DNS}"),
    "no gateway on two devices": (
        set_container("ip=10.0.0.5/24", "ip=10.9.0.5/24"),
        f"eth0: 10.0.0.5/24; eth1: 10.9.0.5/24; {NO_GATEWAY}; {HOST_DNS}",
    ),
    "no gateway, and a device without an address": (
        set_container("ip=10.0.0.5/24", ""),
        f"eth0: 10.0.0.5/24; eth1: {NO_ADDRESS}; {NO_GATEWAY}; {HOST_DNS}",
    ),
    "a gateway on another device": (
        set_container(STATIC, "ip=10.9.0.5/24"),
        f"{STATIC_TEXT}; eth1: 10.9.0.5/24; {HOST_DNS}",
    ),
    "DHCP on another device": (
        set_container("ip=10.9.0.5/24", "ip=dhcp"),
        f"eth0: 10.9.0.5/24; eth1: DHCP; {DHCP_DNS}",
    ),
    "only an IPv6 gateway, which is link-local": (
        set_container("ip=10.0.0.5/24,ip6=2001:db8::5/64,gw6=fe80::1"),
        f"eth0: 10.0.0.5/24, IPv6 2001:db8::5/64, IPv6 gateway fe80::1; {NO_GATEWAY}; {HOST_DNS}",
    ),
    "no address": (set_container(""), f"eth0: {NO_ADDRESS}; {HOST_DNS}"),
    "only IPv6, without a gateway": (
        set_container("ip6=2001:db8::5/64"),
        f"eth0: {NO_ADDRESS}, IPv6 2001:db8::5/64; {HOST_DNS}",
    ),
    "manual": (
        set_container("ip=manual"),
        f"eth0: IPv4 manual (Proxmox assigns no address); {HOST_DNS}",
    ),
    "manual IPv6": (
        set_container(f"{STATIC},ip6=manual"),
        f"{STATIC_TEXT}, IPv6 manual (Proxmox assigns no address); {HOST_DNS}",
    ),
    "a gateway outside the prefix": (
        set_container("ip=203.0.113.5/32,gw=198.51.100.1"),
        f"eth0: 203.0.113.5/32, gateway 198.51.100.1; {HOST_DNS}",
    ),
    "SLAAC": (set_container(f"{STATIC},ip6=auto"), f"{STATIC_TEXT}, IPv6 SLAAC; {HOST_DNS}"),
    "DHCPv6, which gives no IPv4 gateway": (
        set_container("ip=10.0.0.5/24,ip6=dhcp"),
        f"eth0: 10.0.0.5/24, DHCPv6; {NO_GATEWAY}; {DHCP_DNS}",
    ),
    "unmanaged": (
        set_container("ip=10.0.0.5/24", ostype="unmanaged", nameserver="10.0.0.53"),
        UNMANAGED,
    ),
    "unmanaged, with a host-managed device": (
        set_container(f"{STATIC},host-managed=1", "ip=dhcp,host-managed=0", ostype="unmanaged"),
        f"{STATIC_TEXT}; {IGNORED}",
    ),
    "unmanaged, with a host-managed device that has no gateway": (
        set_container("ip=10.0.0.5/24,host-managed=1", ostype="unmanaged"),
        f"eth0: 10.0.0.5/24; {NO_GATEWAY}; {IGNORED}",
    ),
    "unmanaged, with the gateway on a device that is not host-managed": (
        set_container("ip=10.9.0.5/24,host-managed=1", STATIC, ostype="unmanaged"),
        f"eth0: 10.9.0.5/24; {IGNORED}",
    ),
    "unmanaged, with host-managed DHCP": (
        set_container("ip=dhcp,host-managed=1", ostype="unmanaged", nameserver="10.0.0.53"),
        f"eth0: DHCP; name servers: from DHCP, if it offers any; {IGNORED}",
    ),
    "a device without a name": (set_container(net0="ip=dhcp"), f"net0: DHCP; {DHCP_DNS}"),
    "control characters": (
        set_container("ip=10.0.0.5/24\n,gw=10.0.0.1\x1b[0m", nameserver="10.0.0.53\x07"),
        f"{STATIC_TEXT}; name servers: 10.0.0.53",
    ),
    "host-managed": (set_container(f"{STATIC},host-managed=1"), f"{STATIC_TEXT}; {HOST_DNS}"),
    "name servers": (
        set_container(STATIC, nameserver="10.0.0.53 fe80::1%eth0,10.0.0.54;10.0.0.55"),
        f"{STATIC_TEXT}; name servers: 10.0.0.53, fe80::1%eth0, 10.0.0.54, 10.0.0.55",
    ),
    "a name server and DHCP": (
        set_container("ip=dhcp", nameserver="10.0.0.53"),
        "eth0: DHCP; name servers: 10.0.0.53 (DHCP can replace them)",
    ),
    "only a search domain": (
        set_container(STATIC, searchdomain="example.org"),
        f"{STATIC_TEXT}; {HOST_DNS}",
    ),
}


@pytest.mark.parametrize("name", CONTAINERS_AND_IP_SETTINGS)
def test_a_container_has_its_ip_settings_without_a_verdict(ask, name):
    config, ip_settings = CONTAINERS_AND_IP_SETTINGS[name]
    answer, machine = look_up(ask, 200, config)
    assert f"\n  IP settings: {ip_settings}\n" in answer.text
    assert machine["ip_settings"] == ip_settings
    assert "cpu_type" not in machine
    assert not list_section(answer, "Problems")


def test_a_stopped_container_keeps_its_configured_address_without_prefix_or_gateway(ask):
    _, machine = look_up(ask, 204, set_container(STATIC, path="/nodes/pve1/lxc/204/config"))
    assert machine["ip_settings"] == f"{STATIC_TEXT}; {HOST_DNS}"
    assert machine["configured_addresses"] == ["10.0.0.5"]


@pytest.mark.parametrize(
    ("address", "vm_ids"), [("10.0.0.5", [204]), ("10.0.0.1", []), ("10.0.0.53", [])]
)
def test_a_container_is_not_found_by_its_gateway_or_name_server(ask, address, vm_ids):
    config = set_container(STATIC, path="/nodes/pve1/lxc/204/config", nameserver="10.0.0.53")
    answer = ask(config, tool="list_machines", name=address)
    assert [machine["vm_id"] for machine in answer.data["machines"]] == vm_ids


def test_a_pending_name_server_is_not_shown_as_in_effect(ask):
    change = {"key": "nameserver", "value": "10.0.0.53", "pending": "10.0.0.54"}
    _, machine = look_up(
        ask,
        200,
        set_container(STATIC, nameserver="10.0.0.53"),
        set_container(STATIC, nameserver="10.0.0.54", path="/nodes/pve1/lxc/200/config"),
        set_response("/nodes/pve1/lxc/200/pending", [change]),
    )
    assert machine["ip_settings"].endswith("name servers: 10.0.0.53")
    assert machine["pending_changes"] == ['nameserver from "10.0.0.53" to "10.0.0.54"']


def test_a_vm_and_a_container_without_a_network_device_have_no_ip_settings(ask):
    cloud_init = set_vm(
        net0="virtio=BC:24:11:00:00:01,bridge=vmbr0",
        ipconfig0=STATIC,
        nameserver="10.0.0.53",
        ide2="local:100/vm-100-cloudinit.qcow2,media=cdrom",
    )
    for vm_id in (100, 200):
        answer, machine = look_up(ask, vm_id, cloud_init, set_container())
        assert "ip_settings" not in machine
        assert "IP settings" not in answer.text


@pytest.mark.parametrize("lock", ["create", "clone"])
def test_a_vm_that_is_being_created_is_not_said_to_have_default_settings(ask, lock):
    config = set_response("/nodes/pve1/qemu/101/config", {"lock": lock})
    _, machine = look_up(ask, 101, config, set_machine("qemu/101", lock=lock))
    assert not {"cpu_type", "os_type", "starts_at_boot"} & machine.keys()


def test_a_vm_that_is_being_restored_keeps_the_options_that_are_set(ask):
    config = {"lock": "create", "ostype": "win11", "onboot": 1}
    state = set_response("/nodes/pve1/qemu/101/config", config)
    _, machine = look_up(ask, 101, state, set_machine("qemu/101", lock="create"))
    assert (machine["os_type"], machine["starts_at_boot"]) == ("Windows", True)


def test_the_cpu_type_is_unknown_without_the_configuration(ask):
    _, machine = look_up(ask, 100, set_response("/nodes/pve1/qemu/100/config?current=1", None, 500))
    assert "cpu_type" not in machine


@pytest.mark.parametrize(("count", "has_settings"), [(3, True), (4, False)])
def test_only_a_list_of_up_to_three_machines_has_the_settings(ask, count, has_settings):
    names = ("qemu/100", "lxc/200", "qemu/101", "qemu/102")[:count]
    state = set_container(STATIC), *(set_machine(name, tags="chosen") for name in names)
    answer = ask(*state, tool="list_machines", tag="chosen", details=True)
    assert answer.data["total"] == count
    for field in FIELDS:
        assert any(field in machine for machine in answer.data["machines"]) is has_settings
    for text in ("IP settings", "CPU type"):
        assert (text in answer.text) is has_settings


@pytest.mark.parametrize(
    ("name", "path", "lock"),
    [
        ("qemu/101", "/nodes/pve1/qemu/101/config", "clone"),
        ("lxc/204", "/nodes/pve1/lxc/204/config", "create"),
    ],
)
def test_a_configuration_cached_during_a_creation_is_not_taken_for_complete(
    monkeypatch, name, path, lock
):
    state = set_machine(name, lock=lock), set_response(path, {"lock": lock})
    cluster = ChangingCluster(healthy_recording(*state))
    cluster.start(monkeypatch)
    client = new_client()
    vm_id = name.partition("/")[2]
    client.get_all_machines(name=vm_id)

    cluster.clock.sleep(6)
    cluster.change_to(healthy_recording())
    (machine,) = client.get_all_machines(name=vm_id).machines
    assert len(cluster.requests_to(path)) == 1
    assert (machine.lock, machine.cpu_type, machine.privileged) == (None, None, None)


def start_cluster(monkeypatch, *overrides):
    cluster = ChangingCluster(healthy_recording(*overrides))
    cluster.start(monkeypatch)
    return cluster


def list_name_server_requests(cluster):
    return [exchange for exchange in cluster.exchanges if exchange.path.endswith("/dns")]


def test_a_container_has_the_name_servers_of_its_node_without_a_verdict(ask):
    servers = {"dns1": "100.100.100.100", "dns2": "fd7a:115c:a1e0::53", "dns3": "127.0.0.1"}
    answer, machine = look_up(ask, 200, set_container(STATIC), set_response(NODE_DNS, servers))
    words = "at each start, and the host now has 100.100.100.100, fd7a:115c:a1e0::53, 127.0.0.1"
    assert machine["ip_settings"] == f"{STATIC_TEXT}; {COPIED} {words}"
    assert words in answer.text
    assert answer.data["notes"] == look_up(ask, 200, set_container(STATIC))[0].data["notes"]


@pytest.mark.parametrize(
    "fault",
    [
        set_response(NODE_DNS, None, 500),
        set_response(NODE_DNS, None, 403, "Permission check failed (/nodes/pve1, Sys.Audit)"),
        set_response(NODE_DNS, None, 595, "Connection refused"),
        set_response(NODE_DNS, {"search": "lan"}),
        delay_response(NODE_DNS, 3.5),
    ],
    ids=["failed", "refused", "not forwarded", "no server", "late"],
)
def test_a_container_only_copies_name_servers_that_are_unknown(ask, fault):
    answer, machine = look_up(ask, 200, set_container("ip=dhcp"), fault)
    assert machine["ip_settings"] == f"eth0: DHCP; {COPIED} (DHCP can replace them)"
    assert answer.data["notes"] == look_up(ask, 200, set_container("ip=dhcp"))[0].data["notes"]


def test_the_name_servers_are_read_once_from_each_node_at_the_same_time(monkeypatch):
    cluster = start_cluster(
        monkeypatch,
        set_container(STATIC),
        set_container(STATIC, path="/nodes/pve1/lxc/201/config"),
        set_container(STATIC, path="/nodes/pve3/lxc/402/config?current=1"),
        set_response("/nodes/pve3/dns", {"dns1": "192.0.2.54"}),
        *(delay_response(f"/nodes/{node}/dns", 2) for node in ("pve1", "pve3")),
    )
    machines = new_client().get_all_machines(name="200 201 402").machines
    servers = [machine.ip_settings.split()[-1] for machine in machines]
    assert servers == ["192.0.2.53", "192.0.2.53", "192.0.2.54"]
    first, second = list_name_server_requests(cluster)
    assert second.sent < first.answered


@pytest.mark.parametrize(
    "container",
    [
        set_container(STATIC, nameserver="10.0.0.53"),
        set_container(STATIC, ostype="unmanaged"),
        set_container("ip=dhcp,host-managed=1", ostype="unmanaged"),
        set_container(),
    ],
    ids=["own servers", "unmanaged", "host-managed", "no device"],
)
def test_a_container_that_copies_no_name_servers_costs_no_request(monkeypatch, container):
    cluster = start_cluster(monkeypatch, container)
    (machine,) = new_client().get_all_machines(name="200").machines
    assert COPIED not in str(machine.ip_settings)
    assert not list_name_server_requests(cluster)


def test_no_other_call_reads_the_name_servers(monkeypatch):
    cluster = start_cluster(monkeypatch, set_container(STATIC), set_vm(net0="bridge=vmbr0"))
    client = new_client()
    client.get_overview(details=True)
    client.get_all_storage()
    for filters in ({"details": True}, {"node": "pve1"}, {"name": "100"}):
        client.get_all_machines(**filters)
    assert not list_name_server_requests(cluster)
