"""Test that the warning about an inactive storage names the VMs with an ISO from that storage."""

import pytest

from src.diagnostics.rules.storage.inactive_storages import STALE_MOUNT_HINT
from tests.support.faults import delay_response
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_storage,
)
from tests.support.periods import build_recorded_call, list_section
from tests.support.transcripts import run_scenario

ISO = "nas:iso/debian-13.iso,media=cdrom,size=2M"
RUNNING_VM = "/nodes/pve/qemu/101/config?current=1"  # recorded with that ISO in ide2
STOPPED_VM = "/nodes/pve/qemu/103/config"
NEXT_STEP = f"Run pvesm status on pve. {STALE_MOUNT_HINT}"
PLAIN_WARNING = f'WARNING: Storage "nas" (nfs) is inactive on pve. {NEXT_STEP}'
ISO_WARNING = (
    'WARNING: Storage "nas" (nfs) is inactive on pve. VM 101 (db) has an ISO from this storage in '
    "ide2, so its next start, also in a reboot, can fail without the storage. "
    f"{NEXT_STEP}"
)


def set_drives(path, **drives):
    return lambda recorded: ensure_response(recorded, path)["data"].update(drives)


def grow_host_to(count):
    """Add stopped VMs to the seven recorded machines."""
    for vm_id in range(500, 500 + count - 7):
        yield set_resource(f"qemu/{vm_id}", type="qemu", vmid=vm_id, node="pve", status="stopped")
        yield set_row("/nodes/pve/qemu", "vmid", vm_id, status="stopped")


def find_warning(answer, storage="nas"):
    start = f'WARNING: Storage "{storage}"'
    (warning,) = (line for line in list_section(answer, "Problems") if line.startswith(start))
    return warning


@pytest.fixture
def run(monkeypatch):
    """Provide a function that returns the answer and the replay for a host whose NAS is off."""

    def run(*overrides, tool="list_machines", **arguments):
        call = build_recorded_call("lost-nas/nfs-gone-later", 3, *overrides, tool=tool, **arguments)
        return run_scenario(call, monkeypatch)

    return run


@pytest.mark.parametrize("filters", [{"name": "101"}, {"node": "pve"}, {}], ids=str)
def test_a_short_list_says_that_the_next_start_can_fail(run, filters):
    answer, _ = run(**filters)
    assert find_warning(answer) == ISO_WARNING
    assert ISO_WARNING in answer.data["notes"]


def test_a_storage_without_guest_disks_counts(run):
    answer, _ = run(set_storage("nas", content="iso"), name="101")
    assert find_warning(answer) == ISO_WARNING


def test_running_and_stopped_vms_share_the_sentence(run):
    answer, _ = run(set_drives(STOPPED_VM, ide2=ISO, sata0=ISO))
    assert find_warning(answer) == (
        'WARNING: Storage "nas" (nfs) is inactive on pve. These VMs have an ISO from this storage, '
        "so their next start, also in a reboot, can fail without the storage: VM 101 (db) in ide2, "
        f"VM 103 (legacy) in ide2 and sata0. {NEXT_STEP}"
    )


def test_each_storage_names_only_the_drives_with_its_isos(run):
    answer, _ = run(set_drives(RUNNING_VM, sata0=ISO.replace("nas:", "smb:")), node="pve")
    assert find_warning(answer) == ISO_WARNING
    assert "VM 101 (db) has an ISO from this storage in sata0, " in find_warning(answer, "smb")


@pytest.mark.parametrize(
    "drive",
    [
        "none,media=cdrom",
        "cdrom,media=cdrom",
        ISO.replace("nas:", "local:"),
        "nas:101/vm-101-cloudinit.qcow2,media=cdrom",
        "nas:101/vm-101-disk-0.raw,size=4G",
    ],
)
def test_a_drive_without_an_iso_from_the_storage_is_left_out(run, drive):
    answer, _ = run(set_drives(RUNNING_VM, ide2=drive))
    assert find_warning(answer) == PLAIN_WARNING


def test_a_template_is_left_out(run):
    answer, _ = run(
        set_drives(STOPPED_VM, ide2=ISO), set_machine("qemu/103", template=1), name="103"
    )
    assert find_warning(answer) == PLAIN_WARNING


@pytest.mark.parametrize("filters", [{"name": "101"}, {"node": "pve", "status": "on"}], ids=str)
def test_a_vm_that_is_not_listed_is_left_out(run, filters):
    answer, _ = run(set_drives(STOPPED_VM, ide2=ISO), **filters)
    assert find_warning(answer) == ISO_WARNING


@pytest.mark.parametrize("is_active", [True, False])
def test_a_vm_counts_only_if_the_storage_is_inactive_on_its_node(ask, is_active):
    nas = {"type": "nfs", "shared": 1, "content": "images,iso"}
    answer = ask(
        set_row("/nodes/pve1/storage", "storage", "nas", **nas, active=0),
        set_row("/nodes/pve2/storage", "storage", "nas", **nas, active=int(is_active)),
        set_machine("qemu/105", tags="installer"),
        set_machine("qemu/106", tags="installer", node="pve2"),
        set_response("/nodes/pve1/qemu/105/config", {"ide2": ISO}),
        set_response("/nodes/pve2/qemu/106/config", {"ide2": ISO}),
        tool="list_machines",
        tag="installer",
    )
    assert "VM 105" in find_warning(answer)
    assert ("VM 106" in find_warning(answer)) is not is_active


@pytest.mark.parametrize("arguments", [{"details": True}, {"node": "pve"}], ids=str)
@pytest.mark.parametrize(
    ("count", "warning"), [(10, ISO_WARNING), (11, PLAIN_WARNING)], ids=["10", "11"]
)
def test_only_a_list_of_up_to_ten_machines_has_the_sentence(run, arguments, count, warning):
    answer, _ = run(*grow_host_to(count), **arguments)
    assert answer.data["total"] == count
    assert find_warning(answer) == warning


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])
def test_the_other_lists_have_the_plain_warning(run, tool):
    answer, _ = run(tool=tool)
    assert find_warning(answer) == PLAIN_WARNING


@pytest.mark.parametrize(
    "fault",
    [set_response(RUNNING_VM, None, 500), delay_response(RUNNING_VM, 60)],
    ids=["failed", "hung"],
)
def test_an_unreadable_configuration_leaves_the_plain_warning(run, fault):
    answer, _ = run(fault, name="101")
    assert find_warning(answer) == PLAIN_WARNING
    assert "machine configurations" in " ".join(list_section(answer, "Not checked"))


def test_an_unreadable_configuration_does_not_hide_another_vm(run):
    answer, _ = run(set_response(STOPPED_VM, None, 500))
    assert find_warning(answer) == ISO_WARNING


@pytest.mark.parametrize(
    "faults", [[], [set_response("/nodes/pve/qemu", None, 500)]], ids=["live", "last known"]
)
def test_the_sentence_adds_no_request(run, monkeypatch, faults):
    answer, replay = run(*faults)
    assert find_warning(answer) == (PLAIN_WARNING if faults else ISO_WARNING)
    monkeypatch.setattr(
        "src.diagnostics.rules.storage.inactive_storages._explain_isos", lambda *_: ""
    )
    _, plain_replay = run(*faults)
    assert replay.source_by_path == plain_replay.source_by_path
