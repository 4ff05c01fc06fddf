"""Test what is reported on a real host, 30 hours after a power cut or a reboot.

The `truth` of each file in tests/recordings/power-cut says what happened.
"""

import re

import pytest

from tests.support.overrides import set_machine, set_response
from tests.support.periods import list_section, replay_state
from tests.support.tasks import DAY

POWER_CUT = "power-cut/30-hours-later"
FAILED_START = "power-cut/start-failed-at-boot"
BOOT_TIME = 1798546763  # in FAILED_START
NO_PID = "unable to get PID for CT 201 (not running?)"


def list_ids(text):
    return [int(vm_id) for vm_id in re.findall(r"(?:VM|CT) (\d+)", text)]


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_only_the_machines_that_ran_until_the_power_cut_are_reported(monkeypatch, tool):
    crashes, problem = list_section(replay_state(monkeypatch, POWER_CUT, tool=tool), "Problems")
    assert crashes.startswith("WARNING: Node pve booted 4 times")
    assert list_ids(problem) == [101, 104]


def test_the_finding_and_the_row_give_the_same_time(monkeypatch):
    answer = replay_state(monkeypatch, POWER_CUT, tool="list_machines", name="101")
    _, problem = list_section(answer, "Problems")
    (machine,) = answer.data["machines"]
    assert "stopped between Tue 07:30 and 08:00 (30 h ago):" in problem
    assert machine["off_since_time"] == "some time between Tue 07:30 and 08:00 (30 h ago)"


def test_a_machine_whose_rrd_request_fails_may_have_run_until_the_power_cut(monkeypatch):
    failure = set_response("/nodes/pve/lxc/202/rrddata?timeframe=week", None, 500, "got timeout")
    answer = replay_state(monkeypatch, POWER_CUT, -1, failure, tool="list_infrastructure")
    _, problem = answer.data["attention"]
    assert list_ids(problem) == [101, 104, 202]
    assert "CT 202 (builder) on Tue at 08:00 (30 h ago) or earlier" in problem
    assert answer.data["not_seen"][0].startswith("stop times")


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "201"}], ids=str)
def test_one_finding_says_that_the_start_at_boot_failed(monkeypatch, call):
    problems = list_section(replay_state(monkeypatch, FAILED_START, **call), "Problems")
    (problem,) = (problem for problem in problems if "CT 201" in problem)
    assert "It is set to start at boot. The last start failed on Tue at 13:19" in problem
    assert problem.count("startup for container '201' failed") == 1
    assert "The container requires directory /mnt/pve/media/films." in problem


def fail_at_boot(error, *vm_ids):
    """Let these containers fail at boot as CT 201 did, but with another error."""

    def override(recorded):
        for path in ("/nodes/pve/tasks?source=all&limit=2000", "/cluster/tasks"):
            for task in recorded["before"][path]["data"]:
                is_at_boot = task["type"] == "vzstart" and task["starttime"] > BOOT_TIME
                if is_at_boot and int(task["id"]) in vm_ids:
                    task["status"] = error

    overrides = [override]
    for vm_id in vm_ids:
        overrides += [
            set_machine(f"lxc/{vm_id}", status="stopped", uptime=0),
            set_response(f"/nodes/pve/lxc/{vm_id}/config", {"onboot": 1}),
        ]
    return overrides


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "201"}], ids=str)
def test_a_container_that_exited_during_its_start_at_boot_gets_the_warning(monkeypatch, call):
    answer = replay_state(monkeypatch, FAILED_START, -1, *fail_at_boot(NO_PID, 201), **call)
    (problem,) = (line for line in list_section(answer, "Problems") if "CT 201" in line)
    assert problem.startswith("WARNING: CT 201")
    assert "is stopped. It is set to start at boot. The last start failed on Tue at 13" in problem
    assert problem.endswith(f'"{NO_PID}". Run pct start 201 --debug on pve for details.')


def test_such_a_start_is_reported_only_once_on_the_first_day(monkeypatch):
    def retry_a_day_later(recorded):
        for path in ("/nodes/pve/tasks?source=all&limit=2000", "/cluster/tasks"):
            tasks = recorded["before"][path]["data"]
            failed = next(task for task in tasks if task["status"] == NO_PID)
            times = {key: failed[key] + DAY for key in ("starttime", "endtime")}
            tasks.insert(0, failed | times | {"upid": "UPID:pve:1:vzstart:201:"})

    state = *fail_at_boot(NO_PID, 201), retry_a_day_later
    answer = replay_state(monkeypatch, FAILED_START, -1, *state)
    (problem,) = (line for line in list_section(answer, "Problems") if "CT 201" in line)
    assert problem.startswith("WARNING: Start of CT 201 (jellyfin) failed")


def test_such_a_start_after_a_deliberate_shutdown_is_a_warning_too(monkeypatch):
    def remove_reboot(recorded):
        for path in ("/nodes/pve/tasks?source=all&limit=2000", "/cluster/tasks"):
            response = recorded["before"][path]
            response["data"] = [task for task in response["data"] if task["type"] != "stopall"]

    answer = replay_state(monkeypatch, FAILED_START, -1, *fail_at_boot(NO_PID, 201), remove_reboot)
    (problem,) = (line for line in answer.data["attention"] if "CT 201" in line)
    assert problem.startswith("WARNING: CT 201 (jellyfin) on pve is stopped.")
    assert NO_PID in problem


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (
            "Device /dev/dri/card0 does not exist",
            "Run ls -ld /dev/dri/card* on pve, and check the path on each container's Resources",
        ),
        ("Device /dev/nvidia0 does not exist", "Run nvidia-smi on pve, which fails if the driver"),
        (NO_PID, f'"{NO_PID}". Run pct start 201 --debug on pve for details.'),
        ("CT is locked (backup)", ""),
    ],
)
def test_containers_that_failed_together_keep_the_advice_for_their_error(
    monkeypatch, error, advice
):
    def use_own_ids(recorded):
        for task in recorded["before"]["/nodes/pve/tasks?source=all&limit=2000"]["data"]:
            task["status"] = task["status"].replace("CT 201", f"CT {task['id']}")

    state = *fail_at_boot(error, 200, 201), use_own_ids
    problems = replay_state(monkeypatch, FAILED_START, -1, *state).data["attention"]
    (problem,) = (problem for problem in problems if "The last start of each failed" in problem)
    assert advice in problem if advice else problem.endswith(f'"{error}".')
