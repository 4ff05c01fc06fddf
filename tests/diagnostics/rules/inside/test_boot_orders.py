"""Test the note on VMs whose boot order has no disk."""

import pytest

from tests.support.faults import silence_guest_agent
from tests.support.overrides import ETHERNET, set_guest_agent_data, set_machine, set_response
from tests.support.periods import list_section
from tests.support.replay import record_requests

NOTE = (
    "No disk or inserted CD is in the boot order of VM 100 (web). Unless it is meant to boot from "
    "the network, check Options > Boot Order."
)
ATTACH = "If an unused disk has the operating system, first attach it under Hardware."
RESTART = (
    "If a running VM's console shows that it has not booted, a corrected order needs a forced stop "
    "and a start, because the firmware ignores a reboot."
)
DISK = "local-lvm:vm-100-disk-0,size=32G"
UNUSED_DISK = "local-lvm:vm-100-disk-1"
PASSED_THROUGH_DISK = "/dev/disk/by-id/ata-ST4000VN008,size=3726G"
# As after a disk was imported into a VM that had been created without one.
IMPORTED = {
    "boot": "order=ide2;net0",
    "scsi0": DISK,
    "ide2": "none,media=cdrom",
    "net0": "virtio=BC:24:11:00:00:01,bridge=vmbr0",
}


def set_config(path="/nodes/pve1/qemu/100/config?current=1", **changes):
    """An option that is None is removed."""
    config = {option: value for option, value in (IMPORTED | changes).items() if value is not None}
    return set_response(path, config)


@pytest.fixture
def look_up(ask):
    def look_up(*overrides, **arguments):
        arguments = arguments or {"name": "100"}
        return ask(silence_guest_agent(100), *overrides, tool="list_machines", **arguments)

    return look_up


@pytest.mark.parametrize("arguments", [{"name": "100"}, {"details": True}], ids=str)
def test_a_list_with_details_has_the_note(look_up, arguments):
    answer = look_up(set_config(), **arguments)
    assert f"{NOTE} {RESTART}" in list_section(answer, "Notes")
    assert f"{NOTE} {RESTART}" in answer.data["notes"]


@pytest.mark.parametrize("disk", [None, DISK], ids=["alone", "beside an empty disk"])
def test_an_unused_disk_may_have_to_be_attached_first(look_up, disk):
    answer = look_up(set_config(scsi0=disk, unused0=UNUSED_DISK))
    assert f"{NOTE} {ATTACH} {RESTART}" in answer.data["notes"]


ONLY_UNUSED_DISK = {"scsi0": None, "unused0": UNUSED_DISK}
WITHOUT_ORDER = {"blank": " ", "legacy": "cdn", "missing": None}


@pytest.mark.parametrize("boot", WITHOUT_ORDER)
def test_a_vm_whose_only_disk_is_unused_gets_the_note_without_an_order(look_up, boot):
    answer = look_up(set_config(boot=WITHOUT_ORDER[boot], **ONLY_UNUSED_DISK))
    assert f"{NOTE} {ATTACH} {RESTART}" in answer.data["notes"]


QUIET_OPTIONS_WITHOUT_ORDER = {
    "no disk at all": {"unused0": None},
    "an attached disk": {"scsi0": DISK},
    "an ISO": {"ide2": "local:iso/debian.iso,media=cdrom"},
    "a passed-through disk": {"scsi1": PASSED_THROUGH_DISK},
    "a USB device": {"usb0": "host=0781:5583"},
    "a PCI device": {"hostpci0": "0000:01:00.0"},
    "args": {"args": "-kernel /var/lib/vz/vmlinuz"},
}


@pytest.mark.parametrize("state", QUIET_OPTIONS_WITHOUT_ORDER)
def test_without_an_order_any_device_may_be_the_one_to_boot_from(look_up, state):
    options = ONLY_UNUSED_DISK | QUIET_OPTIONS_WITHOUT_ORDER[state]
    assert "boot order" not in look_up(set_config(boot=None, **options)).text


WITHOUT_BOOT_DISK = {
    "only the network": {"boot": "order=net0"},
    "a cloud-init drive": {"ide2": "local-lvm:vm-100-cloudinit,media=cdrom"},
    "an ISO outside the order": {"ide0": "local:iso/debian.iso,media=cdrom"},
    "a disk that is gone": {"boot": "order=scsi1;net0", "scsi0": None, "scsi10": DISK},
    "a passed-through disk": {"scsi0": PASSED_THROUGH_DISK},
    "a PCI device outside the order": {"hostpci0": "0000:01:00.0"},
}


@pytest.mark.parametrize("state", WITHOUT_BOOT_DISK)
def test_other_devices_do_not_stand_in_for_a_disk(look_up, state):
    assert NOTE in look_up(set_config(**WITHOUT_BOOT_DISK[state])).text


def test_a_stopped_vm_gets_the_note_without_a_forced_stop(look_up):
    stopped = set_machine("qemu/100", status="stopped")
    assert NOTE in look_up(stopped, set_config("/nodes/pve1/qemu/100/config")).data["notes"]


QUIET_OPTIONS = {
    "a disk": {"boot": "order=ide2;net0;scsi0"},
    "a passed-through disk": {"boot": "order=scsi1", "scsi1": PASSED_THROUGH_DISK},
    "an ISO": {"ide2": "local:iso/debian.iso,media=cdrom"},
    "the node's CD drive": {"ide2": "cdrom,media=cdrom"},
    "no disk": {"scsi0": None},
    "only an ISO outside the order": {"scsi0": "local:iso/debian.iso,media=cdrom"},
    "only the firmware's disks": {"scsi0": None, "efidisk0": DISK, "tpmstate0": DISK},
    "an unused disk beside the boot disk": {"boot": "order=scsi0", "unused0": UNUSED_DISK},
    "an unused disk beside an ISO": {"ide2": "local:iso/a.iso,media=cdrom", "unused0": UNUSED_DISK},
    "args": {"args": "-kernel /var/lib/vz/vmlinuz"},
    "a legacy order": {"boot": "dn"},
    "a legacy order with its key": {"boot": "legacy=dn"},
    "a legacy order beside a new one": {"boot": "cdn,order=net0", "bootdisk": "scsi0"},
    "no order": {"boot": None},
    "an empty order": {"boot": " "},
    "a USB device": {"boot": "order=usb0;net0", "usb0": "host=0781:5583"},
    "a PCI device": {"boot": "order=hostpci0", "hostpci0": "0000:01:00.0"},
    "an unfinished creation": {"lock": "create"},
}


@pytest.mark.parametrize("state", QUIET_OPTIONS)
def test_a_vm_that_may_boot_as_intended_gets_no_note(look_up, state):
    assert "boot order" not in look_up(set_config(**QUIET_OPTIONS[state])).text


OPTIONS_WITH_NOTE = {
    "an attached disk": {},
    "an unused disk": ONLY_UNUSED_DISK,
    "an unused disk and no order": ONLY_UNUSED_DISK | {"boot": None},
}


@pytest.mark.parametrize("state", OPTIONS_WITH_NOTE)
def test_a_template_gets_no_note(look_up, state):
    template = set_machine("qemu/100", status="stopped", template=1)
    config = set_config("/nodes/pve1/qemu/100/config", **OPTIONS_WITH_NOTE[state])
    assert "boot order" not in look_up(template, config).text


@pytest.mark.parametrize("state", OPTIONS_WITH_NOTE)
def test_a_vm_that_reports_an_address_gets_no_note(look_up, state):
    agent = set_guest_agent_data(100, [ETHERNET])
    assert "boot order" not in look_up(set_config(**OPTIONS_WITH_NOTE[state]), agent).text


def test_a_list_without_details_has_no_note(look_up):
    assert "boot order" not in look_up(set_config(), details=False).text


def test_several_vms_share_the_note(look_up):
    other = set_config("/nodes/pve1/qemu/102/config")
    assert (
        "boot order of VM 100 (web), VM 102 (broken). Unless they are meant to boot"
        in look_up(set_config(), other, details=True).text
    )


def test_the_note_costs_no_request(look_up, monkeypatch):
    urls = record_requests(monkeypatch)
    look_up(set_config(boot="order=scsi0"), details=True)
    usual = sorted(urls)
    urls.clear()
    assert NOTE in look_up(set_config(), details=True).text
    assert sorted(urls) == usual
