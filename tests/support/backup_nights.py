"""Build a replayable recording of a small cluster, and add nightly backup tasks to it."""

from typing import Any

from tests.support.overrides import Override, set_response
from tests.support.replay import Row
from tests.support.scenarios import Scenario
from tests.support.tasks import DAY, HOUR, TASK_LIST_PATH, add_backup_job, add_backup_task, add_task
from tests.support.transcripts import run_scenario

MACHINE_NAMES = {
    100: "db",
    101: "files",
    102: "lab",
    200: "web",
    201: "mail",
    202: "old",
    300: "dns",
}
NODE_BY_VM_ID = {300: "pve2"}
LAST_NIGHT = 1797537600  # 2026-12-17 20:00 UTC, when the nightly job is due
JOB_START_LINE = "INFO: starting new backup job: vzdump --all 1 --storage nas --quiet 1"
STORAGE_DOWN_ERROR = "could not activate storage 'nas': mount error: Host is down"


def build_backup_recording(now: int, *overrides: Override) -> Row:
    """Build a recording of a cluster with two nodes and seven machines, and apply the overrides.

    `now` is the Unix time of the recording. The cluster has no backups unless an override adds
    them. It resembles the cluster in tests/recordings/health.
    """
    recorded: Row = {"before": {}, "now": now}
    resources = [
        {
            "id": f"qemu/{vm_id}",
            "vmid": vm_id,
            "name": name,
            "type": "lxc" if vm_id >= 200 else "qemu",
            "node": NODE_BY_VM_ID.get(vm_id, "pve1"),
            "status": "running",
            "pool": "prod" if vm_id in (100, 200) else "",
        }
        for vm_id, name in MACHINE_NAMES.items()
    ]
    for node in ("pve1", "pve2"):
        for kind in ("qemu", "lxc"):
            rows = [entry for entry in resources if (entry["node"], entry["type"]) == (node, kind)]
            set_response(f"/nodes/{node}/{kind}", rows)(recorded)
    set_response("/cluster/status", [])(recorded)
    storage = {"type": "storage", "node": "pve1", "storage": "local", "status": "available"}
    set_response("/cluster/resources", [*resources, storage])(recorded)
    online = {"status": "online", "uptime": 90 * DAY}
    set_response("/nodes", [online | {"node": node} for node in ("pve1", "pve2")])(recorded)
    for node in ("pve1", "pve2"):
        set_response(f"/nodes/{node}/status", {"uptime": 90 * DAY})(recorded)
        set_response(TASK_LIST_PATH.format(node), [])(recorded)
    for override in overrides:
        override(recorded)
    return recorded


def call_this_morning(
    patch: Any, *overrides: Override, tool: str = "list_infrastructure", **arguments: Any
) -> Any:
    """Call a tool on the cluster of `build_backup_recording`, and return the answer."""
    recorded = build_backup_recording(THIS_MORNING, *overrides)
    return run_scenario(Scenario("", recorded, tool, arguments, 0), patch)[0]


def backup_scenario(title: str, now: int, *overrides: Override) -> Scenario:
    """Return a list_infrastructure scenario for the two-node cluster of the backup tests."""
    return Scenario(title, build_backup_recording(now, *overrides), "list_infrastructure", {}, 0)


def add_failed_backup(
    start_time: int, status: str, *lines: str, node: str = "pve1", **options: Any
) -> Override:
    """Add a backup task that failed as a whole. `status` is its error message.

    `lines` is the task log. The default log contains only the error.
    """
    row = {"upid": f"UPID:{node}:{start_time}:vzdump::root@pam:", "node": node, "type": "vzdump"}
    row |= {"id": "", "user": "root@pam", "starttime": start_time, "endtime": start_time + 60}
    log_lines = lines or (f"TASK ERROR: {status}",)
    return add_task(row | {"status": status} | options, [{"t": line} for line in log_lines])


def add_running_backup(start_time: int, *vm_ids: int) -> Override:
    """Add a running backup task that has already backed up the machines in `vm_ids`."""
    return add_backup_task(
        start_time, *vm_ids, status="RUNNING", endtime=None, end=("INFO: and so on",)
    )


def backup_log_path(start_time: int) -> str:
    """Return the API path of a backup task's log. The task started on pve1 at `start_time`."""
    return f"/nodes/pve1/tasks/UPID:pve1:{start_time}:vzdump::root@pam:/log"


def set_raw_response(path: str, status: int, **options: Any) -> Override:
    """Set the recorded response for a path. `options` are stored unchanged, such as `body`."""
    return lambda recorded: recorded["before"].update({path: {"status": status} | options})


PREVIOUS_NIGHT = LAST_NIGHT - DAY
THIS_MORNING = LAST_NIGHT + 12 * HOUR
PVE1_MACHINES = (100, 101, 102, 200, 201, 202)
PREVIOUS_BACKUPS = (
    add_backup_task(PREVIOUS_NIGHT, *PVE1_MACHINES),
    add_backup_task(PREVIOUS_NIGHT, 300, node="pve2"),
)
PVE2_BACKUP = add_backup_task(LAST_NIGHT, 300, node="pve2")
NIGHTLY_JOB = add_backup_job(LAST_NIGHT, all=1)
GOOD_BACKUPS = (*PREVIOUS_BACKUPS, add_backup_task(LAST_NIGHT, *PVE1_MACHINES), PVE2_BACKUP)


def morning_scenario(title: str, *overrides: Override) -> Scenario:
    """Return a scenario that calls list_infrastructure on the morning after the nightly job."""
    return backup_scenario(title, THIS_MORNING, NIGHTLY_JOB, *overrides)
