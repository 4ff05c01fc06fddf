"""Name the guests that ballooning or their own limits hold back, from responses that the call has.

The sentences advise no change. While a node is at its ballooning target, a higher minimum or
maximum returns nothing, and ending ballooning takes the memory at once, whatever the node has free.
"""

from collections.abc import Iterable

from ...cluster.guests.ballooning import BalloonCut, parse_balloon_cut
from ...cluster.guests.config import build_config_endpoint, fetch_config
from ...cluster.guests.machines import build_live_status_endpoint
from ...cluster.parsing import parse_node
from ...cluster.storage.storages import fetch_zfs_node_names
from ...models import FULL, Machine, share
from ...text.formatting import format_bytes, format_percent, join_present, join_truncated
from ...transport.reader import OPTIONAL_NODE_STATUS, ClusterReader


def explain_ballooning(reader: ClusterReader, vms: Iterable[Machine]) -> list[str]:
    """Return a line for each node with cut VMs. The call must have requested their statuses."""
    cuts_by_node: dict[str, list[str]] = {}
    for vm in vms:
        if cut := parse_balloon_cut(reader.fetch_dict(build_live_status_endpoint(vm))):
            cuts_by_node.setdefault(vm.node, []).append(_describe_cut(vm, cut))
    return [
        join_present(
            f"Ballooning has cut {join_truncated(cuts)}.",
            f"Proxmox returns memory slowly, and only while {node}'s memory usage is below its "
            "ballooning target (80% unless changed).",
            _explain_node_usage(reader, node),
            separator=" ",
        )
        for node, cuts in sorted(cuts_by_node.items())
    ]


def _describe_cut(vm: Machine, cut: BalloonCut) -> str:
    return (
        f"{vm.short} from {format_bytes(cut.configured)} to {format_bytes(cut.remaining)} "
        f"({format_bytes(cut.free)} free inside it; ballooning minimum {format_bytes(cut.minimum)})"
    )


def _explain_node_usage(reader: ClusterReader, name: str) -> str:
    """Give the usage that pvestatd compares with the target (`auto_ballooning`), if it is known."""
    node = parse_node(reader.nodes[name], reader.fetch_dict(OPTIONAL_NODE_STATUS, name))
    if not (node.memory_used and node.memory_total):
        return ""
    usage = format_percent(share(node.memory_used, node.memory_total))
    cache = ", including its ZFS cache" if name in fetch_zfs_node_names(reader) else ""
    return f"{name} now uses {usage}{cache}."


def explain_reached_limits(reader: ClusterReader, guest: Machine) -> list[str]:
    """Return a sentence for each limit that a guest has reached while waiting for that resource."""
    sentences = []
    # A VM's waits are those of its process on the node, so its own memory does not explain them.
    # Linux counts the rereading of evicted pages as a wait for both memory and disk, so a container
    # that is short of memory can wait longest for disk.
    ratio = share(guest.memory_used, guest.memory_total)
    if guest.type == "lxc" and guest.waits_for_memory and ratio >= FULL:
        usage = format_percent(ratio)
        amount = format_bytes(guest.memory_total or 0, guest.memory_used)
        sentences.append(f"{guest.short} uses {usage} of its memory limit ({amount}).")
    if guest.waits_for_cpu and reader.has_requested(build_config_endpoint(guest)):
        config = fetch_config(reader, guest)
        if config and is_at_cpu_limit(guest, config.cpu_limit):
            limit = f"cpulimit={config.cpu_limit:g}"
            sentences.append(f"{guest.short} is at or near its CPU limit ({limit}).")
    return sentences


def is_at_cpu_limit(guest: Machine, limit: float) -> bool:
    """Whether a guest uses nearly all of a limit in cores. The limit 0 means none."""
    return share((guest.cpu or 0) * (guest.cpus or 0), limit) >= FULL
