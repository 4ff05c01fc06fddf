"""Test what the tools say about the past of real clusters, and that each answer is consistent."""

import re

import pytest

from src.diagnostics.timeline.action import build_action
from src.diagnostics.timeline.entry import InferredEvent
from src.diagnostics.timeline.line import Line
from tests.support.periods import PERIOD_NAMES, build_other_call, build_period_scenarios
from tests.support.replay import load_recording
from tests.support.states import STATE_NAMES, build_scenarios
from tests.support.transcripts import run_scenario

# What a problem says, and what an event about the same machine or node must then say.
EVENT_BY_PROBLEM = {
    "HA restarted": "HA restarted",
    "HA recovered": "HA recovered",
    "went down with the node": "stopped then or just before",
    "as after a shutdown from inside": "stopped without a Proxmox task",
    "without a prior shutdown": "without a prior shutdown",
}
MACHINE, NODE = r"(?:VM|CT) \d+", r"pve\d"


def load_scenarios(name):
    if name in PERIOD_NAMES:
        return build_period_scenarios(name)
    return build_scenarios(load_recording(f"states/{name}"))


@pytest.fixture
def replay_call(monkeypatch):
    return lambda name, position: run_scenario(load_scenarios(name)[position], monkeypatch)[0]


def find_subjects(lines, phrase):
    pattern = NODE if phrase == "without a prior shutdown" else MACHINE
    return {*re.findall(pattern, line) for line in lines if phrase in line}


@pytest.mark.parametrize("name", STATE_NAMES + PERIOD_NAMES)
def test_the_problems_agree_with_the_timeline(monkeypatch, name):
    monkeypatch.setattr("src.diagnostics.timeline.build.merge_entries", list_inferred_events)
    overview = build_other_call(load_scenarios(name)[-1], "list_infrastructure")
    data = run_scenario(overview, monkeypatch)[0].data
    events = [event["text"] for event in data["timeline"]]
    for problem, event in EVENT_BY_PROBLEM.items():
        reported, listed = find_subjects(data["attention"], problem), find_subjects(events, event)
        assert reported <= listed
        # A machine that stopped is no longer a problem once it runs again.
        if problem == event:
            assert reported == listed


def list_inferred_events(entries, limit):
    """Replace the timeline's limit, which would hide some of the events to compare."""
    events = [entry for entry in entries if isinstance(entry.type, InferredEvent)]
    return [Line(build_action(entry), [entry], entry.rank) for entry in events], []


def test_a_stop_after_a_start_that_was_logged_as_failed_is_the_last_stop(replay_call):
    runner, *_ = replay_call("bulk-actions", 0).data["machines"]
    assert runner["stopped_by"] == "shut down by bob@pve in a bulk shutdown"
    assert runner["off_since_time"].startswith("23:51")


def test_a_reboot_that_a_shutdown_overtook_did_nothing(replay_call):
    answer = replay_call("concurrent-power-calls", 1)
    assert answer.data["machines"][0]["stopped_by"] == "shut down by mcp@pve!mcp-token"
    assert "asked to reboot VM 111 (win-test), but found it stopped" in answer.text
    assert "rebooted" not in answer.text


def test_a_failed_start_is_listed_with_the_good_start_after_it(replay_call):
    *_, failed, good, omitted = replay_call("failed-start-then-good", 0).data["done"]
    assert failed.startswith("Today 09:00 alice@pve failed to start VM 111")
    assert good == "Today 09:00 alice@pve started VM 111 (win-test)."
    assert omitted.startswith("Not listed")


def test_machines_that_started_as_part_of_their_creation_are_listed_as_started(replay_call):
    text = replay_call("job-failed-schedule-late", 0).text
    assert "created CT 101 (pihole), CT 102 (jellyfin), CT 103 (nextcloud) and started them" in text


def test_a_start_with_the_node_is_not_a_restart_by_ha(monkeypatch):
    state = load_scenarios("disk-grown-but-not-inside")[0]
    data = run_scenario(build_other_call(state, "list_infrastructure"), monkeypatch)[0].data
    (warning,) = [line for line in data["attention"] if "HA restarted" in line]
    assert "VM 110 (dns) repeatedly at 10:25" in warning
    assert "VM 111" not in warning


@pytest.mark.parametrize("late_logs", [1, 6])
def test_the_last_backup_is_unknown_if_a_newer_log_is_late(monkeypatch, late_logs):
    scenario = load_scenarios("snapshot-and-rollback")[1]
    before = scenario.recorded["before"]
    tasks = before["/nodes/pve1/tasks?source=all&limit=2000"]["data"]
    for task in [task for task in tasks if task["type"] == "vzdump"][:late_logs]:
        before[f"/nodes/pve1/tasks/{task['upid']}/log?limit=0"] = {"status": 200, "hangs": True}
    answer = run_scenario(scenario, monkeypatch)[0]
    assert "last_backup" not in answer.data["machines"][0]
    assert "could not be checked" in answer.text
    assert not re.search("No backup|no known backup|missed", answer.text)


def test_the_retention_of_a_real_job_is_shown(replay_call):
    (machine,) = replay_call("id-reused-by-clone", 0).data["machines"]
    assert machine["backup_retention"] == ['job "nightly" keeps last 3']
