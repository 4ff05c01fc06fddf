"""The memory that the guests of each node have been given.

A stopped VM counts as stopped during its backup too, although QEMU then runs. The figure for HA
leaves out the guests in HA state ignored. For hidden guests, see `can_audit_all_guests`.
"""

from collections.abc import Iterable

from ...models import GuestMemory, Machine
from ...text.formatting import group_by
from ...transport.reader import ClusterReader
from ..guests.machines import CREATION_LOCKS, probe_sees_all_guests
from .reboot_impact import probe_ha_ignores_machines


def fetch_guest_memory_by_node(
    reader: ClusterReader, all_machines: Iterable[Machine]
) -> dict[str, GuestMemory]:
    """Return the sums by node. A node is omitted if no guest counts, or if a sum may lack one."""
    if not probe_sees_all_guests(reader):
        return {}
    counted = [machine for machine in all_machines if _is_counted(machine)]
    is_ha_active = any(m.managed for m in counted) and not probe_ha_ignores_machines(reader)
    return {
        node: _add_up(guests, is_ha_active)
        for node, guests in group_by(counted, lambda machine: machine.node).items()
        if all(map(_has_known_size, guests))
    }


def _is_counted(machine: Machine) -> bool:
    return not (machine.template or (machine.type == "lxc" and machine.is_off))


def _has_known_size(guest: Machine) -> bool:
    # A guest that is being created, cloned or restored has Proxmox's default size at first.
    if guest.status == "unknown" or guest.lock in CREATION_LOCKS or not guest.memory_total:
        return False
    return bool(guest.memory_used if guest.type == "lxc" else guest.cpus)


def _add_up(guests: list[Machine], is_ha_active: bool) -> GuestMemory:
    running = [guest for guest in guests if not guest.is_off]
    stopped_vms = [guest for guest in guests if guest.is_off]
    vms = [guest for guest in running if guest.type == "qemu"]
    containers = [guest for guest in running if guest.type == "lxc"]
    managed = [guest for guest in running if guest.managed and is_ha_active]
    return GuestMemory(
        running_vms=len(vms),
        running_vms_configured=sum(map(_get_size, vms)),
        running_vms_vcpus=round(sum(vm.cpus or 0 for vm in vms)),
        stopped_vms=len(stopped_vms),
        stopped_vms_configured=sum(map(_get_size, stopped_vms)),
        running_containers=len(containers),
        running_containers_used=sum(map(_get_size, containers)),
        running_containers_limits=sum(container.memory_total or 0 for container in containers),
        ha_guests=len(managed),
        ha_guests_memory=sum(map(_get_size, managed)),
    )


def _get_size(guest: Machine) -> int:
    """A container's limit reserves nothing, so a container counts with its usage."""
    return (guest.memory_used if guest.type == "lxc" else guest.memory_total) or 0
