"""Test each refusal of a power action, also with each of its requests late or lost.

The action must still be refused, unless its entry names the request as an exception. To cover a new
refusal, add it to REFUSALS.
"""

from itertools import product
from typing import NamedTuple

import pytest

from src.models import ProxmoxError
from src.power.advice import BUSY_HA_NOTE
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response
from tests.support.overrides import ensure_response, set_machine, set_response, set_row, set_storage
from tests.support.power_states import (
    FAILED_RESUME,
    HIBERNATED,
    LOST_DISK,
    MIGRATED,
    REMOTE_LOG,
    RUNNING,
    SAVED_MEMORY,
    STOPPED,
    VM,
    accept_action,
    set_ha_state,
)
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import DAY

FAULTS = {
    "2 s": {"seconds": 2},
    "5.5 s": {"seconds": 5.5},
    "9.5 s": {"seconds": 9.5},
    "hangs": {"hangs": True},
    "not forwarded": {"status": 595, "reason": "No route to host", "data": None},
}
LOSSES = ("hangs", "not forwarded")
OWN_TASKS = ("/pve1/tasks?",)  # the replay derives them from the list of the node
NO_QUORUM = (
    set_row("/cluster/status", "type", "cluster", quorate=0),
    set_row("/cluster/ha/status/current", "type", "quorum", quorate=0),
)
OLD_DISK = set_response(f"{VM}/pending", [{"key": "scsi1", "value": "old:100/vm-100-disk-0.raw"}])
DISABLED = set_response("/storage", [{"storage": "old", "type": "dir", "disable": 1}])
MAY_SEE_OLD = set_response(
    "/access/permissions?path=/storage/old", {"/storage/old": {"Datastore.Audit": 1}}
)


class Refusal(NamedTuple):
    """A state in which an action is refused. The exceptions are parts of API paths.

    Attributes:
        limits: The requests whose loss lets the action pass, as the reference says.
        unchecked: The requests without which the action may be sent, if its answer says so.
    """

    action: str
    phrase: str
    overrides: tuple
    limits: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()


def run_task(task_type):
    return add_task_at(0, task_type, 100, status=None)


REFUSALS = {
    "a template": Refusal("start", "template", (STOPPED, set_machine("qemu/100", template=1))),
    "a lock": Refusal("shutdown", "lock", (set_machine("qemu/100", lock="snapshot"),)),
    "a paused VM": Refusal("reboot", "paused", (set_machine("qemu/100", status="paused"),)),
    "a stopped VM": Refusal("reboot", "is stopped", (STOPPED,)),
    "another action": Refusal(
        "reboot", "in progress", (run_task("qmshutdown"),), unchecked=OWN_TASKS
    ),
    "a start": Refusal("stop", "in progress", (run_task("qmstart"),), unchecked=OWN_TASKS),
    "HA is frozen": Refusal("shutdown", "freeze", (set_ha_state("freeze"),)),
    "HA is frozen, despite force": Refusal("stop", "freeze", (set_ha_state("freeze"),)),
    "HA is frozen, and it is hibernated": Refusal(
        "start", "freeze", (*HIBERNATED, set_ha_state("freeze"))
    ),
    "HA is stopping it": Refusal("start", "HA is stopping", (set_ha_state("request_stop"),)),
    "HA is moving it": Refusal("reboot", "HA is moving", (set_ha_state("migrate"),)),
    "HA is relocating it": Refusal("reboot", "HA is moving", (set_ha_state("relocate"),)),
    "HA has given up": Refusal("reboot", "state error", (set_ha_state("error"),)),
    "HA and a reboot": Refusal(
        "stop", "its lock", (set_ha_state("started"), run_task("qmreboot")), unchecked=OWN_TASKS
    ),
    "no quorum": Refusal("reboot", "no quorum", NO_QUORUM),
    "a copy": Refusal("start", "must stay off", MIGRATED, unchecked=OWN_TASKS),
    "a locked copy": Refusal(
        "start", "must stay off", (*MIGRATED, set_machine("qemu/100", lock="migrate"))
    ),
    "a copy and a clone": Refusal(
        "start",
        "must stay off",
        (
            *MIGRATED,
            add_task_at(-DAY, "qmclone", 900, log=["creating a clone of VM 900 with ID 9"]),
        ),
        unchecked=OWN_TASKS,
    ),
    "outdated memory": Refusal("start", "saved memory", (*HIBERNATED, FAILED_RESUME)),
    "memory without its lock": Refusal(
        "start", "saved memory", (STOPPED, SAVED_MEMORY), unchecked=("/pending",)
    ),
    "a running VM's memory": Refusal("reboot", "saved memory", (SAVED_MEMORY,), ("/pending",)),
    "a removed storage": Refusal(
        "reboot", "does not exist", (OLD_DISK, MAY_SEE_OLD), ("/pending", "/storage")
    ),
    "a disabled storage": Refusal(
        "reboot", "is disabled", (OLD_DISK, DISABLED), ("/pending", "/storage")
    ),
    "a lost disk": Refusal("reboot", "does not list", LOST_DISK, ("/pending", "/disks/")),
}


def try_action(patch, refusal, *faults):
    """Return the answer, and the replay that has served it."""
    overrides = (RUNNING, *refusal.overrides, accept_action(refusal.action), *faults)
    cluster = ChangingCluster(healthy_recording(*overrides))
    with patch.context() as context:
        cluster.start(context)
        try:
            text = new_client().set_machine_state("pve1", 100, refusal.action).message
        except ProxmoxError as error:
            text = str(error)
    assert cluster.clock.now <= 50.1
    return text, cluster


def break_request(cluster, path, fault):
    """The response can be a derived one, which only the replay knows."""
    response = cluster._look_up_get(path)[0] | FAULTS[fault]
    return lambda recorded: recorded["before"].update({path: response})


@pytest.mark.parametrize("name", REFUSALS)
def test_a_late_or_lost_response_does_not_silently_skip_a_refusal(monkeypatch, name):
    refusal = REFUSALS[name]
    text, healthy = try_action(monkeypatch, refusal)
    assert (refusal.phrase in text, healthy.posts) == (True, [])
    for path, fault in product(healthy.source_by_path, FAULTS):
        text, cluster = try_action(monkeypatch, refusal, break_request(healthy, path, fault))
        is_listed = fault in LOSSES and any(part in path for part in refusal.limits)
        may_be_unchecked = fault != "2 s" and any(part in path for part in refusal.unchecked)
        is_admitted = may_be_unchecked and "Not checked" in text
        assert not cluster.posts or is_listed or is_admitted, (path, fault, text)


def hang_nodes_with_backups(count):
    overrides = []
    for number in range(count):
        node = f"hung{number}"
        overrides.append(set_row("/nodes", "node", node, status="online"))
        overrides.append(add_task_at(0, "vzdump", node=node, status=None))
        overrides += [delay_response(f"/nodes/{node}/{path}", 60) for path in ("status", "lxc")]
    return overrides


def hang_task_list(recorded):
    """Only the node's whole list hangs, and /cluster/tasks has newer tasks."""
    node_list = ensure_response(recorded, "/nodes/pve1/tasks?source=all")
    own = [row for row in node_list["data"] if row.get("id") == "100"]
    set_response("/nodes/pve1/tasks?source=all&vmid=100", own)(recorded)
    set_response("/cluster/tasks", [])(recorded)
    node_list["hangs"] = True


@pytest.mark.parametrize(
    ("name", "faults", "phrase"),
    [
        ("a copy", hang_nodes_with_backups(6), "must stay off"),
        ("a copy", [hang_task_list], "Try again in a minute"),
        (
            "a lost disk",
            [
                delay_response(f"/nodes/pve1/disks/{path}", 2)
                for path in ("lvm", "list?skipsmart=1")
            ],
            "does not list",
        ),
    ],
    ids=["six hung nodes", "a late task list", "two slow disk queries"],
)
def test_several_slow_requests_do_not_skip_a_refusal(monkeypatch, name, faults, phrase):
    text, cluster = try_action(monkeypatch, REFUSALS[name], *faults)
    assert (phrase in text, cluster.posts) == (True, [])


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("a lost disk", f"{VM}/pending"),
        ("a lost disk", "/nodes/pve1/disks/lvm"),
        ("a lost disk", "/nodes/pve1/disks/list?skipsmart=1"),
        ("a disabled storage", "/storage"),
        ("a removed storage", "/access/permissions?path=/storage/old"),
    ],
)
def test_a_reboot_waits_for_a_slow_response_of_its_check(monkeypatch, name, path):
    text, cluster = try_action(monkeypatch, REFUSALS[name], delay_response(path, 6))
    assert (REFUSALS[name].phrase in text, cluster.posts) == (True, [])


def test_a_hung_storage_check_leaves_the_disk_check_its_time(monkeypatch):
    rows = [
        {"key": "scsi1", "value": "old:100/vm-100-disk-0.raw"},
        {"key": "scsi2", "value": "/dev/disk/by-id/ata-ST4000_LOST"},
    ]
    faults = set_response(f"{VM}/pending", rows), delay_response("/storage", 60)
    text, cluster = try_action(monkeypatch, REFUSALS["a lost disk"], *faults)
    assert ("does not list" in text, cluster.posts) == (True, [])


LOCAL_LOG = ["starting migration of VM 100 to node 'pve2' (10.99.0.2)"]


def test_a_guest_that_has_come_back_is_started_without_its_nodes_task_list(monkeypatch):
    came_back = STOPPED, add_task_at(-DAY, "qmigrate", 100, log=LOCAL_LOG)
    text, cluster = try_action(monkeypatch, Refusal("start", "", came_back), hang_task_list)
    assert (len(cluster.posts), "Try again" in text) == (1, False)
    assert "/nodes/pve1/tasks?source=all" not in cluster.source_by_path


def test_a_start_says_that_it_could_not_look_for_a_copy(monkeypatch):
    late = delay_response("/nodes/pve1/tasks?source=all", 5.5)
    text, cluster = try_action(monkeypatch, REFUSALS["a copy"], late)
    assert len(cluster.posts) == 1
    assert text.endswith("or whether it is the copy that a migration to another cluster has left.")


def change_during_slow_checks(first_status, change):
    def override(recorded):
        status = {"status": 200, "data": {"vmid": 100, "status": first_status, "uptime": 600}}
        recorded["before"][f"{VM}/status/current"] = status
        later = {"t": 1, "path": f"{VM}/status/current", "data": status["data"] | change}
        recorded["after"] = [status | later]
        delay_response(f"{VM}/pending", 2)(recorded)

    return override


@pytest.mark.parametrize(
    ("change", "phrase"),
    [
        ({"lock": "backup"}, "lock"),
        ({"ha": {"managed": 1, "state": "migrate"}}, "HA is moving"),
        ({"qmpstatus": "paused"}, "is paused"),
    ],
)
def test_what_changes_during_slow_checks_is_refused(monkeypatch, change, phrase):
    state = (change_during_slow_checks("running", change),)
    text, cluster = try_action(monkeypatch, Refusal("reboot", "", state))
    assert (phrase in text, cluster.posts) == (True, [])


def test_a_copy_is_refused_if_its_tasks_arrive_only_after_slow_checks(monkeypatch):
    def lose_first_task_list(recorded):
        rows = ensure_response(recorded, "/nodes/pve1/tasks?source=all")["data"]
        path = "/nodes/pve1/tasks?source=all&vmid=100"
        set_response(path, None, 595)(recorded)
        own = [row for row in rows if row.get("id") == "100"]
        recorded["after"] = [{"t": 1, "path": path, "status": 200, "data": own}]

    faults = lose_first_task_list, delay_response(f"{VM}/pending", 2)
    text, cluster = try_action(monkeypatch, REFUSALS["a copy"], *faults)
    assert ("must stay off" in text, cluster.posts) == (True, [])


def test_a_start_that_slow_checks_have_made_needless_is_not_refused(monkeypatch):
    state = (change_during_slow_checks("stopped", {"status": "running", "lock": "snapshot"}),)
    text, cluster = try_action(monkeypatch, Refusal("start", "", state))
    assert ("is already running" in text, cluster.posts) == (True, [])


def test_slow_checks_are_not_repeated_if_nothing_has_changed(monkeypatch):
    state = (change_during_slow_checks("running", {}),)
    _, cluster = try_action(monkeypatch, Refusal("reboot", "", state))
    assert (len(cluster.requests_to("/cluster/status")), len(cluster.posts)) == (1, 1)


def test_a_reboot_without_volumes_does_not_wait_for_the_nodes_storages(monkeypatch):
    def hang_after_lookup(recorded):
        path = "/cluster/resources"
        recorded["after"] = [recorded["before"][path] | {"t": 0.005, "path": path, "hangs": True}]

    status = set_response(f"{VM}/status/current", {"status": "running", "uptime": 600})
    state = status, set_response(f"{VM}/pending", []), hang_after_lookup
    _, cluster = try_action(monkeypatch, Refusal("reboot", "", state))
    (post,) = cluster.requests_to(f"{VM}/status/reboot")
    assert post.sent < 1


@pytest.mark.parametrize(
    ("action", "state", "exit_status"),
    [("start", STOPPED, "VM quit/powerdown failed - got timeout"), ("reboot", RUNNING, "OK")],
    ids=["it failed", "the VM is back"],
)
def test_a_reboot_that_is_over_holds_up_no_action(monkeypatch, action, state, exit_status):
    reboot = add_task_at(NOW - START - 10, "qmreboot", 100, status=exit_status)
    _, cluster = try_action(monkeypatch, Refusal(action, "", (state, reboot)))
    assert len(cluster.posts) == 1


def test_a_start_that_ha_queued_20_seconds_ago_is_not_sent_again(monkeypatch):
    state = STOPPED, set_ha_state("started"), add_task_at(NOW - START - 22, "hastart", 100)
    text, cluster = try_action(monkeypatch, Refusal("start", "", state))
    assert ("so this call sent nothing" in text, cluster.posts) == (True, [])


def test_a_vm_that_a_long_reboot_has_just_shut_down_is_not_reported_as_stopped(monkeypatch):
    state = STOPPED, add_task_at(NOW - START - 121, "qmreboot", 100, seconds=120)
    text, cluster = try_action(monkeypatch, Refusal("shutdown", "", state))
    assert text.startswith("A reboot of VM 100 (web) on pve1 was already in progress")
    assert cluster.posts == []


def test_a_running_reboot_is_joined_although_ha_is_stopping_the_guest(monkeypatch):
    state = set_ha_state("request_stop"), run_task("qmreboot")
    text, cluster = try_action(monkeypatch, Refusal("reboot", "", state))
    assert ("so this call sent nothing" in text, cluster.posts) == (True, [])


def test_a_guest_that_ha_is_about_to_stop_gets_the_reason_for_the_delay(monkeypatch):
    text, _ = try_action(monkeypatch, REFUSALS["HA is stopping it"])
    assert BUSY_HA_NOTE in text


ONLY_NODE_LISTS_TASKS = set_response("/cluster/tasks", [])
LOST_NODE_TASKS = set_response("/nodes/pve1/tasks?source=all", None, 595)
LOST_OWN_TASKS = set_response("/nodes/pve1/tasks?source=all&vmid=100", None, 595)
MIGRATION_LOCK = set_machine("qemu/100", lock="migrate")


@pytest.mark.parametrize("fault", [ONLY_NODE_LISTS_TASKS, LOST_OWN_TASKS], ids=["old", "lost"])
def test_a_locked_copy_is_recognised_by_its_nodes_task_list(monkeypatch, fault):
    text, _ = try_action(monkeypatch, REFUSALS["a locked copy"], fault)
    assert "must stay off" in text


def test_a_lock_without_a_known_migration_is_refused_as_a_lock(monkeypatch):
    state = STOPPED, MIGRATION_LOCK, LOST_NODE_TASKS
    text, _ = try_action(monkeypatch, Refusal("start", "", state))
    assert 'has the lock "migrate"' in text


@pytest.mark.parametrize(
    ("action", "state"),
    [
        ("shutdown", (MIGRATION_LOCK,)),
        ("start", (*MIGRATED, set_machine("qemu/100", lock="snapshot"), ONLY_NODE_LISTS_TASKS)),
    ],
    ids=["it runs", "another lock"],
)
def test_a_locked_guest_that_is_no_copy_needs_no_nodes_task_list(monkeypatch, action, state):
    text, cluster = try_action(monkeypatch, Refusal(action, "", state))
    assert "has the lock" in text
    assert not cluster.requests_to("/nodes/pve2/tasks")


def test_a_guest_without_a_name_on_an_online_node_costs_no_search_for_it(monkeypatch):
    _, cluster = try_action(monkeypatch, REFUSALS["a template"], set_machine("qemu/100", name=None))
    assert not cluster.requests_to("/cluster/backup")


@pytest.mark.parametrize(("lock", "posts"), [("mounted", 1), ("snapshot", 0)])
def test_a_list_that_was_not_needed_is_not_called_late(monkeypatch, lock, posts):
    came_back = STOPPED, add_task_at(-DAY, "qmigrate", 100), set_machine("qemu/100", lock=lock)
    text, cluster = try_action(monkeypatch, Refusal("start", "", came_back))
    assert (len(cluster.posts), "did not arrive" in text) == (posts, False)


def test_a_mounted_copy_is_refused_if_only_its_node_lists_the_migration(monkeypatch):
    def drop_migration(recorded):
        response = recorded["before"]["/cluster/tasks"]
        response["data"] = [row for row in response["data"] if row["type"] != "vzmigrate"]

    copy = (
        set_machine("lxc/200", status="stopped", uptime=0, lock="mounted"),
        add_task_at(-2 * DAY, "vzmigrate", 200, log=REMOTE_LOG),
        drop_migration,
    )
    cluster = ChangingCluster(healthy_recording(*copy))
    cluster.start(monkeypatch)
    with pytest.raises(ProxmoxError, match="must stay off"):
        new_client().set_machine_state("pve1", 200, "start")
    assert cluster.posts == []


def test_a_start_after_a_slow_status_still_warns_of_a_full_storage(monkeypatch):
    def delay_status(recorded):
        status = {"status": 200, "data": {"vmid": 100, "status": "stopped"}, "seconds": 9.5}
        recorded["before"][f"{VM}/status/current"] = status

    full = STOPPED, set_storage("local", "pve1", used=99, total=100), delay_status
    text, _ = try_action(monkeypatch, Refusal("start", "", full))
    assert 'Storage "local" is 99% full' in text
