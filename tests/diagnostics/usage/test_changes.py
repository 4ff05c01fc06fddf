"""Test which courses of usage count as a lasting change."""

import random

import pytest

from src.diagnostics.usage.changes import detect_steps
from src.diagnostics.usage.samples import Metric, parse_samples
from src.text.period import Span
from tests.support.cluster import GIB
from tests.support.periods import build_period_scenarios
from tests.support.rrd import UNLIMITED_SPAN, build_minute_rows


def add_noise(level, minutes, spread=0.15):
    generator = random.Random(minutes)
    return [level * generator.uniform(1 - spread, 1 + spread) for _ in range(minutes)]


def detect_in_values(values, **options):
    return detect_steps(parse_samples(build_minute_rows(*values, **options), UNLIMITED_SPAN))


@pytest.mark.parametrize(
    "before",
    [
        add_noise(0.03, 200),
        add_noise(0.03, 100) + [1.0] * 15 + add_noise(0.03, 85),
        add_noise(0.03, 50) + ["off"] * 50 + add_noise(0.03, 100),
    ],
    ids=["noise", "an earlier burst", "an earlier stop"],
)
def test_a_step_is_found_at_its_minute(before):
    step = detect_in_values(before + add_noise(0.18, 40))[Metric.CPU]
    assert (step.before, step.after) == pytest.approx((0.03, 0.18), abs=0.01)
    assert step.span == (200 * 60, 240 * 60)


def test_a_fall_in_memory_is_a_change():
    steps = detect_in_values([4 * GIB] * 60 + [2 * GIB] * 60, field="mem")
    assert steps == {Metric.MEMORY: (4 * GIB, 2 * GIB, (3600, 7200))}


NO_CHANGES = {
    "noise": add_noise(0.3, 240, spread=0.9),
    "a small step": [0.01] * 120 + [0.04] * 120,
    "a burst": [0.03] * 100 + [0.9] * 40 + [0.03] * 100,
    "a burst that has just begun": [0.03] * 230 + [0.9] * 10,
    "a burst that has just ended": [0.03] * 180 + [0.9] * 57 + [0.03] * 3,
    "a burst at the start": [0.9] * 20 + [0.03] * 220,
    "a start": ["off"] * 120 + [0.5] * 120,
    "a slow boot": ["off"] * 100 + [0.9] * 30 + [0.03] * 110,
    "a restart": [0.5] * 100 + [None] * 10 + [0.03] * 130,
    "a stop": [0.03] * 100 + [0.5] * 100 + ["off"] * 40,
    "a gradual rise": [minute / 300 for minute in range(240)],
}


@pytest.mark.parametrize("values", NO_CHANGES.values(), ids=NO_CHANGES)
def test_other_courses_are_no_change(values):
    assert not detect_in_values(values)


def test_the_daily_rhythm_of_a_real_node_and_its_guests_is_no_change():
    responses = build_period_scenarios("quiet-evening")[-1].recorded["before"]
    days = [response["data"] for path, response in responses.items() if "timeframe=day" in path]
    assert len(days) == 9
    for rows in days:
        for hours in (6, 18, 24):
            end = rows[-1]["time"]
            assert not detect_steps(parse_samples(rows, Span(end - hours * 3600, end)))
