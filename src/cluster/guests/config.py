"""Guest configurations: volumes, passed-through devices, addresses and pending changes."""

import re
import shlex
from collections.abc import Collection, Iterable
from enum import Enum
from ipaddress import ip_interface
from typing import NamedTuple

from ...models import Machine
from ...text.formatting import join_present
from ...text.sanitize import quote, sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_bool, parse_int, parse_list, parse_number, parse_rows
from ..tasks.log_details import PRIVATE_OPTIONS
from .machines import CREATION_LOCKS

type Properties = dict[str, str]  # the parts of a configuration option's value


class VolumeKind(Enum):
    """What a guest uses a volume for. Each value is the text that is shown to the user."""

    DISK = "disk"
    UNUSED = "unused disk"  # detached, but a snapshot may still need it
    SAVED_MEMORY = "saved memory"  # of a hibernated VM
    ISO = "ISO"
    CLOUD_INIT = "cloud-init drive"


class DeviceKind(Enum):
    """The type of a passed-through device. Each value is the text that is shown to the user."""

    PCI = "PCI device"
    USB = "USB device"
    SERIAL = "serial port"
    PARALLEL = "parallel port"
    DIRECTORY = "directory"
    DISK = "disk"
    CD_DRIVE = "CD drive"
    DEVICE_FILE = "device"


DRIVE_BUSES = ("scsi", "virtio", "sata", "ide")  # only their drives have the option `discard`
# Both tables are keyed by the name of a configuration option without its number.
VOLUME_KINDS = {
    **dict.fromkeys((*DRIVE_BUSES, "efidisk", "tpmstate"), VolumeKind.DISK),
    **dict.fromkeys(("rootfs", "mp"), VolumeKind.DISK),
    "unused": VolumeKind.UNUSED,
    "vmstate": VolumeKind.SAVED_MEMORY,
}
DEVICE_KINDS = {
    "hostpci": DeviceKind.PCI,
    "usb": DeviceKind.USB,
    "serial": DeviceKind.SERIAL,
    "parallel": DeviceKind.PARALLEL,
    "virtiofs": DeviceKind.DIRECTORY,
    "dev": DeviceKind.DEVICE_FILE,
}
# Values that do not tie a guest to its node: no device, a virtual one, or one that all nodes have.
NODE_INDEPENDENT_DEVICES = (
    "none",
    "socket",
    "spice",
    "/dev/fuse",
    "/dev/kvm",
    "/dev/net/tun",
    "/lib/modules",
)
# The keys under which an option's main value may appear. Usually it has no key.
MAIN_VALUE_KEYS = ("", "file", "volume", "host", "path", "dirid", "mapping")
LXC_MOUNT_OPTION = "lxc.mount.entry"
INTERFACE_OPTION = re.compile(r"(net|ipconfig)(\d+)")
MAC_ADDRESS = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}", re.IGNORECASE)  # as Proxmox stores it
# Proxmox goes by the name, with or without media=cdrom (`drive_is_cloudinit` in Drive.pm).
CLOUD_INIT_VOLUME = re.compile(r"[:/](vm-\d+-)?cloudinit(\.(raw|qcow2?|qed|vmdk|cloop))?$")
# A pending mount point such as local:8 does not exist yet. If Proxmox cannot create it, the change
# stays pending, and the container starts without it.
EXISTING_VOLUME = re.compile(r"[A-Za-z][\w.-]*:(?![\d.]+$).+")
QEMU_CPU_OPTIONS = ("-cpu", "--cpu")
MAX_VALUE_CHARS = 80
SIZE_UNITS = ("", "K", "M", "G", "T")


class Volume(NamedTuple):
    """A storage volume that a machine uses: a disk, an ISO image or a saved memory state."""

    option: str  # Example: scsi0, ide2, rootfs
    name: str  # Example: local:100/vm-100-disk-0.qcow2
    storage: str
    kind: VolumeKind
    size: int | None  # as configured, in bytes
    replicate: bool = True  # False if replication jobs skip the volume
    lacks_discard: bool = False  # a VM's drive that does not pass trims on to the storage


class Device(NamedTuple):
    """A host device, disk or directory that is passed through to a guest."""

    kind: DeviceKind
    name: str = ""
    is_mapping: bool = False  # see Datacenter > Resource Mappings; other nodes may have it too
    is_optional: bool = False  # the guest also starts if it is missing
    serial: str = ""  # a disk's option `serial`
    size: int | None = None  # of a disk as configured, in bytes
    option: str = ""  # of a disk. Example: scsi1
    is_shared: bool = False  # the path is marked as one that exists on all nodes

    @property
    def label(self) -> str:
        """The device's kind and name, for display. Example: PCI device 0000:01:00.0"""
        return join_present(
            self.kind.value, self.is_mapping and "mapping", self.name, separator=" "
        )


class BindMount(NamedTuple):
    """A directory of the node that a container mounts."""

    option: str  # Example: mp0, lxc.mount.entry
    path: str  # on the node


class IpSettings(NamedTuple):
    """The IPv4 or IPv6 settings of a network device, as configured. Unset values are empty."""

    address: str  # with its prefix, or dhcp, auto (only IPv6) or manual
    gateway: str


class Interface(NamedTuple):
    """A guest's network device."""

    name: str  # inside a container, or else the option. Examples: eth0, net0
    network: str  # the bridge and the VLAN, or "" without a bridge. Example: vmbr0 VLAN 20
    trunks: str  # the tagged VLANs. Example: 30;40
    is_link_down: bool
    mac_address: str
    ip_addresses: tuple[str, ...]  # only static ones
    has_static_address: bool  # for IPv4, or for IPv6 if it has no IPv4
    ipv4: IpSettings
    ipv6: IpSettings
    is_host_managed: bool  # the node applies the IP settings, instead of the container

    @property
    def is_connected(self) -> bool:
        return bool(self.network) and not self.is_link_down

    @property
    def label(self) -> str:
        """Example: vmbr0 VLAN 20 with tagged VLANs 30/40 (disconnected)"""
        return join_present(
            self.network,
            self.trunks and f"with tagged VLANs {self.trunks.replace(';', '/')}",
            self.is_link_down and "(disconnected)",
            separator=" ",
        )


class _Resource(NamedTuple):
    """A configuration option that gives a guest a volume or a device."""

    option: str  # Example: scsi0
    prefix: str  # the option without its number
    properties: Properties
    key: str  # of the main value
    name: str  # the main value: a volume, a path or a device

    @property
    def is_volume(self) -> bool:
        is_device = self.name.startswith("/") or self.name in ("cdrom", *NODE_INDEPENDENT_DEVICES)
        return self.prefix in VOLUME_KINDS and not is_device


class GuestConfig(NamedTuple):
    """The settings in a VM's or container's configuration that this server uses."""

    is_complete: bool  # false during creation or destruction, when most options can be missing
    volumes: list[Volume]
    devices: list[Device]  # except the shared ones, which do not tie the guest to its node
    passed_through_disks: list[Device]  # including the shared ones
    starts_at_boot: bool  # `onboot`, which has no effect on machines that HA manages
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
    shutdown_timeout: int  # `down=`, in seconds; 0 if not set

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


def fetch_configs(reader: ClusterReader, machines: Iterable[Machine]) -> dict[int, GuestConfig]:
    """Fetch the machines' configurations concurrently, by vm_id. Failed requests are omitted."""
    responses = reader.fetch_many({m.vm_id: build_config_endpoint(m) for m in machines})
    return {
        vm_id: parse_config(response)
        for vm_id, response in responses.items()
        if isinstance(response, dict)
    }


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
    query = "?current=1" if machine.runs or machine.lock == "suspended" else ""
    path = f"{machine.path}/config{query}"
    return Endpoint(
        path, "machine configurations", DETAIL_TIMEOUT, Ttl.GUEST_CONFIG, throttle_per_node=True
    )


def parse_config(config: Row) -> GuestConfig:
    """Parse the configuration of a VM or a container."""
    resources = _parse_resources(config)
    lxc_mounts = _parse_lxc_mounts(config)
    devices = [*filter(None, map(_parse_device, resources)), *lxc_mounts]
    startup = _parse_properties(config.get("startup") or "")
    cpu = _parse_properties(config.get("cpu") or "")
    return GuestConfig(
        is_complete=config.get("lock") not in (*CREATION_LOCKS, "destroyed"),
        volumes=[_parse_volume(resource) for resource in resources if resource.is_volume],
        devices=[device for device in devices if not device.is_shared],
        passed_through_disks=[device for device in devices if device.kind is DeviceKind.DISK],
        starts_at_boot=parse_bool(config.get("onboot")),
        interfaces=_parse_interfaces(config),
        name_servers=parse_list(sanitize(config.get("nameserver") or "")),
        has_snapshots="parent" in config,
        cpu_type=sanitize(cpu.get("cputype", cpu.get("", "")), MAX_VALUE_CHARS),
        has_cpu_in_args=_has_cpu_in_args(config),
        cpu_limit=parse_number(config.get("cpulimit")) or 0,
        has_kvm_disabled=parse_int(config.get("kvm")) == 0,
        bind_mounts=_parse_bind_mounts(resources, lxc_mounts),
        has_mount_points=any(resource.prefix == "mp" for resource in resources),
        device_options={r.name: r.option for r in resources if r.prefix == "dev"},
        ostype=sanitize(config.get("ostype") or "", MAX_VALUE_CHARS),
        arch=sanitize(config.get("arch") or "", MAX_VALUE_CHARS),
        is_unprivileged=_is_unprivileged(config),
        startup_order=parse_int(startup.get("order", startup.get(""))),  # the key is optional
        startup_delay=parse_int(startup.get("up")),
        shutdown_timeout=parse_int(startup.get("down")) or 0,
    )


def _parse_resources(config: Row) -> list[_Resource]:
    resources = []
    for option, value in sorted(config.items()):
        prefix = option.rstrip("0123456789")
        if prefix in VOLUME_KINDS or prefix in DEVICE_KINDS:
            properties = _parse_properties(value)
            key = next((key for key in MAIN_VALUE_KEYS if key in properties), "")
            name = sanitize(properties.get(key, ""))
            resources.append(_Resource(option, prefix, properties, key, name))
    return resources


def _parse_volume(resource: _Resource) -> Volume:
    return Volume(
        resource.option,
        resource.name,
        storage=resource.name.partition(":")[0],
        kind=_parse_volume_kind(resource),
        size=_parse_volume_size(resource.properties),
        replicate=resource.properties.get("replicate") not in ("0", "no", "off", "false"),
        lacks_discard=resource.prefix in DRIVE_BUSES and resource.properties.get("discard") != "on",
    )


def _parse_device(resource: _Resource) -> Device | None:
    """Return the device, disk or directory of the node that an option passes through, if any."""
    name = resource.name
    if resource.is_volume or name in NODE_INDEPENDENT_DEVICES:
        return None
    if resource.prefix in DEVICE_KINDS:
        is_mapped = resource.prefix == "virtiofs" or resource.key == "mapping"
        return Device(DEVICE_KINDS[resource.prefix], name, is_mapped)
    if name == "cdrom":
        return Device(DeviceKind.CD_DRIVE)
    is_shared = parse_bool(resource.properties.get("shared"))
    if resource.properties.get("media") == "cdrom":
        return Device(DeviceKind.CD_DRIVE, name, is_shared=is_shared)
    is_directory = resource.prefix == "mp" and not name.startswith("/dev/")
    return Device(
        DeviceKind.DIRECTORY if is_directory else DeviceKind.DISK,
        name,
        serial=resource.properties.get("serial", ""),
        size=_parse_volume_size(resource.properties),
        option=resource.option,
        is_shared=is_shared,
    )


def is_bind_mount(option: str, source: str) -> bool:
    """Whether an option mounts a host path (`classify_mountpoint` in pve-container)."""
    is_directory = source.startswith("/") and not source.startswith("/dev/")
    return is_directory and bool(re.fullmatch(r"mp\d+", option))


def _parse_bind_mounts(resources: list[_Resource], lxc_mounts: list[Device]) -> list[BindMount]:
    """Return a container's mounts of a host path, even those marked as shared."""
    mounts = []
    for resource in resources:
        source = resource.properties.get("") or resource.properties.get("volume", "")
        if is_bind_mount(resource.option, source):
            mounts.append(BindMount(resource.option, source))
    directories = (mount for mount in lxc_mounts if mount.kind is DeviceKind.DIRECTORY)
    return mounts + [BindMount(LXC_MOUNT_OPTION, directory.name) for directory in directories]


def _parse_lxc_mounts(config: Row) -> list[Device]:
    """Return the host paths that a container mounts through raw lxc.mount.entry options."""
    devices = []
    for key, value in config.get("lxc") or ():
        path = sanitize(str(value).partition(" ")[0])
        if (
            key == LXC_MOUNT_OPTION
            and path.startswith("/")
            and path not in NODE_INDEPENDENT_DEVICES
        ):
            kind = DeviceKind.DEVICE_FILE if path.startswith("/dev/") else DeviceKind.DIRECTORY
            # The fields are those of fstab: source, target, type and options.
            is_optional = "optional" in re.split(r"[\s,]+", str(value))[3:]
            devices.append(Device(kind, path, is_optional=is_optional))
    return devices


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


def _parse_interfaces(config: Row) -> list[Interface]:
    """A container's IP addresses are in netN. A VM's are in ipconfigN, if it uses cloud-init."""
    numbers = {match[2] for option in config if (match := INTERFACE_OPTION.fullmatch(option))}
    return [
        _parse_interface(
            f"net{number}",
            _parse_properties(config.get(f"net{number}", ""))
            | _parse_properties(config.get(f"ipconfig{number}", "")),
        )
        for number in sorted(numbers)
    ]


def _parse_interface(option: str, properties: Properties) -> Interface:
    network = join_present(properties.get("bridge"), properties.get("tag"), separator=" VLAN ")
    ip_addresses = (parse_ip(properties.get(key)) for key in ("ip", "ip6"))
    # The key of a VM's MAC address is the model of its network device.
    mac_address = next((text for text in properties.values() if MAC_ADDRESS.fullmatch(text)), "")
    return Interface(
        name=sanitize(properties.get("name", option), MAX_VALUE_CHARS),
        network=sanitize(network, MAX_VALUE_CHARS) if "bridge" in properties else "",
        trunks=sanitize(properties.get("trunks", ""), MAX_VALUE_CHARS),
        is_link_down=parse_bool(properties.get("link_down")),
        mac_address=mac_address.upper(),
        ip_addresses=tuple(filter(None, ip_addresses)),
        has_static_address=bool(parse_ip(properties.get("ip", properties.get("ip6")))),
        ipv4=_parse_ip_settings(properties, "ip", "gw"),
        ipv6=_parse_ip_settings(properties, "ip6", "gw6"),
        is_host_managed=parse_bool(properties.get("host-managed")),
    )


def _parse_ip_settings(properties: Properties, address_key: str, gateway_key: str) -> IpSettings:
    """Return the values as configured. `parse_ip` would drop a prefix, and the gateway fe80::1."""
    return IpSettings(
        address=sanitize(properties.get(address_key, ""), MAX_VALUE_CHARS),
        gateway=sanitize(properties.get(gateway_key, ""), MAX_VALUE_CHARS),
    )


def parse_mac(value: object) -> str | None:
    """Normalise a MAC address, or return None if the value is not one.

    Example: BC:24:11:00:00:01, bc-24-11-00-00-01 and bc24.1100.0001 are the same address.
    """
    text = str(value).lower()
    return re.sub(r"\W", "", text) if re.fullmatch(r"([0-9a-f]{2}[:.-]?){6}", text) else None


def parse_ip(value: object) -> str | None:
    """Normalise an IP address. Returns None if it is invalid, loopback or link-local.

    Example: 10.0.0.12, 10.0.0.13/24 and 2001:DB8:0::12%eth0 are accepted.
    """
    try:
        address = ip_interface(str(value).partition("%")[0]).ip
    except ValueError:
        return None
    if address.is_loopback or address.is_link_local or address.is_unspecified:
        return None
    return str(getattr(address, "ipv4_mapped", None) or address)  # as in ::ffff:10.0.0.12


def _parse_properties(value: object) -> Properties:
    """Parse "key=value,key=value". Text without "=" is a value with an empty key."""
    parts = (part.partition("=") for part in str(value).split(","))
    return dict((key, text) if equals else ("", key) for key, equals, text in parts)


def _parse_volume_kind(resource: _Resource) -> VolumeKind:
    if resource.prefix in DRIVE_BUSES and CLOUD_INIT_VOLUME.search(resource.name):
        return VolumeKind.CLOUD_INIT
    is_cd = resource.properties.get("media") == "cdrom"
    return VolumeKind.ISO if is_cd else VOLUME_KINDS[resource.prefix]


def _parse_volume_size(properties: Properties) -> int | None:
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)", properties.get("size", ""))
    return int(float(match[1]) * 1024 ** SIZE_UNITS.index(match[2])) if match else None


def parse_disk_size(config: Row, option: str) -> int | None:
    """Return the configured size of a volume or a passed-through disk, such as scsi1, in bytes."""
    return _parse_volume_size(_parse_properties(config.get(option, "")))


def parse_mount_path(config: Row, option: str) -> str:
    """Return the path of a mount point, such as mp0, in its container, or "" for a VM's disk."""
    return _parse_properties(config.get(option, "")).get("mp", "")


def build_pending_changes_endpoint(machine: Machine) -> Endpoint[list[Row]]:
    """Each row of the response has an option's `key` and current `value`.

    An option that will change also has either a `pending` value or a `delete` flag.
    """
    return Endpoint(f"{machine.path}/pending", "pending changes", DETAIL_TIMEOUT, parse=parse_rows)


def parse_config_of_next_start(pending_rows: list[Row]) -> GuestConfig:
    """Return the configuration that a start uses, once it has applied the pending changes."""
    kept = (row for row in pending_rows if not row.get("delete"))
    return parse_config({row["key"]: row.get("pending", row.get("value")) for row in kept})


def list_pending_disks(pending_rows: list[Row]) -> list[Volume]:
    """Return the disks that are allocated already, but will be attached only at the next start."""
    disks = parse_config_of_next_start([row for row in pending_rows if "pending" in row]).disks
    return [disk for disk in disks if EXISTING_VOLUME.fullmatch(disk.name)]


def list_disks_of_next_start(config: GuestConfig, pending_rows: list[Row]) -> list[Device]:
    """Return the disks that are passed through once a start has applied the pending changes."""
    removed = {row["key"] for row in pending_rows if row.get("delete")}
    changes = {row["key"]: row["pending"] for row in pending_rows if "pending" in row}
    unchanged = [disk for disk in config.passed_through_disks if disk.option not in changes]
    disks = unchanged + parse_config(changes).passed_through_disks
    return [disk for disk in disks if disk.option not in removed]


def parse_pending_changes(rows: list[Row]) -> list[str]:
    """Describe each pending configuration change. Example: memory from "128" to "256"."""
    changes = []
    for row in rows:
        option = sanitize(row.get("key"), 40)
        if row.get("delete"):
            changes.append(f"{option} removed")
        elif "pending" in row and option in PRIVATE_OPTIONS:
            changes.append(f"{option} changed")
        elif "pending" in row:
            current = f" from {_quote_value(row['value'])}" if "value" in row else ""
            changes.append(f"{option}{current} to {_quote_value(row['pending'])}")
    return sorted(changes)


def _quote_value(value: object) -> str:
    return quote(sanitize(value, MAX_VALUE_CHARS))
