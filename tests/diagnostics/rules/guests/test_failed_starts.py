"""Test the finding about a failed start, and its next step."""

import pytest

from tests.support.events import add_task_at
from tests.support.overrides import set_machine, set_response, set_row, set_storage
from tests.support.periods import replay_state
from tests.support.replay import record_requests


@pytest.mark.parametrize("position", [0, 1])
def test_qemus_options_do_not_bury_the_reason(monkeypatch, position):
    answer = replay_state(monkeypatch, "ceph/after-failed-start", position)
    assert "\"start failed: command '/usr/bin/kvm ...' failed: got timeout\"" in answer.text


def test_a_vague_start_error_points_to_the_node_where_it_happened(ask):
    error = "start failed: QEMU exited with code 1"
    failure = add_task_at(0, "qmstart", 100, node="pve2", status=error)
    text = ask(failure, set_machine("qemu/100", status="stopped", uptime=0)).text
    assert "Run journalctl -e on pve2 for details." in text


VOLUMES = {"scsi0": "old:102/a.qcow2,size=8G", "ide2": "isos:iso/b.iso,media=cdrom"}


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("storage 'old' is not online", "This concerns its disk scsi0."),
        ("volume 'old:102/a.qcow2' does not exist", "This concerns its disk scsi0."),
        (
            "storage 'isos' is not online",
            "This concerns its ISO ide2. Eject the ISO if it is not needed.",
        ),
        ("start failed: QEMU exited with code 1", "Run journalctl -e on pve1 for details."),
        (
            "start failed: command '/usr/bin/kvm -id 102' failed: got timeout",
            "Run journalctl -e on pve1 for details.",
        ),
    ],
)
def test_a_failed_start_says_what_it_concerns_or_where_to_look(ask, error, advice):
    config = set_response("/nodes/pve1/qemu/102/config", VOLUMES)
    (warning,) = ask(config, add_task_at(0, "qmstart", 102, status=error)).data["attention"]
    assert warning.endswith(f'". {advice}')


MISSING_ON_LVM_THIN = "no such logical volume pve/{}"
MISSING_ON_ZFS = "timeout: no zvol device link for '{}' found after 300 sec."


def fail_start(error, **volumes):
    config = set_response("/nodes/pve1/qemu/102/config", volumes)
    return config, add_task_at(0, "qmstart", 102, status=error)


@pytest.mark.parametrize("error", [MISSING_ON_LVM_THIN, MISSING_ON_ZFS])
@pytest.mark.parametrize(
    ("name", "drive"),
    [("vm-102-disk-1", "scsi1"), ("vm-102-disk-10", "scsi10"), ("vm-102-disk-2", None)],
)
def test_a_missing_volume_is_traced_by_its_whole_name(ask, error, name, drive):
    state = fail_start(error.format(name), scsi1="a:vm-102-disk-1", scsi10="a:vm-102-disk-10")
    (warning,) = ask(*state).data["attention"]
    assert warning.endswith(f'". This concerns its disk {drive}.' if drive else '".')
    assert warning in ask(*state, tool="list_machines", name="102").text


def test_the_missing_volume_of_a_linked_clone_is_traced(ask):
    name = "base-900-disk-0/vm-102-disk-0"
    state = fail_start(MISSING_ON_ZFS.format(name), virtio0=f"local-zfs:{name}")
    assert "This concerns its disk virtio0." in ask(*state).text


@pytest.mark.parametrize("other", ["scsi1", "unused0"])  # it may have been detached since
def test_no_drive_is_named_if_several_volumes_have_the_name(ask, other):
    volumes = {"scsi0": "local-zfs:vm-102-disk-0", other: "local-lvm:vm-102-disk-0"}
    state = fail_start(MISSING_ON_LVM_THIN.format("vm-102-disk-0"), **volumes)
    (warning,) = ask(*state).data["attention"]
    assert warning.endswith('vm-102-disk-0".')


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_tracing_a_missing_volume_adds_no_request(ask, monkeypatch, tool):
    urls = record_requests(monkeypatch)
    ask(*fail_start("start failed: QEMU exited with code 1"), tool=tool)
    usual = set(urls)
    ask(*fail_start(MISSING_ON_LVM_THIN.format("vm-102-disk-0")), tool=tool)
    assert set(urls) == usual


@pytest.mark.parametrize(
    "error",
    [
        "storage 'local' is not online",
        "storage 'local' is disabled",
        "storage 'local' does not exist",
        "storage 'local' is not available on node 'pve1'",
        "unable to activate storage 'local' - directory '/var/lib/vz' does not exist",
        "could not activate storage 'local', zfs error: cannot import 'a': no such pool available",
        (
            "connection check for storage 'local' failed - session setup failed: "
            "NT_STATUS_LOGON_FAILURE"
        ),
    ],
)
def test_a_storage_that_was_unavailable_is_now_active(ask, error):
    (problem,) = ask(add_task_at(0, "qmstart", 102, status=error)).data["attention"]
    assert problem.endswith('Storage "local" is now active on pve1.')


def test_a_storage_with_a_hyphen_is_now_active(ask):
    failure = add_task_at(0, "qmstart", 102, status="storage 'shared-lvm' is disabled")
    (problem,) = ask(failure).data["attention"]
    assert problem.endswith('Storage "shared-lvm" is now active on pve1.')


def test_another_error_about_a_storage_does_not_look_fixed(ask):
    error = "unable to allocate an image name for VM 102 in storage 'local'"
    (problem,) = ask(add_task_at(0, "qmstart", 102, status=error)).data["attention"]
    assert error in problem
    assert "now active" not in problem


CHECK_CONTENT = "In Datacenter > Storage, check that the storage's Content setting includes"


@pytest.mark.parametrize(
    ("content_type", "advice"),
    [
        (
            "images",
            (
                f'This concerns its disk scsi0. {CHECK_CONTENT} "Disk image", or move the volume '
                "to a storage with that content type."
            ),
        ),
        (
            "iso",
            (
                "This concerns its ISO ide2. Eject the ISO if it is not needed. "
                f'{CHECK_CONTENT} "ISO image".'
            ),
        ),
    ],
)
def test_a_missing_content_type_concerns_only_the_volumes_of_that_type(ask, content_type, advice):
    volumes = {"scsi0": "local:102/a.qcow2,size=8G", "ide2": "local:iso/b.iso,media=cdrom"}
    error = f"storage 'local' does not support content-type '{content_type}'"
    answer = ask(
        set_response("/nodes/pve1/qemu/102/config", volumes),
        add_task_at(0, "qmstart", 102, status=error),
    )
    (problem,) = answer.data["attention"]
    assert problem.endswith(f'". {advice}')


@pytest.mark.parametrize(
    ("volume", "content_type", "label"),
    [("local:iso/cloud.img", "iso", "ISO image"), ("local:import/cloud.qcow2", "import", "import")],
)
def test_an_uploaded_image_that_is_attached_as_a_disk_is_named(ask, volume, content_type, label):
    error = f"storage 'local' does not support content-type '{content_type}'"
    answer = ask(
        set_response("/nodes/pve1/qemu/102/config", {"scsi0": volume}),
        add_task_at(0, "qmstart", 102, status=error),
    )
    (problem,) = answer.data["attention"]
    assert problem.endswith(f'This concerns its disk scsi0. {CHECK_CONTENT} "{label}".')


def test_a_cloud_init_drive_needs_the_content_type_for_disks(ask):
    volumes = {
        "ide0": "local:102/vm-102-cloudinit.qcow2,media=cdrom",
        "ide2": "local:iso/b.iso,media=cdrom",
    }
    error = "storage 'local' does not support content-type 'images'"
    answer = ask(
        set_response("/nodes/pve1/qemu/102/config", volumes),
        add_task_at(0, "qmstart", 102, status=error),
    )
    (problem,) = answer.data["attention"]
    assert f'This concerns its cloud-init drive ide0. {CHECK_CONTENT} "Disk image"' in problem


def test_a_warning_about_storage_cfg_is_no_missing_content_type(ask):
    status = "hookscript error for 102 on pre-start: command 'hook.sh' failed: exit code 1"
    log = ["storage does not support content type 'iso'", f"TASK ERROR: {status}"]
    (problem,) = ask(add_task_at(0, "qmstart", 102, status=status, log=log)).data["attention"]
    assert log[0] in problem
    assert CHECK_CONTENT not in problem


@pytest.mark.parametrize(
    "error",
    [
        "storage 'local' does not support containers",
        "storage 'lxc-data' does not support containers",
        "content type 'rootdir' is not available or configured on storage 'local'",
    ],
)
def test_a_containers_volume_cannot_be_moved_without_the_content_type(ask, error):
    (problem,) = ask(add_task_at(0, "vzstart", 201, status=error)).data["attention"]
    assert problem.endswith(f'{CHECK_CONTENT} "Container".')


@pytest.mark.parametrize("is_cause", [True, False])
def test_a_missing_cpu_feature_is_named_if_it_made_the_start_fail(ask, is_cause):
    status = "start failed: QEMU exited with code 1"
    warning = "kvm: warning: host doesn't support requested feature: CPUID.01H:ECX.aes [bit 25]"
    error = "kvm: Host doesn't support requested features"
    if not is_cause:
        error = "kvm: cannot set up guest memory 'pc.ram': Cannot allocate memory"
    log = [warning, warning, error, f"TASK ERROR: {status}"]
    (problem,) = ask(add_task_at(0, "qmstart", 101, status=status, log=log)).data["attention"]
    assert error in problem
    assert problem.count("ECX.aes") == is_cause
    assert ("The VM's CPU type asks for a feature" in problem) is is_cause


PRE_START_ERROR = 'lxc_init: 845 Failed to run lxc.hook.pre-start for container "{}"'


def fail_hook(vm_id, exit_status=1, error=PRE_START_ERROR):
    status = f"startup for container '{vm_id}' failed"
    log = [f"run_buffer: 571 Script exited with status {exit_status}", error.format(vm_id)]
    return add_task_at(0, "vzstart", vm_id, status=status, log=[*log, f"TASK ERROR: {status}"])


@pytest.mark.parametrize("ids", [[201], [201, 204]])
def test_status_1_of_the_pre_start_hook_may_mean_a_full_root_disk(ask, ids):
    (problem,) = ask(*map(fail_hook, ids)).data["attention"]
    assert problem.endswith(
        "--debug on pve1 for details. One possible cause is a full root disk in the container. "
        "If the output reports no space or an exceeded quota, add space with pct resize, provided "
        "that the disk has a limit (not size=0) and the storage has room."
    )


@pytest.mark.parametrize(
    "failure",
    [
        *(fail_hook(201, exit_status) for exit_status in (2, 17, 32)),
        fail_hook(201, error="lxc_setup: 3945 Failed to run mount hooks"),
    ],
)
def test_other_statuses_and_hooks_suggest_no_full_root_disk(ask, failure):
    (problem,) = ask(failure).data["attention"]
    assert problem.endswith("--debug on pve1 for details.")


def test_without_the_debug_step_nothing_refers_to_its_output(ask):
    answer = ask(
        fail_hook(201),
        set_response("/nodes/pve1/lxc/201/config", {"mp0": "/var/lib/vz/films,mp=/films"}),
        set_row("/storage", "storage", "local", type="dir", path="/var/lib/vz"),
        set_storage("local", node="pve1", active=0, status="unknown"),
    )
    assert "Bring the storage back first." in answer.text
    assert "pct resize" not in answer.text
