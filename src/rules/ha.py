"""High availability: whether it watches over its machines, and whether the nodes' clocks agree."""

from collections.abc import Iterator

from ..inventory.nodes import probe_booting
from ..text.formatting import format_duration, join_truncated
from ..text.sanitize import quote, sanitize
from ..transport.endpoint import Endpoint
from ..transport.endpoints import HA_STATUS
from ..transport.values import Row, parse_bool, parse_int
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

CLOCK = Endpoint("nodes/{node}/time", "node clocks", timeout=3.0)
# HA's daemons leave their time every ten seconds. If it is old, they are dead, or a clock is late.
DEAD, DRIFT = "old timestamp", "time drift"  # after 30 s, and from 2 s on
OLD = 20  # seconds that a clock must be late to look like a dead daemon


def _find(context: RuleContext) -> Iterator[Finding]:
    rows = context.reader.fetch_list(HA_STATUS)
    has_quorum = all(parse_bool(row.get("quorate", 1)) for row in rows)  # else no daemon can write
    if not has_quorum or all(row.get("type") != "service" for row in rows):
        return  # there is nothing to watch over
    if any(row.get("armed-state") in ("disarmed", "disarming") for row in rows):
        text = "HA is disarmed: it restarts and moves nothing. When the work that it was disarmed"
        yield Finding(Severity.CRITICAL, f"{text} for is over, arm it in Datacenter > HA.")
    online = [
        node for node in context.online if not probe_booting(context.reader, context.history, node)
    ]
    # HA keeps the rows of nodes that were removed from the cluster.
    late = [row for row in rows if row.get("node") in online and _is_late(row)]
    behind = _compare_clocks(context, online) if late else {}
    dead = [row for row in late if DEAD in row["status"] and behind.get(row["node"], 0) < OLD]
    if len(dead) < len(late):
        clocks = [f"{node} by {format_duration(each)}" for node, each in behind.items() if each > 1]
        text = "The nodes' clocks differ, and HA needs them to agree"
        text += f" (behind the foremost one: {join_truncated(clocks)})" if clocks else ""
        yield Finding(Severity.WARNING, f"{text}. Run chronyc tracking on each node.")
    if dead:
        names = (f"{sanitize(row['id'], 80)} ({quote(sanitize(row['status']))})" for row in dead)
        text = f"HA may not watch over all its machines: see {join_truncated(names)}"
        yield Finding(
            Severity.CRITICAL, f"{text}. Run systemctl status pve-ha-crm pve-ha-lrm there."
        )


def _is_late(row: Row) -> bool:
    return any(words in str(row.get("status")) for words in (DEAD, DRIFT))


def _compare_clocks(context: RuleContext, nodes: list[str]) -> dict[str, int]:
    """GET nodes/{node}/time: return how many seconds each clock is behind the foremost one."""
    answers = context.reader.fetch_many({node: CLOCK.for_node(node) for node in nodes})
    times = {
        node: parse_int(answer.get("time")) or 0
        for node, answer in answers.items()
        if isinstance(answer, dict)
    }
    now = max(times.values(), default=0)
    return {node: now - time for node, time in times.items()}


RULES = (Rule(Topic.HA, "HA", _find, (HA_STATUS,)),)
