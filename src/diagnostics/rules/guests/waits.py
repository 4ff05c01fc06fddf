"""Report the machines that use nearly all their CPUs, or often wait for CPU, disk or memory."""

from collections import defaultdict
from collections.abc import Iterator

from ....cluster.guests.machines import OVERVIEW_GUEST_LISTS
from ....cluster.nodes.load import NodeResource
from ....cluster.parsing import parse_waits
from ....models import Machine
from ....text.formatting import format_percent, join_truncated
from ....text.names import join_machine_labels
from ....transport.endpoints import NODE_STATUS
from ....transport.node_versions import is_version_7_or_8, parse_node_version
from ...explanations.load import explain_high_disk_waits
from ..base import Finding, Rule, RuleContext, Severity, Topic

WAITS_CHECK_LABEL = "wait times of machines"
BUSY_CPU_RATIO = 0.9


def check_resource_waits(context: RuleContext) -> Iterator[Finding]:
    """Only a node's own guest lists have pressure values; /cluster/resources does not."""
    reader = context.reader
    running = {machine.vm_id: machine for machine in context.fetch_machines() if machine.runs}
    nodes = sorted({machine.node for machine in running.values()}.intersection(context.online))
    for node in nodes:
        if is_version_7_or_8(parse_node_version(reader.fetch_dict(NODE_STATUS, node))):
            reader.gaps.add(WAITS_CHECK_LABEL, "not available before Proxmox VE 9", node)
    waits_by_resource: dict[str, list[tuple[float, Machine]]] = defaultdict(list)
    for endpoint in OVERVIEW_GUEST_LISTS.values():
        for node in nodes:
            if error := reader.fetch_error(endpoint, node):
                reader.gaps.add(WAITS_CHECK_LABEL, error, node)
        for node, row in reader.fetch_node_rows(endpoint, nodes):
            if not (machine := running.get(int(row["vmid"]))):
                continue
            for resource, share in parse_waits(row).items():
                waits_by_resource[resource].append((share, machine))
                reader.invalidate(endpoint, node)  # a cached wait may be over by the next call
    for resource, waits in sorted(waits_by_resource.items()):
        waits.sort(key=lambda wait: -wait[0])
        machines = [machine for _, machine in waits]
        shares = " to ".join(dict.fromkeys(map(format_percent, (waits[-1][0], waits[0][0]))))
        text = (
            f"{join_machine_labels(machines)} waited for {resource} {shares} of the time in the "
            "last 10 s. Use list_machines for details."
        )
        notes = explain_high_disk_waits([waits[0][0]]) if resource == NodeResource.DISK else []
        yield Finding(Severity.INFO, " ".join([text, *notes]))


def check_cpu_usage(context: RuleContext) -> Iterator[Finding]:
    """A machine that is limited by its own cores does not wait for the node's CPUs."""
    busy = [machine for machine in context.fetch_machines() if (machine.cpu or 0) >= BUSY_CPU_RATIO]
    busy.sort(key=lambda machine: -(machine.cpu or 0))
    if names := join_truncated(f"{m.label} at {format_percent(m.cpu or 0)}" for m in busy):
        limit = format_percent(BUSY_CPU_RATIO)
        yield Finding(Severity.INFO, f"Machines using {limit} or more of their CPUs now: {names}.")


RULES = (
    Rule("CPU usage of machines", Topic.CLUSTER, check_cpu_usage),
    Rule(
        WAITS_CHECK_LABEL,
        Topic.CLUSTER,
        check_resource_waits,
        (NODE_STATUS, *OVERVIEW_GUEST_LISTS.values()),
    ),
)
