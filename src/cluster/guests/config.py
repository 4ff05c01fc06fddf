"""Fetch and parse the configurations of guests."""

import shlex
from collections import Counter
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import NamedTuple

from ...models import HIBERNATION_LOCK, Machine
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_bool, parse_int, parse_list, parse_number
from .boot_order import lacks_disk_in_boot_order
from .machines import CREATION_LOCKS
from .networks import Interface, parse_interfaces, parse_mac
from .properties import MAX_VALUE_CHARS, parse_properties
from .volumes import (
    BindMount,
    Device,
    DeviceKind,
    Volume,
    VolumeKind,
    parse_bind_mounts,
    parse_device,
    parse_lxc_mounts,
    parse_resources,
    parse_volume,
)

QEMU_CPU_OPTIONS = ("-cpu", "--cpu")


class GuestConfig(NamedTuple):
    """The settings in a VM's or container's configuration that this server uses."""

    is_complete: bool  # false during creation or destruction, when most options can be missing
    volumes: list[Volume]
    devices: list[Device]  # except the shared ones, which do not tie the guest to its node
    passed_through_disks: list[Device]  # including the shared ones
    starts_at_boot: bool  # `onboot`, which has no effect on machines that HA manages
    lacks_disk_in_boot_order: bool  # of a VM that has a disk
    interfaces: list[Interface]
    name_servers: list[str]
    has_snapshots: bool
    cpu_type: str  # of a VM, without its flags, or "" if not set
    has_cpu_in_args: bool  # a VM's raw QEMU arguments override `cpu_type`
    cpu_limit: float  # in cores, 0 if unlimited
    has_kvm_disabled: bool
    bind_mounts: list[BindMount]
    has_mount_points: bool  # mp0 and so on, whether volumes, directories or devices
    device_options: dict[str, str]  # of a container, by path. Example: /dev/net/tun -> dev0
    ostype: str  # "" if not set. Examples: win11, l26, debian
    arch: str  # "" if not set. Examples: arm64 for a container, aarch64 for a VM
    is_unprivileged: bool  # only a container can be
    startup_order: int | None
    startup_delay: int | None  # seconds until the node starts the next machine
    shutdown_timeout: int | None  # `down=`, in seconds

    @property
    def is_windows(self) -> bool:
        return self.ostype.startswith("w")  # such as wxp, w2k8 and win11

    @property
    def networks(self) -> tuple[str, ...]:
        return tuple(interface.label for interface in self.interfaces if interface.network)

    @property
    def ip_addresses(self) -> tuple[str, ...]:
        """The static IP addresses, without duplicates."""
        return tuple(dict.fromkeys(ip for i in self.interfaces for ip in i.ip_addresses))

    @property
    def addresses(self) -> list[str]:
        """The MAC addresses and the static IP addresses, normalised for a search."""
        mac_addresses = (parse_mac(interface.mac_address) for interface in self.interfaces)
        return [*filter(None, mac_addresses), *self.ip_addresses]

    @property
    def has_only_static_addresses(self) -> bool:
        return bool(self.interfaces) and all(i.has_static_address for i in self.interfaces)

    @property
    def has_cloud_init_drive(self) -> bool:
        return any(volume.kind is VolumeKind.CLOUD_INIT for volume in self.volumes)

    @property
    def disks(self) -> list[Volume]:
        return [volume for volume in self.volumes if volume.kind is VolumeKind.DISK]

    @property
    def unused_disks(self) -> list[Volume]:
        return [volume for volume in self.volumes if volume.kind is VolumeKind.UNUSED]

    @property
    def required_storages(self) -> set[str]:
        """The storages that the machine needs in order to start, including ISO image storages."""
        return {volume.storage for volume in self.volumes if volume.kind is not VolumeKind.UNUSED}

    @property
    def storages(self) -> list[str]:
        """The storages of the machine's disks, without duplicates."""
        return list(dict.fromkeys(disk.storage for disk in self.disks))

    @property
    def disk_sizes(self) -> dict[str, int] | None:
        """The disks' sizes in bytes by storage, largest first, or None if one may be missing."""
        if not (self.is_complete and all(disk.size for disk in self.disks)):
            return None
        sizes: Counter[str] = Counter()
        for disk in {disk.name: disk for disk in self.disks}.values():
            sizes[disk.storage] += disk.size or 0
        return dict(sizes.most_common())


def fetch_configs(reader: ClusterReader, machines: Iterable[Machine]) -> dict[int, GuestConfig]:
    """Fetch the machines' configurations concurrently, by vm_id. Failed requests are omitted.

    All parts of a call share the parsed configurations, so callers must not modify them.
    """
    endpoints = {machine.vm_id: build_config_endpoint(machine) for machine in machines}
    parsed_by_path = reader.derive(_create_parsed_configs)
    configs = {}
    for vm_id, response in reader.fetch_many(endpoints).items():
        if isinstance(response, dict):
            path = endpoints[vm_id].path
            if path not in parsed_by_path:
                parsed_by_path[path] = parse_config(response)
            configs[vm_id] = parsed_by_path[path]
    return configs


def _create_parsed_configs(_: ClusterReader) -> dict[str, GuestConfig]:
    return {}


def fetch_config(reader: ClusterReader, machine: Machine) -> GuestConfig | None:
    """Return one machine's configuration, or None if the request fails."""
    return fetch_configs(reader, [machine]).get(machine.vm_id)


def fetch_machines_with_configs(
    reader: ClusterReader, machines: Collection[Machine]
) -> list[tuple[Machine, GuestConfig]]:
    """Like `fetch_configs`, but return each machine together with its configuration."""
    configs = fetch_configs(reader, machines)
    return [(machine, configs[machine.vm_id]) for machine in machines if machine.vm_id in configs]


def fetch_onboot_ids(reader: ClusterReader, machines: Iterable[Machine]) -> set[int]:
    """Return the IDs of the machines that are known to be set to start at boot."""
    configs = fetch_configs(reader, machines)
    return {vm_id for vm_id, config in configs.items() if config.starts_at_boot}


def fetch_optional_configs(reader: ClusterReader, machines: Iterable[Machine]) -> dict[int, Row]:
    """Return the unparsed configurations by vm_id. A failed request is omitted, and is no gap."""
    endpoints = {machine.vm_id: build_config_endpoint(machine) for machine in machines}
    reader.prefetch(*endpoints.values())
    return {
        vm_id: config
        for vm_id, endpoint in endpoints.items()
        if isinstance(config := reader.peek(endpoint), dict)
    }


def build_config_endpoint(machine: Machine) -> Endpoint[Row]:
    # Without `current`, Proxmox includes pending changes, which apply at the next start. A start
    # that resumes a hibernated VM does not apply them (`vm_start_nolock` in QemuServer.pm).
    query = "?current=1" if machine.runs or machine.lock == HIBERNATION_LOCK else ""
    return _build_endpoint(f"{machine.path}/config{query}")


@lru_cache(maxsize=1024)  # a call needs each of these many times
def _build_endpoint(path: str) -> Endpoint[Row]:
    return Endpoint(
        path, "machine configurations", DETAIL_TIMEOUT, Ttl.GUEST_CONFIG, throttle_per_node=True
    )


def parse_config(config: Row) -> GuestConfig:
    """Parse the configuration of a VM or a container."""
    resources = parse_resources(config)
    lxc_mounts = parse_lxc_mounts(config)
    devices = [*filter(None, map(parse_device, resources)), *lxc_mounts]
    startup = parse_properties(config.get("startup") or "")
    cpu = parse_properties(config.get("cpu") or "")
    return GuestConfig(
        is_complete=config.get("lock") not in (*CREATION_LOCKS, "destroyed"),
        volumes=[parse_volume(resource) for resource in resources if resource.is_volume],
        devices=[device for device in devices if not device.is_shared],
        passed_through_disks=[device for device in devices if device.kind is DeviceKind.DISK],
        starts_at_boot=parse_bool(config.get("onboot")),
        lacks_disk_in_boot_order=lacks_disk_in_boot_order(config, resources),
        interfaces=parse_interfaces(config),
        name_servers=parse_list(sanitize(config.get("nameserver") or "")),
        has_snapshots="parent" in config,
        cpu_type=sanitize(cpu.get("cputype", cpu.get("", "")), MAX_VALUE_CHARS),
        has_cpu_in_args=_has_cpu_in_args(config),
        cpu_limit=parse_number(config.get("cpulimit")) or 0,
        has_kvm_disabled=parse_int(config.get("kvm")) == 0,
        bind_mounts=parse_bind_mounts(resources, lxc_mounts),
        has_mount_points=any(resource.prefix == "mp" for resource in resources),
        device_options={r.name: r.option for r in resources if r.prefix == "dev"},
        ostype=sanitize(config.get("ostype") or "", MAX_VALUE_CHARS),
        arch=sanitize(config.get("arch") or "", MAX_VALUE_CHARS),
        is_unprivileged=_is_unprivileged(config),
        startup_order=parse_int(startup.get("order", startup.get(""))),  # the key is optional
        startup_delay=parse_int(startup.get("up")),
        shutdown_timeout=parse_int(startup.get("down")),
    )


def _has_cpu_in_args(config: Row) -> bool:
    """Proxmox appends the words of `args` to QEMU's command line, where the last -cpu wins."""
    try:
        words = shlex.split(str(config.get("args", "")))
    except ValueError:  # Proxmox ignores all of `args` if a quote is not closed (`split_args`)
        return False
    return any(word in QEMU_CPU_OPTIONS for word in words)


def _is_unprivileged(config: Row) -> bool:
    """Proxmox also runs a container unprivileged if it has its own ID mapping (PVE/LXC.pm)."""
    has_id_map = any(key == "lxc.idmap" for key, _ in config.get("lxc") or ())
    return has_id_map or parse_bool(config.get("unprivileged"))
