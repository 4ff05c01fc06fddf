"""Test the lists with a period, on the virtual clock."""

from statistics import fmean
from urllib.parse import parse_qsl

import pytest

from tests.support.golden import assert_golden_text
from tests.support.overrides import response_for, set_resource, set_response, set_row
from tests.support.replay import Replay, load_recording, normalize_path
from tests.support.rrd import (
    MIB,
    Episode,
    build_rrd_rows,
    guest_source,
    node_source,
    stopped_episode,
)
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY, HOUR, add_task
from tests.support.transcripts import run_scenario

GIB = 1024**3
MINUTE = 60
NODE = {"cpu": 0.2, "maxcpu": 16, "mem": 25 * GIB, "maxmem": 64 * GIB, "disk": 1, "maxdisk": 2}
GUEST = {"cpu": 0.1, "maxcpu": 8, "mem": 2 * GIB, "maxmem": 4 * GIB}
LAST_HOUR = NOW // HOUR * HOUR
PEAK = (LAST_HOUR - 50 * MINUTE, LAST_HOUR - 10 * MINUTE)


def rrd(path, source, query="timeframe=hour", version=9):
    def override(recorded):
        rows = build_rrd_rows(source, dict(parse_qsl(query)), NOW, version)
        set_response(normalize_path(f"/nodes/{path}/rrddata?{query}"), rows)(recorded)

    return override


def node_rrd(node, *episodes, **options):
    return rrd(node, node_source(NODE, episodes, swing=0), **options)


def guest_rrd(path, *episodes, cpu=0.1, **options):
    return rrd(path, guest_source(GUEST | {"cpu": cpu}, episodes, swing=0), **options)


def ran(task_type, vm_id, node, start, end, user="anna@pve"):
    upid = f"UPID:{node}:{start}:{task_type}:{vm_id}:{user}:"
    fields = {"upid": upid, "node": node, "type": task_type, "id": str(vm_id), "user": user}
    return add_task(fields | {"status": "OK", "starttime": start, "endtime": end}, [])


def migration(vm_id, source, target, time):
    def override(recorded):
        ran("qmigrate", vm_id, source, time - 20, time)(recorded)
        ran("qmstart", vm_id, target, time - 18, time - 16, "root@pam")(recorded)

    return override


@pytest.fixture
def ask(monkeypatch):
    """Call a tool on the healthy cluster. `ask.paths` collects the requested paths."""

    def call(tool, *overrides, **arguments):
        return run_scenario(healthy_scenario("", tool, *overrides, **arguments), monkeypatch)[0]

    def send(replay, request, **options):
        call.paths.append(request.url.partition("/api2/json")[2])
        return original_send(replay, request, **options)

    call.paths, original_send = [], Replay.send
    monkeypatch.setattr(Replay, "send", send)
    return call


def usage_of(result, vm_id):
    return next(m for m in result.data["machines"] if m["vm_id"] == vm_id).get("usage")


BUSY_NODE = node_rrd("pve1", Episode(*PEAK, {"cpu": 0.97, "iowait": 0.31}))
BUSY_HOUR = (
    BUSY_NODE,
    node_rrd("pve2"),
    node_rrd("pve3", Episode(*PEAK, None)),
    guest_rrd("pve1/qemu/100", Episode(*PEAK, {"cpu": 1.0})),
    guest_rrd("pve1/qemu/103", cpu=0.01),
    guest_rrd("pve1/qemu/105", stopped_episode(0)),
    guest_rrd(
        "pve1/qemu/112", Episode(*PEAK, {"diskwrite": 80 * MIB}), stopped_episode(0, PEAK[0])
    ),
    ran("qmmove", 112, "pve1", PEAK[0] - 2 * HOUR, PEAK[1]),
    ran("qmsnapshot", 300, "pve2", PEAK[0], PEAK[0] + 30),
)


@pytest.mark.parametrize(
    ("name", "tool", "filters"),
    [
        ("overview", "list_infrastructure", {}),
        ("machines", "list_machines", {}),
        ("one-machine", "list_machines", {"name": "pausable"}),
    ],
)
def test_the_answers_for_a_busy_hour(ask, name, tool, filters):
    result = ask(tool, *BUSY_HOUR, since="1h", **filters)
    assert_golden_text(f"usage/{name}", f"{result.text}\n")


def test_the_structured_content_has_the_period_the_usage_and_the_peaks(ask):
    result = ask("list_infrastructure", *BUSY_HOUR, since="18:00", until="19:00")
    period = result.data["period"]
    assert (period["since"], period["until"]) == (LAST_HOUR - HOUR, LAST_HOUR)
    result = ask("list_infrastructure", *BUSY_HOUR, since="1h")
    usage = result.data["nodes"][0]["usage"]
    assert (usage["cpu_peak"], usage["cpu_peak_at"], usage["io_wait_peak"]) == (0.97, PEAK[0], 0.31)
    assert result.data["period"]["resolution"] == MINUTE
    (peak,) = result.data["peaks"]
    assert peak in result.text
    assert result.data["notes"][1].startswith("This answer covers")


def test_the_timeline_has_only_the_tasks_that_overlap_the_period(ask):
    tasks = [
        ran("qmsnapshot", vm_id, "pve1", NOW - start * HOUR, NOW - end * HOUR)
        for vm_id, start, end in ((100, 60, 59), (103, 55, 49), (112, 45, 44), (105, 30, 29))
    ]
    for tool in ("list_infrastructure", "list_machines"):
        events = ask(tool, *tasks, since="50h", until="40h").data["timeline"]
        assert [event["vm_ids"] for event in events] == [[103], [112]]


def test_a_busy_week_stays_short_and_says_what_it_omits(ask):
    types = ("qmsnapshot", "qmdelsnapshot", "qmmove", "qmconfig", "qmdestroy")
    tasks = [
        ran(types[n % 5], 500 + n, "pve1", NOW - n * HOUR, NOW - n * HOUR + 9, f"user{n}@pve")
        for n in range(1, 160)
    ]
    result = ask("list_infrastructure", *tasks, since="7d")
    assert len(result.text) < 6000
    assert "Not listed:" in result.text


def test_an_invalid_period_is_refused_before_any_heavy_request(ask):
    for tool in ("list_infrastructure", "list_machines"):
        result = ask(tool, since="last night, around 2")
        assert result.is_error
        assert "90m, 24h, 7d" in result.text
        assert "current time is Thu 2026-12-17 19:03 UTC" in result.text
    assert all(path.endswith(("/nodes", "/time", "/version")) for path in ask.paths)


def test_a_call_without_a_period_requests_no_usage(ask):
    assert ask("list_machines", *BUSY_HOUR).data["period"] is None
    assert not [path for path in ask.paths if "rrddata" in path or "version" in path]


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
def test_the_finest_timeframe_is_used_and_a_short_peak_survives_a_coarse_one(
    ask, version, since, timeframe, resolution
):
    start = LAST_HOUR - (30 * MINUTE if since == "1h" else 10 * HOUR)
    spike = Episode(start, start + 6 * MINUTE, {"cpu": 0.9})
    queries = [f"timeframe={timeframe}", f"timeframe={timeframe}&cf=MAX"]
    responses = [guest_rrd("pve1/qemu/100", spike, query=q, version=version) for q in queries]
    version_response = set_response("/version", {"version": f"{version}.4.1"})
    result = ask("list_machines", *responses, version_response, name="web", since=since)
    assert result.data["period"]["resolution"] == resolution
    assert usage_of(result, 100)["cpu_peak"] == 0.9
    sent = [path.partition("?")[2] for path in ask.paths if "/100/rrddata" in path]
    assert sent == queries[: 1 if resolution == MINUTE else 2]


def test_peaks_are_unknown_if_the_maxima_of_coarse_rows_cannot_be_fetched(ask):
    averages = guest_rrd("pve1/qemu/100", cpu=0.01, query="timeframe=week")
    failure = set_response(
        "/nodes/pve1/qemu/100/rrddata?cf=MAX&timeframe=week", None, 500, "failed"
    )
    result = ask("list_machines", averages, failure, name="web", since="7d")
    assert (usage_of(result, 100)["cpu_average"], usage_of(result, 100)["cpu_peak"]) == (0.01, None)
    assert "usage peaks on pve1" in result.text
    assert "Idle throughout" not in result.text


def test_a_machine_with_large_gaps_is_not_called_idle(ask):
    result = ask(
        "list_machines", guest_rrd("pve1/qemu/100", Episode(*PEAK, None), cpu=0.01), since="1h"
    )
    assert usage_of(result, 100)["cpu_average"] == 0.01
    assert usage_of(result, 100)["coverage"] == pytest.approx(1 / 3, abs=0.01)
    assert "Idle throughout" not in result.text


def test_a_machine_that_was_mostly_stopped_is_not_called_idle(ask):
    history = guest_rrd("pve1/qemu/100", stopped_episode(0, PEAK[1]), cpu=0.01)
    result = ask("list_machines", history, node_rrd("pve1"), name="web", since="1h")
    assert usage_of(result, 100)["running_share"] == pytest.approx(13 / 60, abs=0.01)
    assert "Idle throughout: none." in result.text
    assert "The data of pve1 shows no peak above 80% CPU or 15% IO wait" in result.text


def test_the_usage_of_a_real_vm_that_stopped_matches_its_rows(ask):
    responses = load_recording("causes/rrd-stopped")["answers"]
    rows = next(r["data"] for r in responses if r["path"] == "/nodes/pve1/qemu/702/rrddata")
    shift = LAST_HOUR - rows[-1]["time"]
    rows = [recorded | {"time": recorded["time"] + shift} for recorded in rows]
    history = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=hour", rows)
    usage = usage_of(ask("list_machines", history, name="web", since="1h"), 100)
    running = [recorded for recorded in rows if "cpu" in recorded]
    measured = [recorded for recorded in rows if "maxcpu" in recorded]
    busiest = max(running, key=lambda recorded: recorded["cpu"])
    assert usage["cpu_average"] == round(fmean(recorded["cpu"] for recorded in running), 4)
    assert usage["memory_peak"] == round(max(recorded["mem"] for recorded in running))
    assert usage["cpu_peak_at"] == busiest["time"] - MINUTE
    assert usage["running_share"] == round(len(running) / len(measured), 4) < 1
    assert usage["coverage"] == round(len(measured) / 60, 4)
    assert "disk_average" not in usage  # the VM had no disk


def test_a_container_without_disk_io_gets_a_caveat_about_zfs(ask):
    no_io = guest_rrd("pve1/lxc/200", Episode(0, NOW, {"diskread": 0, "diskwrite": 0}))
    assert "containers on ZFS" in ask("list_machines", no_io, name="200", since="1h").text


def test_a_response_that_misses_the_deadline_is_listed_as_not_checked(ask):
    def hang(recorded):
        response_for(recorded, "/nodes/pve2/qemu/300/rrddata?timeframe=hour")["hangs"] = True

    result = ask("list_machines", *BUSY_HOUR, hang, since="1h")
    assert usage_of(result, 300) is None
    assert usage_of(result, 100)["cpu_peak"] == 1
    assert "past usage of machines on pve2: no response in time" in result.text


def test_a_machine_that_never_had_metrics_has_no_data_and_is_no_gap(ask):
    error = set_response("/nodes/pve1/qemu/106/rrddata?timeframe=hour", None, 500, "No such file")
    result = ask("list_machines", error, name="spare", since="1h")
    assert usage_of(result, 106) == {"cpu_average": None, "cpu_peak": None, "coverage": 0}
    assert "past usage" not in result.text


def test_an_offline_node_has_the_usage_from_before_it_went_down(ask):
    offline = set_row("/nodes", "node", "pve1", status="offline")
    result = ask("list_infrastructure", *BUSY_HOUR, offline, since="1h")
    assert result.data["nodes"][0]["usage"]["cpu_peak"] == 0.97
    assert "The task history of pve1 is incomplete" in result.data["peaks"][0]


def test_a_peak_names_a_machine_that_has_left_but_not_one_that_arrived_later(ask):
    busy = Episode(*PEAK, {"cpu": 1.0})
    (peak,) = ask(
        "list_infrastructure",
        BUSY_NODE,
        guest_rrd("pve1/qemu/100", busy),
        migration(100, "pve2", "pve1", PEAK[1] + 5 * MINUTE),
        guest_rrd("pve2/qemu/300", busy),
        migration(300, "pve1", "pve2", PEAK[1] + 5 * MINUTE),
        since="1h",
    ).data["peaks"]
    assert "Busiest: VM 300 (db), 8.0 cores." in peak
    assert "VM 100" not in peak


def test_a_machine_that_arrived_during_a_peak_counts_only_from_then(ask):
    arrival = PEAK[0] + 20 * MINUTE
    loads = Episode(PEAK[0], arrival, {"cpu": 1.0}), Episode(arrival, PEAK[1], {"cpu": 0.5})
    overrides = guest_rrd("pve1/qemu/100", *loads), migration(100, "pve2", "pve1", arrival)
    (peak,) = ask("list_infrastructure", BUSY_NODE, *overrides, since="1h").data["peaks"]
    assert "VM 100 (web) for part of that time, 4.0 cores" in peak
    assert "Running: migration of VM 100 (web) by anna@pve." in peak


def test_a_machine_that_ha_may_have_recovered_since_a_peak_is_not_attributed(ask):
    (peak,) = ask(
        "list_infrastructure",
        node_rrd("pve3", Episode(*PEAK, {"cpu": 0.9})),
        guest_rrd("pve3/qemu/400", cpu=1.0),
        ran("qmstart", 400, "pve3", NOW - 124, NOW - 122, "root@pam"),
        since="1h",
    ).data["peaks"]
    assert "Busiest" not in peak
    assert "Not counted: VM 400 (app), whose node at that time is unknown." in peak


@pytest.mark.parametrize(
    ("episode", "is_named"),
    [
        (stopped_episode(0, NOW - 120), False),
        (stopped_episode(0, PEAK[1] - 300), True),
        (Episode(*PEAK, None), True),
    ],
)
def test_an_unknown_location_does_not_matter_if_the_machine_was_stopped(ask, episode, is_named):
    (peak,) = ask(
        "list_infrastructure",
        node_rrd("pve3", Episode(*PEAK, {"cpu": 0.9})),
        guest_rrd("pve3/qemu/400", episode),
        ran("qmstart", 400, "pve3", NOW - 124, NOW - 122, "root@pam"),
        since="1h",
    ).data["peaks"]
    assert ("VM 400" in peak) == is_named


def test_at_most_three_peaks_are_explained_with_a_limited_number_of_requests(ask):
    starts = range(PEAK[0], PEAK[1], 8 * MINUTE)
    peaks = [Episode(start, start + 4 * MINUTE, {"cpu": 0.9}) for start in starts]
    fields = {"type": "qemu", "node": "pve1", "status": "running", "maxcpu": 2, "uptime": DAY}
    machines = [set_resource(f"qemu/{n}", vmid=n, **fields) for n in range(1000, 1070)]
    result = ask("list_infrastructure", node_rrd("pve1", *peaks), *machines, since="1h")
    *explained, rest = result.data["peaks"]
    assert len(explained) == 3
    assert rest.startswith("Not explained: 2 more peaks (2 on pve1)")
    assert len([path for path in ask.paths if "/qemu/" in path and "timeframe=hour" in path]) == 60
    assert "Not checked: the load of 23 machines on pve1." in explained[0]


def test_above_100_machines_a_filter_is_required_for_usage_and_details(ask):
    fields = {"type": "qemu", "node": "pve2", "status": "running"}
    machines = [set_resource(f"qemu/{n}", vmid=n, **fields) for n in range(1000, 1090)]
    for arguments in ({"since": "1h"}, {"details": True}):
        assert "Add a filter" in ask("list_machines", *machines, **arguments).text
    assert not [path for path in ask.paths if "/qemu/10" in path]


def test_a_peak_that_equals_the_average_has_no_time_in_the_text(ask):
    lines = ask("list_infrastructure", *BUSY_HOUR, since="1h").text.splitlines()
    usage = next(line for line in lines if line.startswith("- pve2: CPU"))
    assert "CPU steady at 20%; IO wait steady at 0%;" in usage
    assert "peak" not in usage


def test_machines_that_did_next_to_nothing_are_not_the_heaviest_users(ask):
    histories = [guest_rrd(f"pve1/qemu/{vm_id}", cpu=0.0001) for vm_id in (100, 103)]
    text = ask("list_machines", *histories, since="1h").text
    assert "Heaviest memory use" in text
    assert "Heaviest CPU use" not in text
