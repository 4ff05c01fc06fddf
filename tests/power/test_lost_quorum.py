"""Test the warning that a machine which is stopped without quorum cannot be started again."""

import pytest

from src.power.outcome import NO_QUORUM_WARNING
from tests.support.faults import STANDALONE, delay_response
from tests.support.outcomes import Outcome
from tests.support.overrides import set_response
from tests.support.replay import load_recording, record_requests
from tests.support.scenarios import power_scenario
from tests.support.transcripts import run_scenario

HA_STATUS = "/cluster/ha/status/current"
NO_QUORUM = set_response(HA_STATUS, [{"id": "quorum", "type": "quorum", "quorate": 0}])


@pytest.fixture
def replay_action(monkeypatch):
    def replay_action(name, *overrides, expect=Outcome.SUCCESS):
        recorded = load_recording(name)
        for override in overrides:
            override(recorded)
        return run_scenario(power_scenario("", recorded), monkeypatch, expect)

    return replay_action


def fail_task_at_once(exit_status, *log):
    def override(recorded):
        upid = recorded["post"]["data"]
        task = f"/nodes/{upid.split(':')[1]}/tasks/{upid}"
        recorded["after"] = []
        set_response(f"{task}/status", {"status": "stopped", "exitstatus": exit_status})(recorded)
        set_response(f"{task}/log", [{"t": line} for line in log])(recorded)

    return override


@pytest.mark.parametrize("name", ["vm-shutdown", "vm-stop", "ct-shutdown"])
def test_a_stop_without_quorum_is_sent_and_warns(replay_action, name):
    """Only HA's status shows this loss, as when a QDevice is gone or corosync is not running."""
    answer, replay = replay_action(name, NO_QUORUM)
    assert len(replay.posts) == 1
    assert (answer.data["status"], answer.data["finished"]) == ("stopped", True)
    assert answer.text.endswith(NO_QUORUM_WARNING)
    assert answer.data["message"].endswith(NO_QUORUM_WARNING)


@pytest.mark.parametrize(
    ("name", "advice"),
    [("vm-shutdown-ignored", "force: true"), ("ct-shutdown-ignored", "try the shutdown again")],
)
def test_an_unfinished_shutdown_warns_before_its_advice(replay_action, name, advice):
    answer, _ = replay_action(name, NO_QUORUM)
    assert not answer.data["finished"]
    assert answer.text.index(NO_QUORUM_WARNING) < answer.text.index(advice)


def test_a_hanging_task_log_does_not_cost_a_late_answer_its_warning(replay_action):
    """The checks and the wait leave too little time for both the log and the quorum."""

    def slow_down(recorded):
        log = f"/nodes/pve1/tasks/{recorded['post']['data']}/log"
        recorded["after"] = [row for row in recorded["after"] if "/log" not in row["path"]]
        recorded["before"][log] = {"status": 200, "hangs": True}
        recorded["post"]["seconds"] = 25
        recorded["before"]["/cluster/resources"]["seconds"] = 23

    answer, replay = replay_action("vm-shutdown-ignored", NO_QUORUM, slow_down)
    assert replay.clock.now == pytest.approx(50, abs=0.1)
    assert NO_QUORUM_WARNING in answer.text


def test_a_shutdown_that_times_out_warns_before_the_advice_to_force_it(replay_action):
    timeout = fail_task_at_once("VM quit/powerdown failed - got timeout")
    answer, _ = replay_action("vm-shutdown-ignored", NO_QUORUM, timeout, expect=Outcome.ERROR)
    assert answer.text.index(NO_QUORUM_WARNING) < answer.text.index("force: true")


def test_the_stop_of_an_ha_guest_only_quotes_proxmox(replay_action):
    status = "command 'ha-manager crm-command stop vm:400 60' failed: exit code 255"
    failure = fail_task_at_once(
        status, "cfs-lock 'domain-ha' error: no quorum!", f"TASK ERROR: {status}"
    )
    answer, _ = replay_action("ha-shutdown", NO_QUORUM, failure, expect=Outcome.ERROR)
    assert "no quorum!" in answer.text
    assert NO_QUORUM_WARNING not in answer.text


@pytest.mark.parametrize(
    "state",
    [
        [],
        [STANDALONE],
        [set_response(HA_STATUS, None, 403, "Permission check failed (/, Sys.Audit)")],
        [set_response(HA_STATUS, None, 500)],
        [NO_QUORUM, delay_response(HA_STATUS, 20)],
    ],
    ids=["quorum", "standalone", "denied", "error", "slow"],
)
def test_a_stop_says_nothing_unless_quorum_is_known_to_be_lost(replay_action, state):
    answer, _ = replay_action("vm-shutdown", *state)
    assert answer.data["finished"]
    assert "quorum" not in answer.text


def test_a_cluster_status_that_missed_the_qdevices_return_gives_no_warning(replay_action):
    quorum = set_response(HA_STATUS, [{"id": "quorum", "type": "quorum", "quorate": 1}])
    assert "quorum" not in replay_action("no-quorum-shutdown", quorum)[0].text


def test_a_slow_ha_status_delays_the_answer_by_a_second_and_the_post_not_at_all(replay_action):
    _, normal = replay_action("vm-shutdown")
    _, slow = replay_action("vm-shutdown", delay_response(HA_STATUS, 20))
    assert slow.zero == normal.zero  # the virtual time of the POST
    assert slow.clock.now - normal.clock.now == pytest.approx(1, abs=0.05)


@pytest.mark.parametrize(
    ("name", "count"),
    [("vm-shutdown", 1), ("vm-shutdown-ignored", 1), ("vm-shutdown-stopped", 0), ("vm-start", 0)],
)
def test_only_a_stop_of_a_running_machine_asks_and_only_once(
    replay_action, monkeypatch, name, count
):
    urls = record_requests(monkeypatch)
    answer, _ = replay_action(name, NO_QUORUM)
    assert sum(url.endswith(HA_STATUS) for url in urls) == count
    assert answer.text.count("no quorum") == count
