"""Report when HA is disarmed, its daemons are dead, or the nodes' clocks differ."""

from collections.abc import Iterator

from ..inventory.nodes import probe_booting
from ..text.formatting import format_duration, join_truncated
from ..text.sanitize import quote, sanitize
from ..transport.endpoints import HA_STATUS, HaStatusRow
from ..transport.reader import ClusterReader
from ..transport.time_zone import NODE_TIME
from ..transport.values import parse_bool, parse_int
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext
from .wording import run_on

# HA's daemons write a timestamp every 10 s. An old one means a dead daemon or a late clock.
OLD_TIMESTAMP = "old timestamp"  # in a daemon's status if the timestamp is over 30 s old
TIME_DRIFT = "time drift"  # in a daemon's status from a difference of 2 s
MISLEADING_CLOCK_LAG = 20  # seconds by which a clock must be late to look like a dead daemon


def check_ha(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    rows = reader.fetch_list(HA_STATUS)
    if not all(parse_bool(row.get("quorate", 1)) for row in rows):
        return  # without quorum, no daemon can write its timestamp
    if all(row.get("type") != "service" for row in rows):
        return  # HA is not in use
    if any(row.get("armed-state") in ("disarmed", "disarming") for row in rows):
        text = (
            "HA is disarmed, so it will not restart or move any machine. When the maintenance is "
            "over, arm it in Datacenter > HA."
        )
        yield Finding(Severity.CRITICAL, text)
    nodes = [node for node in context.online if not probe_booting(reader, context.history, node)]
    # HA keeps the rows of nodes that were removed from the cluster.
    daemons = [row for row in rows if row.get("node") in nodes and _has_bad_timestamp(row)]
    if daemons:
        yield from _check_timestamps(daemons, _fetch_clock_lags(reader, nodes))


def _has_bad_timestamp(row: HaStatusRow) -> bool:
    status = str(row.get("status"))
    return OLD_TIMESTAMP in status or TIME_DRIFT in status


def _fetch_clock_lags(reader: ClusterReader, nodes: list[str]) -> dict[str, int]:
    """Return by how many seconds each node's clock is behind the fastest one."""
    responses = reader.fetch_many({node: NODE_TIME.for_node(node) for node in nodes})
    clocks = {
        node: parse_int(response.get("time")) or 0
        for node, response in responses.items()
        if isinstance(response, dict)
    }
    fastest = max(clocks.values(), default=0)
    return {node: fastest - clock for node, clock in clocks.items()}


def _check_timestamps(daemons: list[HaStatusRow], lags: dict[str, int]) -> Iterator[Finding]:
    """Attribute each bad timestamp to either a late clock or a dead daemon."""
    dead = [
        row
        for row in daemons
        if OLD_TIMESTAMP in row["status"] and lags.get(row["node"], 0) < MISLEADING_CLOCK_LAG
    ]
    if len(dead) < len(daemons):
        late = {node: lag for node, lag in lags.items() if lag > 1}
        text = "The nodes' clocks differ, but HA needs them in sync."
        if late:
            amounts = (f"{node} is {format_duration(lag)} behind" for node, lag in late.items())
            text += f" Compared with the fastest clock, {join_truncated(amounts)}."
        yield Finding(Severity.WARNING, f"{text} Run chronyc tracking on each node.", nodes=[*late])
    if dead:
        statuses = join_truncated(
            f"{sanitize(row['id'], 80)} reports {quote(sanitize(row['status']))}" for row in dead
        )
        nodes = sorted({row["node"] for row in dead})
        advice = run_on(nodes, "systemctl status pve-ha-crm pve-ha-lrm")
        text = f"HA may not be protecting all its machines: {statuses}. {advice}"
        yield Finding(Severity.CRITICAL, text, nodes=nodes)


RULES = (Rule(Topic.HA, "HA", check_ha, (HA_STATUS,)),)
