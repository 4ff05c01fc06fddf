"""Fetch the storages' histories, and choose the date or trend that each storage shows.

Each storage's history gives an `Outlook`. Of the storages that share their free space, the earliest
date counts for all, unless it is distant and the recent loss of one of them contradicts it. The
peak of a backup storage can then bring that date forward.
"""

import math
from dataclasses import replace
from typing import NamedTuple

from ...models import Storage, UsageGrowth
from ...transport.reader import ClusterReader
from ..storage.history import (
    History,
    build_history_endpoint,
    fetch_history,
    get_current_measurement,
)
from ..storage.shared_space import (
    fetch_sharers,
    fetch_storages_in_same_space,
    is_same_file_system,
    list_neighbours,
    list_possible_sharers,
)
from .backup_peaks import (
    BackupPeak,
    fetch_peaks,
    find_peak_candidates,
    holds_archives,
    prefetch_maxima,
)
from .growth import FORECAST_NOTICE_DAYS, Growth
from .outlook import Outlook, build_outlook
from .series import Basis
from .trends import classify_usage_trend, select_last_week, summarize_past_usage

# Above this usage, writes may fail at any moment, and "full in 20 days" would be misleading.
FORECAST_MAX_USAGE_RATIO = 0.98
TREND_MIN_USAGE_RATIO = 0.5  # from this usage on, a storage without a forecast states its trend
MIN_OWN_GROWTH_RATIO = 0.5  # of the growth behind a date; less does not explain that date
SAME_USAGE_RATIO = 0.001  # a node measures its storages in turn
# A loss that leaves more time contradicts no date, or each uploaded ISO would hide one for a week.
RELEVANT_LOSS_DAYS = 60
# A weekly step can fill a storage up to a week earlier than its average rate would.
STEP_NOTICE_DAYS = FORECAST_NOTICE_DAYS + 7


class Forecast(NamedTuple):
    """A storage with `full_in_days` or its trend filled in.

    Attributes:
        is_filled_by_others: Whether other data is known to explain the date.
        growing_sharer: The name of the storage that holds this data, or "" if none does.
        peak: The peak that the date is for, if any.
    """

    storage: Storage
    is_filled_by_others: bool = False
    growing_sharer: str = ""
    peak: BackupPeak | None = None


def prefetch_histories(reader: ClusterReader, storages: list[Storage]) -> None:
    reader.prefetch(*(build_history_endpoint(s) for s in storages if _needs_forecast(s, storages)))


def fetch_forecasts(
    reader: ClusterReader, storages: list[Storage], shows_every_date: bool
) -> list[Forecast]:
    """Return a forecast for each storage, from a week of RRD data.

    The month's data is read where weekly steps, a weekly cycle or a peak could change the answer.
    Without `shows_every_date`, the answer shows a date only in a finding.
    """

    def has_shown_date(outlook: Outlook) -> bool:
        if outlook.growth is None:
            return False
        return shows_every_date or _is_date_in_finding(outlook.storage, outlook.growth, storages)

    def needs_month(outlook: Outlook) -> bool:
        return not outlook.has_surge and (
            has_shown_date(outlook) or _may_have_weekly_steps(outlook)
        )

    prefetch_histories(reader, storages)
    weeks = [fetch_history(reader, s) if _needs_forecast(s, storages) else [] for s in storages]
    candidates = list(find_peak_candidates(storages, weeks))
    prefetch_maxima(reader, candidates)
    from_week = [
        build_outlook(storage, week, [], reader.now)
        for storage, week in zip(storages, weeks, strict=True)
    ]
    to_check = filter(needs_month, from_week)
    reader.prefetch(*(build_history_endpoint(outlook.storage, "month") for outlook in to_check))
    with_month = [
        _fetch_with_month(reader, outlook.storage, week) if needs_month(outlook) else outlook
        for outlook, week in zip(from_week, weeks, strict=True)
    ]
    with_shown_dates = [o if has_shown_date(o) else o._replace(growth=None) for o in with_month]
    neighbours = list_neighbours(with_shown_dates, lambda outlook: outlook.storage)
    forecasts = [
        _fetch_forecast(reader, shown, week, nearby, is_growing=outlook.growth is not None)
        for outlook, shown, week, nearby in zip(
            with_month, with_shown_dates, weeks, neighbours, strict=True
        )
    ]
    for peak in fetch_peaks(reader, candidates):
        space = fetch_storages_in_same_space(reader, peak.storage, storages)
        for position, storage in enumerate(storages):
            if storage in space:
                forecasts[position] = _date_by_peak(forecasts[position], peak)
    return forecasts


def has_good_news(storage: Storage) -> bool:
    has_distant_date = (storage.full_in_days or 0) > FORECAST_NOTICE_DAYS
    return has_distant_date or storage.usage_trend in ("steady", "falling")


def withhold_good_news(storage: Storage) -> Storage:
    """Remove what would reassure the reader about a space that had no room for a backup."""
    if has_good_news(storage):
        return replace(storage, full_in_days=None, usage_trend=None, growth=None)
    return storage


def rank_by_date(storage: Storage) -> float:
    return math.inf if storage.full_in_days is None else storage.full_in_days


def _needs_forecast(storage: Storage, storages: list[Storage]) -> bool:
    """Whether to read a storage's RRD data. A root disk, which has no type, has none."""
    if not (storage.type and storage.used and _can_have_date(storage)):
        return False
    # A call about machines does not ask whether the backup storage beside their disks is active.
    return storage.active or any(s.active for s in list_possible_sharers(storage, storages))


def _can_have_date(storage: Storage) -> bool:
    is_measured = bool(storage.total) and storage.active is not False
    return is_measured and storage.fullness < FORECAST_MAX_USAGE_RATIO


def _is_date_in_finding(storage: Storage, growth: Growth, storages: list[Storage]) -> bool:
    space = [storage, *list_possible_sharers(storage, storages)]
    return growth.days <= FORECAST_NOTICE_DAYS or any(s.is_full for s in space)


def _may_have_weekly_steps(outlook: Outlook) -> bool:
    """Whether the last week's loss would matter if the month shows that it recurs."""
    has_date = outlook.growth and not _is_contradicted(outlook.growth, outlook)
    return outlook.days_at_weekly_loss <= (STEP_NOTICE_DAYS if has_date else RELEVANT_LOSS_DAYS)


def _is_contradicted(growth: Growth, outlook: Outlook) -> bool:
    """Whether a date may be false comfort. One that is near enough for a finding always stands."""
    days_at_loss = min(outlook.days_at_daily_loss, outlook.days_at_weekly_loss)
    is_distant = growth.days > FORECAST_NOTICE_DAYS
    return is_distant and days_at_loss <= min(growth.days / 2, RELEVANT_LOSS_DAYS)


def _fetch_with_month(reader: ClusterReader, storage: Storage, week: History) -> Outlook:
    return build_outlook(storage, week, fetch_history(reader, storage, "month"), reader.now)


def _fetch_forecast(
    reader: ClusterReader,
    outlook: Outlook,
    week: History,
    outlooks: list[Outlook],
    is_growing: bool,
) -> Forecast:
    """Judge a storage together with its sharers, and otherwise state its trend.

    The outlooks have only the dates that the answer shows. `is_growing` also counts a hidden one.
    """
    storage = outlook.storage
    if not _can_have_date(storage):
        return Forecast(storage)
    storages = [other.storage for other in outlooks]
    space = [outlook, *_fetch_relevant_sharers(reader, outlook, outlooks)]
    growth = min((member.growth for member in space if member.growth), default=None)
    if growth and not any(_is_contradicted(growth, member) for member in space):
        return _build_dated_forecast(outlook, growth, space, storages)
    week = select_last_week(week, get_current_measurement(storage, reader.now))
    # A withheld date must not become other good news, such as "steady".
    if (growth or is_growing) and week:
        return Forecast(_add_trend(storage, "irregular", week))
    if storage.fullness >= TREND_MIN_USAGE_RATIO and _needs_forecast(storage, storages):
        return Forecast(_add_trend(storage, classify_usage_trend(week), week))
    # The trends' tolerances are shares of the size, within which a small usage can triple.
    return Forecast(replace(storage, past_usage=summarize_past_usage(week)) if week else storage)


def _fetch_relevant_sharers(
    reader: ClusterReader, outlook: Outlook, outlooks: list[Outlook]
) -> list[Outlook]:
    """Return the outlooks of a storage's sharers, without a request if they can change nothing."""
    storages = [other.storage for other in outlooks]
    others = _select_outlooks(outlooks, list_possible_sharers(outlook.storage, storages))
    has_date = any(member.growth for member in [outlook, *others])
    if not has_date or all(_is_duplicate(outlook, other) for other in others):
        return []
    return _select_outlooks(others, fetch_sharers(reader, outlook.storage, storages))


def _select_outlooks(outlooks: list[Outlook], storages: list[Storage]) -> list[Outlook]:
    ids = set(map(id, storages))  # comparing the storages field by field is slow
    return [outlook for outlook in outlooks if id(outlook.storage) in ids]


def _is_duplicate(first: Outlook, second: Outlook) -> bool:
    """Whether two storages have the same usage and date, like two namespaces of a datastore."""
    if not (first.growth and second.growth):
        return False
    return first.growth.days == second.growth.days and _has_same_usage(
        first.storage, second.storage
    )


def _has_same_usage(first: Storage, second: Storage) -> bool:
    return math.isclose(first.used or 0, second.used or 0, rel_tol=SAME_USAGE_RATIO)


def _build_dated_forecast(
    outlook: Outlook, growth: Growth, space: list[Outlook], storages: list[Storage]
) -> Forecast:
    """`space` begins with the `outlook`, so its own measurement is shown if it gives the date."""
    source, shown = next(
        (member.storage, member.growth)
        for member in space
        if member.growth and member.growth.days == growth.days
    )
    sharers = [member.storage for member in space]
    sharers += [other for other in storages if is_same_file_system(other, outlook.storage)]
    measured = replace(
        _build_usage_growth(source, shown.basis),
        is_in_steps=shown.is_weekly,
        can_fill_during_backup=any(map(holds_archives, sharers)),
    )
    forecast = Forecast(_add_date(outlook.storage, growth.days, measured))
    min_pace = MIN_OWN_GROWTH_RATIO * growth.pace
    growing = [member.storage for member in space if member.own_pace > min_pace]
    if sharer := _choose_growing_sharer(outlook.storage, growing):
        return forecast._replace(is_filled_by_others=True, growing_sharer=sharer)
    has_hardly_grown = outlook.recent_pace is not None and outlook.recent_pace < min_pace
    return forecast._replace(is_filled_by_others=has_hardly_grown and not growing)


def _date_by_peak(forecast: Forecast, peak: BackupPeak) -> Forecast:
    """Bring a date forward, or create one if it is near enough for a finding."""
    storage = forecast.storage
    days = storage.full_in_days
    is_relevant = peak.days <= FORECAST_NOTICE_DAYS if days is None else peak.days < days
    if not (is_relevant and _can_have_date(storage)):
        return forecast
    measured = _build_usage_growth(peak.storage, peak.basis)
    measured = replace(measured, peak=round(peak.swing), can_fill_during_backup=True)
    return Forecast(_add_date(storage, peak.days, measured), peak=peak)


def _build_usage_growth(source: Storage, basis: Basis) -> UsageGrowth:
    return UsageGrowth(
        storage=source.storage,
        amount=round(basis.amount),
        days=round(basis.days, 2),
        is_loss_of_free_space=basis.is_loss,
        is_of_peaks=basis.is_of_peaks,
        level_days=basis.level_days,
        assumed_per_day=round(basis.rate),
    )


def _add_date(storage: Storage, days: int, growth: UsageGrowth) -> Storage:
    return replace(
        storage, full_in_days=days, growth=growth, usage_trend="growing", past_usage=None
    )


def _choose_growing_sharer(storage: Storage, growing: list[Storage]) -> str:
    """Return the name of the storage whose growth explains a date, or "" for `storage` itself.

    Several can show the same growth: a ZFS dataset's usage includes its children's, and the
    namespaces of a backup datastore all have the datastore's.
    """
    if not growing:
        return ""
    smallest = min(growing, key=lambda member: member.used or 0)
    return "" if storage in growing and _has_same_usage(storage, smallest) else smallest.storage


def _add_trend(storage: Storage, trend: str, week: History) -> Storage:
    past_usage = summarize_past_usage(week) if trend == "irregular" else None
    return replace(storage, usage_trend=trend, past_usage=past_usage)
