"""Test the unused disks in lists with details."""

import pytest

from src.reports.machines.details.storage_totals import COVERAGE_NOTE
from tests.support.overrides import NODES, set_machine, set_response
from tests.support.periods import list_section
from tests.support.scenarios import HOUR, NOW
from tests.support.tasks import add_backup_task

NOTE = (
    "An unused disk is in a machine's configuration, but that machine has not attached it, and "
    "does not back it up. Before removing it, check that no other guest has it attached. Removing "
    "it erases its data, which may exist nowhere else."
)
SUMMARY = "Disks and snapshots"


def set_config(machine="qemu/100", **options):
    """Give a running machine on pve1 one attached disk on the storage local, and these options."""
    slot = "scsi0" if machine.startswith("qemu") else "rootfs"
    config = {"onboot": 1, "ostype": "l26", slot: "local:root,size=8G"} | options
    return set_response(f"/nodes/pve1/{machine}/config?current=1", config)


def set_vms(count, **options):
    """Replace all machines with running VMs that are backed up, and that have these options."""
    vm_ids = range(100, 100 + count)
    usage = {"cpu": 0.1234, "cpus": 4, "mem": 3 << 30, "maxmem": 4 << 30, "uptime": 500 * HOUR}
    rows = [{"vmid": n, "name": f"app-{n}", "status": "running"} | usage for n in vm_ids]
    return (
        set_response("/cluster/resources", []),
        *(set_response(f"/nodes/{node}/{kind}", []) for node in NODES for kind in ("qemu", "lxc")),
        set_response("/nodes/pve1/qemu", rows),
        add_backup_task(NOW - 2 * HOUR, *vm_ids),
        *(set_config(f"qemu/{vm_id}", **options) for vm_id in vm_ids),
    )


def mentions_unused_disks(answer):
    return "unused" in f"{answer.text} {answer.data}".replace(COVERAGE_NOTE, "").lower()


def look_up(ask, machine, **options):
    answer = ask(set_config(machine, **options), tool="list_machines", name=machine[-3:])
    return answer, answer.data["machines"][0]


@pytest.mark.parametrize("name", ["qemu/100", "lxc/200"])
def test_an_unused_disk_changes_only_its_own_field_and_note(ask, name):
    before, plain = look_up(ask, name)
    answer, machine = look_up(ask, name, unused0=f"local-lvm:vm-{name[-3:]}-disk-0")
    assert "; Unused disks: unused0 on local-lvm;" in answer.text
    assert machine == plain | {"unused_disks": ["unused0 on local-lvm"]}
    assert set(answer.data["notes"]) ^ set(before.data["notes"]) == {NOTE}
    assert not mentions_unused_disks(before)


def test_a_long_list_of_unused_disks_is_shortened_but_has_every_storage(ask):
    disks = {f"unused{number}": f"local-lvm:vm-100-disk-{number}" for number in range(40)}
    answer, machine = look_up(ask, "qemu/100", **disks, unused40="nas:100/vm-100-disk-0.raw")
    assert machine["unused_disks"] == [
        *(f"unused{number} on local-lvm" for number in range(10)),
        "30 more on local-lvm",
        "1 more on nas",
    ]
    assert f"Unused disks: {', '.join(machine['unused_disks'])};" in answer.text


def test_the_saved_memory_of_a_vm_is_not_an_unused_disk(ask):
    _, machine = look_up(ask, "qemu/100", vmstate="local:100/vm-100-state-suspend.raw")
    assert "unused_disks" not in machine


@pytest.mark.parametrize(
    ("count", "details"), [(2, False), (4, False), (10, False), (11, True), (50, True)]
)
def test_a_list_with_details_has_each_unused_disk_and_one_note(ask, count, details):
    answer = ask(*set_vms(count, unused0="local-lvm:old"), tool="list_machines", details=details)
    assert answer.text.count("unused0 on local-lvm") == count
    disks = [machine["unused_disks"] for machine in answer.data["machines"]]
    assert disks == [["unused0 on local-lvm"]] * count
    assert list_section(answer, "Notes").count(NOTE) == answer.data["notes"].count(NOTE) == 1


@pytest.mark.parametrize(("count", "details"), [(11, False), (101, True)])
def test_a_list_without_details_has_no_unused_disks(ask, count, details):
    answer = ask(*set_vms(count, unused0="local-lvm:old"), tool="list_machines", details=details)
    assert not mentions_unused_disks(answer)


def test_a_long_list_names_the_machines_with_unused_disks_on_each_storage(ask):
    before = ask(set_config(), set_config("lxc/200"), tool="list_machines", details=True)
    answer = ask(
        set_config(unused0="local-lvm:vm-100-disk-0", unused1="local-lvm:vm-100-disk-1"),
        set_config("lxc/200", unused0="local-lvm:vm-200-disk-0", unused1="local:200/old.raw"),
        tool="list_machines",
        details=True,
    )
    lines = [
        'Disks on storage "local" are listed as unused by CT 200 (ct).',
        'Disks on storage "local-lvm" are listed as unused by VM 100 (web), CT 200 (ct).',
    ]
    assert list_section(answer, SUMMARY) == list_section(before, SUMMARY) + lines
    assert set(answer.data["notes"]) ^ set(before.data["notes"]) == {*lines, NOTE}
    for machine in answer.data["machines"]:
        machine.pop("unused_disks", None)
    assert answer.data["machines"] == before.data["machines"]
    assert not mentions_unused_disks(before)


def test_a_disk_that_another_vm_has_attached_is_unused_only_for_its_owner(ask):
    volume = "local-lvm:vm-100-disk-1"
    state = set_config(unused0=volume), set_config("qemu/112", scsi1=volume)
    notes = ask(*state, tool="list_machines", details=True).data["notes"]
    assert 'Disks on storage "local-lvm" are listed as unused by VM 100 (web).' in notes
    assert NOTE in notes


def test_an_unused_disk_on_a_removed_storage_is_not_said_to_take_space(ask):
    answer, _ = look_up(ask, "qemu/100", unused0="removed:vm-100-disk-0")
    (note,) = (note for note in answer.data["notes"] if "unused" in note)
    assert "space" not in note


def test_a_storages_name_cannot_end_its_quotation(ask):
    answer = ask(set_config(unused0='nas". Stop it:old'), tool="list_machines", details=True)
    line = """Disks on storage "nas'. Stop it" are listed as unused by VM 100 (web)."""
    assert line in list_section(answer, SUMMARY)


@pytest.mark.parametrize("template", [0, 1])
def test_a_stopped_vm_and_a_template_have_their_unused_disks_too(ask, template):
    answer = ask(
        set_machine("qemu/101", status="stopped", template=template),
        set_response("/nodes/pve1/qemu/101/config", {"unused0": "local-lvm:vm-101-disk-0"}),
        tool="list_machines",
        details=True,
    )
    (machine,) = (row for row in answer.data["machines"] if "unused_disks" in row)
    assert (machine["vm_id"], machine["unused_disks"]) == (101, ["unused0 on local-lvm"])
    assert 'Disks on storage "local-lvm" are listed as unused by VM 101 ' in answer.text


def test_no_configuration_is_read_from_a_node_that_did_not_list_its_vms(ask):
    answer = ask(
        set_config(unused0="local-lvm:vm-100-disk-0"),
        set_response("/nodes/pve1/qemu", None, 500),
        tool="list_machines",
        details=True,
    )
    assert not mentions_unused_disks(answer)
    assert "Storages are unknown for " in answer.text


def test_an_incomplete_configuration_gives_no_unused_disks(ask):
    config = set_config(lock="destroyed", unused0="local-lvm:vm-100-disk-0")
    assert not mentions_unused_disks(ask(config, tool="list_machines", details=True))


@pytest.mark.parametrize("count", [51, 100])
def test_over_50_machines_keep_their_rows_and_rely_on_the_line_for_the_storage(ask, count):
    answer = ask(*set_vms(count, unused0="local-lvm:old"), tool="list_machines", details=True)
    vm_ids = ", ".join(map(str, range(100, 100 + count)))
    assert (
        f'Disks on storage "local-lvm" are listed as unused by machines {vm_ids}.'
        in answer.data["notes"]
    )
    assert len(answer.data["machines"]) == answer.text.count("| unused0 on local-lvm |") == count
    assert not any("unused_disks" in machine for machine in answer.data["machines"])
