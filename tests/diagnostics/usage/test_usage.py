"""Test the usage and peaks that the tools report when they are called with `since` and `until`."""

import re
from functools import partial
from statistics import fmean
from urllib.parse import parse_qsl

import pytest

from tests.support.events import add_task_at, forget_tasks_before
from tests.support.faults import add_finished_task
from tests.support.golden import assert_golden_text
from tests.support.outcomes import Outcome
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.replay import Replay, load_recording, normalize_path
from tests.support.rrd import (
    MIB,
    UsageEpisode,
    build_guest_metrics,
    build_node_metrics,
    build_rrd_rows,
    stopped_episode,
)
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY, HOUR, add_backup_task, add_task
from tests.support.transcripts import run_scenario

GIB = 1024**3
MINUTE = 60
NODE_METRICS = {
    "cpu": 0.2,
    "maxcpu": 16,
    "mem": 25 * GIB,
    "maxmem": 64 * GIB,
    "disk": 1,
    "maxdisk": 2,
}
GUEST_METRICS = {"cpu": 0.1, "maxcpu": 8, "mem": 2 * GIB, "maxmem": 4 * GIB}
BOTH_DIRECTIONS = "Network rates add both directions"
ONE_DIRECTION = "a peak may count only the busier direction"
LAST_HOUR = NOW // HOUR * HOUR
PEAK_SPAN = (LAST_HOUR - 50 * MINUTE, LAST_HOUR - 10 * MINUTE)


def set_rrd_data(path, source, query="timeframe=hour", version=9):
    def override(recorded):
        rows = build_rrd_rows(source, dict(parse_qsl(query)), NOW, version)
        set_response(normalize_path(f"/nodes/{path}/rrddata?{query}"), rows)(recorded)

    return override


def set_node_rrd_data(node, *episodes, **options):
    return set_rrd_data(node, build_node_metrics(NODE_METRICS, episodes, swing=0), **options)


def set_guest_rrd_data(path, *episodes, cpu=0.1, **options):
    return set_rrd_data(
        path, build_guest_metrics(GUEST_METRICS | {"cpu": cpu}, episodes, swing=0), **options
    )


def add_successful_task(task_type, vm_id, node, start, end, user="anna@pve"):
    upid = f"UPID:{node}:{start}:{task_type}:{vm_id}:{user}:"
    fields = {"upid": upid, "node": node, "type": task_type, "id": str(vm_id), "user": user}
    return add_task(fields | {"status": "OK", "starttime": start, "endtime": end}, [])


def add_migration(vm_id, source, target, time, seconds=20):
    def override(recorded):
        add_successful_task("qmigrate", vm_id, source, time - seconds, time)(recorded)
        add_successful_task("qmstart", vm_id, target, time - 18, time - 16, "root@pam")(recorded)

    return override


def add_storage(storage_type):
    fields = {"storage": "tank", "node": "pve1", "type": "storage", "status": "available"}
    return set_resource("storage/pve1/tank", plugintype=storage_type, **fields)


def set_coarse_rrd_data(set_data, path, *episodes, timeframe="week", **options):
    """Return the overrides for both the averages and the maxima of a timeframe."""
    queries = (f"timeframe={timeframe}", f"timeframe={timeframe}&cf=MAX")
    return [set_data(path, *episodes, query=query, **options) for query in queries]


@pytest.fixture
def call_and_track(monkeypatch):
    """Provide a function that calls a tool and appends the requested API paths to its `paths`."""

    def call(tool, *overrides, expect=Outcome.SUCCESS, **arguments):
        scenario = healthy_scenario("", tool, *overrides, **arguments)
        return run_scenario(scenario, monkeypatch, expect)[0]

    def send(replay, request, **options):
        call.paths.append(request.url.partition("/api2/json")[2])
        return original_send(replay, request, **options)

    call.paths, original_send = [], Replay.send
    monkeypatch.setattr(Replay, "send", send)
    return call


def get_machine_usage(result, vm_id):
    return next(m for m in result.data["machines"] if m["vm_id"] == vm_id).get("usage")


BUSY_NODE = set_node_rrd_data("pve1", UsageEpisode(*PEAK_SPAN, {"cpu": 0.97, "iowait": 0.31}))
BUSY_HOUR_OVERRIDES = (
    BUSY_NODE,
    set_node_rrd_data("pve2"),
    set_node_rrd_data("pve3", UsageEpisode(*PEAK_SPAN, None)),
    set_guest_rrd_data("pve1/qemu/100", UsageEpisode(*PEAK_SPAN, {"cpu": 1.0})),
    set_guest_rrd_data("pve1/qemu/103", cpu=0.01),
    set_guest_rrd_data("pve1/qemu/105", stopped_episode(0)),
    set_guest_rrd_data(
        "pve1/qemu/112",
        UsageEpisode(*PEAK_SPAN, {"diskwrite": 80 * MIB}),
        stopped_episode(0, PEAK_SPAN[0]),
    ),
    add_successful_task("qmmove", 112, "pve1", PEAK_SPAN[0] - 2 * HOUR, PEAK_SPAN[1]),
    add_successful_task("qmsnapshot", 300, "pve2", PEAK_SPAN[0], PEAK_SPAN[0] + 30),
)


def test_the_overview_of_a_busy_hour_matches_the_golden_file(call_and_track):
    result = call_and_track("list_infrastructure", *BUSY_HOUR_OVERRIDES, since="1h")
    assert_golden_text("usage/overview", f"{result.text}\n")


def test_the_machine_lists_of_a_busy_hour_match_the_golden_file(call_and_track):
    call = partial(call_and_track, "list_machines", *BUSY_HOUR_OVERRIDES, since="1h")
    assert_golden_text("usage/machines", f"{call().text}\n\n---\n\n{call(name='pausable').text}\n")


def count_in_both_forms(result, phrase):
    return result.text.count(phrase), " ".join(result.data["notes"]).count(phrase)


@pytest.mark.parametrize(
    ("tool", "arguments"),
    [
        ("list_infrastructure", {}),
        ("list_machines", {}),
        ("list_machines", {"name": "100"}),
        ("list_machines", {"name": "105"}),  # it was stopped, but its node's peak has a disk rate
    ],
)
def test_an_answer_with_rates_says_once_what_they_add(call_and_track, tool, arguments):
    result = call_and_track(tool, *BUSY_HOUR_OVERRIDES, since="1h", **arguments)
    assert count_in_both_forms(result, BOTH_DIRECTIONS) == (1, 1)
    assert ONE_DIRECTION not in result.text


@pytest.mark.parametrize(
    ("tool", "arguments"), [("list_infrastructure", {}), ("list_machines", {"name": "105"})]
)
def test_an_answer_without_rates_does_not_explain_them(call_and_track, tool, arguments):
    stopped = set_guest_rrd_data("pve1/qemu/105", stopped_episode(0))
    result = call_and_track(tool, stopped, since="1h", **arguments)
    assert "iB/s" not in result.text
    assert count_in_both_forms(result, BOTH_DIRECTIONS) == (0, 0)


def test_a_machines_own_rates_are_explained_even_if_they_are_zero(call_and_track):
    no_traffic = UsageEpisode(0, NOW + HOUR, {"netin": 0, "netout": 0})
    result = call_and_track(
        "list_machines", set_guest_rrd_data("pve1/qemu/100", no_traffic), since="1h", name="100"
    )
    assert "network steady at 0 KiB/s" in result.text
    assert count_in_both_forms(result, BOTH_DIRECTIONS) == (1, 1)


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_a_peak_from_coarse_data_may_count_only_one_direction(call_and_track, tool):
    node = set_coarse_rrd_data(set_node_rrd_data, "pve1")
    guest = set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/100")
    result = call_and_track(tool, *node, *guest, since="6d")
    assert count_in_both_forms(result, ONE_DIRECTION) == (1, 1)


def test_the_structured_content_has_the_period_the_usage_and_the_peaks(call_and_track):
    result = call_and_track(
        "list_infrastructure", *BUSY_HOUR_OVERRIDES, since="18:00", until="19:00"
    )
    period = result.data["period"]
    assert (period["since"], period["until"]) == (LAST_HOUR - HOUR, LAST_HOUR)
    result = call_and_track("list_infrastructure", *BUSY_HOUR_OVERRIDES, since="1h")
    usage = result.data["nodes"][0]["usage"]
    assert (usage["cpu_peak"], usage["cpu_peak_at"], usage["io_wait_peak"]) == (
        0.97,
        PEAK_SPAN[0],
        0.31,
    )
    assert result.data["period"]["resolution"] == MINUTE
    (peak,) = result.data["peaks"]
    assert peak in result.text
    assert result.data["notes"][0].startswith("This answer covers")


def test_the_timeline_has_only_the_tasks_that_overlap_the_period(call_and_track):
    tasks = [
        add_successful_task("qmsnapshot", vm_id, "pve1", NOW - start * HOUR, NOW - end * HOUR)
        for vm_id, start, end in ((100, 60, 59), (103, 55, 49), (112, 45, 44), (105, 30, 29))
    ]
    for tool in ("list_infrastructure", "list_machines"):
        events = call_and_track(tool, *tasks, since="50h", until="40h").data["timeline"]
        assert [event["vm_ids"] for event in events] == [[103], [112]]


def test_the_timeline_of_a_busy_week_is_truncated_with_a_note(call_and_track):
    types = ("qmsnapshot", "qmdelsnapshot", "qmmove", "qmconfig", "qmdestroy")
    tasks = [
        add_successful_task(
            types[n % 5], 500 + n, "pve1", NOW - n * HOUR, NOW - n * HOUR + 9, f"user{n}@pve"
        )
        for n in range(1, 160)
    ]
    result = call_and_track("list_infrastructure", *tasks, since="7d")
    assert len(result.text) < 6000
    assert "Not listed:" in result.text


def test_an_invalid_period_is_refused_before_tasks_or_rrd_data_are_requested(call_and_track):
    for tool in ("list_infrastructure", "list_machines"):
        result = call_and_track(tool, expect=Outcome.ERROR, since="last night, around 2")
        assert "90m, 24h, 7d" in result.text
        assert "current time is Thu 2026-12-17 19:03 UTC" in result.text
    assert all(path.endswith(("/nodes", "/time", "/version")) for path in call_and_track.paths)


def test_no_rrd_data_is_requested_if_no_period_is_given(call_and_track):
    assert call_and_track("list_machines", *BUSY_HOUR_OVERRIDES).data["period"] is None
    assert not [path for path in call_and_track.paths if "rrddata" in path or "version" in path]


@pytest.mark.parametrize(
    ("version", "since", "timeframe", "resolution"),
    [
        (9, "1h", "hour", MINUTE),
        (9, "24h", "day", MINUTE),
        (9, "30h", "week", 30 * MINUTE),
        (8, "30h", "day", 30 * MINUTE),
        (8, "7d", "week", 3 * HOUR),
    ],
)
def test_a_short_peak_is_found_at_every_rrd_resolution(
    call_and_track, version, since, timeframe, resolution
):
    """The tool must request the finest RRD timeframe that covers the period.

    If the rows are more than a minute apart, the tool must also request the maximum values.
    """
    start = LAST_HOUR - (30 * MINUTE if since == "1h" else 10 * HOUR)
    spike = UsageEpisode(start, start + 6 * MINUTE, {"cpu": 0.9})
    queries = [f"timeframe={timeframe}", f"timeframe={timeframe}&cf=MAX"]
    responses = [
        set_guest_rrd_data("pve1/qemu/100", spike, query=q, version=version) for q in queries
    ]
    version_response = set_response("/version", {"version": f"{version}.4.1"})
    result = call_and_track("list_machines", *responses, version_response, name="web", since=since)
    assert result.data["period"]["resolution"] == resolution
    assert get_machine_usage(result, 100)["cpu_peak"] == 0.9
    sent = [path.partition("?")[2] for path in call_and_track.paths if "/100/rrddata" in path]
    assert sent == queries[: 1 if resolution == MINUTE else 2]


def test_peaks_are_unknown_if_the_request_for_rrd_maxima_fails(call_and_track):
    averages = set_guest_rrd_data("pve1/qemu/100", cpu=0.01, query="timeframe=week")
    failure = set_response(
        "/nodes/pve1/qemu/100/rrddata?cf=MAX&timeframe=week", None, 500, "failed"
    )
    result = call_and_track("list_machines", averages, failure, name="web", since="7d")
    assert get_machine_usage(result, 100)["cpu_average"] == 0.01
    assert "cpu_peak" not in get_machine_usage(result, 100)
    assert "usage peaks on pve1" in result.text


def test_the_running_time_is_unknown_if_the_rrd_data_has_gaps(call_and_track):
    result = call_and_track(
        "list_machines",
        set_guest_rrd_data("pve1/qemu/100", UsageEpisode(*PEAK_SPAN, None), cpu=0.01),
        since="1h",
    )
    assert get_machine_usage(result, 100)["cpu_average"] == 0.01
    assert get_machine_usage(result, 100)["coverage"] == pytest.approx(1 / 3, abs=0.01)
    assert "running_share" not in get_machine_usage(result, 100)
    assert "| running time unknown | no data for 67% of the period" in result.text


def test_rrd_rows_without_gaps_give_the_running_time(call_and_track):
    history = set_guest_rrd_data("pve1/qemu/100", stopped_episode(0, PEAK_SPAN[1]), cpu=0.01)
    result = call_and_track(
        "list_machines", history, set_node_rrd_data("pve1"), name="web", since="1h"
    )
    assert get_machine_usage(result, 100)["running_share"] == pytest.approx(13 / 60, abs=0.01)
    assert "ran about 22% of the period" in result.text
    assert "The node-wide data of pve1 shows no peak above 80% CPU or 15% IO wait" in result.text


def test_the_usage_of_a_recorded_vm_matches_its_rrd_data(call_and_track):
    responses = load_recording("causes/rrd-stopped")["answers"]
    rows = next(r["data"] for r in responses if r["path"] == "/nodes/pve1/qemu/702/rrddata")
    shift = LAST_HOUR - rows[-1]["time"]
    rows = [recorded | {"time": recorded["time"] + shift} for recorded in rows]
    history = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=hour", rows)
    usage = get_machine_usage(call_and_track("list_machines", history, name="web", since="1h"), 100)
    running = [recorded for recorded in rows if "cpu" in recorded]
    measured = [recorded for recorded in rows if "maxcpu" in recorded]
    busiest = max(running, key=lambda recorded: recorded["cpu"])
    assert usage["cpu_average"] == round(fmean(recorded["cpu"] for recorded in running), 4)
    assert usage["memory_peak"] == round(max(recorded["mem"] for recorded in running))
    assert usage["cpu_peak_at"] == busiest["time"] - MINUTE
    assert "running_share" not in usage  # too few rows were measured
    assert usage["coverage"] == round(len(measured) / 60, 4)
    assert "disk_average" not in usage  # the VM had no disk


@pytest.mark.parametrize("storage_type", ["zfspool", "lvmthin"])
def test_zero_disk_io_of_a_container_has_a_note_only_on_a_node_with_zfs(
    call_and_track, storage_type
):
    no_io = set_guest_rrd_data(
        "pve1/lxc/200", UsageEpisode(0, NOW, {"diskread": 0, "diskwrite": 0})
    )
    text = call_and_track(
        "list_machines", no_io, add_storage(storage_type), name="200", since="1h"
    ).text
    assert ("containers on ZFS" in text) == (storage_type == "zfspool")


def test_a_response_that_misses_the_deadline_is_listed_as_not_checked(call_and_track):
    def hang(recorded):
        ensure_response(recorded, "/nodes/pve2/qemu/300/rrddata?timeframe=hour")["hangs"] = True

    result = call_and_track("list_machines", *BUSY_HOUR_OVERRIDES, hang, since="1h")
    assert get_machine_usage(result, 300) is None
    assert get_machine_usage(result, 100)["cpu_peak"] == 1
    assert "past usage of machines on pve2: no response in time" in result.text


def test_an_rrd_error_is_quoted_once_and_not_reported_as_missing_data(call_and_track):
    errors = [
        set_response(f"/nodes/pve1/qemu/{n}/rrddata?timeframe=hour", None, 500, "No such file")
        for n in (100, 106)
    ]
    result = call_and_track("list_machines", *errors, since="1h")
    assert get_machine_usage(result, 106) is None
    assert result.text.count("No such file") == 1


def test_an_offline_node_has_the_usage_from_before_it_went_down(call_and_track):
    offline = set_row("/nodes", "node", "pve1", status="offline")
    result = call_and_track("list_infrastructure", *BUSY_HOUR_OVERRIDES, offline, since="1h")
    assert result.data["nodes"][0]["usage"]["cpu_peak"] == 0.97
    assert "Running: disk move of VM 112" in result.data["peaks"][0]


def test_a_peak_does_not_deny_tasks_if_the_task_history_is_unavailable(call_and_track):
    paths = ("/cluster/tasks", "/nodes/pve1/tasks?source=all")
    errors = [set_response(path, None, 500, "failed") for path in paths]
    (peak,) = call_and_track("list_infrastructure", BUSY_NODE, *errors, since="1h").data["peaks"]
    assert "The task history of pve1 is incomplete for that time" in peak
    assert "no task was running" not in peak


def test_a_peak_is_attributed_to_the_machines_that_were_on_the_node_at_the_time(call_and_track):
    busy = UsageEpisode(*PEAK_SPAN, {"cpu": 1.0})
    (peak,) = call_and_track(
        "list_infrastructure",
        BUSY_NODE,
        set_guest_rrd_data("pve1/qemu/100", busy),
        add_migration(100, "pve2", "pve1", PEAK_SPAN[1] + 5 * MINUTE),
        set_guest_rrd_data("pve2/qemu/300", busy),
        add_migration(300, "pve1", "pve2", PEAK_SPAN[1] + 5 * MINUTE),
        since="1h",
    ).data["peaks"]
    assert "Measured: VM 300 (db), 8.0 cores." in peak
    assert "VM 100" not in peak


def test_a_migrated_machine_contributes_to_a_nodes_peak_only_after_arriving_on_that_node(
    call_and_track,
):
    arrival = PEAK_SPAN[0] + 20 * MINUTE
    loads = (
        UsageEpisode(PEAK_SPAN[0], arrival, {"cpu": 1.0}),
        UsageEpisode(arrival, PEAK_SPAN[1], {"cpu": 0.5}),
    )
    overrides = (
        set_guest_rrd_data("pve1/qemu/100", *loads),
        add_migration(100, "pve2", "pve1", arrival, 10 * MINUTE),
    )
    (peak,) = call_and_track("list_infrastructure", BUSY_NODE, *overrides, since="1h").data["peaks"]
    assert "VM 100 (web) for part of that time, 4.0 cores" in peak
    assert "Running: migration of VM 100 (web) by anna@pve." in peak


@pytest.mark.parametrize(
    ("state", "names"),
    [
        ([forget_tasks_before(-6 * HOUR)], "perhaps VM 555"),
        ([add_task_at(-2 * HOUR, "qmrollback", 555)], "perhaps VM 555"),
        ([forget_tasks_before(-6 * HOUR), add_task_at(-2 * HOUR, "qmstart", 555)], "VM 555"),
        ([forget_tasks_before(-6 * HOUR), add_task_at(-2 * HOUR, "qmshutdown", 555)], None),
        ([], None),
    ],
    ids=["start forgotten", "rolled back", "started", "shut down", "never started"],
)
def test_a_peak_names_a_vm_that_may_have_run_until_it_was_destroyed(call_and_track, state, names):
    forced_off = add_task_at(HOUR - 5 * MINUTE, "qmstop", 555, seconds=1)
    destroyed = add_task_at(HOUR - 4 * MINUTE, "qmdestroy", 555)
    overrides = (*BUSY_HOUR_OVERRIDES, *state, forced_off, destroyed)
    (peak,) = call_and_track("list_infrastructure", *overrides, since="1h").data["peaks"]
    assert re.findall(r"destroyed since: ([^.]*)", peak) == ([names] if names else [])


def test_a_peak_is_not_attributed_to_a_machine_whose_node_was_unknown(call_and_track):
    (peak,) = call_and_track(
        "list_infrastructure",
        set_node_rrd_data("pve3", UsageEpisode(*PEAK_SPAN, {"cpu": 0.9})),
        set_guest_rrd_data("pve3/qemu/400", cpu=1.0),
        add_successful_task("qmstart", 400, "pve3", NOW - 124, NOW - 122, "root@pam"),
        since="1h",
    ).data["peaks"]
    assert "Busiest" not in peak
    assert "Not counted: VM 400 (app), whose node at that time is unknown." in peak


@pytest.mark.parametrize(
    ("episode", "is_named"),
    [
        (stopped_episode(0, NOW - 120), False),
        (stopped_episode(0, PEAK_SPAN[1] - 300), True),
        (UsageEpisode(*PEAK_SPAN, None), True),
    ],
)
def test_a_machine_that_was_stopped_throughout_a_peak_is_not_mentioned(
    call_and_track, episode, is_named
):
    (peak,) = call_and_track(
        "list_infrastructure",
        set_node_rrd_data("pve3", UsageEpisode(*PEAK_SPAN, {"cpu": 0.9})),
        set_guest_rrd_data("pve3/qemu/400", episode),
        add_successful_task("qmstart", 400, "pve3", NOW - 124, NOW - 122, "root@pam"),
        since="1h",
    ).data["peaks"]
    assert ("VM 400" in peak) == is_named


def test_peak_explanations_are_limited_to_3_peaks_and_60_requests(call_and_track):
    starts = range(PEAK_SPAN[0], PEAK_SPAN[1], 8 * MINUTE)
    peaks = [UsageEpisode(start, start + 4 * MINUTE, {"cpu": 0.9}) for start in starts]
    fields = {"type": "qemu", "node": "pve1", "status": "running", "maxcpu": 2, "uptime": DAY}
    machines = [set_resource(f"qemu/{n}", vmid=n, **fields) for n in range(1000, 1070)]
    result = call_and_track(
        "list_infrastructure", set_node_rrd_data("pve1", *peaks), *machines, since="1h"
    )
    *explained, rest = result.data["peaks"]
    assert len(explained) == 3
    assert rest.startswith("Not shown: 2 more peaks (2 on pve1)")
    assert (
        len(
            [path for path in call_and_track.paths if "/qemu/" in path and "timeframe=hour" in path]
        )
        == 60
    )
    assert "Not checked: the load of 23 machines on pve1." in explained[0]


def test_usage_and_details_require_a_filter_if_there_are_more_than_100_machines(call_and_track):
    fields = {"type": "qemu", "node": "pve2", "status": "running"}
    machines = [set_resource(f"qemu/{n}", vmid=n, **fields) for n in range(1000, 1090)]
    for arguments in ({"since": "1h"}, {"details": True}):
        text = call_and_track("list_machines", *machines, **arguments).text
        assert "Add a filter" in text
        assert "Only a list that shows details checks whether any VMs have frozen" in text
    assert not [path for path in call_and_track.paths if "/qemu/10" in path]


def test_constant_usage_is_shown_as_steady_without_a_peak(call_and_track):
    lines = call_and_track(
        "list_infrastructure", *BUSY_HOUR_OVERRIDES, since="1h"
    ).text.splitlines()
    usage = next(line for line in lines if line.startswith("- pve2 ("))
    assert "CPU steady at 20%; IO wait steady at 0%;" in usage
    assert "peak" not in usage


def test_idle_machines_are_not_ranked_as_the_heaviest_cpu_users(call_and_track):
    histories = [set_guest_rrd_data(f"pve1/qemu/{vm_id}", cpu=0.0001) for vm_id in (100, 103)]
    text = call_and_track("list_machines", *histories, since="1h").text
    assert "Heaviest memory use" in text
    assert "Heaviest CPU use" not in text


def get_node_line(result, node="pve1"):
    return next(line for line in result.text.splitlines() if line.startswith(f"- {node} ("))


def test_a_lasting_change_is_reported_with_its_start(call_and_track):
    rise = UsageEpisode(PEAK_SPAN[0] + 20 * MINUTE, NOW, {"cpu": 0.18})
    spike = UsageEpisode(LAST_HOUR - MINUTE, LAST_HOUR, {"cpu": 0.2})
    history = set_guest_rrd_data("pve1/qemu/100", rise, spike, cpu=0.03)
    result = call_and_track("list_machines", history, name="web", since="1h")
    usage = get_machine_usage(result, 100)
    change = {"before": 0.03, "after": 0.18, "since": rise.start, "since_time": "18:30"}
    assert (usage["cpu_change"], usage["cpu_peak_at"]) == (change, rise.start)
    assert "CPU rose from 3% to 18% at 18:30 and stayed there" in result.text
    long_list = call_and_track("list_machines", history, since="1h").text
    heading = "Lasting changes (only CPU and memory are checked)"
    assert f"{heading}: VM 100 (web) CPU rose from 3% to 18% at 18:30." in long_list


@pytest.mark.parametrize(("days", "is_change"), [((0,), True), ((0, 1), False), ((0, 3), False)])
def test_a_rise_that_happened_at_the_same_time_before_is_no_change(call_and_track, days, is_change):
    start = LAST_HOUR - 30 * MINUTE
    work = [UsageEpisode(start - n * DAY, start - n * DAY + 8 * HOUR, {"cpu": 0.6}) for n in days]
    responses = [set_node_rrd_data("pve1", *work, query=f"timeframe={t}") for t in ("hour", "week")]
    result = call_and_track("list_infrastructure", *responses, since="1h")
    assert ("CPU rose from 20% to 60% at 18:30" in get_node_line(result)) == is_change


def test_the_maxima_of_machines_explain_a_short_peak_in_coarse_data(call_and_track):
    span = (LAST_HOUR - 2 * DAY, LAST_HOUR - 2 * DAY + 10 * MINUTE)
    spike = UsageEpisode(span[0] - DAY, span[0] - DAY + MINUTE, {"cpu": 1.0})
    (peak,) = call_and_track(
        "list_infrastructure",
        *set_coarse_rrd_data(set_node_rrd_data, "pve1", spike, UsageEpisode(*span, {"cpu": 1.0})),
        *set_coarse_rrd_data(
            set_guest_rrd_data, "pve1/qemu/100", UsageEpisode(*span, {"cpu": 1.0})
        ),
        since="4d",
    ).data["peaks"]
    assert peak.startswith("pve1: CPU 100% for part of the time between Tue 19:00 and 19:30.")
    assert "VM 100 (web), 8.0 cores at its peak" in peak


def test_a_short_peak_in_coarse_data_names_a_task_that_was_as_short(call_and_track):
    start = LAST_HOUR - 2 * DAY
    burst = UsageEpisode(start, start + 15 * MINUTE, {"cpu": 1.0})
    (peak,) = call_and_track(
        "list_infrastructure",
        set_response("/version", {"version": "8.4.1"}),
        *set_coarse_rrd_data(set_node_rrd_data, "pve1", burst, version=8),
        add_successful_task("qmmove", 112, "pve1", burst.start, burst.end),
        since="4d",
    ).data["peaks"]
    assert "Running: disk move of VM 112" in peak


def test_a_counter_glitch_in_coarse_data_is_not_reported(call_and_track):
    glitch = UsageEpisode(LAST_HOUR - DAY, LAST_HOUR - DAY + MINUTE, {"diskread": 16 * GIB})
    responses = set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/100", glitch)
    usage = get_machine_usage(
        call_and_track("list_machines", *responses, name="web", since="2d"), 100
    )
    assert usage["cpu_peak"] == 0.1
    assert not usage.keys() & {"disk_average", "disk_peak"}


def test_memory_figures_say_what_they_measure(call_and_track):
    def set_memory(vm_id, inside, on_node):
        values = {"mem": inside * GIB, "memhost": on_node * GIB}
        return set_guest_rrd_data(f"pve1/qemu/{vm_id}", UsageEpisode(0, NOW, values))

    machines = [set_memory(100, 2.5, 16), set_memory(103, 8, 8)]
    result = call_and_track("list_machines", *machines, node="pve1", status="running", since="1h")
    assert "memory steady at 2.5 GiB (16.0 GiB on the node)" in result.text
    assert "memory on the node steady at 8.0 GiB;" in result.text
    assert "Heaviest memory use: VM 100 (web) on the node steady at 16.0 GiB" in result.text
    assert get_machine_usage(result, 100)["memory_on_node_average"] == 16 * GIB
    assert get_machine_usage(result, 103)["memory_is_on_node"]


@pytest.mark.parametrize(
    ("version", "remark"),
    [(9, "(including 10.0 GiB of ZFS cache on average)"), (8, "(including the ZFS cache)")],
)
def test_the_past_memory_of_a_node_names_its_zfs_cache(call_and_track, version, remark):
    cache = set_node_rrd_data("pve1", UsageEpisode(0, NOW, {"arcsize": 10 * GIB}), version=version)
    overrides = (cache, set_node_rrd_data("pve2"), add_storage("zfspool"))
    result = call_and_track("list_infrastructure", *overrides, since="1h")
    assert f"memory steady at 25.0 GiB {remark}" in get_node_line(result)
    assert "ZFS" not in get_node_line(result, "pve2")


def test_a_row_has_the_size_the_average_and_the_peak_but_no_verdict(call_and_track):
    size = set_row("/nodes/pve1/qemu", "vmid", 100, maxmem=16 * GIB)
    burst = UsageEpisode(LAST_HOUR - MINUTE, LAST_HOUR, {"mem": 2.4 * GIB})
    history = set_guest_rrd_data("pve1/qemu/100", burst, cpu=0.01)
    text = call_and_track("list_machines", size, history, since="1h").text
    assert "\nmachine | node | status | size | details | Average CPU" in text
    assert "| 1 core, 16.0 GiB | tags front, prod | 1% | 2.0 GiB, peak 2.4 GiB at 18:59 |" in text
    assert not re.search("(?i)idle|throughout|never used", text)


def test_the_running_time_of_a_frozen_vm_is_unknown(call_and_track):
    overrides = (
        set_resource("qemu/103", status="io-error"),
        set_guest_rrd_data("pve1/qemu/103", cpu=0),
    )
    result = call_and_track("list_machines", *overrides, name="pausable", since="1h")
    assert "running_share" not in get_machine_usage(result, 103)


@pytest.mark.parametrize(
    ("tasks", "share"),
    [
        ({"qmreset": -9, "qmresume": -8}, None),
        ({"qmresume": -40}, None),
        ({"qmpause": -90, "qmresume": -8}, None),
        ({"qmresume": -70}, 1),
        ({"qmpause": -9, "qmresume": -8}, 1),
        ({"qmsuspend": -9, "qmresume": -8}, 1),
        ({"qmstart": -9, "qmresume": -8}, 1),
    ],
    ids=str,
)
def test_a_period_that_may_include_a_pause_has_no_running_time(call_and_track, tasks, share):
    overrides = [set_machine("qemu/100", uptime=20 * DAY), set_guest_rrd_data("pve1/qemu/100")]
    for task_type, minutes in tasks.items():
        start = NOW + minutes * MINUTE
        overrides.append(add_successful_task(task_type, 100, "pve1", start, start + 1))
    result = call_and_track("list_machines", *overrides, name="100", since="50m", until="20m")
    assert get_machine_usage(result, 100).get("running_share") == share


@pytest.mark.parametrize(
    ("user", "mode", "seconds", "share"),
    [
        ("root@pam", "suspend", 9 * MINUTE, 1),
        ("root@pam", None, 4, 1),
        ("root@pam", "snapshot", 9 * MINUTE, None),
        ("ops@pve", "suspend", 9 * MINUTE, None),
        ("root@pam", "suspend", 15 * MINUTE, None),
    ],
    ids=["suspend mode", "seconds", "another mode", "by a user", "resumed after the backup"],
)
def test_the_pause_of_a_backup_does_not_count(call_and_track, user, mode, seconds, share):
    start = NOW - 40 * MINUTE
    overrides = [
        set_machine("qemu/100", uptime=20 * DAY),
        set_guest_rrd_data("pve1/qemu/100"),
        set_row("/cluster/backup", "id", "backup-nightly", mode=mode),
        add_backup_task(start, 100, endtime=start + 10 * MINUTE),
    ]
    for task_type, time in (("qmpause", start + 1), ("qmresume", start + seconds)):
        row = {"upid": f"UPID:pve1:{time}:{task_type}:100:", "node": "pve1", "type": task_type}
        row |= {"id": "100", "user": user, "status": "OK", "starttime": time, "endtime": time}
        overrides.append(add_task(row, []))
    result = call_and_track("list_machines", *overrides, name="100", since="50m", until="20m")
    assert get_machine_usage(result, 100).get("running_share") == share


def test_a_migration_does_not_hide_an_earlier_pause(call_and_track):
    result = call_and_track(
        "list_machines",
        set_machine("qemu/100", uptime=20 * DAY),
        set_guest_rrd_data("pve1/qemu/100"),
        add_migration(100, "pve2", "pve1", NOW - 9 * MINUTE),
        add_finished_task("qmresume", 100, 8),
        name="100",
        since="50m",
        until="20m",
    )
    assert "running time unknown" in result.text


def test_a_needless_start_does_not_hide_an_earlier_pause(call_and_track):
    result = call_and_track(
        "list_machines",
        set_machine("qemu/100", uptime=20 * DAY),
        set_guest_rrd_data("pve1/qemu/100"),
        add_finished_task("qmstart", 100, 9, "VM 100 already running"),
        add_finished_task("qmresume", 100, 8),
        name="100",
        since="50m",
        until="20m",
    )
    assert "running time unknown" in result.text


@pytest.mark.parametrize("has_shutdowns", [True, False])
def test_a_machine_that_runs_briefly_each_night_is_not_called_stopped(
    call_and_track, has_shutdowns
):
    overrides = set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/105", stopped_episode(0))
    for start in (NOW - 30 * HOUR, NOW - 6 * HOUR):
        overrides.append(add_successful_task("qmstart", 105, "pve1", start, start + 2))
        if has_shutdowns:
            overrides.append(
                add_successful_task("qmshutdown", 105, "pve1", start + 600, start + 609)
            )
    result = call_and_track("list_machines", *overrides, name="noos", since="2d")
    assert "no load was recorded, but short runs leave no data" in result.text
    assert "running_share" not in get_machine_usage(result, 105)


def test_coarse_data_without_tasks_does_not_show_that_a_machine_was_stopped(call_and_track):
    overrides = set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/105", stopped_episode(0))
    assert (
        "stopped the whole period" in call_and_track("list_machines", *overrides, since="2d").text
    )
    overrides.append(set_response("/nodes/pve1/tasks?source=all", None, 500, "failed"))
    overrides.append(set_response("/cluster/tasks", []))
    assert (
        "stopped the whole period"
        not in call_and_track("list_machines", *overrides, since="2d").text
    )


def test_a_peak_names_a_backup_job_but_no_short_task(call_and_track):
    (peak,) = call_and_track(
        "list_infrastructure",
        BUSY_NODE,
        add_backup_task(PEAK_SPAN[0], *range(100, 108)),
        add_successful_task("aptupdate", "", "pve1", PEAK_SPAN[0] + 60, PEAK_SPAN[0] + 63),
        since="1h",
    ).data["peaks"]
    assert peak.endswith('Running: backup job "backup-nightly".')


def test_a_task_in_a_peak_is_not_given_the_name_of_a_later_machine(call_and_track):
    (peak,) = call_and_track(
        "list_infrastructure",
        BUSY_NODE,
        add_successful_task("qmrestore", 106, "pve1", *PEAK_SPAN),
        add_successful_task("qmdestroy", 106, "pve1", LAST_HOUR, LAST_HOUR + 1),
        add_successful_task("qmcreate", 106, "pve1", LAST_HOUR + 9, LAST_HOUR + 10),
        since="1h",
    ).data["peaks"]
    assert "Running: restore of VM 106 by anna@pve." in peak


def test_tasks_do_not_supply_the_running_time_that_an_outage_hides(call_and_track):
    crash, boot = LAST_HOUR - 5 * HOUR, LAST_HOUR - 3 * HOUR
    outage = UsageEpisode(crash, boot, None)
    result = call_and_track(
        "list_machines",
        set_row("/nodes", "node", "pve1", uptime=NOW - boot),
        set_row("/nodes/pve1/qemu", "vmid", 100, uptime=NOW - boot - 12),
        add_successful_task("qmstart", 100, "pve1", NOW - 2 * DAY, NOW - 2 * DAY + 2),
        add_successful_task("startall", "", "pve1", boot + 10, boot + 20, "root@pam"),
        add_successful_task("qmstart", 100, "pve1", boot + 11, boot + 13, "root@pam"),
        set_node_rrd_data("pve1", outage, query="timeframe=day"),
        set_guest_rrd_data("pve1/qemu/100", outage, query="timeframe=day"),
        name="web",
        since="20h",
    )
    assert "no data for 10% of the period; running time unknown" in result.text


def add_start(vm_id, time):
    return add_successful_task("qmstart", vm_id, "pve1", time, time + 2)


@pytest.mark.parametrize(("minutes", "share"), [(10, None), (-90, 0)])
def test_a_machine_that_stopped_without_a_task_may_have_run_in_the_first_row(
    call_and_track, minutes, share
):
    start = LAST_HOUR - 2 * DAY
    rows = set_coarse_rrd_data(
        set_guest_rrd_data, "pve1/qemu/105", stopped_episode(start + minutes * MINUTE)
    )
    period = {"since": str(start), "until": str(start + 20 * MINUTE)}
    result = call_and_track(
        "list_machines", *rows, add_start(105, start - 5 * HOUR), name="noos", **period
    )
    assert get_machine_usage(result, 105).get("running_share") == share
    assert ("stopped the whole period" in result.text) == (share == 0)


def test_a_crash_that_is_too_short_for_a_row_rules_out_running_all_the_time(call_and_track):
    restart = LAST_HOUR - DAY
    result = call_and_track(
        "list_machines",
        *set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/100"),
        set_row("/nodes/pve1/qemu", "vmid", 100, uptime=NOW - restart),
        add_start(100, NOW - 3 * DAY),
        add_start(100, restart),
        name="web",
        since="2d",
    )
    assert get_machine_usage(result, 100)["cpu_average"] == 0.1
    assert 0.99 < get_machine_usage(result, 100)["running_share"] < 1
    assert "ran all or nearly all of the period" in result.text


def test_the_time_before_a_machine_was_created_does_not_count_as_stopped(call_and_track):
    created = LAST_HOUR - 10 * HOUR
    result = call_and_track(
        "list_machines",
        *set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/100", UsageEpisode(0, created, None)),
        set_row("/nodes/pve1/qemu", "vmid", 100, uptime=NOW - created - 5),
        add_successful_task("qmcreate", 100, "pve1", created, created + 2),
        add_start(100, created + 5),
        name="web",
        since="2d",
    )
    assert "no data for 79% of the period; running time unknown" in result.text


def test_a_ranking_counts_the_machines_without_data(call_and_track):
    result = call_and_track(
        "list_machines", *BUSY_HOUR_OVERRIDES, node="pve1", status="running", since="1h"
    )
    assert result.text.count("Not ranked reliably: 1 machine with little or no data.") == 1


@pytest.mark.parametrize(("uptime", "share"), [(3 * DAY, 1), (HOUR, 0.9999)])
def test_a_machine_without_a_start_task_gets_its_running_time_from_the_rows(
    call_and_track, uptime, share
):
    rows = set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/100")
    set_uptime = set_row("/nodes/pve1/qemu", "vmid", 100, uptime=uptime)
    result = call_and_track("list_machines", *rows, set_uptime, name="web", since="2d")
    assert get_machine_usage(result, 100)["running_share"] == share
    assert ("ran the whole period" in result.text) == (share == 1)


def test_many_restarts_rule_out_a_running_time(call_and_track):
    starts = [add_start(100, LAST_HOUR - minutes * MINUTE) for minutes in range(1, 7)]
    rows = set_guest_rrd_data("pve1/qemu/100")
    result = call_and_track("list_machines", rows, *starts, name="web", since="1h")
    assert "running_share" not in get_machine_usage(result, 100)


def test_the_unfinished_newest_row_is_not_called_missing_data(call_and_track):
    rows = set_guest_rrd_data("pve1/qemu/100")
    result = call_and_track("list_machines", rows, name="web", since="3m")
    assert get_machine_usage(result, 100)["coverage"] < 0.9
    assert "no data" not in result.text


def test_a_stop_task_does_not_prove_that_a_vm_ran_until_then(call_and_track):
    crash = LAST_HOUR - 36 * HOUR
    result = call_and_track(
        "list_machines",
        *set_coarse_rrd_data(set_guest_rrd_data, "pve1/qemu/105", stopped_episode(crash)),
        add_start(105, NOW - 49 * HOUR),
        add_successful_task("qmstop", 105, "pve1", NOW - HOUR, NOW - HOUR),
        name="noos",
        since="2d",
    )
    assert get_machine_usage(result, 105)["running_share"] == pytest.approx(0.25, abs=0.01)


def test_no_peak_is_ruled_out_that_is_shorter_than_the_rows(call_and_track):
    rows = set_coarse_rrd_data(set_node_rrd_data, "pve1")
    result = call_and_track("list_infrastructure", *rows, since="4d")
    assert "that lasted 30 min or more" in result.text
