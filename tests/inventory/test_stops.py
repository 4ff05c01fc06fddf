"""Test that the model reads since when machines are off, and who stopped them.

In scenes that are made up, the name of each machine says what happened to it.
"""

from typing import Any

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, answer, resource, row
from tests.support.replay import Row, recording
from tests.support.scenarios import Scenario, healthy_scenario, overview
from tests.support.transcripts import assert_golden, play

ALL = "tasks?source=all"
RECORDED = recording("causes/stopped")["answers"]
FIGURES = recording("causes/rrd-stopped")["answers"]


def recorded_tasks(node: str, until: int) -> list[Row]:
    """Return the recorded tasks of a node, the newest end first, as they were at a time."""
    rows = {
        each["upid"]: each
        for told in RECORDED
        if told["path"] == f"/nodes/{node}/tasks"
        for each in told["data"]
        if each["starttime"] <= until
    }
    return sorted(rows.values(), key=lambda task: -task["endtime"])


def figures(vm_id: int, until: int) -> Override:
    """Let the recorded figures of a machine be all that there are at a time."""
    told = next(each for each in FIGURES if f"/{vm_id}/" in each["path"])
    rows = [each for each in told["data"] if each["time"] <= until]

    def override(recorded: Row) -> None:
        for frame in ("hour", "day"):
            answer(f"{told['path']}?timeframe={frame}", rows)(recorded)

    return override


def cluster(now: int, tasks: dict[str, list[Row]], machines: list[Row], **up: int) -> Override:
    """Let there be only these machines and tasks. `up` says since when a node is up."""

    def override(recorded: Row) -> None:
        before = recorded["before"]
        recorded["now"] = now
        resources = before["/cluster/resources"]["data"]
        resources = [each for each in resources if each["type"] not in ("qemu", "lxc")]
        known = [each | {"id": f"{each['type']}/{each['vmid']}"} for each in machines]
        before["/cluster/resources"]["data"] = resources + known
        last = {
            node: sorted(rows, key=lambda task: -task["endtime"]) for node, rows in tasks.items()
        }
        answer("/cluster/tasks", [task for rows in last.values() for task in rows[:25]])(recorded)
        for node in ("pve1", "pve2", "pve3"):
            row("/nodes", "node", node, uptime=now - up.get(node, 1_798_000_000))(recorded)
            answer(f"/nodes/{node}/{ALL}", last.get(node, []))(recorded)
            for kind in ("qemu", "lxc"):
                rows = [each for each in machines if (each["node"], each["type"]) == (node, kind)]
                answer(f"/nodes/{node}/{kind}", rows)(recorded)

    return override


def off(vm_id: int, name: str = "", node: str = "pve1", **more: Any) -> Row:
    """Return the row of a VM, or of a container if its id ends with 10 to 19, that is off."""
    kind = "lxc" if vm_id % 100 in range(10, 20) or vm_id == 201 else "qemu"
    named = {"vmid": vm_id, "name": name or f"why{vm_id}", "type": kind, "node": node}
    return named | {"status": "stopped"} | more


def stopped(title: str, *overrides: Override) -> Scenario:
    return healthy_scenario(title, "list_machines", *overrides, status="stopped")


NOON = 1_798_034_310
LATER = 1_798_034_700
AFTER_POWER_CUT = 1_798_032_900
AT_NOON = (
    cluster(
        NOON,
        {"pve1": recorded_tasks("pve1", NOON)},
        [off(vm_id) for vm_id in (700, 701, 702, 703, 706, 710)],
    ),
    *(figures(vm_id, NOON) for vm_id in (702, 703, 710)),
)
AFTER_REBOOT = cluster(
    LATER, {"pve1": recorded_tasks("pve1", LATER)}, [off(704), off(713)], pve1=1_798_034_500
)
SEEN = [
    stopped("by a person, by a token, from inside, killed, by a rollback", *AT_NOON),
    stopped("by the shutdown of the node", AFTER_REBOOT),
    stopped(
        "the node lost its power",
        cluster(
            AFTER_POWER_CUT,
            {"pve2": recorded_tasks("pve2", 1_798_032_200)},
            [off(201, node="pve2")],
            pve2=1_798_032_259,
        ),
        figures(201, AFTER_POWER_CUT),
    ),
]


HOUR = 3600
START = LATER - 5 * HOUR


def task(kind: str, vm_id: int | str, minutes: float, status: str = "OK", **more: Any) -> Row:
    """Return a task of a minute that began so many minutes after START."""
    began = START + int(60 * minutes)
    upid = f"UPID:pve1:00001000:00001000:{began:08X}:{kind}:{vm_id}:root@pam:"
    times = {"starttime": began, "endtime": began + 60}
    named = {"upid": upid, "node": "pve1", "type": kind, "id": str(vm_id), "user": "root@pam"}
    return named | times | {"status": status} | more


def ran(vm_id: int, minutes: int, node: str = "pve1") -> Override:
    """Let the figures of a machine say that it ran for so long after START."""
    rows = [
        {"time": time, "maxcpu": 1} | ({"cpu": 0.1} if time <= START + 60 * minutes else {})
        for time in range(START - 12 * HOUR, LATER, 60)
    ]
    return answer(f"/nodes/{node}/{off(vm_id)['type']}/{vm_id}/rrddata?timeframe=day", rows)


def memory(minutes: int, percent: int, cache: int | None = 0) -> Override:
    """Let the memory of pve1 have been so full so long after START, and at 40 % since.

    `cache` is ZFS's part of it, in percent. Before Proxmox VE 9, that is unknown.
    """
    zfs = {} if cache is None else {"arcsize": cache}
    rows = [
        {"time": time, "memtotal": 100, "memused": percent if time <= until else 40} | zfs
        for until in [START + 60 * minutes]
        for time in range(START, LATER, 60)
    ]
    return answer("/nodes/pve1/rrddata?timeframe=day&cf=MAX", rows)


def happened(names: dict[int, str], *tasks: Row, **up: int) -> Override:
    """Let there be only these machines, off on pve1, after these tasks there."""
    return cluster(LATER, {"pve1": [*tasks]}, [off(*each) for each in names.items()], **up)


def stopped_by_backups(*vm_ids: int) -> Override:
    """Let BACKUPS have shut down these machines, and started them again."""
    log = []
    for vm_id in vm_ids:
        log.append({"t": f"INFO: Starting Backup of VM {vm_id} (qemu)"})
        log.append({"t": "INFO: stopping virtual guest"})
    return answer(f"/nodes/pve1/tasks/{BACKUPS['upid']}/log", log)


ADMIN: Row = {"user": "admin@pve"}
TOKEN: Row = {"user": "mcp@pve", "tokenid": "mcp-token"}
IGNORED = "VM quit/powerdown failed - got timeout"
HALF_WAY = "startup for container '111' failed"
BACKUPS = task("vzdump", "", 60, endtime=START + 70 * 60)
TOLD = [
    stopped(
        "by somebody",
        happened(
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
            *(BACKUPS, task("qmshutdown", 102, 61, **ADMIN)),
            *(task("hastop", 103, 60, **ADMIN), task("qmshutdown", 103, 61)),
            task("qmsuspend", 104, 9, **TOKEN),
            *(task("qmreboot", 105, 9, **ADMIN), task("qmstart", 105, 10, "no such bridge")),
            *(task("qmrollback", 106, 60), task("qmstop", 106, 80, **TOKEN)),
            *(task("qmshutdown", 107, 50, **ADMIN), task("qmrollback", 107, 60)),
            task("qmstop", 107, 80, **TOKEN),
        ),
    ),
    stopped(
        "by nobody",
        happened(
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
            task("qmshutdown", 100, 30, IGNORED, **ADMIN),
            task("vzreboot", 111, 30, HALF_WAY, **ADMIN),
            *(BACKUPS, task("qmstart", 103, 60.5), task("qmshutdown", 103, 62)),
            task("qmshutdown", 108, 63),
            task("qmstart", 104, -300),
            *(task("qmstop", 105, 9), task("qmrestore", 105, 20, **ADMIN)),
            *(task("qmstart", 106, -300), task("qmigrate", 106, 9, **ADMIN)),
            pve1=START - HOUR,
        ),
        *(ran(100, 33), ran(111, 30), ran(112, 60), ran(103, 120), ran(104, -200)),
        *(ran(108, 63), ran(109, -61)),
        stopped_by_backups(103, 112),
    ),
    stopped(
        "by nobody, when the memory of its node was full",
        happened({100: ""}, task("qmstart", 100, 0)),
        *(ran(100, 33), memory(33, 97, cache=4)),
    ),
    stopped(
        "by nobody, when ZFS's cache filled the memory",
        happened({100: ""}, task("qmstart", 100, 0)),
        *(ran(100, 33), memory(33, 97, cache=30)),
    ),
    stopped(
        "by nobody, and how large ZFS's cache was is unknown",
        happened({100: ""}, task("qmstart", 100, 0)),
        *(ran(100, 33), memory(33, 97, cache=None)),
    ),
    stopped(
        "by nobody, long after the memory was full",
        happened({100: ""}, task("qmstart", 100, 0)),
        *(ran(100, 33), memory(30, 97)),
    ),
    stopped(
        "by nobody, right after its node had booted",
        happened(
            {100: ""},
            task("qmstart", 100, -60.1, endtime=START - HOUR - 5),
            pve1=START - HOUR - 10,
        ),
        ran(100, -60),
    ),
    stopped(
        "HA moved it from a node that went offline, and could not start it",
        happened({100: ""}, task("qmstart", 100, 240, "no space")),
        row("/nodes", "node", "pve2", status="offline"),
        row("/cluster/tasks", "upid", "1", **task("qmstart", 100, 0, node="pve2") | {"upid": "1"}),
        ran(100, 200),
    ),
    stopped(
        "by nobody, long after it could not be moved",
        cluster(
            LATER,
            {
                "pve1": [task("qmstart", 100, 0), task("qmigrate", 100, 20, "migration aborted")],
                "pve2": [
                    task("qmstart", 100, 20.1, node="pve2", endtime=START + 1210),
                    task("qmstop", 100, 20.5, node="pve2", endtime=START + 1235),
                ],
            },
            [off(100)],
        ),
        ran(100, 150),
    ),
    stopped(
        "its move stopped it, and it did not start where it went",
        cluster(
            LATER,
            {
                "pve1": [
                    task("vzstart", 110, 0),
                    task("vzmigrate", 110, 20, "migration problems", **ADMIN),
                ],
                "pve2": [task("vzstart", 110, 20.5, HALF_WAY, node="pve2", endtime=START + 1250)],
            },
            [off(110, node="pve2")],
        ),
        ran(110, 20, "pve2"),
    ),
    stopped(
        "from inside, right after a move that worked",
        cluster(
            LATER,
            {
                "pve1": [task("vzstart", 110, 0), task("vzmigrate", 110, 20, **ADMIN)],
                "pve2": [task("vzstart", 110, 20.5, node="pve2", endtime=START + 1250)],
            },
            [off(110, node="pve2")],
        ),
        ran(110, 21, "pve2"),
    ),
    stopped(
        "from inside, after a needless start and a minute before somebody started others",
        happened(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstart", 100, 30, "VM 100 already running")),
            task("startall", "", 61, **ADMIN),
        ),
        ran(100, 60),
    ),
    stopped(
        "from inside, before somebody cut the power in vain",
        happened(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstop", 100, 99, endtime=START + 99 * 60, **ADMIN)),
        ),
        ran(100, 30),
    ),
    stopped(
        "by somebody, on a node whose clock is an hour ahead",
        happened(
            {100: ""},
            *(task("qmstart", 100, 0), task("qmstop", 100, 360, endtime=START + 21601, **ADMIN)),
        ),
        ran(100, 295),
    ),
    stopped(
        "more than ten",
        happened(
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
    stopped(
        "no right to see tasks",
        cluster(LATER, {}, [off(100)]),
        *(row("/nodes", "node", node, uptime=None) for node in ("pve1", "pve2", "pve3")),
    ),
]


def boots(vm_id: int) -> Override:
    """Let a VM on pve1 start at boot."""
    return answer(f"/nodes/pve1/qemu/{vm_id}/config", {"onboot": 1})


def runs(kind: str, node: str, vm_id: int | str = "") -> Override:
    """Let a task run now."""
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam"}
    return row("/cluster/tasks", "upid", f"{kind}:now", **task, starttime=LATER - 60)


HEALTH = [
    overview("two were shut down from inside, and one was killed", *AT_NOON, boots(703)),
    overview("a node was rebooted", AFTER_REBOOT),
    overview(
        "nothing that somebody has to deal with",
        happened(
            {
                100: "power-cut",
                101: "ignored-a-shutdown-and-obeyed-later",
                102: "shut-down-from-inside-two-days-ago",
                103: "ha-is-about-to-start-it",
                104: "starts-now",
            },
            *(task("qmstart", vm_id, 0) for vm_id in (100, 101, 103, 104)),
            task("qmstop", 100, 9, **TOKEN),
            task("qmshutdown", 101, 60, IGNORED, **ADMIN),
            task("qmstart", 102, -9000),
            task("stopall", "", -65),
            pve1=START - HOUR,
        ),
        *(ran(101, 62), ran(102, -2880), ran(103, 290), ran(104, 290)),
        *(resource("qemu/103", hastate="started"), runs("qmstart", "pve1", 104)),
    ),
    overview(
        "the memory of their node was full",
        happened({100: "", 101: ""}, task("qmstart", 100, 0), task("qmstart", 101, 0)),
        *(ran(100, 33), ran(101, 33), memory(33, 97), boots(100), boots(101)),
    ),
    overview(
        "its node starts all machines",
        happened({100: "waits-for-its-turn"}, task("qmstart", 100, 0), pve1=LATER - 90),
        *(ran(100, 290), runs("startall", "pve1")),
    ),
    overview(
        "its node has just booted, and starts none yet",
        happened(
            {100: "waits-for-its-turn"},
            *(task("qmstart", 100, 0), task("stopall", "", 297), task("qmshutdown", 100, 297.1)),
            pve1=LATER - 60,
        ),
    ),
    overview(
        "the token sees no tasks, and the node has booted today",
        happened({100: "went-down-with-its-node-or-before"}, pve1=START),
        ran(100, 0),
    ),
    overview(
        "figures hang",
        happened({100: "shut-down-from-inside"}, task("qmstart", 100, 0)),
        lambda recorded: recorded["before"].update(
            {"/nodes/pve1/qemu/100/rrddata?timeframe=day": {"status": 200, "seconds": 60}}
        ),
    ),
]


@pytest.mark.parametrize(
    ("name", "scenarios"), [("seen", SEEN), ("told", TOLD), ("health", HEALTH)]
)
def test_who_stopped_machines_is_reviewed(
    monkeypatch: Patch, name: str, scenarios: list[Scenario]
) -> None:
    assert_golden(f"stops/{name}", scenarios, monkeypatch)


def test_each_half_says_in_which_minute_a_machine_stopped_by_itself(monkeypatch: Patch) -> None:
    found, _ = play(SEEN[0], monkeypatch)
    machines = {machine["vm_id"]: machine for machine in found.data["machines"]}
    for vm_id, really in ((702, 1_798_034_127), (703, 1_798_034_210), (710, 1_798_034_226)):
        machine = machines[vm_id]
        assert abs(machine["off_since"] - really) <= 30
        assert machine["stopped_by"].startswith("nobody stopped it through Proxmox")
        assert f"off since {machine['off_since_time']}, nobody stopped it" in found.text
