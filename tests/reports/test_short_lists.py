"""Test what only a short list says: storages, Start at boot, snapshots, and who holds a lock."""

from typing import Any
from urllib.parse import urlencode

from tests.support.cluster import Cluster
from tests.support.mcp_client import Call, Patch, call_tool
from tests.support.overrides import Override, answer, resource, row
from tests.support.replay import Row, key, recording
from tests.support.scenarios import NOW as AT_REST
from tests.support.scenarios import Scenario, healthy_scenario
from tests.support.tasks import HOUR, backup, shutdown, task
from tests.support.transcripts import assert_golden, play

TOOL = "list_machines"
NOW = 1_798_034_400
TASKS = "/cluster/tasks"


def configured(*vm_ids: int) -> Override:
    """Let pve1 have these recorded machines alone, with their configurations and snapshots."""

    def override(recorded: Row) -> None:
        before = recorded["before"]
        recorded["now"] = NOW
        backup(NOW - 2 * HOUR, *vm_ids)(recorded)
        for told in recording("causes/config")["answers"]:
            before.setdefault(key(f"{told['path']}?{urlencode(told['query'])}"), told)
        for kind in ("qemu", "lxc"):
            rows = [
                {"vmid": vm_id, "name": f"why{vm_id}", "status": "stopped", "cpus": 1}
                for vm_id in vm_ids
                if (kind == "lxc") == (vm_id == 714)
            ]
            answer(f"/nodes/pve1/{kind}", rows)(recorded)
            for each in rows:
                shutdown(each["vmid"], kind, "pve1", NOW - 3 * HOUR)(recorded)

    return override


def vm(vm_id: int, **changes: Any) -> Override:
    return row("/nodes/pve1/qemu", "vmid", vm_id, **changes)


def short(title: str, *overrides: Override, **arguments: str) -> Scenario:
    return healthy_scenario(title, TOOL, *overrides, **({"name": "why"} | arguments))


def running(vm_id: str, **more: Any) -> Row:
    upid = f"UPID:pve1:00001000:00001000:{NOW - 3600:08X}:vzdump:{vm_id}:root@pam:"
    task = {"upid": upid, "type": "vzdump", "id": vm_id, "node": "pve1", "user": "root@pam"}
    return task | {"starttime": NOW - 3600} | more


def joined(*old: int) -> list[Override]:
    """Let pve3 have joined the cluster an hour ago, and destroyed its own VMs before that."""
    began = AT_REST - HOUR
    kinds = {f"{vm_id}": "qmdestroy" for vm_id in old} | {"": "clusterjoin"}
    return [
        task(
            {"upid": f"UPID:pve3:{n}:{kind}:{id_}:", "node": "pve3", "type": kind, "id": id_}
            | {"user": "root@pam", "status": "OK", "starttime": began + n, "endtime": began + n},
            [],
        )
        for n, (id_, kind) in enumerate(kinds.items())
    ]


def failed(kind: str, minutes: int, why: str) -> Override:
    """Let VM 100 have had a task that failed so many minutes ago."""
    began = AT_REST - 60 * minutes
    row = {"upid": f"UPID:pve1:{began}:{kind}:100:", "node": "pve1", "type": kind, "id": "100"}
    times = {"starttime": began, "endtime": began + 5}
    log = [{"t": f"ERROR: {why}"}, {"t": "TASK ERROR: migration aborted"}]
    return task(row | times | {"user": "root@pam", "status": "migration aborted"}, log)


def started(hours: int) -> Override:
    """Let VM 400, which HA manages, have been started so many hours ago."""
    began = AT_REST - hours * HOUR
    row = {"upid": f"UPID:pve3:{began}", "node": "pve3", "type": "qmstart", "id": "400"}
    times = {"starttime": began, "endtime": began + 3}
    return task(row | times | {"user": "root@pam", "status": "OK"}, [])


def destroyed(recorded: Row) -> None:
    """Let somebody have destroyed VM 100 an hour ago."""
    for path in ("/cluster/resources", "/nodes/pve1/qemu"):
        told = recorded["before"][path]
        told["data"] = [each for each in told["data"] if each.get("vmid") != 100]
    about = {"upid": "UPID:pve1:1", "node": "pve1", "type": "qmdestroy", "id": "100"}
    times = {"starttime": AT_REST - HOUR, "endtime": AT_REST - HOUR + 3}
    task(about | times | {"user": "ops@pve", "status": "OK"}, [])(recorded)


FROZEN = {"status": "running", "qmpstatus": "io-error"}
SCENARIOS = [
    short(
        "disks, Start at boot and snapshots",
        configured(700, 705, 706, 714),
        vm(700, status="running"),
    ),
    short(
        "a backup holds one lock, and nothing the other",
        configured(705, 706),
        vm(705, lock="backup"),
        vm(706, lock="snapshot"),
        answer(TASKS, [running("")]),
    ),
    short(
        "another machine is cloned to it",
        configured(706),
        vm(706, lock="clone"),
        answer(TASKS, [running("700", type="qmclone")]),
    ),
    short(
        "one of its snapshots is not complete",
        configured(706),
        row("/nodes/pve1/qemu/706/snapshot", "name", "later", snapstate="prepare"),
    ),
    short(
        "that snapshot is being made",
        configured(706),
        vm(706, lock="snapshot"),
        answer(TASKS, [running("706", type="qmsnapshot")]),
        row("/nodes/pve1/qemu/706/snapshot", "name", "later", snapstate="prepare"),
    ),
    short(
        "the backup of a container removes its snapshot",
        row("/nodes/pve1/lxc", "vmid", 201, lock="snapshot-delete"),
        answer(TASKS, [running("")]),
        name="201",
    ),
    short("a VM that hibernates is locked", configured(706), vm(706, lock="suspended")),
    short(
        "no right to see tasks",
        configured(706),
        vm(706, lock="backup"),
        answer(TASKS, []),
    ),
    short(
        "it froze a moment ago, and the cluster does not know yet",
        answer("/nodes/pve1/qemu/100/status/current", FROZEN),
        name="web",
    ),
    short("HA has started it twice", started(5), started(1), name="app"),
    short("it runs, but is sought among others", started(5), name="400", status="stopped"),
    short("it was destroyed", destroyed, name="100"),
    short("a new node had another VM with its id", *joined(105), name="105"),
    short(
        "ZFS's cache takes memory that it needs",
        resource("storage/pve1/local", plugintype="zfspool"),
        row("/nodes", "node", "pve1", mem=23 << 30),
        vm(105, maxmem=4 << 30),
        name="105",
    ),
    short(
        "it could not be moved today, nor two days ago",
        failed("qmigrate", 10, "can't migrate local disk 'local:100/vm-100-disk-0.raw'"),
        failed("hamigrate", 2 * 24 * 60, "no such node"),
        name="web",
    ),
]


def test_what_short_lists_know_is_reviewed(monkeypatch: Patch) -> None:
    assert_golden("short-lists", SCENARIOS, monkeypatch)


def test_each_half_says_how_old_the_oldest_snapshot_is(monkeypatch: Patch) -> None:
    found, _ = play(SCENARIOS[0], monkeypatch)
    (machine,) = (each for each in found.data["machines"] if each["vm_id"] == 706)
    assert (machine["snapshots"], machine["oldest_snapshot"]) == (2, 1_798_034_178)
    assert f"2 snapshots, the oldest of {machine['oldest_snapshot_time']}" in found.text


def test_a_changed_option_shows_in_the_next_list(monkeypatch: Patch) -> None:
    path = "/nodes/pve1/qemu/706/config"
    scenario = short("", configured(706), answer(path, {"onboot": 0}))
    found, replay = play(scenario, monkeypatch)
    assert "no start at boot" in found.text
    replay.before[path]["data"]["onboot"] = 1
    replay.clock.sleep(15)
    assert ", starts at boot" in call_tool(TOOL, name="why").text


def test_a_detail_that_fails_leaves_the_others(monkeypatch: Patch) -> None:
    odd = answer("/nodes/pve1/qemu/706/snapshot", [{"name": "current"}, {"snapstate": "?"}])
    found, _ = play(short("", configured(706), odd), monkeypatch)
    assert "706 why706" in found.text
    assert "disks on local" in found.text
    assert "some details (an unexpected answer from Proxmox" in found.text


def test_only_nodes_that_booted_in_the_last_day_are_told(call: Call, demo: Cluster) -> None:
    assert "Booted" not in call(TOOL, name="web").text
    demo.pve.nodes["pve1"]["usage"]["uptime"] = 7200
    assert "Booted: pve1 at about" in call(TOOL, name="web").text
