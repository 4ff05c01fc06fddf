"""Test that the cause of a failed task is extracted from its status and log."""

import json
import re

import pytest

from src.cluster.tasks.failure_reasons import normalize_error, parse_failure_reason
from src.cluster.tasks.task import parse_log_lines, parse_task
from src.cluster.tasks.vzdump_log import parse_backup_log
from src.text.sanitize import quote, sanitize
from tests.support.backup_nights import STORAGE_DOWN_ERROR
from tests.support.replay import RECORDINGS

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
PBS_RESTORE_FAILED = (
    "command '/usr/bin/pbs-restore --repository pbs --verbose' failed: exit code 255"
)
UNREADABLE_INDEX = (
    "restore failed: unable to read fixed index 'drive-scsi0.img.fidx' - index too small"
)
RESTORE_CLEANUP = [
    '  Logical volume "vm-120-disk-0" successfully removed.',
    "temporary volume 'local-lvm:vm-120-disk-0' sucessfuly removed",
    (
        "error before or during data restore, some or all disks were not completely restored. "
        "VM 120 state is NOT cleaned up."
    ),
]
OPTIONAL_DEVICE_ERRORS = [
    f'safe_mount: 1425 No such file or directory - Failed to mount "/dev/{name}" onto '
    f'"/usr/lib/x86_64-linux-gnu/lxc/rootfs/dev/{name}"'
    for name in ("ttyUSB1", "ttyACM0", "ttyACM1")
]
LXC_CALLER_ERRORS = [
    'do_start: 1273 Failed to setup container "112"',
    "sync_wait: 34 An error occurred in another process (expected sequence number 4)",
    '__lxc_start: 2114 Failed to spawn container "112"',
]
ZFS_MOUNT_FAILED = (
    "command 'mount -o ro -t zfs rpool/subvol-101-disk-0@vzdump /mnt/vzsnap0//' failed: exit code 1"
)
SNAPSHOT_NOT_MOUNTED = (
    "filesystem 'rpool/subvol-101-disk-0@vzdump' cannot be mounted due to error 2"
)
LINSTOR_STATUS = (
    "API Return-Code: 500. Message: Could not restore snapshot snap_pm-6ae4d75b_vzdump of "
    "pm-6ae4d75b to new snap_pm-6ae4d75b_vzdump, because:"
)
LINSTOR_REPORT = (
    '[{"ret_code":-4611686018407202610,"message":"Not enough free space available for volume 0 of '
    'resource \'snap_pm-6ae4d75b_vzdump\'.","details":"Resource: snap_pm-6ae4d75b_vzdump",'
    '"error_report_ids":["6712BBF1-00000-000005"],"obj_refs":{"RscDfn":"snap_pm-6ae4d75b_vzdump"},'
    '"created_at":"2024-10-18T18:30:09.252863712-03:00"}]'
)
# For each recorded exit status that does not name the cause: the start of the line that does.
RECORDED_CAUSES = {
    "start failed: QEMU exited": (
        "bridge 'vmbr9' does not exist",
        "kvm: cannot set up guest memory",
        "qemu-system-x86_64: cannot set up guest memory",
    ),
    "startup for container": ("run_buffer: ",),
    "command 'ha-manager": ("service 'vm:401' in error state", "service 'ct:110' in error state"),
    "command 'systemctl start": ("Failed to start pve-container@",),
    "command 'apt-get update'": ("Failed to fetch",),
    "clone failed: copy failed": ("qemu-img: Could not open 'zeroinit:",),
    "command 'set -o pipefail": (
        "vma: restore failed - short vma extent",
        "zstd: error 70 : Write error",
        "zstd: /*stdout*\\: No space left on device",
    ),
    "command 'rsync": ("rsync: [receiver] write failed",),
    "command '/usr/bin/proxmox-backup-client": ("Error: ",),
    "error pruning backups": ("prune 'ct/",),
    "command 'mount": ("mount: /mnt/vzsnap0: unknown filesystem type",),
    "migration aborted": ("can't migrate local disk", "zfs error: cannot open"),
    "migration problems": ("online migrate failure - drive-virtio0: throttle node",),
    "vma_queue_write": (
        "gzip: stdout: No space left on device",
        "zstd: error 70 : Write error",
        "zstd: /*stdout*\\: No space left on device",
    ),
    "zstd --threads=1 failed": (
        "zstd: error 70 : Write error",
        "zstd: /*stdout*\\: No space left on device",
    ),
}


@pytest.mark.parametrize(
    ("status", "log", "reason"),
    [
        pytest.param(
            PBS_RESTORE_FAILED,
            [
                "  WARNING: Sum of all thin volume sizes exceeds the size of thin pool pve/data.",
                "download and verify backup index",
                UNREADABLE_INDEX,
                *RESTORE_CLEANUP,
            ],
            UNREADABLE_INDEX,
            id="a restore from Proxmox Backup Server",
        ),
        pytest.param(
            CT_START_FAILED,
            [
                *OPTIONAL_DEVICE_ERRORS,
                "run_buffer: 571 Script exited with status 17",
                "lxc_setup: 3948 Failed to run autodev hooks",
                *LXC_CALLER_ERRORS,
            ],
            "run_buffer: 571 Script exited with status 17 / "
            "lxc_setup: 3948 Failed to run autodev hooks",
            id="optional devices are missing when a hook fails",
        ),
        pytest.param(
            ZFS_MOUNT_FAILED,
            [
                "INFO: create storage snapshot 'vzdump'",
                SNAPSHOT_NOT_MOUNTED,
                "umount: /mnt/vzsnap0/: not mounted.",
                "command 'umount -l -d /mnt/vzsnap0/' failed: exit code 32",
                f"ERROR: Backup of VM 101 failed - {ZFS_MOUNT_FAILED}",
            ],
            SNAPSHOT_NOT_MOUNTED,
            id="a container's snapshot cannot be mounted",
        ),
        pytest.param(
            LINSTOR_STATUS,
            [f"ERROR: Backup of VM 101 failed - {LINSTOR_STATUS}", f"ERROR: {LINSTOR_REPORT}"],
            f"{LINSTOR_STATUS} {LINSTOR_REPORT}",
            id="a container's snapshot has no space",
        ),
        pytest.param(
            QEMU_EXITED,
            [
                "kvm: -device vfio-pci,id=hostpci0: warning: Could not enable error recovery",
                "bridge 'vmbr9' does not exist",
            ],
            "bridge 'vmbr9' does not exist",
            id="QEMU only warns",
        ),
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
            "unexpected status: the task's process may have been killed",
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


@pytest.mark.parametrize(
    "line",
    [
        "generating cloud-init ISO",
        "swtpm_setup: Not overwriting existing state file.",
        "mdev instance '00000000-0000-0000-0000-000000000311' already existed, using it.",
        "stopping swtpm instance (pid 4711) due to QEMU startup error",
        "WARN: no efidisk configured! Using temporary efivars disk.",
    ],
)
def test_a_line_that_is_not_an_error_does_not_replace_the_status(line):
    assert parse_failure_reason(QEMU_EXITED, [line, f"TASK ERROR: {QEMU_EXITED}"]) == QEMU_EXITED


def test_an_error_is_preferred_to_the_progress_and_cleanup_around_it():
    error = "no physical interface on bridge 'vmbr0'"
    log = [
        "generating cloud-init ISO",
        error,
        "stopping swtpm instance (pid 4711) due to QEMU startup error",
        f"TASK ERROR: {QEMU_EXITED}",
    ]
    assert parse_failure_reason(QEMU_EXITED, log) == error


SSH_COMMAND = (
    "# /usr/bin/ssh -e none -o 'BatchMode=yes' -o 'HostKeyAlias=pve2' root@10.0.0.2 /bin/true"
)
NO_SSH = "Can't connect to destination address using public key"
NO_SSH_ON_MIGRATION_NETWORK = (
    "Can't connect to destination address (10.0.0.2) using public key authentication"
)


def parse_aborted_migration(lines, error):
    """The log has the form of PVE/AbstractMigrate.pm."""
    messages = [*lines, f"ERROR: migration aborted (duration 00:00:00): {error}"]
    log = [LOG_TIME + message for message in messages]
    return parse_failure_reason("migration aborted", [*log, "TASK ERROR: migration aborted"])


@pytest.mark.parametrize("error", [NO_SSH, NO_SSH_ON_MIGRATION_NETWORK])
@pytest.mark.parametrize(
    "output",
    [
        [
            "@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @",
            "Host key verification failed.",
        ],
        ["ssh: connect to host 10.0.0.2 port 22: Connection refused"],
        ["Authorized users only.", "root@10.0.0.2: Permission denied (publickey,password)."],
    ],
    ids=["a changed host key", "a closed port", "a login banner"],
)
def test_a_migration_that_fails_on_ssh_has_the_last_line_of_ssh(output, error):
    assert parse_aborted_migration([SSH_COMMAND, *output], error) == f"{output[-1]} / {error}"


def test_neither_the_ssh_command_nor_an_earlier_warning_is_quoted():
    warning = "Used shared storage 'nas' is not online on source node!"
    assert parse_aborted_migration([warning, SSH_COMMAND], NO_SSH) == NO_SSH


def load_failure_logs() -> set[tuple[str, ...]]:
    """Return the logs of all failed tasks in the recordings."""
    logs = set()

    def collect(entry: dict) -> dict:
        for value in entry.values():
            if (lines := parse_log_lines(value)) and lines[-1].startswith("TASK ERROR: "):
                logs.add(tuple(lines))
        return entry

    for path in RECORDINGS.rglob("*.json"):
        if "TASK ERROR: " in (text := path.read_text()):
            json.loads(text, object_hook=collect)
    return logs


def test_each_recorded_failure_is_reported_with_the_line_that_names_its_cause():
    failures = []
    for log in load_failure_logs():
        status = log[-1].removeprefix("TASK ERROR: ")
        if status != "job errors":
            failures.append((status, parse_failure_reason(status, list(log))))
            continue
        backup = parse_backup_log(parse_task({"status": status}), [{"t": line} for line in log])
        for vm_id, error in re.findall(r"Backup of VM (\d+) failed - (.*)", "\n".join(log)):
            failures.append((error, backup.results[int(vm_id)].error))
    seen = set()
    for status, reason in failures:
        if vague := next(filter(status.startswith, RECORDED_CAUSES), None):
            seen.add(vague)
            assert reason.startswith(RECORDED_CAUSES[vague]), status
        else:
            assert reason.endswith(sanitize(status, 1_000))
    assert seen == RECORDED_CAUSES.keys()


@pytest.mark.parametrize("limits", [(200,), (300, 200), (1_000, 300, 200)])
def test_a_cause_in_the_middle_of_a_long_error_survives_shortening(limits):
    text = f"{LINSTOR_STATUS} {LINSTOR_REPORT}"
    for limit in limits:
        text = sanitize(text, limit)
    assert len(text) == 200
    assert text.startswith("API Return-Code: 500. Message: Could not restore snapshot")
    assert "Not enough free space available for volume 0" in quote(text)


def test_a_cause_at_the_end_of_a_long_error_survives_shortening():
    text = f"{LINSTOR_STATUS} {LINSTOR_REPORT} No space left on device"
    assert sanitize(text).endswith(text[-100:])


@pytest.mark.parametrize(
    ("template", "first", "second"),
    [
        ("inserting chunk on store 'main' failed for {}", "100a" * 16, "7f3e" * 16),
        ("mkstemp '/store/.chunks/{}' failed", f"100a/{'100a' * 16}", f"7f3e/{'7f3e' * 16}"),
        (
            "backup task {} failed",
            "7c9a2f0e-5f0b-4b5e-9d65-0a3e5b1c2d44",
            "843879b9-5054-4a96-98b2-a87994c97539",
        ),
        ("Could not restore snapshot snap_pm-{}_vzdump", "6ae4d75b", "dc477ac9"),
        (
            "tar: vzdump-lxc-{}.tmp: Cannot open",
            "100-2026_12_23-12_56_07",
            "101-2026_12_23-12_58_41",
        ),
        ("mount: /dev/rbd{} is write-protected", "3", "12"),
    ],
)
def test_errors_that_differ_only_in_a_hash_or_an_id_are_the_same(template, first, second):
    assert normalize_error(template.format(first), 100) == normalize_error(
        template.format(second), 101
    )


@pytest.mark.parametrize(
    ("template", "first", "second"),
    [
        ("failed: exit code {}", "2", "255"),
        ("connect to host 10.0.0.{} port 22", "2", "3"),
        ("storage 'backup{}' is not online", "20250101", "20260101"),
    ],
)
def test_errors_about_different_things_stay_different(template, first, second):
    assert normalize_error(template.format(first), 100) != normalize_error(
        template.format(second), 101
    )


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


@pytest.mark.parametrize(
    "lock_line",  # from remove_lock in AbstractConfig.pm
    [
        "no lock found trying to remove 'create'  lock",
        "found lock 'backup' trying to remove 'create' lock",
    ],
)
def test_the_cleanup_of_a_failed_restore_is_not_its_reason(lock_line):
    reason = "_18-21_48_56.vma.zst : Decoding error (36) : Restored data doesn't match checksum"
    status = "command 'set -o pipefail && zstd -q -d -c ... | vma extract ...' failed: exit code 1"
    deactivation = "volume deactivation failed: local-lvm:vm-120-disk-0"  # from Storage.pm
    *removals, summary = RESTORE_CLEANUP
    progress = "progress 100% (read 107374182400 bytes, duration 900 sec)"
    log = [reason, progress, deactivation, *removals, lock_line, summary, f"TASK ERROR: {status}"]
    assert parse_failure_reason(status, log) == reason
