"""Test the lines of the usage table on the days on which the clocks change."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from src.diagnostics.usage.records import Record
from src.diagnostics.usage.samples import parse_samples, summarize
from src.diagnostics.usage.table import format_usage_table
from src.models import Machine
from src.text.period import Span
from src.text.times import HOUR, MINUTE, TimeFormatter

MACHINE = Machine(vm_id=100, name="web", node="pve1", type="qemu", status="running")


def build_lines(zone, since, hours, step=MINUTE):
    """Return the lines for a machine whose CPU usage is 1% in the first hour, then 2% and so on."""
    start = int(datetime.fromisoformat(since).replace(tzinfo=ZoneInfo(zone)).timestamp())
    period = Span(start, start + hours * HOUR)
    rows = [
        {"time": time + step, "cpu": (1 + (time - start) // HOUR) / 100}
        for time in range(start - start % step, period.end, step)
    ]
    samples = parse_samples(rows, period, for_table=True)
    record = Record(summarize(samples), {}, {}, samples=samples)
    table = format_usage_table(MACHINE, record, period, TimeFormatter(period.end, ZoneInfo(zone)))
    return [line.strip() for line in table.text.splitlines()[2:]]


def test_the_repeated_hour_has_a_line_of_its_own():
    assert build_lines("Europe/Berlin", "2026-10-25T01:00", 4) == [
        "Sun 2026-10-25 01:00 CEST | 1% (1%)",
        "Sun 2026-10-25 02:00 CEST | 2% (2%)",
        "Sun 2026-10-25 02:00 CET | 3% (3%)",
        "Sun 2026-10-25 03:00 | 4% (4%)",
    ]


def test_lines_of_ten_minutes_keep_the_repeated_hour_apart():
    lines = build_lines("Europe/Berlin", "2026-10-25T02:30", 1)
    assert [line[15:].partition(" | ")[0] for line in lines] == [
        *(f"02:{minute}0 CEST" for minute in (3, 4, 5)),
        *(f"02:{minute}0 CET" for minute in (0, 1, 2)),
    ]


def test_the_skipped_hour_has_no_line():
    assert build_lines("Europe/Berlin", "2027-03-28T00:00", 4) == [
        "Sun 2027-03-28 00:00 CET | 1% (1%)",
        "Sun 2027-03-28 01:00 CET | 2% (2%)",
        "Sun 2027-03-28 03:00 | 3% (3%)",
        "Sun 2027-03-28 04:00 | 4% (4%)",
    ]


@pytest.mark.parametrize("step", [30 * MINUTE, 3 * HOUR, 6 * HOUR])
@pytest.mark.parametrize(("days", "line_count"), [(3, 12), (5, 5)])
@pytest.mark.parametrize(
    ("zone", "since", "extra_hours"),
    [
        ("Europe/Berlin", "2026-10-24", 1),
        ("Europe/Berlin", "2027-03-27", -1),
        ("Australia/Adelaide", "2027-04-03", 1),
        ("Australia/Adelaide", "2026-10-03", -1),
        ("America/Havana", "2026-10-31", 1),  # midnight is repeated
        ("America/Santiago", "2026-09-05", -1),  # midnight is skipped
    ],
)
def test_a_longer_or_shorter_line_is_complete(zone, since, extra_hours, days, line_count, step):
    lines = build_lines(zone, since, days * 24 + extra_hours, step)
    assert len({line.partition(" | ")[0] for line in lines}) == len(lines) == line_count
    assert not any("only" in line or "no data" in line for line in lines)


def test_a_shortened_line_without_a_row_of_its_own_is_not_called_empty():
    lines = build_lines("America/St_Johns", "2027-03-13", 71, step=6 * HOUR)
    assert lines[3:5] == ["Sat 2027-03-13 18:00 NST | 21%", "Sun 2027-03-14 06:00 | 27%"]


def test_a_repeated_midnight_on_the_first_day_has_a_line_of_its_own():
    assert build_lines("America/Havana", "2026-11-01T00:00", 4) == [
        "Sun 2026-11-01 00:00 CDT | 1% (1%)",
        "Sun 2026-11-01 00:00 CST | 2% (2%)",
        "Sun 2026-11-01 01:00 | 3% (3%)",
        "Sun 2026-11-01 02:00 | 4% (4%)",
    ]
