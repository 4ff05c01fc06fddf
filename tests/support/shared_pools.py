"""Synthetic RRD data for storages that share their free space, by default on the real ZFS host.

Sizes are in GiB, and a function such as `free_at` maps an age in seconds to a size.
"""

from functools import cache

from tests.support.overrides import set_row
from tests.support.periods import choose_default_tool, replay_state
from tests.support.storage_series import (
    GIB,
    NOW,
    count_nights,
    find_storage,
    set_history,
    set_month,
)
from tests.support.tasks import DAY, HOUR


def replay_pools(patch, *overrides, state="zfs/healthy", tool="", **arguments):
    tool = tool or choose_default_tool(arguments)
    return replay_state(patch, state, -1, set_clock, *overrides, tool=tool, **arguments)


def set_clock(recorded):
    recorded["now"] = NOW


def share_space(free_at, usages, step, node="pve"):
    """Give storages the same free space. `usages` has the function `used_at` of each storage."""
    free_at = cache(free_at)
    overrides = []
    for name, used_at in usages.items():

        def figures_at(age, used_at=used_at):
            return used_at(age) + free_at(age), used_at(age)

        overrides += set_history(name, figures_at, step, node=node)
        overrides.append(set_month(name, figures_at, step, node=node))
    return overrides


def allocate(pool, percent, size=4000):
    return set_row(
        "/nodes/pve/disks/zfs", "name", pool, size=size * GIB, alloc=size * percent * GIB // 100
    )


def guest_disks_at(age):
    return 560 - 0.7 * age / DAY


def fill_rpool(
    step, backups_at=lambda _: 170, media_at=lambda _: 0, free=200, disks_at=guest_disks_at
):
    """Share rpool between "local", "local-zfs" and a dataset that is no storage."""

    size = free + disks_at(0) + backups_at(0) + media_at(0)

    def free_at(age):
        return size - disks_at(age) - backups_at(age) - media_at(age)

    usages = {"local": backups_at, "local-zfs": disks_at}
    return [allocate("rpool", 78), *share_space(free_at, usages, step)]


def grow_nightly(by, to=0):
    return lambda age: to - by * count_nights(age)


def find_dates(answer, *names):
    return {find_storage(answer, name)["full_in_days"] for name in names or ("local", "local-zfs")}


def copy_once(size, hours, days_ago):
    """Return `used_at` for a copy that took `hours`, and ended `days_ago`."""
    return lambda age: -size * min(max((age - days_ago * DAY) / (hours * HOUR), 0), 1)
