"""Fetch the QEMU states and balloon sizes, on which the other details depend."""

from dataclasses import replace

from ....cluster.guests.machines import (
    build_live_status_endpoint,
    is_qemu_silent,
    parse_live_status,
)
from ....cluster.history.running_tasks import probe_runs_only_for_backup
from ....cluster.parsing import counts_balloon_as_used, parse_ballooned_memory_used
from ....models import Machine
from ....text.formatting import format_bytes
from ....transport.values import parse_int
from ..selection import Details, Selection

# pvestatd takes at most this much in a round, which a Linux guest's last report may still include.
MAX_BALLOON_STEP = 100 * 1024**2
WINDOWS_BALLOON_NOTE = (
    "Windows counts memory that ballooning has taken as used, so its past figures can overstate "
    "its need."
)


def list_vms_with_process(selection: Selection) -> list[Machine]:
    return [machine for machine in selection.live if machine.type == "qemu" and machine.runs]


def fetch_live_states(selection: Selection) -> Details:
    """Fetch the current QEMU state and balloon size of each running VM from its node.

    The state in /cluster/resources can be 10 s old.
    """
    details = Details()
    for vm in list_vms_with_process(selection):
        status = selection.reader.fetch_dict(build_live_status_endpoint(vm))
        if status.get("status") != "running":
            continue  # a stop since the tasks were read would look like a crash
        if vm.is_halted and is_qemu_silent(vm, status):
            continue
        live = replace(vm, status=parse_live_status(status, vm).status)
        is_off = probe_runs_only_for_backup(selection.history, live)
        details.update(vm, status=live.status, runs_only_for_backup=is_off)
        balloon = parse_int(status.get("balloon"))
        if balloon and vm.memory_total and balloon < vm.memory_total:
            details.update(
                vm,
                memory_used=parse_ballooned_memory_used(status, vm, balloon),
                memory_total=balloon,
                ballooned=True,
            )
            note = f"{vm.short} was ballooned down from {format_bytes(vm.memory_total)} of memory."
            if selection.period and counts_balloon_as_used(status, balloon + MAX_BALLOON_STEP):
                note += f" {WINDOWS_BALLOON_NOTE}"
            details.notes.append(note)
    return details
