"""Check the listed VMs for a freeze, and for a boot order without a disk."""

from ....cluster.guests.config import fetch_machines_with_configs
from ....diagnostics.rules.inside.boot_orders import describe_boot_orders
from ....diagnostics.rules.inside.frozen_vms import check_frozen_vms
from ..selection import Details, Selection


def fetch_frozen_vms(selection: Selection) -> Details:
    return Details(findings=list(check_frozen_vms(selection.history, selection.live)))


def fetch_boot_order_note(selection: Selection) -> Details:
    """The machines must have their addresses: a VM that reports one has booted from somewhere."""
    silent = [m for m in selection.live if m.type == "qemu" and not (m.template or m.addresses)]
    note = describe_boot_orders(fetch_machines_with_configs(selection.reader, silent))
    return Details(notes=[note] if note else [])
