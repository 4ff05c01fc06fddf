"""The options that set a retention, which backup jobs and storages have in common."""

import re

from ...transport.values import parse_int

type Retention = frozendict[str, int]  # empty if none is set. Example: {"daily": 7, "weekly": 4}

KEEP_ALL = frozendict(all=1)
POSITIVE_COUNT = re.compile(r"keep-([a-z]+)\W+0*([1-9]\d{0,17})")


def parse_retention(prune_backups: object, max_files: object) -> Retention:
    """Parse the option prune-backups, which is an object in a job and a string in a storage.

    Proxmox VE 8 falls back to the option maxfiles. Without a positive count, both keep everything.
    """
    if prune_backups:
        counts = POSITIVE_COUNT.findall(str(prune_backups))
        return frozendict((option, int(count)) for option, count in counts) or KEEP_ALL
    if (last := parse_int(max_files)) is not None:
        return frozendict(last=last) if last else KEEP_ALL
    return frozendict()


def removes_backups(retention: Retention) -> bool:
    return bool(retention) and "all" not in retention
