"""Report the machines that spend much of their time waiting for CPU, disk or memory."""

from collections import defaultdict
from collections.abc import Iterator

from ...cluster.inventory.parsing import parse_waits
from ...models import KINDS, Machine
from ...text.formatting import format_percent
from ...text.names import join_machine_labels
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Cost, Endpoint
from ...transport.endpoints import NODE_STATUS
from ...transport.values import parse_rows
from .base import Finding, Rule, RuleContext, Severity, Topic

WAITS_CHECK_LABEL = "wait times of machines"


def _parse_guest_waits(data: object) -> list[tuple[int, str, float]]:
    """Parse a node's guest list into (vm_id, resource, fraction of time spent waiting) tuples.

    Negligible waits are omitted.
    """
    return [
        (int(row["vmid"]), resource, share)
        for row in parse_rows(data)
        for resource, share in parse_waits(row).items()
    ]


# Only a node's own guest lists have pressure values; /cluster/resources does not.
GUEST_WAIT_ENDPOINTS = tuple(
    Endpoint(
        f"nodes/{{node}}/{kind}",
        WAITS_CHECK_LABEL,
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.GUEST_PRESSURE,
        cost=Cost.SLOW,
        retry_on_500=True,
        parse=_parse_guest_waits,
    )
    for kind in KINDS
)


def check_resource_waits(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    running = {machine.vm_id: machine for machine in context.fetch_machines() if machine.runs}
    nodes = sorted({machine.node for machine in running.values()}.intersection(context.online))
    for node in nodes:
        version = str(reader.fetch_dict(NODE_STATUS, node).get("pveversion"))
        if version.startswith(("pve-manager/7.", "pve-manager/8.")):
            reader.gaps.add(WAITS_CHECK_LABEL, "not available before Proxmox VE 9", node)
    waits_by_resource: dict[str, list[tuple[float, Machine]]] = defaultdict(list)
    for endpoint in GUEST_WAIT_ENDPOINTS:
        for node, (vm_id, resource, share) in reader.fetch_node_rows(endpoint, nodes):
            if vm_id in running:
                waits_by_resource[resource].append((share, running[vm_id]))
                reader.invalidate(endpoint, node)  # a cached wait may be over by the next call
    for resource, waits in sorted(waits_by_resource.items()):
        waits.sort(key=lambda wait: -wait[0])
        machines = [machine for _, machine in waits]
        shares = " to ".join(dict.fromkeys(map(format_percent, (waits[-1][0], waits[0][0]))))
        text = (
            f"{join_machine_labels(machines)} waited for {resource} {shares} of the time in the "
            "last 10 s. Use list_machines for details."
        )
        yield Finding(Severity.INFO, text)


RULES = (
    Rule(
        WAITS_CHECK_LABEL,
        Topic.CLUSTER,
        check_resource_waits,
        (NODE_STATUS, *GUEST_WAIT_ENDPOINTS),
    ),
)
