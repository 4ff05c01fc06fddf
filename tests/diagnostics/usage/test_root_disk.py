"""Test the figures for a container's root disk at the start and the end of a period."""

import pytest

from src.diagnostics.usage.root_disk import parse_root_disk
from tests.support.overrides import set_response
from tests.support.rrd import UNLIMITED_SPAN, build_minute_rows
from tests.support.scenarios import NOW

GIB = 1 << 30
ROWS = [
    {"time": NOW - 60 * age, "cpu": 0.1, "maxcpu": 1, "maxdisk": 100 * GIB}
    | {"disk": (49 if age > 10 else 88) * GIB}
    for age in reversed(range(60))
]
GROWTH = set_response("/nodes/pve1/lxc/200/rrddata?timeframe=hour", ROWS)


def test_a_containers_usage_has_its_first_and_last_root_disk(ask):
    answer = ask(GROWTH, tool="list_machines", name="200", since="30m")
    assert "root disk 49% of 100.0 GiB (today 18:34), then 88% of 100.0 GiB (today" in answer.text
    usage = answer.data["machines"][0]["usage"]
    assert usage["root_disk_first"]["used"] == 49 * GIB
    assert usage["root_disk_last"]["used"] == 88 * GIB
    assert usage["root_disk_last"]["measured_at"] == NOW


def test_a_longer_list_lacks_them(ask):
    assert "root_disk_first" not in str(ask(GROWTH, tool="list_machines", since="30m").data)


@pytest.mark.parametrize(
    ("values", "created", "expected"),
    [
        (["off", 30, 49, 60, 88, 87, "off"], 0, [49, 88]),
        ([49, 30, 40, 49, 88, 88, 70], 0, [49, 88]),
        ([None, 30, 49, 49, 49, 88, None], 0, [49, 88]),
        ([88, 88, 88, 49, 49, 49], 0, [88, 49]),
        ([10, 10, 10, 49, 49, 88], 180, [49, 88]),
        (["off", 30, 40, "off"], 0, []),
        ([0, 0, 0], 0, []),
    ],
    ids=["start and stop", "reboots", "gaps", "cleanup", "reused ID", "short run", "VM"],
)
def test_only_rows_in_which_the_container_ran_throughout_count(values, created, expected):
    rows = build_minute_rows(*values, field="disk", maxdisk=100)
    assert [row["disk"] for row in parse_root_disk(rows, UNLIMITED_SPAN, created) or ()] == expected
