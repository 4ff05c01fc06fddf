"""When each storage will be full, or else how its usage has changed."""

from dataclasses import replace
from typing import NamedTuple

from ...models import Storage
from ...transport.reader import ClusterReader
from .growth import (
    FORECAST_NOTICE_DAYS,
    Surge,
    classify_usage_trend,
    find_surge,
    forecast_days_left,
    is_harmless_cycle,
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

# Above this usage, writes may fail at any moment, and "full in 20 days" would be misleading.
FORECAST_MAX_USAGE_RATIO = 0.98
TREND_MIN_USAGE_RATIO = 0.5  # from this usage on, a storage without a forecast states its trend


class Forecast(NamedTuple):
    """A storage with `full_in_days` or its trend filled in, and the surge behind that, if any."""

    storage: Storage
    surge: Surge | None = None


def fetch_forecasts(
    reader: ClusterReader, storages: list[Storage], shows_every_date: bool
) -> list[Forecast]:
    """Return a forecast for each storage, from a week of RRD data.

    A date that the answer would show is checked against the month's data, which can reveal a weekly
    cycle. Without `shows_every_date`, the answer shows a date only in a finding.
    """
    reader.prefetch(*map(build_history_endpoint, filter(_needs_forecast, storages)))
    forecasts = [_fetch_forecast_from_week(reader, storage) for storage in storages]
    dated = [f.storage for f in forecasts if _needs_month(f, shows_every_date)]
    reader.prefetch(*(build_history_endpoint(storage, "month") for storage in dated))
    return [
        _fetch_forecast_from_month(reader, forecast.storage)
        if _needs_month(forecast, shows_every_date)
        else forecast
        for forecast in forecasts
    ]


def _needs_forecast(storage: Storage) -> bool:
    return bool(storage.active and storage.used) and storage.fullness < FORECAST_MAX_USAGE_RATIO


def _needs_month(forecast: Forecast, shows_every_date: bool) -> bool:
    storage, surge = forecast
    if surge or storage.full_in_days is None:
        return False
    return shows_every_date or storage.full_in_days <= FORECAST_NOTICE_DAYS or storage.is_full


def _fetch_forecast_from_week(reader: ClusterReader, storage: Storage) -> Forecast:
    if not _needs_forecast(storage):
        return Forecast(storage)
    week = fetch_history(reader, storage)
    current = get_current_measurement(storage, reader.now)
    surge = find_surge(week, storage, reader.now)
    days = 0 if surge else forecast_days_left(week, current.free)
    if days is None:
        return Forecast(_add_trend(storage, week, current))
    return Forecast(replace(storage, full_in_days=days, usage_trend="growing"), surge)


def _fetch_forecast_from_month(reader: ClusterReader, storage: Storage) -> Forecast:
    """Withdraw the date of a weekly cycle. If the month's data is missing, the date stands."""
    week = fetch_history(reader, storage)
    current = get_current_measurement(storage, reader.now)
    if is_harmless_cycle(week, fetch_history(reader, storage, "month"), current):
        storage = _add_trend(replace(storage, full_in_days=None, usage_trend=None), week, current)
    return Forecast(storage)


def _add_trend(storage: Storage, history: History, current: Measurement) -> Storage:
    if storage.fullness < TREND_MIN_USAGE_RATIO:
        return storage
    week = select_last_week(history, current)
    trend = classify_usage_trend(week)
    past_usage = summarize_past_usage(week) if trend == "irregular" else None
    return replace(storage, usage_trend=trend, past_usage=past_usage)
