"""Test a VM's past memory if its guest reported a figure in only a part of the period."""

import pytest

from src.diagnostics.usage.samples import Metric, parse_samples, summarize
from src.text.times import HOUR
from tests.support.cluster import GIB
from tests.support.overrides import set_response
from tests.support.replay import normalize_path
from tests.support.rrd import MIB, UNLIMITED_SPAN
from tests.support.scenarios import NOW

# Each state has `mem` and `memhost`, which are equal if the guest reports nothing.
LINUX = (2 * GIB, 3 * GIB)
WINDOWS, WINDOWS_BOOT = (2 * GIB, 8 * GIB), (8 * GIB, 8 * GIB)
NO_BOOT = (46 * MIB, 46 * MIB)
HUGE_PAGES = (2 * GIB, 46 * MIB)
BEFORE_UPGRADE = (2 * GIB, None)
STOPPED = (None, None)
BACKUP_WHILE_OFF = [STOPPED, *[(40 * MIB, 40 * MIB)] * 3, STOPPED]


def build_rows(states, step=60):
    """Return a row for each state, `step` seconds apart, up to the present."""
    return [
        {"time": NOW - step * age, "cpu": 0.1, "maxcpu": 2, "mem": inside, "memhost": on_node}
        for age, (inside, on_node) in zip(reversed(range(len(states))), states, strict=True)
    ]


def summarize_memory(states):
    """Return the average, the peak, and whether they are called the node's figures."""
    summary = summarize(parse_samples(build_rows(states), UNLIMITED_SPAN))
    average, peak, _ = summary.statistics[Metric.MEMORY]
    return average, peak, summary.is_memory_on_node


def test_the_memory_of_a_vm_that_no_longer_boots_has_fallen(ask):
    rows = build_rows([LINUX] * 40 + [NO_BOOT] * 20)
    responses = [
        set_response(f"/nodes/pve1/qemu/100/rrddata?timeframe={timeframe}", rows)
        for timeframe in ("hour", "week")
    ]
    answer = ask(*responses, tool="list_machines", name="100", since="1h")
    assert (
        "memory fell from 2.0 GiB to 46.0 MiB at 18:43 and stayed there, average 1.3 GiB"
    ) in answer.text


@pytest.mark.parametrize("failed_rows", [2, 8])
def test_a_windows_vm_that_no_longer_boots_keeps_the_figure_of_its_guest(failed_rows):
    states = [WINDOWS_BOOT, *[WINDOWS] * 4, *[NO_BOOT] * failed_rows]
    average = (4 * 2 * GIB + failed_rows * 46 * MIB) / (4 + failed_rows)
    assert summarize_memory(states) == (pytest.approx(average), 2 * GIB, False)


@pytest.mark.parametrize("nights", [1, 7])
def test_the_backups_of_a_stopped_vm_do_not_lower_its_memory(nights):
    states = [*BACKUP_WHILE_OFF[1:], *[LINUX] * 4, *BACKUP_WHILE_OFF * nights]
    assert summarize_memory(states) == (2 * GIB, 2 * GIB, False)


def test_the_backup_of_a_stopped_vm_with_full_buffers_does_not_lower_its_memory():
    states = [*[LINUX] * 4, STOPPED, *[(600 * MIB, 600 * MIB)] * 3, STOPPED]
    assert summarize_memory(states) == (2 * GIB, 2 * GIB, False)


def test_a_finished_run_without_a_balloon_driver_counts():
    states = [*[(6 * GIB, 7 * GIB)] * 2, STOPPED, *[(3 * GIB, 3 * GIB)] * 4, STOPPED]
    assert summarize_memory(states) == (4 * GIB, 6 * GIB, False)


@pytest.mark.parametrize(
    "ending", [[STOPPED, *[NO_BOOT] * 4], [*[NO_BOOT] * 4, STOPPED]], ids=["start", "reboot"]
)
def test_a_boot_that_hangs_lowers_the_memory_beside_backups(ending):
    average = (2 * GIB + 46 * MIB) / 2
    states = [*BACKUP_WHILE_OFF, *[LINUX] * 4, *ending]
    assert summarize_memory(states) == (pytest.approx(average), 2 * GIB, False)


def test_the_boot_of_a_windows_vm_does_not_raise_its_memory():
    assert summarize_memory([WINDOWS, WINDOWS_BOOT, WINDOWS]) == (2 * GIB, 2 * GIB, False)


@pytest.mark.parametrize("unreported_rows", [2, 8])
def test_the_figure_of_the_node_is_not_used_with_huge_pages(unreported_rows):
    states = [HUGE_PAGES] * 4 + [NO_BOOT] * unreported_rows
    assert summarize_memory(states) == (2 * GIB, 2 * GIB, False)


def test_one_row_with_a_high_figure_of_the_node_does_not_rule_out_huge_pages():
    states = [LINUX, HUGE_PAGES, HUGE_PAGES, NO_BOOT]
    assert summarize_memory(states) == (2 * GIB, 2 * GIB, False)


def test_rows_from_proxmox_8_do_not_rule_out_huge_pages():
    states = [BEFORE_UPGRADE, BEFORE_UPGRADE, NO_BOOT]
    assert summarize_memory(states) == (2 * GIB, 2 * GIB, False)


def test_a_guest_that_rarely_reports_keeps_the_high_and_the_low_figures_of_the_node():
    states = [LINUX, *[(GIB, GIB), (5 * GIB, 5 * GIB)] * 4]
    assert summarize_memory(states) == (3 * GIB, 5 * GIB, True)


def test_a_guest_that_never_reports_has_the_figure_of_the_node():
    assert summarize_memory([WINDOWS_BOOT] * 3) == (8 * GIB, 8 * GIB, True)


def ask_with_coarse_rows(ask, averages, maxima):
    responses = [
        set_response(
            normalize_path(f"/nodes/pve1/qemu/100/rrddata?timeframe=year{options}"),
            build_rows(states, 6 * HOUR),
        )
        for options, states in {"": averages, "&cf=MAX": maxima}.items()
    ]
    return ask(*responses, tool="list_machines", name="100", since="40d").text


def test_boots_in_most_coarse_rows_do_not_raise_the_peak_of_a_windows_vm(ask):
    maxima = [WINDOWS_BOOT, WINDOWS_BOOT, (3 * GIB, 8 * GIB)]
    text = ask_with_coarse_rows(ask, [WINDOWS] * 3, maxima)
    assert "memory average 2.0 GiB, peak 3.0 GiB" in text


def test_the_peak_is_the_figure_of_the_node_if_the_average_is(ask):
    averages = [(3 * GIB, 3 * GIB), (3 * GIB, 3 * GIB), LINUX]
    maxima = [(3 * GIB, 3 * GIB), (3 * GIB, 3 * GIB), (4 * GIB, 6 * GIB)]
    text = ask_with_coarse_rows(ask, averages, maxima)
    assert "memory on the node average 3.0 GiB, peak 6.0 GiB" in text
