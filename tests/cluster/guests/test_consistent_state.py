"""Test the status of a machine that a task has changed since pvestatd's last report."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.scenarios import NOW, healthy_recording, put_under_ha
from tests.support.tasks import DAY

VMS, NODE_STATUS = "/nodes/pve1/qemu", "/nodes/pve1/status"
LIVE_STATUS = "/nodes/pve1/qemu/100/status/current"
FAILED_LIST = set_response(VMS, None, 500, "failed")
MISSING_LISTS = pytest.mark.parametrize(
    "fault", [FAILED_LIST, delay_response(VMS, 60)], ids=["failed", "late"]
)
REPORTED_STOPPED = set_resource("qemu/100", status="stopped", uptime=0)
STOPPED = set_machine("qemu/100", status="stopped", uptime=0)
STOP_WARNING = "WARNING: VM 100 (web) on pve1"


def build_recording(*overrides, report_age=200):
    """Return the cluster with a report of pve1 that has a certain age."""
    recorded = healthy_recording(*overrides)
    if status := recorded["before"][NODE_STATUS]["data"]:
        status["uptime"] += report_age
    return recorded


@pytest.fixture
def start_cluster(monkeypatch):
    def start(*overrides, **options):
        cluster = ChangingCluster(build_recording(*overrides, **options))
        cluster.start(monkeypatch)
        return cluster

    return start


def add_task(task_type, seconds_ago=100, vm_id=100, **options):
    return add_task_at(NOW - START - seconds_ago, task_type, vm_id, seconds=2, **options)


def look_up(vm_id=100):
    (machine,) = new_client().get_all_machines(name=str(vm_id)).machines
    return machine


def list_problems(client=None):
    return [line for line in (client or new_client()).get_overview().attention if "VM 100" in line]


@MISSING_LISTS
@pytest.mark.parametrize(
    ("reported", "task_type"),
    [
        ("stopped", "qmstart"),
        ("paused", "qmresume"),
        ("io-error", "qmresume"),
        ("io-error", "qmstop"),
        ("running", "qmshutdown"),
        ("running", "qmpause"),
    ],
)
def test_a_status_that_a_later_task_contradicts_is_unknown(
    start_cluster, fault, reported, task_type
):
    start_cluster(fault, set_resource("qemu/100", status=reported), add_task(task_type))
    machine = look_up()
    assert machine.status == "unknown"
    assert (machine.uptime, machine.cpu, machine.memory_used) == (None, None, None)
    overview = new_client().get_overview()
    assert "VM 100" not in str(overview.attention)
    assert len([line for line in overview.done if "VM 100" in line]) == 1  # the task itself
    assert "live machine status" in str(overview.not_seen)


def test_the_status_of_a_container_is_unknown_too(start_cluster):
    start_cluster(set_response("/nodes/pve1/lxc", None, 500), add_task("vzstop", vm_id=200))
    machine = look_up(200)
    assert (machine.status, machine.disk_used) == ("unknown", None)


def test_the_advice_on_a_reboot_does_not_rest_on_an_outdated_status(start_cluster):
    start_cluster(FAILED_LIST, set_resource("qemu/100", status="paused"), add_task("qmresume"))
    notes = new_client().get_all_machines(node="pve1").notes
    assert [note for note in notes if "VM 100" in note] == [
        (
            "VM 100 (web) may be running (status unknown), which this advice does not take into "
            "account. Call list_machines again before rebooting pve1."
        ),
        "At boot, pve1 tries to start VM 100 (web): status unknown, and Start at boot is on.",
    ]


@pytest.mark.parametrize(("seconds_ago", "status"), [(280, "unknown"), (400, "stopped")])
def test_a_report_of_unknown_age_may_be_five_minutes_old(start_cluster, seconds_ago, status):
    no_uptime = set_response(NODE_STATUS, None, 500)
    start_cluster(FAILED_LIST, no_uptime, REPORTED_STOPPED, add_task("qmstart", seconds_ago))
    assert look_up().status == status


@MISSING_LISTS
@pytest.mark.parametrize(("report_age", "seconds_ago"), [(5, 45), (200, 240)])
def test_a_stop_that_was_reported_after_the_start_keeps_its_warning(
    start_cluster, fault, report_age, seconds_ago
):
    start_cluster(fault, REPORTED_STOPPED, add_task("qmstart", seconds_ago), report_age=report_age)
    assert STOP_WARNING in str(list_problems())
    assert look_up().status == "stopped"


def test_a_stop_that_the_live_status_shows_keeps_its_warning(start_cluster):
    live = set_response(LIVE_STATUS, {"vmid": 100, "status": "stopped"})
    start_cluster(FAILED_LIST, REPORTED_STOPPED, live, add_task("qmstart", 20))
    assert STOP_WARNING in str(list_problems())


def test_a_stop_that_the_list_shows_keeps_its_warning_while_the_list_is_cached(start_cluster):
    dead_guest = STOPPED, set_machine("qemu/103", uptime=1), set_machine("qemu/112", uptime=1)
    cluster = start_cluster(*dead_guest, add_task("qmstart"))
    client = new_client()
    assert STOP_WARNING in str(list_problems(client))
    assert STOP_WARNING in str(list_problems(client))
    assert len(cluster.requests_to(VMS)) == 1


@pytest.mark.parametrize(
    "tasks",
    [
        [],
        [add_task("qmstop", status="got timeout")],
        [add_task("hastop")],
        [add_task("qmstop", node="pve2")],
        [add_task("qmstop", 150), add_task("qmstart")],
    ],
    ids=["no task", "failed", "request to HA", "on another node", "started again"],
)
def test_a_status_that_no_task_contradicts_is_the_last_known(start_cluster, tasks):
    start_cluster(FAILED_LIST, *tasks)
    machine = look_up()
    assert (machine.status, machine.live) == ("running", False)


def test_a_start_that_had_nothing_to_do_does_not_hide_a_frozen_vm(start_cluster):
    start = add_task("qmstart", status="VM 100 already running")
    start_cluster(FAILED_LIST, set_resource("qemu/100", status="io-error"), start)
    assert "is in state io-error" in str(list_problems())


def test_a_task_costs_no_request_while_the_lists_work(start_cluster):
    cluster = start_cluster(REPORTED_STOPPED, add_task("qmstart"), report_age=0)
    machines = new_client().get_all_machines().machines
    assert machines[0].status == "running"
    assert not cluster.requests_to(NODE_STATUS)


@pytest.mark.parametrize(
    ("status", "words"), [("paused", "is paused"), ("io-error", "is in state io-error")]
)
@pytest.mark.parametrize(("report_age", "is_old"), [(10, False), (200, True)])
def test_a_qemu_state_from_an_old_report_is_the_last_known(
    start_cluster, status, words, report_age, is_old
):
    start_cluster(set_resource("qemu/100", status=status), report_age=report_age)
    (problem,) = list_problems()
    assert words in problem
    assert (f"{words} (last known status)" in problem) is is_old


def test_a_qemu_state_that_a_lookup_has_read_needs_no_qualifier(start_cluster):
    live = set_response(LIVE_STATUS, {"vmid": 100, "status": "running", "qmpstatus": "paused"})
    start_cluster(set_resource("qemu/100", status="paused"), live)
    assert "VM 100 (web) on pve1 is paused. " in str(
        new_client().get_all_machines(name="100").notes
    )


@pytest.mark.parametrize(("report_age", "status"), [(0, "stopped"), (280, "unknown")])
def test_the_tasks_upid_dates_the_report_if_the_node_does_not(start_cluster, report_age, status):
    (node,) = (row for row in healthy_recording()["before"]["/nodes"]["data"] if "pve1" in str(row))
    start = add_task("qmstart", 240, uptime=node["uptime"] + report_age - 240)
    start_cluster(FAILED_LIST, set_response(NODE_STATUS, None, 500), REPORTED_STOPPED, start)
    assert look_up().status == status


@pytest.mark.parametrize(("status", "is_listed"), [("unknown", True), ("stopped", False)])
def test_a_filter_goes_by_the_unknown_status(start_cluster, status, is_listed):
    start_cluster(FAILED_LIST, REPORTED_STOPPED, add_task("qmstart"))
    machines = new_client().get_all_machines(status=status)
    assert any(machine.vm_id == 100 for machine in machines) is is_listed


def test_a_list_that_was_cached_before_a_start_shows_no_crash(start_cluster):
    state = STOPPED, set_machine("qemu/103", uptime=1), set_machine("qemu/112", uptime=1)
    state += (add_task("qmshutdown", 5000),)
    cluster = start_cluster(*state)
    client = new_client()
    assert not list_problems(client)
    cluster.clock.sleep(25)
    faults = FAILED_LIST, set_response(LIVE_STATUS, None, 500)
    cluster.change_to(build_recording(*state, add_task("qmstart", -2), *faults))
    assert not list_problems(client)


def test_an_unknown_status_keeps_the_findings_on_the_configuration(start_cluster):
    start_cluster(FAILED_LIST, put_under_ha("qemu/100"), REPORTED_STOPPED, add_task("qmstart"))
    assert "HA may move a guest to a node where it cannot start" in str(list_problems())


def test_a_plain_list_does_not_wait_for_the_age_of_a_qemu_state(start_cluster):
    cluster = start_cluster(set_resource("qemu/100", status="paused"))
    assert "VM 100 (web)" in str(new_client().get_all_machines().notes)
    assert not cluster.requests_to(NODE_STATUS)


def test_a_list_that_an_unknown_status_shortens_to_ten_has_its_backups(start_cluster):
    fields = {"type": "qemu", "node": "pve1", "status": "running", "uptime": 9999}
    others = [set_resource(f"qemu/{vm_id}", vmid=vm_id, **fields) for vm_id in range(500, 504)]
    start_cluster(FAILED_LIST, add_task("qmshutdown"), *others)
    result = new_client().get_all_machines(status="running")
    assert len(result.machines) == 10
    assert "are unavailable" not in str(result.notes)
    assert any(machine.last_backup for machine in result.machines)


def test_a_plain_list_qualifies_a_qemu_state_that_a_later_task_may_have_ended(start_cluster):
    start_cluster(set_resource("qemu/100", status="paused"), add_task("qmresume"))
    assert "is paused (last known status)" in str(new_client().get_all_machines().notes)


def test_a_guests_row_can_be_one_round_older_than_its_nodes(start_cluster):
    start_cluster(FAILED_LIST, REPORTED_STOPPED, add_task("qmstart", 107), report_age=100)
    assert look_up().status == "unknown"


def test_a_task_from_an_earlier_boot_does_not_date_the_report(start_cluster):
    start = add_task("qmstart", 240, uptime=400 * DAY)
    start_cluster(FAILED_LIST, REPORTED_STOPPED, start, report_age=0)
    assert look_up().status == "stopped"
