"""Name the VMs whose boot order has no disk."""

from ....cluster.guests.config_search import GuestConfigs
from ....text.formatting import inflect
from ....text.names import format_names_or_ids

UNUSED_DISK_ADVICE = "If an unused disk has the operating system, first attach it under Hardware."
# A reboot asks the guest to shut down, and waits for that (`vm_reboot` in QemuServer.pm).
RESTART_ADVICE = (
    "If a running VM's console shows that it has not booted, a corrected order needs a forced stop "
    "and a start, because the firmware ignores a reboot."
)


def describe_boot_orders(configs: GuestConfigs) -> str:
    """Name those of the VMs that have no disk in their boot order, or return ""."""
    affected = [
        (vm, config)
        for vm, config in configs
        if config.is_complete and config.lacks_disk_in_boot_order
    ]
    if not affected:
        return ""
    vms = [vm for vm, _ in affected]
    note = (
        f"No disk or inserted CD is in the boot order of {format_names_or_ids(vms)}. Unless "
        f"{inflect(vms, 'it is', 'they are')} meant to boot from the network, check Options > "
        "Boot Order."
    )
    if any(config.unused_disks for _, config in affected):
        note += f" {UNUSED_DISK_ADVICE}"
    if not all(vm.is_off for vm in vms):
        note += f" {RESTART_ADVICE}"
    return note
