"""Test when the polling after a POST ends, and which of its responses decide the outcome."""

import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from tests.support.changing_cluster import new_client
from tests.support.mock_guest import START_TIME, build_task
from tests.support.replay import ENVIRON, Replay, record_requests

TASKS = "/nodes/pve1/tasks?source=all&vmid=100"
HA = {"ha": {"managed": 1, "state": "started"}}
OFF = {"status": "stopped"}
OLD_PROCESS = {"status": "running", "uptime": 3600}
NEW_PROCESS = {"status": "running", "uptime": 1}  # a VM's QEMU does not respond
LAST_ROUND = 45  # seconds after the POST; a status that hangs from then on is cut off
START_ERROR = "start failed: QEMU exited with code 1"
FAILED_START = build_task("qmstart", START_ERROR, start=1)


class Action:
    """An action on guest 100, and what Proxmox responds from some seconds after the POST."""

    def __init__(self, action, task_type, status, guest_type="qemu"):
        self.action = action
        self.path = f"/nodes/pve1/{guest_type}/100"
        upid = build_task(task_type, start=0, user="mcp@pve!mcp-token")["upid"]
        self.task_path = f"/nodes/pve1/tasks/{upid}/status"
        resources = [
            {"type": "node", "node": "pve1", "status": "online"},
            {"type": guest_type, "node": "pve1", "vmid": 100},
        ]
        responses = {
            "/cluster/resources": resources,
            "/cluster/status": [{"type": "node", "name": "pve1", "local": 1, "online": 1}],
            f"{self.path}/status/current": status,
            self.task_path: {"status": "running"},
            TASKS: [],
        }
        self.recorded = {
            "now": START_TIME,
            "before": {path: {"status": 200, "data": data} for path, data in responses.items()},
            "post": {"path": f"{self.path}/status/{action}", "body": {}, "status": 200},
            "after": [],
        }
        self.recorded["post"]["data"] = upid

    def respond(self, path, at, **response):
        self.recorded["after"].append({"t": at, "path": path, "status": 200} | response)

    def set_status(self, status, at=0):
        self.respond(f"{self.path}/status/current", at, data=status)

    def let_status_hang(self, at):
        self.respond(f"{self.path}/status/current", at, hangs=True)

    def end_task(self, exit_status="OK", at=0):
        self.respond(self.task_path, at, data={"status": "stopped", "exitstatus": exit_status})

    def list_tasks(self, *tasks, at=0):
        self.respond(TASKS, at, data=list(tasks))


@pytest.fixture
def run(monkeypatch):
    def run(action):
        Replay(action.recorded).start(monkeypatch)
        return new_client().set_machine_state("pve1", 100, action.action)

    return run


def test_a_task_that_has_ended_is_not_polled_again(run, monkeypatch):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.end_task()
    shutdown.set_status(OFF, at=3)
    urls = record_requests(monkeypatch)
    assert run(shutdown).finished
    assert sum(url.endswith(shutdown.task_path) for url in urls) == 1


def test_a_container_that_is_back_after_its_reboot_needs_no_second_task_list(run, monkeypatch):
    reboot = Action("reboot", "vzreboot", OLD_PROCESS, "lxc")
    reboot.end_task(at=2)
    reboot.set_status(NEW_PROCESS, at=2)
    urls = record_requests(monkeypatch)
    assert run(reboot).finished
    assert sum("/tasks?" in url for url in urls) == 1


def test_a_program_is_told_that_an_action_without_a_status_may_have_been_carried_out(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.let_status_hang(at=0)
    with pytest.raises(ProxmoxError, match="the outcome is unknown") as caught:
        run(shutdown)
    assert caught.value.lost


def test_a_reboot_has_not_finished_while_the_old_process_runs(run):
    reboot = Action("reboot", "vzreboot", OLD_PROCESS, "lxc")
    reboot.end_task()
    assert not run(reboot).finished


def test_a_start_that_found_the_vm_running_is_confirmed_by_the_other_start(run):
    start = Action("start", "qmstart", OFF)
    start.end_task("VM 100 already running")
    start.set_status(NEW_PROCESS)
    start.list_tasks(build_task("qmstart", "OK", start=-1))
    assert run(start).finished


def test_a_second_request_to_ha_does_not_confirm_a_start(run):
    start = Action("start", "hastart", OFF | HA)
    start.end_task()
    start.set_status(NEW_PROCESS | HA)
    start.list_tasks(build_task("hastart", "OK", start=1))
    assert not run(start).finished


def test_a_running_container_does_not_turn_a_failed_request_to_ha_into_a_success(run):
    start = Action("start", "hastart", OFF | HA, "lxc")
    start.end_task("no quorum!")
    start.set_status(NEW_PROCESS | HA)
    with pytest.raises(ProxmoxError, match="no quorum!"):
        run(start)


@pytest.mark.parametrize(
    ("action", "task_type", "before", "after"),
    [
        ("reboot", "vzreboot", OLD_PROCESS, OFF),
        ("start", "vzstart", OFF | HA, OFF | {"ha": {"managed": 1, "state": "error"}}),
    ],
    ids=["after a reboot", "by HA"],
)
def test_a_containers_further_start_that_fails_is_an_error(run, action, task_type, before, after):
    request = Action(action, task_type, before, "lxc")
    request.end_task()
    request.set_status(after)
    request.list_tasks(build_task("vzstart", "startup for container '100' failed", start=1))
    with pytest.raises(ProxmoxError, match="startup for container '100' failed"):
        run(request)


@pytest.mark.parametrize(
    "task",
    [build_task("hastart", start=1), build_task("vzdump", "job errors", start=1)],
    ids=["a request to start", "a failed backup"],
)
def test_a_shutdown_by_ha_is_not_judged_by_a_task_that_stops_nothing(run, task):
    shutdown = Action("shutdown", "hastop", OLD_PROCESS | HA)
    shutdown.end_task()
    shutdown.set_status(OFF | HA, at=10)
    shutdown.list_tasks(task)
    assert run(shutdown).finished


def test_a_failed_backup_is_not_the_failure_of_a_reboot(run):
    reboot = Action("reboot", "qmreboot", OLD_PROCESS)
    reboot.end_task()
    reboot.set_status(OFF)
    reboot.list_tasks(build_task("vzdump", "job errors", start=1))
    assert "job errors" not in run(reboot).message


def test_a_vm_that_is_started_again_after_its_shutdown_is_an_error(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.set_status(NEW_PROCESS)
    assert not run(shutdown).finished  # the task may yet stop the new process
    shutdown.end_task()
    with pytest.raises(ProxmoxError, match="it went off, but was started again"):
        run(shutdown)


def test_a_status_that_cannot_be_read_any_more_leaves_the_outcome_unknown(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.respond(f"{shutdown.path}/status/current", 5, status=595, reason="No route to host")
    with pytest.raises(ProxmoxError, match="the outcome is unknown"):
        run(shutdown)


def test_the_status_from_before_the_post_never_stands_in_for_a_later_one(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.recorded["before"]["/cluster/resources"]["seconds"] = 20
    shutdown.recorded["post"]["seconds"] = 28
    shutdown.let_status_hang(at=0)
    with pytest.raises(ProxmoxError, match="status could not be read"):
        run(shutdown)


def test_the_previous_status_stands_in_if_the_last_round_is_cut_off(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.let_status_hang(at=LAST_ROUND)
    assert run(shutdown).status == "running"


def test_a_status_that_arrives_in_a_round_that_is_cut_off_is_used(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.set_status(OFF, at=LAST_ROUND)
    shutdown.respond(shutdown.task_path, LAST_ROUND, hangs=True)
    assert run(shutdown).status == "stopped"


def test_a_start_that_fails_in_a_round_that_is_cut_off_is_an_error(run):
    reboot = Action("reboot", "qmreboot", OLD_PROCESS)
    reboot.end_task()
    reboot.set_status(OFF)
    reboot.list_tasks(FAILED_START, at=LAST_ROUND)
    reboot.let_status_hang(at=LAST_ROUND)
    with pytest.raises(ProxmoxError, match=START_ERROR):
        run(reboot)


def test_an_earlier_failure_of_ha_stays_known_if_the_last_round_is_cut_off(run):
    start = Action("start", "hastart", OFF | HA)
    start.end_task()
    start.list_tasks(FAILED_START)
    start.let_status_hang(at=LAST_ROUND)
    result = run(start)
    assert (result.status, result.finished) == ("stopped", False)
    assert START_ERROR in result.message


def test_a_failed_task_is_an_error_at_the_latest_when_the_wait_ends(run):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.end_task("received interrupt")
    shutdown.list_tasks(build_task("qmstop", start=1))
    with pytest.raises(ProxmoxError, match="received interrupt"):
        run(shutdown)


def test_the_polling_stays_at_its_address_while_that_responds(monkeypatch):
    shutdown = Action("shutdown", "qmshutdown", OLD_PROCESS)
    shutdown.end_task(at=3)
    shutdown.set_status(OFF, at=3)
    first, second = "https://pve1.example.com:8006", "https://pve2.example.com:8006"
    urls = record_requests(monkeypatch)
    Replay(shutdown.recorded).start(monkeypatch)
    client = ProxmoxClient(Settings.parse(ENVIRON | {"PROXMOX_URL": f"{first},{second}"}))

    def prefer_second_address():
        """The last step before the POST asks whether the call is cancelled."""
        client.api.route.prefer(second)
        return False

    client.set_machine_state("pve1", 100, "shutdown", cancelled=prefer_second_address)
    assert all(url.startswith(first) for url in urls if url.endswith("/status/current"))
