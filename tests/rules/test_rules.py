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
HA, CEPH = "/cluster/ha/status/current", "/cluster/ceph/status"
CEPH_OF_PVE2 = "/nodes/pve2/ceph/status"
OWN, UPLOADED = "pve-ssl.pem", "pveproxy-ssl.pem"  # made by Proxmox; by ACME or others


def slow_down(path: str, seconds: int) -> Override:
    return lambda recorded: response_for(recorded, path).update(seconds=seconds)


def certificate(name: str, days: float, life: int = 365) -> Override:
    """Let a certificate of pve1, which lives for `life` days, expire in some days."""
    end = NOW + int(days * DAY)
    times = {"notbefore": end - life * DAY, "notafter": end}
    return row("/nodes/pve1/certificates/info", "filename", name, **times)


def token_ends(days: int) -> Override:
    tokens = [{"tokenid": "mcp-token", "expire": NOW + days * DAY, "privsep": 1}]
    return row("/access/users?full=1", "userid", "mcp@pve", expire=0, tokens=tokens)


def clock(node: str, seconds: int) -> Override:
    """Let a node's clock differ from that of pve1."""
    return answer(f"/nodes/{node}/time", {"time": 1797534019 + seconds})


def network(status: str, node: str = "pve1") -> Override:
    changes = {"type": "network", "network-type": "zone", "network": "evpn", "node": node}
    return resource(f"network/{node}/zone/evpn", status=status, **changes)


def service(name: str, **changes: str) -> Override:
    """Let a service of pve1 be enabled and not run."""
    stopped = {"unit-state": "enabled", "active-state": "inactive", "state": "dead"}
    return row("/nodes/pve1/services", "service", name, **stopped | changes)


def no_statistics(recorded: Row) -> None:
    """Let /nodes know nothing of pve3 but that it is there: its pvestatd has stopped."""
    nodes = response_for(recorded, "/nodes")
    nodes["data"] = [each for each in nodes["data"] if each["node"] != "pve3"]
    nodes["data"].append({"id": "node/pve3", "node": "pve3", "type": "node", "status": "unknown"})


def stamp(daemon: str, words: str) -> Override:
    """Let HA say this of a daemon's time stamp."""
    return row(HA, "id", daemon, status=f"pve2 ({words}, Thu Dec 17 20:03:20 2026)")


def only_stamps(recorded: Row) -> None:
    """Leave out what HA watches over."""
    listed = response_for(recorded, HA)
    listed["data"] = [each for each in listed["data"] if each["type"] != "service"]


def running(kind: str, vm_id: int) -> Override:
    started = {"type": kind, "node": "pve1", "starttime": NOW - 60, "id": str(vm_id)}
    return answer("/cluster/tasks", [started | {"upid": "UPID:pve1:1"}])


def done(
    kind: str, vm_id: int | str, minutes: float, status: str = "OK", node: str = "pve1"
) -> Override:
    """Add a task of root@pam, which ended so many minutes ago."""
    ended = NOW - int(60 * minutes)
    task = {"type": kind, "node": node, "id": str(vm_id), "user": "root@pam", "status": status}
    return row("/cluster/tasks", "upid", f"{kind}:{ended}", **task, starttime=ended, endtime=ended)


def search_failed(recorded: Row) -> None:
    """Let pve1 have searched for updates an hour ago, and have failed as it really did once."""
    told = {each["path"]: each["data"] for each in recording("health/aptupdate-failed")["answers"]}
    search = next(task for task in told["/cluster/tasks"] if task["type"] == "aptupdate")
    log = told[f"/nodes/pve1/tasks/{search['upid']}/log"]
    task(search | {"starttime": NOW - 3600, "endtime": NOW - 3600}, log)(recorded)


def load(*averages: str) -> Override:
    """Let this be the load of pve1, which has two cores, in the last 1, 5 and 15 minutes."""
    return answer(STATUS, {"loadavg": averages})


def ceph(status: str, *checks: Row, path: str = CEPH) -> Override:
    named = {f"CHECK_{number}": check for number, check in enumerate(checks)}
    return answer(path, {"health": {"status": status, "checks": named}})


def cache(size: int | None) -> Override:
    """Let pve1 say how large ZFS's cache is. Proxmox VE 8 does not know."""
    known = {} if size is None else {"arcsize": size}
    return answer("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW - 60} | known, {"time": NOW}])


def healthy_pool(recorded: Row) -> None:
    row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE")(recorded)
    answer("/nodes/pve1/disks/zfs/rpool", {"errors": "No known data errors"})(recorded)


def dead_storage(recorded: Row) -> None:
    """Let a storage fail on all nodes, and stop the forty machines on it."""
    for node in ("pve1", "pve2", "pve3"):
        nas = {"type": "storage", "storage": "nas", "node": node, "shared": 1}
        resource(f"storage/{node}/nas", status="unknown", **nas)(recorded)
        row(f"/nodes/{node}/storage", "storage", "nas", type="nfs", shared=1, active=0)(recorded)
    for vm_id in range(500, 540):
        frozen = {"vmid": vm_id, "name": f"app{vm_id}", "type": "qemu", "node": "pve2"}
        row("/cluster/resources", "id", f"qemu/{vm_id}", status="io-error", **frozen)(recorded)
        disk_on(f"qemu/{vm_id}", "nas", node="pve2")(recorded)


def cut_off(recorded: Row) -> None:
    """Let pve1 see no other node, as on a single host, but still have their machines' files."""
    for path in ("/nodes", "/cluster/resources"):
        listed = recorded["before"][path]
        listed["data"] = [
            each
            for each in listed["data"]
            if each["type"] in ("qemu", "lxc") or each["node"] == "pve1"
        ]
    STANDALONE(recorded)
    NO_QUORUM(recorded)


def nas(status: str, active: int, seconds: float = 0) -> Override:
    """Add an NFS storage: what the cluster last heard of it, and what its nodes say."""

    def override(recorded: Row) -> None:
        for node in ("pve1", "pve2", "pve3"):
            size = {"maxdisk": 4 << 40, "disk": 1 << 40} if status == "available" else {}
            heard = {"type": "storage", "storage": "nas", "node": node, "plugintype": "nfs"}
            resource(f"storage/{node}/nas", status=status, shared=1, **heard, **size)(recorded)
            own = {"type": "nfs", "shared": 1, "enabled": 1, "active": active}
            own |= {"total": 4 << 40, "used": 1 << 40} if active else {}
            row(f"/nodes/{node}/storage", "storage", "nas", **own)(recorded)
            response_for(recorded, f"/nodes/{node}/storage")["seconds"] = seconds

    return override


FULL = answer("/nodes/pve1/status", {"memory": {"used": 95 << 30, "total": 100 << 30}})
JOBS = health("replication", "the same")
HIDDEN = "Permission check failed (/vms/104, VM.Audit)"
OSD = {"summary": {"message": "1 osds down"}}
SCRUB = {"summary": {"message": "noscrub flag(s) set"}, "muted": True}
VERSIONS = "/cluster/ceph/metadata?scope=versions"
NO_CEPH = answer(CEPH, None, 500, "binary not installed: /usr/bin/ceph-mon")
ON_PVE2 = (NO_CEPH, answer(VERSIONS, {"node": {"gone": {}, "pve2": {}}}))
DEAD = "old timestamp - dead?, watchdog standby"
DRIFT = "detected time drift!, watchdog standby"
TIME = everywhere("time", health("time", "Europe"))  # of pve1: 1797534019
NO_QUORUM = row(HA, "id", "quorum", quorate=0, status="No quorum on node 'pve1'!")
STATUS = "/nodes/pve1/status"
NEW = {"pveversion": "pve-manager/9.2.12/0", "kversion": "Linux 6.17.9-1-pve #1 SMP"}
GONE = row("/nodes", "node", "pve3", status="offline", cpu=None, mem=None, disk=None, uptime=None)
CHRONY = row("/nodes/pve1/services", "service", "chrony", **{"active-state": "failed"})
STANDALONE = answer("/cluster/status", [{"type": "node", "name": "pve1", "local": 1, "online": 1}])

BOOTED = row("/nodes", "node", "pve3", uptime=600), done("startall", "", 9, "OK", "pve3")
STARTS_ALL = {"type": "startall", "node": "pve3", "id": "", "user": "root@pam", "status": "OK"}

OFF = resource("qemu/100", status="shutdown", lock="backup")
IN_TEN_DAYS = NOW + 10 * DAY

SCENARIOS = {
    "replication": [
        overview("all fail", JOBS, health("replication", "failing")),
        overview("one works again", JOBS, health("replication", "105-0")),
        overview("one fails", JOBS, health("replication", "100-0")),
        overview("one fails, the target is offline", JOBS, health("replication", "quorate")),
        overview("a machine is hidden", JOBS, answer("/nodes/pve1/replication", None, 403, HIDDEN)),
    ],
    "certificates": [
        overview("a custom one has ended", health("certificates", "pveproxy-ssl.pem")),
        overview("a custom one ends in ten days", certificate(UPLOADED, 10)),
        overview("one that lives for a week was not renewed", certificate(UPLOADED, 1.5, life=7)),
        overview("Proxmox did not renew its own", certificate(OWN, 10)),
        overview("the CA ends", certificate("pve-root-ca.pem", 29)),
        overview(
            "the CA ends, and its certificates",
            certificate("pve-root-ca.pem", 9),
            certificate(OWN, 7),
        ),
    ],
    "qdevice": [
        overview("its host does not answer", health("qdevice", "the QNetd host")),
    ],
    "tasks": [
        overview("the start of a machine failed", done("qmstart", 108, 30, "no space")),
        overview(
            "it failed on another node, too",
            done("qmstart", 108, 30, "no space"),
            done("qmstart", 108, 29, "no space", "pve2"),
        ),
        overview(
            "three could not be restored, of which one runs, nor a disk be moved",
            done("vzrestore", 704, 30, "no space"),
            done("qmrestore", 108, 30, "no space"),
            done("qmrestore", 112, 31, "no space"),
            answer("/nodes/pve1/qemu/108/config", {"memory": 512}),
            answer("/nodes/pve1/qemu/112/config?current=1", {"scsi0": "/dev/sdb"}),
            done("qmmove", 100, 30, "no space"),
        ),
        overview(
            "nothing could be made, and no backups be pruned",
            done("qmcreate", 704, 30, "no space"),
            done("prunebackups", "nas", 30, "Read-only file system"),
        ),
        overview(
            "a start and a backup failed on a node that is off now",
            done("qmstart", 400, 30, "no space", "pve3"),
            done("vzdump", "", 20, "job errors", "pve3"),
            GONE,
        ),
    ],
    "updates": [
        overview("updates and a reboot wait", health("updates", "updates wait")),
        overview("old daemons", health("updates", "pve-manager was")),
        overview("the enterprise repository needs a subscription", search_failed),
        overview("it was disabled since", search_failed, done("aptupdate", "", 5)),
        overview(
            "the last search is no longer among the cluster's tasks",
            search_failed,
            answer("/cluster/tasks", []),
        ),
        overview("updated since", health("updates", "updates wait"), answer(STATUS, NEW)),
    ],
    "services": [
        overview("pvestatd was killed", health("services", "cron was stopped")),
        overview("pvestatd fails at its start", health("services", "pvestatd fails")),
        overview("pvestatd stopped five minutes ago", no_statistics),
        overview(
            "pvescheduler and pvestatd were stopped",
            *(health("pvestatd-stopped"), answer("/cluster/tasks", []), STANDALONE, storage("nas")),
        ),
        overview("the scheduler was stopped", service("pvescheduler")),
    ],
    "restarts": [
        overview("HA started it again", *(done("qmstart", 400, n, node="pve3") for n in (300, 30))),
    ],
    "boots": [
        overview("pve3 was reset", *BOOTED),
        overview(
            "the same, after somebody had shut down all its machines",
            *(*BOOTED, done("stopall", "", 12, "OK", "pve3")),
            row("/cluster/tasks", "type", "stopall", user="ops@pve"),
        ),
        overview("pve3 was rebooted", *BOOTED, done("stopall", "", 12, "broken pipe", "pve3")),
        overview(
            "it was rebooted, and somebody started others meanwhile",
            row("/nodes", "node", "pve3", uptime=600),
            done("stopall", "", 12, "broken pipe", "pve3"),
            row("/cluster/tasks", "upid", "1", **STARTS_ALL, starttime=NOW - 580, endtime=NOW - 60),
            done("startall", "", 8, "OK", "pve3"),
        ),
        overview("pve3 was shut down", done("stopall", "", 12, "broken pipe", "pve3"), GONE),
        overview("pve3 is being shut down", done("stopall", "", 1, "RUNNING", "pve3")),
    ],
    "time": [
        overview("clocks agree, HA is dead", stamp("lrm:pve2", DEAD), TIME, clock("pve2", 1)),
        overview("a clock is late", stamp("lrm:pve2", DEAD), TIME, clock("pve2", -95)),
        overview("a clock is ahead", stamp("lrm:pve2", DRIFT), TIME, clock("pve2", 30)),
    ],
    "no-quorum": [
        overview(
            "pve1 is alone",
            health("no-quorum"),
            *(row("/nodes", "node", "pve1", uptime=30 * DAY), GONE, NO_QUORUM),
            stamp("lrm:pve1", DEAD),
        ),
        overview("corosync does not run on pve1", cut_off),
        healthy_scenario("the same, of a machine elsewhere", "list_machines", cut_off, name="db"),
        healthy_scenario(
            "and somebody starts it", "start_machine", cut_off, vm_id=300, node="pve2"
        ),
    ],
    "ceph": [
        overview("one warning is muted", ceph("HEALTH_WARN", OSD, SCRUB)),
        overview("down", answer(CEPH, None, 500, "got timeout")),
        overview(
            "not on pve1, with a warning", *ON_PVE2, ceph("HEALTH_WARN", OSD, path=CEPH_OF_PVE2)
        ),
        overview(
            "not on pve1, and nobody says where",
            NO_CEPH,
            answer(VERSIONS, None, 500, "got timeout"),
        ),
        overview("not on pve1, down", *ON_PVE2, answer(CEPH_OF_PVE2, None, 500, "got timeout")),
    ],
    "locks": [
        overview("no clone is made", resource("qemu/105", lock="clone"), running("qmstart", 100)),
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
        overview("during its backup", OFF, running("vzdump", 100)),
    ],
    "expiry": [
        overview(
            "in ten days", row("/access/users?full=1", "userid", "mcp@pve", expire=IN_TEN_DAYS)
        ),
        overview("the token, in 13 days", token_ends(13)),
    ],
    "memory": [
        overview("full beside ZFS's cache", FULL, healthy_pool, cache(1 << 30)),
        overview("Proxmox VE 8", FULL, cache(None)),
    ],
    "networks": [
        overview("in error", network("error")),
        overview("not applied", network("pending")),
        overview("in error when its node went offline", GONE, network("error", "pve3")),
    ],
    "storages": [
        overview("it was switched off a minute ago", nas("available", 0, 6.3)),
        overview("its server drops the questions", nas("available", 0, 12)),
        overview("it has been off for weeks", nas("unknown", 0, 12)),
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
WELL = [
    overview(
        "services, certificates, packages and users of a real node",
        health("services", "as found"),
        health("certificates", "the certificates that Proxmox made"),
        health("updates", "healthy"),
        health("users", "all users"),
    ),
    overview("replication: new jobs", JOBS, health("replication", "new")),
    overview("certificates: a custom one is well", certificate(UPLOADED, 80), certificate(OWN, -1)),
    overview(
        "certificates: one that lives for a week will be renewed",
        certificate(UPLOADED, 2.2, life=7),
    ),
    overview("certificates: Proxmox will renew its own", certificate(OWN, 13.5)),
    overview("qdevice: healthy", health("qdevice", "healthy")),
    overview(
        "tasks: HA started it on another node, and somebody stopped it since",
        done("qmstart", 108, 30, "no space"),
        done("qmstart", 108, 29, node="pve2"),
    ),
    overview(
        "tasks: it was deleted since",
        done("qmstart", 704, 30, "no space"),
        done("qmdestroy", 704, 29),
    ),
    overview("services: a service that is disabled has failed", CHRONY),
    overview(
        "services: Proxmox VE 8: no mail", service("postfix", **{"unit-state": "enabled-runtime"})
    ),
    overview(
        "services: enabled and not meant to run",
        service("postfix", state="success"),
        service("chrony"),
        service("systemd-timesyncd", **{"active-state": "active"}, state="running"),
    ),
    overview(
        "ha: a node was removed", row(HA, "id", "lrm:pve9", type="lrm", node="pve9", status=DEAD)
    ),
    overview("ha: nothing to watch over", only_stamps, stamp("lrm:pve2", DEAD)),
    overview(
        "ha: it was moved while it ran",
        done("qmstart", 400, 300),
        done("qmigrate", 400, 30),
        done("qmstart", 400, 30, node="pve3"),
    ),
    overview("ha: not in use", answer(HA, [{"type": "quorum", "quorate": 1}])),
    overview(
        "ha: it moves a machine from a node that was removed",
        resource("qemu/100", node="pve9", hastate="started"),
    ),
    overview(
        "tasks: a machine ran already, and was shut down later",
        done("qmstart", 108, 30, "VM 108 already running"),
        done("qmshutdown", 108, 10),
    ),
    overview("load: a peak", load("9.20", "7.10", "4.00")),
    overview("load: it is over", load("0.70", "4.10", "9.20")),
    overview("ceph: healthy", ceph("HEALTH_OK", SCRUB)),
    overview(
        "ceph: outside the cluster", NO_CEPH, resource("storage/pve1/local", plugintype="rbd")
    ),
    overview("ceph: not on pve1, healthy", *ON_PVE2, ceph("HEALTH_OK", path=CEPH_OF_PVE2)),
    overview("locks: a clone is made", resource("qemu/105", lock="clone"), running("qmclone", 100)),
    overview("locks: a container is mounted", resource("lxc/204", lock="mounted")),
    overview("expiry: no right to see users", answer("/access/users?full=1", [])),
    overview("expiry: the token, in 15 days", token_ends(15)),
    overview("memory: full of ZFS's cache", FULL, healthy_pool, cache(50 << 30)),
    overview("networks: well", network("available")),
    overview("storages: it was added a moment ago", nas("unknown", 1)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_each_answer_is_reviewed(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", WELL, ids=lambda scenario: scenario.title)
def test_what_is_well_is_not_mentioned(monkeypatch: Patch, scenario: Scenario) -> None:
    """But what was done is."""
    told = diff_from_baseline(scenario, monkeypatch)
    assert not [line for line in told if not line.startswith("Done in the last day")]


def test_a_slow_answer_is_in_the_next_list(monkeypatch: Patch) -> None:
    path, versions = "/nodes/pve2/apt/versions", {"Version": "9.2.12", "OldVersion": "9.2.11"}
    package = {"CurrentState": "Installed", "ManagerVersion": "9.2.11/1"} | versions
    slowed = overview("", row(path, "Package", "pve-manager", **package), slow_down(path, 5))
    first, _ = play(slowed, monkeypatch)
    assert "updates on pve2 (no answer in time)" in first.text
    second = call_tool(TOOL)
    assert "Updates wait on pve2: pve-manager" in second.text
    assert "no answer" not in second.text


def test_several_sources_that_hang_are_waited_for_together(monkeypatch: Patch) -> None:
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


def test_what_was_put_right_is_no_trouble_any_more(monkeypatch: Patch) -> None:
    broken = [
        JOBS,
        health("replication", "failing"),
        health("services", "pvestatd fails"),
        certificate(OWN, 3),
    ]
    first, replay = play(overview("", *broken), monkeypatch)
    assert first.text.count("WARNING") == 4
    for path in [path for path in replay.before if path.startswith("/nodes/pve1/")]:
        del replay.before[path]
    assert "WARNING" not in call_tool(TOOL).text


def test_a_newer_search_for_updates_counts_at_once(monkeypatch: Patch) -> None:
    """Although the node is not asked for its tasks again."""
    search = {"type": "aptupdate", "node": "pve1", "endtime": NOW - DAY}
    failed = search | {"upid": "UPID:pve1:1", "status": "command 'apt-get update' failed"}
    first, replay = play(
        overview("", answer("/nodes/pve1/tasks?source=all", [failed])), monkeypatch
    )
    assert "apt-get update" in first.text
    newer = search | {"upid": "UPID:pve1:2", "status": "OK", "endtime": NOW - 60}
    replay.before["/cluster/tasks"] = {"status": 200, "data": [newer]}
    assert "apt-get" not in call_tool(TOOL).text


def test_what_changes_slowly_is_not_asked_each_time(cluster: Cluster, call: Call) -> None:
    call(TOOL)
    first = {path for _, path in cluster.sent}
    cluster.sent.clear()
    call(TOOL)
    again = {path for _, path in cluster.sent}
    kept = ("/apt/versions", "/certificates/info", "/services", "/metadata?scope=versions")
    kept += ("/disks/list", "/disks/lvmthin", "/disks/zfs", "/storage", "/access/users?full=1")
    kept += ("/tasks?source=all&limit=2000", "/ceph/status", "/san/status")
    assert {path for path in first if path.endswith(kept)} == first - again
    assert len(first - again) == len(kept)


def test_a_bug_in_a_thread_is_logged_and_not_taken_for_an_answer(
    configured: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    assert isinstance(wait_for(api.submit(divmod, 1, 0), 5), ProxmoxError)
    assert wait_for(api.submit(int, 5), 5) == 5
    assert "ZeroDivisionError" in caplog.text


VERSION = Source("version", keep=HANG_TIMEOUT)


@pytest.fixture
def busy(cluster: Cluster, monkeypatch: Patch) -> Event:
    """Let there be one thread for requests, which waits for the nodes until this is set."""
    answered = Event()

    async def respond(_: web.Request) -> web.Response:
        while not answered.is_set():
            await asyncio.sleep(0.01)
        return web.json_response({"data": [{"node": "pve1"}]})

    cluster.raw["/nodes"] = respond
    monkeypatch.setattr("src.proxmox.api.MAX_REQUESTS", 1)
    return answered


def test_a_kept_request_that_was_never_sent_is_sent_the_next_time(
    cluster: Cluster, configured: dict[str, str], busy: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, nodes = View(api), Source("nodes", keep=HANG_TIMEOUT, seconds=0.1)
    first.ask(nodes, replace(VERSION, seconds=0.1))
    assert first.error(nodes)
    assert first.error(VERSION)
    busy.set()
    second, nodes = View(api, HANG_TIMEOUT), replace(nodes, seconds=HANG_TIMEOUT)
    assert second.row(replace(VERSION, seconds=HANG_TIMEOUT))["version"] == "9.1.2"
    assert second.rows(nodes) == [{"node": "pve1"}]
    assert [path for _, path in cluster.sent] == ["/api2/json/nodes", "/api2/json/version"]


def test_a_call_that_gives_up_takes_nothing_from_another_one(
    configured: dict[str, str], busy: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, second = View(api), View(api, HANG_TIMEOUT)
    first.ask(NODES, replace(VERSION, seconds=0.1))
    second.ask(replace(VERSION, seconds=HANG_TIMEOUT))
    assert first.error(VERSION)
    busy.set()
    assert second.row(VERSION)["version"] == "9.1.2"
