"""Test that an answer says each thing once, and stays within the size limit."""

import hashlib
import json
import re
from dataclasses import replace
from itertools import permutations

import pytest

from src.app.rendering.response import MAX_RESPONSE_CHARS, render
from src.app.rendering.rows import format_machine_table
from src.models import Event, Machine, Period, Storage, Totals, Usage
from src.reports.infrastructure.report import InfrastructureReport
from src.reports.machines.report import MachineReport
from src.reports.sections import Layout, Section
from src.reports.storages import StorageReport
from tests.support.cluster import GIB
from tests.support.faults import fill_node_memory
from tests.support.overrides import NODES, set_resource, set_response
from tests.support.replay import load_recording
from tests.support.scenarios import NOW, healthy_scenario, infrastructure_scenario
from tests.support.states import build_scenarios
from tests.support.tasks import add_backup_task
from tests.support.transcripts import run_scenario

NOT_MOUNTED = (
    "unable to activate storage 'nas' - directory is expected to be a mount point but is not "
    "mounted: '/mnt/nas'"
)
PERIOD = Period(since=NOW - 3600, since_time="18:03", until=NOW, until_time="19:03", resolution=60)


def call_in_state(patch, state, tool, **arguments):
    scenario = build_scenarios(load_recording(f"states/{state}"))[-1]
    return run_scenario(scenario._replace(tool=tool, arguments=arguments), patch)[0]


def test_the_text_quotes_an_error_under_problems_and_not_again_in_the_activity(monkeypatch):
    result = call_in_state(monkeypatch, "failures-forgotten", "list_infrastructure")
    complete_lines = result.data["attention"] + result.data["done"]
    assert sum(NOT_MOUNTED in line for line in complete_lines) > 2
    assert all(line in result.text for line in result.data["attention"])
    activity = result.text.partition("Recent activity")[2]
    assert '- 02:16 A backup job to storage "nas" on pve1 failed.\n' in activity
    assert "VM 132 (camera) on pve1.\n" in activity


def test_an_overview_of_a_period_counts_the_problems_that_are_not_critical(monkeypatch):
    def call(**arguments):
        overrides = (
            set_resource("qemu/100", status="io-error"),
            set_resource("qemu/103", status="paused"),
        )
        scenario = healthy_scenario("", "list_infrastructure", *overrides, **arguments)
        return run_scenario(scenario, monkeypatch)[0]

    current, period = call(), call(since="2h")
    critical, notice = current.data["attention"]
    assert critical in period.text
    assert notice not in period.text
    assert "Not shown: 1 notice. Call list_infrastructure without since" in period.text
    assert "\nNot checked\n" in period.text
    assert not re.search("\n(Backups|Other checks|Observations|Nodes)\n", period.text)
    for field in ("attention", "good_news", "observations"):
        assert period.data[field] == current.data[field]
    assert len(period.data["nodes"]) == 3


def test_a_long_list_has_one_line_for_each_machine_and_no_empty_column(monkeypatch):
    result = run_scenario(healthy_scenario("", "list_machines", details=True), monkeypatch)[0]
    table = result.text.partition("\n\nMachines\n")[2].partition("\n\n")[0]
    header, *rows = (line.split(" | ") for line in table.splitlines())
    assert len(rows) == result.data["total"] == 21
    columns = dict(zip(header, zip(*rows, strict=True), strict=True))
    assert all(set(column) != {"-"} for column in columns.values())
    assert columns["IP"][:2] == ("192.0.2.1", "-")
    assert columns["Start at boot"][0] == "yes"
    assert (
        columns["Remarks"][1] == "Last stop on record: Mon 19:03 (3 days ago), shut down by ops@pve"
    )


@pytest.mark.parametrize(
    ("average", "peak", "cell"),
    [
        (0.4, 0.44, "40%"),
        (0.01, 0.03, "1%"),
        (0.4, 0.9, "40%, peak 90% at 02:10"),
        (0.4, None, "40%, peak unknown"),
    ],
)
def test_a_long_list_leaves_out_peaks_that_are_close_to_the_average(average, peak, cell):
    usage = Usage(cpu_average=average, cpu_peak=peak, cpu_peak_time=peak and "02:10")
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running", usage=usage)
    header, rows = format_machine_table([machine] * 11, PERIOD)
    assert header.endswith(" | details | Average CPU (and peak, if notable) | Running time")
    assert rows[0].endswith(f" | {cell} | running time unknown")


@pytest.mark.parametrize(
    ("fields", "cells"),
    [
        ({"memory_is_on_node": True}, "on the node 2.0 GiB | ran the whole period"),
        ({"memory_on_node_average": 4 * GIB}, "2.0 GiB | ran the whole period"),
        (
            {"memory_on_node_average": 8 * GIB},
            "2.0 GiB (8.0 GiB on the node) | ran the whole period",
        ),
        (
            {"covers": "13:00 to 13:30"},
            "figures for 13:00 to 13:30, because no finer data remains",
        ),
    ],
)
def test_the_usage_columns_keep_what_qualifies_a_figure(fields, cells):
    usage = Usage(memory_average=2 * GIB, memory_peak=2 * GIB, running_share=1, **fields)
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running", usage=usage)
    assert format_machine_table([machine] * 11, PERIOD)[1][0].endswith(f" | {cells}")


@pytest.mark.parametrize(
    ("count", "on_node", "cell"),
    [
        (1, 4, "2.0 of 16.0 GiB (4.0 GiB on the node)"),
        (4, 4, "2.0 of 16.0 GiB"),
        (4, 15, "2.0 of 16.0 GiB (15.0 GiB on the node)"),
    ],
)
def test_a_row_has_the_memory_on_the_node_only_where_it_matters(count, on_node, cell):
    memory = {"memory_used": 2 * GIB, "memory_total": 16 * GIB, "memory_on_node": on_node * GIB}
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running", **memory)
    header, rows = format_machine_table([machine] * count)
    assert "| memory (as seen inside the guest, unless marked) |" in header
    assert f"| {cell} |" in rows[0]


@pytest.mark.parametrize(
    ("arguments", "count"), [({"node": "pve2"}, 1), ({"node": "pve3"}, 0), ({"details": True}, 1)]
)
def test_the_text_has_a_retention_once_and_only_for_few_machines(monkeypatch, arguments, count):
    result = run_scenario(healthy_scenario("", "list_machines", **arguments), monkeypatch)[0]
    assert result.text.count("sets no retention") == count
    assert ("backup_retention" in result.data["machines"][0]) == ("node" in arguments)


def test_a_failed_backup_under_problems_is_not_repeated_in_the_history(monkeypatch):
    failures = [add_backup_task(NOW - 3600, 100, _100="no space left on device")]
    scenario = healthy_scenario("", "list_machines", *failures, name="web")
    result = run_scenario(scenario, monkeypatch)[0]
    assert result.text.count("no space left on device") == 1
    assert [event["succeeded"] for event in result.data["timeline"]] == [True, False]


def test_the_impact_of_a_reboot_lists_many_machines_by_id(monkeypatch):
    vm_ids = range(500, 511)
    rows = [{"vmid": vm_id, "name": f"app{vm_id}", "status": "running"} for vm_id in vm_ids]
    overrides = [set_response(f"/nodes/pve1/qemu/{vm_id}/config?current=1", {}) for vm_id in vm_ids]
    overrides.append(set_response("/nodes/pve1/qemu", rows))
    scenario = healthy_scenario("", "list_machines", *overrides, node="pve1")
    text = run_scenario(scenario, monkeypatch)[0].text
    assert re.search(r"\n- After the reboot, machines [\d, ]*509, 510 will stay stopped", text)


def test_a_node_without_machines_has_no_history(monkeypatch):
    def remove_machines_of_pve2(recorded):
        resources = recorded["before"]["/cluster/resources"]
        resources["data"] = [
            row for row in resources["data"] if "vmid" not in row or row["node"] != "pve2"
        ]
        for kind in ("qemu", "lxc"):
            set_response(f"/nodes/pve2/{kind}", [])(recorded)

    scenario = healthy_scenario("", "list_machines", remove_machines_of_pve2, node="pve2")
    text = run_scenario(scenario, monkeypatch)[0].text
    assert "If pve2 is rebooted" in text
    assert "History" not in text


@pytest.mark.parametrize(
    ("storage_type", "arc", "expected"),
    [
        ("zfspool", {}, "memory. The ZFS cache size is unknown. Machines"),
        ("dir", {}, "memory. Machines"),
        ("dir", {"arcsize": 1024}, "memory. Machines"),
    ],
)
def test_the_zfs_cache_is_mentioned_only_where_it_can_matter(
    monkeypatch, storage_type, arc, expected
):
    scenario = infrastructure_scenario(
        "",
        fill_node_memory,
        set_resource("storage/pve1/local", plugintype=storage_type),
        set_response("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW} | arc]),
    )
    assert expected in run_scenario(scenario, monkeypatch)[0].text


def test_many_different_backup_failures_are_all_shown_before_the_machines(monkeypatch):
    vm_ids = range(100, 200)
    errors = {
        f"_{vm_id}": f"no space for {' '.join(words) * 10}"
        for vm_id, words in zip(
            vm_ids, permutations(("mail", "logs", "www", "home", "tmp")), strict=False
        )
    }
    rows = [{"vmid": vm_id, "name": f"app{vm_id}", "status": "running"} for vm_id in vm_ids]
    overrides = [
        set_response("/cluster/resources", []),
        *(set_response(f"/nodes/{node}/{kind}", []) for node in NODES for kind in ("qemu", "lxc")),
        set_response("/nodes/pve1/qemu", rows),
        add_backup_task(NOW - 6060, *vm_ids, **errors),
    ]
    scenario = healthy_scenario("", "list_machines", *overrides, details=True)
    result = run_scenario(scenario, monkeypatch)[0]
    assert max(len(result.text), len(json.dumps(result.data))) < MAX_RESPONSE_CHARS
    for form in (result.text, "\n".join(result.data["notes"])):
        assert form.count("WARNING: Backup of VM") == 100
    assert len(result.data["machines"]) == 100 - result.data["not_shown"]


def build_lines(count, words=20):
    """Return distinct lines with characters that JSON must escape."""
    digests = (hashlib.sha256(bytes(number)).hexdigest() for number in range(count))
    return [digest + ' "größe"' * words for digest in digests]


def build_oversized_reports():
    lines, not_checked = build_lines(12, words=200), ["Not checked: pve3 is offline."]
    events = [Event(NOW, NOW, "pve1", None, [*range(100, 200)], False, line) for line in lines]
    sections = {
        "before_rows": [Section("Peaks", lines)],
        "after_rows": [Section("Load", lines), Section("Not checked", not_checked)],
    }
    shared = {"summary": "A cluster", "notes": lines + not_checked}
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running")
    storage = Storage(storage="nas", type="nfs", nodes=["pve1"])
    overview_lists = ("attention", "good_news", "not_seen", "done", "observations", "peaks")
    totals = Totals(0, 0, None, None, None, None)
    reports = [
        InfrastructureReport(
            **shared | dict.fromkeys(overview_lists, lines),
            cluster=None,
            quorate=None,
            totals=totals,
            nodes=[],
            timeline=events,
        ),
        MachineReport(
            **shared, timeline=events, machines=[replace(machine, vm_id=n) for n in range(100, 999)]
        ),
        StorageReport(
            **shared, storages=[replace(storage, storage=f"nas{n}") for n in range(900)], disks=[]
        ),
    ]
    return [report.with_layout(Layout(**sections)) for report in reports]


@pytest.mark.parametrize("report", build_oversized_reports(), ids=lambda r: type(r).__name__)
def test_both_forms_stay_within_the_limit_whatever_the_sections_contain(report):
    text, content = render(report)
    assert max(len(text), len(json.dumps(content, default=vars))) < MAX_RESPONSE_CHARS
    for form in (text, "\n".join(content["notes"])):
        assert re.search(r"Not shown: .*\d+ long lines, to keep the answer short", form)
        assert "Not checked: pve3 is offline." in form
    for field in {"machines", "storages"} & content.keys():
        assert 0 < len(content[field]) == len(getattr(report, field)) - content["not_shown"]
    assert len(report.notes) == 13  # the client's result is unchanged


@pytest.mark.parametrize(("count", "is_cut"), [(140, False), (400, True)])
def test_problems_are_cut_only_at_the_size_limit_and_after_everything_else(count, is_cut):
    problems = [f"WARNING: Problem {number} {'x' * 240}." for number in range(count)]
    load = build_lines(12)
    machine = Machine(vm_id=100, node="pve1", type="qemu", status="running")
    report = MachineReport(
        summary="A cluster",
        notes=load + problems,
        machines=[replace(machine, vm_id=n) for n in range(100, 999)],
    ).with_layout(Layout(after_rows=[Section("Load", load), Section("Problems", problems)]))
    text, content = render(report)
    assert max(len(text), len(json.dumps(content, default=vars))) < MAX_RESPONSE_CHARS
    for form in (text, "\n".join(content["notes"])):
        shown = [problem for problem in problems if problem in form]
        assert shown == problems[: len(shown)]
        assert len(shown) >= 140
        assert (f"Not shown: the {count - len(shown)} least severe problems" in form) is is_cut
        assert any(line in form for line in load) is not is_cut
