"""When the recurring peak of a backup storage will reach its size.

vzdump writes a guest's new archive before it prunes the old one, so a storage runs out long before
its usual usage reaches its size. Averaged RRD rows hide that peak, but their maxima show it. A
Backup Server has no such peak, because a backup adds only the chunks that have changed.

Known limits:

- The free space must have fallen in each of the last three weeks, so a clean-up or an enlargement
  can hide the date for that long.
- The date can be well over a week late. A maximum is a minute's average, so it misses the top of
  the peak, and the swing is the smallest of three weeks, although the archive may grow or vary.
- The date can be missing on the day before a backup fails, as it often is with keep-last=1 to 3.
  The storage must be half full, and the swing must be a quarter of the free space.
- The date can stay for 8 days after the guest with the largest archive has left the job, and for
  two weeks after the growth has stopped.
- In the week after a clean-up, the date can return while a backup is written.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from ...models import Storage
from ...text.times import DAY, WEEK
from ...transport.reader import ClusterReader
from ..storage.history import History, build_history_endpoint, fetch_history
from ..storage.shared_space import get_free_space, is_same_file_system
from .series import Basis, measure_largest_fall

MONTH_OF_MAXIMA = "month&cf=MAX"
MIN_USAGE_RATIO = 0.5
MIN_AVERAGED_FALL_RATIO = 0.005  # of the free space; an average shows little of a brief peak
MIN_SWING_RATIO = 0.25  # of the free space; a smaller peak moves the date by less than a quarter
RECURRING_WEEKS = 3  # one or two copies are neither a recurring peak nor growth
WINDOW = WEEK + DAY  # a weekly job does not end at the same time each week


class Candidate(NamedTuple):
    """A storage that may have a peak, and the averaged week of its file system."""

    storage: Storage
    week: History


class BackupPeak(NamedTuple):
    """A recurring peak in a storage's usage.

    Attributes:
        swing: The bytes that the peak takes and gives back.
        days: The whole days until the peak reaches the storage's size.
        basis: The measured loss of free space.
    """

    storage: Storage
    swing: float
    days: int
    basis: Basis


def find_peak_candidates(storages: list[Storage], weeks: list[History]) -> Iterator[Candidate]:
    """Yield the storages whose maxima are worth a request. `weeks` has each storage's averages."""
    for storage, week in zip(storages, weeks, strict=True):
        has_fallen = _measure_fall(week) > MIN_AVERAGED_FALL_RATIO * get_free_space(storage)
        if has_fallen and storage.fullness >= MIN_USAGE_RATIO:
            # A call about machines has only the week of the directory that holds their disks.
            for other in storages:
                if holds_archives(other) and is_same_file_system(storage, other):
                    yield Candidate(other, week)


def prefetch_maxima(reader: ClusterReader, candidates: list[Candidate]) -> None:
    reader.prefetch(*(build_history_endpoint(c.storage, MONTH_OF_MAXIMA) for c in candidates))


def fetch_peaks(reader: ClusterReader, candidates: list[Candidate]) -> Iterator[BackupPeak]:
    """Yield the peaks that will fill their storages. Not even a timeout is recorded as a gap."""
    for storage, week in candidates:
        if reader.peek(build_history_endpoint(storage, MONTH_OF_MAXIMA)):
            maxima = fetch_history(reader, storage, MONTH_OF_MAXIMA)
            if peak := _find_peak(storage, week, maxima):
                yield peak


def holds_archives(storage: Storage) -> bool:
    return "backup" in storage.content and storage.type != "pbs"


def _find_peak(storage: Storage, week: History, maxima: History) -> BackupPeak | None:
    windows = _split_into_windows(maxima)
    if not all(windows):
        return None
    free = get_free_space(storage)
    swing = min(map(_measure_fall, windows[:RECURRING_WEEKS])) + _measure_hidden_swing(week, maxima)
    free_at_peaks = [min(row.free for row in window) for window in windows]
    free_between_peaks = [max(row.free for row in window) for window in windows]
    # A peak that has hit the size rises no more.
    free_by_week = max(free_at_peaks, free_between_peaks, key=_measure_weekly_loss)
    weekly_loss = _measure_weekly_loss(free_by_week)
    if swing < MIN_SWING_RATIO * free or weekly_loss <= 0:
        return None
    room = max(
        free_at_peaks[0],
        free_at_peaks[1] - weekly_loss,  # the last week's peak may have been a one-off
        free - swing,  # space may have been freed since
    )
    loss = free_by_week[-1] - free_by_week[0]
    is_of_peaks = free_by_week is free_at_peaks
    basis = Basis(loss, 7 * RECURRING_WEEKS, weekly_loss / 7, is_loss=True, is_of_peaks=is_of_peaks)
    return BackupPeak(storage, swing, int(room / weekly_loss * WEEK / DAY), basis)


def _split_into_windows(maxima: History) -> list[History]:
    """Return the rows of each of the last four weeks, the latest first.

    The weeks count back from the last row, which can be half a day old on Proxmox VE 8.
    """
    return [
        [row for row in maxima if 0 <= maxima[-1].time - age * WEEK - row.time <= WINDOW]
        for age in range(RECURRING_WEEKS + 1)
    ]


def _measure_fall(history: History) -> float:
    return measure_largest_fall([row.used for row in history])


def _measure_hidden_swing(week: History, maxima: History) -> float:
    """Return the bytes by which every recent maximum exceeds the lowest usage within its row.

    On Proxmox VE 8, the month's rows end at 00:00 and 12:00 UTC. If a nightly backup runs across
    either time, every row has a part of the archive, and the maxima fall only by the rest.
    """
    excesses = []
    recent = [row for row in maxima if row.time >= week[0].time]
    for previous, maximum in pairwise(recent):
        if usages := [row.used for row in week if previous.time < row.time <= maximum.time]:
            excesses.append(maximum.used - min(usages))
    return min(excesses, default=0)


def _measure_weekly_loss(free_by_week: list[float]) -> float:
    """Return the smallest loss from one week to the next. The median would count two copies."""
    return min(earlier - later for later, earlier in pairwise(free_by_week))
