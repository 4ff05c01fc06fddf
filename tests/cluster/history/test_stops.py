"""Test that the answers say when each machine stopped, and who or what stopped it.

In the synthetic scenarios, each machine's name describes what happened to that machine.
"""

from typing import Any

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_resource, set_response, set_row
from tests.support.replay import Row, load_recording
from tests.support.scenarios import Scenario, healthy_scenario, infrastructure_scenario
from tests.support.tasks import SCHEDULE_PATH, add_task
from tests.support.transcripts import assert_golden, run_scenario

ALL_TASKS_PATH = "tasks?source=all"
TASK_RESPONSES = load_recording("causes/stopped")["answers"]
RRD_RESPONSES = load_recording("causes/rrd-stopped")["answers"]


def list_recorded_tasks(node: str, until: int) -> list[Row]:
    """Return a node's recorded tasks that started no later than `until`, newest first."""
    rows = {
        entry["upid"]: entry
        for response in TASK_RESPONSES
        if response["path"] == f"/nodes/{node}/tasks"
        for entry in response["data"]
        if entry["starttime"] <= until
    }
    return sorted(rows.values(), key=lambda task: -task["endtime"])


def use_recorded_rrd_data(vm_id: int, until: int) -> Override:
    """Serve a machine's recorded RRD data, omitting the rows after the time `until`."""
    response = next(entry for entry in RRD_RESPONSES if f"/{vm_id}/" in entry["path"])
    rows = [entry for entry in response["data"] if entry["time"] <= until]

    def override(recorded: Row) -> None:
        for frame in ("hour", "day"):
            set_response(f"{response['path']}?timeframe={frame}", rows)(recorded)

    return override


def replace_machines_and_tasks(
    now: int, tasks: dict[str, list[Row]], machines: list[Row], **boot_times: int
) -> Override:
    """Replace all machines and tasks of the cluster. `boot_times` is keyed by node name."""

    def override(recorded: Row) -> None:
        before = recorded["before"]
        recorded["now"] = now
        # These machines have no backups, so the healthy cluster's job must not have been due.
        set_response(SCHEDULE_PATH.format("21:00"), [])(recorded)
        resources = before["/cluster/resources"]["data"]
        resources = [entry for entry in resources if entry["type"] not in ("qemu", "lxc")]
        machine_rows = [entry | {"id": f"{entry['type']}/{entry['vmid']}"} for entry in machines]
        before["/cluster/resources"]["data"] = resources + machine_rows
        tasks_by_node = {
            node: sorted(rows, key=lambda task: -task["endtime"]) for node, rows in tasks.items()
        }
        set_response("/cluster/tasks", [*rows[:25] for rows in tasks_by_node.values()])(recorded)
        for node in ("pve1", "pve2", "pve3"):
            set_row("/nodes", "node", node, uptime=now - boot_times.get(node, 1_798_000_000))(
                recorded
            )
            set_response(f"/nodes/{node}/{ALL_TASKS_PATH}", tasks_by_node.get(node, []))(recorded)
            for kind in ("qemu", "lxc"):
                rows = [
                    entry for entry in machines if (entry["node"], entry["type"]) == (node, kind)
                ]
                set_response(f"/nodes/{node}/{kind}", rows)(recorded)

    return override


def build_stopped_machine_row(vm_id: int, name: str = "", node: str = "pve1", **fields: Any) -> Row:
    """Return the /cluster/resources row of a stopped VM or container."""
    # Containers have the ID 201, or an ID whose last two digits are 10 to 19.
    kind = "lxc" if vm_id % 100 in range(10, 20) or vm_id == 201 else "qemu"
    identity = {"vmid": vm_id, "name": name or f"why{vm_id}", "type": kind, "node": node}
    return identity | {"status": "stopped"} | fields


def build_scenario_listing_stopped_machines(title: str, *overrides: Override) -> Scenario:
    return healthy_scenario(title, "list_machines", *overrides, status="stopped")


NOON = 1_798_034_310
AFTER_NOON = 1_798_034_700
AFTER_POWER_CUT = 1_798_032_900
CLUSTER_AT_NOON = (
    replace_machines_and_tasks(
        NOON,
        {"pve1": list_recorded_tasks("pve1", NOON)},
        [build_stopped_machine_row(vm_id) for vm_id in (700, 701, 702, 703, 706, 710)],
    ),
    *(use_recorded_rrd_data(vm_id, NOON) for vm_id in (702, 703, 710)),
)
CLUSTER_AFTER_REBOOT = replace_machines_and_tasks(
    AFTER_NOON,
    {"pve1": list_recorded_tasks("pve1", AFTER_NOON)},
    [build_stopped_machine_row(704), build_stopped_machine_row(713)],
    pve1=1_798_034_500,
)
RECORDED_SCENARIOS = [
    build_scenario_listing_stopped_machines(
        "stopped by a user, a token, the guest itself, a kill and a rollback", *CLUSTER_AT_NOON
    ),
    build_scenario_listing_stopped_machines("stopped by a node shutdown", CLUSTER_AFTER_REBOOT),
    build_scenario_listing_stopped_machines(
        "the node lost power",
        replace_machines_and_tasks(
            AFTER_POWER_CUT,
            {"pve2": list_recorded_tasks("pve2", 1_798_032_200)},
            [build_stopped_machine_row(201, node="pve2")],
            pve2=1_798_032_259,
        ),
        use_recorded_rrd_data(201, AFTER_POWER_CUT),
    ),
]


HOUR = 3600
SCENARIO_START = AFTER_NOON - 5 * HOUR


def build_task_row(
    kind: str, vm_id: int | str, minutes: float, status: str = "OK", **fields: Any
) -> Row:
    """Return the row of a one-minute task that starts `minutes` minutes after SCENARIO_START."""
    began = SCENARIO_START + int(60 * minutes)
    upid = f"UPID:pve1:00001000:00001000:{began:08X}:{kind}:{vm_id}:root@pam:"
    times = {"starttime": began, "endtime": began + 60}
    identity = {"upid": upid, "node": "pve1", "type": kind, "id": str(vm_id), "user": "root@pam"}
    return identity | times | {"status": status} | fields


def add_rrd_data_until(vm_id: int, minutes: int, node: str = "pve1") -> Override:
    """Add RRD data showing that a machine ran until `minutes` minutes after SCENARIO_START."""
    rows = [
        {"time": time, "maxcpu": 1}
        | ({"cpu": 0.1} if time <= SCENARIO_START + 60 * minutes else {})
        for time in range(SCENARIO_START - 12 * HOUR, AFTER_NOON, 60)
    ]
    return set_response(
        f"/nodes/{node}/{build_stopped_machine_row(vm_id)['type']}/{vm_id}/rrddata?timeframe=day",
        rows,
    )


def add_memory_peak(minutes: int, percent: int, arc_percent: int | None = 0) -> Override:
    """Set pve1's memory usage to `percent` for the first `minutes` minutes, and then to 40%.

    `arc_percent` is the share of memory that the ZFS ARC uses. None simulates Proxmox VE 8, which
    does not report the ARC.
    """
    zfs = {} if arc_percent is None else {"arcsize": arc_percent}
    rows = [
        {"time": time, "memtotal": 100, "memused": percent if time <= until else 40} | zfs
        for until in [SCENARIO_START + 60 * minutes]
        for time in range(SCENARIO_START, AFTER_NOON, 60)
    ]
    return set_response("/nodes/pve1/rrddata?timeframe=day&cf=MAX", rows)


def set_stopped_machines(names: dict[int, str], *tasks: Row, **boot_times: int) -> Override:
    """Replace the cluster's machines with stopped machines on pve1, and its tasks with `tasks`.

    `names` maps the ID of each new machine to its name.
    """
    return replace_machines_and_tasks(
        AFTER_NOON,
        {"pve1": [*tasks]},
        [build_stopped_machine_row(*entry) for entry in names.items()],
        **boot_times,
    )


def add_shutdowns_to_backup_log(*vm_ids: int) -> Override:
    """Make the log of BACKUP_TASK say that the backup shut down the machines with these IDs."""
    log = []
    for vm_id in vm_ids:
        log.append({"t": f"INFO: Starting Backup of VM {vm_id} (qemu)"})
        log.append({"t": "INFO: stopping virtual guest"})
    return set_response(f"/nodes/pve1/tasks/{BACKUP_TASK['upid']}/log", log)


ADMIN_USER_FIELDS: Row = {"user": "admin@pve"}
TOKEN_USER_FIELDS: Row = {"user": "mcp@pve", "tokenid": "mcp-token"}
SHUTDOWN_TIMEOUT = "VM quit/powerdown failed - got timeout"
CT_START_FAILED = "startup for container '111' failed"
BACKUP_TASK = build_task_row("vzdump", "", 60, endtime=SCENARIO_START + 70 * 60)
SYNTHETIC_SCENARIOS = [
    build_scenario_listing_stopped_machines(
        "stopped by a task",
        set_stopped_machines(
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
            *(build_task_row("qmstart", vm_id, 0) for vm_id in range(100, 108)),
            *(
                build_task_row("qmshutdown", 100, 2),
                build_task_row("qmstart", 100, 4),
                build_task_row("qmstop", 100, 9, **TOKEN_USER_FIELDS),
            ),
            build_task_row("qmstop", 101, 0.5, **TOKEN_USER_FIELDS),
            *(BACKUP_TASK, build_task_row("qmshutdown", 102, 61, **ADMIN_USER_FIELDS)),
            *(
                build_task_row("hastop", 103, 60, **ADMIN_USER_FIELDS),
                build_task_row("qmshutdown", 103, 61),
            ),
            build_task_row("qmsuspend", 104, 9, **TOKEN_USER_FIELDS),
            *(
                build_task_row("qmreboot", 105, 9, **ADMIN_USER_FIELDS),
                build_task_row("qmstart", 105, 10, "no such bridge"),
            ),
            *(
                build_task_row("qmrollback", 106, 60),
                build_task_row("qmstop", 106, 80, **TOKEN_USER_FIELDS),
            ),
            *(
                build_task_row("qmshutdown", 107, 50, **ADMIN_USER_FIELDS),
                build_task_row("qmrollback", 107, 60),
            ),
            build_task_row("qmstop", 107, 80, **TOKEN_USER_FIELDS),
        ),
    ),
    build_scenario_listing_stopped_machines(
        "stopped without a stop task",
        set_stopped_machines(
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
            *(build_task_row("qmstart", vm_id, 0) for vm_id in (100, 105, 108)),
            *(build_task_row("vzstart", vm_id, 0) for vm_id in (111, 112)),
            build_task_row("qmshutdown", 100, 30, SHUTDOWN_TIMEOUT, **ADMIN_USER_FIELDS),
            build_task_row("vzreboot", 111, 30, CT_START_FAILED, **ADMIN_USER_FIELDS),
            *(
                BACKUP_TASK,
                build_task_row("qmstart", 103, 60.5),
                build_task_row("qmshutdown", 103, 62),
            ),
            build_task_row("qmshutdown", 108, 63),
            build_task_row("qmstart", 104, -300),
            *(
                build_task_row("qmstop", 105, 9),
                build_task_row("qmrestore", 105, 20, **ADMIN_USER_FIELDS),
            ),
            *(
                build_task_row("qmstart", 106, -300),
                build_task_row("qmigrate", 106, 9, **ADMIN_USER_FIELDS),
            ),
            pve1=SCENARIO_START - HOUR,
        ),
        *(
            add_rrd_data_until(100, 33),
            add_rrd_data_until(111, 30),
            add_rrd_data_until(112, 60),
            add_rrd_data_until(103, 120),
            add_rrd_data_until(104, -200),
            add_rrd_data_until(105, 9),
        ),
        *(add_rrd_data_until(108, 63), add_rrd_data_until(109, -61)),
        add_task(build_task_row("qmigrate", 106, 15, node="pve2"), []),
        add_shutdowns_to_backup_log(103, 112),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, and the node's memory was full",
        set_stopped_machines({100: ""}, build_task_row("qmstart", 100, 0)),
        *(add_rrd_data_until(100, 33), add_memory_peak(33, 97, arc_percent=4)),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, and the ZFS cache filled the memory",
        set_stopped_machines({100: ""}, build_task_row("qmstart", 100, 0)),
        *(add_rrd_data_until(100, 33), add_memory_peak(33, 97, arc_percent=30)),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, and the ZFS cache size is unknown",
        set_stopped_machines({100: ""}, build_task_row("qmstart", 100, 0)),
        *(add_rrd_data_until(100, 33), add_memory_peak(33, 97, arc_percent=None)),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, some minutes after the memory was full",
        set_stopped_machines({100: ""}, build_task_row("qmstart", 100, 0)),
        *(add_rrd_data_until(100, 33), add_memory_peak(30, 97)),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, right after the node booted",
        set_stopped_machines(
            {100: ""},
            build_task_row("qmstart", 100, -60.1, endtime=SCENARIO_START - HOUR - 5),
            pve1=SCENARIO_START - HOUR - 10,
        ),
        add_rrd_data_until(100, -60),
    ),
    build_scenario_listing_stopped_machines(
        "HA moved the VM from an offline node, but could not start it",
        set_stopped_machines({100: ""}, build_task_row("qmstart", 100, 240, "no space")),
        set_row("/nodes", "node", "pve2", status="offline"),
        set_row(
            "/cluster/tasks",
            "upid",
            "1",
            **build_task_row("qmstart", 100, 0, node="pve2") | {"upid": "1"},
        ),
        add_rrd_data_until(100, 200),
    ),
    build_scenario_listing_stopped_machines(
        "no stop task, long after a failed migration",
        replace_machines_and_tasks(
            AFTER_NOON,
            {
                "pve1": [
                    build_task_row("qmstart", 100, 0),
                    build_task_row("qmigrate", 100, 20, "migration aborted"),
                ],
                "pve2": [
                    build_task_row(
                        "qmstart", 100, 20.1, node="pve2", endtime=SCENARIO_START + 1210
                    ),
                    build_task_row("qmstop", 100, 20.5, node="pve2", endtime=SCENARIO_START + 1235),
                ],
            },
            [build_stopped_machine_row(100)],
        ),
        add_rrd_data_until(100, 150),
    ),
    build_scenario_listing_stopped_machines(
        "a migration stopped the container, which did not start on the target",
        replace_machines_and_tasks(
            AFTER_NOON,
            {
                "pve1": [
                    build_task_row("vzstart", 110, 0),
                    build_task_row("vzmigrate", 110, 20, "migration problems", **ADMIN_USER_FIELDS),
                ],
                "pve2": [
                    build_task_row(
                        "vzstart",
                        110,
                        20.5,
                        CT_START_FAILED,
                        node="pve2",
                        endtime=SCENARIO_START + 1250,
                    )
                ],
            },
            [build_stopped_machine_row(110, node="pve2")],
        ),
        add_rrd_data_until(110, 20, "pve2"),
    ),
    build_scenario_listing_stopped_machines(
        "the guest shut down right after a successful migration",
        replace_machines_and_tasks(
            AFTER_NOON,
            {
                "pve1": [
                    build_task_row("vzstart", 110, 0),
                    build_task_row("vzmigrate", 110, 20, **ADMIN_USER_FIELDS),
                ],
                "pve2": [
                    build_task_row("vzstart", 110, 20.5, node="pve2", endtime=SCENARIO_START + 1250)
                ],
            },
            [build_stopped_machine_row(110, node="pve2")],
        ),
        add_rrd_data_until(110, 21, "pve2"),
    ),
    build_scenario_listing_stopped_machines(
        "the guest shut down after a redundant start, a minute before a bulk start",
        set_stopped_machines(
            {100: ""},
            *(
                build_task_row("qmstart", 100, 0),
                build_task_row("qmstart", 100, 30, "VM 100 already running"),
            ),
            build_task_row("startall", "", 61, **ADMIN_USER_FIELDS),
        ),
        add_rrd_data_until(100, 60),
    ),
    build_scenario_listing_stopped_machines(
        "the guest shut down before a redundant forced stop",
        set_stopped_machines(
            {100: ""},
            *(
                build_task_row("qmstart", 100, 0),
                build_task_row(
                    "qmstop", 100, 99, endtime=SCENARIO_START + 99 * 60, **ADMIN_USER_FIELDS
                ),
            ),
        ),
        add_rrd_data_until(100, 30),
    ),
    build_scenario_listing_stopped_machines(
        "a forced stop on a node whose clock is an hour ahead",
        set_stopped_machines(
            {100: ""},
            *(
                build_task_row("qmstart", 100, 0),
                build_task_row(
                    "qmstop", 100, 360, endtime=SCENARIO_START + 21601, **ADMIN_USER_FIELDS
                ),
            ),
        ),
        add_rrd_data_until(100, 295),
    ),
    build_scenario_listing_stopped_machines(
        "more than ten stopped machines",
        set_stopped_machines(
            {
                **dict.fromkeys(range(130, 133), "power-cut"),
                **dict.fromkeys(range(133, 136), "ran-before-its-node-booted"),
                **dict.fromkeys(range(136, 139), "shut-down-from-inside"),
                **dict.fromkeys(range(139, 142), "never-ran"),
            },
            *(build_task_row("qmstart", vm_id, 0) for vm_id in range(130, 136)),
            *(build_task_row("qmstop", vm_id, 9, **TOKEN_USER_FIELDS) for vm_id in range(130, 133)),
            *(build_task_row("qmstart", vm_id, 120) for vm_id in range(136, 139)),
            pve1=SCENARIO_START + HOUR,
        ),
    ),
    build_scenario_listing_stopped_machines(
        "the token cannot see tasks",
        replace_machines_and_tasks(AFTER_NOON, {}, [build_stopped_machine_row(100)]),
        *(set_row("/nodes", "node", node, uptime=None) for node in ("pve1", "pve2", "pve3")),
    ),
]


def enable_onboot(vm_id: int) -> Override:
    return set_response(f"/nodes/pve1/qemu/{vm_id}/config", {"onboot": 1})


def add_running_task(kind: str, node: str, vm_id: int | str = "") -> Override:
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam"}
    return set_row("/cluster/tasks", "upid", f"{kind}:now", **task, starttime=AFTER_NOON - 60)


INFRASTRUCTURE_SCENARIOS = [
    infrastructure_scenario(
        "two guests shut themselves down, and one was killed", *CLUSTER_AT_NOON, enable_onboot(703)
    ),
    infrastructure_scenario("a node was rebooted", CLUSTER_AFTER_REBOOT),
    infrastructure_scenario(
        "only the shutdown from inside needs attention",
        set_stopped_machines(
            {
                100: "power-cut",
                101: "ignored-a-shutdown-and-obeyed-later",
                102: "shut-down-from-inside-two-days-ago",
                103: "ha-is-about-to-start-it",
                104: "starts-now",
            },
            *(build_task_row("qmstart", vm_id, 0) for vm_id in (100, 101, 103, 104)),
            build_task_row("qmstop", 100, 9, **TOKEN_USER_FIELDS),
            build_task_row("qmshutdown", 101, 60, SHUTDOWN_TIMEOUT, **ADMIN_USER_FIELDS),
            build_task_row("qmstart", 102, -9000),
            build_task_row("stopall", "", -65),
            pve1=SCENARIO_START - HOUR,
        ),
        *(
            add_rrd_data_until(101, 62),
            add_rrd_data_until(102, -2880),
            add_rrd_data_until(103, 290),
            add_rrd_data_until(104, 290),
        ),
        *(set_resource("qemu/103", hastate="started"), add_running_task("qmstart", "pve1", 104)),
    ),
    infrastructure_scenario(
        "the node's memory was full",
        set_stopped_machines(
            {100: "", 101: ""}, build_task_row("qmstart", 100, 0), build_task_row("qmstart", 101, 0)
        ),
        *(
            add_rrd_data_until(100, 33),
            add_rrd_data_until(101, 33),
            add_memory_peak(33, 97),
            enable_onboot(100),
            enable_onboot(101),
        ),
    ),
    infrastructure_scenario(
        "the node is running a bulk start",
        set_stopped_machines(
            {100: "waits-for-its-turn"}, build_task_row("qmstart", 100, 0), pve1=AFTER_NOON - 90
        ),
        *(add_rrd_data_until(100, 290), add_running_task("startall", "pve1")),
    ),
    infrastructure_scenario(
        "the node has just booted and has not started any machine yet",
        set_stopped_machines(
            {100: "waits-for-its-turn"},
            *(
                build_task_row("qmstart", 100, 0),
                build_task_row("stopall", "", 297),
                build_task_row("qmshutdown", 100, 297.1),
            ),
            pve1=AFTER_NOON - 60,
        ),
    ),
    infrastructure_scenario(
        "the token cannot see tasks, and the node booted today",
        set_stopped_machines({100: "went-down-with-its-node-or-before"}, pve1=SCENARIO_START),
        add_rrd_data_until(100, 0),
    ),
    infrastructure_scenario(
        "the RRD request times out",
        set_stopped_machines({100: "shut-down-from-inside"}, build_task_row("qmstart", 100, 0)),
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
        ("overview", INFRASTRUCTURE_SCENARIOS),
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
        assert machine["stopped_by"].startswith("no stop task was found")
        assert f"Stopped since {machine['off_since_time']}: no stop task" in result.text
