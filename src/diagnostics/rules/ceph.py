"""Report Ceph's health, and say when it makes machines hang."""

import re
from collections.abc import Iterator

from ...cluster.inventory.ceph import CEPH_HOSTS, CEPH_STATUS, CephStatus, fetch_ceph_status
from ...cluster.inventory.storages import fetch_ceph_pools_by_storage, fetch_ceph_storages
from ...models import ProxmoxError
from ...text.formatting import group_by, join_present, join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_bool, parse_rows
from ..explanations.storages import format_storage_names
from .base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic

# Among checks of equal severity, these come first. Ceph itself lists its checks in random order.
WORST_CHECKS = ("OSD_FULL", "POOL_FULL", "PG_AVAILABILITY", "OSD_DOWN", "MON_DOWN", "PG_DEGRADED")
# Placement groups pass through these states for seconds whenever an OSD or a manager restarts.
TRANSIENT_PG_STATES = {"peering", "activating", "creating", "unknown"}
# Example: osd.4 (root=default,host=pve3) is down
DOWN_DAEMON = re.compile(r"((?:osd|mon)\.[\w.-]+) (?:.*host=([\w.-]+))?.* is down")
FULL_POOL = re.compile(r"pool '(.+)' is full")
NO_RESPONSE_ADVICE = (
    "Its monitors may have lost their quorum: check the ceph-mon services with systemctl status "
    "'ceph-mon@*' on each monitor node."
)


def check_ceph(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    storages = fetch_ceph_storages(reader)
    if not storages and context.fetch_used_storages() is not None:
        return
    status = fetch_ceph_status(reader)
    if not isinstance(status, ProxmoxError):
        if status and status.get("health"):
            yield _check_health(reader, status, storages)
    elif status.status == 500:
        text = f"Ceph is not responding, so machines with Ceph disks may hang. {status.cause}"
        yield Finding(Severity.CRITICAL, f"{text} {NO_RESPONSE_ADVICE}", storages=storages)
    else:
        reader.gaps.add("Ceph", status)


def _check_health(reader: ClusterReader, status: CephStatus, storages: NodeStorages) -> Finding:
    """Quote Ceph's health, after what it leaves out: that I/O hangs, or that an OSD is dead."""
    level = sanitize(status["health"]["status"], 40)
    checks = status["health"].get("checks", {})
    muted = {name: check for name, check in checks.items() if parse_bool(check.get("muted"))}
    reported = {name: check for name, check in checks.items() if name not in muted}
    hang = _explain_hanging_io(reader, status, checks)
    down_osds = _describe_unreported_osds(status, reported)
    mutes = join_truncated(
        f"{sanitize(name)} ({_get_summary(muted[name])})" for name in sorted(muted)
    )
    text = join_present(
        hang,
        down_osds,
        join_present(f"Ceph reports {level}", _describe_checks(reported), separator=": ") + ".",
        mutes and f"Muted checks: {mutes}.",
        separator=" ",
    )
    if level == "HEALTH_OK" and not (hang or down_osds):
        return Finding(Severity.OK, text)
    severity = Severity.CRITICAL if hang or level == "HEALTH_ERR" else Severity.WARNING
    return Finding(severity, f"{text} See Datacenter > Ceph.", storages=storages)


def _explain_hanging_io(reader: ClusterReader, status: CephStatus, checks: Row) -> str:
    """Say that I/O hangs, and on which storages, or return "". Muting a check changes nothing."""
    storages = {name for _, name in fetch_ceph_storages(reader)}
    if count := _count_inactive_placement_groups(status):
        total = status["pgmap"]["num_pgs"]
        cause = f"Ceph blocks I/O to {count} of {total} placement groups, which are inactive"
        verb = "hang if they use that data"
    elif "OSD_FULL" in checks or "POOL_FULL" in checks:
        cause = "Ceph blocks writes to full pools"
        verb = "hang when they write"
        if full_pools := FULL_POOL.findall("\n".join(_list_details(checks.get("POOL_FULL", {})))):
            pools = fetch_ceph_pools_by_storage(reader)
            storages = {s for s in storages if s not in pools or pools[s].intersection(full_pools)}
    else:
        return ""
    names = format_storage_names(storages)
    return f"{cause}, so machines with disks on {names} {verb}." if names else f"{cause}."


def _count_inactive_placement_groups(status: CephStatus) -> int:
    """Count them in `pgmap`, which shows them a minute before the check PG_AVAILABILITY does."""
    count = 0
    for row in parse_rows(status.get("pgmap", {}).get("pgs_by_state")):
        states = set(row["state_name"].split("+"))
        if "active" not in states and states.isdisjoint(TRANSIENT_PG_STATES):
            count += row["count"]
    return count


def _describe_unreported_osds(status: CephStatus, checks: Row) -> str:
    """Count the OSDs that are down, unless OSD_DOWN does. That check ignores OSDs that are out."""
    osds = status.get("osdmap", {})
    down = osds.get("num_osds", 0) - osds.get("num_up_osds", 0)
    if down <= len(_list_details(checks.get("OSD_DOWN", {}))):
        return ""
    return f"{down} of {osds['num_osds']} Ceph OSDs {'is' if down == 1 else 'are'} down."


def _describe_checks(checks: Row) -> str:
    """List failed health checks, the worst first."""
    order = dict.fromkeys([*WORST_CHECKS, *sorted(checks)])
    names = [name for name in order if name in checks]
    names.sort(key=lambda name: checks[name].get("severity") != "HEALTH_ERR")
    if "OSD_DOWN" in names and "OSD_HOST_DOWN" in names:
        names.remove("OSD_HOST_DOWN")  # OSD_DOWN names the hosts too
    return join_truncated((_describe_check(checks[name]) for name in names), "; ")


def _describe_check(check: Row) -> str:
    """Quote a check with its details. Example: 2 osds down (osd.2, osd.3 on pve2)."""
    summary = _get_summary(check)
    messages = _list_details(check)
    if daemons := DOWN_DAEMON.findall("\n".join(messages)):
        names = " and ".join(
            join_present(join_truncated(name for name, _ in group), host, separator=" on ")
            for host, group in group_by(daemons, lambda daemon: daemon[1]).items()
        )
        return summary.replace(" down", f" down ({names})", 1)
    # A line for each placement group would add nothing to the summary.
    details = join_truncated(quote(text) for text in messages if not text.startswith("pg "))
    return f"{summary} ({details})" if details else summary


def _get_summary(check: Row) -> str:
    return sanitize(check.get("summary", {}).get("message"))


def _list_details(check: Row) -> list[str]:
    return [sanitize(row.get("message"), 120) for row in parse_rows(check.get("detail"))]


RULES = (Rule("Ceph", Topic.STORAGE, check_ceph, (CEPH_STATUS, CEPH_HOSTS)),)
