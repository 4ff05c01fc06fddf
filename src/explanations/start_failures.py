"""Why a machine does not start, or may soon freeze, in Proxmox's words and figures."""

import re
from collections.abc import Iterable
from dataclasses import replace

from ..inventory.guest_config import VolumeKind, fetch_configs
from ..inventory.parsing import parse_machine, parse_node, parse_storage_resource
from ..inventory.storages import NODE_STORAGE
from ..models import KINDS, Machine
from ..tasks.failure_reasons import fetch_failure_reason
from ..tasks.history import fetch_machine_tasks, last_failed_start
from ..text.formatting import format_bytes, format_percent, join_truncated
from ..text.sanitize import quote
from ..transport.endpoints import RESOURCES, ResourceRow
from ..transport.reader import ClusterReader
from ..transport.values import parse_bool

DEVICE_HOLDER = re.compile(r"use by VMID '(\d+)'")
STORAGE_NAME = re.compile(r"storage '([\w.-]+)'")
LXC_START_FAILURE = re.compile(
    "lxc|startup for container|another process"
)  # its log does not say why
ASK_BEFORE_STOPPING = "Stop no other machine for it without asking the user."


def explain_last_start(reader: ClusterReader, machine: Machine) -> str:
    """Say when and why a machine's last start failed. Returns "" if it did not, or is forgotten."""
    failed = last_failed_start(fetch_machine_tasks(reader, machine))
    if not failed:
        return ""
    reason = fetch_failure_reason(reader, failed.path, failed.status)
    text = f"Its last start failed at {reader.times.format_with_age(failed.end_time)}: {quote(reason)}."
    return f"{text} {explain_start_error(reader, machine, reason)}".strip()


def explain_start_error(reader: ClusterReader, machine: Machine, reason: str) -> str:
    """Say more about what the reason of a failed start names, as it is now.

    That may be memory, another machine, a storage, a disk or a directory. GETs cluster/resources,
    or nodes/{node}/storage and the machine's configuration. Returns "" if it names none of these.
    """
    if holder := DEVICE_HOLDER.search(reason):
        rows = reader.fetch_list(RESOURCES)
        others = [parse_machine(None, row) for row in rows if row.get("type") in KINDS]
        held = [
            f"{m.label} is {m.status} now. {ASK_BEFORE_STOPPING}"
            for m in others
            if m.vm_id == int(holder[1])
        ]
        return "".join(held)
    if "Cannot allocate memory" in reason:
        rows = reader.fetch_list(RESOURCES)
        is_short, text = _compare_memory(machine, rows)
        return f"{text} {ASK_BEFORE_STOPPING}" if is_short else text
    found = fetch_configs(reader, [machine]).get(machine.vm_id)
    if machine.type == "lxc" and LXC_START_FAILURE.search(reason):
        needs = f"It needs {join_truncated(found.devices)}. " if found and found.devices else ""
        return f"{needs}Run pct start {machine.vm_id} --debug on {machine.node} to see why."
    named = [
        volume
        for volume in (found.volumes if found else ())
        if f"'{volume.storage}'" in reason or volume.name.partition(":")[2] in reason
    ]
    text = ""
    if named:
        text = f"The error is about its {join_truncated(f'{each.kind.value} {each.option}' for each in named)}."
    if any(volume.kind is VolumeKind.ISO for volume in named):
        text += " If it does not need the ISO, take that out of its drive."
    return f"{text} {explain_storage_state(reader, machine.node, reason)}".strip()


def explain_storage_state(reader: ClusterReader, node: str, reason: str) -> str:
    """Say if a storage that a reason names is active now, "" if it is not, or names none."""
    if not (storage := STORAGE_NAME.search(reason)):
        return ""
    rows = reader.fetch_list(
        replace(NODE_STORAGE, gap_label="", timeout=1.0), node
    )  # slow if one is not active
    is_active = any(row["storage"] == storage[1] and parse_bool(row.get("active")) for row in rows)
    return f"Storage {storage[1]} is active on {node} now." if is_active else ""


def describe_shortages(
    machine: Machine, storages: Iterable[str], resources: list[ResourceRow]
) -> list[str]:
    """Say if a machine that starts may take more memory than its node has left, or soon freeze.

    `storages` are those of its disks, `resources` the rows of cluster/resources.
    """
    is_short, text = _compare_memory(machine, resources)
    shortages = [text] if is_short else []
    for row in resources:
        if row["type"] == "storage" and row["node"] == machine.node:
            storage = parse_storage_resource(row)
            if storage.storage in storages and storage.is_full:
                shortages.append(
                    f"It has disks on {storage.storage}, which is {format_percent(storage.fullness)} "
                    "full: if they cannot grow, it freezes or fails."
                )
    return shortages


def _compare_memory(machine: Machine, resources: list[ResourceRow]) -> tuple[bool, str]:
    """Say what a machine may take and what its node has left, "" if that is unknown.

    Also returns whether that is too little.
    """
    here = [row for row in resources if row.get("node") == machine.node]
    for node in (parse_node(row) for row in here if row["type"] == "node"):
        if machine.memory_total and node.memory_total:
            free = node.memory_total - (node.memory_used or 0)
            text = f"It may take {format_bytes(machine.memory_total)} of memory, and {node.node} now has"
            text += f" {format_bytes(free)} free"
            if any(row.get("plugintype") == "zfspool" for row in here):
                text += " besides ZFS's cache, which can shrink"
            return free < machine.memory_total, f"{text}."
    return False, ""
