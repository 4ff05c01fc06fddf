"""Fetch each machine's main options, devices and storages, and its pending changes."""

from ....cluster.guests.config import GuestConfig, fetch_configs
from ....cluster.guests.pending_changes import build_pending_changes_endpoint, parse_pending_changes
from ....cluster.guests.volumes import Device, DeviceKind, VolumeKind
from ....diagnostics.explanations.storages import explain_disk_storages
from ....models import Machine
from ....text.formatting import format_bytes, join_present
from ....text.sanitize import quote, sanitize
from ..selection import Details, Selection

MAX_MACHINES_WITH_DISK_SIZES = 50  # in a longer list, the sizes would displace rows
DEFAULT_CONTAINER_ARCHITECTURE = "amd64"


def fetch_config_details(selection: Selection) -> Details:
    """Fetch each machine's main options, devices and storages, with the storages' problems.

    A short list also has the networks and the containers' architectures, and a list of a few
    machines has each volume.
    """
    details = Details()
    reader = selection.reader
    machines = selection.live
    configs = fetch_configs(reader, machines)
    endpoint = selection.build_rule_context().storage_endpoint
    storages = explain_disk_storages(reader, machines, configs, endpoint)
    for machine in machines:
        if config := configs.get(machine.vm_id):
            details.update(
                machine,
                storages=tuple(config.storages),
                disks_on=storages[machine.vm_id],
                os_type=_format_os_type(machine, config),
                devices=_format_devices(config),
                passed_through_disks=tuple(map(_format_disk, config.passed_through_disks)),
                privileged=_is_privileged(machine, config) or None,
            )
            if len(selection.shown) <= MAX_MACHINES_WITH_DISK_SIZES:
                details.update(machine, configured_disk_sizes=config.disk_sizes or None)
            if machine.is_off:
                details.update(machine, configured_addresses=config.ip_addresses)
            if not selection.has_many_machines:
                details.update(
                    machine,
                    networks=config.networks,
                    architecture=_get_unusual_architecture(machine, config),
                )
            if selection.has_few_machines:
                details.update(machine, volumes=_format_volumes(config))
            is_onboot_known = config.is_complete or config.starts_at_boot
            if is_onboot_known and not machine.managed and not machine.template:  # HA ignores it
                details.update(machine, starts_at_boot=config.starts_at_boot)
                if config.starts_at_boot and not selection.has_many_machines:
                    details.update(
                        machine,
                        startup_order=config.startup_order,
                        startup_delay=config.startup_delay,
                    )
    return details


def _is_privileged(machine: Machine, config: GuestConfig) -> bool:
    return machine.type == "lxc" and config.is_complete and not config.is_unprivileged


def _get_unusual_architecture(machine: Machine, config: GuestConfig) -> str | None:
    """Return a container's architecture unless it is amd64.

    No rule reports it as a problem: i386 runs on amd64, and the node may be an ARM host.
    """
    if machine.type != "lxc" or config.arch == DEFAULT_CONTAINER_ARCHITECTURE:
        return None
    return config.arch or None


def _format_os_type(machine: Machine, config: GuestConfig) -> str | None:
    """Name no version for a VM: win11 also stands for Windows Server 2022 and 2025."""
    if not (config.is_complete or config.ostype):
        return None
    if machine.type == "lxc":
        return config.ostype or None
    if config.is_windows:
        return "Windows"
    return "Linux" if config.ostype in ("l24", "l26") else "other"


def _format_volumes(config: GuestConfig) -> tuple[str, ...]:
    """Examples: scsi0 32.0 GiB on local-lvm, ide2 ISO "local:iso/debian.iso"."""
    texts = []
    for volume in config.volumes:
        if volume.kind is VolumeKind.DISK:
            size = volume.size and format_bytes(volume.size)
            texts.append(join_present(volume.option, size, "on", volume.storage, separator=" "))
        elif volume.kind is VolumeKind.ISO:
            texts.append(f"{volume.option} ISO {quote(volume.name)}")
    texts += [f"{option} bind mount {quote(sanitize(path))}" for option, path in config.bind_mounts]
    return (*texts, *map(_format_disk, config.passed_through_disks))


def _format_disk(disk: Device) -> str:
    """Format a passed-through disk. Example: scsi1 1.8 TiB on disk /dev/sdb."""
    size = disk.size and format_bytes(disk.size)
    return join_present(disk.option, size, "on", disk.label, separator=" ")


def _format_devices(config: GuestConfig) -> tuple[str, ...]:
    """Format the devices that are not among the volumes. Example: USB device 1a86:7523."""
    bind_mounts = {sanitize(mount.path) for mount in config.bind_mounts}
    return tuple(
        device.label
        for device in config.devices
        if device.kind is not DeviceKind.DISK and device.name not in bind_mounts
    )


def fetch_pending_changes(selection: Selection) -> Details:
    """Fetch the pending configuration changes of each running machine."""
    details = Details()
    for machine in selection.live:
        if machine.runs:
            rows = selection.reader.fetch_list(build_pending_changes_endpoint(machine))
            details.update(machine, pending_changes=tuple(parse_pending_changes(rows)))
    return details
