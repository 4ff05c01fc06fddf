"""Test that each tool quotes the log lines that could explain a failure, and no others.

The logs are synthetic. They follow the formats of LXC, Proxmox and apt in public problem reports.
"""

import pytest

from src.cluster.tasks.failure_reasons import normalize_error, parse_failure_reason
from tests.support.events import add_task_at
from tests.support.mcp_client import Patch
from tests.support.outcomes import Outcome, expect_error_if
from tests.support.overrides import Override, set_response
from tests.support.replay import Row, load_recording
from tests.support.scenarios import NOW, Scenario, healthy_scenario, infrastructure_scenario
from tests.support.tasks import add_task
from tests.support.transcripts import run_scenario

LXC_FOLLOW_UP_ERRORS = [
    'do_start: 1273 Failed to setup container "{id}"',
    "sync_wait: 34 An error occurred in another process (expected sequence number 4)",
    '__lxc_start: 2114 Failed to spawn container "{id}"',
]
AUTODEV_HOOK_LOG = [
    "run_buffer: 571 Script exited with status 17",
    "lxc_setup: 3948 Failed to run autodev hooks",
]
MOUNT_HOOK_LOG = [
    "run_buffer: 571 Script exited with status 1",
    "lxc_setup: 3945 Failed to run mount hooks",
]
MISSING_DIRECTORY_LOG = [
    'safe_mount: 1425 No such file or directory - Failed to mount "/mnt/media" onto "/media"',
    'mount_entry: 2201 No such file or directory - Failed to mount "/mnt/media" on "/media"',
    "lxc_setup: 3932 Failed to setup mount entries",
]
CT_START_FAILED = "startup for container '{id}' failed"
HOOK_OUTPUT = ["GUEST HOOK: {id} pre-start", "{id} is starting, doing preparations."]
HOOK_FAILED = (
    "hookscript error for {id} on pre-start: command '/var/lib/vz/snippets/hook.pl {id} pre-start' "
    "failed: exit code 255"
)
NO_AGENT_ERROR = (
    "QEMU Guest Agent is not running - VM {id} qga command 'guest-ping' failed - got timeout"
)
ACCESS_ERROR = "Error accessing device {}: Permission denied"
GPU_BY_PATH = "/dev/dri/by-path/pci-0000:00:02.0-card"
SHUTDOWN_FAILED = "VM quit/powerdown failed - got timeout"

# The task type, the exit status, the log, and the lines that must be quoted.
FAILED_STARTS = {
    "autodev hook": (
        "vzstart",
        CT_START_FAILED,
        AUTODEV_HOOK_LOG + LXC_FOLLOW_UP_ERRORS,
        AUTODEV_HOOK_LOG,
    ),
    "mount hook": (
        "vzstart",
        CT_START_FAILED,
        MOUNT_HOOK_LOG + LXC_FOLLOW_UP_ERRORS,
        MOUNT_HOOK_LOG,
    ),
    "bind mount": (
        "vzstart",
        CT_START_FAILED,
        MISSING_DIRECTORY_LOG + LXC_FOLLOW_UP_ERRORS,
        MISSING_DIRECTORY_LOG,
    ),
    "hook script": ("qmstart", HOOK_FAILED, HOOK_OUTPUT, [*HOOK_OUTPUT, HOOK_FAILED]),
    "silent hook script": ("qmstart", HOOK_FAILED, [], [HOOK_FAILED]),
}
STOPPED_IDS = {"vzstart": (201, 204), "qmstart": (101, 102)}  # in the healthy cluster


def build_log_rows(lines: list[str], vm_id: int | str) -> list[Row]:
    return [{"n": n, "t": line.format(id=vm_id)} for n, line in enumerate(lines, 1)]


def format_quotation(lines: list[str], vm_id: int | str = "") -> str:
    """Return these log lines in the form in which an answer quotes them."""
    text = " / ".join(lines).format(id=vm_id).replace('"', "'")
    return f'"{" ".join(text.split())}"'


def add_failed_task(task_type: str, vm_id: int | str, status: str, log: list[str]) -> Override:
    """Add a task that failed on pve1 a minute ago."""
    row = {"upid": f"UPID:pve1:{task_type}:{vm_id}:", "node": "pve1", "type": task_type}
    row |= {"id": str(vm_id), "user": "ops@pve", "status": status.format(id=vm_id)}
    row |= {"starttime": NOW - 62, "endtime": NOW - 60}
    return add_task(row, build_log_rows([*log, f"TASK ERROR: {status}"], vm_id))


def build_power_action_scenario(name: str, tool: str, log: list[str], status: str = "") -> Scenario:
    """Return a scenario that replays the recorded power action `name` with `log` as its task log.

    If `status` is given, the task fails with that exit status after one second.
    """
    recorded = load_recording(name)
    vm_id, node = recorded["action"]["vm_id"], recorded["action"]["node"]
    path = f"/nodes/{node}/tasks/{recorded['post']['data']}"
    responses = {
        f"{path}/log": build_log_rows([*log, f"TASK ERROR: {status}"] if status else log, vm_id)
    }
    if status:
        responses[f"{path}/status"] = {"status": "stopped", "exitstatus": status.format(id=vm_id)}
    recorded["after"] = [row for row in recorded["after"] if row["path"] not in responses]
    for path, data in responses.items():
        recorded["after"].append({"t": 1, "path": path, "status": 200, "data": data})
    return Scenario("", recorded, tool, {"vm_id": vm_id, "node": node})


@pytest.mark.parametrize("case", FAILED_STARTS)
def test_every_tool_quotes_the_cause_of_a_failed_start(monkeypatch: Patch, case: str) -> None:
    task_type, status, log, expected = FAILED_STARTS[case]
    name = "ct-start-fails" if task_type == "vzstart" else "vm-start-fails"
    start = build_power_action_scenario(name, "start_machine", log, status)
    assert (
        format_quotation(expected, start.arguments["vm_id"])
        in run_scenario(start, monkeypatch, Outcome.ERROR)[0].text
    )
    vm_id = STOPPED_IDS[task_type][0]
    failure = add_failed_task(task_type, vm_id, status, log)
    for scenario in (
        healthy_scenario("", "list_machines", failure, name=str(vm_id)),
        infrastructure_scenario("", failure),
    ):
        assert format_quotation(expected, vm_id) in run_scenario(scenario, monkeypatch)[0].text


@pytest.mark.parametrize("case", FAILED_STARTS)
def test_starts_that_fail_in_the_same_way_are_one_finding(monkeypatch: Patch, case: str) -> None:
    """One log contains the line number 2201, which must not be mistaken for the VMID 201."""
    task_type, status, log, _ = FAILED_STARTS[case]
    vm_ids = STOPPED_IDS[task_type]
    failures = [add_failed_task(task_type, vm_id, status, log) for vm_id in vm_ids]
    result, _ = run_scenario(infrastructure_scenario("", *failures), monkeypatch)
    (finding,) = result.data["attention"]
    assert all(f" {vm_id} (" in finding for vm_id in vm_ids)


def test_starts_that_fail_in_different_hooks_are_separate_findings(monkeypatch: Patch) -> None:
    autodev = add_failed_task(
        "vzstart", 201, CT_START_FAILED, AUTODEV_HOOK_LOG + LXC_FOLLOW_UP_ERRORS
    )
    mount = add_failed_task("vzstart", 204, CT_START_FAILED, MOUNT_HOOK_LOG + LXC_FOLLOW_UP_ERRORS)
    result, _ = run_scenario(infrastructure_scenario("", autodev, mount), monkeypatch)
    assert len(result.data["attention"]) == 2


def test_optional_devices_are_not_blamed_for_a_failed_start(monkeypatch: Patch) -> None:
    mount_entries = [
        ["lxc.mount.entry", "/dev/ttyUSB0  dev/ttyUSB0  none bind,optional,create=file"],
        ["lxc.mount.entry", "/mnt/optional optional none bind,create=dir 0 0"],
    ]
    config = set_response("/nodes/pve1/lxc/204/config", {"lxc": mount_entries})
    log = AUTODEV_HOOK_LOG + LXC_FOLLOW_UP_ERRORS
    start = build_power_action_scenario("ct-start-fails", "start_machine", log, CT_START_FAILED)
    set_response("/nodes/pve1/lxc/203/config", {"lxc": mount_entries})(start.recorded)
    failure = add_failed_task("vzstart", 204, CT_START_FAILED, log)
    for scenario in (
        start,
        healthy_scenario("", "list_machines", failure, config, name="204"),
        infrastructure_scenario("", failure, config),
    ):
        expect = expect_error_if(scenario.tool == "start_machine")
        result, _ = run_scenario(scenario, monkeypatch, expect)
        assert "The container requires directory /mnt/optional." in result.text
        assert "ttyUSB0" not in result.text.replace("Devices: device /dev/ttyUSB0;", "")


@pytest.mark.parametrize(
    ("error", "path", "pattern", "option"),
    [  # from LXC/Tools.pm in pve-container
        ("{} is not a device", "/dev/dri/renderD128", "/dev/dri/renderD*", "dev1"),
        ("Device {} does not exist", "/dev/net/tun", "/dev/net/tun", "dev0"),
        (ACCESS_ERROR, "/dev/dri/renderD128", "/dev/dri/renderD*", "dev1"),
        (ACCESS_ERROR, GPU_BY_PATH, GPU_BY_PATH, None),
        ("Device {} does not exist", "/dev/dri/card1", "/dev/dri/card*", None),  # a former option
        ("{} is not a device", "/dev/nvidia0", "/dev/nvidia*", None),
        ("Error accessing device {}", "/dev/nvidia0", "/dev/nvidia*", None),
        (ACCESS_ERROR, "/dev/tun;$(id)", "/dev/tun", None),
    ],
)
def test_a_rejected_device_is_named_with_its_option(monkeypatch, error, path, pattern, option):
    error = error.format(path)
    options = {"dev0": "path=/dev/net/tun", "dev1": "/dev/dri/renderD128,gid=104"}
    config = set_response("/nodes/pve1/lxc/204/config", options)
    start = build_power_action_scenario("ct-start-fails", "start_machine", "", error)
    set_response("/nodes/pve1/lxc/203/config", options)(start.recorded)
    failure = add_failed_task("vzstart", 204, error, "")
    for scenario in (
        start,
        healthy_scenario("", "list_machines", failure, config, name="204"),
        infrastructure_scenario("", failure, config),
    ):
        expect = expect_error_if(scenario.tool == "start_machine")
        text = run_scenario(scenario, monkeypatch, expect)[0].text
        assert f"Run ls -ld {pattern} on pve1, and check the path" in text
        assert [name for name in options if name in text] == ([option] if option else [])
        assert "NVIDIA" not in text


@pytest.mark.parametrize(
    "path", ["/dev/nvidia0", "/dev/nvidia-uvm", "/dev/nvidia-caps/nvidia-cap1"]
)
def test_a_missing_nvidia_device_points_to_the_driver_first(monkeypatch, path):
    error = f"Device {path} does not exist"
    failure = add_failed_task("vzstart", 204, error, "")
    for scenario in (
        build_power_action_scenario("ct-start-fails", "start_machine", "", error),
        healthy_scenario("", "list_machines", failure, name="204"),
        infrastructure_scenario("", failure),
    ):
        expect = expect_error_if(scenario.tool == "start_machine")
        assert (
            "One possible cause is that the node's NVIDIA driver was not loaded, as after a kernel "
            "update. Run nvidia-smi on pve1, which fails if the driver cannot be loaded. If "
            f"nvidia-smi works, run ls -ld {path}, because some devices appear only once the "
            "driver has been used. If the device is still missing, check the path on the "
            "container's Resources page."
        ) in run_scenario(scenario, monkeypatch, expect)[0].text


def test_only_the_end_of_a_long_hook_script_output_is_quoted(monkeypatch: Patch) -> None:
    output = [f"step {number}" for number in range(50)]
    result, _ = run_scenario(
        infrastructure_scenario("", add_failed_task("qmstart", 102, HOOK_FAILED, output)),
        monkeypatch,
    )
    assert format_quotation([*output[-3:], HOOK_FAILED], 102) in result.text


def test_a_failed_shutdown_quotes_that_the_guest_agent_is_not_running(monkeypatch: Patch) -> None:
    stop = build_power_action_scenario(
        "vm-shutdown-ignored", "stop_machine", [NO_AGENT_ERROR], SHUTDOWN_FAILED
    )
    result, _ = run_scenario(stop, monkeypatch, Outcome.ERROR)
    assert format_quotation([NO_AGENT_ERROR, SHUTDOWN_FAILED], 101) in result.text
    failure = add_failed_task("qmshutdown", 100, SHUTDOWN_FAILED, [NO_AGENT_ERROR])
    for scenario in (
        healthy_scenario("", "list_machines", failure, name="100"),
        infrastructure_scenario("", failure),
    ):
        assert (
            format_quotation([NO_AGENT_ERROR, SHUTDOWN_FAILED], 100)
            in run_scenario(scenario, monkeypatch)[0].text
        )


def test_a_pending_shutdown_quotes_that_the_guest_agent_is_not_running(monkeypatch: Patch) -> None:
    result, _ = run_scenario(
        build_power_action_scenario("vm-shutdown-ignored", "stop_machine", [NO_AGENT_ERROR]),
        monkeypatch,
    )
    assert not result.data["finished"]
    assert format_quotation([NO_AGENT_ERROR], 101) in result.data["message"]


REPOSITORY = "https://enterprise.proxmox.com/debian/pve"
HTTP_401_ERROR = "  401  Unauthorized [IP: 192.0.2.7 443]"
APT_DOWNLOADS = [
    "starting apt-get update",
    "Hit:1 http://deb.debian.org/debian bookworm InRelease",
    f"Err:2 {REPOSITORY} bookworm InRelease",
    HTTP_401_ERROR,
    "Reading package lists...",
]
UNSIGNED_REPOSITORY_ERROR = (
    f"E: The repository '{REPOSITORY} bookworm InRelease' is no longer signed."
)
PVE_REPOSITORY_ERROR = f"Failed to fetch {REPOSITORY}/dists/bookworm/InRelease{HTTP_401_ERROR}"
CEPH_REPOSITORY_ERROR = PVE_REPOSITORY_ERROR.replace("/pve/", "/ceph-quincy/")


@pytest.mark.parametrize(
    ("summary", "expected"),
    [
        pytest.param(
            [UNSIGNED_REPOSITORY_ERROR, f"E: {PVE_REPOSITORY_ERROR}"],
            [PVE_REPOSITORY_ERROR],
            id="the 401 comes second",
        ),
        pytest.param(
            [
                f"E: {CEPH_REPOSITORY_ERROR}",
                UNSIGNED_REPOSITORY_ERROR,
                f"E: {PVE_REPOSITORY_ERROR}",
            ],
            [CEPH_REPOSITORY_ERROR, PVE_REPOSITORY_ERROR],
            id="two repositories fail",
        ),
        pytest.param(
            [UNSIGNED_REPOSITORY_ERROR],
            [f"{REPOSITORY} bookworm InRelease{HTTP_401_ERROR}"],
            id="the summary omits the 401",
        ),
    ],
)
def test_a_failed_apt_update_quotes_the_http_401_error(
    monkeypatch: Patch, summary, expected
) -> None:
    status = "command 'apt-get update' failed: exit code 100"
    failure = add_failed_task("aptupdate", "", status, APT_DOWNLOADS + summary)
    result, _ = run_scenario(infrastructure_scenario("", failure), monkeypatch)
    assert format_quotation(expected) in result.text


# LXC's output in https://github.com/Telmate/terraform-provider-proxmox/issues/1286
ID_MAP_LOG = [
    (
        "lxc 20250411210520.746 ERROR    idmap_utils - ../src/lxc/idmap_utils.c:lxc_map_ids:245 - "
        'newuidmap failed to write mapping "newuidmap: uid range [0-65536) -> [100000-165536) not '
        'allowed": newuidmap 39984 0 100000 65536'
    ),
    "Failed to write id mapping for child process",
    (
        "lxc 20250411210520.746 ERROR    utils - ../src/lxc/utils.c:lxc_switch_uid_gid:1545 - "
        "Invalid argument - Failed to switch to gid 0"
    ),
]
ID_MAP_STATUS = (  # without tar's options
    "command 'lxc-usernsexec -m u:0:100000:65536 -m g:0:100000:65536 -- tar' failed: exit code 1"
)
ID_MAP_CAUSE = "uid range [0-65536) -> [100000-165536) not allowed"


def test_a_failed_creation_quotes_the_first_error_of_lxc(ask):
    status = f"unable to create CT 250 - {ID_MAP_STATUS}"
    log = [*ID_MAP_LOG, f"TASK ERROR: {status}"]
    text = ask(add_task_at(0, "vzcreate", 250, status=status, log=log)).text
    assert ID_MAP_CAUSE in text
    assert "gid 0" not in text


def test_backups_with_the_same_error_of_lxc_have_one_cause():
    first = parse_failure_reason(ID_MAP_STATUS, [f"INFO: {line}" for line in ID_MAP_LOG])
    second = first.replace("20.746", "31.002").replace("39984", "40121")
    assert ID_MAP_CAUSE in first
    assert normalize_error(first, 200) == normalize_error(second, 201)
