"""Test how averages and peaks are computed from RRD rows, and how a node's peaks are detected."""

import pytest

from src.diagnostics.usage.peaks import detect_peaks, rank_peaks
from src.diagnostics.usage.samples import FIELD_BY_TABLE_METRIC, Metric, parse_samples, summarize
from src.text.period import Span
from tests.support.cluster import GIB
from tests.support.replay import load_recording
from tests.support.rrd import UNLIMITED_SPAN, build_minute_rows

RECORDED_RESPONSES = [
    *load_recording("causes/rrd-stopped")["answers"],
    *load_recording("causes/node-memory")["answers"],
]


def test_an_average_excludes_stopped_time_and_missing_data():
    summary = summarize(
        parse_samples(build_minute_rows(0.2, "off", None, 0.6, None), UNLIMITED_SPAN)
    )
    assert summary.statistics[Metric.CPU] == (pytest.approx(0.4), 0.6, 180)
    assert (summary.running_seconds, summary.measured_seconds) == (120, 180)
    assert Metric.DISK not in summary.statistics


def test_an_rrd_row_is_weighted_by_its_overlap_with_the_period():
    summary = summarize(parse_samples(build_minute_rows(1.0, 0.1, 0.4, 1.0), Span(60, 150)))
    assert summary.statistics[Metric.CPU] == (pytest.approx(0.2), 0.4, 120)


def test_rrd_rows_from_before_a_proxmox_upgrade_are_weighted_by_their_longer_interval():
    old = [{"time": time, "cpu": 0.5} for time in (1800, 3600)]
    new = [{"time": time, "cpu": 0.0} for time in range(3000, 7260, 60)]
    summary = summarize(parse_samples(old + new, UNLIMITED_SPAN))
    assert summary.statistics[Metric.CPU].average == 0.25
    assert (summary.measured_seconds, summary.step, summary.has_exact_peaks) == (7200, 1800, False)


def test_the_empty_last_row_from_before_a_proxmox_upgrade_does_not_hide_newer_rows():
    old = [{"time": 1800, "cpu": 0.5}, {"time": 3600, "cpu": 0.5}, {"time": 5400}]
    new = [{"time": time, "cpu": 0.1} for time in range(4260, 6060, 60)]
    samples = parse_samples(old + new, UNLIMITED_SPAN)
    assert samples.starts[:4] == [0, 1800, 4200, 4260]
    assert summarize(samples).measured_seconds == 3600 + 1800


@pytest.mark.parametrize(
    ("rates", "peak"),
    [
        ((10, 10, 16 * GIB, 20, 10), 20),
        ((10, 10, 15 * GIB, GIB, 10, 10), 10),
        ((10, 5 * GIB, 5 * GIB, 5 * GIB, 10), 5 * GIB),
        ((10, 10, GIB, 10, 10), GIB),
    ],
)
def test_only_an_isolated_implausible_disk_rate_is_discarded(rates, peak):
    rows = build_minute_rows(*rates, field="diskread", diskwrite=0)
    assert summarize(parse_samples(rows, UNLIMITED_SPAN)).statistics[Metric.DISK].peak == peak


def test_the_figure_of_the_node_during_a_boot_is_not_a_peak_inside_the_guest():
    rows = build_minute_rows(8, 2, 3, field="mem", memhost=8)
    summary = summarize(parse_samples(rows, UNLIMITED_SPAN))
    assert (summary.statistics[Metric.MEMORY].peak, summary.is_memory_on_node) == (3, False)


@pytest.mark.parametrize("data", [None, {}, [], [1], [{"cpu": 1}], [{"time": 60, "cpu": "x"}]])
def test_malformed_data_has_no_statistics(data):
    assert not summarize(parse_samples(data, UNLIMITED_SPAN)).statistics


@pytest.mark.parametrize(
    ("path", "metrics"),
    [
        (
            "/nodes/pve1/rrddata",
            {*Metric}
            - {Metric.DISK, Metric.MEMORY_ON_NODE, Metric.STORAGE_SIZE, Metric.STORAGE_RATIO}
            - FIELD_BY_TABLE_METRIC.keys(),
        ),
        (
            "/nodes/pve1/lxc/710/rrddata",
            {
                Metric.CPU,
                Metric.CORES,
                Metric.MEMORY,
                Metric.DISK,
                Metric.NETWORK,
                Metric.NETWORK_OUT,
            },
        ),
    ],
)
def test_the_rows_of_a_real_cluster_have_every_metric(path, metrics):
    rows = next(response["data"] for response in RECORDED_RESPONSES if response["path"] == path)
    assert summarize(parse_samples(rows, UNLIMITED_SPAN)).statistics.keys() == metrics


def detect_peaks_in_rows(rows, node="pve1"):
    samples = parse_samples(rows, UNLIMITED_SPAN)
    return detect_peaks(node, samples, summarize(samples))


def detect_start_and_end_minutes_of_peaks(rows):
    return [(peak.span.start / 60, peak.span.end / 60) for peak in detect_peaks_in_rows(rows)]


def test_a_spike_of_two_minutes_is_not_a_peak():
    assert not detect_start_and_end_minutes_of_peaks(build_minute_rows(0.1, 1, 1, 0.1))


def test_a_short_dip_does_not_split_a_peak():
    rows = build_minute_rows(0.1, 0.9, 0.9, 0.5, 0.9)
    assert detect_start_and_end_minutes_of_peaks(rows) == [(1, 5)]


def test_missing_rrd_data_splits_a_peak():
    rows = build_minute_rows(0.9, 0.9, 0.9, None, None, None, 0.9, 0.9, 0.9)
    assert detect_start_and_end_minutes_of_peaks(rows) == [(0, 3), (6, 9)]


def test_moderate_load_in_half_hourly_data_is_a_peak_only_if_it_far_exceeds_the_usual_load():
    def half_hours(*values):
        return [row | {"time": row["time"] * 30} for row in build_minute_rows(*values)]

    assert detect_start_and_end_minutes_of_peaks(half_hours(0.2, 0.2, 0.7, 0.7, 0.2, 0.2)) == [
        (60, 120)
    ]
    assert not detect_start_and_end_minutes_of_peaks(half_hours(0.65, 0.65, 0.7, 0.7, 0.65, 0.65))


def test_high_cpu_and_io_wait_at_the_same_time_are_one_peak():
    (peak,) = detect_peaks_in_rows(build_minute_rows(*[0.9] * 5, iowait=0.3))
    assert peak.levels == pytest.approx({Metric.CPU: 0.9, Metric.IO_WAIT: 0.3})


@pytest.mark.parametrize(
    ("arc", "is_peak"), [({"arcsize": 0}, True), ({"arcsize": 40}, False), ({}, False)]
)
def test_full_memory_is_a_peak_only_if_the_zfs_cache_is_known_to_be_small(arc, is_peak):
    rows = build_minute_rows(50, *[95] * 5, field="memused", memtotal=100, **arc)
    assert bool(detect_peaks_in_rows(rows)) == is_peak


def test_memory_that_is_full_for_the_whole_period_is_no_peak():
    rows = build_minute_rows(*[96] * 5, field="memused", memtotal=100, arcsize=0)
    assert not detect_peaks_in_rows(rows)


@pytest.mark.parametrize(("last", "is_cut"), [(0.9, True), (0.1, False)])
def test_a_peak_that_reaches_the_edge_of_the_period_may_be_longer(last, is_cut):
    (peak,) = detect_peaks_in_rows(build_minute_rows(0.1, *[0.9] * 5, last))
    assert peak.is_cut == is_cut


def test_the_highest_peak_of_every_node_is_ranked_before_the_remaining_peaks():
    nightly = build_minute_rows(*([1] * 9 + [0] * 5) * 3)
    once = build_minute_rows(0.9, 0.9, 0.9)
    ranked = rank_peaks([detect_peaks_in_rows(nightly), detect_peaks_in_rows(once, "pve2")])
    assert [peak.node for peak in ranked] == ["pve1", "pve2", "pve1", "pve1"]
