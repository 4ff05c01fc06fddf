"""Test the text layout of the read-only tools, and the values in their table rows."""

import pytest

from src.app.rendering.rows import format_machine_table, format_storage
from src.cluster.parsing import parse_storage_resource
from src.models import Machine, Storage
from tests.support.cluster import GIB
from tests.support.overrides import ensure_response, set_resource, set_response, set_row
from tests.support.scenarios import NOW, healthy_scenario, infrastructure_scenario
from tests.support.transcripts import BASELINE_SCENARIOS, run_scenario


@pytest.mark.parametrize(
    "scenario", BASELINE_SCENARIOS[1:-1], ids=lambda s: f"{s.tool} {s.arguments}"
)
def test_each_row_of_the_machine_table_has_as_many_columns_as_the_header(monkeypatch, scenario):
    table = run_scenario(scenario, monkeypatch)[0].text.split("\n\n")[1]
    _, header, *lines = table.splitlines()
    rows = [line for line in lines if not line.startswith("  ")]
    assert {row.count(" | ") for row in rows} == {header.count(" | ")}


def test_a_pipe_in_a_machine_name_does_not_add_a_column():
    machine = Machine(vm_id=100, name="a | b", node="pve1", type="qemu", status="stopped")
    assert format_machine_table([machine])[1][0].startswith("VM 100 (a / b) | pve1 | ")


def test_unknown_usage_is_not_shown_as_zero():
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running", cpus=2)
    machine.memory_total = GIB
    assert " | ? of 2 | ? of 1.0 GiB | " in format_machine_table([machine])[1][0]
    storage = Storage(storage="nas", type="nfs", nodes=["pve1"], total=GIB)
    assert ", ? of 1.0 GiB used" in format_storage(storage)


def test_a_node_shows_zfs_cache_and_io_wait_only_if_significant(monkeypatch):
    def under_pressure(recorded):
        status = ensure_response(recorded, "/nodes/pve1/status")["data"]
        status |= {"wait": 0.31, "swap": {"used": 4 * GIB, "total": 8 * GIB}}
        ensure_response(recorded, "/nodes/pve2/status")["data"]["wait"] = 0.01

    scenario = infrastructure_scenario(
        "",
        under_pressure,
        set_resource("storage/pve1/local", plugintype="zfspool"),
        set_response("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW, "arcsize": 3 * GIB}]),
    )
    result = run_scenario(scenario, monkeypatch)[0]
    busy, quiet = (line for line in result.text.splitlines() if line[:6] in ("- pve1", "- pve2"))
    for detail in ("IO wait 31%", "(3.0 GiB is ZFS cache)", "swap 4.0 of 8.0 GiB"):
        assert detail in busy
    assert not any(word in quiet for word in ("IO wait", "ZFS", "swap"))
    node = result.data["nodes"][0]
    assert (node["io_wait"], node["zfs_cache"]) == (0.31, 3 * GIB)


def remove_all_machines(recorded):
    resources = ensure_response(recorded, "/cluster/resources")
    resources["data"] = [row for row in resources["data"] if "vmid" not in row]
    for path, response in recorded["before"].items():
        if path.endswith(("/qemu", "/lxc")):
            response["data"] = []


def test_an_answer_without_machines_does_not_blame_a_privilege_that_the_token_has(monkeypatch):
    result = run_scenario(healthy_scenario("", "list_machines", remove_all_machines), monkeypatch)[
        0
    ]
    assert result.text.startswith("0 machines on 3 nodes.")
    assert "VM.Audit" not in result.text


@pytest.mark.parametrize(
    ("permissions", "expected"),
    [
        (
            set_response("/access/permissions", {}),
            "cannot see machines: it lacks VM.Audit on /vms.",
        ),
        (set_response("/access/permissions", None, 500, "failed"), "If machines exist, the token"),
    ],
)
def test_an_answer_without_machines_mentions_a_privilege_that_may_be_missing(
    monkeypatch, permissions, expected
):
    scenario = healthy_scenario("", "list_machines", remove_all_machines, permissions)
    assert expected in run_scenario(scenario, monkeypatch)[0].text


def test_the_pool_audit_privilege_is_mentioned_for_a_pool_filter_only_if_it_is_missing(monkeypatch):
    def without_pool_audit(recorded):
        del ensure_response(recorded, "/access/permissions")["data"]["/pool"]

    def text(*overrides):
        scenario = healthy_scenario("", "list_machines", *overrides, pool="lab")
        return run_scenario(scenario, monkeypatch)[0].text

    assert "lacks Pool.Audit on /pool" in text(without_pool_audit)
    assert "Pool.Audit" not in text()


def test_the_absence_of_snapshots_is_stated_only_if_it_is_known(monkeypatch):
    def is_stated(*overrides):
        scenario = healthy_scenario("", "list_machines", *overrides, name="db")
        return "Snapshots: none" in run_scenario(scenario, monkeypatch)[0].text

    path = "/nodes/pve2/qemu/300/snapshot"
    assert is_stated()
    assert not is_stated(set_response(path, [{"name": "old", "snaptime": NOW}]))
    assert not is_stated(set_response(path, None, 500, "got timeout"))


def test_a_storage_that_the_cluster_has_not_measured_has_unknown_usage():
    row = {"storage": "nas", "node": "pve1", "status": "available", "maxdisk": GIB, "disk": 0}
    assert parse_storage_resource(row).used is None


@pytest.mark.parametrize(
    ("figures", "cell", "on_node"),
    [
        (
            {"mem": 17 * GIB, "memhost": 17 * GIB},
            "16.0 GiB configured, its process uses 17.0 GiB",
            17 * GIB,
        ),
        (
            {"mem": 2 * GIB, "memhost": 16 * GIB},
            "2.0 of 16.0 GiB (16.0 GiB on the node)",
            16 * GIB,
        ),
        ({"mem": 15 * GIB, "memhost": 16 * GIB}, "15.0 of 16.0 GiB", None),
        ({"mem": 15 * GIB, "memhost": GIB}, "15.0 of 16.0 GiB", None),
        ({"mem": 2 * GIB, "memhost": None}, "2.0 of 16.0 GiB", None),
        (
            {"mem": 17 * GIB, "memhost": None},
            "16.0 GiB configured, its process uses 17.0 GiB",
            None,
        ),
    ],
    ids=["no balloon", "different", "similar", "huge pages", "version 8", "version 8, above size"],
)
def test_the_memory_of_a_vm_says_what_it_measures(monkeypatch, figures, cell, on_node):
    size = set_row("/nodes/pve1/qemu", "vmid", 100, maxmem=16 * GIB)
    scenario = healthy_scenario("", "list_machines", size, set_resource("qemu/100", **figures))
    result = run_scenario(scenario, monkeypatch)[0]
    assert f" | {cell} | " in result.text
    assert result.data["machines"][0].get("memory_on_node") == on_node


def test_a_network_shows_its_trunks_and_that_it_is_disconnected(monkeypatch):
    config = {
        "net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0,link_down=1",
        "net1": "virtio=BC:24:11:00:00:02,bridge=vmbr1,link_down=0,tag=20,trunks=30;40-49",
    }
    override = set_response("/nodes/pve2/qemu/300/config?current=1", config)
    result, _ = run_scenario(
        healthy_scenario("", "list_machines", override, name="db"), monkeypatch
    )
    networks = ["vmbr0 (disconnected)", "vmbr1 VLAN 20 with tagged VLANs 30/40-49"]
    assert result.data["machines"][0]["networks"] == networks
    assert f"Network: {', '.join(networks)};" in result.text


def test_a_short_list_shows_the_networks_and_the_load_of_the_node(monkeypatch):
    config = {
        "net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0,firewall=1,tag=20",
        "net1": "virtio=BC:24:11:00:00:02,bridge=vmbr1",
        "net2": "e1000=BC:24:11:00:00:03",
    }
    override = set_response("/nodes/pve2/qemu/300/config?current=1", config)
    scenario = healthy_scenario("", "list_machines", override, name="db")
    result = run_scenario(scenario, monkeypatch)[0]
    assert "Network: vmbr0 VLAN 20, vmbr1;" in result.text
    assert result.data["machines"][0]["networks"] == ["vmbr0 VLAN 20", "vmbr1"]
    load = "Node pve2: CPU 94% of 2 CPUs, load 0.3, free memory 19.0 GiB."
    assert load in result.text
    assert load in result.data["notes"]
    assert "Node pve1" not in result.text


def test_of_many_snapshots_the_newest_are_named(monkeypatch):
    rows = [{"name": f"auto{n}", "snaptime": NOW - 100 + n} for n in range(12)]
    override = set_response("/nodes/pve2/qemu/300/snapshot", rows)
    text = run_scenario(healthy_scenario("", "list_machines", override, name="db"), monkeypatch)[
        0
    ].text
    assert 'Snapshots: 12 (newest: "auto11", "auto10", ' in text
    assert '"auto2"), the oldest from' in text


def test_the_last_backup_has_its_storage():
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="stopped")
    machine.last_backup_time, machine.last_backup_storage = "02:00 (5 h ago)", "nas"
    _, (row,) = format_machine_table([machine])
    assert row.endswith('Last backup: 02:00 (5 h ago) to "nas"')
