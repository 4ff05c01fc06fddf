"""The responses that describe the present: nodes, guests, storages, HA and the backup job."""

import time

from tests.support.replay import Row
from tests.truth.cluster.backups import STORAGE
from tests.truth.cluster.history import (
    DAY,
    ENTRY_NODE,
    FOREVER,
    HOUR,
    NODE_CORES,
    Guest,
    History,
    Node,
    Run,
    list_daily_times,
)
from tests.truth.proxmox.metrics import (
    DISK_SIZE,
    NODE_MEMORY,
    STORAGE_SIZE,
    measure_guest,
    measure_node,
    measure_storage,
)

VERSIONS = {8: "8.4.21", 9: "9.2.11"}
DISK_STORAGE = "nas"
CONTENT_BY_STORAGE = {DISK_STORAGE: "rootdir,images", STORAGE: "backup"}


def render_node(history: History, node: Node) -> Row:
    row: Row = {"id": f"node/{node.name}", "node": node.name, "type": "node", "status": "offline"}
    if not node.is_online:
        return row
    values = measure_node(history, node.name, history.now)
    row |= {"status": "online", "level": "", "uptime": history.now - node.uptimes[-1].start}
    row |= {"cpu": values["cpu"], "maxcpu": NODE_CORES, "mem": values["memused"]}
    return row | {"maxmem": NODE_MEMORY, "disk": values["rootused"], "maxdisk": DISK_SIZE}


def render_node_status(history: History, node: Node) -> Row:
    row = render_node(history, node)
    return {
        "uptime": row["uptime"],
        "cpu": row["cpu"],
        "wait": 0,
        "loadavg": [f"{row['cpu'] * NODE_CORES:.2f}"] * 3,
        "cpuinfo": {"cpus": NODE_CORES, "cores": NODE_CORES, "sockets": 1},
        "memory": {"total": NODE_MEMORY, "used": row["mem"], "free": NODE_MEMORY - row["mem"]},
        "swap": {"total": 0, "used": 0, "free": 0},
        "rootfs": {"total": DISK_SIZE, "used": row["disk"], "avail": DISK_SIZE - row["disk"]},
        "pveversion": f"pve-manager/{VERSIONS[history.version]}/0a1b2c3d4e5f6a7b",
    }


def render_cluster_status(history: History) -> list[Row]:
    rows: list[Row] = [
        {"id": f"node/{name}", "name": name, "type": "node", "nodeid": number, "level": ""}
        | {
            "ip": f"10.99.0.1{number}",
            "local": int(name == ENTRY_NODE),
            "online": int(node.is_online),
        }
        for number, (name, node) in enumerate(history.nodes.items(), start=1)
    ]
    if len(rows) == 1:
        return [rows[0] | {"nodeid": 0}]
    cluster = {"id": "cluster", "name": "home", "type": "cluster", "version": len(rows)}
    return [cluster | {"nodes": len(rows), "quorate": int(history.is_quorate)}, *rows]


def find_process(guest: Guest) -> Run | None:
    return next((run for run in guest.runs + guest.backup_processes if run.end == FOREVER), None)


def find_qemu_status(guest: Guest) -> str:
    if guest.frozen_since != FOREVER:
        return "io-error"
    if guest.is_running:
        return "running"
    return "prelaunch" if find_process(guest) else "stopped"


def render_guest(history: History, guest: Guest) -> Row:
    """Return a row of nodes/{node}/qemu or lxc, whose status only tells if there is a process."""
    process, values = find_process(guest), measure_guest(history, guest, history.now)
    row: Row = {"vmid": guest.vm_id, "name": guest.name, "status": "stopped", "uptime": 0}
    row |= {name: values.get(name, 0) for name in ("cpu", "mem", "maxmem", "disk", "maxdisk")}
    row |= {"cpus": guest.cores, "netin": 0, "netout": 0}
    if guest.kind == "lxc":
        row |= {"type": "lxc", "diskread": 0, "diskwrite": 0, "swap": 0, "maxswap": 0}
    elif history.version == 9:
        row["memhost"] = row["mem"]
    if process:
        row |= {"status": "running", "pid": guest.vm_id, "uptime": history.now - process.start}
    return row | {"lock": "backup"} if guest in history.locked else row


def render_guest_status(history: History, guest: Guest) -> Row:
    ha = {"managed": 1, "state": guest.ha_state} if guest.ha_state else {"managed": 0}
    row = render_guest(history, guest) | {"ha": ha}
    if guest.kind == "lxc":
        return row
    version = {"running-qemu": "10.0.2"} if row["status"] == "running" else {}
    return row | version | {"qmpstatus": find_qemu_status(guest)}


def render_config(guest: Guest) -> Row:
    disk = f"{DISK_STORAGE}:{guest.vm_id}/vm-{guest.vm_id}-disk-0.raw,size=32G"
    row: Row = {"cores": guest.cores, "memory": 4096} | ({"onboot": 1} if guest.onboot else {})
    if guest.kind == "lxc":
        return row | {"hostname": guest.name, "rootfs": disk}
    meta = f"creation-qemu=10.0.13,ctime={guest.life.start}"
    return row | {"name": guest.name, "virtio0": disk, "meta": meta}


def render_resources(history: History) -> list[Row]:
    rows = [_render_guest_resource(history, guest) for guest in history.list_guests()]
    for node in history.nodes.values():
        ha = {"hastate": "maintenance"} if node.in_maintenance else {}
        rows.append(render_node(history, node) | {"cgroup-mode": 2} | ha)
        rows += [_render_storage_resource(history, node, name) for name in CONTENT_BY_STORAGE]
    return rows


def _render_storage_resource(history: History, node: Node, storage: str) -> Row:
    """Return a row that stays "available" for a while if only the mount is lost."""
    row: Row = {"id": f"storage/{node.name}/{storage}", "type": "storage", "shared": 1}
    row |= {"storage": storage, "node": node.name, "status": "unknown"}
    row |= {"plugintype": "dir", "content": CONTENT_BY_STORAGE[storage]}
    if node.is_online:
        used = measure_storage(history, storage, history.now)["used"]
        row |= {"status": "available", "disk": used, "maxdisk": STORAGE_SIZE}
    return row


def _render_guest_resource(history: History, guest: Guest) -> Row:
    row: Row = {"id": f"{guest.kind}/{guest.vm_id}", "vmid": guest.vm_id, "type": guest.kind}
    row |= {"node": guest.node, "status": "unknown"}
    row |= {"hastate": guest.ha_state} if guest.ha_state else {}
    row |= {"lock": "backup"} if guest in history.locked else {}
    if not history.nodes[guest.node].is_online:
        return row
    live = render_guest(history, guest)
    copied = ("name", "uptime", "cpu", "mem", "maxmem", "disk", "maxdisk", "netin", "netout")
    row |= {name: live[name] for name in copied} | {"diskread": 0, "diskwrite": 0}
    row |= {"memhost": live.get("memhost", 0)} if history.version == 9 else {}
    return row | {"status": find_qemu_status(guest), "maxcpu": guest.cores, "template": 0}


def render_storages(history: History, node: Node) -> list[Row]:
    rows = []
    for storage, content in CONTENT_BY_STORAGE.items():
        row: Row = {
            "storage": storage,
            "type": "dir",
            "content": content,
            "shared": 1,
            "enabled": 1,
        }
        if node.has_backup_storage or storage != STORAGE:
            used = measure_storage(history, storage, history.now)["used"]
            row |= {"active": 1, "total": STORAGE_SIZE, "used": used, "avail": STORAGE_SIZE - used}
            rows.append(row | {"used_fraction": used / STORAGE_SIZE})
        else:
            rows.append(row | dict.fromkeys(("active", "total", "used", "avail"), 0))
    return rows


def render_ha_status(history: History) -> list[Row]:
    quorum = {"id": "quorum", "type": "quorum", "node": ENTRY_NODE, "status": "OK", "quorate": 1}
    if not history.is_quorate:
        return [quorum | {"status": f"No quorum on node '{ENTRY_NODE}'!", "quorate": 0}]
    guests = [guest for guest in history.list_guests() if guest.ha_state]
    if not guests:
        return [quorum]
    rows = [quorum, _render_ha_daemon("master", "master", ENTRY_NODE, "active", history.now)]
    for name, node in history.nodes.items():
        state = "maintenance mode" if node.in_maintenance else "active"
        state = state if node.is_online else "old timestamp - dead?"
        timestamp = min(history.now, node.offline_since)
        rows.append(_render_ha_daemon(f"lrm:{name}", "lrm", name, state, timestamp))
    for guest in guests:
        sid = f"{guest.noun.lower()}:{guest.vm_id}"
        row = {"id": f"service:{sid}", "type": "service", "sid": sid, "node": guest.node}
        row |= dict.fromkeys(("state", "crm_state", "request_state"), guest.ha_state)
        rows.append(row | {"status": f"{sid} ({guest.node}, {guest.ha_state})"})
    return rows


def _render_ha_daemon(id_: str, type_: str, node: str, state: str, timestamp: int) -> Row:
    status = f"{node} ({state}, {time.asctime(time.gmtime(timestamp + HOUR))})"
    return {"id": id_, "type": type_, "node": node, "status": status, "timestamp": timestamp}


def render_backup_jobs(history: History) -> list[Row]:
    if not (job := history.job):
        return []
    row: Row = {"id": "nightly", "type": "vzdump", "schedule": f"{job.hour:02}:00", "enabled": 1}
    row |= {"all": 1, "storage": STORAGE, "mode": job.mode, "compress": "zstd"}
    row["next-run"] = list_daily_times(job.hour * HOUR, history.now, FOREVER)[0]
    return [row | {"exclude": ",".join(map(str, job.excluded))} if job.excluded else row]


def render_guest_names(history: History, id_key: str, in_job: bool) -> list[Row]:
    """List the guests that the backup job includes, or all others, even on offline nodes."""
    return [
        {id_key: guest.vm_id, "type": guest.kind, "name": guest.name}
        for guest in history.list_guests()
        if bool(history.job and guest.vm_id not in history.job.excluded) is in_job
    ]


def render_schedule(query: dict[str, str]) -> list[Row]:
    """Answer cluster/jobs/schedule-analyze for a daily schedule such as 02:00."""
    start, hour = int(query["starttime"]), int(query["schedule"][:2])
    times = list_daily_times(hour * HOUR, start, start + int(query["iterations"]) * DAY)
    return [{"timestamp": due, "utc": time.asctime(time.gmtime(due))} for due in times]
