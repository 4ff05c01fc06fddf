"""Test the overview's checks for full disks, freezes, boot orders and address conflicts."""

from itertools import pairwise

import pytest

from src.diagnostics.rules.inside.file_systems import (
    MAY_BE_INTENDED,
    build_vm_file_systems,
    check_system_disks,
)
from src.diagnostics.rules.inside.visits import Obstacle
from src.models import FileSystem, Machine
from src.reports.infrastructure.report import DETAILS_HINT, NEVER_SEEN
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at
from tests.support.faults import delay_response
from tests.support.overrides import (
    build_file_system,
    ensure_response,
    set_machine,
    set_response,
)
from tests.support.periods import replay_state
from tests.support.replay import record_requests
from tests.support.running_vms import AGENT_COMMANDS, VM_LIST, run_only_vms, silence_agents
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import HOUR, add_backup_task

STATUS = f"{VM_LIST}/100/status/current"
AGENT = f"{VM_LIST}/100/agent"
FSINFO = f"{AGENT}/get-fsinfo"
CONFIG = f"{VM_LIST}/100/config?current=1"
ADVICE = "At 100%, the guest's writes fail. Check inside the guest what uses the space."
SILENT_AGENT = "INFO: skipping guest filesystem freeze - agent configured but not running?"
UNVISITED = "disk usage, freezes and boot order of"
BALLOON = {"total_mem": 487251968, "last_update": NOW}


def set_file_systems(*rows):
    return set_response(FSINFO, {"result": list(rows)})


def change_status(**changes):
    return lambda recorded: recorded["before"][STATUS]["data"].update(changes)


def add_last_backup(*lines):
    return add_backup_task(NOW - HOUR // 2, 100, steps={100: list(lines)})


def list_unknown(answer):
    return [line for line in answer.data["not_seen"] if "VM 1" in line or "machines 1" in line]


FULL_ROOT = set_file_systems(build_file_system("/", 95, total=8))


@pytest.mark.parametrize(
    ("mountpoint", "name"),
    [
        ("/", "root disk"),
        *(
            (path, f'file system "{path}"')
            for path in ("C:\\", "/mnt/data", "/sysroot", "/etc", "/var", "/usr/local", "/opt")
        ),
    ],
)
def test_a_full_system_disk_gets_the_warning_of_the_lists(ask, mountpoint, name):
    image = build_file_system("/", 100, "erofs", "image", total=1)
    state = run_only_vms(2), set_file_systems(image, build_file_system(mountpoint, 90, total=10))
    answer = ask(*state)
    (warning,) = answer.data["attention"]
    assert warning == f"WARNING: The {name} of VM 100 (vm100) on pve1 is 90% full. {ADVICE}"
    assert warning in ask(*state, tool="list_machines", name="100").data["notes"]
    assert not list_unknown(answer)


def test_the_warning_has_the_advice_on_room_to_grow(ask):
    small_root = set_file_systems(build_file_system("/", 95, total=4))
    (warning,) = ask(run_only_vms(1), small_root).data["attention"]
    assert "lists 4.0 GiB of file systems on 8.0 GiB of virtual disks" in warning


@pytest.mark.parametrize("mountpoint", ["/boot", "/mnt/data", "/var"])
def test_another_full_file_system_is_only_an_observation(ask, mountpoint):
    state = set_file_systems(build_file_system("/", 40), build_file_system(mountpoint, 99))
    data = ask(run_only_vms(1), state).data
    usage = f'The file system "{mountpoint}" of VM 100 (vm100) on pve1 is 99% full.'
    assert data["attention"] == []
    assert f"{usage} {MAY_BE_INTENDED}" in data["observations"]
    lookup = ask(run_only_vms(1), state, tool="list_machines")
    assert f"WARNING: {usage} {MAY_BE_INTENDED}" in lookup.text


def test_a_recorders_disk_beside_an_unlisted_zfs_root_is_only_an_observation(ask):
    data = ask(run_only_vms(1), set_file_systems(build_file_system("/var/lib/nvr", 95))).data
    assert data["attention"] == []
    assert MAY_BE_INTENDED in " ".join(data["observations"])


def test_file_systems_are_not_compared_with_each_other(monkeypatch):
    """A guest chooses how many it lists, so the cost must not be quadratic."""
    monkeypatch.setattr(FileSystem, "__eq__", lambda *_: pytest.fail("compared"))
    vm = Machine(vm_id=100, name="web", node="pve1", type="qemu", status="running")
    listed = [FileSystem("/", used, 100) for used in range(95, 100)]
    (finding,) = check_system_disks([build_vm_file_systems(vm, listed, None)])
    assert "has 5 nearly full file systems" in finding.text


def test_an_observation_does_not_count_the_full_root(ask):
    rows = (build_file_system(mountpoint, 95) for mountpoint in ("/", "/a", "/b"))
    answer = ask(run_only_vms(1), set_file_systems(*rows))
    assert "WARNING: The root disk of VM 100" in answer.text
    assert 'has 2 more nearly full file systems: "/a" at 95%, "/b" at 95%. At 100%' in answer.text


def test_healthy_guests_get_neither_a_finding_nor_good_news(ask):
    rows = [
        build_file_system("C:\\", 89, "NTFS"),
        build_file_system("System Reserved", 98, "NTFS", total=1),
        build_file_system("E:\\", 100, "CDFS", total=5),
    ]
    data = ask(run_only_vms(3), set_file_systems(*rows)).data
    unvisited = new_client().get_overview()
    assert data["attention"] == []
    assert data["good_news"] == unvisited.good_news
    assert data["observations"] == unvisited.observations
    assert data["not_seen"] == [NEVER_SEEN if x == DETAILS_HINT else x for x in unvisited.not_seen]


def test_the_frozen_vms_of_a_real_host_get_the_warnings_of_the_list(monkeypatch):
    urls = record_requests(monkeypatch)
    state = "frozen-vms/panic-7-min"
    problems = replay_state(monkeypatch, state, tool="list_infrastructure").data["attention"]
    warnings = [problem for problem in problems if "may be frozen" in problem]
    assert len(warnings) == 3
    assert not [url for w in warnings for url in urls if f"/{w.split()[2]}/agent/" in url]
    notes = replay_state(monkeypatch, state, tool="list_machines", details=True).data["notes"]
    assert set(warnings) <= set(notes)


UNKNOWN_USAGE = {  # the state, the reason, and whether the agent is asked
    "no agent": (change_status(agent=None), Obstacle.NO_REPORT, False),
    "paused": (change_status(qmpstatus="paused"), Obstacle.NO_REPORT, False),
    "silent": (silence_agents(100), Obstacle.NO_REPORT, True),
    "no rows": (set_file_systems(), Obstacle.NO_REPORT, True),
    "refusing": (
        set_response(FSINFO, {"result": {"error": {"class": "CommandNotFound"}}}),
        Obstacle.NO_REPORT,
        True,
    ),
    "forbidden": (
        set_response(FSINFO, None, 403, "Permission check failed (/vms/100, VM.GuestAgent.Audit)"),
        Obstacle.FORBIDDEN,
        True,
    ),
    "locked": (set_machine("qemu/100", lock="backup"), Obstacle.MAY_BE_QUIESCED, False),
    "cloned": (add_task_at(0, "qmclone", 100, status=None), Obstacle.MAY_BE_QUIESCED, False),
    "lock unknown": (delay_response(VM_LIST, 1.1), Obstacle.FAILED_REQUEST, False),
    "silent in a backup": (add_last_backup(SILENT_AGENT), Obstacle.SILENT_IN_BACKUP, False),
    "late": (delay_response(FSINFO, 60), Obstacle.NO_TIME, True),
}


@pytest.mark.parametrize("name", UNKNOWN_USAGE)
def test_a_vm_with_unknown_usage_is_named_with_the_reason(ask, monkeypatch, name):
    state, reason, is_asked = UNKNOWN_USAGE[name]
    urls = record_requests(monkeypatch)
    answer = ask(run_only_vms(1), state)
    assert list_unknown(answer) == [f"disk usage inside VM 100 (vm100): {reason}"]
    assert [url.rpartition("/")[2] for url in urls if "/agent/" in url] == ["get-fsinfo"] * is_asked


def test_version_8_gets_the_lookups_caution_on_the_missing_privilege(ask):
    refusal = None, 403, "Permission check failed (/vms/100, VM.Monitor)"
    state = run_only_vms(1), *(set_response(f"{AGENT}/{c}", *refusal) for c in AGENT_COMMANDS)
    failure = set_response("/nodes/pve1/services", None, 500, "got timeout")
    first, gap, *_ = ask(*state, failure).data["not_seen"]
    assert first.startswith("services")  # a permanent gap follows the call's failures
    subject, reason = gap.split(": ")
    assert subject == "disk usage inside VM 100 (vm100)"
    assert reason.endswith("VM.Monitor, which also allows running commands in guests")
    assert reason in ask(*state, tool="list_machines").text


def test_a_backups_silence_promises_no_query_by_another_call(ask):
    (gap,) = list_unknown(ask(run_only_vms(1), add_last_backup(SILENT_AGENT)))
    assert gap.endswith("the guest agent was silent during the last backup")


@pytest.mark.parametrize(
    "backups",
    [
        [add_last_backup("INFO: backup mode: suspend", SILENT_AGENT)],
        [add_backup_task(NOW - 5 * HOUR, 100, steps={100: [SILENT_AGENT]})],
    ],
    ids=["suspend mode", "an earlier backup"],
)
def test_a_backups_silence_does_not_always_count(ask, backups):
    assert "is 95% full" in ask(run_only_vms(1), FULL_ROOT, *backups).text


def test_a_vm_whose_status_fails_does_not_end_the_visits(ask):
    failure = set_response(f"{VM_LIST}/101/status/current", None, 500)
    assert list_unknown(ask(run_only_vms(3), failure)) == [
        f"{UNVISITED} VM 101 (vm101): {Obstacle.FAILED_REQUEST}"
    ]


def test_a_vm_that_has_just_stopped_is_not_named(ask):
    assert not list_unknown(ask(run_only_vms(1), change_status(status="stopped", qmpstatus=None)))


def test_a_vm_that_a_backup_has_just_started_is_not_named(ask):
    backup = set_machine("qemu/100", lock="backup"), add_task_at(0, "vzdump", 100, status=None)
    assert not list_unknown(ask(run_only_vms(1), *backup, change_status(qmpstatus="prelaunch")))


def test_a_stopped_vm_in_its_backup_is_not_named(monkeypatch):
    answer = replay_state(monkeypatch, "vm-backups/during-stopped", 0)
    machines = replay_state(monkeypatch, "vm-backups/during-stopped", 0, tool="list_machines").data
    (vm,) = (machine for machine in machines["machines"] if machine.get("runs_only_for_backup"))
    assert NEVER_SEEN in answer.text
    assert f"VM {vm['vm_id']} " not in " ".join(list_unknown(answer))


def start(monkeypatch, *overrides):
    cluster = ChangingCluster(healthy_recording(*overrides))
    cluster.start(monkeypatch)
    return cluster


def list_visits(cluster):
    paths = ("/status/current", "/get-fsinfo")
    return [e for e in cluster.exchanges if "/qemu/" in e.path and e.path.endswith(paths)]


def test_silent_agents_end_the_visits_in_time_and_are_remembered(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(5), silence_agents(100, 101, 102))
    client = new_client()
    late = f"{UNVISITED} VM 103 (vm103), VM 104 (vm104): {Obstacle.NO_TIME}"
    assert late in client.get_overview(details=True).not_seen
    assert cluster.clock.now < 10
    assert all(first.answered <= second.sent for first, second in pairwise(list_visits(cluster)))
    assert Obstacle.NO_TIME not in str(client.get_overview(details=True).not_seen)
    assert cluster.clock.now < 11


def test_a_vm_that_has_just_been_restarted_is_asked_again(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(1), silence_agents(100))
    client = new_client()
    assert not client.get_overview(details=True).attention
    cluster.change_to(healthy_recording(run_only_vms(1), FULL_ROOT, change_status(uptime=20)))
    assert client.get_overview(details=True).attention


def test_no_agent_is_asked_at_the_calls_deadline(monkeypatch):
    slow_status = delay_response(f"{VM_LIST}/102/status/current", 3.5)
    cluster = start(monkeypatch, run_only_vms(3), silence_agents(100, 101), slow_status)
    not_seen = new_client().get_overview(details=True).not_seen
    assert f"disk usage inside VM 102 (vm102): {Obstacle.NO_TIME}" in not_seen
    assert not cluster.requests_to(f"{VM_LIST}/102/agent/get-fsinfo")


def test_the_guests_of_an_unreachable_node_are_named_without_a_request(monkeypatch):
    cluster = start(monkeypatch, set_response("/nodes/pve2/status", None, 595, "No route to host"))
    not_seen = new_client().get_overview(details=True).not_seen
    assert f"{UNVISITED} VM 300 (db): {Obstacle.FAILED_REQUEST}" in not_seen
    assert not [exchange for exchange in cluster.exchanges if "/qemu/300/" in exchange.path]


def test_vms_without_agents_follow_the_calls_failures(ask):
    not_seen = ask(set_response("/nodes/pve1/services", None, 500, "got timeout")).data["not_seen"]
    assert not_seen[0].startswith("services")
    assert not_seen[1].endswith(Obstacle.NO_REPORT)


def test_no_figure_is_cached(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(1), FULL_ROOT)
    client = new_client()
    assert client.get_overview(details=True).attention
    cluster.change_to(healthy_recording(run_only_vms(1)))
    assert not client.get_overview(details=True).attention


def test_a_timeout_ends_the_visits_on_its_node(monkeypatch):
    cluster = start(monkeypatch, run_only_vms(3), delay_response(STATUS, 60))
    not_seen = new_client().get_overview(details=True).not_seen
    assert f"{UNVISITED} VM 100 (vm100): {Obstacle.FAILED_REQUEST}" in not_seen
    assert f"{UNVISITED} VM 101 (vm101), VM 102 (vm102): {Obstacle.NO_TIME}" in not_seen
    assert [visit.path for visit in list_visits(cluster)] == [STATUS]
    assert cluster.clock.now < 6


@pytest.mark.parametrize(
    ("state", "arguments"),
    [
        pytest.param([run_only_vms(31)], {"details": True}, id="31 guests"),
        pytest.param([run_only_vms(3)], {}, id="a script"),
        pytest.param([run_only_vms(3)], {"details": True, "since": "1h"}, id="a period"),
        pytest.param(
            [run_only_vms(3), delay_response("/nodes/pve2/services", 60)],
            {"details": True},
            id="a timeout",
        ),
    ],
)
def test_the_hint_stays_if_the_guests_are_not_checked(monkeypatch, state, arguments):
    cluster = start(monkeypatch, *state, FULL_ROOT)
    not_seen = new_client().get_overview(**arguments).not_seen
    assert DETAILS_HINT in not_seen
    assert NEVER_SEEN not in not_seen
    assert not list_visits(cluster)


def test_a_template_does_not_count_for_the_limit(ask):
    template = set_machine("qemu/130", status="stopped", template=1)
    assert "is 95% full" in ask(run_only_vms(31), template, FULL_ROOT).text


NETWORK_BOOT = set_response(CONFIG, {"scsi0": "local:disk,size=8G", "boot": "order=net0"})


def test_a_vm_without_a_disk_in_its_boot_order_gets_the_note_of_the_lists(ask):
    state = run_only_vms(1), NETWORK_BOOT, silence_agents(100)
    (notice,) = ask(*state).data["attention"]
    assert notice.startswith("NOTICE: No disk or inserted CD is in the boot order of VM 100")
    assert notice.removeprefix("NOTICE: ") in ask(*state, tool="list_machines").data["notes"]


@pytest.mark.parametrize(
    "state",
    [[], [change_status(agent=None, ballooninfo=BALLOON)], [set_response(STATUS, None, 500)]],
    ids=["a file system", "a balloon report", "no status"],
)
def test_a_network_boot_is_quiet_if_it_has_booted_or_may_have(ask, state):
    assert ask(run_only_vms(1), NETWORK_BOOT, *state).data["attention"] == []


def test_a_vm_that_has_just_stopped_gets_no_notice_on_its_boot_order(ask):
    stopped = change_status(status="stopped", qmpstatus=None)
    assert ask(run_only_vms(1), NETWORK_BOOT, stopped).data["attention"] == []


MAC = "BC:24:11:00:00:01"
CT_NETWORK = "name=eth0,bridge=vmbr0,ip=192.168.20.23/24"
VM_NETWORK = f"virtio={MAC},bridge=vmbr0"
CONFLICT = "This can be an address conflict. Check their network settings."


def configure(machine, node="pve1", **options):
    def override(recorded):
        for query in ("", "?current=1"):
            ensure_response(recorded, f"/nodes/{node}/{machine}/config{query}")["data"] |= options

    return override


RUNNING_CT = set_machine("lxc/201", status="running", uptime=HOUR)
SHARED_IP = RUNNING_CT, configure("lxc/200", net0=CT_NETWORK), configure("lxc/201", net0=CT_NETWORK)
SHARED_MAC = configure("qemu/100", net0=VM_NETWORK), configure("qemu/112", net0=VM_NETWORK)


def list_conflicts(lines):
    return [line for line in lines if "address conflict" in line and "Not checked" not in line]


def test_containers_with_one_address_get_one_warning(ask):
    clones = [configure(ct, net0=f"{CT_NETWORK},hwaddr={MAC}") for ct in ("lxc/200", "lxc/201")]
    (warning,) = list_conflicts(ask(RUNNING_CT, *clones).data["attention"])
    assert warning == (
        "WARNING: CT 200 (ct) and CT 201 (ctignore) are running on pve1, and each is configured "
        f"with IP address 192.168.20.23 and MAC address {MAC} on vmbr0. {CONFLICT}"
    )


@pytest.mark.parametrize("state", [SHARED_IP, SHARED_MAC])
def test_the_details_of_both_guests_have_the_overviews_warning(ask, state):
    warnings = list_conflicts(ask(*state).data["attention"])
    assert len(warnings) == 1
    for arguments in ({"details": True}, {"status": "running"}):
        notes = ask(*state, tool="list_machines", **arguments).data["notes"]
        assert list_conflicts(notes) == warnings
    assert not list_conflicts(ask(*state, tool="list_machines", name="103").data["notes"])


def test_a_list_does_not_repeat_a_conflict_that_it_reports(ask):
    notes = ask(*SHARED_MAC, tool="list_machines", name="100 112").data["notes"]
    assert ["are both running" in warning for warning in list_conflicts(notes)] == [True]
    interfaces = [{"name": "eth0", "inet": "192.168.20.23/24"}]
    reports = [set_response(f"/nodes/pve1/lxc/{n}/interfaces", interfaces) for n in (200, 201)]
    notes = ask(*SHARED_IP, *reports, tool="list_machines", details=True).data["notes"]
    assert ["each reports" in warning for warning in list_conflicts(notes)] == [True]


CLOUD_INIT = {"net0": "bridge=vmbr0", "ipconfig0": "ip=192.168.20.23/24"}
VRRP = [{"name": "eth0", "inet": "192.168.20.1/24"}]


@pytest.mark.parametrize(
    "state",
    [
        pytest.param([configure(vm, **CLOUD_INIT) for vm in ("qemu/100", "qemu/112")], id="cloud"),
        pytest.param([*SHARED_MAC, configure("qemu/112", net0=f"{VM_NETWORK},tag=20")], id="VLAN"),
        pytest.param([SHARED_MAC[0], configure("qemu/300", "pve2", net0=VM_NETWORK)], id="node"),
        pytest.param(
            [*SHARED_MAC, configure("qemu/112", net0=f"{VM_NETWORK},link_down=1")], id="unplugged"
        ),
        pytest.param([configure("qemu/100", net0=VM_NETWORK, net1=VM_NETWORK)], id="one guest"),
        pytest.param(
            [
                RUNNING_CT,
                *(set_response(f"/nodes/pve1/lxc/{n}/interfaces", VRRP) for n in (200, 201)),
            ],
            id="VRRP",
        ),
    ],
)
def test_running_guests_that_may_share_an_address_are_quiet(ask, state):
    assert not list_conflicts(ask(*state).data["attention"])


STOPPED_COPY = (
    configure("lxc/200", net0=CT_NETWORK),
    configure("lxc/201", net0=CT_NETWORK, onboot=1),
)


def test_a_stopped_copy_that_starts_at_boot_gets_the_notice_of_the_lists(ask):
    (notice,) = list_conflicts(ask(*STOPPED_COPY).data["attention"])
    assert notice.startswith("NOTICE: Starting CT 201 (ctignore) can cause an address conflict")
    for arguments in ({"name": "201"}, {"details": True}):
        notes = ask(*STOPPED_COPY, tool="list_machines", **arguments).data["notes"]
        assert list_conflicts(notes) == [notice]


@pytest.mark.parametrize(
    "state",
    [
        configure("lxc/201", onboot=0),
        set_machine("lxc/201", hastate="stopped"),
        set_machine("lxc/201", lock="backup"),
    ],
    ids=["no start at boot", "HA", "a lock"],
)
def test_a_stopped_copy_that_no_boot_starts_is_quiet(ask, state):
    assert not list_conflicts(ask(*STOPPED_COPY, state).data["attention"])
    notes = ask(*STOPPED_COPY, state, tool="list_machines", details=True).data["notes"]
    assert not list_conflicts(notes)
