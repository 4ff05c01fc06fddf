"""Overrides that add tasks and boots to the healthy cluster, timed in seconds after START."""

from tests.support.overrides import ensure_response, set_response, set_row
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, TASK_LIST_PATH, add_task

START = NOW // HOUR * HOUR - HOUR
ROOT, ALICE = "root@pam", "alice@pve"
STARTED_BY_HA_LINE = "task started by HA resource agent"


def add_task_at(
    at, type_, id_="", user=ALICE, *, node="pve1", seconds=2, status="OK", log=(), uptime=10**6
):
    """Add a task that starts `at` seconds after START (18:00 UTC).

    `uptime` is the node's uptime, which Proxmox encodes in the task's UPID.
    """
    start = START + at
    upid = f"UPID:{node}:00000001:{uptime * 100:08X}:{start:08X}:{type_}:{id_}:{user}:"
    fields = {"upid": upid, "node": node, "type": type_, "id": str(id_), "user": user}
    fields["starttime"] = start
    if status:
        fields |= {"endtime": start + seconds, "status": status}
    return add_task(fields, [{"t": line} for line in log or ["no content"]])


def set_boot_time(at, node="pve1"):
    return set_row("/nodes", "node", node, uptime=NOW - START - at)


FOUR_AM, NINE_AM = -14 * HOUR, -9 * HOUR


def add_rrd_gap(path, start, end, row_in_gap):
    """Add a day of RRD data for a running machine or node, with other rows in one span."""
    rows = [
        {"time": time} | (row_in_gap if start < time - START <= end else {"maxcpu": 1, "cpu": 0.1})
        for time in range(START - 23 * HOUR, NOW, 60)
    ]
    return set_response(f"/nodes/{path}/rrddata?timeframe=day", rows)


def add_crashes(*times):
    """Let pve1 boot at these times, each without a shutdown."""
    first_boot = add_task_at(-20 * DAY, "startall", user=ROOT, uptime=20)
    startups = [add_task_at(time + 20, "startall", user=ROOT, uptime=20) for time in times]
    return first_boot, *startups, set_boot_time(max(times))


def forget_tasks_before(at, node="pve1"):
    """Rotate a node's task index, so that it begins `at` seconds after START."""
    time = START + at
    console = {"node": node, "type": "vncshell", "id": "", "user": ALICE, "status": "OK"}
    console |= {"starttime": time, "endtime": time}
    consoles = [
        console | {"upid": f"UPID:{node}:{pid:08X}:05F5E100:{time:08X}:vncshell::{ALICE}:"}
        for pid in range(800)
    ]

    def override(recorded):
        for path in ("/cluster/tasks", TASK_LIST_PATH.format(node)):
            rows = ensure_response(recorded, path)["data"]
            rows[:] = [r for r in rows if r["node"] != node or (r.get("endtime") or NOW) > time]
        ensure_response(recorded, TASK_LIST_PATH.format(node))["data"] += consoles

    return override
