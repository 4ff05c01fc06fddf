"""A large fake cluster whose nodes have a full task history, for the benchmark and the soak run."""

import asyncio
import gzip
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from itertools import cycle, product
from typing import Any

from aiohttp import web
from fakepve import FakePve

from tests.support import healthy
from tests.support.apt_runs import NEWER, build_run
from tests.support.cluster import Cluster, build_node_status, populate_large_cluster, serve_cluster
from tests.support.rrd import (
    DAY,
    HOUR,
    UsageEpisode,
    build_guest_metrics,
    build_node_metrics,
    build_rrd_rows,
)

KEEP_ALIVE_TIMEOUT = 5  # seconds after which pveproxy closes an idle connection
TASKS_PER_NODE = 1_200
RECENT_TASKS_PER_NODE = 25  # also listed by cluster/tasks
TASK_INTERVAL = 900  # seconds
BACKUP_NIGHTS = 30
NODE_UPTIME = 100 * DAY  # a boot among the tasks would look like a crash: none of them is a stopall
TASK_TYPES = (
    "vzdump",
    "qmstart",
    "qmshutdown",
    "qmsnapshot",
    "qmdelsnapshot",
    "vncproxy",
    "aptupdate",
)
NODE_TASK_TYPES = ("vzdump", "aptupdate")  # tasks without a machine id
BACKUP_STATES = ("all machines", "listed IDs", "stop mode", "failed")
# It has no room for the next backup, so that the whole check runs.
BACKUP_STORAGE = {"type": "nfs", "content": "backup", "shared": 1, "active": 1, "enabled": 1}
BACKUP_STORAGE |= {"total": 100 << 30, "avail": 4 << 30, "volumes": {"data": {"size": 96 << 30}}}
PACKAGES_PER_APT_RUN = 20
HA_STATES = ("no rules", "one rule per node")
NOW = int(time.time())
LAST_BACKUP = NOW - TASK_INTERVAL  # the newest task of each node
NORMAL_USAGE = {"cpu": 0.2, "maxcpu": 4, "mem": 3 << 30, "maxmem": 4 << 30, "disk": 9 << 30}
NORMAL_USAGE |= {"maxdisk": 94 << 30}
CPU_PEAK_NODE = "pve01"
CPU_PEAK = UsageEpisode(NOW - 18 * HOUR, NOW - 17 * HOUR, {"cpu": 0.97})
FILE_SYSTEM = {"name": "sda1", "mountpoint": "/", "used-bytes": 9 << 30, "total-bytes": 32 << 30}
AGENT_PING_SECONDS = 3
SILENT_AGENT_ERROR = "QEMU guest agent is not running"
AGENT_RESULTS = {
    "network-get-interfaces": [{"name": "ens18", "ip-addresses": [{"ip-address": "10.0.0.12"}]}],
    "get-fsinfo": [FILE_SYSTEM],
}


@cache
def build_task_list_json(
    node: str, type_filter: str | None, limit: int, vm_ids: tuple[int, ...], backups: str
) -> str:
    """Return the latest tasks of a node, newest first."""
    rows = []
    for number in range(TASKS_PER_NODE):
        started = NOW - TASK_INTERVAL * (number + 1)
        task_type = TASK_TYPES[number % len(TASK_TYPES)]
        vm_id = "" if task_type in NODE_TASK_TYPES or not vm_ids else vm_ids[number % len(vm_ids)]
        upid = f"UPID:{node}:{number:08X}:{number:08X}:{started:08X}:{task_type}:{vm_id}:root@pam:"
        row = {"upid": upid, "node": node, "type": task_type, "id": str(vm_id), "user": "root@pam"}
        status = "job errors" if (backups, started) == ("failed", LAST_BACKUP) else "OK"
        rows.append(row | {"starttime": started, "endtime": started + 60, "status": status})
    return json.dumps([row for row in rows if type_filter in (None, row["type"])][:limit])


@cache
def build_backup_log_json(upid: str, vm_ids: tuple[int, ...], backups: str) -> str:
    """Return the log of a backup of these machines."""
    started = int(upid.split(":")[4], 16)
    timestamp = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(started))
    has_failed = (backups, started) == ("failed", LAST_BACKUP)
    lines = ["INFO: starting new backup job: vzdump --all 1 --storage nas"]
    for vm_id in vm_ids:
        lines.append(f"INFO: Starting Backup of VM {vm_id} (qemu)")
        lines.append(f"INFO: Backup started at {timestamp}")
        if backups == "stop mode":
            lines.append("INFO: stopping virtual guest")
        if has_failed:
            lines.append(f"ERROR: Backup of VM {vm_id} failed - got timeout")
            lines.append(f"INFO: Failed at {timestamp}")
        else:
            lines.append("INFO: archive file size: 4.70GB")
            lines.append(f"INFO: Backup finished at {timestamp}")
    lines.append("TASK ERROR: job errors" if has_failed else "TASK OK")
    return json.dumps([{"t": line} for line in lines])


def build_backup_responses(backups: str, machines: int) -> dict[str, Any]:
    """Return the responses, by path, for a job that backs up every machine."""
    job = {"id": "nightly", "enabled": 1, "schedule": "00:00", "storage": "nas"}
    if backups == "listed IDs":
        job["vmid"] = ",".join(map(str, range(100, 100 + machines)))
    else:
        job["all"] = 1
    return {"/cluster/backup": [job | {"mode": "stop" if backups == "stop mode" else "snapshot"}]}


def build_backup_storage_rows() -> list[dict[str, int]]:
    """Return RRD data in which the backup storage had room until the last backup."""
    total = BACKUP_STORAGE["total"]
    used = total - BACKUP_STORAGE["avail"]
    return [
        {"time": time, "used": used - (5 << 30) * (time <= LAST_BACKUP), "total": total}
        for time in range(NOW - 7 * DAY, NOW, TASK_INTERVAL // 3)
    ]


def build_job_responses(count: int, machines: int) -> dict[str, Any]:
    """Return the responses, by path, for jobs that start together and share the machines."""
    job = {"enabled": 1, "schedule": "00:00", "storage": "nas", "next-run": LAST_BACKUP + DAY}
    jobs = [
        job | {"id": f"job{n}", "vmid": ",".join(map(str, range(100 + n, 100 + machines, count)))}
        for n in range(count)
    ]
    runs = [{"timestamp": LAST_BACKUP // 60 * 60 + days * DAY} for days in range(-20, 3)]
    return {"/cluster/backup": jobs, "/cluster/jobs/schedule-analyze": runs}


def build_conflicting_job_responses(pairs: int, machines: int) -> dict[str, Any]:
    """Return the responses, by path, for pairs of jobs of which one prunes the other's backups."""
    responses = build_job_responses(pairs, machines)
    responses["/cluster/backup"] = [
        job | {"id": f"{job['id']}-{kept}", "prune-backups": {"keep-daily": kept}}
        for job in responses["/cluster/backup"]
        for kept in (2, 30)
    ]
    return responses


def build_overlapping_job_responses(count: int, machines: int) -> dict[str, Any]:
    """Return the responses, by path, for jobs with different counts that each omit one machine."""
    responses = build_job_responses(count, machines)
    for n, job in enumerate(responses["/cluster/backup"]):
        del job["vmid"]
        job |= {"all": 1, "exclude": str(100 + n), "prune-backups": {"keep-last": 1 + n % 30}}
    return responses


@cache
def build_apt_history_json(count: int) -> str:
    """Return a node's runs of the last two weeks. Every fifth upgrades a main package."""
    starts = (NOW - HOUR - n * 13 * DAY // count for n in range(count))
    names = cycle(("pve-manager", "curl", "openssl", "tzdata", "vim"))
    others = PACKAGES_PER_APT_RUN - 1
    return json.dumps([build_run(start, next(names), others=others) for start in starts])


@cache
def add_long_backups(task_list: str, node: str, count: int) -> str:
    """Add `count` backups at the jobs' time of each night, which have begun to take longer."""
    rows = json.loads(task_list)
    for night, number in product(range(1, BACKUP_NIGHTS), range(count)):
        started = LAST_BACKUP - night * DAY - number * DAY // count
        upid = f"UPID:{node}:{night:08X}:{number:08X}:{started:08X}:vzdump::root@pam:"
        times = {"starttime": started, "endtime": started + (1500 if night < 5 else 660)}
        rows.append(rows[0] | times | {"upid": upid})
    return json.dumps(sorted(rows, key=lambda row: -row["endtime"]))


def build_ha_responses(vm_ids_by_node: dict[str, tuple[int, ...]]) -> dict[str, Any]:
    """Return the responses, by path, for one HA rule per node."""
    rules = [
        {"type": "node-affinity", "rule": node, "nodes": node}
        | {"resources": ",".join(f"vm:{vm_id}" for vm_id in vm_ids)}
        for node, vm_ids in vm_ids_by_node.items()
    ]
    return {"/cluster/ha/rules": rules}


def build_storage_responses(count: int, nodes: list[str]) -> dict[str, Any]:
    """Return the responses, by path, for growing storages on one ZFS pool of each node."""
    free = 900 << 30
    responses: dict[str, Any] = {"/storage": []}
    for number, node in zip(range(count), cycle(nodes)):
        name, used = f"zfs{number}", (100 + 3 * number) << 30
        row = {"storage": name, "type": "zfspool", "content": "images"}
        responses["/storage"].append(row | {"pool": f"tank/{name}", "nodes": node})
        figures = {"active": 1, "enabled": 1, "used": used, "total": used + free, "avail": free}
        responses.setdefault(f"/nodes/{node}/storage", []).append(row | figures)
        responses[f"/nodes/{node}/storage/{name}/rrddata"] = [
            {"time": NOW - age, "used": used - (age << 30) // DAY * 5, "total": used + free}
            for age in range(7 * DAY, 0, -3 * HOUR)
        ]
    return responses


def measure_storage(moment: int) -> dict[str, float]:
    """Return the figures of a storage that fills by a tenth each day, and is then cleaned up."""
    return {"total": 1000 << 30, "used": (500 + 100 * (moment % DAY) / DAY) * 1024**3}


METRICS_BY_SUBJECT = {
    "guest": build_guest_metrics(NORMAL_USAGE),
    "guest with peak": build_guest_metrics(NORMAL_USAGE, [CPU_PEAK]),
    "node": build_node_metrics(NORMAL_USAGE),
    "node with peak": build_node_metrics(NORMAL_USAGE, [CPU_PEAK]),
    "storage": measure_storage,
}


def choose_rrd_subject(path: list[str]) -> str:
    """Return a key of METRICS_BY_SUBJECT. `path` begins with the node's name."""
    if "storage" in path:
        return "storage"
    subject = "guest" if len(path) > 2 else "node"
    return f"{subject} with peak" if path[0] == CPU_PEAK_NODE else subject


@cache
def build_rrd_body(subject: str, timeframe: str, consolidation: str) -> bytes:
    """Return a full-size `rrddata` response body. Like pveproxy, compress it with gzip.

    A day of a node or guest has 1,440 rows and about 600 kB before compression.
    """
    source = METRICS_BY_SUBJECT[subject]
    rows = build_rrd_rows(source, {"timeframe": timeframe, "cf": consolidation}, NOW)
    # Like Perl, write 15 significant digits and no spaces.
    rows = json.loads(json.dumps(rows), parse_float=lambda text: float(f"{float(text):.15g}"))
    return gzip.compress(json.dumps({"data": rows}, separators=(",", ":")).encode())


def build_cluster(
    nodes: int,
    machines: int,
    latency: float,
    with_rrd: bool = False,
    forgotten: int = 0,
    backups: str = "",
    storages: int = 0,
    jobs: int = 0,
    ha: str = "",
    changes: int = 0,
    overlapping_jobs: int = 0,
    apt_runs: int = 0,
    running_vms: int = 0,
    silent_agents: int = 0,
) -> Cluster:
    """Return the cluster of `populate_large_cluster`, with `latency` seconds per request.

    `with_rrd` adds full-size RRD data. All machines are then running, to match that data.
    `forgotten` is the number of stopped machines that have no task.
    `backups` adds a backup job in one of the BACKUP_STATES.
    `storages` is the number of growing storages, which are spread over the nodes.
    `jobs` is the number of backup jobs that start together.
    `ha` lets HA manage all machines, in one of the HA_STATES.
    `changes` is a number of pairs of conflicting backup jobs, and of long backups per node and day.
    `overlapping_jobs` is the number of backup jobs that each have nearly all machines.
    `apt_runs` is the number of runs in each node's APT history, which also makes the nodes newer.
    `running_vms` adds VMs to the first node. `silent_agents` of them, evenly spread, are silent.
    """
    pve = FakePve()
    cluster = Cluster(pve)
    fakepve_respond = cluster.original
    populate_large_cluster(pve, nodes, machines)
    added_ids = range(100 + machines, 100 + machines + running_vms)
    for vm_id in added_ids:
        pve.add_vm(vm_id, f"vm-{vm_id}", node=min(pve.nodes), status="running").started_at -= DAY
    silent_ids = {added_ids[n * running_vms // silent_agents] for n in range(silent_agents)}
    default_stats = pve._node_stats
    pve._node_stats = lambda online: (
        default_stats(online) | {"uptime": NODE_UPTIME} if online else {}
    )
    for vm in pve.vms:  # the lookup of a stopped VM searches for its address
        mac_address = f"BC:24:11:00:{vm.vmid // 256:02X}:{vm.vmid % 256:02X}"
        vm.config["net0"] = f"virtio={mac_address},bridge=vmbr0"
    for container in pve.cts:  # its lookup reads the node's name servers
        container.config["net0"] = "name=eth0,bridge=vmbr0,ip=dhcp"
    if with_rrd:
        for guest in (*pve.vms, *pve.cts):
            guest.status = guest.qmpstatus = "running"
    pve.time_scale = 1.0 if latency else 0.0  # at 0, requests and tasks take no time
    pve.slow_network(latency)
    stopped = [
        g for g in (*pve.vms, *pve.cts) if g.status == "stopped" and g.node != max(pve.nodes)
    ]
    forgotten_ids = {guest.vmid for guest in stopped[:forgotten]}
    vm_ids_by_node = {  # as in `populate_large_cluster`
        name: tuple(i for i in range(100 + n, 100 + machines, nodes) if i not in forgotten_ids)
        for n, name in enumerate(pve.nodes)
    }

    responses = build_backup_responses(backups, machines) if backups else {}
    if backups:
        pve.storages["nas"] = BACKUP_STORAGE
        rows = build_backup_storage_rows()
        responses |= {f"/nodes/{node}/storage/nas/rrddata": rows for node in pve.nodes}
    responses |= build_storage_responses(storages, list(pve.nodes)) if storages else {}
    responses |= build_job_responses(jobs, machines) if jobs else {}
    responses |= build_ha_responses(vm_ids_by_node) if ha == "one rule per node" else {}
    responses |= build_conflicting_job_responses(changes, machines) if changes else {}
    if overlapping_jobs:
        responses |= build_overlapping_job_responses(overlapping_jobs, machines)
    node_version = {"pveversion": f"pve-manager/{NEWER}/0"} if apt_runs else {}
    if ha:
        for guest in (*pve.vms, *pve.cts):
            guest.ha_state = "started" if guest.status == "running" else "stopped"

    async def respond(request: web.Request, *options: Any) -> web.Response:
        """Respond without the corrections of `Cluster`, which would slow the benchmark down."""
        path = request.path.removeprefix("/api2/json")
        _, top, *rest = path.split("/")
        if with_rrd and rest[-1:] == ["rrddata"]:
            timeframe, consolidation = request.query["timeframe"], request.query.get("cf", "")
            body = build_rrd_body(choose_rrd_subject(rest), timeframe, consolidation)
            headers = {"Content-Encoding": "gzip"}
            return web.Response(body=body, headers=headers, content_type="application/json")
        if path in responses:
            data = json.dumps(responses[path])
        elif path == "/cluster/tasks":
            task_lists = [
                build_task_list_json(node, None, RECENT_TASKS_PER_NODE, vm_ids, backups).strip("[]")
                for node, vm_ids in vm_ids_by_node.items()
            ]
            data = f"[{', '.join(task_lists)}]"
        elif top == "nodes" and rest[1:] == ["tasks"]:
            node, limit = rest[0], int(request.query.get("limit", 50))
            type_filter = request.query.get("typefilter")
            data = build_task_list_json(node, type_filter, limit, vm_ids_by_node[node], backups)
            data = add_long_backups(data, node, changes) if changes else data
        elif top == "nodes" and rest[1:] == ["status"]:
            data = json.dumps(build_node_status(cluster.node_usage(rest[0])) | node_version)
        elif top == "nodes" and rest[1:] == ["apt", "history"]:
            data = build_apt_history_json(apt_runs)
        elif top == "nodes" and rest[-1:] == ["log"]:
            data = build_backup_log_json(rest[2], vm_ids_by_node[rest[0]], backups)
        elif "qemu" in rest and rest[-2:] == ["status", "current"]:
            status = json.loads((await fakepve_respond(request, *options)).text)["data"]
            data = json.dumps(status | {"agent": 1})
        elif "agent" in rest and int(rest[2]) in silent_ids:
            await asyncio.sleep(AGENT_PING_SECONDS)
            return web.json_response({"data": None}, status=500, reason=SILENT_AGENT_ERROR)
        elif "agent" in rest:
            data = json.dumps({"result": AGENT_RESULTS[rest[-1]]})
        elif (healthy_data := healthy.find_response(path, healthy.RESPONSES)) is not None:
            data = json.dumps(healthy_data)
        else:
            return await fakepve_respond(request, *options)
        return web.Response(text=f'{{"data": {data}}}', content_type="application/json")

    pve._answer = respond
    return cluster


@contextmanager
def serve_in_subprocess(
    nodes: int, machines: int, latency: float, **options: Any
) -> Iterator[dict[str, str]]:
    """Serve a large cluster, and yield the PROXMOX_* variables for connecting to it.

    A separate process keeps the cluster from competing with the benchmark for the GIL. The
    `options` are those of `build_cluster`.
    """
    options |= {"nodes": nodes, "machines": machines, "latency": latency}
    command = [sys.executable, "-m", __name__, json.dumps(options)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stdin=subprocess.PIPE) as process:
        assert process.stdout
        try:
            yield json.loads(process.stdout.readline())
        finally:
            process.terminate()


async def main(**options: Any) -> None:
    cluster = build_cluster(**options)
    async with serve_cluster(cluster) as environ:
        cluster.pve.runner.server._kwargs["keepalive_timeout"] = KEEP_ALIVE_TIMEOUT
        print(json.dumps(environ), flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(**json.loads(sys.argv[1])))
