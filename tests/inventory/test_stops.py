"""Test that the answers say machine stop times, and who or what stopped them.

In the synthetic scenarios, each machine's name describes what happened to it.
"""

from typing import Any

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_resource, set_response, set_row
from tests.support.replay import Row, load_recording
from tests.support.scenarios import Scenario, healthy_scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, run_scenario

ALL_TASKS = "tasks?source=all"
TASK_RESPONSES = load_recording("causes/stopped")["answers"]
RRD_RESPONSES = load_recording("causes/rrd-stopped")["answers"]


def recorded_tasks(node: str, until: int) -> list[Row]:
    """Return a node's recorded tasks that started by `until`, latest end time first."""
    rows = {
        entry["upid"]: entry
        for response in TASK_RESPONSES
        if response["path"] == f"/nodes/{node}/tasks"
        for entry in response["data"]
        if entry["starttime"] <= until
    }
    return sorted(rows.values(), key=lambda task: -task["endtime"])


def recorded_rrd(vm_id: int, until: int) -> Override:
    """Use a machine's recorded RRD data up to the time `until`."""
    response = next(entry for entry in RRD_RESPONSES if f"/{vm_id}/" in entry["path"])
    rows = [entry for entry in response["data"] if entry["time"] <= until]

    def override(recorded: Row) -> None:
        for frame in ("hour", "day"):
            set_response(f"{response['path']}?timeframe={frame}", rows)(recorded)

    return override


def replace_cluster(
    now: int, tasks: dict[str, list[Row]], machines: list[Row], **boot_times: int
) -> Override:
    """Replace all machines and tasks of the cluster. Keywords set the nodes' boot times."""

    def override(recorded: Row) -> None:
        before = recorded["before"]
        recorded["now"] = now
        resources = before["/cluster/resources"]["data"]
        resources = [entry for entry in resources if entry["type"] not in ("qemu", "lxc")]
        machine_rows = [entry | {"id": f"{entry['type']}/{entry['vmid']}"} for entry in machines]
        before["/cluster/resources"]["data"] = resources + machine_rows
        tasks_by_node = {
            node: sorted(rows, key=lambda task: -task["endtime"]) for node, rows in tasks.items()
        }
        set_response(
            "/cluster/tasks", [task for rows in tasks_by_node.values() for task in rows[:25]]
        )(recorded)
        for node in ("pve1", "pve2", "pve3"):
            set_row("/nodes", "node", node, uptime=now - boot_times.get(node, 1_798_000_000))(
                recorded
            )
            set_response(f"/nodes/{node}/{ALL_TASKS}", tasks_by_node.get(node, []))(recorded)
            for kind in ("qemu", "lxc"):
                rows = [
                    entry for entry in machines if (entry["node"], entry["type"]) == (node, kind)
                ]
                set_response(f"/nodes/{node}/{kind}", rows)(recorded)

    return override


def stopped_machine(vm_id: int, name: str = "", node: str = "pve1", **fields: Any) -> Row:
    """Return a stopped machine's row: a container if its ID is 201 or ends in 10-19, else a VM."""
    kind = "lxc" if vm_id % 100 in range(10, 20) or vm_id == 201 else "qemu"
    identity = {"vmid": vm_id, "name": name or f"why{vm_id}", "type": kind, "node": node}
    return identity | {"status": "stopped"} | fields


def list_stopped(title: str, *overrides: Override) -> Scenario:
    return healthy_scenario(title, "list_machines", *overrides, status="stopped")


NOON = 1_798_034_310
LATER = 1_798_034_700
AFTER_POWER_CUT = 1_798_032_900
AT_NOON = (
    replace_cluster(
        NOON,
        {"pve1": recorded_tasks("pve1", NOON)},
        [stopped_machine(vm_id) for vm_id in (700, 701, 702, 703, 706, 710)],
    ),
    *(recorded_rrd(vm_id, NOON) for vm_id in (702, 703, 710)),
)
AFTER_REBOOT = replace_cluster(
    LATER,
    {"pve1": recorded_tasks("pve1", LATER)},
    [stopped_machine(704), stopped_machine(713)],
    pve1=1_798_034_500,
)
RECORDED_SCENARIOS = [
    list_stopped("stopped by a user, a token, the guest itself, a kill and a rollback", *AT_NOON),
    list_stopped("stopped by a node shutdown", AFTER_REBOOT),
    list_stopped(
        "the node lost power",
        replace_cluster(
            AFTER_POWER_CUT,
            {"pve2": recorded_tasks("pve2", 1_798_032_200)},
            [stopped_machine(201, node="pve2")],
            pve2=1_798_032_259,
        ),
        recorded_rrd(201, AFTER_POWER_CUT),
    ),
]


HOUR = 3600
START = LATER - 5 * HOUR


def task(kind: str, vm_id: int | str, minutes: float, status: str = "OK", **fields: Any) -> Row:
    """Return a one-minute task that began `minutes` after START."""
    began = START + int(60 * minutes)
    upid = f"UPID:pve1:00001000:00001000:{began:08X}:{kind}:{vm_id}:root@pam:"
    times = {"starttime": began, "endtime": began + 60}
    identity = {"upid": upid, "node": "pve1", "type": kind, "id": str(vm_id), "user": "root@pam"}
    return identity | times | {"status": status} | fields


def ran_for(vm_id: int, minutes: int, node: str = "pve1") -> Override:
    """Add RRD data showing that a machine ran until `minutes` after START."""
    rows = [
        {"time": time, "maxcpu": 1} | ({"cpu": 0.1} if time <= START + 60 * minutes else {})
        for time in range(START - 12 * HOUR, LATER, 60)
    ]
    return set_response(
        f"/nodes/{node}/{stopped_machine(vm_id)['type']}/{vm_id}/rrddata?timeframe=day", rows
    )


def memory_peak(minutes: int, percent: int, cache: int | None = 0) -> Override:
    """Set pve1's memory usage to `percent` until `minutes` after START, and to 40 % afterwards.

    `cache` is the ZFS ARC's share in percent. Proxmox VE reports it only since version 9.
    """
    zfs = {} if cache is None else {"arcsize": cache}
    rows = [
        {"time": time, "memtotal": 100, "memused": percent if time <= until else 40} | zfs
        for until in [START + 60 * minutes]
        for time in range(START, LATER, 60)
    ]
    return set_response("/nodes/pve1/rrddata?timeframe=day&cf=MAX", rows)


def stopped_after(names: dict[int, str], *tasks: Row, **boot_times: int) -> Override:
    """Replace the cluster's machines with these stopped ones on pve1, and its tasks with these."""
    return replace_cluster(
        LATER,
        {"pve1": [*tasks]},
        [stopped_machine(*entry) for entry in names.items()],
        **boot_times,
    )


def stopped_by_backups(*vm_ids: int) -> Override:
    """Make the log of BACKUP_TASK say that it shut down these machines to back them up."""
    log = []
    for vm_id in vm_ids:
        log.append({"t": f"INFO: Starting Backup of VM {vm_id} (qemu)"})
        log.append({"t": "INFO: stopping virtual guest"})
    return set_response(f"/nodes/pve1/tasks/{BACKUP_TASK['upid']}/log", log)


ADMIN: Row = {"user": "admin@pve"}
TOKEN: Row = {"user": "mcp@pve", "tokenid": "mcp-token"}
SHUTDOWN_TIMEOUT = "VM quit/powerdown failed - got timeout"
CT_START_FAILED = "startup for container '111' failed"
BACKUP_TASK = task("vzdump", "", 60, endtime=START + 70 * 60)
SYNTHETIC_SCENARIOS = [
    list_stopped(
        "stopped by a task",
        stopped_after(
            {
                100: "power-cut-after-a-restart",
                101: "power-cut-while-it-started",
                102: "shut-down-during-backups",
                103: "stopped-through-ha",
                104: "hibernated",
                105: "did-not-start-after-a-reboot",
                106: "power-cut-after-a-rollback",
                107: "power-cut-after-a-shutdown-and-a-rollback",
            },
            *(task("qmstart", vm_id, 0) for vm_id in range(100, 108)),
            *(task("qmshutdown", 100, 2), task("qmstart", 100, 4), task("qmstop", 100, 9, **TOKEN)),
            task("qmstop", 101, 0.5, **TOKEN),
            *(BACKUP_TASK, task("qmshutdown", 102, 61, **ADMIN)),
            *(task("hastop", 103, 60, **ADMIN), task("qmshutdown", 103, 61)),
            task("qmsuspend", 104, 9, **TOKEN),
            *(task("qmreboot", 105, 9, **ADMIN), task("qmstart", 105, 10, "no such bridge")),
            *(task("qmrollback", 106, 60), task("qmstop", 106, 80, **TOKEN)),
            *(task("qmshutdown", 107, 50, **ADMIN), task("qmrollback", 107, 60)),
            task("qmstop", 107, 80, **TOKEN),
        ),
    ),
    list_stopped(
        "stopped without a stop task",
        stopped_after(
            {
                100: "ignored-a-shutdown-and-obeyed-later",
                111: "its-reboot-failed-half-way",
                112: "left-off-by-its-backup",
                103: "went-on-after-its-backup",
                104: "was-off-before-its-node-booted",
                105: "restored-and-not-started",
                106: "moved-away-and-back",
                107: "a-clone-that-never-ran",
                108: "shut-down-by-root-during-backups",
                109: "went-down-with-its-node-after-months",
            },
            *(task("qmstart", vm_id, 0) for vm_id in (100, 105, 108)),
            *(task("vzstart", vm_id, 0) for vm_id in (111, 112)),
            task("qmshutdown", 100, 30, SHUTDOWN_TIMEOUT, **ADMIN),
            task("vzreboot", 111, 30, CT_START_FAILED, **ADMIN),
            *(BACKUP_TASK, task("qmstart", 103, 60.5), task("qmshutdown", 103, 62)),
            task("qmshutdown", 108, 63),
            task("qmstart", 104, -300),
            *(task("qmstop", 105, 9), task("qmrestore", 105, 20, **ADMIN)),
            *(task("qmstart", 106, -300), task("qmigrate", 106, 9, **ADMIN)),
            pve1=START - HOUR,
        ),
        *(
            ran_for(100, 33),
            ran_for(111, 30),
            ran_for(112, 60),
            ran_for(103, 120),
            ran_for(104, -200),
        ),
        *(ran_for(108, 63), ran_for(109, -61)),
        stopped_by_backups(103, 112),
    ),
    list_stopped(
        "no stop task, and the node's memory was full",
        stopped_after({100: ""}, task("qmstart", 100, 0)),
        *(ran_for(100, 33), memory_peak(33, 97, cache=4)),
    ),
    list_stopped(
        "no stop task, and the ZFS cache filled the memory",
        stopped_after({100: ""}, task("qmstart", 100, 0)),
        *(ran_for(100, 33), memory_peak(33, 97, cache=30)),
    ),
    list_stopped(
        "no stop task, and the ZFS cache size is unknown",
        stopped_after({100: ""}, task("qmstart", 100, 0)),
        *(ran_for(100, 33), memory_peak(33, 97, cache=None)),
    ),
    list_stopped(
        "no stop task, some minutes after the memory was full",
        stopped_after({100: ""}, task("qmstart", 100, 0)),
        *(ran_for(100, 33), memory_peak(30, 97)),
    ),
    list_stopped(
        "no stop task, right after the node booted",
        stopped_after(
            {100: ""},
            task("qmstart", 100, -60.1, endtime=START - HOUR - 5),
            pve1=START - HOUR - 10,
        ),
        ran_for(100, -60),
    ),
    list_stopped(
        "HA moved the VM from an offline node, but could not start it",
        stopped_after({100: ""}, task("qmstart", 100, 240, "no space")),
        set_row("/nodes", "node", "pve2", status="offline"),
        set_row(
            "/cluster/tasks", "upid", "1", **task("qmstart", 100, 0, node="pve2") | {"upid": "1"}
        ),
        ran_for(100, 200),
    ),
    list_stopped(
        "no stop task, long after a failed migration",
        replace_cluster(
            LATER,
            {
                "pve1": [task("qmstart", 100, 0), task("qmigrate", 100, 20, "migration aborted")],
                "pve2": [
                    task("qmstart", 100, 20.1, node="pve2", endtime=START + 1210),
                    task("qmstop", 100, 20.5, node="pve2", endtime=START + 1235),
                ],
            },
            [stopped_machine(100)],
        ),
        ran_for(100, 150),
    ),
    list_stopped(
        "a migration stopped the container, which did not start on the target",
        replace_cluster(
            LATER,
            {
                "pve1": [
                    task("vzstart", 110, 0),
                    task("vzmigrate", 110, 20, "migration problems", **ADMIN),
                ],
                "pve2": [
                    task("vzstart", 110, 20.5, CT_START_FAILED, node="pve2", endtime=START + 1250)
                ],
            },
            [stopped_machine(110, node="pve2")],
        ),
        ran_for(110, 20, "pve2"),
    ),
    list_stopped(
        "the guest shut down right after a successful migration",
        replace_cluster(
            LATER,
            {
                "pve1": [task("vzstart", 110, 0), task("vzmigrate", 110, 20, **ADMIN)],
                "pve2": [task("vzstart", 110, 20.5, node="pve2", endtime=START + 1250)],
            },
            [stopped_machine(110, node="pve2")],
        ),
        ran_for(110, 21, "pve2"),
    ),
    list_stopped(
        "the guest shut down after a redundant start, a minute before a bulk start",
        stopped_after(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstart", 100, 30, "VM 100 already running")),
            task("startall", "", 61, **ADMIN),
        ),
        ran_for(100, 60),
    ),
    list_stopped(
        "the guest shut down before a redundant forced stop",
        stopped_after(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstop", 100, 99, endtime=START + 99 * 60, **ADMIN)),
        ),
        ran_for(100, 30),
    ),
    list_stopped(
        "a forced stop on a node whose clock is an hour ahead",
        stopped_after(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstop", 100, 360, endtime=START + 21601, **ADMIN)),
        ),
        ran_for(100, 295),
    ),
    list_stopped(
        "more than ten stopped machines",
        stopped_after(
            {
                **dict.fromkeys(range(130, 133), "power-cut"),
                **dict.fromkeys(range(133, 136), "ran-before-its-node-booted"),
                **dict.fromkeys(range(136, 139), "shut-down-from-inside"),
                **dict.fromkeys(range(139, 142), "never-ran"),
            },
            *(task("qmstart", vm_id, 0) for vm_id in range(130, 136)),
            *(task("qmstop", vm_id, 9, **TOKEN) for vm_id in range(130, 133)),
            *(task("qmstart", vm_id, 120) for vm_id in range(136, 139)),
            pve1=START + HOUR,
        ),
    ),
    list_stopped(
        "the token cannot see tasks",
        replace_cluster(LATER, {}, [stopped_machine(100)]),
        *(set_row("/nodes", "node", node, uptime=None) for node in ("pve1", "pve2", "pve3")),
    ),
]


def onboot(vm_id: int) -> Override:
    """Set `onboot` for a VM on pve1."""
    return set_response(f"/nodes/pve1/qemu/{vm_id}/config", {"onboot": 1})


def running_task(kind: str, node: str, vm_id: int | str = "") -> Override:
    """Add a running task."""
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam"}
    return set_row("/cluster/tasks", "upid", f"{kind}:now", **task, starttime=LATER - 60)


OVERVIEW_SCENARIOS = [
    infrastructure_scenario(
        "two guests shut themselves down, and one was killed", *AT_NOON, onboot(703)
    ),
    infrastructure_scenario("a node was rebooted", AFTER_REBOOT),
    infrastructure_scenario(
        "no stop needs attention",
        stopped_after(
            {
                100: "power-cut",
                101: "ignored-a-shutdown-and-obeyed-later",
                102: "shut-down-from-inside-two-days-ago",
                103: "ha-is-about-to-start-it",
                104: "starts-now",
            },
            *(task("qmstart", vm_id, 0) for vm_id in (100, 101, 103, 104)),
            task("qmstop", 100, 9, **TOKEN),
            task("qmshutdown", 101, 60, SHUTDOWN_TIMEOUT, **ADMIN),
            task("qmstart", 102, -9000),
            task("stopall", "", -65),
            pve1=START - HOUR,
        ),
        *(ran_for(101, 62), ran_for(102, -2880), ran_for(103, 290), ran_for(104, 290)),
        *(set_resource("qemu/103", hastate="started"), running_task("qmstart", "pve1", 104)),
    ),
    infrastructure_scenario(
        "the node's memory was full",
        stopped_after({100: "", 101: ""}, task("qmstart", 100, 0), task("qmstart", 101, 0)),
        *(ran_for(100, 33), ran_for(101, 33), memory_peak(33, 97), onboot(100), onboot(101)),
    ),
    infrastructure_scenario(
        "the node is running a bulk start",
        stopped_after({100: "waits-for-its-turn"}, task("qmstart", 100, 0), pve1=LATER - 90),
        *(ran_for(100, 290), running_task("startall", "pve1")),
    ),
    infrastructure_scenario(
        "the node has just booted and has not started any machine yet",
        stopped_after(
            {100: "waits-for-its-turn"},
            *(task("qmstart", 100, 0), task("stopall", "", 297), task("qmshutdown", 100, 297.1)),
            pve1=LATER - 60,
        ),
    ),
    infrastructure_scenario(
        "the token cannot see tasks, and the node booted today",
        stopped_after({100: "went-down-with-its-node-or-before"}, pve1=START),
        ran_for(100, 0),
    ),
    infrastructure_scenario(
        "the RRD request times out",
        stopped_after({100: "shut-down-from-inside"}, task("qmstart", 100, 0)),
        lambda recorded: recorded["before"].update(
            {"/nodes/pve1/qemu/100/rrddata?timeframe=day": {"status": 200, "seconds": 60}}
        ),
    ),
]


@pytest.mark.parametrize(
    ("name", "scenarios"),
    [
        ("recorded", RECORDED_SCENARIOS),
        ("synthetic", SYNTHETIC_SCENARIOS),
        ("overview", OVERVIEW_SCENARIOS),
    ],
)
def test_the_cause_and_time_of_each_stop_are_reported(
    monkeypatch: Patch, name: str, scenarios: list[Scenario]
) -> None:
    assert_golden(f"stops/{name}", scenarios, monkeypatch)


def test_text_and_structured_content_give_the_minute_of_an_unexpected_stop(
    monkeypatch: Patch,
) -> None:
    result, _ = run_scenario(RECORDED_SCENARIOS[0], monkeypatch)
    machines = {machine["vm_id"]: machine for machine in result.data["machines"]}
    for vm_id, actual_time in ((702, 1_798_034_127), (703, 1_798_034_210), (710, 1_798_034_226)):
        machine = machines[vm_id]
        assert abs(machine["off_since"] - actual_time) <= 30
        assert machine["stopped_by"].startswith("no stop task in Proxmox")
        assert f"Stopped since {machine['off_since_time']}: no stop task" in result.text
