"""Test the notice on a machine's incomplete snapshots."""

import pytest

from tests.support.overrides import set_machine, set_response
from tests.support.periods import list_section
from tests.support.scenarios import NOW

NOTICE = "has incomplete snapshots: later."


def add_incomplete_snapshot(machine, age=3600):
    snapshot = {"name": "later", "snapstate": "prepare", "snaptime": NOW - age}
    return set_response(f"/nodes/pve1/{machine}/snapshot", [snapshot, {"name": "current"}])


def list_notices(answer):
    return [line for line in list_section(answer, "Problems") if NOTICE in line]


@pytest.mark.parametrize("lock", [None, "snapshot", "snapshot-delete"])
@pytest.mark.parametrize(("machine", "command"), [("qemu/100", "qm"), ("lxc/200", "pct")])
def test_a_lookup_says_what_to_do_after_a_failed_removal(ask, machine, command, lock):
    vm_id = machine.partition("/")[2]
    state = add_incomplete_snapshot(machine), set_machine(machine, lock=lock)
    (notice,) = list_notices(ask(*state, tool="list_machines", name=vm_id))
    assert notice.endswith(
        "in Proxmox. A failed removal can lock the machine, which blocks its starts and backups "
        f"until {command} unlock {vm_id} is run on pve1. After that unlock, the machine's "
        f"owner can run {command} delsnapshot {vm_id} NAME --force, but only if the failed "
        "removal's task log says that the storage lacks the snapshot."
    )


@pytest.mark.parametrize(
    ("lock", "arguments"), [("suspending", {"name": "100"}), (None, {"details": True})]
)
def test_another_lock_or_a_longer_list_gets_no_commands(ask, lock, arguments):
    state = add_incomplete_snapshot("qemu/100"), set_machine("qemu/100", lock=lock)
    (notice,) = list_notices(ask(*state, tool="list_machines", **arguments))
    assert notice.endswith("them in Proxmox.")


def test_a_snapshot_is_to_be_removed_only_if_no_task_is_removing_it(ask):
    (notice,) = list_notices(
        ask(add_incomplete_snapshot("qemu/100"), tool="list_machines", name="100")
    )
    assert f"{NOTICE} Unless a task is removing them now, remove them in Proxmox." in notice


@pytest.mark.parametrize(("age", "count"), [(-5, 0), (50, 0), (70, 1), (-3600, 1)])
def test_a_snapshot_that_has_just_begun_is_omitted(ask, age, count):
    answer = ask(add_incomplete_snapshot("qemu/100", age), tool="list_machines", name="100")
    assert len(list_notices(answer)) == count
    assert answer.data["machines"][0].get("incomplete_snapshots", 0) == count
