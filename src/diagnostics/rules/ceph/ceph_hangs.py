"""Say when Ceph makes I/O hang. Ceph itself reports most of these states as HEALTH_WARN."""

import re
from typing import NamedTuple

from ....cluster.ceph.ceph import (
    CEPH_POOLS,
    CephStatus,
    fetch_ceph_host,
    get_check_summary,
    list_check_details,
    list_placement_group_states,
)
from ....cluster.ceph.storages import fetch_ceph_pools_by_storage
from ....text.formatting import join_present
from ....text.names import format_storage_names
from ....text.times import MINUTE
from ....transport.reader import ClusterReader
from ....transport.values import Row

# Placement groups pass through these states for seconds whenever an OSD or a manager restarts, or
# the autoscaler shrinks a pool.
TRANSIENT_PG_STATES = {"peering", "activating", "creating", "unknown", "premerge"}
# A group's ID begins with its pool's. Example: pg 12.1e is stuck stale for 2m, current state ...
PLACEMENT_GROUP = re.compile(r"^pg (\d+)\.(\w+) ", re.MULTILINE)
MANAGER_POOL = ".mgr"  # it holds no guest data
FULL_POOL = re.compile(r"pool '(.+)' is full")
# Example: 4 slow ops, oldest one blocked for 76 sec, daemons [osd.1,osd.2] have slow ops.
# Slow requests on monitors alone do not hold up I/O.
BLOCKED_OSD_REQUEST = re.compile(r"blocked for (\d+) sec.*\bosd\.\d")
MAX_REQUEST_DELAY = MINUTE


class Hang(NamedTuple):
    """A reason for which Ceph's I/O hangs.

    Attributes:
        checks: The health checks that report it.
        cause: A clause whose subject is Ceph.
        effect: Completes "machines with disks on the storage ...".
        pools: The affected pools, or none if any pool may be affected.
    """

    checks: tuple[str, ...]
    cause: str
    effect: str
    pools: tuple[str, ...] = ()
    advice: str = ""


def fetch_hangs(reader: ClusterReader, status: CephStatus) -> list[Hang]:
    """Return the reasons for which I/O hangs, the worst first. Muting a check changes nothing."""
    checks = status["health"].get("checks", {})
    hangs = (
        _find_pause(checks),
        _fetch_unavailable_data(reader, status, checks),
        _find_full_pools(checks),
        _find_blocked_requests(checks),
    )
    return [hang for hang in hangs if hang]


def _find_pause(checks: Row) -> Hang | None:
    """Example of the summary: pauserd,pausewr flag(s) set."""
    if "pause" not in get_check_summary(checks.get("OSDMAP_FLAGS", {})):
        return None
    advice = "If no maintenance or shutdown needs the pause, run ceph osd unset pause."
    return Hang(("OSDMAP_FLAGS",), "Ceph's I/O is paused", "hang", advice=advice)


def _fetch_unavailable_data(reader: ClusterReader, status: CephStatus, checks: Row) -> Hang | None:
    """Find the placement groups that serve no I/O.

    `pgmap` shows inactive groups a minute before the check PG_AVAILABILITY does. Groups that are
    stale or in a transient state are usually harmless, so they count only with that check.
    """
    is_lasting = "PG_AVAILABILITY" in checks
    inactive = 0
    stale = 0
    for states, groups in list_placement_group_states(status):
        if "active" not in states and (is_lasting or states.isdisjoint(TRANSIENT_PG_STATES)):
            inactive += groups
        elif "stale" in states and is_lasting:
            stale += groups
    if not (inactive or stale) or _probe_only_manager_pool(reader, checks, inactive + stale):
        return None
    count = f"{inactive + stale} of {status['pgmap']['num_pgs']}"
    state = join_present(inactive and "inactive", stale and "stale", separator=" or ")
    cause = f"Ceph blocks I/O to {count} placement groups, which are {state}"
    return Hang(("PG_AVAILABILITY",), cause, "hang if they use that data")


def _probe_only_manager_pool(reader: ClusterReader, checks: Row, count: int) -> bool:
    """Whether Ceph names all `count` unavailable groups, and all are in the managers' pool."""
    details = list_check_details(checks.get("PG_AVAILABILITY", {}))
    groups = set(PLACEMENT_GROUP.findall("\n".join(details)))
    pool_ids = {pool_id for pool_id, _ in groups}
    if len(groups) < count or len(pool_ids) > 1 or not (host := fetch_ceph_host(reader)):
        return False
    rows = reader.fetch_list(CEPH_POOLS, host)
    return any(row["pool_name"] == MANAGER_POOL and str(row["pool"]) in pool_ids for row in rows)


def _find_full_pools(checks: Row) -> Hang | None:
    if "OSD_FULL" not in checks and "POOL_FULL" not in checks:
        return None
    pools = FULL_POOL.findall("\n".join(list_check_details(checks.get("POOL_FULL", {}))))
    cause = "Ceph blocks writes to full pools"
    return Hang(("OSD_FULL", "POOL_FULL"), cause, "hang when they write", tuple(pools))


def _find_blocked_requests(checks: Row) -> Hang | None:
    match = BLOCKED_OSD_REQUEST.search(get_check_summary(checks.get("SLOW_OPS", {})))
    if not match or int(match[1]) <= MAX_REQUEST_DELAY:
        return None
    cause = "Ceph has blocked requests for over a minute"
    return Hang(("SLOW_OPS",), cause, "hang if they use the OSDs with slow ops")


def explain_hang(reader: ClusterReader, hang: Hang, storages: set[str]) -> str:
    """Say that I/O hangs, and on which of the `storages`."""
    if hang.pools:
        pools = fetch_ceph_pools_by_storage(reader)
        storages = {s for s in storages if s not in pools or pools[s].intersection(hang.pools)}
    text = hang.cause
    if names := format_storage_names(storages):
        text += f", so machines with disks on {names} {hang.effect}"
    return join_present(f"{text}.", hang.advice, separator=" ")
