"""Start the requests for the machines' details, before the fetchers need them."""

from ....cluster.guests.agent import fetch_addresses, forget_silence
from ....cluster.guests.config import build_config_endpoint
from ....cluster.guests.machines import build_live_status_endpoint
from ....cluster.guests.pending_changes import build_pending_changes_endpoint
from ....models import Machine
from ....transport.reader import ClusterReader
from ..selection import Selection
from .live_states import list_vms_with_process
from .snapshots import build_snapshots_endpoint


def prefetch_details(selection: Selection) -> None:
    """Start the requests for machine details, which the fetchers then wait for in turn."""
    machines = selection.live
    running = [machine for machine in machines if machine.status == "running"]
    selection.reader.prefetch(
        *map(build_live_status_endpoint, list_vms_with_process(selection)),
        *map(build_config_endpoint, machines),
        *map(build_snapshots_endpoint, machines),
        *map(build_pending_changes_endpoint, (machine for machine in machines if machine.runs)),
    )
    vms = [machine for machine in running if machine.type == "qemu"]
    if len(selection.shown) == 1 and vms:  # the user may have just installed its guest agent
        forget_silence(selection.reader, vms[0])
    if not selection.has_many_machines:
        selection.reader.api.submit(fetch_addresses, selection.reader, running)
    elif vms:
        selection.reader.api.submit(_fetch_addresses_after_first_status, selection.reader, vms)


def _fetch_addresses_after_first_status(reader: ClusterReader, vms: list[Machine]) -> None:
    """Start a long list's queries once a status has shown that a node's workers respond."""
    reader.peek(build_live_status_endpoint(vms[0]))
    fetch_addresses(reader, vms)
