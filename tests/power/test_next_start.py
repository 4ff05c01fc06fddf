"""Test that a reboot is refused only if the guest's next start is known to fail."""

import pytest
from proxmoxer import ResourceException

from src.models import ProxmoxError
from tests.support.mock_guest import act, add_guest

FAILURE = ResourceException(595, "Errors during connection establishment", "No route to host")
DISK = {"scsi1": "nas:100/vm-100-disk-0.qcow2,size=8G"}
ISO = {"ide2": "nas:iso/debian.iso,media=cdrom"}
LOST_PATH = "/dev/disk/by-id/ata-ST4000VN008-2DR166_ZDH1LOST"
LOST_DISK = {"scsi2": f"{LOST_PATH},size=4T"}
HOOKSCRIPT = {"hookscript": "local:snippets/hook.pl"}
LISTED_DISK = {"devpath": "/dev/sda", "serial": "ZDH1HERE", "wwn": "0x5000c500a1b2c3d4"}
DISK_LIST = "nodes/pve1/disks/list"

STORAGE_STATES = {  # the rows of /storage, and the cause and its fix
    "disabled": ([{"storage": "nas", "disable": 1}], 'is disabled.*enable storage "nas"'),
    "removed": ([], 'does not exist.*add storage "nas" again'),
    "restricted": ([{"storage": "nas", "nodes": "pve2,pve10"}], "other nodes.*allow .* on pve1"),
}
NEEDS_STORAGE = {
    "a disk": {"config": DISK},
    "an ISO": {"config": ISO},
    "a cloud-init drive": {"config": {"ide0": "nas:100/vm-100-cloudinit.qcow2,media=cdrom"}},
    "a mount point": {"type": "lxc", "config": {"mp0": "nas:100/vm-100-disk-1.raw,mp=/srv"}},
    "a pending disk": {"pending": DISK},
    "a disk with a hookscript": {"config": DISK | HOOKSCRIPT},
}
HARMLESS = {
    "a lost disk with a hookscript": {"config": LOST_DISK | HOOKSCRIPT},
    "a pending eject": {"config": ISO, "pending": {"ide2": "none,media=cdrom"}},
    "a pending detach": {"config": DISK | LOST_DISK, "pending": {"scsi1": None, "scsi2": None}},
    "an unused disk": {"config": {"unused0": "nas:100/vm-100-disk-0.qcow2"}},
    "a bind mount": {"type": "lxc", "config": {"mp0": "/mnt/pve/nas,mp=/srv"}},
    "a mount point that is not created yet": {"type": "lxc", "pending": {"mp0": "nas:8,mp=/srv"}},
    "an empty CD drive": {"config": {"ide2": "none,media=cdrom"}},
    "a physical CD drive": {"config": {"ide2": "cdrom,media=cdrom"}},
    "a CD drive by its ID": {"config": {"scsi2": "/dev/disk/by-id/ata-HL-DT-ST_DVDRAM_GH24_K1"}},
    "an iSCSI LUN": {"config": {"scsi2": "/dev/disk/by-id/scsi-3600140500000000a"}},
    "a kernel name, which an iSCSI LUN has too": {"config": {"scsi2": "/dev/sdq"}},
    "a listed disk": {"config": {"scsi2": "/dev/disk/by-id/ata-ST4000VN008-2DR166_ZDH1HERE"}},
}


@pytest.fixture(autouse=True)
def _describe_node(proxmox):
    """The storage "nas" is removed, and the node lists one disk."""
    proxmox.responses["storage"] = []
    proxmox.responses["access/permissions"] = {"/storage/nas": {"Datastore.Audit": 1}}
    proxmox.responses[DISK_LIST] = [LISTED_DISK]


def assert_reboot_is_refused(proxmox, pattern):
    with pytest.raises(ProxmoxError, match=pattern) as caught:
        act("reboot")
    assert "could not start again on pve1" in caught.value.cause
    assert "stop_machine still works, but the guest would then stay off" in caught.value.advice
    assert (proxmox.posts, caught.value.task, caught.value.lost) == ([], "", False)


def assert_reboot_is_sent(proxmox):
    assert act("reboot").finished
    assert len(proxmox.posts) == 1


@pytest.mark.parametrize("state", STORAGE_STATES)
@pytest.mark.parametrize("guest", NEEDS_STORAGE)
def test_a_reboot_that_needs_an_unusable_storage_is_refused(proxmox, guest, state):
    add_guest(proxmox, **NEEDS_STORAGE[guest])
    proxmox.responses["storage"], pattern = STORAGE_STATES[state]
    assert_reboot_is_refused(proxmox, pattern)


def test_neither_another_node_nor_another_storage_stands_in_for_the_storage(proxmox):
    add_guest(proxmox, config=DISK)
    proxmox.add_storage("nas", "pve2", used=0, total=100)
    proxmox.responses["storage"] = [{"storage": "local"}, {"storage": "nas", "nodes": "pve2"}]
    assert_reboot_is_refused(proxmox, "is restricted to other nodes")


@pytest.mark.parametrize(("config", "is_advised"), [(ISO, True), (ISO | DISK, False)])
def test_ejecting_an_iso_is_advised_only_if_no_disk_needs_the_storage(proxmox, config, is_advised):
    add_guest(proxmox, config=config)
    with pytest.raises(ProxmoxError, match="does not exist") as caught:
        act("reboot")
    assert ("Ejecting the ISO" in caught.value.advice) is is_advised


def test_a_reboot_that_needs_a_lost_disk_is_refused(proxmox):
    add_guest(proxmox, config=LOST_DISK)
    assert_reboot_is_refused(proxmox, rf"{LOST_PATH} \(scsi2\).*ls -l /dev/disk/by-id on pve1")


def test_a_refusal_allows_for_ha_starting_the_guest_elsewhere(proxmox):
    add_guest(proxmox, ha="started", config=DISK)
    assert_reboot_is_refused(proxmox, "unless HA can start it on another node")


@pytest.mark.parametrize("guest", HARMLESS)
def test_a_reboot_that_can_come_back_is_sent(proxmox, guest):
    add_guest(proxmox, **HARMLESS[guest])
    assert_reboot_is_sent(proxmox)


def test_an_inactive_storage_does_not_refuse_a_reboot(proxmox):
    add_guest(proxmox, config=DISK)
    proxmox.add_storage("nas", "pve1", used=0, total=0, type="nfs", active=False)
    assert_reboot_is_sent(proxmox)


@pytest.mark.parametrize(
    ("config", "path", "response"),
    [
        (DISK, "access/permissions", {"/storage/nas": {}}),  # the storage may only be hidden
        (DISK, "access/permissions", FAILURE),
        (DISK, "storage", [{"storage": "nas"}]),  # the token has only Datastore.AllocateSpace
        (DISK, "storage", FAILURE),
        (DISK, "nodes/pve1/qemu/100/pending", FAILURE),
        (LOST_DISK, DISK_LIST, FAILURE),
        (LOST_DISK, DISK_LIST, []),
    ],
)
def test_what_is_unknown_does_not_refuse_a_reboot(proxmox, config, path, response):
    add_guest(proxmox, config=config)
    proxmox.responses[path] = response
    assert_reboot_is_sent(proxmox)


@pytest.mark.parametrize("action", ["shutdown", "stop"])
def test_a_guest_that_cannot_start_again_can_still_be_stopped(proxmox, action):
    add_guest(proxmox, config=DISK | LOST_DISK)
    assert act(action).status == "stopped"


def test_a_refusal_offers_no_stop_that_ha_would_not_carry_out(proxmox):
    add_guest(proxmox, ha="freeze", **NEEDS_STORAGE["a mount point"])
    with pytest.raises(ProxmoxError, match="could not start again") as caught:
        act("reboot")
    assert "stop_machine" not in caught.value.advice


def test_on_9_3_only_an_unlisted_nvme_disk_does_not_refuse_a_reboot(proxmox):
    proxmox.responses[DISK_LIST] = [LISTED_DISK | {"transport": "sata"}]
    add_guest(proxmox, config=LOST_DISK)
    assert_reboot_is_refused(proxmox, LOST_PATH)
    add_guest(proxmox, config={"scsi2": "/dev/disk/by-id/nvme-eui.0025385b01234567"})
    assert_reboot_is_sent(proxmox)
