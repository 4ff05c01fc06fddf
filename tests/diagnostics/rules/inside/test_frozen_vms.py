"""Test the warning about a running VM whose kernel may have stopped."""

from concurrent.futures import wait
from threading import Event, Semaphore

import pytest

from src.cluster.guests.heartbeat import fetch_freeze_times
from src.cluster.parsing import parse_machine
from src.transport.endpoint import Endpoint
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import build_stub_reader
from tests.support.faults import add_finished_task, delay_response
from tests.support.overrides import set_machine, set_response
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.periods import list_section, replay_state
from tests.support.rrd import DAY, HOUR, MINUTE, build_rrd_rows
from tests.support.scenarios import NOW, healthy_recording

WEB = "/nodes/pve1/qemu/100"
DB = "/nodes/pve2/qemu/300"
LAST_HOUR = "/rrddata?timeframe=hour"
SILENT = {"cpu": 0.5, "maxcpu": 1, "netin": 60, "netout": 0, "diskread": 0, "diskwrite": 0}
NO_REPORT = {"actual": 536870912, "max_mem": 536870912}
FIGURES = NO_REPORT | {"total_mem": 487251968, "free_mem": 441909248}
WARNING = (
    "WARNING: VM 100 (web) on pve1 may be frozen. Proxmox has seen no report from its balloon "
    "driver and no disk I/O since Wed 14:03 (29 h ago). The latest 5 minutes of RRD data show no "
    "outgoing traffic. Look at the VM's console."
)


def build_status(report_age=29 * HOUR, idle_times=(30 * HOUR,), **changes):
    """Return the status of a frozen VM, with changes. None removes a field."""
    drives = {f"scsi{n}": {"idle_time_ns": age * 10**9} for n, age in enumerate(idle_times)}
    status = {
        "status": "running",
        "qmpstatus": "running",
        "ballooninfo": FIGURES | {"last_update": NOW - report_age},
        "blockstat": drives | {"ide2": {}},
    }
    return {name: value for name, value in (status | changes).items() if value is not None}


def set_status(vm=WEB, **changes):
    return set_response(f"{vm}/status/current", build_status(**changes))


def set_rows(*last_rows, vm=WEB, version=9, age=0):
    """Give a VM a silent hour that ended `age` seconds ago, and replace its last rows."""
    rows = build_rrd_rows(lambda _: SILENT, {"timeframe": "hour"}, NOW - age, version)
    for index, values in enumerate(last_rows, -len(last_rows)):
        rows[index] = {"time": rows[index]["time"]} | values
    return set_response(vm + LAST_HOUR, rows)


FROZEN = set_status(), set_rows()


def look_up(ask, *overrides):
    return ask(*FROZEN, *overrides, tool="list_machines", name="100")


@pytest.mark.parametrize(
    "arguments", [{"name": "100"}, {"details": True}, {"name": "100", "since": "7d"}], ids=str
)
def test_a_list_with_details_warns_of_a_frozen_vm(ask, arguments):
    answer = ask(*FROZEN, tool="list_machines", **arguments)
    assert list_section(answer, "Problems") == [WARNING]
    assert WARNING in answer.data["notes"]


STILL_FROZEN = {
    "version 8 with an empty last row": set_rows({}, version=8),
    "traffic before the last five rows": set_rows(SILENT | {"netout": 9}, *[SILENT] * 5),
    "no drive was ever used": set_status(idle_times=()),
    "resumed a minute ago": add_finished_task("qmresume", 100, minutes_ago=1),
    "another VM was resumed": add_finished_task("qmresume", 103, minutes_ago=0),
    "a reboot has just failed": add_finished_task("qmreboot", 100, 0, "VM quit/powerdown failed"),
    "during a backup": set_machine("qemu/100", lock="backup"),
}


@pytest.mark.parametrize("state", STILL_FROZEN)
def test_other_signs_do_not_end_the_warning(ask, state):
    assert WARNING in look_up(ask, STILL_FROZEN[state]).text


@pytest.mark.parametrize(
    ("report_age", "idle_times", "since"),
    [
        (5 * MINUTE, [HOUR], "18:58 (5 min ago)"),
        (HOUR, [DAY, 5 * MINUTE], "18:58 (5 min ago)"),
        (HOUR, [5 * MINUTE, DAY], "18:58 (5 min ago)"),
        (90 * DAY, [91 * DAY], "2026-09-18 19:03 (90 days ago)"),
    ],
)
def test_the_warning_has_the_later_of_the_two_times(ask, report_age, idle_times, since):
    answer = look_up(ask, set_status(report_age=report_age, idle_times=idle_times))
    assert f"no disk I/O since {since}" in answer.text


HARMLESS_STATUSES = {
    "an idle guest that reports": set_status(report_age=2),
    "a report that is almost 5 minutes old": set_status(report_age=298),
    "no balloon device": set_status(ballooninfo=None),
    "no balloon driver, or a waiting installer": set_status(ballooninfo=NO_REPORT),
    "Windows without its service": set_status(ballooninfo=NO_REPORT | {"last_update": NOW - DAY}),
    "asleep, or just reset": set_status(ballooninfo=FIGURES),
    "a late clock and one active drive": set_status(idle_times=[DAY, 298]),
    "a late clock and a request just now": set_status(idle_times=[0]),
    "just started": set_status(uptime=5, ballooninfo=NO_REPORT, idle_times=[1]),
    "just migrated": set_status(uptime=5, report_age=2, idle_times=[]),
    "just resumed": add_finished_task("qmresume", 100, minutes_ago=0),
    "paused": set_status(qmpstatus="paused"),
    "suspended": set_status(qmpstatus="suspended"),
    "prelaunch": set_status(qmpstatus="prelaunch"),
    "io-error": set_status(qmpstatus="io-error"),
    "QEMU does not respond": set_status(ballooninfo=None, blockstat=None),
}


def start_cluster(monkeypatch, *overrides):
    cluster = ChangingCluster(healthy_recording(*FROZEN, *overrides))
    cluster.start(monkeypatch)
    return cluster


@pytest.mark.parametrize("state", HARMLESS_STATUSES)
def test_a_harmless_status_gets_no_warning_and_costs_no_request(monkeypatch, state):
    cluster = start_cluster(monkeypatch, HARMLESS_STATUSES[state])
    notes = " ".join(new_client().get_all_machines(name="100").notes)
    assert "may be frozen" not in notes
    assert "Not checked" not in notes
    assert not cluster.requests_to(f"{WEB}/rrddata")


HARMLESS_ROWS = {
    "a late clock and traffic": set_rows(SILENT | {"netout": 0.01}, *[SILENT] * 4),
    "a read": set_rows(SILENT | {"diskread": 1}),
    "a write": set_rows(SILENT | {"diskwrite": 1}),
    "no rows": set_response(WEB + LAST_HOUR, []),
    "too few rows": set_response(WEB + LAST_HOUR, [SILENT | {"time": NOW}]),
    "a missing row": set_rows({}, SILENT),
    "no disk figures": set_rows({"cpu": 0.5, "maxcpu": 1, "netout": 0}),
    "no recent figures": set_rows({}, {}, {}, {}),
    "old rows": set_rows(age=4 * MINUTE),
}


@pytest.mark.parametrize("state", HARMLESS_ROWS)
def test_an_old_report_without_five_silent_rows_gets_no_warning(ask, state):
    assert "frozen" not in look_up(ask, HARMLESS_ROWS[state]).text


def test_a_container_gets_no_warning(ask):
    path = "/nodes/pve1/lxc/200"
    answer = ask(set_status(path), set_rows(vm=path), tool="list_machines", name="200")
    assert "frozen" not in answer.text


@pytest.mark.parametrize("state", ["asleep, or just reset", "an idle guest that reports"])
def test_the_warning_ends_with_the_next_call(monkeypatch, state):
    cluster = start_cluster(monkeypatch)
    client = new_client()
    assert WARNING in client.get_all_machines(name="100").notes
    cluster.change_to(healthy_recording(*FROZEN, HARMLESS_STATUSES[state]))
    assert "frozen" not in " ".join(client.get_all_machines(name="100").notes)


def test_the_overview_and_long_lists_send_no_request_for_the_check(monkeypatch):
    cluster = start_cluster(monkeypatch)
    client = new_client()
    client.get_overview()
    client.get_all_machines()
    client.get_all_machines(node="pve1")
    assert not cluster.requests_to(f"{WEB}/status/current")
    assert not cluster.requests_to(f"{WEB}/rrddata")


def test_failed_requests_share_one_line_and_hide_no_other_vm(ask):
    other = "/nodes/pve3/qemu/400"
    slow = set_status(DB), delay_response(DB + LAST_HOUR, 20)
    failing = set_status(other), set_response(other + LAST_HOUR, None, 500)
    answer = ask(*FROZEN, *slow, *failing, tool="list_machines", details=True)
    assert list_section(answer, "Problems") == [WARNING]
    assert list_section(answer, "Not checked") == [
        "whether some VMs have frozen: no response in time",
        "Try again in a minute, or call list_infrastructure to check the nodes.",
    ]


@pytest.mark.parametrize("arguments", [{"name": "100"}, {"details": True, "since": "7d"}], ids=str)
def test_the_check_runs_last_and_waits_three_seconds(monkeypatch, arguments):
    cluster = start_cluster(monkeypatch, delay_response(WEB + LAST_HOUR, 20))
    new_client().get_all_machines(**arguments)
    *others, last = cluster.exchanges
    assert last.path == f"{WEB}/rrddata"
    assert all(other.sent <= last.sent for other in others)
    assert cluster.clock.now - last.sent == pytest.approx(3)


def test_hanging_rrd_data_gets_two_requests_in_the_whole_cluster(monkeypatch):
    """This needs real threads, because the virtual clock has no queues."""
    vms = [parse_machine({}, {"vmid": n, "node": f"pve{n}", "type": "qemu"}) for n in range(6)]
    reader = build_stub_reader({}, {f"{vm.path}/status/current": build_status() for vm in vms})
    monkeypatch.setattr(reader, "_now", NOW)
    paths = []
    requests = []
    arrivals = Semaphore(0)
    recovery = Event()

    def hang(path):
        paths.append(path)
        arrivals.release()
        recovery.wait(HANG_TIMEOUT)

    def time_out_after_two_arrivals(futures, timeout):
        if len(requests) < 2:
            assert arrivals.acquire(timeout=HANG_TIMEOUT)
        requests.extend(futures)

    monkeypatch.setattr(reader.api, "get", hang)
    monkeypatch.setattr("src.transport.api.wait", time_out_after_two_arrivals)
    assert fetch_freeze_times(reader, vms) == {}
    recovery.set()
    wait(requests, HANG_TIMEOUT)
    assert len(paths) == 2


def test_a_reader_with_its_own_timeout_uses_the_queue_of_the_call(monkeypatch):
    reader = build_stub_reader({}, {})
    reader.throttle.shares_rrd_queue = True
    queues = []
    monkeypatch.setattr(reader.api, "start_get", lambda _endpoint, queue, *_: queues.append(queue))
    reader.prefetch(Endpoint(f"nodes/pve1/qemu/100{LAST_HOUR}"))
    reader.with_timeout(3).prefetch(Endpoint(f"nodes/pve2/qemu/300{LAST_HOUR}"))
    first, second = queues
    assert first is not None
    assert second is first


def test_a_malformed_status_hides_no_other_vm(ask):
    answer = ask(*FROZEN, set_status(DB, blockstat=[]), tool="list_machines", details=True)
    assert list_section(answer, "Problems") == [WARNING]


@pytest.mark.parametrize("arguments", [{}, {"node": "pve"}], ids=str)
def test_a_long_list_says_that_details_would_find_a_frozen_vm(monkeypatch, arguments):
    hint = "checks whether any VMs have frozen or have full file systems"
    call = {"state": "frozen-vms/eleven-machines", "tool": "list_machines", **arguments}
    answer = replay_state(monkeypatch, **call)
    assert hint in answer.text
    assert hint in " ".join(answer.data["notes"])
    detailed = replay_state(monkeypatch, details=True, **call)
    assert "VM 102 (db) on pve may be frozen" in detailed.text
    assert hint not in detailed.text


def test_the_advice_on_a_reboot_does_not_claim_to_list_the_frozen_vms(monkeypatch):
    answer = replay_state(monkeypatch, "frozen-vms/panic-7-min")
    assert answer.text.count("may be frozen") == 3
    assert (
        'Rebooting pve forces off these VMs, whose QEMU state is not "running": VM 105 (desk).'
    ) in list_section(answer, "If pve is rebooted")


@pytest.mark.parametrize("state", ["io-error", "suspended"])
def test_the_advice_on_a_reboot_does_not_call_other_states_paused(ask, state):
    answer = ask(set_status(DB, qmpstatus=state), tool="list_machines", node="pve2")
    assert 'forces off these VMs, whose QEMU state is not "running": VM 300' in answer.text
