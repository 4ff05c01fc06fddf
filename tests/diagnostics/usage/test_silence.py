"""Test the statement that a VM's disk I/O and outgoing traffic have ceased."""

import pytest

from src.cluster.parsing import parse_machine
from src.diagnostics.usage.rankings import MachineUsage, describe_changes
from src.diagnostics.usage.samples import parse_samples
from src.diagnostics.usage.silence import detect_silence
from src.models import Silence, Usage, UsageChange
from tests.support.overrides import set_response
from tests.support.periods import list_section, replay_state
from tests.support.rrd import HOUR, MINUTE, UNLIMITED_SPAN, build_minute_rows, build_rrd_rows
from tests.support.scenarios import NOW

SILENT = {"netin": 60, "netout": 0, "diskread": 0, "diskwrite": 0}
ACTIVE = [500] * 10
COURSES = {  # the rate in each minute, and the minutes at which the silence begins and ends
    "30 silent minutes": (ACTIVE + [0] * 30, (10, 40)),
    "29 silent minutes": (ACTIVE + [0] * 29, None),
    "no earlier activity": ([0] * 60, None),
    "no rows": ([], None),
    "active again": (ACTIVE + [0] * 60 + [0.01], None),
    "as many silent rows before": (([0] * 20 + ACTIVE) * 2 + [0] * 40, None),
    "fewer silent rows before": (([0] * 20 + ACTIVE) * 2 + [0] * 41, (60, 101)),
    "off before": (["off"] * 60 + ACTIVE + [0] * 30, (70, 100)),
    "off since": (ACTIVE + ["off"] * 60, None),
    "silent, then off": (ACTIVE + [0] * 60 + ["off"], None),
    "the backup of a stopped VM": (ACTIVE + ["off"] * 10 + [0] * 60, None),
    "missing rows": (ACTIVE + [0] * 10 + [None] * 60 + [0] * 10, None),
    "a gap in a long silence": (ACTIVE + [0] * 80 + [None] * 10 + [0] * 30, (100, 130)),
    "an empty last row": (ACTIVE + [0] * 30 + [None], (10, 40)),
}


@pytest.mark.parametrize("course", COURSES)
def test_only_a_long_and_unusual_silence_up_to_the_last_row_counts(course):
    rates, minutes = COURSES[course]
    expected = minutes and tuple(minute * MINUTE for minute in minutes)
    for field in ("netout", "diskread", "diskwrite"):
        rows = build_minute_rows(*rates, field=field, **SILENT)
        assert detect_silence(parse_samples(rows, UNLIMITED_SPAN)) == expected


def test_rows_without_disk_figures_are_no_silence():
    rows = build_minute_rows(*ACTIVE, *[0] * 60, field="netout")
    assert detect_silence(parse_samples(rows, UNLIMITED_SPAN)) is None


def silence_for_29_hours(machine, version=9):
    def measure(time):
        return SILENT | {"cpu": 0.1, "maxcpu": 1, "netout": 5000 if time < NOW - 29 * HOUR else 0}

    rows = build_rrd_rows(measure, {"timeframe": "week"}, NOW, version)
    return set_response(f"/nodes/pve1/{machine}/rrddata?timeframe=week", rows)


@pytest.mark.parametrize(
    ("version", "since", "until", "hours"),
    [(9, "Wed 14:30", "today 19:00", 28.5), (8, "Wed 15:00", "today 18:00", 27)],
)
def test_the_usage_has_both_times_and_is_no_problem(ask, version, since, until, hours):
    silent_vm = silence_for_29_hours("qemu/100", version)
    answer = ask(silent_vm, tool="list_machines", name="100", since="7d")
    (line,) = (line for line in answer.text.splitlines() if line.startswith("  Usage: "))
    assert f"at zero from {since} up to the period's last measurement ({until})" in line
    silence = answer.data["machines"][0]["usage"]["silence"]
    assert (silence["since_time"], silence["until_time"]) == (since, until)
    assert silence["until"] - silence["since"] == hours * HOUR
    assert not list_section(answer, "Problems")


def test_a_long_list_names_silent_vms_but_no_containers(ask):
    silent = map(silence_for_29_hours, ("qemu/100", "lxc/200"))
    answer = ask(*silent, tool="list_machines", since="7d")
    assert (
        "Silent VMs: VM 100 (web) disk I/O and outgoing traffic stayed at zero from Wed 14:30 "
        "up to the period's last measurement (today 19:00)."
    ) in list_section(answer, "Usage")
    machines = answer.data["machines"]
    assert [row["vm_id"] for row in machines if "silence" in row.get("usage", {})] == [100]


def test_the_backup_of_a_stopped_vm_is_no_silence(monkeypatch):
    def silence_all_vms(recorded):
        now = recorded["now"]

        def measure(time):
            return SILENT | {"cpu": 0.1, "maxcpu": 1, "netout": 5000 if time < now - HOUR else 0}

        rows = build_rrd_rows(measure, {"timeframe": "day"}, now)
        for vm in recorded["before"]["/nodes/pve/qemu"]["data"]:
            set_response(f"/nodes/pve/qemu/{vm['vmid']}/rrddata?timeframe=day", rows)(recorded)

    state = "vm-backups/during-stopped"
    answer = replay_state(monkeypatch, state, -1, silence_all_vms, tool="list_machines", since="3h")
    usage_by_status = {row["status"]: row.get("usage") for row in answer.data["machines"]}
    assert "silence" in usage_by_status["running"]
    assert "silence" not in usage_by_status["prelaunch"]


@pytest.mark.parametrize("silent_count", [1, 10])
def test_silences_and_changes_do_not_crowd_each_other_out(silent_count):
    vms = [parse_machine({}, {"vmid": n, "node": "pve1", "type": "qemu"}) for n in range(100, 111)]
    changed_count = len(vms) - silent_count
    usages = [Usage(cpu_change=UsageChange(0.02, 0.95, NOW, "19:03"))] * changed_count
    usages += [Usage(silence=Silence(NOW - HOUR, "today 18:03", NOW, "today 19:03"))] * silent_count
    measured = [MachineUsage(vm, None, usage) for vm, usage in zip(vms, usages, strict=True)]
    silences, changes = describe_changes(measured)
    assert silences.count("stayed at zero") == silent_count
    assert changes.count("CPU rose from 2% to 95%") == changed_count


@pytest.mark.parametrize("arguments", [{"name": "100"}, {}], ids=str)
@pytest.mark.parametrize("traffic", [{}, {"netin": 60}, {"netout": 1}], ids=str)
def test_only_a_silence_without_any_traffic_mentions_passthrough(ask, arguments, traffic):
    def measure(time):
        idle = SILENT | {"cpu": 0.1, "maxcpu": 1, "netin": 0}
        return idle | {"diskread": 5000} | traffic if time < NOW - 2 * HOUR else idle

    rows = build_rrd_rows(measure, {"timeframe": "day"}, NOW)
    router = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=day", rows)
    text = ask(router, tool="list_machines", since="3h", **arguments).text
    assert "stayed at zero" in text
    assert ("passed-through devices are not measured" in text) is (not traffic)
