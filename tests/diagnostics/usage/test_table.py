"""Test the table of a machine's usage over time. NOW is Thu 2026-12-17 19:03:20 UTC."""

import re
from datetime import datetime
from functools import cache
from urllib.parse import parse_qsl
from zoneinfo import ZoneInfo

import pytest

from src.app.rendering.response import render
from src.diagnostics.usage import records
from src.diagnostics.usage.analysis import fetch_analysis
from src.diagnostics.usage.samples import Metric
from src.models import Machine
from src.reports.machines.report import MachineReport
from src.reports.sections import Layout, Section
from src.text.formatting import format_percent
from src.text.times import DAY, HOUR, MINUTE, WEEK
from tests.support.cluster import GIB
from tests.support.overrides import NODES, set_machine, set_response
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import normalize_path
from tests.support.rrd import (
    MIB,
    UsageEpisode,
    build_guest_metrics,
    build_rrd_rows,
    stopped_episode,
)
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import add_shutdown_task, forget_backups
from tests.support.transcripts import run_scenario

TITLE = "Usage over time"
VM, CONTAINER = "pve1/qemu/100", "pve1/lxc/200"
METRICS = {"cpu": 0.1, "maxcpu": 4, "mem": 2 * GIB, "maxmem": 4 * GIB}
USUAL = "10% (10%) | 2.0 GiB | 410 KiB/s | 307 KiB/s"
BACKUP_REMARK = "while it ran. A backup of a stopped VM counts as running."
IO_URING_NOTE = (
    "A wait of 90% or more can mean a stuck storage, or an idle io_uring thread, which Linux "
    "counts as waiting for disk."
)
BERLIN = "Europe/Berlin"


def at(text, zone="UTC"):
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()


def between(start, end, zone="UTC", **values):
    """Return an episode with these values, or one without data."""
    return UsageEpisode(at(start, zone), at(end, zone), values or None)


def always(**values):
    return UsageEpisode(0, NOW, values)


def build_rows(query, version, *episodes):
    metrics_at = build_guest_metrics(METRICS, episodes, swing=0)
    return build_rrd_rows(metrics_at, dict(parse_qsl(query)), NOW, version)


build_steady_rows = cache(build_rows)


def set_usage(path, timeframe, *episodes, version=9, has_maxima=True):
    averages = f"timeframe={timeframe}"
    queries = [averages, f"{averages}&cf=MAX"] if has_maxima else [averages]
    build = build_rows if episodes else build_steady_rows

    def override(recorded):
        set_response("/version", {"version": f"{version}.2.1"})(recorded)
        for query in queries:
            rows = build(query, version, *episodes)
            set_response(normalize_path(f"/nodes/{path}/rrddata?{query}"), rows)(recorded)

    return override


@pytest.fixture
def look_up(ask):
    """Provide a function that looks up one machine with the RRD data of one timeframe."""

    def look_up(since, timeframe, *episodes, path=VM, zone="UTC", until=None, **options):
        clock = {"timezone": zone, "time": NOW, "localtime": NOW}
        clocks = [set_response(f"/nodes/{node}/time", clock) for node in NODES]
        usage = set_usage(path, timeframe, *episodes, **options)
        name = path.rpartition("/")[2]
        return ask(usage, *clocks, tool="list_machines", name=name, since=since, until=until)

    return look_up


def read_table(answer):
    """Return the heading and the lines of an answer's only table."""
    _, heading, *lines = map(str.strip, list_section(answer, TITLE))
    return heading, lines


def read_lines(answer):
    return read_table(answer)[1]


def read_column(answer, index):
    return [line.split(" | ")[index] for line in read_lines(answer)]


def test_the_text_and_the_notes_have_the_table_below_the_summary(look_up):
    answer = look_up("6d", "week", between("2026-12-14T12:00", "2026-12-15T00:00", cpu=0.5))
    table = f"""VM 100 (web): averages while it ran
  day | CPU (peak), of 4 cores | memory | disk I/O | network
  Fri 2026-12-11 | {USUAL} | 19:03 to 00:00 only
  Sat 2026-12-12 | {USUAL}
  Sun 2026-12-13 | {USUAL}
  Mon 2026-12-14 | 30% (50%) | 2.0 GiB | 410 KiB/s | 307 KiB/s
  Tue 2026-12-15 | {USUAL}
  Wed 2026-12-16 | {USUAL}
  Thu 2026-12-17 | {USUAL} | 00:00 to 19:03 only"""
    assert f"\n\n{TITLE}\n- {table}\n\n" in answer.text.partition("Usage: CPU")[2]
    assert table in answer.data["notes"]


@pytest.mark.parametrize(
    ("path", "was_off", "has_backups", "ending"),
    [
        (VM, True, True, BACKUP_REMARK),
        (VM, True, False, BACKUP_REMARK),
        (VM, False, True, "while it ran"),
        (CONTAINER, True, True, "while it ran"),
    ],
)
def test_a_vm_that_was_off_gets_the_remark_on_backups(ask, path, was_off, has_backups, ending):
    episodes = [stopped_episode(NOW - 3 * DAY, NOW - DAY)] if was_off else []
    overrides = [set_usage(path, "week", *episodes), *([] if has_backups else [forget_backups])]
    answer = ask(*overrides, tool="list_machines", name=path.rpartition("/")[2], since="6d")
    assert list_section(answer, TITLE)[0].endswith(ending)


@pytest.mark.parametrize(
    ("status", "uptime", "ending"),
    [
        ("stopped", 0, BACKUP_REMARK),
        ("running", 30 * MINUTE, BACKUP_REMARK),
        ("running", 3 * HOUR, "while it ran"),
    ],
)
def test_a_period_before_the_present_run_may_lie_within_a_backup(ask, status, uptime, ending):
    machine = set_machine("qemu/100", status=status, uptime=uptime)
    answer = ask(
        machine, set_usage(VM, "day"), tool="list_machines", name="100", since="2h", until="1h"
    )
    assert list_section(answer, TITLE)[0].endswith(ending)


def test_a_period_within_a_running_backup_of_a_stopped_vm_gets_the_remark(monkeypatch):
    state = "vm-backups/during-stopped"
    now = build_recorded_call(state, 0).recorded["now"]
    rows = build_rrd_rows(build_guest_metrics(METRICS), {"timeframe": "hour"}, now)
    usage = set_response("/nodes/pve/qemu/103/rrddata?timeframe=hour", rows)
    answer = replay_state(
        monkeypatch, state, 0, usage, tool="list_machines", name="103", since="1h"
    )
    assert answer.data["machines"][0]["status"] == "prelaunch"
    assert list_section(answer, TITLE)[0].endswith(BACKUP_REMARK)


def test_a_stop_that_is_too_short_for_a_row_gets_the_remark(ask):
    stop = add_shutdown_task(100, "qemu", "pve1", NOW - 3 * DAY)
    answer = ask(stop, set_usage(VM, "week"), tool="list_machines", name="100", since="6d")
    assert list_section(answer, TITLE)[0].endswith(BACKUP_REMARK)


@pytest.mark.parametrize(
    ("since", "timeframe", "heading", "second_line"),
    [
        ("3h", "day", "10-minute interval starting at", "Thu 2026-12-17 16:10"),
        ("181m", "day", "hour starting at", "Thu 2026-12-17 17:00"),
        ("30h", "week", "hour starting at", "Wed 2026-12-16 14:00"),
        ("31h", "week", "6-hour interval starting at", "Wed 2026-12-16 18:00"),
        ("4d", "week", "6-hour interval starting at", "Mon 2026-12-14 00:00"),
        ("97h", "week", "day", "Mon 2026-12-14"),
        ("5w", "year", "day", "Fri 2026-11-13"),
        ("36d", "year", "week starting on", "Mon 2026-11-16"),
        ("35w", "year", "week starting on", "Mon 2026-04-20"),
        ("246d", "year", "4-week interval starting on", "Mon 2026-05-11"),
    ],
)
def test_the_period_decides_what_a_line_covers(look_up, since, timeframe, heading, second_line):
    headings, lines = read_table(look_up(since, timeframe))
    assert headings.startswith(f"{heading} | ")
    assert lines[1] == f"{second_line} | {USUAL}"


@pytest.mark.parametrize(
    ("version", "since", "until", "timeframe", "heading"),
    [
        (9, "2026-12-14 09:00", "12:00", "week", "hour starting at"),
        (9, "2026-10-01", "2026-10-01", "year", "6-hour interval starting at"),
        (8, "3h", None, "day", "hour starting at"),
        (8, "2026-12-14", "2026-12-14", "week", "6-hour interval starting at"),
        (8, "2026-12-01", "2026-12-03", "month", "day"),
        (8, "2026-10-01", "2026-10-28", "year", "week starting on"),
    ],
)
def test_a_line_is_never_finer_than_the_data(look_up, version, since, until, timeframe, heading):
    headings, lines = read_table(look_up(since, timeframe, until=until, version=version))
    assert headings.startswith(f"{heading} | ")
    assert all(USUAL in line for line in lines)


def test_weeks_begin_on_the_day_on_which_the_weekly_rows_of_proxmox_8_begin(look_up):
    busy = between("2026-11-19T00:00", "2026-11-26T00:00", cpu=0.5)
    lines = read_lines(look_up("8w", "year", busy, version=8, zone=BERLIN))
    assert [line[:26] for line in lines if "50%" in line] == ["Thu 2026-11-19 | 50% (50%)"]


@pytest.mark.parametrize(
    "zone", [BERLIN, "America/St_Johns", "Asia/Kolkata", "Asia/Kathmandu", "Pacific/Auckland"]
)
def test_lines_follow_the_local_time(look_up, zone):
    busy = between("2026-12-17T12:00", "2026-12-17T13:00", zone, cpu=0.5)
    lines = read_lines(look_up("24h", "day", busy, zone=zone))
    assert [line[:32] for line in lines if "50%" in line] == ["Thu 2026-12-17 12:00 | 50% (50%)"]


@pytest.mark.parametrize("zone", [BERLIN, "America/New_York", "Asia/Kolkata"])
def test_a_row_that_spans_midnight_counts_for_the_day_that_has_most_of_it(look_up, zone):
    busy = between("2026-12-05T15:00", "2026-12-05T17:00", cpu=0.7)
    lines = read_lines(look_up("20d", "month", busy, version=8, zone=zone))
    assert [line[:26] for line in lines if "70%" in line] == ["Sat 2026-12-05 | 15% (70%)"]
    assert not any("only" in line for line in lines[1:-1])


@pytest.mark.parametrize(
    ("since", "timeframe"), [("10m", "hour"), ("30d", "month")], ids=["short", "a recent start"]
)
def test_under_three_lines_give_no_table(look_up, since, timeframe):
    answer = look_up(since, timeframe, stopped_episode(0, NOW - 2 * HOUR))
    assert "Usage: CPU steady at 10%" in answer.text
    assert TITLE not in answer.text


def test_three_lines_give_a_table(look_up):
    assert len(read_lines(look_up("18:30", "hour", until="19:00"))) == 3


@pytest.mark.parametrize("episode", [stopped_episode(0), UsageEpisode(0, NOW, None)])
def test_a_machine_without_load_has_no_table(look_up, episode):
    assert TITLE not in look_up("6d", "week", episode).text


def test_a_last_line_that_is_nearly_complete_is_marked(look_up):
    lines = read_lines(look_up("2026-12-11", "week", until="2026-12-16 23:59"))
    assert lines[0] == f"Fri 2026-12-11 | {USUAL}"
    assert lines[-1] == f"Wed 2026-12-16 | {USUAL} | 00:00 to 23:59 only"


def test_whole_days_are_not_marked(look_up):
    lines = read_lines(look_up("2026-12-11", "week", until="2026-12-16", zone=BERLIN))
    assert [line[17:] for line in lines] == [USUAL] * 6


def test_a_partial_week_has_its_days(look_up):
    lines = read_lines(look_up("2026-11-04", "year"))
    assert lines[0] == f"Mon 2026-11-02 | {USUAL} | Wed 2026-11-04 to Sun 2026-11-08 only"
    assert lines[-1].endswith(" | Mon 2026-12-14 00:00 to Thu 2026-12-17 19:03 only")


@pytest.mark.parametrize(
    ("since", "timeframe", "seconds", "duration"),
    [
        ("3h", "day", MINUTE, "9 min"),
        ("6d", "week", 30 * MINUTE, "23 h 30 min"),
        ("6d", "week", 19 * HOUR, "5 h"),
        ("60d", "year", 6 * HOUR, "6 days 18 h"),
    ],
)
def test_a_line_says_how_long_its_data_covers(look_up, since, timeframe, seconds, duration):
    start = at({"3h": "2026-12-17T18:00", "6d": "2026-12-14", "60d": "2026-11-16"}[since])
    lines = read_lines(look_up(since, timeframe, stopped_episode(start, start + seconds)))
    (line,) = (line for line in lines if "data" in line)
    assert line.endswith(f"{USUAL} | data for only {duration}")


def test_a_line_that_is_cut_also_says_how_long_its_data_covers(look_up):
    lines = read_lines(look_up("6d", "week", between("2026-12-17T02:00", "2026-12-17T02:30")))
    assert lines[-1].endswith("00:00 to 19:03 only, data for only 18 h 30 min")


def test_a_large_unfinished_row_is_not_counted_as_data(look_up):
    lines = read_lines(look_up("20d", "month", version=8))
    assert lines[-1].endswith("00:00 to 19:03 only, data for only 12 h")


def test_the_unfinished_row_gets_no_line_of_its_own(look_up):
    assert read_lines(look_up("30h", "week"))[-1] == f"Thu 2026-12-17 18:00 | {USUAL}"


def test_consecutive_lines_without_data_are_one_and_claim_no_stop(look_up):
    gap = between("2026-12-13", "2026-12-14")
    stop = stopped_episode(at("2026-12-14"), at("2026-12-16"))
    assert read_lines(look_up("6d", "week", gap, stop))[1:4] == [
        f"Sat 2026-12-12 | {USUAL}",
        "Sun 2026-12-13 to Tue 2026-12-15 | no data",
        f"Wed 2026-12-16 | {USUAL}",
    ]


def test_a_line_without_data_ends_with_the_period(look_up):
    lines = read_lines(look_up("6h", "day", stopped_episode(at("2026-12-17T16:00"))))
    assert lines[-1] == "Thu 2026-12-17 16:00 to 19:03 | no data"


@pytest.mark.parametrize(
    ("values", "heading"),
    [
        ({"diskread": 0, "diskwrite": 0}, "day | CPU (peak), of 4 cores | memory | network"),
        ({"netin": 0, "netout": 0}, "day | CPU (peak), of 4 cores | memory | disk I/O"),
        ({"cpu": 0}, "day | memory | disk I/O | network"),
    ],
)
def test_a_column_of_zeros_is_omitted(look_up, values, heading):
    assert read_table(look_up("6d", "week", always(**values)))[0] == heading


def test_a_low_rate_differs_from_none_at_all(look_up):
    silence = between("2026-12-16", "2026-12-18", netin=0, netout=0)
    answer = look_up("6d", "week", always(netin=100, netout=100), silence)
    assert read_column(answer, 4) == ["under 1 KiB/s"] * 5 + ["0 KiB/s"] * 2


def test_a_container_has_the_highest_use_of_its_root_disk_in_bytes(look_up):
    burst = between("2026-12-13T10:00", "2026-12-13T10:05", disk=7 * GIB)
    enlarged = between("2026-12-16", "2026-12-18", disk=9 * GIB, maxdisk=64 * GIB)
    answer = look_up("6d", "week", always(disk=3 * GIB), burst, enlarged, path=CONTAINER)
    assert read_table(answer)[0].endswith(" | network | root disk (highest use)")
    assert read_column(answer, 5) == [f"{size}.0 GiB" for size in (3, 3, 7, 3, 3, 9, 9)]


def test_a_vm_has_no_root_disk(look_up):
    assert "root disk" not in read_table(look_up("6d", "week", always(disk=GIB)))[0]


def test_averages_do_not_pass_for_peaks_if_the_maxima_are_missing(look_up):
    heading, lines = read_table(
        look_up("6d", "week", always(disk=GIB), path=CONTAINER, has_maxima=False)
    )
    assert heading == "day | CPU, of 4 cores | memory | disk I/O | network"
    assert lines[1].startswith("Sat 2026-12-12 | 10% | ")


@pytest.mark.parametrize(
    ("episode", "heading"),
    [
        (always(maxcpu=1), "CPU (peak), of 1 core"),
        (always(maxcpu=0.5), "CPU (peak), of 0.5 cores"),
        (between("2026-12-01", "2026-12-13", maxcpu=2), "CPU (peak)"),
        (between("2026-12-01", "2026-12-11", maxcpu=2), "CPU (peak), of 4 cores"),
    ],
)
def test_the_cores_are_given_only_if_their_number_never_changed(look_up, episode, heading):
    assert read_table(look_up("6d", "week", episode))[0].split(" | ")[1] == heading


def test_the_memory_column_says_if_it_has_the_figure_of_the_node(look_up):
    heading, _ = read_table(look_up("6d", "week", always(memhost=2 * GIB)))
    assert " | memory on the node | " in heading


def test_a_line_in_which_the_guest_reported_no_memory_has_no_figure(look_up):
    boot = between("2026-12-13", "2026-12-14", mem=8 * GIB)
    answer = look_up("6d", "week", always(memhost=8 * GIB), boot)
    assert read_column(answer, 2)[1:4] == ["2.0 GiB", "unknown", "2.0 GiB"]


@pytest.mark.parametrize("path", [VM, CONTAINER])
@pytest.mark.parametrize(
    ("field", "resource"),
    [("pressureiosome", "disk"), ("pressurecpusome", "CPU"), ("pressurememorysome", "memory")],
)
def test_a_wait_has_a_column_with_its_averages(look_up, path, field, resource):
    slow = between("2026-12-15T12:00", "2026-12-18", **{field: 40})
    answer = look_up("6d", "week", slow, path=path)
    assert read_table(answer)[0].endswith(f" | network | waits for {resource}")
    assert read_column(answer, 5) == ["0%", "0%", "0%", "0%", "20%", "40%", "40%"]


@pytest.mark.parametrize(("percent", "has_column"), [(4, False), (5, True)])
def test_a_wait_needs_a_line_that_reaches_5_percent(look_up, percent, has_column):
    day = between("2026-12-13", "2026-12-14", pressureiosome=percent)
    burst = between("2026-12-15T10:00", "2026-12-15T10:30", pressureiosome=100)
    answer = look_up("6d", "week", day, burst)
    assert ("waits for" in read_table(answer)[0]) is has_column
    assert IO_URING_NOTE not in answer.text


def test_proxmox_8_has_no_waits(look_up):
    assert "waits" not in read_table(look_up("6d", "week", always(pressureiosome=95), version=8))[0]


def test_the_waits_before_an_upgrade_to_proxmox_9_are_unknown(ask):
    upgrade = at("2026-12-15")
    old, new = (build_rows("timeframe=week", v, always(pressureiosome=30)) for v in (8, 9))
    rows = [r for r in old if r["time"] <= upgrade] + [r for r in new if r["time"] > upgrade]
    usage = set_response(f"/nodes/{VM}/rrddata?timeframe=week", rows)
    answer = ask(usage, tool="list_machines", name="100", since="6d")
    assert read_column(answer, 5) == ["unknown"] * 4 + ["30%"] * 3


@pytest.mark.parametrize(
    ("field", "percent", "count"),
    [("pressureiosome", 90, 1), ("pressureiosome", 89, 0), ("pressurecpusome", 95, 0)],
)
def test_tables_say_once_what_a_wait_for_disk_of_90_percent_can_mean(ask, field, percent, count):
    day = between("2026-12-13", "2026-12-14", **{field: percent})
    answer = ask_for_tagged_machines(ask, 2, "6d", "week", day)
    assert answer.text.count(IO_URING_NOTE) == answer.data["notes"].count(IO_URING_NOTE) == count
    assert list_section(answer, TITLE).count(IO_URING_NOTE) == count


def test_the_load_does_not_repeat_the_tables_note_on_waits(ask):
    usage = set_usage(VM, "week", always(pressureiosome=95))
    waiting = set_machine("qemu/100", pressureiosome=95)
    answer = ask(usage, waiting, tool="list_machines", name="100", since="6d")
    assert "waited mainly for disk" in list_section(answer, "Load")[0]
    assert answer.text.count(IO_URING_NOTE) == answer.data["notes"].count(IO_URING_NOTE) == 1


def test_a_counter_glitch_removes_the_disk_rates_as_in_the_summary(look_up):
    glitch = between("2026-12-13T10:00", "2026-12-13T10:01", diskread=16 * GIB)
    assert "disk" not in read_table(look_up("6d", "week", glitch))[0]


def test_the_table_omits_an_earlier_machine_with_the_id_and_names_no_node(monkeypatch):
    answer = replay_state(monkeypatch, "periods/id-reused", 0)
    first, *others = read_lines(answer)
    assert first == "Wed 2027-09-29 21:00 to Wed 2027-10-20 00:00 | no data"
    assert all(" | 1% (1%) | " in line for line in others)
    assert "pve" not in "".join(list_section(answer, TITLE))


@pytest.mark.parametrize(
    ("version", "since", "timeframe", "line_seconds"),
    [
        (9, "2026-12-17 03:00", "day", HOUR),
        (9, "2026-12-11", "week", DAY),
        (9, "2026-10-05", "year", WEEK),
        (8, "2026-12-17 03:00", "day", HOUR),
        (8, "2026-12-11", "week", DAY),
        (8, "2026-11-20", "month", DAY),
    ],
)
def test_the_figures_agree_with_the_summary(look_up, version, since, timeframe, line_seconds):
    start = at(since)
    end = start + (NOW - start) // line_seconds * line_seconds
    load = {"cpu": 0.83, "mem": 3.9 * GIB, "diskread": MIB / 2, "netin": MIB / 2}
    busy = UsageEpisode(start + 1.5 * line_seconds, start + 4 * line_seconds, load)
    answer = look_up(since, timeframe, busy, until=f"{end:.0f}", version=version)
    usage = answer.data["machines"][0]["usage"]
    rows = [re.findall(r"[\d.]+", line.partition(" | ")[2]) for line in read_lines(answer)]
    cpu, peaks, memory, disk, network = (list(map(float, c)) for c in zip(*rows, strict=True))
    assert f"{max(peaks):.0f}%" == format_percent(usage["cpu_peak"]) == "83%"
    assert sum(cpu) / len(rows) == pytest.approx(100 * usage["cpu_average"], abs=0.5)
    assert sum(memory) / len(rows) == pytest.approx(usage["memory_average"] / GIB, abs=0.05)
    assert sum(disk) / len(rows) == pytest.approx(usage["disk_average"] / 1024, abs=0.5)
    assert sum(network) / len(rows) == pytest.approx(usage["network_average"] / 1024, abs=0.5)


PATHS = [f"pve1/qemu/{vm_id}" for vm_id in (100, 103, 105, 112)]


def ask_for_tagged_machines(ask, count, since="30h", timeframe="week", *episodes):
    tags = [set_machine(path.removeprefix("pve1/"), tags="slow") for path in PATHS[:count]]
    usage = [set_usage(path, timeframe, *episodes) for path in PATHS[:count]]
    return ask(*tags, *usage, tool="list_machines", tag="slow", since=since)


def test_the_longest_tables_of_three_machines_are_complete_in_both_forms(ask):
    answer = ask_for_tagged_machines(ask, 3, "5w", "year")
    tables = [note for note in answer.data["notes"] if "averages while it ran" in note]
    assert [len(table.splitlines()) for table in tables] == [2 + 36] * 3
    assert all(table in answer.text for table in tables)
    assert len(answer.data["machines"]) == 3
    assert "Not shown" not in answer.text + str(answer.data["notes"])


def test_tables_give_way_to_rows_and_problems_and_the_answer_says_so():
    tables = [f"VM {vm_id}: averages while it ran" + f"\n  {USUAL}" * 36 for vm_id in range(3)]
    problems = [f"WARNING: Problem {number} {'x' * 240}." for number in range(100)]
    tags = tuple(f"customer-{number}-{'x' * 30}" for number in range(80))
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running", tags=tags)
    report = MachineReport(summary="", machines=[machine] * 3, total=3, notes=tables + problems)
    layout = Layout(after_rows=[Section(TITLE, tables), Section("Problems", problems)])
    text, content = render(report.with_layout(layout))
    assert len(content["machines"]) == text.count("customer-0-") == 3
    for form in (text, "\n".join(content["notes"])):
        assert all(problem in form for problem in problems)
        assert [table in form for table in tables] == [True, False, False]
        assert form.endswith("Not shown: 2 tables of usage over time, to keep the answer short.")


def test_four_machines_have_no_table_and_keep_no_samples(ask, monkeypatch):
    parsed = []

    def parse_and_keep(*arguments):
        parsed.append(parse_record(*arguments))
        return parsed[-1]

    parse_record = records._parse_machine_record
    monkeypatch.setattr(records, "_parse_machine_record", parse_and_keep)
    answer = ask_for_tagged_machines(ask, 4)
    assert "averages while it ran" not in answer.text + str(answer.data)
    assert len(parsed) == 8
    assert not any(r.samples or Metric.CORE_COUNT in r.summary.statistics for r in parsed)


def test_a_lookup_without_a_period_has_no_table(ask):
    assert TITLE not in ask(set_usage(VM, "hour"), tool="list_machines", name="100").text


def test_the_table_adds_no_request_field_or_finding(monkeypatch):
    def call():
        scenario = healthy_scenario(
            "", "list_machines", set_usage(VM, "week"), name="100", since="6d"
        )
        answer, replay = run_scenario(scenario, monkeypatch)
        return answer.data, replay.source_by_path.keys()

    data, paths = call()
    monkeypatch.setattr(
        "src.reports.machines.details.usage.fetch_analysis", lambda *args: fetch_analysis(*args[:5])
    )
    data_without_table, paths_without_table = call()
    (table,) = set(data["notes"]) - set(data_without_table["notes"])
    data["notes"].remove(table)
    assert (data, paths) == (data_without_table, paths_without_table)
