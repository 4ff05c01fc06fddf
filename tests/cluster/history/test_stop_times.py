"""Test that a machine's stop time is inferred from RRD data as precisely as the data allows."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from src.cluster.history.runs import Run
from src.cluster.history.stop_times import StopQuery, fetch_stop_windows
from src.cluster.tasks.task import Task
from src.models import Machine
from src.transport.endpoint import Endpoint
from tests.support.random_values import HYPOTHESIS_SETTINGS
from tests.support.replay import Row

NOW = 1_798_034_700
MINUTE, HOUR, DAY = 60, 3600, 86_400
TIMEFRAMES = {"hour": HOUR, "day": DAY, "week": 7 * DAY, "month": 30 * DAY, "year": 365 * DAY}
RRD_STEPS = {  # seconds per RRD row, by Proxmox VE version and timeframe
    "9.2": dict(zip(TIMEFRAMES, (MINUTE, MINUTE, HOUR // 2, HOUR // 2, 6 * HOUR), strict=True)),
    "8.4": dict(zip(TIMEFRAMES, (MINUTE, HOUR // 2, 3 * HOUR, 12 * HOUR, 7 * DAY), strict=True)),
}
VM = Machine(vm_id=100, node="pve1", type="qemu", status="stopped")


def build_task(kind: str, began: int, ended: int) -> Task:
    return Task("UPID:pve1", kind, "OK", began, ended, "pve1", "100", "root@pam")


class FakeRrd:
    """RRD data for a machine that ran during the given (start, end) intervals."""

    def __init__(self, version: str, *runs: tuple[int, int]) -> None:
        self.steps, self.runs, self.now = RRD_STEPS[version], runs, NOW
        self.reporting = {VM.node}

    def fetch_many(self, sources: dict[int, Endpoint]):
        return {vm_id: self._respond(source) for vm_id, source in sources.items()}

    def _respond(self, source: Endpoint):
        timeframe = source.path.partition("timeframe=")[2]
        step = self.steps[timeframe]
        last = NOW // step * step
        times = range(last - TIMEFRAMES[timeframe] - step, last + 1, step)
        return source.parse([self._build_row(time, step) for time in times])

    def _build_row(self, time: int, step: int) -> Row:
        """Return an RRD row. The row has metrics if the machine ran for at least half of `step`."""
        ran = sum(max(0, min(time, end) - max(time - step, start)) for start, end in self.runs)
        return {"time": time, "maxcpu": 1} | ({"cpu": 0.1} if ran >= step / 2 else {})


@pytest.mark.parametrize("version", RRD_STEPS)
@HYPOTHESIS_SETTINGS
@given(st.integers(0, 300 * DAY), st.integers(10 * MINUTE, 300 * DAY), st.booleans())
def test_the_stop_time_is_accurate_to_one_rrd_step(
    version: str, ago: int, ran: int, backed_up: bool
) -> None:
    ended = NOW - 5 * MINUTE - ago
    started = ended - ran
    backup = (ended + ago // 2, ended + ago // 2 + ago // 10)  # starts QEMU without a task
    rrd = FakeRrd(version, (started, ended), *[backup] * backed_up)
    later = [build_task("vzdump", *backup)] * backed_up
    run = Run("pve1", started, build_task("qmstart", started, started), end=NOW)
    (window,) = fetch_stop_windows(rrd, [StopQuery(VM.path, run, later)], list(TIMEFRAMES))
    assert window.earliest <= ended <= window.latest
    if started > NOW - TIMEFRAMES["year"] + 7 * DAY:  # otherwise the RRD has lost part of the run
        step = next(
            rrd.steps[name]
            for name, reach in TIMEFRAMES.items()
            if ago + ran < reach / 2 or name == "year"
        )
        assert abs(window.time - ended) <= step
