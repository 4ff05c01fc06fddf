"""Convert a machine to structured content. Large results omit some fields to save space."""

from dataclasses import fields
from typing import Any

from ...models import Machine, Usage

MAX_MACHINES_WITH_ALL_FIELDS = 50  # a longer list omits repeated information
MACHINE_DEFAULTS = {field.name: field.default for field in fields(Machine)}
MIN_FULL_COVERAGE = 0.95  # the newest RRD row is up to one step old, so some data is always missing
# With these limits, the rows of a list with a period fit into one answer.
MAX_MACHINES_WITH_ALL_PEAK_TIMES = 35  # a longer list has only the CPU peak's time, as text
MAX_MACHINES_WITH_ALL_PEAKS = 70  # a longer list has the CPU peak only, without its time


def to_machine_row(machine: Machine, list_length: int) -> dict[str, Any]:
    """Convert a machine to a dict. Optional fields are omitted if they have the default value."""
    row = {key: value for key, value in vars(machine).items() if value != MACHINE_DEFAULTS[key]}
    if list_length > MAX_MACHINES_WITH_ALL_FIELDS:
        for key in _find_redundant_fields(machine):
            row.pop(key, None)
    if machine.usage:
        row["usage"] = _to_usage_row(machine.usage, list_length)
        if list_length > MAX_MACHINES_WITH_ALL_PEAK_TIMES:
            row.pop("configured_disk_sizes", None)  # they would displace rows
    return row


def _find_redundant_fields(machine: Machine) -> list[str]:
    """Return the names of the fields that only repeat this machine's other fields or the notes.

    Only the text of `disks_on` shows whether it says more than `storages`.
    """
    keys = ["last_backup_time", "oldest_snapshot_time"]
    keys.append("unused_disks")  # the notes name the machines that have some on each storage
    if machine.disks_on == " and ".join(machine.storages):  # none of them has a problem
        keys.append("disks_on")
    disk = machine.fullest_disk
    if disk and (disk.used, disk.total) == (machine.disk_used, machine.disk_total):
        keys.append("fullest_disk")
    return keys


def _to_usage_row(usage: Usage, list_length: int) -> dict[str, Any]:
    """Convert usage to a dict. Optional fields are omitted if they are None.

    If the result has many machines, most peak values and peak times are omitted too.
    """
    row = {key: value for key, value in vars(usage).items() if value is not None}
    if list_length <= MAX_MACHINES_WITH_ALL_PEAK_TIMES:
        return row
    if usage.coverage >= MIN_FULL_COVERAGE:
        del row["coverage"]
    omitted_suffixes: tuple[str, ...] = ("_peak_at", "_peak_time")
    kept = "cpu_peak_time"
    if list_length > MAX_MACHINES_WITH_ALL_PEAKS:
        omitted_suffixes += ("_peak",)
        kept = "cpu_peak"
    return {key: row[key] for key in row if key == kept or not key.endswith(omitted_suffixes)}
