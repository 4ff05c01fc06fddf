"""Test that a filtered list does not pass its machines' part of an action off as the whole."""

import pytest

from tests.support.backup_nights import LAST_NIGHT, PVE1_MACHINES
from tests.support.events import ALICE, add_task_at
from tests.support.overrides import set_machine, set_row
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_task

FAILED_RUN = add_backup_task(LAST_NIGHT, *PVE1_MACHINES, _101="no space")
FAILURE = 'failed to back up VM 101 (files): "no space"'


def get_event_text(answer):
    (event,) = answer.data["timeline"]
    return event["text"]


@pytest.mark.parametrize("period", [{}, {"since": "1d"}], ids=str)
def test_a_list_by_tag_names_the_machines_that_a_failed_job_backed_up(ask_in_the_morning, period):
    tags = [
        set_row(path, "vmid", vm_id, tags="shop")
        for path in ("/cluster/resources", "/nodes/pve1/qemu")
        for vm_id in (100, 101)
    ]
    text = get_event_text(ask_in_the_morning(FAILED_RUN, *tags, tag="shop", **period))
    assert text.endswith(f"{FAILURE}; backed up VM 100 (db) on pve1.")


@pytest.mark.parametrize(
    "arguments", [{"tool": "list_infrastructure"}, {}, {"node": "pve1"}], ids=str
)
def test_an_answer_with_the_whole_job_counts_its_machines(ask_in_the_morning, arguments):
    text = get_event_text(ask_in_the_morning(FAILED_RUN, since="1d", **arguments))
    assert text.endswith(f"{FAILURE}; backed up 5 machines on pve1.")


def add_tagged_vms(vm_ids):
    overrides = []
    for vm_id in vm_ids:
        fields = {"name": "app", "status": "running", "node": "pve1", "tags": "shop"}
        overrides += [
            set_row("/cluster/resources", "id", f"qemu/{vm_id}", vmid=vm_id, type="qemu", **fields),
            set_row("/nodes/pve1/qemu", "vmid", vm_id, **fields),
        ]
    return overrides


def test_too_many_names_become_a_count_of_the_listed_machines(ask):
    run = add_backup_task(NOW - HOUR, *range(120, 140), _120="no space")
    answer = ask(
        *add_tagged_vms(range(120, 132)), run, tool="list_machines", tag="shop", since="2h"
    )
    assert "; backed up 11 of the listed machines on pve1." in answer.text


def test_a_list_by_tag_names_its_machines_in_a_bulk_start(ask):
    starts = [add_task_at(1, "qmstart", vm_id) for vm_id in range(120, 127)]
    state = *add_tagged_vms(range(120, 125)), add_task_at(0, "startall", seconds=9), *starts
    names = ", ".join(f"VM {vm_id} (app)" for vm_id in range(120, 125))
    answer = ask(*state, tool="list_machines", tag="shop", since="2h")
    assert f"{ALICE} started {names} in a bulk start" in answer.text
    assert f"{ALICE} started 7 machines in a bulk start" in ask(*state).text


def test_the_clones_of_a_listed_template_are_not_called_listed(ask):
    clones = [
        add_task_at(n, "qmclone", 100, log=[f"creating a clone of VM 100 with ID {500 + n}"])
        for n in range(11)
    ]
    answer = ask(set_machine("qemu/100", template=1), *clones, tool="list_machines", name="100")
    assert "cloned VM 100 (web) to 11 machines" in answer.text
