"""Explain why a machine failed to start, and warn of low memory or storage space at a start."""

import re
from typing import NamedTuple

from ...cluster.guests.bind_mounts import fetch_mounted_storages
from ...cluster.guests.config import fetch_config, fetch_machines_with_configs
from ...cluster.guests.volumes import VolumeKind
from ...cluster.history.stops import NO_PID_STATUS
from ...cluster.parsing import parse_machine, parse_node, parse_storage_resource
from ...cluster.storage.status import probe_active
from ...cluster.tasks.failure_reasons import CPU_FEATURE_ERROR, LXC_ERROR, fetch_failure_reason
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import fetch_machine_tasks, find_last_failed_start
from ...models import KINDS, Machine
from ...text.formatting import format_bytes, format_percent, inflect, join_present, join_truncated
from ...text.guide import cite_guide
from ...text.names import format_storage_names
from ...text.sanitize import quote
from ...transport.endpoints import RESOURCES, ResourceRow
from ...transport.reader import ClusterReader

type StorageStates = dict[tuple[str, str], bool | None]  # whether each is active, by node and name

DEVICE_HOLDER_PATTERN = re.compile(r"use by VMID '(\d+)'")
STORAGE_NAME_PATTERN = re.compile(r"storage '([\w.-]+)'")
# The errors of pve-storage that mean that a storage was unavailable.
UNAVAILABLE_STORAGE_PATTERN = re.compile(
    r"storage '[\w.-]+' (is not online|is disabled|is not available on node|does not exist)"
    r"|(activate|connection check for) storage '"
)
# LVM thin and ZFS name a missing volume without its storage. Example: vm-108-disk-1
MISSING_VOLUME_PATTERN = re.compile(
    r"(?:no such logical volume [^/\s]+/|no zvol device link for ')([\w./-]+)"
)
# The first message is from qemu-server, and the others from pve-container. LXC shows the errors of
# the pre-start hook only in its debug output, so a container usually gets the advice for LXC.
CONTENT_TYPE_PATTERN = re.compile(
    r"does not support content-type '(\w+)'|does not support containers"
    r"|content type 'rootdir' is not available"
)
CONTENT_TYPE_LABELS = {"images": "Disk image", "iso": "ISO image", "rootdir": "Container"}
# Failures of LXC itself, of which only its debug log has all details.
LXC_FAILURE_PATTERN = re.compile(
    f"lxc|startup for container|another process|{NO_PID_STATUS}|^{LXC_ERROR.pattern}"
)
# The hook writes files such as /etc/hosts into the container. Other statuses have other causes,
# such as 32 for a failed mount.
FAILED_SETUP_PATTERN = re.compile(r"exited with status 1 / [^/]*lxc\.hook\.pre-start")
# Do not advise pct df, which leaves the container locked if a mount fails.
FULL_ROOT_DISK_HINT = (
    "One possible cause is a full root disk in the container. If the output reports no space or "
    "an exceeded quota, add space with pct resize, provided that the disk has a limit (not "
    "size=0) and the storage has room."
)
# pve-container checks each passed-through device before LXC runs (get_device_mode_and_rdev).
# A path can contain colons, but one at its end introduces the reason. It has no shell syntax.
DEVICE_PATH = r"(/dev/[\w/.:@+-]+)(?<!:)"
REJECTED_DEVICE_PATTERN = re.compile(
    f"{DEVICE_PATH} is not a device|Device {DEVICE_PATH} does not exist|"
    f"Error accessing device {DEVICE_PATH}"
)
MISSING_NVIDIA_DEVICE_PATTERN = re.compile(r"Device /dev/nvidia\S* does not exist")
MISSING_BRIDGE_PATTERN = re.compile(r"bridge '[^']+' does not exist")
MISSING_BRIDGE_ADVICE = (
    "Check the bridge in the machine's network settings against the node's System > Network page."
)
CPU_TYPE_ADVICE = (
    "The VM's CPU type asks for a feature that the CPU of {node} lacks. Choose a type that the "
    f"node supports in the VM's Hardware > Processors: see {cite_guide('CPU Type')}."
)
NO_MEMORY_ERROR = "Cannot allocate memory"
VAGUE_QEMU_ERROR = re.compile(r"(QEMU exited with code -?\d+|failed: got timeout)$")
JOURNAL_ADVICE = "Run journalctl -e on {node} for details."
UNCONFIRMED_BOOT = (
    "A process exists, so its status is running, but the guest may never have booted. Check its "
    "console and its storage."
)
FULL_DISK_EFFECT = "If the machine's disks cannot grow, it pauses or fails."
FULL_MOUNT_EFFECT = "If its space runs out, writes to the bind mounts on it fail."
ASK_BEFORE_STOPPING_ADVICE = "Ask the user before stopping another machine."


class StartFailure(NamedTuple):
    """A start task that failed, with the reason from its log."""

    task: Task
    reason: str


def fetch_last_start_failure(reader: ClusterReader, machine: Machine) -> StartFailure | None:
    """Return a machine's last start if it is known to have failed."""
    task = find_last_failed_start(fetch_machine_tasks(reader, machine) or [])
    return fetch_start_failure(reader, task) if task else None


def fetch_start_failure(reader: ClusterReader, task: Task) -> StartFailure:
    return StartFailure(task, fetch_failure_reason(reader, task.path, task.status))


def explain_start_failures(
    reader: ClusterReader, machines: list[Machine], failures: list[StartFailure]
) -> str:
    """Explain when and why the last start of each machine failed. All had the same reason."""
    end_times = (time for failure in failures for time in failure.task.end_bounds)
    when = reader.fetch_time_formatter().format_when(*end_times)
    task, reason = failures[-1]
    subject = inflect(machines, "The last start", "The last start of each")
    where = "" if task.node == machines[-1].node else f" on {task.node}"
    explanation = explain_shared_start_error(reader, machines, task.node, reason)
    return f"{subject} failed{where} {when}: {quote(reason)}. {explanation}".strip()


def explain_start_error(reader: ClusterReader, machine: Machine, node: str, reason: str) -> str:
    return explain_shared_start_error(reader, [machine], node, reason)


def explain_shared_start_error(
    reader: ClusterReader, machines: list[Machine], node: str, reason: str
) -> str:
    """Explain the error message `reason`, with which the start of each machine failed on `node`.

    The message may mention memory, the CPU, another machine, a bridge, a device, LXC, QEMU, a
    volume or a storage. The result describes the state of that item or gives advice. It is "" for
    others. Several machines get the same advice as one, without the facts about a single machine.
    """
    single = machines[0] if len(machines) == 1 else None
    containers = [machine for machine in machines if machine.type == "lxc"]
    if holder := DEVICE_HOLDER_PATTERN.search(reason):
        return _describe_vm_using_device(int(holder[1]), reader.fetch_list(RESOURCES))
    if NO_MEMORY_ERROR in reason:
        return _explain_lack_of_memory(reader, single) if single else ""
    if CPU_FEATURE_ERROR in reason:
        return CPU_TYPE_ADVICE.format(node=node)
    if MISSING_BRIDGE_PATTERN.search(reason):
        return MISSING_BRIDGE_ADVICE
    if content_type := _parse_missing_content_type(reason):
        volumes = _explain_affected_volumes(reader, single, reason)
        return join_present(volumes, _advise_on_content_type(content_type), separator=" ")
    if containers and (device := REJECTED_DEVICE_PATTERN.search(reason)):
        return _explain_rejected_device(reader, single, node, device)
    if containers and LXC_FAILURE_PATTERN.search(reason):
        return _explain_lxc_failure(reader, containers, reason)
    if not containers and VAGUE_QEMU_ERROR.search(reason):
        return JOURNAL_ADVICE.format(node=node)
    return join_present(
        _explain_affected_volumes(reader, single, reason),
        _explain_recovered_storage(reader, single.node if single else node, reason),
        separator=" ",
    )


def _explain_lack_of_memory(reader: ClusterReader, machine: Machine) -> str:
    is_short, text = compare_with_free_memory(machine, reader.fetch_list(RESOURCES))
    return f"{text} {ASK_BEFORE_STOPPING_ADVICE}" if is_short else text


def _explain_lxc_failure(reader: ClusterReader, containers: list[Machine], reason: str) -> str:
    last = containers[-1]  # the finding quotes its error
    config = fetch_config(reader, last) if len(containers) == 1 else None
    devices = config.devices if config else []
    required = join_truncated(device.label for device in devices if not device.is_optional)
    states = _fetch_mounted_storage_states(reader, containers)
    debug_step = f"pct start {last.vm_id} --debug on {last.node} for details."
    if FAILED_SETUP_PATTERN.search(reason):
        debug_step += f" {FULL_ROOT_DISK_HINT}"
    advice = f"Run {debug_step}"
    if False in states.values():  # another start could hang on the dead mount
        advice = "Bring the storage back first."
    elif None in states.values():
        advice = f"Check the storage first. If it works, run {debug_step}"
    return join_present(
        required and f"The container requires {required}.",
        _describe_mounted_storages(states),
        advice,
        separator=" ",
    )


def _fetch_mounted_storage_states(
    reader: ClusterReader, containers: list[Machine]
) -> StorageStates:
    return {
        (container.node, name): probe_active(reader, container.node, name)
        for container, config in fetch_machines_with_configs(reader, containers)
        for name in sorted(fetch_mounted_storages(reader, container.node, config))
    }


def _describe_mounted_storages(states: StorageStates) -> str:
    if not states:
        return ""
    sentences = [f"Bind mounts use {format_storage_names(name for _, name in states)}."]
    for (node, name), is_active in states.items():
        if is_active is not None:
            state = "active" if is_active else "inactive"
            sentences.append(f"Storage {quote(name)} is {state} on {node}.")
    return " ".join(sentences)


def _explain_rejected_device(
    reader: ClusterReader, machine: Machine | None, node: str, error: re.Match[str]
) -> str:
    path = join_present(*error.groups())
    config = fetch_config(reader, machine) if machine else None
    owner = "the" if machine else "each"
    option = config.device_options.get(path) if config else None
    path_check = f"check the path on {owner} container's Resources page"
    pattern = re.sub(r"\d+$", "*", path)  # a device's number can change, as from card0 to card1
    advice = f"Run ls -ld {pattern} on {node}, and {path_check}."
    if MISSING_NVIDIA_DEVICE_PATTERN.match(error[0]):
        advice = (
            "One possible cause is that the node's NVIDIA driver was not loaded, as after a kernel "
            f"update. Run nvidia-smi on {node}, which fails if the driver cannot be loaded. If "
            f"nvidia-smi works, run ls -ld {path}, because some devices appear only once the "
            f"driver has been used. If the device is still missing, {path_check}."
        )
    return join_present(
        option and f"The container's option {option} requires this device.", advice, separator=" "
    )


def _parse_missing_content_type(reason: str) -> str:
    """Return the content type that a storage lacked, or "" if the error has another cause."""
    match = CONTENT_TYPE_PATTERN.search(reason)
    return (match[1] or "rootdir") if match else ""


def _advise_on_content_type(content_type: str) -> str:
    """Proxmox cannot move an ISO, nor a container's volume that it refuses to mount."""
    label = quote(CONTENT_TYPE_LABELS.get(content_type, content_type))
    advice = f"In Datacenter > Storage, check that the storage's Content setting includes {label}"
    if content_type == "images":
        advice += ", or move the volume to a storage with that content type"
    return f"{advice}."


def _explain_affected_volumes(reader: ClusterReader, machine: Machine | None, reason: str) -> str:
    """Name the disks and ISOs that an error about a volume or a storage concerns."""
    names = re.findall(r"(?:volume|storage) '([^']+)'", reason)
    missing = MISSING_VOLUME_PATTERN.search(reason)
    config = fetch_config(reader, machine) if machine and (names or missing) else None
    if config and missing:
        # Volumes on different storages can have the same name.
        matches = [v.name for v in config.volumes if v.name == f"{v.storage}:{missing[1]}"]
        names += matches if len(matches) == 1 else []
    volumes = [
        volume
        for volume in (config.volumes if config else ())
        if volume.kind is not VolumeKind.UNUSED
        and (volume.name in names or volume.storage in names)
    ]
    if content_type := _parse_missing_content_type(reason):  # a storage can hold disks and ISOs
        volumes = [v for v in volumes if (":iso/" in v.name) == (content_type == "iso")]
    labels = join_truncated(f"{volume.kind.value} {volume.option}" for volume in volumes)
    is_iso = ":iso/" in reason or {volume.kind for volume in volumes} == {VolumeKind.ISO}
    return join_present(
        labels and f"This concerns its {labels}.",
        is_iso and "Eject the ISO if it is not needed.",
        separator=" ",
    )


def _describe_vm_using_device(vm_id: int, resources: list[ResourceRow]) -> str:
    """Describe the VM that was using a required PCI device. Returns "" if the VM is not found."""
    for row in resources:
        if row.get("type") in KINDS and int(row["vmid"]) == vm_id:
            holder = parse_machine(None, row)
            return (
                f"{holder.label} was using the device and is now {holder.status}. "
                f"{ASK_BEFORE_STOPPING_ADVICE}"
            )
    return ""


def _explain_recovered_storage(reader: ClusterReader, node: str, reason: str) -> str:
    """Say that the storage named in the error message `reason` is active again.

    Returns "" unless the message means that the storage was unavailable, and it is active now.
    """
    match = STORAGE_NAME_PATTERN.search(reason)
    if not match or not UNAVAILABLE_STORAGE_PATTERN.search(reason):
        return ""
    storage = match[1]
    is_active = probe_active(reader, node, storage)
    return f"Storage {quote(storage)} is now active on {node}." if is_active else ""


def explain_full_storages(reader: ClusterReader, machine: Machine) -> list[str]:
    """Warn of the nearly full storages that hold the machine's disks or bind mounts."""
    config = fetch_config(reader, machine)
    if not config:
        return []
    effects = dict.fromkeys(fetch_mounted_storages(reader, machine.node, config), FULL_MOUNT_EFFECT)
    effects |= dict.fromkeys(config.storages, FULL_DISK_EFFECT)
    shortages = []
    for row in reader.fetch_list(RESOURCES):
        if row["type"] == "storage" and row["node"] == machine.node:
            storage = parse_storage_resource(row)
            if storage.is_full and (effect := effects.get(storage.storage)):
                usage = format_percent(storage.fullness)
                shortages.append(f"Storage {quote(storage.storage)} is {usage} full. {effect}")
    return shortages


def compare_with_free_memory(
    machine: Machine, resources: list[ResourceRow], is_before_start: bool = False
) -> tuple[bool, str]:
    """Compare a machine's maximum memory with its node's free memory.

    Returns (True if the node has too little free memory, a sentence that states both amounts). The
    sentence is empty if either amount is unknown.
    """
    node_rows = [row for row in resources if row.get("node") == machine.node]
    node = next((parse_node(row) for row in node_rows if row["type"] == "node"), None)
    if not (node and node.memory_used and node.memory_total and machine.memory_total):
        return False, ""
    free = node.memory_total - node.memory_used
    text = f"The machine can use up to {format_bytes(machine.memory_total)} of memory, and "
    if is_before_start:
        text += f"{node.node} had {format_bytes(free)} free before the start"
    else:
        text += f"{node.node} now has {format_bytes(free)} free"
    if any(row.get("plugintype") == "zfspool" for row in node_rows):
        text += ", not counting the ZFS cache, which can shrink"
    return free < machine.memory_total, f"{text}."
