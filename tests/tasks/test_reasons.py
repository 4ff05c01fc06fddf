"""Test that the cause of a failed task is extracted from its status and log."""

import pytest

from src.tasks.failure_reasons import normalize_error, parse_failure_reason
from tests.support.backup_nights import STORAGE_DOWN_ERROR

LOG_TIME = "2026-12-24 01:00:04 "
LOCAL_DISK_ERROR = (
    "can't migrate local disk 'local:101/vm-101-disk-0.raw': can't live migrate attached local "
    "disks without with-local-disks option"
)
QEMU_EXITED = "start failed: QEMU exited with code 1"
CT_START_FAILED = "startup for container '112' failed"
MOUNT_FAILED = "command 'mount -o ro,noload /dev/rbd3 /mnt/vzsnap0//' failed: exit code 32"
HA_MIGRATE_FAILED = "command 'ha-manager migrate vm:144 pve2' failed: exit code 2"
SSH_FAILED = "command '/usr/bin/ssh root@10.0.0.2 -- pvesr prepare-local-job' failed: exit code 255"
TAR_CREATE_FAILED = (
    "command 'set -o pipefail && lxc-usernsexec -- tar cpf - --totals' failed: exit code 2"
)
TAR_EXTRACT_FAILED = (
    "unable to create CT 101 - command 'lxc-usernsexec -- tar xpf - -z' failed: exit code 2"
)
VMA_EXTRACT_FAILED = (
    "command 'set -o pipefail && zstd -q -d -c a.vma.zst | vma extract -v' failed: exit code 1"
)
BROKEN_PIPE = "vma_queue_write: write error - Broken pipe"
FSFREEZE_TIMEOUT = "ERROR: VM 100 qmp command 'guest-fsfreeze-freeze' failed - got timeout"
SNAPSHOT_FAILED = "API Return-Code: 500. Message: Could not restore snapshot snap_1, because:"
HOOK_FAILED = "hookscript error for 100 on pre-start: command 'hook.sh' failed: exit code 1"
LONG_STATUS = (
    f"refusing to restore: the backup is of another guest{350 * '.'} use 'allow-...' to allow it"
)


@pytest.mark.parametrize(
    ("status", "log", "reason"),
    [
        pytest.param(
            QEMU_EXITED,
            [
                "swtpm_setup: Not overwriting existing state file.",
                "kvm: -device vfio-pci,host=01:00.0: vfio 0000:01:00.0: group 15 is not viable",
                "Please ensure all devices within the iommu_group are bound to their vfio driver.",
                "stopping swtpm instance (pid 4711) due to QEMU startup error",
            ],
            "kvm: -device vfio-pci,host=01:00.0: vfio 0000:01:00.0: group 15 is not viable",
            id="a device that shares its IOMMU group",
        ),
        pytest.param(
            QEMU_EXITED,
            ["kvm: unsupported machine type", "Use -machine help to list supported machines"],
            "kvm: unsupported machine type",
            id="a machine type that this QEMU does not know",
        ),
        pytest.param(
            QEMU_EXITED,
            [
                "mdev instance '00000000-0000-0000-0000-000000000311' already existed, using it.",
                "kvm: -device vfio-pci,id=hostpci0: warning: Could not enable error recovery",
                "kvm: -device vfio-pci,id=hostpci0: failed to read device config: Bad address",
            ],
            "kvm: -device vfio-pci,id=hostpci0: failed to read device config: Bad address",
            id="a QEMU warning precedes the error",
        ),
        pytest.param(
            QEMU_EXITED,
            [
                "generating cloud-init ISO",
                "kvm: device requires 67108864 bytes, block backend provides 131072 bytes",
            ],
            "kvm: device requires 67108864 bytes, block backend provides 131072 bytes",
            id="an EFI disk of another size",
        ),
        pytest.param(
            QEMU_EXITED,
            [
                "bridge 'vmbr9' does not exist",
                "kvm: -netdev type=tap,id=net0: network script failed with status 512",
            ],
            "bridge 'vmbr9' does not exist",
            id="QEMU's own error is only an exit status",
        ),
        pytest.param(
            CT_START_FAILED,
            [
                "run_buffer: 322 Script exited with status 255",
                'lxc_init: 844 Failed to run lxc.hook.pre-start for container "112"',
                '__lxc_start: 2027 Failed to initialize container "112"',
            ],
            "run_buffer: 322 Script exited with status 255 / "
            'lxc_init: 844 Failed to run lxc.hook.pre-start for container "112"',
            id="a container",
        ),
        pytest.param(
            "migration aborted",
            [
                f"{LOG_TIME}starting migration of VM 101 to node 'pve2' (10.0.0.2)",
                f"{LOG_TIME}{LOCAL_DISK_ERROR}",
                f"{LOG_TIME}ERROR: Problem found while scanning volumes - check log",
                f"{LOG_TIME}aborting phase 1 - cleanup resources",
            ],
            LOCAL_DISK_ERROR,
            id="a migration that was aborted",
        ),
        pytest.param(
            "migration aborted",
            [
                f"{LOG_TIME}volume 'tank/vm-140-cloudinit' already exists",
                f"{LOG_TIME}command 'zfs send -Rpv -- tank/vm-140-cloudinit' failed: got signal 13",
                "send/receive failed, cleaning up snapshot(s)..",
                (
                    f"{LOG_TIME}ERROR: storage migration failed - command 'pvesm' "
                    "failed: exit code 255"
                ),
                f"{LOG_TIME}aborting phase 1 - cleanup resources",
            ],
            "volume 'tank/vm-140-cloudinit' already exists",
            id="a disk that already exists on the target",
        ),
        pytest.param(
            "migration aborted",
            [
                f"{LOG_TIME}ERROR: no export formats for 'san:vm-1-disk-0' - check storage plugin",
                f"{LOG_TIME}aborting phase 1 - cleanup resources",
            ],
            "no export formats for 'san:vm-1-disk-0' - check storage plugin",
            id="a line marked ERROR",
        ),
        pytest.param(
            "migration aborted",
            [
                "Host key verification failed.",
                f"{LOG_TIME}ERROR: migration aborted (duration 00:00:00): Can't connect to pve2",
            ],
            "Can't connect to pve2",
            id="a migration that did not begin",
        ),
        pytest.param(
            "migration problems",
            [
                f"{LOG_TIME}migration status: active (transferred 1.2 GiB of 4.0 GiB)",
                f"{LOG_TIME}migration status error: failed - Input/output error",
                f"{LOG_TIME}ERROR: online migrate failure - aborting",
                f"{LOG_TIME}ERROR: migration finished with problems (duration 00:01:10)",
            ],
            "migration status error: failed - Input/output error",
            id="a migration that failed midway",
        ),
        pytest.param(
            HA_MIGRATE_FAILED,
            [
                "Requesting HA migration for VM 144 to node pve2",
                "cannot migrate resource 'vm:144' to node 'pve2':",
                "",
                "- resource 'vm:101' on target node 'pve2' in negative affinity with 'vm:144'",
            ],
            "cannot migrate resource 'vm:144' to node 'pve2': - resource 'vm:101' on target node "
            "'pve2' in negative affinity with 'vm:144'",
            id="a message that spans several lines",
        ),
        pytest.param(
            SNAPSHOT_FAILED,
            [
                "INFO: cleanup temporary 'vzdump' snapshot",
                f"ERROR: Backup of VM 101 failed - {SNAPSHOT_FAILED}",
                "ERROR: Not enough free space available for volume 0",
                "ERROR:  at /usr/share/perl5/PVE/Storage/Custom/LINSTORPlugin.pm line 550.",
            ],
            f"{SNAPSHOT_FAILED} Not enough free space available for volume 0",
            id="a status that continues in the log",
        ),
        pytest.param(
            MOUNT_FAILED,
            [
                "QEMU Guest Agent is not running - VM 137 qga command 'guest-ping' failed",
                "mount: /mnt/vzsnap0: unknown filesystem type 'LVM2_member'.",
                "umount: /mnt/vzsnap0/: not mounted.",
                f"ERROR: Backup of VM 200 failed - {MOUNT_FAILED}",
            ],
            "mount: /mnt/vzsnap0: unknown filesystem type 'LVM2_member'.",
            id="the failed command's own message is preferred",
        ),
        pytest.param(
            BROKEN_PIPE,
            [
                FSFREEZE_TIMEOUT,
                "zstd: error 70 : Write error : cannot write block : No space left on device",
                "INFO: resuming VM again",
                f"ERROR: {BROKEN_PIPE}",
            ],
            "zstd: error 70 : Write error : cannot write block : No space left on device",
            id="a backup to a full storage",
        ),
        pytest.param(
            TAR_EXTRACT_FAILED,
            [
                "extracting archive '/root/dietpi.tar.gz'",
                "tar: ./mnt/backingFsBlockDev: Cannot mknod: Operation not permitted",
                "Total bytes read: 1030942720 (984MiB, 210MiB/s)",
                "tar: Exiting with failure status due to previous errors",
                '  Logical volume "vm-101-disk-0" successfully removed.',
            ],
            "tar: ./mnt/backingFsBlockDev: Cannot mknod: Operation not permitted",
            id="a container that cannot be unpacked",
        ),
        pytest.param(
            TAR_CREATE_FAILED,
            [
                "INFO: tar: /mnt/pve/nas/dump/vzdump-lxc-153.tmp: Cannot open: Permission denied",
                "INFO: tar: Error is not recoverable: exiting now",
                "INFO: remove vzdump snapshot",
                f"ERROR: Backup of VM 153 failed - {TAR_CREATE_FAILED}",
            ],
            "tar: /mnt/pve/nas/dump/vzdump-lxc-153.tmp: Cannot open: Permission denied",
            id="a backup that may not read its own folder",
        ),
        pytest.param(
            VMA_EXTRACT_FAILED,
            [
                "CTIME: Mon Jun 19 00:29:17 2023",
                "vma: can't open file iscsi://10.0.0.3/0 - iSCSI: Failed to connect to LUN",
                "temporary volume 'ssd:vm-111-disk-1' sucessfuly removed",
            ],
            "vma: can't open file iscsi://10.0.0.3/0 - iSCSI: Failed to connect to LUN",
            id="a restore",
        ),
        pytest.param(
            SSH_FAILED,
            [
                f"{LOG_TIME}100-0: start replication job",
                f"{LOG_TIME}100-0: ssh: connect to host 10.0.0.2 port 22: No route to host",
                f"{LOG_TIME}100-0: end replication job with error: {SSH_FAILED}",
            ],
            "ssh: connect to host 10.0.0.2 port 22: No route to host",
            id="a replication job",
        ),
        pytest.param(
            STORAGE_DOWN_ERROR,
            ["ERROR: could not notify via target `mail-to-root`: could not send mail"],
            STORAGE_DOWN_ERROR,
            id="a failed notification is not the cause",
        ),
        pytest.param(
            HOOK_FAILED,
            [
                "INFO: starting kvm to execute backup task",
                "/mnt/nas is not mounted",
                f"ERROR: Backup of VM 100 failed - {HOOK_FAILED}",
                "INFO: Failed at 2026-12-24 01:00:04",
            ],
            f"/mnt/nas is not mounted / {HOOK_FAILED}",
            id="a hook script that fails during a backup",
        ),
        pytest.param(LONG_STATUS, [], LONG_STATUS, id="a long status keeps the advice at its end"),
        pytest.param(HA_MIGRATE_FAILED, [], HA_MIGRATE_FAILED, id="a log without further details"),
        pytest.param(
            "WARNINGS: 1",
            ["generating ISO", "WARN: old certificates", "Enroll new ones."],
            "old certificates Enroll new ones.",
            id="a task that only warned",
        ),
    ],
)
def test_the_cause_of_a_failure_is_extracted_from_the_log(status, log, reason):
    assert parse_failure_reason(status, [*log, f"TASK ERROR: {status}"]) == reason


@pytest.mark.parametrize(
    ("status", "log", "reason"),
    [
        pytest.param(
            HA_MIGRATE_FAILED, ["no content"], HA_MIGRATE_FAILED, id="a log that cannot be read"
        ),
        pytest.param(
            SSH_FAILED,
            [
                f"{LOG_TIME}100-0: start replication job",
                f"{LOG_TIME}100-0: volumes => tank:vm-100-disk-0",
            ],
            SSH_FAILED,
            id="the log of a later run",
        ),
        pytest.param(
            "unexpected status",
            ["QEMU Guest Agent is not running - VM 100 qga command 'guest-ping' failed"],
            "unexpected status: its process was killed",
            id="a task that was killed",
        ),
        pytest.param(
            "unexpected status",
            ["ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout"],
            "can't acquire lock '/var/run/vzdump.lock' - got timeout",
            id="a task that timed out on a lock",
        ),
        pytest.param("WARNINGS: 1", [], "WARNINGS: 1", id="a log without the warning"),
    ],
)
def test_a_log_without_the_final_error_line_still_gives_a_reason(status, log, reason):
    assert parse_failure_reason(status, log) == reason


def test_the_same_error_for_different_machines_is_normalized_to_the_same_text():
    assert normalize_error("VM 100 is locked", 100) == normalize_error("VM 101 is locked", "101")
    missing_volume = "volume '{0}:vm-{1}-disk-0' does not exist"
    assert normalize_error(missing_volume.format("nas", 100), 100) == normalize_error(
        missing_volume.format("local", 101), 101
    )
    assert normalize_error("storage 'nas1' is full", 100) != normalize_error(
        "storage 'nas2' is full", 101
    )
    assert normalize_error("no space", "") == "no space"
