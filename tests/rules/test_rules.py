"""Test what the model reads about the health of a cluster: each trouble, and what only looks so."""

import asyncio
from dataclasses import replace
from threading import Event

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.proxmox.api import wait_for
from src.proxmox.source import Source
from src.proxmox.view import NODES, View
from src.settings import Settings
from tests.support.cluster import Cluster
from tests.support.mcp_client import Call, Patch, call_tool
from tests.support.overrides import (
    Override,
    answer,
    disk_on,
    everywhere,
    health,
    resource,
    response_for,
    row,
)
from tests.support.process import HANG_TIMEOUT
from tests.support.replay import ENVIRON, Row, recording
from tests.support.scenarios import NOW, Scenario, healthy_scenario, overview
from tests.support.tasks import storage, task
from tests.support.transcripts import assert_golden, diff_from_baseline, play

TOOL = "list_infrastructure"
DAY = 86_400
HA_STATUS, CEPH_STATUS = "/cluster/ha/status/current", "/cluster/ceph/status"
PVE2_CEPH_STATUS = "/nodes/pve2/ceph/status"
DEFAULT_CERT, CUSTOM_CERT = "pve-ssl.pem", "pveproxy-ssl.pem"  # issued by Proxmox; ACME or uploaded


def slow_down(path: str, seconds: int) -> Override:
    return lambda recorded: response_for(recorded, path).update(seconds=seconds)


def certificate(name: str, days: float, life: int = 365) -> Override:
    """Give pve1 a certificate that is valid for `life` days and expires in `days` days."""
    end = NOW + int(days * DAY)
    times = {"notbefore": end - life * DAY, "notafter": end}
    return row("/nodes/pve1/certificates/info", "filename", name, **times)


def token_expires(days: int) -> Override:
    tokens = [{"tokenid": "mcp-token", "expire": NOW + days * DAY, "privsep": 1}]
    return row("/access/users?full=1", "userid", "mcp@pve", expire=0, tokens=tokens)


def clock_offset(node: str, seconds: int) -> Override:
    """Set a node's clock `seconds` ahead of pve1's."""
    return answer(f"/nodes/{node}/time", {"time": 1797534019 + seconds})


def network(status: str, node: str = "pve1") -> Override:
    changes = {"type": "network", "network-type": "zone", "network": "evpn", "node": node}
    return resource(f"network/{node}/zone/evpn", status=status, **changes)


def stopped_service(name: str, **changes: str) -> Override:
    """Make a service on pve1 enabled but not running."""
    stopped = {"unit-state": "enabled", "active-state": "inactive", "state": "dead"}
    return row("/nodes/pve1/services", "service", name, **stopped | changes)


def stop_pvestatd(recorded: Row) -> None:
    """Stop pvestatd on pve3: /nodes then lists the node without a status or metrics."""
    nodes = response_for(recorded, "/nodes")
    nodes["data"] = [entry for entry in nodes["data"] if entry["node"] != "pve3"]
    nodes["data"].append({"id": "node/pve3", "node": "pve3", "type": "node", "status": "unknown"})


def ha_timestamp(daemon: str, state: str) -> Override:
    """Set the state that HA reports with a daemon's timestamp."""
    return row(HA_STATUS, "id", daemon, status=f"pve2 ({state}, Thu Dec 17 20:03:20 2026)")


def no_ha_resources(recorded: Row) -> None:
    """Remove all resources from the HA status."""
    response = response_for(recorded, HA_STATUS)
    response["data"] = [entry for entry in response["data"] if entry["type"] != "service"]


def running_task(kind: str, vm_id: int) -> Override:
    started = {"type": kind, "node": "pve1", "starttime": NOW - 60, "id": str(vm_id)}
    return answer("/cluster/tasks", [started | {"upid": "UPID:pve1:1"}])


def finished_task(
    kind: str, vm_id: int | str, minutes: float, status: str = "OK", node: str = "pve1"
) -> Override:
    """Add a task by root@pam that ended `minutes` ago."""
    ended = NOW - int(60 * minutes)
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam", "status": status}
    return row("/cluster/tasks", "upid", f"{kind}:{ended}", **task, starttime=ended, endtime=ended)


def apt_update_failed(recorded: Row) -> None:
    """Add a recorded aptupdate task that failed on pve1 an hour ago."""
    responses = {
        response["path"]: response["data"]
        for response in recording("health/aptupdate-failed")["answers"]
    }
    apt_update = next(task for task in responses["/cluster/tasks"] if task["type"] == "aptupdate")
    log = responses[f"/nodes/pve1/tasks/{apt_update['upid']}/log"]
    task(apt_update | {"starttime": NOW - 3600, "endtime": NOW - 3600}, log)(recorded)


def load(*averages: str) -> Override:
    """Set the 1, 5 and 15 minute load averages of pve1, which has two cores."""
    return answer(PVE1_STATUS, {"loadavg": averages})


def ceph(status: str, *checks: Row, path: str = CEPH_STATUS) -> Override:
    named = {f"CHECK_{number}": check for number, check in enumerate(checks)}
    return answer(path, {"health": {"status": status, "checks": named}})


def zfs_arc(size: int | None) -> Override:
    """Set the size of pve1's ZFS ARC. Proxmox VE 8 does not report it."""
    arc = {} if size is None else {"arcsize": size}
    return answer("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW - 60} | arc, {"time": NOW}])


def healthy_pool(recorded: Row) -> None:
    row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE")(recorded)
    answer("/nodes/pve1/disks/zfs/rpool", {"errors": "No known data errors"})(recorded)


def dead_storage(recorded: Row) -> None:
    """Make a storage fail on all nodes, freezing the forty VMs that use it."""
    for node in ("pve1", "pve2", "pve3"):
        nfs_storage = {"type": "storage", "storage": "nas", "node": node, "shared": 1}
        resource(f"storage/{node}/nas", status="unknown", **nfs_storage)(recorded)
        row(f"/nodes/{node}/storage", "storage", "nas", type="nfs", shared=1, active=0)(recorded)
    for vm_id in range(500, 540):
        frozen = {"vmid": vm_id, "name": f"app{vm_id}", "type": "qemu", "node": "pve2"}
        row("/cluster/resources", "id", f"qemu/{vm_id}", status="io-error", **frozen)(recorded)
        disk_on(f"qemu/{vm_id}", "nas", node="pve2")(recorded)


def stop_corosync(recorded: Row) -> None:
    """Make pve1 list no other node, like a standalone host, but keep their guests' configs."""
    for path in ("/nodes", "/cluster/resources"):
        response = recorded["before"][path]
        response["data"] = [
            entry
            for entry in response["data"]
            if entry["type"] in ("qemu", "lxc") or entry["node"] == "pve1"
        ]
    STANDALONE(recorded)
    NO_QUORUM(recorded)


def nfs_storage(status: str, active: int, seconds: float = 0) -> Override:
    """Add an NFS storage. `status` is from /cluster/resources, `active` from each node's list."""

    def override(recorded: Row) -> None:
        for node in ("pve1", "pve2", "pve3"):
            size = {"maxdisk": 4 << 40, "disk": 1 << 40} if status == "available" else {}
            cluster_row = {"type": "storage", "storage": "nas", "node": node, "plugintype": "nfs"}
            resource(f"storage/{node}/nas", status=status, shared=1, **cluster_row, **size)(
                recorded
            )
            node_row = {"type": "nfs", "shared": 1, "enabled": 1, "active": active}
            node_row |= {"total": 4 << 40, "used": 1 << 40} if active else {}
            row(f"/nodes/{node}/storage", "storage", "nas", **node_row)(recorded)
            response_for(recorded, f"/nodes/{node}/storage")["seconds"] = seconds

    return override


FULL_MEMORY = answer("/nodes/pve1/status", {"memory": {"used": 95 << 30, "total": 100 << 30}})
REPLICATION_JOBS = health("replication", "the same")
NO_VM_AUDIT = "Permission check failed (/vms/104, VM.Audit)"
OSD_DOWN = {"summary": {"message": "1 osds down"}}
MUTED_NOSCRUB = {"summary": {"message": "noscrub flag(s) set"}, "muted": True}
CEPH_VERSIONS = "/cluster/ceph/metadata?scope=versions"
NO_CEPH = answer(CEPH_STATUS, None, 500, "binary not installed: /usr/bin/ceph-mon")
CEPH_ON_PVE2 = (NO_CEPH, answer(CEPH_VERSIONS, {"node": {"gone": {}, "pve2": {}}}))
LRM_DEAD = "old timestamp - dead?, watchdog standby"
LRM_TIME_DRIFT = "detected time drift!, watchdog standby"
SYNCED_CLOCKS = everywhere("time", health("time", "Europe"))  # pve1 reports 1797534019
NO_QUORUM = row(HA_STATUS, "id", "quorum", quorate=0, status="No quorum on node 'pve1'!")
PVE1_STATUS = "/nodes/pve1/status"
UPDATED_VERSIONS = {"pveversion": "pve-manager/9.2.12/0", "kversion": "Linux 6.17.9-1-pve #1 SMP"}
PVE3_OFFLINE = row(
    "/nodes", "node", "pve3", status="offline", cpu=None, mem=None, disk=None, uptime=None
)
CHRONY_FAILED = row("/nodes/pve1/services", "service", "chrony", **{"active-state": "failed"})
STANDALONE = answer("/cluster/status", [{"type": "node", "name": "pve1", "local": 1, "online": 1}])

PVE3_BOOTED = (
    row("/nodes", "node", "pve3", uptime=600),
    finished_task("startall", "", 9, "OK", "pve3"),
)
STARTALL_TASK = {"type": "startall", "node": "pve3", "id": "", "user": "root@pam", "status": "OK"}

SHUT_DOWN_IN_BACKUP = resource("qemu/100", status="shutdown", lock="backup")
IN_TEN_DAYS = NOW + 10 * DAY

SCENARIOS = {
    "replication": [
        overview("all fail", REPLICATION_JOBS, health("replication", "failing")),
        overview("one works again", REPLICATION_JOBS, health("replication", "105-0")),
        overview("one fails", REPLICATION_JOBS, health("replication", "100-0")),
        overview(
            "one fails, the target is offline", REPLICATION_JOBS, health("replication", "quorate")
        ),
        overview(
            "a machine is hidden",
            REPLICATION_JOBS,
            answer("/nodes/pve1/replication", None, 403, NO_VM_AUDIT),
        ),
    ],
    "certificates": [
        overview("a custom one has ended", health("certificates", "pveproxy-ssl.pem")),
        overview("a custom one ends in ten days", certificate(CUSTOM_CERT, 10)),
        overview(
            "one that lives for a week was not renewed", certificate(CUSTOM_CERT, 1.5, life=7)
        ),
        overview("Proxmox did not renew its own", certificate(DEFAULT_CERT, 10)),
        overview("the CA ends", certificate("pve-root-ca.pem", 29)),
        overview(
            "the CA ends, and its certificates",
            certificate("pve-root-ca.pem", 9),
            certificate(DEFAULT_CERT, 7),
        ),
    ],
    "qdevice": [
        overview("its host does not answer", health("qdevice", "the QNetd host")),
    ],
    "tasks": [
        overview("the start of a machine failed", finished_task("qmstart", 108, 30, "no space")),
        overview(
            "it failed on another node, too",
            finished_task("qmstart", 108, 30, "no space"),
            finished_task("qmstart", 108, 29, "no space", "pve2"),
        ),
        overview(
            "three could not be restored, of which one runs, nor a disk be moved",
            finished_task("vzrestore", 704, 30, "no space"),
            finished_task("qmrestore", 108, 30, "no space"),
            finished_task("qmrestore", 112, 31, "no space"),
            answer("/nodes/pve1/qemu/108/config", {"memory": 512}),
            answer("/nodes/pve1/qemu/112/config?current=1", {"scsi0": "/dev/sdb"}),
            finished_task("qmmove", 100, 30, "no space"),
        ),
        overview(
            "nothing could be made, and no backups be pruned",
            finished_task("qmcreate", 704, 30, "no space"),
            finished_task("prunebackups", "nas", 30, "Read-only file system"),
        ),
        overview(
            "a start and a backup failed on a node that is off now",
            finished_task("qmstart", 400, 30, "no space", "pve3"),
            finished_task("vzdump", "", 20, "job errors", "pve3"),
            PVE3_OFFLINE,
        ),
    ],
    "updates": [
        overview("updates and a reboot wait", health("updates", "updates wait")),
        overview("old daemons", health("updates", "pve-manager was")),
        overview("the enterprise repository needs a subscription", apt_update_failed),
        overview("it was disabled since", apt_update_failed, finished_task("aptupdate", "", 5)),
        overview(
            "the last search is no longer among the cluster's tasks",
            apt_update_failed,
            answer("/cluster/tasks", []),
        ),
        overview(
            "updated since",
            health("updates", "updates wait"),
            answer(PVE1_STATUS, UPDATED_VERSIONS),
        ),
    ],
    "services": [
        overview("pvestatd was killed", health("services", "cron was stopped")),
        overview("pvestatd fails at its start", health("services", "pvestatd fails")),
        overview("pvestatd stopped five minutes ago", stop_pvestatd),
        overview(
            "pvescheduler and pvestatd were stopped",
            *(health("pvestatd-stopped"), answer("/cluster/tasks", []), STANDALONE, storage("nas")),
        ),
        overview("the scheduler was stopped", stopped_service("pvescheduler")),
    ],
    "restarts": [
        overview(
            "HA started it again",
            *(finished_task("qmstart", 400, n, node="pve3") for n in (300, 30)),
        ),
    ],
    "boots": [
        overview("pve3 was reset", *PVE3_BOOTED),
        overview(
            "the same, after somebody had shut down all its machines",
            *(*PVE3_BOOTED, finished_task("stopall", "", 12, "OK", "pve3")),
            row("/cluster/tasks", "type", "stopall", user="ops@pve"),
        ),
        overview(
            "pve3 was rebooted",
            *PVE3_BOOTED,
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
        ),
        overview(
            "it was rebooted, and somebody started others meanwhile",
            row("/nodes", "node", "pve3", uptime=600),
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
            row(
                "/cluster/tasks",
                "upid",
                "1",
                **STARTALL_TASK,
                starttime=NOW - 580,
                endtime=NOW - 60,
            ),
            finished_task("startall", "", 8, "OK", "pve3"),
        ),
        overview(
            "pve3 was shut down",
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
            PVE3_OFFLINE,
        ),
        overview("pve3 is being shut down", finished_task("stopall", "", 1, "RUNNING", "pve3")),
    ],
    "time": [
        overview(
            "clocks agree, HA is dead",
            ha_timestamp("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            clock_offset("pve2", 1),
        ),
        overview(
            "a clock is late",
            ha_timestamp("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            clock_offset("pve2", -95),
        ),
        overview(
            "a clock is ahead",
            ha_timestamp("lrm:pve2", LRM_TIME_DRIFT),
            SYNCED_CLOCKS,
            clock_offset("pve2", 30),
        ),
    ],
    "no-quorum": [
        overview(
            "pve1 is alone",
            health("no-quorum"),
            *(row("/nodes", "node", "pve1", uptime=30 * DAY), PVE3_OFFLINE, NO_QUORUM),
            ha_timestamp("lrm:pve1", LRM_DEAD),
        ),
        overview("corosync does not run on pve1", stop_corosync),
        healthy_scenario(
            "the same, of a machine elsewhere", "list_machines", stop_corosync, name="db"
        ),
        healthy_scenario(
            "and somebody starts it", "start_machine", stop_corosync, vm_id=300, node="pve2"
        ),
    ],
    "ceph": [
        overview("one warning is muted", ceph("HEALTH_WARN", OSD_DOWN, MUTED_NOSCRUB)),
        overview("down", answer(CEPH_STATUS, None, 500, "got timeout")),
        overview(
            "not on pve1, with a warning",
            *CEPH_ON_PVE2,
            ceph("HEALTH_WARN", OSD_DOWN, path=PVE2_CEPH_STATUS),
        ),
        overview(
            "not on pve1, and nobody says where",
            NO_CEPH,
            answer(CEPH_VERSIONS, None, 500, "got timeout"),
        ),
        overview(
            "not on pve1, down", *CEPH_ON_PVE2, answer(PVE2_CEPH_STATUS, None, 500, "got timeout")
        ),
    ],
    "locks": [
        overview(
            "no clone is made", resource("qemu/105", lock="clone"), running_task("qmstart", 100)
        ),
        overview(
            "tasks cannot be seen",
            *(resource("qemu/105", lock="snapshot"), resource("qemu/112", status="paused")),
            answer("/cluster/tasks", None, 500, "got timeout"),
        ),
    ],
    "states": [
        overview("HA has not done what it should", resource("qemu/100", hastate="queued")),
        overview("a start broke off", resource("qemu/100", status="prelaunch")),
    ],
    "load": [
        overview("for a quarter of an hour", load("9.20", "4.10", "4.10")),
    ],
    "shut-down": [
        overview("without a backup", resource("qemu/100", status="shutdown")),
        overview("during its backup", SHUT_DOWN_IN_BACKUP, running_task("vzdump", 100)),
    ],
    "expiry": [
        overview(
            "in ten days", row("/access/users?full=1", "userid", "mcp@pve", expire=IN_TEN_DAYS)
        ),
        overview("the token, in 13 days", token_expires(13)),
    ],
    "memory": [
        overview("full beside ZFS's cache", FULL_MEMORY, healthy_pool, zfs_arc(1 << 30)),
        overview("Proxmox VE 8", FULL_MEMORY, zfs_arc(None)),
    ],
    "networks": [
        overview("in error", network("error")),
        overview("not applied", network("pending")),
        overview("in error when its node went offline", PVE3_OFFLINE, network("error", "pve3")),
    ],
    "storages": [
        overview("it was switched off a minute ago", nfs_storage("available", 0, 6.3)),
        overview("its server drops the questions", nfs_storage("available", 0, 12)),
        overview("it has been off for weeks", nfs_storage("unknown", 0, 12)),
    ],
    "one-cause": [
        overview("a dead storage hits forty machines", dead_storage),
    ],
    "removed-node": [
        overview(
            "with two machines", resource("qemu/105", node="pve9"), resource("lxc/204", node="pve9")
        ),
    ],
}
HEALTHY_SCENARIOS = [
    overview(
        "services, certificates, packages and users of a real node",
        health("services", "as found"),
        health("certificates", "the certificates that Proxmox made"),
        health("updates", "healthy"),
        health("users", "all users"),
    ),
    overview("replication: new jobs", REPLICATION_JOBS, health("replication", "new")),
    overview(
        "certificates: a custom one is well",
        certificate(CUSTOM_CERT, 80),
        certificate(DEFAULT_CERT, -1),
    ),
    overview(
        "certificates: one that lives for a week will be renewed",
        certificate(CUSTOM_CERT, 2.2, life=7),
    ),
    overview("certificates: Proxmox will renew its own", certificate(DEFAULT_CERT, 13.5)),
    overview("qdevice: healthy", health("qdevice", "healthy")),
    overview(
        "tasks: HA started it on another node, and somebody stopped it since",
        finished_task("qmstart", 108, 30, "no space"),
        finished_task("qmstart", 108, 29, node="pve2"),
    ),
    overview(
        "tasks: it was deleted since",
        finished_task("qmstart", 704, 30, "no space"),
        finished_task("qmdestroy", 704, 29),
    ),
    overview("services: a service that is disabled has failed", CHRONY_FAILED),
    overview(
        "services: Proxmox VE 8: no mail",
        stopped_service("postfix", **{"unit-state": "enabled-runtime"}),
    ),
    overview(
        "services: enabled and not meant to run",
        stopped_service("postfix", state="success"),
        stopped_service("chrony"),
        stopped_service("systemd-timesyncd", **{"active-state": "active"}, state="running"),
    ),
    overview(
        "ha: a node was removed",
        row(HA_STATUS, "id", "lrm:pve9", type="lrm", node="pve9", status=LRM_DEAD),
    ),
    overview("ha: nothing to watch over", no_ha_resources, ha_timestamp("lrm:pve2", LRM_DEAD)),
    overview(
        "ha: it was moved while it ran",
        finished_task("qmstart", 400, 300),
        finished_task("qmigrate", 400, 30),
        finished_task("qmstart", 400, 30, node="pve3"),
    ),
    overview("ha: not in use", answer(HA_STATUS, [{"type": "quorum", "quorate": 1}])),
    overview(
        "ha: it moves a machine from a node that was removed",
        resource("qemu/100", node="pve9", hastate="started"),
    ),
    overview(
        "tasks: a machine ran already, and was shut down later",
        finished_task("qmstart", 108, 30, "VM 108 already running"),
        finished_task("qmshutdown", 108, 10),
    ),
    overview("load: a peak", load("9.20", "7.10", "4.00")),
    overview("load: it is over", load("0.70", "4.10", "9.20")),
    overview("ceph: healthy", ceph("HEALTH_OK", MUTED_NOSCRUB)),
    overview(
        "ceph: outside the cluster", NO_CEPH, resource("storage/pve1/local", plugintype="rbd")
    ),
    overview("ceph: not on pve1, healthy", *CEPH_ON_PVE2, ceph("HEALTH_OK", path=PVE2_CEPH_STATUS)),
    overview(
        "locks: a clone is made", resource("qemu/105", lock="clone"), running_task("qmclone", 100)
    ),
    overview("locks: a container is mounted", resource("lxc/204", lock="mounted")),
    overview("expiry: no right to see users", answer("/access/users?full=1", [])),
    overview("expiry: the token, in 15 days", token_expires(15)),
    overview("memory: full of ZFS's cache", FULL_MEMORY, healthy_pool, zfs_arc(50 << 30)),
    overview("networks: well", network("available")),
    overview("storages: it was added a moment ago", nfs_storage("unknown", 1)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_each_answer_is_reviewed(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_what_is_well_is_not_mentioned(monkeypatch: Patch, scenario: Scenario) -> None:
    """The summary of recent tasks may still appear."""
    lines = diff_from_baseline(scenario, monkeypatch)
    assert not [line for line in lines if not line.startswith("Done in the last day")]


def test_a_slow_response_is_used_by_the_next_call(monkeypatch: Patch) -> None:
    path, versions = "/nodes/pve2/apt/versions", {"Version": "9.2.12", "OldVersion": "9.2.11"}
    package = {"CurrentState": "Installed", "ManagerVersion": "9.2.11/1"} | versions
    slowed = overview("", row(path, "Package", "pve-manager", **package), slow_down(path, 5))
    first, _ = play(slowed, monkeypatch)
    assert "updates on pve2 (no answer in time)" in first.text
    second = call_tool(TOOL)
    assert "Updates wait on pve2: pve-manager" in second.text
    assert "no answer" not in second.text


def test_hanging_endpoints_are_awaited_concurrently(monkeypatch: Patch) -> None:
    slow = [slow_down(f"/nodes/pve2/{path}", 60) for path in ("apt/versions", "status")]
    answer, replay = play(overview("", *slow), monkeypatch)
    assert "the nodes' live figures, updates on pve2 (no answer in time)" in answer.text
    assert replay.clock.now < 11


@pytest.mark.parametrize("hanging", [("/nodes",), ("/nodes", "/cluster/status")])
@pytest.mark.parametrize("urls", ["https://pve1.lan", "https://pve1.lan, https://pve2.lan"])
def test_a_list_ends_after_ten_seconds_if_the_nodes_cannot_be_listed(
    monkeypatch: Patch, urls: str, hanging: tuple[str, ...]
) -> None:
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", urls)
    for tool in ("list_infrastructure", "list_machines", "list_storage"):
        scenario = healthy_scenario("", tool, *(slow_down(path, 60) for path in hanging))
        answer, replay = play(scenario, monkeypatch)
        assert replay.clock.now < 12.1
        assert answer.text.startswith("No answer came in time")


def test_a_fixed_problem_is_not_reported_by_the_next_call(monkeypatch: Patch) -> None:
    broken = [
        REPLICATION_JOBS,
        health("replication", "failing"),
        health("services", "pvestatd fails"),
        certificate(DEFAULT_CERT, 3),
    ]
    first, replay = play(overview("", *broken), monkeypatch)
    assert first.text.count("WARNING") == 4
    for path in [path for path in replay.before if path.startswith("/nodes/pve1/")]:
        del replay.before[path]
    assert "WARNING" not in call_tool(TOOL).text


def test_a_newer_successful_apt_update_clears_the_warning_at_once(monkeypatch: Patch) -> None:
    """The node's own task list is cached, so the newer task comes from /cluster/tasks."""
    apt_update = {"type": "aptupdate", "node": "pve1", "endtime": NOW - DAY}
    failed = apt_update | {"upid": "UPID:pve1:1", "status": "command 'apt-get update' failed"}
    first, replay = play(
        overview("", answer("/nodes/pve1/tasks?source=all", [failed])), monkeypatch
    )
    assert "apt-get update" in first.text
    newer = apt_update | {"upid": "UPID:pve1:2", "status": "OK", "endtime": NOW - 60}
    replay.before["/cluster/tasks"] = {"status": 200, "data": [newer]}
    assert "apt-get" not in call_tool(TOOL).text


def test_slowly_changing_data_is_cached_between_calls(cluster: Cluster, call: Call) -> None:
    call(TOOL)
    first = {path for _, path in cluster.sent}
    cluster.sent.clear()
    call(TOOL)
    again = {path for _, path in cluster.sent}
    cached_paths = ("/apt/versions", "/certificates/info", "/services", "/metadata?scope=versions")
    cached_paths += (
        "/disks/list",
        "/disks/lvmthin",
        "/disks/zfs",
        "/storage",
        "/access/users?full=1",
    )
    cached_paths += ("/tasks?source=all&limit=2000", "/ceph/status", "/san/status")
    assert {path for path in first if path.endswith(cached_paths)} == first - again
    assert len(first - again) == len(cached_paths)


def test_an_exception_in_a_worker_thread_is_logged_and_returned_as_an_error(
    configured: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    assert isinstance(wait_for(api.submit(divmod, 1, 0), 5), ProxmoxError)
    assert wait_for(api.submit(int, 5), 5) == 5
    assert "ZeroDivisionError" in caplog.text


VERSION = Source("version", keep=HANG_TIMEOUT)


@pytest.fixture
def nodes_released(cluster: Cluster, monkeypatch: Patch) -> Event:
    """Limit requests to one thread, and block GET /nodes until the returned event is set."""
    answered = Event()

    async def respond(_: web.Request) -> web.Response:
        while not answered.is_set():
            await asyncio.sleep(0.01)
        return web.json_response({"data": [{"node": "pve1"}]})

    cluster.raw["/nodes"] = respond
    monkeypatch.setattr("src.proxmox.api.MAX_REQUESTS", 1)
    return answered


def test_a_cached_request_that_was_never_sent_is_sent_by_the_next_call(
    cluster: Cluster, configured: dict[str, str], nodes_released: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, nodes = View(api), Source("nodes", keep=HANG_TIMEOUT, seconds=0.1)
    first.ask(nodes, replace(VERSION, seconds=0.1))
    assert first.error(nodes)
    assert first.error(VERSION)
    nodes_released.set()
    second, nodes = View(api, HANG_TIMEOUT), replace(nodes, seconds=HANG_TIMEOUT)
    assert second.row(replace(VERSION, seconds=HANG_TIMEOUT))["version"] == "9.1.2"
    assert second.rows(nodes) == [{"node": "pve1"}]
    assert [path for _, path in cluster.sent] == ["/api2/json/nodes", "/api2/json/version"]


def test_a_call_that_times_out_does_not_cancel_a_request_shared_with_another(
    configured: dict[str, str], nodes_released: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, second = View(api), View(api, HANG_TIMEOUT)
    first.ask(NODES, replace(VERSION, seconds=0.1))
    second.ask(replace(VERSION, seconds=HANG_TIMEOUT))
    assert first.error(VERSION)
    nodes_released.set()
    assert second.row(VERSION)["version"] == "9.1.2"
