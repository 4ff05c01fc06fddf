"""Test a directory that is marked as shared, but whose nodes report different figures."""

import pytest

from tests.support.overrides import NODES, set_resource, set_response, set_row
from tests.support.periods import list_section

GIB = 1 << 30


def report_usages(*percentages, kind="dir"):
    """Let each node report the storage "data" of 100 GiB, live and in /cluster/resources."""
    overrides = []
    for node, percent in zip(NODES, percentages, strict=True):
        fields = {"storage": "data", "shared": 1, "content": "images"}
        live = {"type": kind, "active": 1, "enabled": 1, "total": 100 * GIB, "used": percent * GIB}
        reported = {"type": "storage", "node": node, "plugintype": kind, "status": "available"}
        reported |= {"maxdisk": 100 * GIB, "disk": percent * GIB}
        overrides += [
            set_row(f"/nodes/{node}/storage", "storage", "data", **fields, **live),
            set_resource(f"storage/{node}/data", **fields, **reported),
        ]
    return overrides


def find_only_row(answer):
    (row,) = (row for row in answer.data["storages"] if row["storage"] == "data")
    assert row["shared"]
    assert sorted(row["nodes"]) == list(NODES)
    return row


def list_findings(answer):
    return [line for line in list_section(answer, "Problems") if '"data"' in line]


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])
def test_a_nearly_full_copy_gets_the_finding(ask, tool):
    (finding,) = list_findings(ask(*report_usages(20, 99, 92), tool=tool))
    assert finding.startswith('WARNING: Storage "data" is 99% full.')
    assert "Run du in the storage's directory on pve2" in finding


@pytest.mark.parametrize(
    ("percentages", "shown"), [((20, 99, 20), 99), ((91, 92, 91), 92), ((20, 89, 20), 20)]
)
def test_the_storage_keeps_one_row_with_the_figures_of_a_nearly_full_copy(ask, percentages, shown):
    answer = ask(*report_usages(*percentages), tool="list_storage")
    assert find_only_row(answer)["used"] == shown * GIB
    assert len(list_findings(answer)) == (shown >= 90)


def test_an_older_report_of_a_share_does_not_replace_a_live_one(ask):
    unread = set_response("/nodes/pve2/storage", None, 500)
    row = find_only_row(ask(*report_usages(20, 99, 20), unread, tool="list_storage"))
    assert (row["used"], row["active"]) == (20 * GIB, True)


def test_a_share_that_proxmox_mounts_has_its_first_nodes_figures(ask):
    answer = ask(*report_usages(20, 99, 20, kind="nfs"), tool="list_storage")
    assert find_only_row(answer)["used"] == 20 * GIB
