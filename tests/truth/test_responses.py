"""The rendered responses have the shape of real ones."""

from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from typing import Any

import pytest

from tests.support.replay import Row, load_recording
from tests.truth import recorded
from tests.truth.cluster.generator import generate_history
from tests.truth.cluster.history import FOREVER, ROOT, Guest, History, Node, Run, Span, Task
from tests.truth.proxmox import rrd, task_lists
from tests.truth.proxmox.api import Api

RECORDINGS_BY_VERSION = {
    8: ("lists", "ha-start"),
    9: ("9.2/lists", "9.2/node-dies", "periods/node-off-for-hours", "periods/bulk-actions"),
}
# Real rows have these fields, and no history has a reason for them.
UNRENDERED_FIELDS = {"ssl_fingerprint", "hastate", "tags", "pool", "serial", "template"}
OUTAGE = "periods/node-off-for-hours"
POWER_OFF, BOOT = 1824807640, 1824816578  # of the node in that recording


@cache
def list_apis(version: int) -> list[Api]:
    histories = map(generate_history, range(12))
    return [Api(history) for history in histories if history.version == version]


def group_shapes(responses: Iterable[list[Row]]) -> dict[Any, set[frozenset[str]]]:
    """Return the sets of fields that occur, for each kind of row."""
    shapes = defaultdict(set)
    for row in (row for rows in responses for row in rows):
        kind = (row.get("type"), row.get("status"))
        if "upid" in row:
            kind = ("endtime" in row, "!" in row["upid"])
        fields = {name for name in row if not name.startswith("pressure")}
        shapes[kind].add(frozenset(fields - UNRENDERED_FIELDS - {"lock"}))
    return shapes


@pytest.mark.parametrize(
    ("version", "path"),
    [
        *((version, path) for version in (8, 9) for path in ("/nodes", "/cluster/resources")),
        *((version, f"/nodes/pve1/{kind}") for version in (8, 9) for kind in ("qemu", "lxc")),
        (8, "/cluster/status"),
        (9, "/cluster/tasks"),
        (9, "/nodes/pve1/tasks"),
    ],
)
def test_each_kind_of_row_has_the_fields_of_a_real_row(version: int, path: str) -> None:
    real = group_shapes(
        data
        for name in RECORDINGS_BY_VERSION[version]
        for recorded_path, data in recorded.load_responses(name).items()
        if recorded_path.partition("?")[0] == path
    )
    query = {"source": "all", "limit": "500"} if path == "/nodes/pve1/tasks" else {}
    rendered = group_shapes(api.get_data(path, **query) for api in list_apis(version))
    kinds = rendered.keys() & real.keys()
    assert kinds
    assert {kind: rendered[kind] - real[kind] for kind in kinds} == {kind: set() for kind in kinds}


def build_api(now: int, uptimes: list[Span], kind: str, runs: list[Span], version: int = 9) -> Api:
    """Return the API of one node with the guest 100, which has always existed."""
    guest = Guest(100, kind, "web", "pve1", Span(0), 1, 0.01, 1, True, placements=[(0, "pve1")])
    guest.runs = [Run(run.start, run.end, "pve1") for run in runs]
    return Api(History(version, 0, now, {"pve1": Node("pve1", uptimes)}, guests=[guest]))


def list_fields_by_time(rows: list[Row]) -> dict[int, set[str]]:
    return {row["time"]: set(row) for row in rows if row["time"] < BOOT + 86_400}


@pytest.mark.parametrize(
    ("real_path", "path", "timeframe"),
    [
        ("/nodes/pve1/rrddata", "/nodes/pve1/rrddata", "day"),
        ("/nodes/pve1/rrddata", "/nodes/pve1/rrddata", "week"),
        ("/nodes/pve1/lxc/104/rrddata", "/nodes/pve1/lxc/100/rrddata", "week"),
        ("/nodes/pve1/qemu/100/rrddata", "/nodes/pve1/qemu/100/rrddata", "week"),
    ],
)
def test_the_rows_around_an_outage_are_those_of_a_real_node(
    real_path: str, path: str, timeframe: str
) -> None:
    real = recorded.load_responses(OUTAGE)[f"{real_path}?timeframe={timeframe}"]
    uptimes = [Span(0, POWER_OFF), Span(BOOT)]
    kind = "lxc" if "lxc" in path else "qemu"
    api = build_api(real[-1]["time"] + 10, uptimes, kind, uptimes)
    rendered = api.get_data(path, timeframe=timeframe)
    assert [row["time"] for row in rendered] == [row["time"] for row in real]
    assert list_fields_by_time(rendered) == list_fields_by_time(real)


@pytest.mark.parametrize(
    ("vm_id", "kind", "stop"),
    [(702, "qemu", 1798034127), (703, "qemu", 1798034210), (710, "lxc", 1798034226)],
)
def test_a_row_has_cpu_if_the_guest_ran_for_half_of_it(vm_id: int, kind: str, stop: int) -> None:
    answers = load_recording("causes/rrd-stopped")["answers"]
    real = next(answer["data"] for answer in answers if f"/{vm_id}/" in answer["path"])[-3:]
    api = build_api(real[-1]["time"] + 10, [Span(0)], kind, [Span(0, stop)])
    for cf in ("AVERAGE", "MAX"):
        rows = api.get_data(f"/nodes/pve1/{kind}/100/rrddata", timeframe="hour", cf=cf)[-3:]
        assert [(row["time"], "cpu" in row) for row in rows] == [
            (r["time"], "cpu" in r) for r in real
        ]
        assert set(rows[-1]) == set(real[-1])


def test_a_short_burst_has_the_recorded_average_and_maximum() -> None:
    responses = recorded.load_responses("periods/short-peak-days-ago")
    path, start = "/nodes/pve1/rrddata?timeframe=week", 1824426600  # for ten minutes
    rows = {row["time"]: row.get("cpu") for row in responses[path]}
    maxima = {row["time"]: row.get("cpu") for row in responses[f"{path}&cf=MAX"]}
    end = start - start % 1800 + 1800
    calm = {"cpu": rows[end + 1800]}
    segments = [
        rrd.Segment(0, start, calm),
        rrd.Segment(start, start + 600, {"cpu": 1}),
        rrd.Segment(start + 600, FOREVER, calm),
    ]
    for cf, real in (("AVERAGE", rows), ("MAX", maxima)):
        (row,) = rrd.consolidate(segments, end - 1800, end, 1800, cf)
        assert row.values["cpu"] == pytest.approx(real[end], abs=0.01)


def test_version_8_has_no_cpu_for_a_guest_that_runs_less_than_half_of_each_row() -> None:
    runs = [Span(day * 86_400 + 7 * 3600, day * 86_400 + 16 * 3600) for day in range(50)]
    api = build_api(50 * 86_400, [Span(0)], "qemu", runs, version=8)
    rows = api.get_data("/nodes/pve1/qemu/100/rrddata", timeframe="month", cf="MAX")
    assert len(rows) == 70
    assert {frozenset(row) for row in rows} == {
        frozenset({"time", "maxcpu", "maxmem", "maxdisk", "disk"})
    }


@pytest.mark.parametrize(("count", "retained"), [(700, 700), (1500, 795)])
def test_a_node_keeps_the_tasks_of_two_index_files(count: int, retained: int) -> None:
    history = History(9, 0, count, {"pve1": Node("pve1", [Span(0)])})
    # Each of these tasks takes 71 bytes, so the 705th fills an index.
    history.tasks = [
        Task("pve1", "qmstart", "100", ROOT, Span(n, n), n, n, "OK") for n in range(count)
    ]
    tasks = task_lists.list_retained_tasks(history, "pve1")
    assert tasks == history.tasks[::-1][:retained]
    assert task_lists.list_broadcast_tasks(tasks) == tasks[:25]
