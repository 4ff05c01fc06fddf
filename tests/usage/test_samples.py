"""Test the reduction of RRD rows to averages and peaks, and the detection of a node's peaks."""

import pytest

from src.text.period import Span
from src.usage.peaks import detect_peaks, rank_peaks
from src.usage.samples import Metric, parse_samples, summarize
from tests.support.replay import load_recording

ALWAYS = Span(0, 2**31)
RECORDED = [
    *load_recording("causes/rrd-stopped")["answers"],
    *load_recording("causes/node-memory")["answers"],
]


def minutes(*values, field="cpu", **fixed):
    """Return one row per minute. "off" stands for a stopped guest, and None for no data."""
    rows = []
    for minute, value in enumerate(values, 1):
        row = {} if value is None else {"maxcpu": 4}
        if value not in (None, "off"):
            row |= {"cpu": 0.1} | fixed | {field: value}
        rows.append({"time": 60 * minute} | row)
    return rows


def test_an_average_counts_neither_stopped_time_nor_gaps():
    summary = summarize(parse_samples(minutes(0.2, "off", None, 0.6, None), ALWAYS))
    assert summary.statistics[Metric.CPU] == (pytest.approx(0.4), 0.6, 180)
    assert (summary.running_seconds, summary.measured_seconds) == (120, 180)
    assert Metric.DISK not in summary.statistics


def test_a_row_counts_for_the_minute_before_its_time_as_far_as_that_is_in_the_period():
    summary = summarize(parse_samples(minutes(1.0, 0.1, 0.4, 1.0), Span(60, 150)))
    assert summary.statistics[Metric.CPU] == (pytest.approx(0.2), 0.4, 120)


def test_rows_from_before_an_upgrade_are_weighted_by_their_longer_step():
    old = [{"time": time, "cpu": 0.5} for time in (1800, 3600)]
    new = [{"time": time, "cpu": 0.0} for time in range(3000, 7260, 60)]
    summary = summarize(parse_samples(old + new, ALWAYS))
    assert summary.statistics[Metric.CPU].average == 0.25
    assert (summary.measured_seconds, summary.step, summary.has_exact_peaks) == (7200, 1800, False)


@pytest.mark.parametrize("data", [None, {}, [], [1], [{"cpu": 1}], [{"time": 60, "cpu": "x"}]])
def test_malformed_data_has_no_statistics(data):
    assert not summarize(parse_samples(data, ALWAYS)).statistics


@pytest.mark.parametrize(
    ("path", "metrics"),
    [
        ("/nodes/pve1/rrddata", {*Metric} - {Metric.DISK}),
        ("/nodes/pve1/lxc/710/rrddata", {*Metric} - {Metric.IO_WAIT, Metric.MEMORY_RATIO}),
    ],
)
def test_the_rows_of_a_real_cluster_have_every_metric(path, metrics):
    rows = next(response["data"] for response in RECORDED if response["path"] == path)
    assert summarize(parse_samples(rows, ALWAYS)).statistics.keys() == metrics


def peaks_of(rows, node="pve1"):
    samples = parse_samples(rows, ALWAYS)
    return detect_peaks(node, samples, summarize(samples))


def peak_minutes(rows):
    return [(peak.span.start / 60, peak.span.end / 60) for peak in peaks_of(rows)]


def test_a_spike_of_two_minutes_is_not_a_peak():
    assert not peak_minutes(minutes(0.1, 1, 1, 0.1))


def test_a_short_dip_does_not_end_a_peak_but_a_gap_does():
    rows = minutes(0.1, 0.9, 0.9, 0.5, 0.9, None, None, None, 0.9, 0.9, 0.9)
    assert peak_minutes(rows) == [(1, 5), (8, 11)]


def test_a_diluted_peak_in_coarse_data_counts_only_if_it_stands_out():
    def half_hours(*values):
        return [row | {"time": row["time"] * 30} for row in minutes(*values)]

    assert peak_minutes(half_hours(0.2, 0.2, 0.7, 0.7, 0.2, 0.2)) == [(60, 120)]
    assert not peak_minutes(half_hours(0.65, 0.65, 0.7, 0.7, 0.65, 0.65))


def test_high_cpu_and_io_wait_at_the_same_time_are_one_peak():
    (peak,) = peaks_of(minutes(*[0.9] * 5, iowait=0.3))
    assert peak.levels == pytest.approx({Metric.CPU: 0.9, Metric.IO_WAIT: 0.3})


@pytest.mark.parametrize(
    ("arc", "is_peak"), [({"arcsize": 0}, True), ({"arcsize": 40}, False), ({}, False)]
)
def test_full_memory_is_a_peak_only_if_it_is_known_not_to_be_zfs_cache(arc, is_peak):
    assert bool(peak_minutes(minutes(*[95] * 5, field="memused", memtotal=100, **arc))) == is_peak


def test_repeated_peaks_of_one_node_do_not_hide_a_smaller_one_of_another():
    nightly = minutes(*([1] * 9 + [0] * 5) * 3)
    once = minutes(0.9, 0.9, 0.9)
    ranked = rank_peaks([peaks_of(nightly), peaks_of(once, "pve2")])
    assert [peak.node for peak in ranked] == ["pve1", "pve2", "pve1", "pve1"]
