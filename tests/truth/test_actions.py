"""Generated actions leave the same tasks and logs as on a real cluster."""

import json
import re
from collections.abc import Callable
from random import Random
from typing import NamedTuple

import pytest

from tests.truth import recorded
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, FOREVER, ROOT, BackupJob, Guest, History, Node
from tests.truth.cluster.simulation import Simulation

USER = "alice@pve"


class Example(NamedTuple):
    """An action on a guest, and where a recording has the same action."""

    action: Callable[[Simulation, Guest], None]
    recording: str
    first_upid: str  # a part of the UPID with which the action begins
    kind: str = "qemu"
    ha_state: str | None = None
    is_running: bool = True
    seconds: int = 20  # within which the action's tasks began


def _reboot_node(sim: Simulation, guest: Guest) -> None:
    node_actions.shut_down(sim, sim.history.nodes[guest.node], 30)


def _shut_down_node(sim: Simulation, guest: Guest) -> None:
    node_actions.shut_down(sim, sim.history.nodes[guest.node], FOREVER)


def _begin_maintenance(sim: Simulation, guest: Guest) -> None:
    node_actions.begin_maintenance(sim, sim.history.nodes[guest.node])


def _cut_power(sim: Simulation, guest: Guest, seconds: int = 60) -> None:
    node_actions.lose_power(sim, sim.history.nodes[guest.node], seconds)


def _run_job_in_stop_mode(sim: Simulation, guest: Guest) -> None:
    sim.history.job = BackupJob(2, "stop", ())
    guest_actions.create(sim, guest.node, USER, "lxc", starts=False)
    del sim.history.tasks[-1]  # a job's task has no ID if it has several guests
    backups.run_job(sim)


HA_MOVES = "states/moved-and-stopped-through-ha"
EXAMPLES = {
    "creation with a start": Example(
        lambda sim, _: guest_actions.create(sim, "pve1", ROOT, "lxc", starts=True),
        "states/job-failed-schedule-late",
        ":vzcreate:101:",
    ),
    "reboot of a VM": Example(
        lambda sim, guest: guest_actions.reboot(sim, guest, USER),
        "9.2/vm-reboot",
        "6B083197:qmreboot:100:",
    ),
    "reboot of a container": Example(
        lambda sim, guest: guest_actions.reboot(sim, guest, USER),
        "ct-reboot",
        ":vzreboot:200:",
        kind="lxc",
    ),
    "shutdown that precedes a reboot": Example(
        lambda sim, guest: guest_actions.stop_before_reboot(sim, guest, USER, USER),
        "periods/concurrent-power-calls",
        "6CC6456B:qmshutdown:111:",
    ),
    "live migration": Example(
        lambda sim, guest: guest_actions.migrate(sim, guest, USER, "pve2"),
        HA_MOVES,
        ":qmigrate:201:",
    ),
    "offline migration": Example(
        lambda sim, guest: guest_actions.migrate(sim, guest, ROOT, "pve2"),
        "states/stopped-then-migrated",
        ":qmigrate:142:",
        is_running=False,
    ),
    "migration through HA": Example(
        lambda sim, guest: guest_actions.migrate(sim, guest, USER, "pve2"),
        HA_MOVES,
        ":hamigrate:200:",
        ha_state="started",
    ),
    "shutdown through HA": Example(
        lambda sim, guest: guest_actions.stop(sim, guest, USER),
        HA_MOVES,
        ":hastop:202:",
        ha_state="started",
    ),
    "start through HA": Example(
        lambda sim, guest: guest_actions.start(sim, guest, USER),
        "ha-start",
        "6B0756C9:hastart:400:",
        ha_state="stopped",
        is_running=False,
    ),
    "reboot of a VM under HA": Example(
        lambda sim, guest: guest_actions.reboot(sim, guest, USER),
        "ha-shutdown",
        "6B0756A0:qmreboot:400:",
        ha_state="started",
    ),
    "bulk start": Example(
        lambda sim, guest: node_actions.bulk_start(sim, sim.history.nodes["pve1"], USER, [guest]),
        "periods/bulk-actions",
        ":startall::bob",
        is_running=False,
        seconds=5,
    ),
    "reboot of a node": Example(_reboot_node, "states/after-node-reboot", ":stopall:", seconds=90),
    "reboot of a node under HA": Example(
        _reboot_node, recorded.FAILOVER, "6B2F4FA8:stopall:", ha_state="started", seconds=120
    ),
    "failover after a shutdown": Example(
        _shut_down_node, recorded.FAILOVER, "6B2F5173:stopall:", ha_state="started", seconds=90
    ),
    "maintenance with a VM": Example(
        _begin_maintenance, recorded.FAILOVER, "6B2F4AF3:qmigrate:", ha_state="started"
    ),
    "maintenance with a container": Example(
        _begin_maintenance, recorded.FAILOVER, "6B2F4AF3:vzshutdown:", "lxc", "started"
    ),
    "backup in stop mode": Example(
        _run_job_in_stop_mode, "states/morning-after-stop-mode-backup", "6B36FA91:vzdump:"
    ),
}


def run(example: Example) -> tuple[History, list[str]]:
    """Run an action in a cluster with one guest. Return the UPIDs that the action added."""
    nodes = {name: Node(name) for name in ("pve1", "pve2", "pve3")}
    sim = Simulation(History(9, EARLIEST_NOW - DAY, EARLIEST_NOW, nodes), Random(1))
    for node in nodes.values():
        node_actions.boot(sim, node)
    guest = guest_actions.create(sim, "pve1", USER, example.kind, example.is_running)
    guest.ha_state, guest.onboot = example.ha_state, True
    earlier = len(sim.history.tasks)
    example.action(sim, guest)
    sim.run_until(EARLIEST_NOW)
    return sim.history, [task.upid for task in sim.history.tasks[earlier:]]


def outline(upids: list[str]) -> list[tuple[str, bool, bool]]:
    """Outline the tasks of the first guest, and the first node's tasks that have no ID.

    Each has its type, whether root@pam ran it, and whether it ran on the first task's node.
    """
    tasks = [recorded.UPID.fullmatch(upid).group(1, 5, 6, 7) for upid in upids]
    first_node = tasks[0][0]
    vm_id = tasks[0][2] or next(id_ for _, type_, id_, _ in tasks if type_.startswith("qm"))
    return [
        (type_, user == ROOT, node == first_node)
        for node, type_, id_, user in tasks
        if id_ == vm_id or (not id_ and node == first_node)
    ]


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_action_leaves_the_recorded_sequence_of_tasks(name: str) -> None:
    example = EXAMPLES[name]
    generated = outline(run(example)[1])
    real = outline(recorded.list_upids(example.recording, example.first_upid, example.seconds))
    assert generated == real


def test_the_only_trace_of_an_ha_recovery_is_a_start_on_another_node() -> None:
    example = Example(
        lambda sim, guest: _cut_power(sim, guest, FOREVER), "", "", ha_state="started"
    )
    (generated,) = run(example)[1]
    (real,) = (
        row["upid"]
        for row in recorded.load_responses("9.2/node-dies")["/cluster/tasks"]
        if row["id"] == "400" and row["node"] != "pve3" and row["starttime"] > 1795699980
    )
    assert outline([generated]) == outline([real])
    assert not generated.startswith("UPID:pve1:")


def test_ha_moves_a_guest_back_after_the_maintenance() -> None:
    def maintain(sim: Simulation, guest: Guest) -> None:
        _begin_maintenance(sim, guest)
        node_actions.end_maintenance(sim, sim.history.nodes["pve1"])

    _, upids = run(Example(maintain, "", "", "lxc", "started"))
    real = recorded.list_upids(recorded.FAILOVER, "6B2F4AF3:vzshutdown:", 240)
    assert outline(upids) == outline(real)


def test_a_shutdown_waits_until_ha_has_moved_the_guests_away() -> None:
    def shut_down_slowly(sim: Simulation, guest: Guest) -> None:
        sim.history.shutdown_policy = "migrate"
        node_actions.shut_down(sim, sim.history.nodes["pve1"], FOREVER, migration_seconds=900)

    history, _ = run(Example(shut_down_slowly, "", "", ha_state="started"))
    stopall, migration, start = history.tasks[-3:]
    assert (stopall.type, migration.type, start.type) == ("stopall", "qmigrate", "qmstart")
    assert stopall.span.end + 900 < migration.span.end < history.nodes["pve1"].uptimes[-1].end


def test_a_job_without_its_storage_fails_on_that_node_and_logs_only_the_error() -> None:
    def run_job(sim: Simulation, guest: Guest) -> None:
        sim.history.nodes["pve1"].has_backup_storage = False
        _run_job_in_stop_mode(sim, guest)

    history, _ = run(Example(run_job, "", ""))
    failed, *others = (task for task in history.tasks if task.type == "vzdump")
    (real,) = (
        t for t in json.loads(recorded.read_text(recorded.FAILOVER)) if "vzdump" in t["upid"]
    )
    assert failed.upid.split(":")[5:] == real["upid"].split(":")[5:]  # type, ID and user
    assert (failed.status, failed.log) == (real["status"], [line["t"] for line in real["log"]])
    assert [task.status for task in others] == ["OK", "OK"]


def test_a_backup_that_dies_with_its_node_ends_when_the_node_is_back() -> None:
    def cut_power_during_backup(sim: Simulation, guest: Guest) -> None:
        backups.back_up_manually(sim, guest, USER)
        sim.wait(10, 10)
        _cut_power(sim, guest)

    history, _ = run(Example(cut_power_during_backup, "", ""))
    (generated,) = (task for task in history.tasks if task.type == "vzdump")
    responses = recorded.load_responses("states/lock-of-a-backup-while-its-node-boots")
    (real,) = (
        row
        for row in responses["/cluster/tasks"]
        if row["user"] == USER and row["type"] == "vzdump"
    )
    assert generated.status == real["status"]
    assert generated.span.end > history.nodes["pve1"].uptimes[-1].start


def test_a_upid_has_the_uptime_of_its_node() -> None:
    history, upids = run(EXAMPLES["reboot of a node"])
    responses = recorded.load_responses("periods/id-reused")
    real_boot = responses["/nodes/pve1/time"]["time"] - responses["/nodes/pve1/status"]["uptime"]
    for upid, boot in (
        (upids[-1], history.nodes["pve1"].uptimes[-1].start),
        (responses["/cluster/tasks"][0]["upid"], real_boot),
    ):
        uptime, start = (int(part, 16) for part in recorded.UPID.fullmatch(upid).group(3, 4))
        assert start - uptime / 100 == pytest.approx(boot, abs=10)


def _mask(line: str) -> str:
    return re.sub(r"\d+|(?<=Name: ).*|(?<=new backup job: vzdump ).*", "#", line)


@pytest.mark.parametrize(
    "name",
    [
        *("live migration", "migration through HA", "start through HA", "backup in stop mode"),
        *("maintenance with a VM", "maintenance with a container"),
    ],
)
def test_the_lines_of_a_log_are_recorded_lines(name: str) -> None:
    history, _ = run(EXAMPLES[name])
    logs = [task.log for task in history.tasks if task.type != "hamigrate"]  # none is recorded
    real = recorded.list_log_lines(EXAMPLES[name].recording, "periods/quiet-evening")
    assert {_mask(line) for log in logs for line in log} <= set(map(_mask, real))
