"""The last scrub or resilver of each ZFS pool, from the `scan` line of zpool status."""

import re
from email.utils import parsedate

from ...cluster.disks.zfs_pools import ZfsPool
from ...text.formatting import join_truncated, pluralize
from ...text.sanitize import quote, sanitize

MAX_LISTED_SCANS = 4
# In the node's time zone. Example: scrub repaired 0B in 00:00:01 with 0 errors on Sun Dec 27
# 12:12:26 2026. For a scan in progress, its figures follow.
SCAN_DATE = re.compile(r"\w{3} \w{3} \d+ \d\d:\d\d:\d\d \d{4}")
SCAN_PROGRESS = re.compile(r"\d+(\.\d+)?% done")


def describe_scans(pools: list[ZfsPool]) -> list[str]:
    """Quote the pools' scans. A pool whose status could not be read is left out."""
    scanned = sorted((pool for pool in pools if pool.details.get("scan")), key=_rank)
    lines = [_describe_last_scan(pool) for pool in scanned[:MAX_LISTED_SCANS]]
    if omitted := scanned[MAX_LISTED_SCANS:]:
        text = f"Not listed: {pluralize(len(omitted), 'more pool')}"
        if _is_finished_scrub(omitted[0]):
            text += f", with a scrub on {_parse_date(omitted[0])} or later"
        lines.append(f"{text}. zpool status shows a node's pools.")
    if others := [pool for pool in pools if pool.details and not pool.details.get("scan")]:
        names = join_truncated(f"{quote(pool.name)} on {pool.node}" for pool in others)
        lines.append(f"ZFS reports no scan for {names}, so the last scrub is unknown.")
    return lines


def has_running_scan(pool: ZfsPool) -> bool:
    """Whether a scrub or resilver is running. A paused scrub also has "% done"."""
    return " in progress since " in str(pool.details.get("scan"))


def has_running_resilver(pool: ZfsPool) -> bool:
    """Whether a resilver is running. ZFS marks a disk as resilvering only once it writes to it."""
    return has_running_scan(pool) and _parse_scan(pool).startswith("resilver")


def describe_running_scans(pools: list[ZfsPool]) -> str:
    """Quote running scans in one line. By default, all pools are scrubbed at the same time."""
    pools = sorted(pools, key=_rank)
    sentences = [_describe_scan(pool) for pool in pools[:MAX_LISTED_SCANS]]
    if omitted := pools[MAX_LISTED_SCANS:]:
        sentences.append(f"A scan is also running on {pluralize(len(omitted), 'more pool')}.")
    return " ".join(sentences)


def _describe_last_scan(pool: ZfsPool) -> str:
    text = _describe_scan(pool)
    if _parse_scan(pool).startswith("resilver"):
        text += " A resilver is no scrub, and ZFS shows only the last scan."
    return text


def _describe_scan(pool: ZfsPool) -> str:
    text = f"ZFS pool {quote(pool.name)} on {pool.node}: {quote(_parse_scan(pool))}."
    if progress := SCAN_PROGRESS.search(str(pool.details["scan"])):
        text += f" The scan is {progress[0]}."
    return text


def _rank(pool: ZfsPool) -> tuple[bool, tuple[int, ...], str, str]:
    """Put the finished scrubs last, and the oldest of them first."""
    return _is_finished_scrub(pool), parsedate(_parse_date(pool)) or (), pool.node, pool.name


def _is_finished_scrub(pool: ZfsPool) -> bool:
    return _parse_scan(pool).startswith("scrub repaired") and bool(_parse_date(pool))


def _parse_scan(pool: ZfsPool) -> str:
    """Return the beginning of a pool's scan, up to its date."""
    scan = sanitize(pool.details["scan"])
    date = SCAN_DATE.search(scan)
    return scan[: date.end()] if date else scan


def _parse_date(pool: ZfsPool) -> str:
    date = SCAN_DATE.search(_parse_scan(pool))
    return date[0] if date else ""
