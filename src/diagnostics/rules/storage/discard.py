"""Name the VMs that cannot release unused blocks, because their disks lack the option `discard`.

The remedy is a restart and a trim, so it is left out wherever one of those could do harm.
"""

from ....cluster.disks.zfs_pools import probe_zfs_pool_works
from ....cluster.guests.config import fetch_machines_with_configs
from ....cluster.storage.storages import has_run_out
from ....cluster.storage.thin_pools import probe_thin_pool_may_have_problem
from ....models import Machine, Storage
from ....text.guide import cite_guide
from ....text.names import join_machine_names
from ....transport.reader import ClusterReader
from ....transport.storage_config import STORAGE_CONFIGS, parse_pool
from ....transport.values import parse_bool

# The option stays pending until QEMU restarts, which a reboot from inside the guest does not do.
DISCARD_ADVICE = (
    "With Discard on and the VM restarted through Proxmox, a trim in the guest can release unused "
    "blocks that no {holder} holds: see {section}."
)


def explain_missing_discard(
    reader: ClusterReader, machines: list[Machine], group: list[Storage]
) -> list[str]:
    """`group` holds the storages that share a space, and `machines` are those of their node."""
    storages = {storage.storage for storage in group if _probe_trim_frees_space(reader, storage)}
    vms = _fetch_vms_without_discard(reader, machines, storages)
    # A restart loses the pending writes of a VM that has paused for lack of space. Such a VM stays
    # paused after space has been added.
    may_lose_writes = any(map(has_run_out, group)) or any(vm.status == "io-error" for vm in vms)
    if not vms or may_lose_writes:
        return []
    text = (
        f"Discard is off for disks of {join_machine_names(vms)}, so deleting files there frees no "
        "space on the storage."
    )
    # A disk that is older than its storage's option `sparse` keeps its reservation, which the API
    # does not show.
    is_zfs = any(storage.type == "zfspool" for storage in group)
    holder = "snapshot or reservation" if is_zfs else "snapshot"
    return [text, DISCARD_ADVICE.format(holder=holder, section=cite_guide("Trim/Discard"))]


def _probe_trim_frees_space(reader: ClusterReader, storage: Storage) -> bool:
    if storage.type == "lvmthin":  # a trim writes to the pool's metadata
        return not probe_thin_pool_may_have_problem(reader, storage)
    return storage.type == "zfspool" and any(
        probe_zfs_pool_works(reader, storage.nodes[0], parse_pool(config))
        for config in reader.fetch_list(STORAGE_CONFIGS)
        if config["storage"] == storage.storage and parse_bool(config.get("sparse"))
    )


def _fetch_vms_without_discard(
    reader: ClusterReader, machines: list[Machine], storages: set[str]
) -> list[Machine]:
    """Return the VMs with such disks on the storages, beginning with the largest total size."""
    sizes = {}
    for machine, config in fetch_machines_with_configs(reader, machines):
        disks = [disk for disk in config.disks if disk.lacks_discard and disk.storage in storages]
        if disks and not machine.template:
            sizes[machine.vm_id] = sum(disk.size or 0 for disk in disks)
    vms = [machine for machine in machines if machine.vm_id in sizes]
    return sorted(vms, key=lambda vm: -sizes[vm.vm_id])
