"""Name the VMs in a list with details whose boot order has no disk."""

from ..cluster.guests.config import fetch_machines_with_configs
from ..text.formatting import inflect
from ..text.names import format_names_or_ids
from .selection import Details, Selection


def fetch_boot_order_note(selection: Selection) -> Details:
    """The machines must have their addresses: a VM that reports one has booted from somewhere."""
    silent = [m for m in selection.live if m.type == "qemu" and not (m.template or m.addresses)]
    vms = [
        vm
        for vm, config in fetch_machines_with_configs(selection.reader, silent)
        if config.is_complete and config.lacks_disk_in_boot_order
    ]
    if not vms:
        return Details()
    note = (
        f"No disk or inserted CD is in the boot order of {format_names_or_ids(vms)}. Unless "
        f"{inflect(vms, 'it is', 'they are')} meant to boot from the network, check Options > "
        "Boot Order."
    )
    return Details(notes=[note])
