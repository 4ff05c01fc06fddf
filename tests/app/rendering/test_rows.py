"""Test single facts in the rows of machines, nodes and storages."""

import pytest

from tests.support.faults import PVE1_STATUS, silence_guest_agent
from tests.support.overrides import (
    ensure_response,
    set_guest_agent_data,
    set_machine,
    set_response,
    set_row,
)
from tests.support.periods import list_section


@pytest.mark.parametrize(
    ("machine", "ostype", "expected"),
    [
        ("qemu/100", "win11", "Windows"),
        ("qemu/100", "w2k8", "Windows"),
        ("qemu/100", "l26", "Linux"),
        ("qemu/100", "solaris", "other"),
        ("qemu/100", None, "other"),
        ("lxc/200", "debian", "debian"),
    ],
)
def test_the_details_have_the_os_type(ask, machine, ostype, expected):
    config = set_response(f"/nodes/pve1/{machine}/config?current=1", {"ostype": ostype})
    answer = ask(config, tool="list_machines", name=machine.partition("/")[2])
    assert f"OS type: {expected};" in answer.text
    assert answer.data["machines"][0]["os_type"] == expected


def test_the_os_type_is_unknown_without_the_configuration(ask):
    config = set_response("/nodes/pve1/qemu/100/config?current=1", None, 500)
    assert "OS type" not in ask(config, tool="list_machines", name="100").text


def set_config(machine, config):
    return set_response(f"/nodes/pve1/{machine}/config?current=1", config)


@pytest.mark.parametrize("architecture", ["arm64", "i386"])
def test_a_container_that_is_not_amd64_shows_its_architecture_without_a_warning(ask, architecture):
    answer = ask(set_config("lxc/200", {"arch": architecture}), tool="list_machines", name="200")
    assert f"Architecture: {architecture};" in answer.text
    assert answer.data["machines"][0]["architecture"] == architecture
    usual = ask(set_config("lxc/200", {"arch": "amd64"}), tool="list_machines", name="200")
    assert answer.data["notes"] == usual.data["notes"]


@pytest.mark.parametrize(
    ("machine", "config"),
    [("lxc/200", {"arch": "amd64"}), ("lxc/200", {}), ("qemu/100", {"arch": "x86_64"})],
)
def test_an_amd64_container_and_a_vm_show_no_architecture(ask, machine, config):
    answer = ask(set_config(machine, config), tool="list_machines", name=machine.partition("/")[2])
    assert "Architecture" not in answer.text
    assert "architecture" not in answer.data["machines"][0]


STATIC_ADDRESS = {"net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0", "ipconfig0": "ip=10.0.0.50/24"}
CLOUD_INIT = STATIC_ADDRESS | {"ide2": "local:100/vm-100-cloudinit.qcow2,media=cdrom"}


@pytest.mark.parametrize(
    "agent", [silence_guest_agent(100), set_guest_agent_data(100, [])], ids=["silent", "no address"]
)
def test_a_running_vm_that_reports_no_address_shows_that_of_cloud_init(ask, agent):
    answer = ask(set_config("qemu/100", CLOUD_INIT), agent, tool="list_machines", name="100")
    assert "Configured IP: 10.0.0.50;" in answer.text
    assert "No IP address is known for VM 100 (web)" in answer.text
    (machine,) = answer.data["machines"]
    assert machine["configured_addresses"] == ["10.0.0.50"]
    assert "addresses" not in machine


@pytest.mark.parametrize(
    "state",
    [
        [set_config("qemu/100", CLOUD_INIT)],
        [set_config("qemu/100", STATIC_ADDRESS), silence_guest_agent(100)],
        [
            set_config("qemu/100", STATIC_ADDRESS | {"ide2": "local:iso/debian.iso,media=cdrom"}),
            silence_guest_agent(100),
        ],
        [set_config("qemu/100", CLOUD_INIT | {"ipconfig0": "ip=dhcp"}), silence_guest_agent(100)],
    ],
    ids=["reports an address", "no drive", "only an ISO", "DHCP"],
)
def test_other_running_vms_show_no_configured_address(ask, state):
    answer = ask(*state, tool="list_machines", name="100")
    assert "Configured IP" not in answer.text
    assert "configured_addresses" not in answer.data["machines"][0]


def test_a_long_list_has_neither_architectures_nor_the_addresses_of_cloud_init(ask):
    configs = set_config("qemu/100", CLOUD_INIT), set_config("lxc/200", {"arch": "arm64"})
    answer = ask(*configs, silence_guest_agent(100), tool="list_machines", details=True)
    assert len(answer.data["machines"]) > 10
    for form in (answer.text, str(answer.data)):
        assert "arm64" not in form
        assert "10.0.0.50" not in form


@pytest.mark.parametrize(
    ("cores", "sockets", "text", "fields"),
    [(24, 2, "48 CPUs (24 cores in 2 sockets),", (24, 2)), (1, 1, "48 CPUs,", (None, None))],
)
def test_a_node_has_cpus_and_its_cores_if_they_are_known(ask, cores, sockets, text, fields):
    status = set_response(
        PVE1_STATUS, {"cpuinfo": {"cpus": 48, "cores": cores, "sockets": sockets}}
    )
    answer = ask(status, set_row("/nodes", "node", "pve1", maxcpu=48))
    assert text in list_section(answer, "Nodes")[0]
    assert "of 52 CPUs" in answer.data["summary"]
    node = answer.data["nodes"][0]
    assert (node["cores"], node["sockets"]) == fields


@pytest.mark.parametrize(
    ("fields", "ending"),
    [
        ({"type": "lvm", "content": "images"}, "99% of 100.0 GiB allocated; for images"),
        ({"type": "lvmthin", "content": "images"}, "99% of 100.0 GiB used; for images"),
        ({"type": "iscsi", "content": "none", "total": 0}, "active, size unknown"),
    ],
)
def test_the_row_of_a_storage_suits_its_type(ask, fields, ending):
    fields = {"active": 1, "used": 99 << 30, "total": 100 << 30} | fields
    answer = ask(set_row("/nodes/pve1/storage", "storage", "san", **fields), tool="list_storage")
    (row,) = (line for line in list_section(answer, "Storages") if line.startswith("san"))
    assert row.endswith(ending)


@pytest.mark.parametrize(
    ("onboot", "text", "fields"),
    [
        (1, "yes (order 0, delay 180 s before the next machine);", (0, 180)),
        (0, "no;", (None, None)),
    ],
)
def test_start_at_boot_has_the_order_and_the_delay(ask, onboot, text, fields):
    options = {"onboot": onboot, "startup": "order=0,up=180,down=60"}
    config = set_response("/nodes/pve1/qemu/100/config?current=1", options)
    answer = ask(config, tool="list_machines", name="100")
    assert f"Start at boot: {text}" in answer.text
    (machine,) = answer.data["machines"]
    assert (machine.get("startup_order"), machine.get("startup_delay")) == fields


LISTS_WITH_DETAILS = [{"name": "200"}, {"status": "running"}, {"details": True}]


def find_row(answer, vm_id):
    return next(row for row in answer.data["machines"] if row["vm_id"] == vm_id)


@pytest.mark.parametrize("arguments", LISTS_WITH_DETAILS, ids=str)
def test_every_list_with_details_has_the_devices(ask, arguments):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"dev0": "/dev/dri/renderD128"})
    answer = ask(config, tool="list_machines", **arguments)
    assert answer.text.count("device /dev/dri/renderD128") == 1
    assert find_row(answer, 200)["devices"] == ["device /dev/dri/renderD128"]
    assert "Devices" not in ask(tool="list_machines", **arguments).text


@pytest.mark.parametrize("arguments", LISTS_WITH_DETAILS, ids=str)
@pytest.mark.parametrize("option", [{}, {"unprivileged": 0}, {"unprivileged": 1}], ids=str)
def test_only_a_privileged_container_says_so(ask, option, arguments):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"onboot": 1} | option)
    answer = ask(config, tool="list_machines", **arguments)
    expected = [] if option.get("unprivileged") else [200]
    assert [row["vm_id"] for row in answer.data["machines"] if "privileged" in row] == expected
    assert ("Privileged" in answer.text) is bool(expected)


@pytest.mark.parametrize(
    "config",
    [{"lock": "create"}, {"lock": "destroyed"}, {"lxc": [["lxc.idmap", "u 0 100000 65536"]]}],
    ids=str,
)
def test_a_missing_option_does_not_always_mean_privileged(ask, config):
    lock = set_machine("lxc/204", lock=config.get("lock"))
    answer = ask(
        set_response("/nodes/pve1/lxc/204/config", config), lock, tool="list_machines", name="204"
    )
    assert "Privileged" not in answer.text


GIB = 1 << 30


def test_up_to_three_machines_have_each_volume(ask):
    config = {
        "scsi0": "local:100/vm-100-disk-0.qcow2,size=32G",
        "scsi1": "nas:100/vm-100-disk-1.qcow2,size=2T",
        "scsi2": "/dev/sdb",
        "ide2": "local:iso/debian.iso,media=cdrom",
    }
    disks = set_response("/nodes/pve1/qemu/100/config?current=1", config)
    answer = ask(disks, tool="list_machines", name="100")
    volumes = answer.data["machines"][0]["volumes"]
    assert sorted(volumes) == [
        'ide2 ISO "local:iso/debian.iso"',
        "scsi0 32.0 GiB on local",
        "scsi1 2.0 TiB on nas",
        "scsi2 on disk /dev/sdb",
    ]
    assert f"Volumes: {', '.join(volumes)};" in answer.text
    assert "Volumes" not in ask(disks, tool="list_machines", details=True).text


@pytest.mark.parametrize("total", [0, 8 * GIB])
def test_a_node_shows_its_swap_whenever_it_has_any(ask, total):
    def set_swap(recorded):
        ensure_response(recorded, "/nodes/pve1/status")["data"]["swap"] = {
            "used": 0,
            "total": total,
        }

    line = list_section(ask(set_swap), "Nodes")[0]
    assert ("swap" in line) is bool(total)


@pytest.mark.parametrize(
    ("used", "total", "expected"),
    [
        (4.1, 1229, "4.1 GiB of 1.2 TiB"),
        (1, 1229, "1.0 GiB of 1.2 TiB"),
        (51, 1229, "51.0 GiB of 1.2 TiB"),
        (52, 1229, "0.1 of 1.2 TiB"),
        (0.9, 1229, "0.0 of 1.2 TiB"),
        (4.1, 1023, "4.1 of 1023.0 GiB"),
        (0.01, 100, "0.0 of 100.0 GiB"),
    ],
)
def test_a_used_size_of_a_gib_or_more_does_not_show_as_zero(ask, used, total, expected):
    def set_root_disk(recorded):
        used_bytes, total_bytes = int(used * 1024**3), total * 1024**3
        sizes = {"used": used_bytes, "total": total_bytes, "avail": total_bytes - used_bytes}
        ensure_response(recorded, PVE1_STATUS)["data"]["rootfs"] = sizes

    assert f", root disk {expected}, " in ask(set_root_disk).text


@pytest.mark.parametrize(
    ("path", "until"),
    [
        (
            "qemu/100",
            "Proxmox next starts or reboots this VM (a reboot from inside does not count)",
        ),
        ("lxc/200", "the next start or reboot"),
    ],
)
def test_a_pending_change_says_what_applies_it(ask, path, until):
    rows = [{"key": "memory", "value": 128, "pending": 256}]
    pending = set_response(f"/nodes/pve1/{path}/pending", rows)
    answer = ask(pending, tool="list_machines", name=path.partition("/")[2])
    assert f'Pending until {until}: memory from "128" to "256"' in answer.text
