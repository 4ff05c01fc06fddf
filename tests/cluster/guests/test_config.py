"""Test parsing of guest configurations, in every form that Proxmox writes."""

from typing import Any

import pytest

from src.client import ProxmoxClient
from src.cluster.guests.config import GuestConfig, fetch_configs, parse_config
from src.cluster.guests.volumes import Volume, VolumeKind
from src.models import Machine
from src.settings import Settings
from src.transport.reader import ClusterReader
from tests.support.cluster import Cluster
from tests.support.replay import load_recording

MIB, GIB = 1024**2, 1024**3
RECORDED_CONFIGS = [
    (response["path"].split("/")[4], response["query"], response["data"])
    for response in load_recording("causes/config")["answers"]
    if response["path"].endswith("/config")
]


def parse_recorded_config(vm_id: int, **query: str) -> GuestConfig:
    """Parse the first recorded configuration of a machine."""
    matches = (
        data
        for recorded_id, recorded_query, data in RECORDED_CONFIGS
        if (recorded_id, recorded_query) == (str(vm_id), query)
    )
    return parse_config(next(matches))


def list_device_labels(config: GuestConfig) -> list[str]:
    return [device.label for device in config.devices]


def test_storage_volumes_are_distinguished_from_a_passed_through_disk() -> None:
    parsed = parse_recorded_config(700, current="1")
    assert all(disk.name.startswith("local:700/") for disk in parsed.disks)
    assert [disk._replace(name="") for disk in parsed.disks] == [
        Volume("scsi0", "", "local", VolumeKind.DISK, GIB, lacks_discard=True),
        Volume("virtio1", "", "local", VolumeKind.DISK, 10486 * 1024, lacks_discard=True),
    ]
    assert parsed.storages == ["local"]
    assert list_device_labels(parsed) == ["disk /dev/loop5"]
    assert parsed.starts_at_boot


def test_the_host_devices_and_volumes_of_a_stopped_vm_are_parsed() -> None:
    parsed = parse_recorded_config(705)
    assert list_device_labels(parsed) == [
        "PCI device 0000:01:00.0",
        "PCI device mapping gpu",
        "serial port /dev/ttyS0",
        "USB device 1d6b:0002",
        "USB device mapping stick",
        "directory mapping share",
    ]
    assert {volume.option: (volume.kind.value, volume.size) for volume in parsed.volumes} == {
        "efidisk0": ("disk", 528 * 1024),
        "ide2": ("ISO", 400 * 1024),
        "ide3": ("cloud-init drive", 4 * MIB),
        "scsi0": ("disk", GIB),
        "tpmstate0": ("disk", 4 * MIB),
    }
    assert not parsed.starts_at_boot


def test_the_host_devices_and_bind_mounts_of_a_container_are_parsed() -> None:
    parsed = parse_recorded_config(714)
    assert [disk.option for disk in parsed.disks] == ["mp0", "rootfs"]
    assert list_device_labels(parsed) == ["device /dev/null", "directory /srv/why"]
    assert parsed.starts_at_boot


def test_tun_and_fuse_do_not_count_as_host_devices() -> None:
    config = {"dev0": "/dev/net/tun,mode=0666", "dev1": "path=/dev/fuse", "dev2": "/dev/ttyUSB0"}
    assert list_device_labels(parse_config(config)) == ["device /dev/ttyUSB0"]


def test_a_machines_addresses_exclude_its_gateways() -> None:
    container = "name=eth0,bridge=vmbr0,gw=10.0.0.1,hwaddr=BC:24:11:00:00:01,ip=10.0.0.13/24"
    assert parse_config({"net0": container}).addresses == ["bc2411000001", "10.0.0.13"]
    cloud_init = {"net1": "virtio=BC:24:11:00:00:02,tag=5", "ipconfig1": "gw6=fd00::1,ip6=fd00::2"}
    assert parse_config(cloud_init).addresses == ["bc2411000002", "fd00::2"]


VOLUMES = {
    ("scsi30", "S:100/vm-100-disk-0.qcow2,size=32G"): ("disk", 32 * GIB),
    ("virtio15", "S:vm-100-disk-0,discard=on,size=2T"): ("disk", 2048 * GIB),
    ("sata5", "file=S:vm-100-disk-0,size=32G"): ("disk", 32 * GIB),
    ("ide0", "S:vm-100-disk-0"): ("disk", None),
    ("ide2", "S:iso/cloudinit.iso,media=cdrom,size=400K"): ("ISO", 400 * 1024),
    ("ide1", "S:vm-100-cloudinit,media=cdrom"): ("cloud-init drive", None),
    ("sata0", "media=cdrom,file=S:100/vm-100-cloudinit.qcow2"): ("cloud-init drive", None),
    ("efidisk0", "S:vm-100-disk-1,efitype=4m,size=528K"): ("disk", 528 * 1024),
    ("tpmstate0", "S:vm-100-disk-2,size=4M,version=v2.0"): ("disk", 4 * MIB),
    ("unused255", "S:100/vm-100-disk-1.raw"): ("unused disk", None),
    ("vmstate", "S:vm-100-state-suspend-2026-12-23"): ("saved memory", None),
    ("rootfs", "volume=S:subvol-101-disk-0,size=8G"): ("disk", 8 * GIB),
    ("mp255", "S:101/vm-101-disk-0.raw,mp=/data,size=1G"): ("disk", GIB),
}


@pytest.mark.parametrize(("option", "value"), VOLUMES)
def test_volume_options_are_parsed_as_storage_volumes(option: str, value: str) -> None:
    parsed = parse_config({option: value})
    assert [(volume.kind.value, volume.size) for volume in parsed.volumes] == [
        VOLUMES[option, value]
    ]
    assert parsed.volumes[0].storage == "S"
    assert not parsed.devices


DEVICES = {
    ("ide2", "cdrom,media=cdrom"): "CD drive",
    ("scsi3", "/dev/disk/by-id/x,size=8M"): "disk /dev/disk/by-id/x",
    ("mp1", "/srv/x,mp=/srv"): "directory /srv/x",
    ("mp1", "/mnt/nas,mp=/srv,shared=1"): None,
    ("ide2", "none,media=cdrom"): None,
    ("hostpci0", "host=0000:01:00.0;0000:01:00.1,pcie=1"): "PCI device 0000:01:00.0;0000:01:00.1",
    ("usb0", "host=1-2,usb3=1"): "USB device 1-2",
    ("usb1", "spice,usb3=1"): None,
    ("usb1", "host=spice"): None,
    ("serial0", "socket"): None,
    ("serial1", "/dev/ttyS0"): "serial port /dev/ttyS0",
    ("parallel0", "/dev/parport0"): "parallel port /dev/parport0",
    ("virtiofs0", "dirid=share,cache=auto"): "directory mapping share",
    ("virtiofs0", "share"): "directory mapping share",
    ("dev0", "path=/dev/dri/renderD128,gid=104"): "device /dev/dri/renderD128",
    ("net0", "virtio=BC:24:11:D7:FF:0A,bridge=vmbr0"): None,
    ("scsihw", "virtio-scsi-single"): None,
}


@pytest.mark.parametrize(("option", "value"), DEVICES)
def test_passthrough_options_are_parsed_as_host_devices(option: str, value: str) -> None:
    parsed = parse_config({option: value})
    expected = DEVICES[option, value]
    assert list_device_labels(parsed) == ([expected] if expected else [])
    assert not parsed.volumes


def test_each_readable_configuration_is_requested_only_once(
    cluster: Cluster, configured: dict[str, str]
) -> None:
    configs: dict[int, Any] = {int(vm_id): data for vm_id, _, data in RECORDED_CONFIGS}
    for vm_id in (700, 705):
        cluster.rows[f"/nodes/pve1/qemu/{vm_id}/config"] = configs[vm_id]
    machines = [
        Machine(vm_id=700, node="pve1", type="qemu", status="running"),
        Machine(vm_id=705, node="pve1", type="qemu", status="stopped"),
        Machine(vm_id=799, node="pve1", type="qemu", status="stopped"),  # deleted meanwhile
    ]
    api = ProxmoxClient(Settings.parse(configured)).api
    by_vm_id = fetch_configs(ClusterReader(api), machines)
    assert by_vm_id.keys() == {700, 705}
    assert by_vm_id == fetch_configs(ClusterReader(api), machines)
    sent = [path.rpartition("/")[2] for _, path in cluster.sent if "/799/" not in path]
    assert sorted(sent) == ["config", "config?current=1"]


@pytest.mark.parametrize(
    ("option", "value", "kind"),
    [
        ("ide2", "local-lvm:vm-100-cloudinit,size=4M", VolumeKind.CLOUD_INIT),
        ("ide2", "local:100/vm-100-cloudinit.qcow2,media=cdrom", VolumeKind.CLOUD_INIT),
        ("ide2", "local:iso/cloudinit.iso,media=cdrom", VolumeKind.ISO),
        ("scsi1", "local:100/vm-100-cloudinit-data.raw,size=4G", VolumeKind.DISK),
    ],
)
def test_a_cloud_init_drive_is_recognised_by_its_name(option, value, kind):
    assert [volume.kind for volume in parse_config({option: value}).volumes] == [kind]
