"""Test the status of a machine that a task has changed since pvestatd's last report."""

import re

import pytest

from src.cluster.guests.consistent_state import fetch_machines_and_history
from src.cluster.guests.machines import fetch_machines
from src.cluster.tasks.task_lists import TaskHistory, fetch_later_tasks
from src.transport.failover import open_reader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response, silence_guest_agent, silence_qemu
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_storage,
)
from tests.support.replay import record_requests
from tests.support.request_queues import limit_request_queues
from tests.support.scenarios import NOW, healthy_recording, put_under_ha
from tests.support.tasks import DAY

VMS, NODE_STATUS = "/nodes/pve1/qemu", "/nodes/pve1/status"
LIVE_STATUS = "/nodes/pve1/qemu/100/status/current"
FAILED_LIST = set_response(VMS, None, 500, "failed")
FAILED_STATUS = set_response(LIVE_STATUS, None, 500, "failed")
HUNG_LIST = delay_response(VMS, 60)
MISSING_LISTS = pytest.mark.parametrize("fault", [FAILED_LIST, HUNG_LIST], ids=["failed", "late"])
SKIPPED_GUEST_CHECKS = "disk usage inside VMs, frozen VMs"
REPORTED_STOPPED = set_resource("qemu/100", status="stopped", uptime=0)
STOPPED = set_machine("qemu/100", status="stopped", uptime=0)
OWN_ADDRESS = set_response(
    f"{VMS}/100/agent/network-get-interfaces", {"result": [{"name": "eth0", "inet": "192.0.2.77"}]}
)
NO_REPORT = (
    set_row("/nodes", "node", "pve1", status="unknown"),
    set_resource("qemu/100", status="unknown"),
)
QEMU_STATES_GAP = (
    "whether VMs shown as running are paused or in io-error on pve1: pvestatd has no report; use "
    "list_machines with status=running, details=true, for up to 100 machines at a time"
)
ENDED_TASKS = "/nodes/pve1/tasks?limit=500"
STOP_WARNING = "WARNING: VM 100 (web) on pve1"


def build_recording(*overrides, report_age=200):
    """Return the cluster with a report of pve1 that has a certain age.

    VM 100's own status fails unless a test sets it, because the replay would copy the report.
    """
    recorded = healthy_recording(FAILED_STATUS, *overrides)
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


def set_live_status(status, vm_id=100, node="pve1", seconds=0, **fields):
    row = {"vmid": vm_id, "status": "stopped" if status == "stopped" else "running", **fields}
    if status != "stopped":
        row["running-qemu"] = "10.0.2"
    response = {"status": 200, "data": row | {"qmpstatus": status}, "seconds": seconds}
    path = f"/nodes/{node}/qemu/{vm_id}/status/current"
    return lambda recorded: recorded["before"].update({path: response})


def add_vms(vm_ids, reported, task_type, node="pve1", seconds=0):
    """Add VMs that have a process and a later task. Their own status takes some seconds."""
    for vm_id in vm_ids:
        fields = {"type": "qemu", "node": node, "vmid": vm_id, "uptime": 9999}
        yield set_resource(f"qemu/{vm_id}", status=reported, **fields)
        yield set_row(f"/nodes/{node}/qemu", "vmid", vm_id, status="running", uptime=9999)
        yield set_live_status("running", vm_id, node, seconds)
        yield add_task(task_type, vm_id=vm_id, node=node)


def hang_requests(node, names=("qemu", "lxc")):
    for name in names:
        path = f"/nodes/{node}/{name}"
        yield set_response(path, None, 596, "Connection timed out")
        yield delay_response(path, 30)


def list_status_requests(cluster):
    return [
        e for e in cluster.exchanges if e.path.endswith("/status/current") and "/nodes/" in e.path
    ]


def count_first_requests(cluster):
    """Count the requests for a status that were sent before the first one was answered."""
    requests = list_status_requests(cluster)
    return sum(request.sent < requests[0].answered for request in requests)


def fetch_statuses(**filters):
    return {m.vm_id: m.status for m in new_client().get_all_machines(**filters).machines}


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
    paths = "/nodes/pve1/lxc", "/nodes/pve1/lxc/200/status/current"
    start_cluster(*(set_response(path, None, 500) for path in paths), add_task("vzstop", vm_id=200))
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


def test_a_stop_that_the_list_shows_keeps_its_warning_in_each_overview(start_cluster):
    cluster = start_cluster(STOPPED, add_task("qmstart"))
    client = new_client()
    assert STOP_WARNING in str(list_problems(client))
    assert STOP_WARNING in str(list_problems(client))
    assert not list_status_requests(cluster)


@pytest.mark.parametrize(
    "tasks",
    [
        [],
        [add_task("qmstop", status="got timeout")],
        [add_task("hastop")],
        [add_task("qmstop", node="pve2", uptime=30 * DAY + 100)],  # after pve2's report
        [add_task("qmstop", 150), add_task("qmstart")],
    ],
    ids=["no task", "failed", "request to HA", "on another node", "started again"],
)
def test_a_status_that_no_task_contradicts_is_the_last_known(start_cluster, tasks):
    cluster = start_cluster(FAILED_LIST, *tasks)
    machine = look_up()
    assert (machine.status, machine.live) == ("running", False)
    assert not list_status_requests(cluster)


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


@pytest.mark.parametrize("status", [FAILED_STATUS, set_live_status("running")])
def test_a_late_list_from_before_a_start_shows_no_crash(start_cluster, status):
    state = STOPPED, add_task("qmshutdown", 5000), delay_response(VMS, 4)
    cluster = start_cluster(*state)
    client = new_client()
    assert not list_problems(client)
    cluster.clock.sleep(20)
    cluster.change_to(build_recording(*state, add_task("qmstart", -2), status))
    assert not list_problems(client)
    assert len(cluster.requests_to(VMS)) == 1


def test_a_late_list_from_before_a_stop_does_not_settle_that_a_vm_runs(start_cluster):
    state = delay_response(VMS, 4), set_storage("local", "pve1", active=0)
    cluster = start_cluster(*state)
    client = new_client()
    assert "CRITICAL" in str(list_problems(client))
    cluster.clock.sleep(20)
    cluster.change_to(build_recording(*state, add_task("qmstop", -2), set_live_status("stopped")))
    assert "CRITICAL" not in str(list_problems(client))


@pytest.mark.parametrize(("report_age", "is_stopped"), [(2, True), (15, False)])
def test_a_late_list_counts_only_if_the_report_is_not_newer(start_cluster, report_age, is_stopped):
    state = add_task("qmstart", 5000), delay_response(VMS, 4)
    cluster = start_cluster(*state)
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(20 - cluster.clock.now)
    cluster.change_to(build_recording(*state, REPORTED_STOPPED, report_age=report_age))
    assert (STOP_WARNING in str(list_problems(client))) is is_stopped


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
    cluster = start_cluster(FAILED_LIST, add_task("qmshutdown"), *others)
    result = new_client().get_all_machines(status="running")
    assert len(result.machines) == 10
    assert "are unavailable" not in str(result.notes)
    assert any(machine.last_backup for machine in result.machines)
    assert len(cluster.requests_to(LIVE_STATUS)) == 1
    assert len(cluster.requests_to("/cluster/tasks")) == 2


def test_a_guests_row_can_be_one_round_older_than_its_nodes(start_cluster):
    start_cluster(FAILED_LIST, REPORTED_STOPPED, add_task("qmstart", 107), report_age=100)
    assert look_up().status == "unknown"


def test_a_task_from_an_earlier_boot_does_not_date_the_report(start_cluster):
    start = add_task("qmstart", 240, uptime=400 * DAY)
    start_cluster(FAILED_LIST, REPORTED_STOPPED, start, report_age=0)
    assert look_up().status == "stopped"


@pytest.mark.parametrize("reported", ["paused", "io-error"])
@pytest.mark.parametrize("task_type", ["qmresume", "qmstart"])
def test_a_vm_that_runs_again_has_no_trace_of_its_reported_state(
    start_cluster, reported, task_type
):
    report = set_resource("qemu/100", status=reported)
    start_cluster(report, add_task(task_type), set_live_status("running"))
    assert fetch_statuses(status="running")[100] == "running"
    assert not fetch_statuses(status=reported)
    assert not list_problems()
    assert "forces off" not in str(new_client().get_all_machines(node="pve1").notes)


def test_a_vm_that_was_paused_after_the_report_is_paused(start_cluster):
    start_cluster(
        set_resource("qemu/100", cpu=0.95), add_task("qmpause"), set_live_status("paused")
    )
    assert fetch_statuses(status="paused") == {100: "paused"}
    overview = new_client().get_overview()
    assert "NOTICE: VM 100 (web) on pve1 is paused. " in str(overview.attention)
    assert "VM 100" not in str(overview.observations)  # its load is over


def test_a_pause_is_read_again_however_long_a_node_has_had_no_report(start_cluster):
    expired = set_row("/nodes", "node", "pve1", status="unknown")
    no_report = set_resource("qemu/100", status="unknown")
    start_cluster(expired, no_report, add_task("qmpause", 5000), set_live_status("paused"))
    assert fetch_statuses()[100] == "paused"


def test_a_vm_that_froze_again_is_critical(start_cluster):
    frozen = set_resource("qemu/100", status="io-error"), set_live_status("io-error")
    start_cluster(*frozen, add_task("qmresume"))
    assert "CRITICAL: VM 100 (web) on pve1 is in state io-error, with" in str(list_problems())


def test_the_response_replaces_the_usage_except_the_cpu_load(start_cluster):
    live = set_live_status("running", cpu=0, uptime=7, mem=2**20, memhost=2**20, lock="snapshot")
    start_cluster(set_resource("qemu/100", status="paused", cpu=0.5), add_task("qmstart"), live)
    vm = new_client().get_all_machines().machines[0]
    assert (vm.cpu, vm.uptime, vm.memory_on_node, vm.lock) == (0.5, 7, 2**20, "snapshot")


def test_a_vm_that_a_backup_has_started_after_its_stop_is_off(start_cluster):
    backup = set_machine("qemu/100", lock="backup"), add_task("vzdump", 50, status=None)
    live = set_live_status("prelaunch", lock="backup")
    start_cluster(add_task("qmstop"), *backup, live, FAILED_LIST)
    assert fetch_statuses(status="stopped")[100] == "prelaunch"


def test_a_failed_status_is_a_gap_although_the_list_works(start_cluster):
    start_cluster(add_task("qmpause"))
    result = new_client().get_all_machines()
    assert (result.machines[0].status, result.machines[0].live) == ("unknown", True)
    assert "live machine status on pve1" in result.notes[-1]


def test_a_search_by_address_goes_by_the_corrected_status(start_cluster):
    resumed = set_resource("qemu/100", status="paused"), add_task("qmresume"), OWN_ADDRESS
    start_cluster(*resumed, set_live_status("running"))
    assert fetch_statuses(name="192.0.2.77") == {100: "running"}
    start_cluster(*resumed)
    notes = new_client().get_all_machines(name="192.0.2.77").notes
    assert "No IP address is known for VM 100 (web): the status is unknown." in notes


def test_a_report_that_is_newer_than_the_task_costs_no_request(start_cluster):
    cluster = start_cluster(add_task("qmpause", uptime=30 * DAY - 95), report_age=5)
    assert fetch_statuses()[100] == "running"
    assert not list_status_requests(cluster) + cluster.requests_to(NODE_STATUS)


def test_the_list_for_one_node_does_not_check_the_guests_of_others(start_cluster):
    cluster = start_cluster(*add_vms(range(500, 520), "running", "qmshutdown"))
    assert 300 in fetch_statuses(node="pve2")
    assert not [e for e in list_status_requests(cluster) if "pve1" in e.path]


def test_a_guest_whose_list_was_not_requested_keeps_its_last_known_status(start_cluster):
    cluster = start_cluster(add_task("qmshutdown"))
    reader = open_reader(new_client().api, 10, [])
    machines, _ = fetch_machines_and_history(reader, fetch_machines(reader, ["pve2"]), [100], [], 0)
    assert (machines[0].status, machines[0].live) == ("running", False)
    assert not list_status_requests(cluster)


@pytest.mark.parametrize("filters", [{"name": "100"}, {"tag": "front", "status": "running"}])
def test_a_guest_that_the_other_filters_exclude_is_not_asked(start_cluster, filters):
    cluster = start_cluster(*add_vms([500], "paused", "qmresume", seconds=60))
    assert 100 in fetch_statuses(**filters)
    assert not cluster.requests_to(f"{VMS}/500/status/current")


def test_a_guest_whose_list_hangs_is_asked_only_if_it_looks_like_a_problem(start_cluster):
    vms = *add_vms([500], "running", "qmpause"), *add_vms([501], "io-error", "qmresume")
    cluster = start_cluster(HUNG_LIST, *vms)
    statuses = fetch_statuses()
    assert (statuses[500], statuses[501]) == ("unknown", "running")
    assert len(list_status_requests(cluster)) == 1


@pytest.mark.parametrize("path", ["storage", "lxc"])
def test_another_timeout_of_its_node_does_not_keep_a_guest_from_being_asked(start_cluster, path):
    hang = delay_response(f"/nodes/pve1/{path}", 60)
    start_cluster(hang, add_task("qmpause"), set_live_status("io-error"))
    assert "is in state io-error" in str(list_problems())


def test_one_hung_vm_does_not_end_the_checks_inside_the_guests(start_cluster):
    cluster = start_cluster(
        *add_vms([99], "paused", "qmresume", seconds=60), add_task("qmresume", 5, 99), report_age=9
    )
    not_seen = str(new_client().get_overview(details=True).not_seen)
    assert "live machine status on pve1: no response in time" in not_seen
    assert SKIPPED_GUEST_CHECKS not in not_seen
    assert cluster.requests_to(f"{VMS}/112/status/current")


@pytest.mark.parametrize("faults", [[], [FAILED_LIST]], ids=["listed", "unlisted"])
def test_one_hung_vm_makes_no_neighbour_unknown(start_cluster, monkeypatch, faults):
    hung = add_vms([500], "paused", "qmresume", seconds=60)
    cluster = start_cluster(*hung, *add_vms([501, 502], "paused", "qmresume", seconds=2.2), *faults)
    limit_request_queues(monkeypatch, cluster.clock)
    statuses = fetch_statuses()
    assert [statuses[vm_id] for vm_id in (500, 501, 502)] == ["unknown", "running", "running"]


def test_slow_statuses_leave_a_node_one_worker(start_cluster, monkeypatch):
    cluster = start_cluster(*add_vms(range(500, 512), "paused", "qmresume", seconds=3))
    limit_request_queues(monkeypatch, cluster.clock)
    result = new_client().get_all_machines()
    assert count_first_requests(cluster) == 2
    statuses = [machine.status for machine in result.machines if 500 <= machine.vm_id < 512]
    assert statuses == ["running"] * 2 + ["unknown"] * 10
    assert "live machine status on pve1: no response in time" in result.notes[-1]


@pytest.mark.parametrize("filters", [{"status": "stopped"}, {"status": "running"}, {}], ids=str)
def test_reading_again_beside_a_hung_daemon_stays_within_the_calls_time(
    start_cluster, monkeypatch, filters
):
    stopped_ids = range(500, 520)
    cluster = start_cluster(
        *add_vms(stopped_ids, "stopped", "qmstart", seconds=60),
        *(add_task("qmstart", 10, vm_id) for vm_id in stopped_ids),
        *add_vms([600], "paused", "qmresume", "pve2"),
        set_row("/nodes", "node", "pve2", uptime=10**6),
        *hang_requests("pve1"),
    )
    limit_request_queues(monkeypatch, cluster.clock)
    result = new_client().get_all_machines(**filters)
    assert "20 unknown" in result.summary
    assert "paused" not in result.summary
    on_hung_node = [e for e in list_status_requests(cluster) if "/qemu/5" in e.path]
    assert sum(request.sent < cluster.clock.now for request in on_hung_node) <= 2
    assert round(cluster.clock.now) <= 13


def test_late_lists_do_not_keep_every_overview_from_looking_inside_the_guests(start_cluster):
    cluster = start_cluster(delay_response(VMS, 4), report_age=0)
    client = new_client()
    assert SKIPPED_GUEST_CHECKS in str(client.get_overview(details=True).not_seen)
    cluster.clock.sleep(5)
    assert SKIPPED_GUEST_CHECKS not in str(client.get_overview(details=True).not_seen)


def test_the_number_of_frozen_vms_does_not_multiply_the_scans_of_all_tasks(
    start_cluster, monkeypatch
):
    scans = []
    list_node_tasks = TaskHistory.list_node_tasks

    def count_scan(*args, **options):
        scans.append(args)
        return list_node_tasks(*args, **options)

    def count_scans(vms):
        fields = {"type": "qemu", "node": "pve1", "status": "io-error", "uptime": 9999}
        frozen = (set_resource(f"qemu/{i}", vmid=i, **fields) for i in range(500, 500 + vms))
        start_cluster(*frozen, report_age=0)
        scans.clear()
        assert (
            f"CRITICAL: {vms} machines on pve1 are in" in new_client().get_overview().attention[0]
        )
        return len(scans)

    monkeypatch.setattr(TaskHistory, "list_node_tasks", count_scan)
    assert count_scans(50) == count_scans(20)


def test_the_advice_on_a_reboot_ignores_the_unknown_guests_of_other_nodes(start_cluster):
    start_cluster(set_row("/nodes", "node", "pve2", status="offline"))
    assert fetch_statuses()[300] == "unknown"
    notes = str(new_client().get_all_machines(node="pve1").notes)
    assert "Rebooting pve1 stops" in notes
    assert "may be running (status unknown)" not in notes


def test_hundreds_of_quick_statuses_pass_the_queue(start_cluster, monkeypatch):
    cluster = start_cluster(*add_vms(range(500, 700), "io-error", "qmresume", seconds=0.02))
    limit_request_queues(monkeypatch, cluster.clock)
    statuses = fetch_statuses()
    assert {statuses[vm_id] for vm_id in range(500, 700)} == {"running"}


def test_many_hung_statuses_do_not_block_the_configurations(start_cluster, monkeypatch):
    hung = add_vms(range(500, 515), "paused", "qmresume", seconds=60)
    cluster = start_cluster(*hung, set_storage("local", "pve1", active=0))
    limit_request_queues(monkeypatch, cluster.clock)
    assert "running with disks on inactive" in str(list_problems())


def test_two_hung_nodes_leave_time_for_the_guest_of_a_third(start_cluster):
    paths = "qemu", "lxc", "status", "tasks?source=all"
    frozen = set_resource("qemu/100", status="io-error"), set_live_status("io-error")
    hangs = *hang_requests("pve2", paths), *hang_requests("pve3", paths)
    start_cluster(*frozen, add_task("qmresume"), *hangs)
    assert "1 io-error" in new_client().get_all_machines(status="stopped").summary


def test_a_late_list_from_before_a_stop_does_not_overrule_a_newer_report(start_cluster):
    state = set_storage("local", "pve1", active=0), set_response(NODE_STATUS, None, 500)
    cluster = start_cluster(*state, delay_response(VMS, 4))
    client = new_client()
    assert "CRITICAL" in str(list_problems(client))
    cluster.clock.sleep(26 - cluster.clock.now)
    stop = add_task("qmstop", -2, uptime=30 * DAY + 4)  # only its UPID dates the report
    cluster.change_to(build_recording(*state, STOPPED, stop, set_live_status("stopped")))
    assert "CRITICAL" not in str(list_problems(client))


def test_the_list_of_a_node_without_a_report_is_current_in_each_overview(start_cluster):
    expired = set_row("/nodes", "node", "pve1", status="unknown")
    start_cluster(expired, STOPPED, add_task("qmstart", 5000), delay_response(VMS, 4))
    client = new_client()
    assert STOP_WARNING in str(list_problems(client))
    assert STOP_WARNING in str(list_problems(client))


def test_a_listed_guest_of_unknown_status_is_not_on_a_silent_node(start_cluster):
    expired = set_row("/nodes", "node", "pve1", status="unknown")
    start_cluster(expired, put_under_ha("qemu/100"), add_task("qmpause"))
    assert fetch_statuses()[100] == "unknown"
    assert "HA may move a guest to a node where it cannot start" in str(list_problems())


def test_list_storage_waits_for_both_kinds_of_guest_list_at_once(start_cluster):
    lists = (delay_response(f"/nodes/pve1/{kind}", 60) for kind in ("qemu", "lxc"))
    cluster = start_cluster(set_storage("local", "pve1", active=0), *lists, report_age=0)
    new_client().get_all_storage()
    ((vms,), (containers,)) = cluster.requests_to(VMS), cluster.requests_to("/nodes/pve1/lxc")
    assert vms.sent == containers.sent


@pytest.mark.parametrize("filters", [{}, {"node": "pve1"}], ids=str)
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_guest_that_was_just_shut_down_has_no_address_conflict(
    start_cluster, filters, is_stopped
):
    network = {"net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0", "ipconfig0": "ip=10.0.0.5/24"}
    config = network | {"ide2": "local:vm-101-cloudinit,media=cdrom"}
    shutdown = [add_task("qmshutdown", 5, 300, node="pve2")] if is_stopped else []
    start_cluster(
        set_response(f"{VMS}/101/config", config),
        set_response("/nodes/pve2/qemu/300/config?current=1", config),
        set_response("/nodes/pve2/qemu", None, 500),
        *shutdown,
    )
    notes = str(new_client().get_all_machines(name="101", **filters).notes)
    assert ("VM 300 (db) on pve2 is running" in notes) is not is_stopped


@pytest.mark.parametrize(
    "state",
    [[set_resource("qemu/100", status="io-error")], [REPORTED_STOPPED, FAILED_LIST]],
    ids=["io-error", "stopped"],
)
def test_a_silent_qemu_leaves_an_outdated_status_unknown(start_cluster, state):
    start_cluster(*state, add_task("qmstart"), silence_qemu(100))
    result = new_client().get_all_machines()
    assert result.machines[0].status == "unknown"
    assert "live machine status on pve1: no response in time" in result.notes[-1]


@pytest.mark.parametrize("tasks", [[], [add_task("qmsnapshot", 10)]], ids=["idle", "unexplained"])
def test_a_silent_qemu_does_not_end_a_halted_state(start_cluster, tasks):
    start_cluster(set_resource("qemu/100", status="io-error"), *tasks, silence_qemu(100))
    result = new_client().get_all_machines(name="100")
    assert result.machines[0].status == "io-error"
    for problems in (result.notes, list_problems()):
        assert "is in state io-error (last known status)" in str(problems)


def test_a_silent_qemu_shows_that_a_vm_has_a_process(start_cluster):
    failed_start = add_task("qmstart", 10, status="start failed: got timeout")
    start_cluster(STOPPED, set_machine("qemu/100", lock="clone"), failed_start, silence_qemu(100))
    assert fetch_statuses()[100] == "running"


@pytest.mark.parametrize(("lock", "node"), [(None, "pve1"), ("migrate", "pve2")])
def test_only_a_guest_with_the_lock_of_a_migration_is_asked_on_another_node(
    start_cluster, lock, node
):
    migration = add_task_at(NOW - START - 100, "qmigrate", 100, "root@pam", node="pve2", seconds=95)
    cluster = start_cluster(
        set_resource("qemu/100", status="paused"),
        set_machine("qemu/100", lock=lock),
        add_task("qmstart", 98, user="root@pam"),
        migration,
        set_live_status("running"),
        set_response("/nodes/pve2/qemu/100/status/current", None, 500),
    )
    assert fetch_statuses()[100] == ("unknown" if lock else "running")
    assert [e.path for e in list_status_requests(cluster)] == [LIVE_STATUS.replace("pve1", node)]


def shut_down_in_bulk(has_ended, died_id=None):
    """Shut 30 VMs down at once. As in Proxmox, the node broadcasts only 25 ended tasks."""

    def drop_tasks(recorded):
        rows = ensure_response(recorded, "/cluster/tasks")["data"]
        own = sorted((r for r in rows if r["node"] == "pve1"), key=lambda r: -r["starttime"])
        kept = [row for row in own if "endtime" not in row] or own[:25]
        rows[:] = [row for row in rows if row["node"] != "pve1"] + kept

    state = {"status": "stopped", "uptime": 0} if has_ended else {"status": "running"}
    for vm_id in range(500, 530):
        yield from add_vms([vm_id], "running", "qmstart")
        yield set_machine(f"qemu/{vm_id}", name=f"vm{vm_id}", **state)
        yield set_live_status(state["status"], vm_id)
        if vm_id != died_id:
            yield add_task("qmshutdown", 1, vm_id, status="OK" if has_ended else None)
    yield drop_tasks


@pytest.mark.parametrize("died_id", [None, 529])
def test_a_bulk_shutdown_that_overflows_the_clusters_tasks_shows_no_crash(start_cluster, died_id):
    cluster = start_cluster(*shut_down_in_bulk(False, died_id), report_age=0)
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(3)
    cluster.change_to(build_recording(*shut_down_in_bulk(True, died_id), report_age=0))
    crashes = [line for line in client.get_overview().attention if "crash" in line]
    assert re.findall(r"VM (\d+)", str(crashes)) == ([str(died_id)] if died_id else [])


@pytest.mark.parametrize(
    ("tasks", "count"),
    [
        ([add_task("qmsnapshot", 10)], 1),
        ([add_task("qmsnapshot", 10), add_task("vncproxy", 100)], 1),
        ([add_task("qmsnapshot", 10), add_task("qmsnapshot", 23)], 0),
        ([add_task("vncproxy", 10)], 0),
        ([add_task("qmsnapshot", 10), set_row("/nodes", "node", "pve1", status="offline")], 0),
    ],
    ids=["busy", "old console", "quiet", "only consoles", "offline"],
)
def test_only_a_busy_node_is_asked_for_its_ended_tasks(start_cluster, monkeypatch, tasks, count):
    elsewhere = add_task("qmstart", 5000, 300, node="pve2")
    frozen = set_resource("qemu/300", status="io-error")
    urls = record_requests(monkeypatch)
    cluster = start_cluster(set_response("/cluster/tasks", []), elsewhere, frozen, *tasks)
    new_client().get_all_machines()
    assert len(cluster.requests_to("/cluster/tasks")) == 2
    assert [url.partition("/json")[2] for url in urls if "limit=500" in url] == [
        ENDED_TASKS
    ] * count


def test_a_search_by_address_examines_only_halted_vms_and_the_owner(start_cluster):
    cluster = start_cluster(
        OWN_ADDRESS,
        add_task("qmpause"),
        set_live_status("paused"),
        *add_vms([500], "paused", "qmresume"),
        *add_vms(range(600, 605), "running", "qmpause", "pve2", seconds=60),
        set_row("/nodes", "node", "pve2", uptime=10**6),  # as in the UPIDs
    )
    assert fetch_statuses(name="192.0.2.77") == {100: "paused"}
    halted, owner = list_status_requests(cluster)
    (query,) = cluster.requests_to(f"{VMS}/100/agent/network-get-interfaces")
    assert (halted.path, owner.path) == (f"{VMS}/500/status/current", LIVE_STATUS)
    assert halted.sent < query.sent < owner.sent
    assert not fetch_statuses(name="192.0.2.77", status="running")


def test_a_search_by_address_finds_a_vm_whose_halt_a_task_has_just_ended(start_cluster):
    halted = set_resource("qemu/100", status="paused"), add_task("qmsnapshot", 10)
    start_cluster(*halted, OWN_ADDRESS, set_live_status("running"))
    assert fetch_statuses(name="192.0.2.77") == {100: "running"}


@pytest.mark.parametrize(
    ("filters", "has_gap"),
    [
        ({}, True),
        ({"status": "io-error"}, True),
        ({"status": "stopped"}, False),
        ({"node": "pve2"}, False),
        ({"name": "101"}, False),
    ],
    ids=str,
)
def test_a_list_says_that_a_node_without_a_report_hides_qemus_states(
    start_cluster, filters, has_gap
):
    cluster = start_cluster(*NO_REPORT, set_live_status("io-error"))
    assert (QEMU_STATES_GAP in str(new_client().get_all_machines(**filters).notes)) is has_gap
    assert not [request for request in list_status_requests(cluster) if "pve1" in request.path]


@pytest.mark.parametrize("filters", [{"name": "100"}, {"status": "running", "details": True}])
def test_the_list_that_the_gap_advises_finds_the_state(start_cluster, filters):
    start_cluster(*NO_REPORT, set_live_status("io-error"))
    notes = str(new_client().get_all_machines(**filters).notes)
    assert "CRITICAL: VM 100 (web) on pve1 is in state io-error" in notes
    assert "shown as running" not in notes


@pytest.mark.parametrize(
    ("status", "details", "has_gap"),
    [
        (set_live_status("running"), False, True),
        (set_live_status("running"), True, False),
        (set_live_status("io-error"), True, True),
        (silence_qemu(100), True, True),
    ],
    ids=["not asked", "confirmed", "contradicted", "silent"],
)
def test_the_overview_has_the_gap_unless_each_qemu_has_confirmed_its_state(
    start_cluster, status, details, has_gap
):
    stopped = set_row("/nodes/pve1/services", "service", "pvestatd", **{"active-state": "inactive"})
    start_cluster(*NO_REPORT, stopped, status)  # a hanging pvestatd ends the checks inside guests
    assert (QEMU_STATES_GAP in new_client().get_overview(details=details).not_seen) is has_gap


def test_a_node_with_a_report_has_no_gap_on_qemus_states(start_cluster):
    start_cluster()
    client = new_client()
    assert "shown as running" not in str([client.get_overview(), client.get_all_machines().notes])


@pytest.mark.parametrize("is_listed", [True, False])
def test_every_call_qualifies_an_unlisted_guest_on_an_inactive_storage(start_cluster, is_listed):
    start_cluster(set_storage("local", "pve1", active=0), *([] if is_listed else [FAILED_LIST]))
    for lines in (
        new_client().get_overview().attention,
        new_client().get_all_machines(node="pve1").notes,
        new_client().get_all_storage().notes,
    ):
        (line,) = (line for line in lines if "with disks on inactive" in line)
        assert ("running (last known status)" in line) is not is_listed


def test_an_unknown_status_gets_no_advice_to_unlock(start_cluster):
    locked = FAILED_LIST, set_resource("qemu/100", lock="snapshot")
    start_cluster(*locked, add_task("qmstart"))
    assert "qm unlock 100" in str(list_problems())
    start_cluster(*locked, add_task("qmshutdown"))
    machine = look_up()
    assert (machine.status, machine.lock_without_task) == ("unknown", False)
    assert "qm unlock" not in str(list_problems())


def test_a_stop_on_another_node_does_not_outdate_a_status(start_cluster):
    elsewhere = add_task("qmstop", node="pve2", uptime=30 * DAY + 100)  # after pve2's report
    start_cluster(FAILED_LIST, add_task("qmstart", 150), elsewhere)
    assert look_up().status == "running"


def test_a_hung_busy_node_leaves_time_for_the_guest_of_another(start_cluster):
    busy = (
        set_response("/cluster/tasks", []),
        add_task("aptupdate", 5, "", node="pve2", status=None),
    )
    hangs = hang_requests("pve2", ("qemu", "lxc", "status", "tasks?source=all"))
    resumed = set_resource("qemu/100", status="paused"), add_task("qmresume")
    start_cluster(*busy, *resumed, set_live_status("running"), *hangs)
    result = new_client().get_all_machines(name="100")
    assert result.machines[0].status == "running"
    assert "latest tasks" in result.notes[-1]


def test_late_ended_tasks_do_not_end_the_checks_inside_the_guests(start_cluster):
    busy = set_response("/cluster/tasks", []), add_task("qmsnapshot", 10, 112)
    late = set_response("/nodes/pve1/tasks", []), delay_response("/nodes/pve1/tasks", 3.5)
    start_cluster(*busy, *late, set_resource("qemu/100", status="paused"), report_age=0)
    not_seen = str(new_client().get_overview(details=True).not_seen)
    assert "latest tasks on pve1: no response in time" in not_seen
    assert SKIPPED_GUEST_CHECKS not in not_seen


def test_a_search_during_a_pause_does_not_hide_the_address_afterwards(start_cluster):
    paused = add_task("qmpause"), set_live_status("paused"), silence_guest_agent(100)
    up = set_machine("qemu/100", uptime=DAY)
    cluster = start_cluster(up, *paused)
    client = new_client()
    assert not client.get_all_machines(name="192.0.2.77").machines
    cluster.clock.sleep(60)
    cluster.change_to(build_recording(up, OWN_ADDRESS, set_live_status("running")))
    assert [machine.vm_id for machine in client.get_all_machines(name="192.0.2.77")] == [100]


def test_an_unexplained_state_does_not_wait_behind_outdated_ones(start_cluster, monkeypatch):
    hung = add_vms([98, 99], "paused", "qmresume", seconds=60)
    saving = set_resource("qemu/100", status="save-vm"), add_task("qmsnapshot", 10)
    cluster = start_cluster(*hung, *saving, set_live_status("running"))
    limit_request_queues(monkeypatch, cluster.clock)
    assert fetch_statuses()[100] == "running"


def test_the_ended_tasks_replace_running_rows_and_omit_a_former_name(start_cluster):
    running = {"upid": "a", "node": "pve1", "type": "qmstop", "id": "100", "starttime": NOW - 5}
    ended = running | {"status": "OK", "endtime": NOW}
    start_cluster(
        set_response("/cluster/tasks", [running]),
        set_response("/nodes/pve1/tasks", [ended, ended | {"upid": "b", "node": "former"}]),
    )
    tasks = fetch_later_tasks(open_reader(new_client().api, 10, []))
    assert [(task.upid, task.status) for task in tasks] == [("a", "OK")]


def test_a_lookup_whose_status_fails_is_not_told_to_look_the_vm_up(start_cluster):
    start_cluster(*NO_REPORT)
    gaps = new_client().get_all_machines(name="100").notes[-1]
    assert "live machine status on pve1" in gaps
    assert "shown as running" not in gaps
