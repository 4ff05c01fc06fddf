"""The gap for the VMs on a node without a report, whose QEMU states the guest lists lack.

Asking each VM could take such a node's last workers, so this sends no request.
"""

from collections.abc import Iterable

from ...cluster.guests.machines import peek_qemu_state
from ...models import Machine
from ...transport.reader import ClusterReader
from .filters import MAX_MACHINES_WITH_REQUESTED_DETAILS

GAP_LABEL = "whether VMs shown as running are paused or in io-error"
NO_REPORT = (
    "pvestatd has no report; use list_machines with status=running, details=true, for up to "
    f"{MAX_MACHINES_WITH_REQUESTED_DETAILS} machines at a time"
)


def record_unknown_qemu_states(reader: ClusterReader, machines: Iterable[Machine]) -> None:
    """Record the gap for each running VM without a report, unless its QEMU has confirmed that."""
    reporting = reader.reporting
    for vm in machines:
        is_unreported = vm.type == "qemu" and vm.status == "running" and vm.node not in reporting
        if is_unreported and peek_qemu_state(reader, vm) != "running":
            reader.gaps.add(GAP_LABEL, NO_REPORT, vm.node)
