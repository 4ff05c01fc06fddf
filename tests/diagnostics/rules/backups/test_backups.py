"""Test that tool results show whether last night's backups succeeded."""

import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from src.cluster.tasks.task import Task, parse_task
from src.cluster.tasks.vzdump_log import parse_backup_log
from tests.support.backup_nights import (
    GOOD_BACKUPS,
    JOB_START_LINE,
    LAST_NIGHT,
    NIGHTLY_JOB,
    PREVIOUS_BACKUPS,
    PREVIOUS_NIGHT,
    PVE1_MACHINES,
    PVE2_BACKUP,
    STORAGE_DOWN_ERROR,
    THIS_MORNING,
    add_failed_backup,
    add_running_backup,
    backup_log_path,
    backup_scenario,
    build_backup_recording,
    morning_scenario,
    set_raw_response,
)
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import (
    Override,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.random_values import HYPOTHESIS_SETTINGS, UNUSUAL_TEXT
from tests.support.replay import Row, load_recording
from tests.support.scenarios import Scenario
from tests.support.tasks import (
    DAY,
    HOUR,
    SCHEDULE_PATH,
    TASK_LIST_PATH,
    add_backup_job,
    add_backup_storage,
    add_backup_task,
    add_task,
)
from tests.support.transcripts import assert_golden, run_scenario

RECORDED_BACKUPS = {row["case"]: row for row in load_recording("health/backups")["answers"]}
BACKUP_CASES_WITH_DISTINCT_ANSWERS = (  # the recorded cases that lead to different answers
    "one-fails-among-good",
    "unknown-guest",
    "job-storage-away",
    "job-all",
    "locked",
    "warnings",
    "vm-running",
    "vm-stopped-read-error",
    "stopped-by-user-vm",
)


def parse_job_options(case: Row) -> Row:
    """Return options for a backup job that selects the same machines as the recorded backup."""
    options = (case.get("post") or {}).get("body", {})
    if command := re.search(r"job: vzdump ([\d ]*)(.*)", " ".join(row["t"] for row in case["log"])):
        options = dict(re.findall(r"--(\S+) (\S+)", command[2])) | options
        options.setdefault("vmid", command[1].strip().replace(" ", ","))
    options.setdefault("vmid", case["row"]["id"])
    keys = ("all", "exclude", "pool", "vmid", "storage")
    return {key: options[key] for key in keys if options.get(key)}


def build_recorded_backup_scenario(name: str) -> Scenario:
    """Return a scenario that takes place one minute after the recorded backup `name` ended.

    In the scenario, every machine also has a successful backup from the previous night.
    """
    case = RECORDED_BACKUPS[name]
    began = case["row"]["starttime"]
    ended = case["row"].get("endtime") or began + 2
    row = case["row"] | {"endtime": ended, "status": case["status"]["exitstatus"]}
    options = parse_job_options(case)
    before = f"--all 1 --storage {options.get('storage', 'nas')}"
    return backup_scenario(
        f"{name}: {case['about']}",
        ended + 60,
        add_backup_job(began, **options),
        add_backup_task(began - DAY, 100, 101, 102, 200, 201, 202, options=before),
        add_backup_task(began - DAY, 300, node="pve2", options=before),
        add_task(row, case["log"]),
    )


def test_recorded_backup_results_are_reported(monkeypatch: Patch) -> None:
    assert_golden(
        "backups/recorded",
        [build_recorded_backup_scenario(name) for name in BACKUP_CASES_WITH_DISTINCT_ANSWERS],
        monkeypatch,
    )


def build_recorded_cluster_scenario(title: str, name: str) -> Scenario:
    """Return a scenario for the named recording, with each backup job scheduled once a day."""
    recorded: Row = {"before": {}}
    use_health_recording("dead-job")(
        recorded
    )  # the same cluster a minute earlier, with its task logs
    use_health_recording(name)(recorded)
    resources = recorded["before"]["/cluster/resources"]["data"]
    nodes = [entry for entry in resources if entry["type"] == "node"]
    set_response("/nodes", nodes)(recorded)
    for node in nodes:
        set_response(f"/nodes/{node['node']}/status", {"uptime": node["uptime"]})(recorded)
        for kind in ("qemu", "lxc"):
            rows = [entry for entry in resources if entry["type"] == kind]
            set_response(f"/nodes/{node['node']}/{kind}", rows)(recorded)
    for entry in recorded["before"]["/cluster/backup"]["data"]:
        runs = [{"timestamp": entry["next-run"] + n * DAY} for n in range(-15, 5)]
        set_response(SCHEDULE_PATH.format(entry["schedule"]), runs)(recorded)
    return Scenario(title, recorded, "list_infrastructure", {}, at=60)


def test_each_backup_job_is_evaluated_separately(monkeypatch: Patch) -> None:
    scenarios = [
        build_recorded_cluster_scenario("one of two jobs always fails", "dead-job"),
        build_recorded_cluster_scenario("the pool of a job was deleted", "deleted-pool"),
    ]
    assert_golden("backups/several-jobs", scenarios, monkeypatch)


NO_SPACE_LOG = (
    "INFO: zstd: error 70 : Write error : cannot write block : No space left on device\n"
    "command 'set -o pipefail && tar cpf - ./ | zstd >/nas/200.tar.dat' failed: exit code 70"
)
TAR_ERROR_LOG = (
    "INFO: tar: ./srv/a: Cannot open: Permission denied\nINFO: Total bytes written: 10240\n"
    "INFO: tar: Exiting with failure status due to previous errors\n"
    "command 'tar cpf - ./' failed: exit code 2"
)
MAIL_ERROR = (
    "could not notify via target `mail-to-root`: could not notify via endpoint(s): mail-to-root"
)
HOOK_ERROR = "command '/usr/local/bin/hook job-end' failed: exit code 3"
PRUNE_ERROR_LOG = (  # the token may add backups to the backup server, but not remove them
    "INFO: prune older backups with retention: keep-daily=7\n"
    "ERROR: prune 'vm/100': Error: permission check failed - missing Datastore.Prune\n"
    "error pruning backups - check log"
)
EFI_DISK_EXCLUDED_LINE = (
    "INFO: exclude disk 'efidisk0' 'local:100/vm-100-disk-1.raw' (efidisk but no OMVF BIOS)"
)
NAS_STORAGE_ROW = {"storage": "nas", "type": "nfs", "shared": 1, "active": 1}
CLONED_VM_ROW = {"vmid": 103, "name": "db2", "type": "qemu", "node": "pve1", "status": "stopped"}
HOOK_ERROR_WITHOUT_OUTPUT = (
    "command '/usr/local/bin/hook backup-{} snapshot 100' failed: exit code 3"
)
PROTECT_ERROR_LOG = "INFO: marking backup as protected\nunable to set protected flag - got timeout"
COPY_ERROR_LOG = (  # from a hook script that copies the backup elsewhere
    "INFO: archive file size: 21MB\n"
    "INFO: ssh: connect to host 10.0.0.9 port 22: No route to host\n"
    "command '/usr/local/bin/hook backup-end snapshot 100' failed: exit code 3"
)
LOCK_TIMEOUT_LOG = (
    "INFO: trying to get global lock - waiting...",
    "ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout",
)


def build_nightly_job_scenarios() -> list[Scenario]:
    """Return scenarios with different outcomes of a nightly backup job that was due at 20:00."""
    mail = "INFO: Backup job finished successfully", f"ERROR: {MAIL_ERROR}", "TASK OK"
    return [
        morning_scenario(
            "the backups succeeded, but the notification mail failed",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES, end=mail),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "two containers ran out of backup space, and a third has an unreadable file",
            *PREVIOUS_BACKUPS,
            add_backup_task(
                LAST_NIGHT, *PVE1_MACHINES, _200=NO_SPACE_LOG, _201=NO_SPACE_LOG, _202=TAR_ERROR_LOG
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "a hook script failed after all machines were backed up",
            *PREVIOUS_BACKUPS,
            add_backup_task(
                LAST_NIGHT, *PVE1_MACHINES, end=(f"TASK ERROR: {HOOK_ERROR}",), status=HOOK_ERROR
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "pruning fails for db, and protecting the backup fails for files",
            *PREVIOUS_BACKUPS,
            add_backup_task(
                LAST_NIGHT, *PVE1_MACHINES, _100=PRUNE_ERROR_LOG, _101=PROTECT_ERROR_LOG
            ),
            PVE2_BACKUP,
        ),
        backup_scenario(
            "a hook script failed after the only backup of a job",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT, vmid="100"),
            add_backup_task(
                LAST_NIGHT, 100, options="100 --storage nas", id="100", _100=COPY_ERROR_LOG
            ),
        ),
        morning_scenario(
            "a hook failed without output, before db's backup and after files' backup",
            *PREVIOUS_BACKUPS,
            add_backup_task(
                LAST_NIGHT,
                *PVE1_MACHINES,
                _100=HOOK_ERROR_WITHOUT_OUTPUT.format("start"),
                _101=HOOK_ERROR_WITHOUT_OUTPUT.format("end"),
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the storage was unreachable",
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the storage was unreachable, and db has been cloned since",
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR),
            PVE2_BACKUP,
            add_vm_100_task("qmclone"),
            set_row("/cluster/resources", "id", "qemu/103", **CLONED_VM_ROW),
            set_row("/nodes/pve1/qemu", "id", "qemu/103", **CLONED_VM_ROW),
        ),
        morning_scenario(
            "the storage is not enabled on pve1",
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, "storage 'nas' is not available on node 'pve1'"),
            PVE2_BACKUP,
            set_response("/nodes/pve2/storage", [NAS_STORAGE_ROW]),
        ),
        morning_scenario(
            "the storage was unreachable, and is active again",
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR),
            PVE2_BACKUP,
            *(
                set_response(f"/nodes/{node}/storage", [NAS_STORAGE_ROW])
                for node in ("pve1", "pve2")
            ),
        ),
        morning_scenario(
            "the storage is local to each node, and is inactive on pve1",
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR),
            PVE2_BACKUP,
            set_response("/nodes/pve1/storage", [NAS_STORAGE_ROW | {"shared": 0, "active": 0}]),
            set_response("/nodes/pve2/storage", [NAS_STORAGE_ROW | {"shared": 0}]),
        ),
        backup_scenario(
            "the storage is unreachable, and the job was due a minute ago",
            LAST_NIGHT + 60,
            NIGHTLY_JOB,
            *PREVIOUS_BACKUPS,
            add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the job timed out waiting for another backup",
            *PREVIOUS_BACKUPS,
            add_failed_backup(
                LAST_NIGHT, "unexpected status", *LOCK_TIMEOUT_LOG, endtime=LAST_NIGHT + 3 * HOUR
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the power failed during the job's first machine",
            *PREVIOUS_BACKUPS,
            add_failed_backup(
                LAST_NIGHT,
                "unexpected status",
                JOB_START_LINE,
                "INFO: Starting Backup of VM 100 (qemu)",
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the job is still running on pve1",
            *PREVIOUS_BACKUPS,
            add_running_backup(LAST_NIGHT, 100, 101),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "the job has been running on pve1 for two nights",
            add_running_backup(PREVIOUS_NIGHT, 100, 101),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "pve2 was down when the job was due",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES),
        ),
        morning_scenario(
            "the job waited three hours for another backup",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES, waited=3 * HOUR),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "CT 202 was created after the last run",
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES[:-1]),
            PVE2_BACKUP,
        ),
        morning_scenario("the job is new"),
        morning_scenario(
            "db was on pve2 during the backup",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES[1:]),
            add_backup_task(LAST_NIGHT, 300, 100, node="pve2"),
        ),
        morning_scenario(
            "a manual backup fixed a failure, and a manual backup of db to a USB stick failed",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES, _101="got timeout"),
            add_backup_task(LAST_NIGHT + 2 * HOUR, 101, options="101 --storage nas", id="101"),
            add_backup_task(
                LAST_NIGHT + 3 * HOUR,
                100,
                options="100 --dumpdir /stick",
                id="100",
                _100="no space",
            ),
            PVE2_BACKUP,
        ),
        morning_scenario(
            "after a good job, two manual backups failed, one to an unreachable storage",
            *GOOD_BACKUPS,
            add_failed_backup(THIS_MORNING - 2 * HOUR, STORAGE_DOWN_ERROR.replace("nas", "usb")),
            add_backup_task(
                THIS_MORNING - HOUR, 101, options="101 --storage nas", id="101", _101="no space"
            ),
        ),
        backup_scenario(
            "the job's schedule was changed from 20:00 to 05:00",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT + 9 * HOUR, all=1),
            *GOOD_BACKUPS,
        ),
    ]


def hide_nas_from_token(recorded: Row) -> None:
    """Hide the storage "nas" by giving the token permissions only on the storage "local"."""
    permissions = ensure_response(recorded, "/access/permissions")["data"]
    permissions["/storage/local"] = permissions.pop("/storage")
    resources = recorded["before"]["/cluster/resources"]
    resources["data"] = [entry for entry in resources["data"] if entry.get("storage") != "nas"]


def build_incomplete_data_scenarios() -> list[Scenario]:
    """Return scenarios with missing data. Their answers must not call the backups healthy."""
    return [
        morning_scenario(
            "pve2 is offline, and HA has moved dns to pve1",
            *PREVIOUS_BACKUPS,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES),
            set_row("/nodes", "node", "pve2", status="offline", uptime=0),
            set_resource("qemu/300", node="pve1"),
        ),
        morning_scenario(
            "the token may not list tasks",
            set_response("/access/permissions", {"/vms": {"VM.Audit": 1}}),
        ),
        morning_scenario(
            "the token may not see the backup storage", *GOOD_BACKUPS, hide_nas_from_token
        ),
        morning_scenario(
            "the request for a log times out",
            *GOOD_BACKUPS,
            set_raw_response(backup_log_path(LAST_NIGHT), 200, data=[], seconds=20),
        ),
        morning_scenario(
            "the request for the jobs fails",
            *GOOD_BACKUPS,
            set_raw_response("/cluster/backup", 500, reason="got timeout"),
        ),
        morning_scenario(
            "the schedule is unknown, and a machine without a good backup failed",
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES, _101="got timeout"),
            PVE2_BACKUP,
            set_raw_response(SCHEDULE_PATH.format("21:00"), 501, reason="Method not implemented"),
        ),
    ]


def change_vm_id_102_to_902(recorded: Row) -> None:
    """Change the VMID of the VM "lab" from 102 to 902, without updating the backup job."""
    for path in ("/cluster/resources", "/nodes/pve1/qemu"):
        resources = recorded["before"][path]
        other = {"id": "qemu/902", "vmid": 902}
        resources["data"] = [
            entry | other if entry.get("vmid") == 102 else entry for entry in resources["data"]
        ]


def build_typical_jobs_scenario() -> Scenario:
    """Return a scenario with six recorded backup jobs whose latest runs succeeded."""
    hours = {"21:00": 24, "mon..fri 06:30": 24, "sun 02:00": 168, "*/4:00": 4}
    hours |= {"22:00": 24, "23:00": 24}
    usual = use_health_recording("backup-jobs", "usual schedules")
    recorded = build_backup_recording(LAST_NIGHT - HOUR // 2, usual, add_backup_storage("nas"))
    for backup_job in recorded["before"]["/cluster/backup"]["data"]:
        every = hours.get(backup_job["schedule"], 24) * HOUR
        runs = [backup_job["next-run"] + n * every for n in range(-5, 2)]
        set_response(
            SCHEDULE_PATH.format(backup_job["schedule"]), [{"timestamp": run} for run in runs]
        )(recorded)
    nightly = "--all 1 --exclude 101,102 --storage local"
    for override in (
        add_backup_task(PREVIOUS_NIGHT, 100, 200, 201, 202, options=nightly),
        add_backup_task(PREVIOUS_NIGHT, 300, node="pve2", options=nightly),
        add_backup_task(
            PREVIOUS_NIGHT + int(9.5 * HOUR), 100, 200, options="--pool prod --storage local"
        ),
        add_backup_task(
            PREVIOUS_NIGHT - 4 * DAY + 5 * HOUR, 102, 202, options="102 202 --storage local"
        ),
        add_backup_task(LAST_NIGHT - HOUR, 201, options="201 --storage local", id="201"),
        add_backup_task(PREVIOUS_NIGHT + 2 * HOUR, 200, options="200 --storage nas", id="200"),
    ):
        override(recorded)
    title = "every guest is in a job, but VM 101's job is disabled"
    return Scenario(title, recorded, "list_infrastructure", {}, 0)


def build_job_coverage_scenarios() -> list[Scenario]:
    """Return scenarios in which some machines or disks are not in any backup job."""
    disks = [
        {"id": "101:scsi0", "included": 1, "name": "local:101/vm-101-disk-0.raw"},
        {"id": "101:scsi1", "included": 0, "name": "local:101/vm-101-disk-1.raw"},
        {"id": "101:efidisk0", "included": 0, "reason": "efidisk but no OMVF BIOS"},
    ]
    mounts = [{"id": "201:mp0", "included": 0, "name": "/srv/media", "reason": "not a volume"}]
    left_out = [
        {"id": 101, "name": "files", "type": "qemu", "children": disks},
        {"id": 201, "name": "mail", "type": "lxc", "children": mounts},
    ]
    gone = {"id": 102, "type": "unknown", "leaf": 1}
    return [
        build_typical_jobs_scenario(),
        backup_scenario(
            "no jobs at all", THIS_MORNING, use_health_recording("backup-jobs", "no jobs at all")
        ),
        backup_scenario(
            "a script backs up all machines except CT 202",
            THIS_MORNING,
            add_backup_task(LAST_NIGHT, *PVE1_MACHINES[:-1]),
            PVE2_BACKUP,
            use_health_recording("backup-jobs", "no jobs"),
        ),
        backup_scenario(
            "lab was restored as VM 902, and the job still has its old ID",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT, vmid="100,102", left_out=[gone]),
            add_backup_task(PREVIOUS_NIGHT, 100, 102),
            add_backup_task(LAST_NIGHT, 100, 102, _102="unable to find VM '102'"),
            change_vm_id_102_to_902,
        ),
        backup_scenario(
            "disks are excluded",
            THIS_MORNING,
            add_backup_job(LAST_NIGHT, left_out=left_out, all=1),
            *GOOD_BACKUPS,
        ),
    ]


@pytest.mark.parametrize(
    ("name", "build_scenarios"),
    [
        ("nightly-job", build_nightly_job_scenarios),
        ("incomplete-data", build_incomplete_data_scenarios),
        ("job-coverage", build_job_coverage_scenarios),
    ],
)
def test_list_infrastructure_reports_the_state_of_backups(
    monkeypatch: Patch, name: str, build_scenarios: Any
) -> None:
    assert_golden(f"backups/{name}", build_scenarios(), monkeypatch)


@pytest.mark.parametrize(
    ("response", "label"),
    [
        ({"data": {"scsi1": "tank:vm-101-disk-1,backup=0,size=1536G"}}, "scsi1 (1.5 TiB)"),
        ({"data": {"scsi1": "/dev/sdb,backup=0,size=3907018584K"}}, "scsi1 (3.6 TiB)"),
        ({"data": {"scsi1": "/dev/sdb,backup=0"}}, "scsi1"),
        ({"status": 500, "reason": "got timeout"}, "scsi1"),
    ],
    ids=["a volume", "a whole disk", "no size", "the request fails"],
)
def test_an_excluded_disk_has_its_size_if_that_is_known(monkeypatch, response, label):
    disk = {"id": "101:scsi1", "included": 0}
    left_out = [{"id": 101, "name": "files", "type": "qemu", "children": [disk]}]
    job = add_backup_job(LAST_NIGHT, left_out=left_out, all=1)
    config = set_response("/nodes/pve1/qemu/101/config?current=1", **response)
    answer, _ = run_scenario(backup_scenario("", THIS_MORNING, job, config), monkeypatch)
    assert f"NOTICE: Backups exclude {label} of VM 101 (files)." in answer.data["attention"]
    # The checks inside guests need the same configuration, and report its failure.
    gaps = [gap for gap in answer.data["not_seen"] if "configuration" in gap]
    failure = 'machine configurations on pve1: Proxmox says: "got timeout"'
    assert gaps == ([failure] if "status" in response else [])


def test_a_disk_added_to_a_job_is_no_longer_reported_as_excluded(monkeypatch: Patch) -> None:
    disk = {"id": "101:scsi1", "included": 0}
    left_out = [{"id": 101, "name": "files", "type": "qemu", "children": [disk]}]
    first, replay = run_scenario(
        backup_scenario("", THIS_MORNING, add_backup_job(LAST_NIGHT, left_out=left_out, all=1)),
        monkeypatch,
    )
    assert "Backups exclude scsi1 of VM 101 (files)" in first.text
    del replay.before["/cluster/backup/backup-nightly/included_volumes"]
    assert "Backups exclude" not in call_tool("list_infrastructure").text


PVE2_OFFLINE = set_row("/nodes", "node", "pve2", status="offline", uptime=0)


def add_vm_100_task(kind: str, node: str = "pve1") -> Override:
    """Add a task that ran for VM 100 two hours ago. `kind` is the task type, such as qmrestore."""
    row = {"upid": f"UPID:{node}:{kind}:100:", "node": node, "type": kind, "id": "100"}
    times = {"starttime": THIS_MORNING - 2 * HOUR, "endtime": THIS_MORNING - 2 * HOUR + 60}
    return add_task(row | times | {"user": "root@pam", "status": "OK"}, [])


def build_machine_after_backup_scenario(
    title: str, *overrides: Override, vm: str = "db", name: str = "db"
) -> Scenario:
    """Return a scenario that calls list_machines on the morning after a backup.

    `vm` is the name filter. `name` is the machine name that appears in the backup log.
    """
    recorded = build_backup_recording(
        THIS_MORNING,
        add_backup_task(LAST_NIGHT, *PVE1_MACHINES, name=name),
        PVE2_BACKUP,
        *overrides,
    )
    return Scenario(title, recorded, "list_machines", {"name": vm}, 0)


def test_the_last_backup_of_each_machine_is_shown_if_few_machines_are_listed(
    monkeypatch: Patch,
) -> None:
    failed = add_backup_task(LAST_NIGHT, *PVE1_MACHINES, _101="got timeout", _201=NO_SPACE_LOG)
    recorded = build_backup_recording(THIS_MORNING, *PREVIOUS_BACKUPS, failed)
    evening = LAST_NIGHT + 23 * HOUR
    hours = (
        add_backup_task(evening - n * HOUR + 60, 100, 200, options="100 200")
        for n in range(23, 0, -1)
    )
    hourly = build_backup_recording(evening, add_backup_task(LAST_NIGHT, *PVE1_MACHINES), *hours)
    manual = add_backup_task(PREVIOUS_NIGHT, 101, options="101", id="101")
    others = (add_backup_task(LAST_NIGHT + n * HOUR, 100, options="100 102") for n in (1, 2))
    older = build_backup_recording(
        THIS_MORNING, manual, add_backup_task(LAST_NIGHT, *PVE1_MACHINES), *others
    )
    left_out = build_recorded_backup_scenario("vm-running").recorded
    slow = build_backup_recording(
        THIS_MORNING,
        *PREVIOUS_BACKUPS,
        set_raw_response(TASK_LIST_PATH.format("pve2"), 200, data=[], seconds=20),
    )
    pruned = build_backup_recording(
        THIS_MORNING,
        add_backup_task(
            LAST_NIGHT, *PVE1_MACHINES, _100=f"{EFI_DISK_EXCLUDED_LINE}\n{PRUNE_ERROR_LOG}"
        ),
    )
    offsite = {"options": "--all 1 --storage usb", "_100": NO_SPACE_LOG}
    second = build_backup_recording(
        THIS_MORNING,
        NIGHTLY_JOB,
        add_backup_job(LAST_NIGHT + HOUR, id="offsite", storage="usb", schedule="21:00", all=1),
        add_backup_task(LAST_NIGHT, *PVE1_MACHINES),
        *(add_backup_task(LAST_NIGHT + HOUR - n * DAY, 100, 101, **offsite) for n in range(9)),
        add_backup_task(LAST_NIGHT + HOUR - 9 * DAY, 100, options="--all 1 --storage usb"),
    )
    scenarios = [
        Scenario("", recorded, "list_machines", {}, 0),
        Scenario(
            "every backup to a second storage fails", second, "list_machines", {"name": "db"}, 0
        ),
        Scenario("pve2's task list times out", slow, "list_machines", {"name": "db"}, 0),
        Scenario(
            "the last manual backup is older than the job's",
            older,
            "list_machines",
            {"name": "files"},
            0,
        ),
        Scenario("a disk is excluded", left_out, "list_machines", {"name": "files"}, 0),
        Scenario(
            "two other machines are backed up every hour",
            hourly,
            "list_machines",
            {"name": "lab"},
            0,
        ),
        Scenario("pruning fails", pruned, "list_machines", {"name": "db"}, 0),
        build_machine_after_backup_scenario(
            "the VM was restored in place", add_vm_100_task("qmrestore")
        ),
        build_machine_after_backup_scenario(
            "another VM's backup was restored over the VM", add_vm_100_task("qmrestore"), name="old"
        ),
        build_machine_after_backup_scenario(
            "the VM is new, and reuses the ID of a destroyed VM",
            add_vm_100_task("qmdestroy"),
            add_vm_100_task("qmcreate"),
        ),
        build_machine_after_backup_scenario(
            "the machine's node has been offline for a long time",
            PVE2_OFFLINE,
            set_response("/cluster/tasks", []),
            vm="dns",
        ),
        build_machine_after_backup_scenario(
            "the VM was migrated from a node that is now offline",
            add_backup_task(LAST_NIGHT + HOUR, 100, node="pve2"),
            add_vm_100_task("qmigrate", node="pve2"),
            PVE2_OFFLINE,
        ),
    ]
    assert_golden("backups/machines", scenarios, monkeypatch, details=["Last backup"])


LOG_LINE_STRATEGY = UNUSUAL_TEXT | st.sampled_from(
    [
        f"{word} of VM {vm_id} ({{}}"
        for word in ("Starting Backup", "Finished Backup")
        for vm_id in PVE1_MACHINES
    ]
    + [f"Backup of VM {vm_id} failed - why" for vm_id in PVE1_MACHINES]
    + ["Backup finished at 2026-99-99 99:99:99", "Failed at 2026-12-17 21:00:00"]
)
FAILED_BACKUP_TASK = Task(
    "UPID:pve1", "vzdump", "job errors", LAST_NIGHT, LAST_NIGHT + HOUR, "pve1", "", "root@pam"
)


@HYPOTHESIS_SETTINGS
@given(st.lists(st.tuples(st.booleans(), st.lists(LOG_LINE_STRATEGY)), max_size=6))
def test_a_guest_cannot_forge_backup_results_in_the_log(backups: Any) -> None:
    """A guest agent's errors appear in the backup log. Proxmox prefixes each line with ERROR."""
    lines, expected = [], []
    for vm_id, (is_good, words) in zip(PVE1_MACHINES, backups, strict=False):
        agent_lines = [f"ERROR: {line}" for text in words for line in text.split("\n")]
        end = f"INFO: Finished Backup of VM {vm_id} (00:01:00)"
        if not is_good:
            end = f"ERROR: Backup of VM {vm_id} failed - got timeout"
        lines += [f"INFO: Starting Backup of VM {vm_id} (qemu)", *agent_lines, end]
        lines.append(f"INFO: {'Backup finished' if is_good else 'Failed'} at 2026-12-17 21:00:00")
        expected.append((vm_id, "" if is_good else "got timeout"))
    results = parse_backup_log(FAILED_BACKUP_TASK, [{"t": line} for line in lines]).results
    assert [(vm_id, result.error) for vm_id, result in results.items()] == expected


@HYPOTHESIS_SETTINGS
@given(
    st.lists(
        st.builds("{}{}".format, st.sampled_from(["INFO: ", "ERROR: ", ""]), LOG_LINE_STRATEGY)
    ),
    st.fixed_dictionaries(
        {
            "id": st.sampled_from(["", "100"]) | UNUSUAL_TEXT,
            "status": st.sampled_from(["OK", "job errors", " ", None]) | UNUSUAL_TEXT,
            "endtime": st.sampled_from([LAST_NIGHT, str(LAST_NIGHT), None]) | UNUSUAL_TEXT,
        }
    ),
)
def test_arbitrary_log_lines_are_parsed_into_valid_backup_results(
    lines: list[str], row: Row
) -> None:
    finished = {
        vm_id for vm_id in PVE1_MACHINES if f"INFO: Finished Backup of VM {vm_id} ({{}}" in lines
    }
    backup_log = parse_backup_log(parse_task(row), [{"t": line} for line in lines])
    for vm_id, result in backup_log.results.items():
        assert result.error.isprintable()
        assert result.error or vm_id in finished


def test_a_failed_manual_backup_is_not_reported_after_the_next_job_succeeds(
    monkeypatch: Patch,
) -> None:
    manual = add_failed_backup(LAST_NIGHT - HOUR, "unable to find command 'lvcreate'", id="100")
    overrides = NIGHTLY_JOB, manual, add_backup_task(LAST_NIGHT, *PVE1_MACHINES), PVE2_BACKUP
    result, _ = run_scenario(backup_scenario("", THIS_MORNING, *overrides), monkeypatch)
    assert not result.data["attention"]


@pytest.mark.parametrize(
    ("options", "line", "storage"),
    [
        (" --dumpdir /tmp", "INFO: sending archive to stdout", ""),
        ("", "INFO: sending archive to stdout", ""),
        (" --dumpdir /tmp", "INFO: ionice priority: 7", ""),
        ("", "INFO: ionice priority: 7", ""),
        ("", "INFO: creating vzdump archive '/var/lib/vz/dump/vzdump-qemu-100.vma'", "local"),
    ],
)
def test_a_backup_to_a_directory_or_to_stdout_goes_to_no_storage(
    options: str, line: str, storage: str
) -> None:
    lines = [
        f"INFO: starting new backup job: vzdump 100{options}",
        "INFO: Starting Backup of VM 100 (qemu)",
        "INFO: Backup started at 2026-12-17 20:00:00",
        line,
        "INFO: Finished Backup of VM 100 (00:00:06)",
        "INFO: Backup finished at 2026-12-17 20:00:06",
        "TASK OK",
    ]
    row = {"upid": "UPID:pve1:1", "node": "pve1", "type": "vzdump", "id": "100", "status": "OK"}
    task = parse_task(row | {"starttime": LAST_NIGHT, "endtime": LAST_NIGHT + 6})
    log = parse_backup_log(task, [{"n": n, "t": text} for n, text in enumerate(lines, 1)])
    assert (log.storage, log.results[100].is_good) == (storage, True)
