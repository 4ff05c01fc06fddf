"""Test that a query to a guest agent leaves only just after its VM was seen without a lock."""

import math
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from itertools import count, pairwise
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from src.app.check import run_check
from src.client import ProxmoxClient
from src.reports.machines.details.file_systems import MAY_BE_LOCKED
from src.transport import agent_queue
from src.transport.agent_queue import FAILED_REQUEST, AgentQuery, AgentQueue
from src.transport.errors import CallCancelledError
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import drop_connection
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response, silence_qemu
from tests.support.overrides import (
    ETHERNET,
    build_file_system,
    set_guest_agent_data,
    set_machine,
    set_response,
)
from tests.support.process import wait_for
from tests.support.replay import Replay, load_recording
from tests.support.running_vms import VM_LIST, run_only_vms, silence_agents
from tests.support.scenarios import NOW, healthy_recording

LOCKED = "a backup can pause the guest's writes, so its addresses and disk usage are not requested"
ADDRESSES = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
FILE_SYSTEMS = "/nodes/pve1/qemu/100/agent/get-fsinfo"
NAS = {"storage": "share", "type": "nfs", "server": "10.9.9.9", "content": "images"}
HUNG_START = (
    add_task_at(0, "qmstart", 100, status="start failed: got timeout"),
    set_machine("qemu/100", uptime=NOW - START),
    silence_qemu(100),
)


class LockingCluster(ChangingCluster):
    """A backup locks a VM at `lock_time`. Each response has the state at its request's start."""

    def __init__(self, recorded, lock_time=float("inf"), vm_id=100):
        super().__init__(recorded)
        self.lock_time = lock_time
        self.vm_id = vm_id

    def _look_up_get(self, path):
        entry, age = super()._look_up_get(path)
        if path.endswith("/qemu") and self.clock.now > self.lock_time and entry.get("data"):
            rows = [r | {"lock": "backup"} if r["vmid"] == self.vm_id else r for r in entry["data"]]
            entry = entry | {"data": rows}
        return entry, age

    @property
    def queries(self):
        queries = (exchange for exchange in self.exchanges if "/agent/" in exchange.path)
        return sorted(queries, key=lambda exchange: exchange.sent)


def start(monkeypatch, *overrides, **options):
    cluster = LockingCluster(healthy_recording(*overrides), **options)
    cluster.start(monkeypatch)
    return cluster


def use_ticking_clock(patch):
    """Give the queue a clock that advances, but never lets a lock get old."""
    ticks = count()
    patch.setattr(agent_queue, "time", SimpleNamespace(monotonic=lambda: next(ticks) / 1e6))


def list_machines(**arguments):
    return lambda: new_client().get_all_machines(**arguments)


CALLS = {  # the recording, and the call
    "lookup": (healthy_recording, list_machines(name="100")),
    "short list": (healthy_recording, list_machines(status="running")),
    "long list": (healthy_recording, list_machines(details=True)),
    "search": (healthy_recording, list_machines(name="10.9.9.9")),
    "advice on a reboot": (
        lambda: healthy_recording(set_response("/storage", [NAS])),
        list_machines(node="pve1"),
    ),
    "failed start": (
        lambda: healthy_recording(*HUNG_START),
        lambda: new_client().get_overview(),
    ),
    "--check": (lambda: healthy_recording(run_only_vms(3)), run_check),
    "start": (
        lambda: load_recording("vm-start"),
        lambda: new_client().set_machine_state("pve1", 100, "start"),
    ),
    "reboot": (
        lambda: load_recording("vm-reboot"),
        lambda: new_client().set_machine_state("pve2", 300, "reboot"),
    ),
}


@pytest.mark.parametrize("name", CALLS)
def test_no_call_asks_a_vm_that_was_locked_after_the_call_began(monkeypatch, name):
    build_recording, call = CALLS[name]
    vm_id = 300 if name == "reboot" else 100

    def list_queries(lock_time):
        recorded = build_recording()
        delay_response("/cluster/replication", 0.4)(recorded)  # every call waits for this first
        cluster = LockingCluster(recorded, lock_time, vm_id)
        cluster.at = None if cluster.recorded_posts else 0
        cluster.start(monkeypatch)
        call()
        return [query for query in cluster.queries if f"/{vm_id}/" in query.path]

    first, *_ = list_queries(lock_time=float("inf"))
    assert list_queries(lock_time=first.sent - 0.1) == []


def test_a_vm_that_is_locked_behind_silent_agents_is_not_asked(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(3), silence_agents(100, 101), lock_time=1, vm_id=102)
    notes = " ".join(new_client().get_all_machines().notes)
    assert not [query for query in cluster.queries if "/102/" in query.path]
    assert f"No IP address is known for VM 102 (vm102): {LOCKED}" in notes
    assert "file systems of VMs" not in notes  # the notes on the addresses have the reasons


def test_the_lock_is_read_again_for_the_file_systems(monkeypatch):
    cluster = start(monkeypatch, delay_response(ADDRESSES, 0.5), lock_time=0.3)
    result = new_client().get_all_machines(name="100")
    assert result.machines[0].addresses
    assert not cluster.requests_to(FILE_SYSTEMS)
    assert f"Not checked: file systems of VMs on pve1: {MAY_BE_LOCKED}" in result.notes[-1]
    assert "addresses" not in " ".join(result.notes)


def test_two_queries_run_at_once_and_never_leave_together(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(10), silence_agents(100, 101, 102, 103, 104, 105))
    machines = new_client().get_all_machines().machines
    assert [machine.vm_id for machine in machines if machine.disk_used] == [106, 107, 108, 109]
    queries = cluster.queries
    assert max(sum(q.sent <= query.sent < q.answered for q in queries) for query in queries) == 2
    for previous, query in pairwise(queries):
        assert query.sent >= min(previous.answered, previous.sent + 0.05) - 1e-9


@pytest.mark.parametrize(("seconds", "max_age"), [(0.01, 0.1), (0.29, 1)])
def test_the_locks_are_reused_for_a_limited_time(monkeypatch, seconds, max_age):
    cluster = start(monkeypatch, run_only_vms(30, seconds), delay_response(VM_LIST, seconds))
    assert all(machine.disk_used for machine in new_client().get_all_machines(details=True))
    lists = cluster.requests_to(VM_LIST)
    assert len(lists) < len(cluster.queries) / 2
    for query in cluster.queries:
        assert any(0 < query.sent - locks.sent <= max_age + 1e-9 for locks in lists)


@pytest.mark.parametrize(
    ("fault", "lists"),
    [
        pytest.param(delay_response(VM_LIST, 1.1), 3, id="too old twice"),
        pytest.param(set_response(VM_LIST, None, 596, "Connection timed out"), 2, id="failed"),
        pytest.param(set_response(VM_LIST, []), 2, id="without the VM"),
    ],
)
def test_an_unknown_lock_is_a_gap(monkeypatch, fault, lists):
    cluster = start(monkeypatch, set_response("/storage", [NAS]))
    faulty = healthy_recording(fault)["before"][VM_LIST]
    send = Replay.send

    def send_and_break(replay, request, **options):
        response = send(replay, request, **options)
        if request.url.endswith(VM_LIST):
            cluster.before[VM_LIST] = faulty
        return response

    monkeypatch.setattr(Replay, "send", send_and_break)
    notes = new_client().get_all_machines(name="100").notes
    assert not cluster.queries
    assert len(cluster.requests_to(VM_LIST)) == lists
    assert f"No IP address is known for VM 100 (web): {FAILED_REQUEST}." in notes
    assert f"file systems of VMs on pve1: {FAILED_REQUEST}" in notes[-1]
    assert f'"share" is served by VM 100 (web): {FAILED_REQUEST}' in notes[-1]
    assert "lock" not in notes[-1]


def break_lock_requests(monkeypatch, cluster, seconds, times):
    """Delay the VM lists that follow the call's own, this many times."""
    look_up, delays = cluster._look_up_get, [0, *[seconds] * times]

    def look_up_late(path):
        entry, age = look_up(path)
        return (entry | {"seconds": delays.pop(0)} if path == VM_LIST and delays else entry), age

    monkeypatch.setattr(cluster, "_look_up_get", look_up_late)


def test_a_lost_request_for_the_locks_does_not_block_the_queue(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(3))
    break_lock_requests(monkeypatch, cluster, 30, times=1)
    assert all(machine.disk_used for machine in new_client().get_all_machines())
    assert cluster.clock.now < 5


def test_the_waiting_queries_do_not_repeat_requests_that_were_too_slow(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(10))
    break_lock_requests(monkeypatch, cluster, 1.1, times=99)
    assert FAILED_REQUEST in str(new_client().get_all_machines().notes)
    assert len(cluster.requests_to(VM_LIST)) == 5


def test_two_slow_requests_for_the_locks_cost_only_one_query(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(10))
    break_lock_requests(monkeypatch, cluster, 1.1, times=2)
    assert sum(bool(machine.disk_used) for machine in new_client().get_all_machines()) == 9


def test_an_earlier_calls_slow_requests_for_the_locks_cost_no_further_query(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(10))
    client = new_client()
    break_lock_requests(monkeypatch, cluster, 1.1, times=2)
    assert not client.get_all_machines(name="100")[0].addresses
    cluster.clock.sleep(60)
    break_lock_requests(monkeypatch, cluster, 1.1, times=2)
    assert sum(bool(machine.disk_used) for machine in client.get_all_machines()) == 9


def test_no_query_leaves_after_its_caller_has_given_up(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(10), silence_agents(*range(100, 110)))
    notes = new_client().get_all_machines().notes
    assert max(query.sent for query in cluster.queries) < 10
    assert "file systems of VMs on pve1: no response in time" in notes[-1]


def test_no_query_leaves_if_its_caller_gives_up_while_the_locks_are_read(monkeypatch):
    cluster = LockingCluster(load_recording("vm-start"))
    cluster.at = None
    cluster.before[VM_LIST] = {"status": 200, "data": [{"vmid": 100}], "seconds": 0.9}
    cluster.start(monkeypatch)
    assert new_client().set_machine_state("pve1", 100, "start").finished
    assert cluster.requests_to(VM_LIST)
    assert not cluster.queries


def test_a_call_does_not_inherit_the_cancellation_of_another(monkeypatch):
    use_ticking_clock(monkeypatch)

    def build_query(fetch):
        locks = partial(threads.submit, lambda: {100: None})
        return AgentQuery(100, ADDRESSES, math.inf, lambda: None, locks, fetch, threads.submit)

    with ThreadPoolExecutor() as threads:
        cancelled = build_query(Mock(side_effect=CallCancelledError("The call was cancelled")))
        waiting = build_query(lambda: "addresses")
        queue = AgentQueue()
        with pytest.raises(CallCancelledError):
            queue.send(cancelled)
        assert queue.send(waiting) == "addresses"


def test_two_different_commands_never_reach_one_agent_at_once(monkeypatch):
    use_ticking_clock(monkeypatch)
    queue = AgentQueue()
    events = []

    def build_query(path, fetch):
        locks = partial(threads.submit, lambda: {100: None})
        return AgentQuery(100, path, math.inf, lambda: None, locks, fetch, threads.submit)

    def fetch_addresses():
        second = build_query(FILE_SYSTEMS, partial(events.append, "file systems"))
        wait([threads.submit(queue.send, second)], 4 * agent_queue.PAUSE_AFTER_QUERY)
        events.append("addresses")

    with ThreadPoolExecutor() as threads:
        queue.send(build_query(ADDRESSES, fetch_addresses))
        wait_for(lambda: len(events) == 2)
    assert events == ["addresses", "file systems"]


def test_a_slow_agent_keeps_its_figures(monkeypatch):
    agent = set_guest_agent_data(100, [ETHERNET], [build_file_system("/", 95)])
    start(monkeypatch, agent, delay_response(ADDRESSES, 4), delay_response(FILE_SYSTEMS, 4))
    assert "is 95% full" in " ".join(new_client().get_all_machines(name="100").notes)


def test_an_agent_that_is_silent_to_one_command_is_not_sent_the_other(monkeypatch):
    silent = set_response(FILE_SYSTEMS, None, 500, "QEMU guest agent is not running")
    cluster = start(monkeypatch, run_only_vms(2), silent)
    client = new_client()
    client.get_all_machines()
    assert "guest agent is not running" in str(client.get_all_machines().notes)
    assert len(cluster.requests_to(ADDRESSES)) == len(cluster.requests_to(FILE_SYSTEMS)) == 1


def test_a_long_list_asks_before_all_statuses_have_arrived(monkeypatch):
    slow_status = set_response("/nodes/pve1/qemu/111/status/current", {"status": "running"})
    delay = delay_response("/nodes/pve1/qemu/111/status/current", 4)
    cluster = start(monkeypatch, run_only_vms(12), slow_status, delay)
    new_client().get_all_machines(details=True)
    assert cluster.requests_to(ADDRESSES)[0].sent < 1


def test_a_start_has_its_address_on_a_slow_connection(monkeypatch):
    monkeypatch.setattr("tests.support.replay.ROUND_TRIP_SECONDS", 0.3)
    Replay(load_recording("vm-start")).start(monkeypatch)
    assert "IP address: " in new_client().set_machine_state("pve1", 100, "start").message


@pytest.fixture
def hold_agents(cluster, configured):
    """Provide a function that adds running VMs whose agents respond once they are released."""

    def hold_agents(vm_ids):
        for vm_id in vm_ids:
            cluster.pve.add_vm(vm_id, f"vm{vm_id}", status="running")
            cluster.held.add(ADDRESSES.replace("100", str(vm_id)))

    return hold_agents


def list_asked_ids(cluster):
    paths = (path for _, path in cluster.sent if path.endswith("/network-get-interfaces"))
    return [int(path.split("/")[-3]) for path in paths]


def test_a_cancelled_calls_waiting_queries_are_not_sent(cluster, hold_agents):
    hold_agents(range(100, 105))
    cancelled = threading.Event()
    with ThreadPoolExecutor() as threads:
        call = threads.submit(ProxmoxClient().get_all_machines, cancelled=cancelled.is_set)
        wait_for(lambda: len(list_asked_ids(cluster)) == 2)
        cancelled.set()
        cluster.held.clear()
        assert "cancelled" in str(call.exception())
    assert sorted(list_asked_ids(cluster)) == [100, 101]


def test_a_lookup_takes_the_next_free_place_beside_a_list(cluster, hold_agents):
    hold_agents(range(100, 108))
    cluster.pve.add_vm(200, "other", status="running")
    client = ProxmoxClient()
    with ThreadPoolExecutor() as threads:
        threads.submit(client.get_all_machines, name="vm10")
        wait_for(lambda: len(list_asked_ids(cluster)) == 2)
        lookup = threads.submit(client.get_all_machines, name="other")
        (queue,) = client.api._agent_queues.values()
        wait_for(lambda: queue._places._jobs)
        assert len(list_asked_ids(cluster)) == 2
        cluster.held.remove(ADDRESSES)
        wait_for(lambda: len(list_asked_ids(cluster)) > 2)
        cluster.held.clear()
        assert lookup.result().total == 1
    assert list_asked_ids(cluster)[2] == 200


@pytest.mark.parametrize("has_agent", [True, False])
def test_concurrent_calls_share_a_query_and_a_later_call_does_not(cluster, configured, has_agent):
    cluster.pve.add_vm(100, "web", status="running")
    if has_agent:
        cluster.rows[ADDRESSES] = {"result": [ETHERNET]}
    cluster.held.add(ADDRESSES)
    client = ProxmoxClient()
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor() as threads:
        use_ticking_clock(patch)
        send, queries = AgentQueue.send, []
        patch.setattr(AgentQueue, "send", lambda *args: queries.append(args) or send(*args))
        calls = [threads.submit(client.get_all_machines) for _ in range(2)]
        wait_for(lambda: len(queries) == 2)
        cluster.held.clear()
        assert [bool(call.result()[0].addresses) for call in calls] == [has_agent] * 2
        assert list_asked_ids(cluster) == [100]
        client.get_all_machines()
    assert list_asked_ids(cluster) == [100, 100]


def test_a_query_whose_connection_broke_is_repeated_only_without_a_lock(cluster, configured):
    vm = cluster.pve.add_vm(100, "web", status="running")

    async def lock_and_drop(request):
        vm.lock = "backup"
        return await drop_connection(request)

    cluster.raw[ADDRESSES] = lock_and_drop
    assert LOCKED in str(ProxmoxClient().get_all_machines().notes)
    assert list_asked_ids(cluster) == [100]
