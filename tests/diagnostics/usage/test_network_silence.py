"""Test the statement that Proxmox counted nothing sent by a running node's network cards."""

import pytest

from src.diagnostics.usage.network_silence import detect_network_silences
from src.diagnostics.usage.samples import parse_samples
from tests.support.overrides import set_response, set_row
from tests.support.periods import list_section
from tests.support.rrd import (
    DAY,
    HOUR,
    MIB,
    MINUTE,
    UNLIMITED_SPAN,
    UsageEpisode,
    build_minute_rows,
    build_node_metrics,
    build_rrd_rows,
)
from tests.support.scenarios import NOW

STATEMENT = (
    "the node was running, but Proxmox counted nothing sent by the node's own network cards: "
)
TODAY = NOW - NOW % DAY  # Thursday; it is 19:03 now
NODE = {"cpu": 0.1, "maxcpu": 4, "mem": MIB, "maxmem": 8 * MIB, "disk": MIB, "maxdisk": 8 * MIB}
SENDING = [500] * 10
NO_RATE = "unknown"  # a row with `cpu`, but without `netout`
COURSES = {  # the rate in each minute, and the minutes at which each silence begins and ends
    "30 silent minutes": (SENDING + [0] * 30 + SENDING, [(10, 40)]),
    "29 silent minutes": (SENDING + [0] * 29 + SENDING, None),
    "silent until the end": (SENDING + [0] * 30 + [None], [(10, 40)]),
    "silent from the start": ([0] * 30 + SENDING, [(0, 30)]),
    "missing rows": (SENDING + [0] * 30 + [None] * 5 + [0] * 40, [(45, 85), (10, 40)]),
    "a missing value": (SENDING + [0] * 30 + [NO_RATE] + [0] * 40, [(41, 81), (10, 40)]),
    "short silences around a gap": (SENDING + [0] * 20 + [None] + [0] * 20, None),
    "off, or cut off as another member sees it": (SENDING + [None] * 60 + SENDING, None),
    "a reboot": (SENDING + [None] * 3 + [NO_RATE] + SENDING, None),
    "no values for an hour": (SENDING + [NO_RATE] * 60 + SENDING, None),
    "never sends": ([0] * 60, None),
    "one packet in 17 minutes": (([0] * 16 + [0.9]) * 10, None),
    "a dead router": (SENDING + [42] * 60 + SENDING, None),
    "one of two cards hangs": (SENDING + [250] * 60 + SENDING, None),
    "no rows": ([], None),
}


@pytest.mark.parametrize("course", COURSES)
def test_only_30_minutes_of_exactly_zero_count_and_only_for_a_node_that_sends(course):
    rates, minutes = COURSES[course]
    rows = build_minute_rows(*rates, field="netout", netin=60, memused=MIB)
    rows = [{key: value for key, value in row.items() if value != NO_RATE} for row in rows]
    silences = detect_network_silences(parse_samples(rows, UNLIMITED_SPAN))
    expected = minutes and [(start * MINUTE, end * MINUTE) for start, end in minutes]
    assert (silences and silences.spans) == expected


def set_silences(*hours, timeframe="day", version=9):
    """Let pve1 send nothing between each pair of hours, which count from today's midnight."""
    episodes = [UsageEpisode(TODAY + a * HOUR, TODAY + b * HOUR, {"netout": 0}) for a, b in hours]
    metrics = build_node_metrics(NODE, episodes)

    def override(recorded):
        for query, options in (("", {}), ("cf=MAX&", {"cf": "MAX"})):
            rows = build_rrd_rows(metrics, {"timeframe": timeframe} | options, NOW, version)
            set_response(f"/nodes/pve1/rrddata?{query}timeframe={timeframe}", rows)(recorded)

    return override


def get_stated_times(answer):
    """Return the times in pve1's usage, which must be the same in both forms."""
    (line,) = (line for line in list_section(answer, "Node usage") if line.startswith("pve1 "))
    statement = answer.data["nodes"][0]["usage"]["network_silence"]
    assert statement in line.split("; ")
    assert statement.startswith(STATEMENT)
    return statement.removeprefix(STATEMENT)


@pytest.mark.parametrize(
    ("hours", "period", "times"),
    [
        ((-1, 7), {"since": "23h"}, "Wed 23:00 to today 07:00"),
        ((1, 20), {"since": "23h"}, "today 01:00 to today 19:03 (the period's last measurement)"),
        (
            (1, 7),
            {"since": "00:00", "until": "05:00"},
            "today 01:00 to today 05:00 (the period's last measurement)",
        ),
        ((1, 7), {"since": "03:00"}, "today 03:00 (the period's first measurement) to today 07:00"),
    ],
)
def test_a_nodes_usage_has_the_times_and_says_if_the_period_cuts_them(ask, hours, period, times):
    assert get_stated_times(ask(set_silences(hours), **period)) == times


@pytest.mark.parametrize(
    ("nights", "rest"), [(3, ""), (4, ", and 1 earlier time"), (7, ", and 4 earlier times")]
)
def test_a_card_that_is_idle_each_night_has_the_latest_times_and_a_count(ask, nights, rest):
    hours = [(1 - 24 * night, 6 - 24 * night) for night in range(nights)]
    assert get_stated_times(ask(set_silences(*hours, timeframe="week"), since="7d")) == (
        f"today 01:00 to today 06:00, Wed 01:00 to Wed 06:00, Tue 01:00 to Tue 06:00{rest}"
    )


def test_a_coarse_row_counts_only_if_nothing_was_sent_in_all_of_it(ask):
    version = set_response("/version", {"version": "8.4.21"})
    answer = ask(version, set_silences((-1.2, 7.2), version=8), since="23h")
    assert get_stated_times(answer) == "Wed 23:00 to today 07:00"


def test_an_offline_node_keeps_its_silence(ask):
    offline = set_row("/nodes", "node", "pve1", status="offline")
    answer = ask(set_silences((1, 7)), offline, since="23h")
    assert answer.data["nodes"][0]["usage"]["network_silence"].endswith("01:00 to today 07:00")


def test_a_silence_is_no_problem_and_adds_no_other_sentence(ask):
    healthy, silent = (ask(set_silences(*hours), since="23h") for hours in ([], [(1, 7)]))
    assert "counted nothing" not in f"{healthy.text} {healthy.data}"
    assert silent.data | {"nodes": []} == healthy.data | {"nodes": []}
    (line,) = set(silent.text.splitlines()) - set(healthy.text.splitlines())
    assert line.endswith(f"; {STATEMENT}today 01:00 to today 07:00")


def test_nothing_changes_without_a_period(ask):
    healthy, silent = (ask(set_silences(*hours)) for hours in ([], [(1, 20)]))
    assert (silent.text, silent.data) == (healthy.text, healthy.data)


def test_a_healthy_host_whose_new_card_is_not_counted_gets_only_what_proxmox_counted(ask):
    answer = ask(set_silences((9, 20)), since="23h")  # the card was renamed to lan0 at 09:00
    assert get_stated_times(answer).endswith("today 19:03 (the period's last measurement)")
