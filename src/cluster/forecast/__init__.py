"""When each storage will be full if its growth continues, or else how its usage has changed.

The input is a storage's RRD data, from `storage/history`. Read the modules in this order:

1. `forecasts`: the entry point, which decides what is requested and which date is shown.
2. `outlook`: what one storage's history predicts.
3. `growth` and `recurrence`: the date, and which rises count for it.
4. `free_space`, `cycles` and `surges`: what else gives a date, or withholds one.
5. `backup_peaks`: an earlier date for a backup storage.
6. `trends`: what is said of a storage without a date.

`series` has the measurements that they share. The terms are:

- date: the whole days until the free space runs out, as in `Storage.full_in_days`.
- basis: the measured growth behind a date, and the rate that the date assumes.
- week, month: the RRD rows of that timeframe. They hold averages, unless they are called maxima.
- peak: the highest usage in a period. A backup's peak recurs with each run of its job.
- rise: the increase of the peak from one period to the next.
- growth: rises that recur, unlike that of a single copy. A `Growth` can also stand for a surge.
- weekly step: a large part of a week's rise that comes within one day, as from a weekly job.
- loss: a fall of the free space, whether the storage or other data in its pool took it.
- rate, pace: growth per day, in bytes and as a fraction of today's free space.
- surge: two days in a row that each took more space than is free now.
- cycle: usage that rises, and falls back at least once a week, as with fstrim.
- swing: the space that a backup's peak takes and gives back.
- room: the space that is still free at such a peak.
- sharer: another storage that uses the same free space (`storage/shared_space`).
- outlook: the evidence for and against one storage's date, before its sharers are considered.
- trend: the last week in a word, such as "steady" or "irregular".
"""
