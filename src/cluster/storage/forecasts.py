"""When each storage will be full, or else how its usage has changed.

A storage's own usage (`growth`) and the loss of its free space (`free_space`) can each give a date.
The earliest date counts, also for the storages that share the free space.
"""

import math
from dataclasses import replace
from typing import NamedTuple

from ...models import Storage
from ...transport.reader import ClusterReader
from .free_space import find_surge_of_loss, forecast_days_from_loss
from .growth import (
    FORECAST_NOTICE_DAYS,
    Surge,
    classify_usage_trend,
    find_surge,
    forecast_days_left,
    is_harmless_cycle,
    measure_daily_growth,
    select_last_week,
    summarize_past_usage,
)
from .history import (
    History,
    Measurement,
    build_history_endpoint,
    fetch_history,
    get_current_measurement,
)
from .shared_space import fetch_sharers, get_free_space, list_possible_sharers

# Above this usage, writes may fail at any moment, and "full in 20 days" would be misleading.
FORECAST_MAX_USAGE_RATIO = 0.98
TREND_MIN_USAGE_RATIO = 0.5  # from this usage on, a storage without a forecast states its trend
MIN_OWN_GROWTH_RATIO = 0.5  # of the free space; less growth by the date does not explain that date


class Forecast(NamedTuple):
    """A storage with `full_in_days` or its trend filled in.

    Attributes:
        surge: The surge behind the date, if any.
        daily_growth: The bytes per day by which its own usage has grown, or None if unknown.
    """

    storage: Storage
    surge: Surge | None = None
    daily_growth: float | None = None

    @property
    def is_filled_by_others(self) -> bool:
        """Whether the storage's own growth is known to be far from explaining its date."""
        storage = self.storage
        if storage.full_in_days is None or self.daily_growth is None:
            return False
        free = get_free_space(storage) if storage.available is None else storage.available
        return self.daily_growth * (storage.full_in_days + 1) < MIN_OWN_GROWTH_RATIO * free


def prefetch_histories(reader: ClusterReader, storages: list[Storage]) -> None:
    reader.prefetch(*(build_history_endpoint(s) for s in storages if _needs_forecast(s, storages)))


def fetch_forecasts(
    reader: ClusterReader, storages: list[Storage], shows_every_date: bool
) -> list[Forecast]:
    """Return a forecast for each storage, from a week of RRD data.

    A date that the answer would show is checked against the month's data, which can reveal a weekly
    cycle. Without `shows_every_date`, the answer shows a date only in a finding.
    """

    def has_shown_date(storage: Storage) -> bool:
        if storage.full_in_days is None:
            return False
        return shows_every_date or _is_date_in_finding(storage, storages)

    def needs_month(forecast: Forecast) -> bool:
        return has_shown_date(forecast.storage) and not forecast.surge

    prefetch_histories(reader, storages)
    forecasts = [
        _fetch_forecast(reader, storage, month=[])
        if _needs_forecast(storage, storages)
        else Forecast(storage)
        for storage in storages
    ]
    to_check = filter(needs_month, forecasts)
    reader.prefetch(*(build_history_endpoint(forecast.storage, "month") for forecast in to_check))
    forecasts = [
        _fetch_forecast(reader, storage, fetch_history(reader, storage, "month"))
        if needs_month(forecast)
        else forecast
        for storage, forecast in zip(storages, forecasts, strict=True)
    ]
    dated = [forecast.storage for forecast in forecasts if has_shown_date(forecast.storage)]
    return [_fetch_with_earliest_date(reader, forecast, dated, storages) for forecast in forecasts]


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


def _is_date_in_finding(storage: Storage, storages: list[Storage]) -> bool:
    space = [storage, *list_possible_sharers(storage, storages)]
    return rank_by_date(storage) <= FORECAST_NOTICE_DAYS or any(s.is_full for s in space)


def _fetch_forecast(reader: ClusterReader, storage: Storage, month: History) -> Forecast:
    """Forecast from the week's data. Without rows for the `month`, no weekly cycle is found."""
    week = fetch_history(reader, storage)
    current = get_current_measurement(storage, reader.now)
    surge = find_surge(week, storage, reader.now) or find_surge_of_loss(week, storage, reader.now)
    days = 0 if surge else _find_earlier_date(week, month, current)
    storage = _add_trend(storage, week, current) if days is None else _add_date(storage, days)
    return Forecast(storage, surge, measure_daily_growth(week))


def _find_earlier_date(week: History, month: History, current: Measurement) -> int | None:
    """Return the days left by the storage's own usage or by its free space, whichever are fewer."""
    by_usage = forecast_days_left(week, current.free)
    if by_usage is not None and is_harmless_cycle(week, month, current):
        by_usage = None
    by_loss = forecast_days_from_loss(week, month, current)
    return min((days for days in (by_usage, by_loss) if days is not None), default=None)


def _fetch_with_earliest_date(
    reader: ClusterReader, forecast: Forecast, dated: list[Storage], storages: list[Storage]
) -> Forecast:
    """Give a storage the earliest date of the `dated` storages that share its free space."""
    storage = forecast.storage
    earlier_dates = {
        other.storage: other.full_in_days
        for other in list_possible_sharers(storage, dated)
        if other.full_in_days is not None and other.full_in_days < rank_by_date(storage)
    }
    if not (earlier_dates and _can_have_date(storage)):
        return forecast
    sharers = fetch_sharers(reader, storage, storages)
    dates = [earlier_dates[s.storage] for s in sharers if s.storage in earlier_dates]
    return forecast._replace(storage=_add_date(storage, min(dates))) if dates else forecast


def _add_date(storage: Storage, days: int) -> Storage:
    return replace(storage, full_in_days=days, usage_trend="growing", past_usage=None)


def _add_trend(storage: Storage, history: History, current: Measurement) -> Storage:
    if storage.fullness < TREND_MIN_USAGE_RATIO:
        return storage
    week = select_last_week(history, current)
    trend = classify_usage_trend(week)
    past_usage = summarize_past_usage(week) if trend == "irregular" else None
    return replace(storage, usage_trend=trend, past_usage=past_usage)
