"""Overrides that add backup jobs, and tasks with their logs, to a recording."""

from datetime import UTC, datetime
from typing import Any

from tests.support.overrides import Override, ensure_response, set_resource, set_response
from tests.support.replay import Row

HOUR, DAY = 3600, 86_400
END_TIME_IF_RUNNING = 2**40
TASK_LIST_PATH = "/nodes/{}/tasks?source=all"
SCHEDULE_PATH = "/cluster/jobs/schedule-analyze?iterations=100&schedule={}"
DEFAULT_JOB = {"id": "backup-nightly", "schedule": "21:00", "storage": "nas", "enabled": 1}


def add_backup_job(due: int, every: int = DAY, left_out: Any = (), **options: Any) -> Override:
    """Add a scheduled backup job and its storage.

    - `due` is the Unix time of the last scheduled run.
    - `every` is the interval between runs, in seconds.
    - `left_out` is the guest list in the job's included_volumes response.
    """
    row = DEFAULT_JOB | {"next-run": due + every} | options

    def override(recorded: Row) -> None:
        ensure_response(recorded, "/cluster/backup")["data"].append(dict(row))
        runs = [{"timestamp": due + n * every} for n in range(-15, 2)]
        set_response(SCHEDULE_PATH.format(row["schedule"]), runs)(recorded)
        volumes = f"/cluster/backup/{row['id']}/included_volumes"
        set_response(volumes, {"children": list(left_out)})(recorded)
        add_backup_storage(row["storage"])(recorded)

    return override


def add_backup_storage(name: str) -> Override:
    """Add a backup storage on pve1 to /cluster/resources."""
    fields = {"storage": name, "node": "pve1", "type": "storage", "status": "available"}
    fields |= {"plugintype": "nfs", "content": "backup"}
    return set_resource(f"storage/pve1/{name}", **fields)


def add_task(row: Row, log: list[Row]) -> Override:
    """Add a task and its log. The task appears in the node's task list and in /cluster/tasks."""

    def override(recorded: Row) -> None:
        tasks = ensure_response(recorded, TASK_LIST_PATH.format(row["node"]))["data"]
        tasks.append(row)
        tasks.sort(
            key=lambda task: -(task.get("endtime") or END_TIME_IF_RUNNING)
        )  # Proxmox's order
        ensure_response(recorded, "/cluster/tasks")["data"].append(row)
        set_response(f"/nodes/{row['node']}/tasks/{row['upid']}/log", log)(recorded)

    return override


def add_backup_task(
    start_time: int,
    *vm_ids: int,
    node: str = "pve1",
    options: str = "--all 1 --storage nas",
    by: str = "scheduler",
    end: tuple[str, ...] = (),
    waited: int = 0,
    name: str = "",
    steps: dict[int, list[str]] | None = None,
    **changes: Any,
) -> Override:
    """Add a vzdump task that backs up the machines in `vm_ids`. Each backup takes a minute.

    - `end` replaces the last lines of the log.
    - `waited` is the number of seconds spent waiting for the global lock.
    - `name` is the machine name in the log.
    - `steps` has further log lines of the good backups, by machine ID.
    - A keyword such as `_101="no space"` makes the backup of machine 101 fail with that error.
    - Other keywords set fields of the task.
    """
    quiet = " --quiet 1" if by == "scheduler" else ""
    lines, time = [f"INFO: starting new backup job: vzdump {options}{quiet}"], start_time + waited
    if waited:
        lines += ["INFO: trying to get global lock - waiting...", "INFO: got global lock"]
    for vm_id in vm_ids:
        lines.append(f"INFO: Starting Backup of VM {vm_id} ({'lxc' if vm_id >= 200 else 'qemu'})")
        lines.append(f"INFO: Backup started at {format_log_time(time)}")
        lines += [f"INFO: VM Name: {name}"] if name else []
        time += 60
        if error := changes.pop(f"_{vm_id}", None):
            # Only the last line is the error. Earlier lines are ordinary log lines.
            *before, error = error.split("\n")
            lines += [*before, f"ERROR: Backup of VM {vm_id} failed - {error}"]
            lines.append(f"INFO: Failed at {format_log_time(time)}")
        else:
            lines += (steps or {}).get(vm_id, [])
            lines.append(f"INFO: Finished Backup of VM {vm_id} (00:01:00)")
            lines.append(f"INFO: Backup finished at {format_log_time(time)}")
    status = "job errors" if "Failed at" in str(lines) else "OK"
    lines += end or [f"TASK {'OK' if status == 'OK' else f'ERROR: {status}'}"]
    row = {"upid": f"UPID:{node}:{start_time}:vzdump::root@pam:", "node": node, "type": "vzdump"}
    row |= {
        "status": status,
        "id": "",
        "user": "root@pam",
        "starttime": start_time,
        "endtime": time + 2,
    }
    return add_task(row | changes, [{"n": n, "t": line} for n, line in enumerate(lines, 1)])


def forget_backups(recorded: Row) -> None:
    """Remove all tasks and backup jobs."""
    for path in list(recorded["before"]):
        if "/tasks" in path or path.startswith("/cluster/backup"):
            del recorded["before"][path]


def add_shutdown_task(vm_id: int, kind: str, node: str, start_time: int) -> Override:
    """Add a successful shutdown task by ops@pve."""
    task_type = f"{'vz' if kind == 'lxc' else 'qm'}shutdown"
    row = {
        "upid": f"UPID:{node}:{start_time}:{task_type}:{vm_id}:",
        "node": node,
        "type": task_type,
    }
    row |= {"id": str(vm_id), "user": "ops@pve", "status": "OK"}
    return add_task(row | {"starttime": start_time, "endtime": start_time + 9}, [])


def format_log_time(time: int) -> str:
    """Format a time as a task log does, in the node's time zone."""
    return f"{datetime.fromtimestamp(time + HOUR, UTC):%Y-%m-%d %H:%M:%S}"
