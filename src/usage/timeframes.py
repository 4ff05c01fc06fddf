"""Chooses the RRD timeframe (hour, day, week, month or year) to request for a period."""

from typing import TypedDict

from ..history.stop_times import REACH_BY_TIMEFRAME
from ..text.period import Span
from ..text.times import DAY, HOUR, MINUTE
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader


class Version(TypedDict, total=False):
    """The response of /version."""

    version: str  # Example: 9.1.2


# The node that we connect to serves all RRD data, so only its version matters.
VERSION: Endpoint[Version] = Endpoint("version", timeout=DETAIL_TIMEOUT)
# How far back each timeframe reaches, finest first. See create_rrd_data in pve-cluster's RRD.pm.
TIMEFRAME_SECONDS_BEFORE_PVE_9 = {
    "hour": 70 * MINUTE,
    "day": 35 * HOUR,
    "week": 210 * HOUR,
    "month": 35 * DAY,
}


def fetch_timeframe(reader: ClusterReader, period: Span) -> str:
    """Return the most detailed RRD timeframe that reaches back to the start of a period."""
    version = str(reader.fetch_dict(VERSION).get("version"))
    timeframes = (
        TIMEFRAME_SECONDS_BEFORE_PVE_9 if version.startswith(("7.", "8.")) else REACH_BY_TIMEFRAME
    )
    age = int(reader.now) - period.start
    return next((timeframe for timeframe, seconds in timeframes.items() if age <= seconds), "year")
