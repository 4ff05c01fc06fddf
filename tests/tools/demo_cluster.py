"""The demo's fake cluster: a small office in Paris, with a few problems and a busy night.

Node and storage usage are computed from the machines, so that the figures add up.
"""

import math
import time
from collections.abc import Sequence
from datetime import datetime, timedelta, timezone, tzinfo
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from aiohttp import web
from fakepve import FakePve

from src.text.times import DAY, HOUR, MINUTE
from tests.support.cluster import GIB, Cluster, Row
from tests.support.rrd import MIB, UsageEpisode, serve_rrd_data, stopped_episode


class Guest(NamedTuple):
    """A demo machine. Sizes are in GiB. `cpu` is the usage from 0 to 1; 0 means stopped."""

    name: str
    node: str
    cores: int
    memory: int
    disk: int
    cpu: float = 0
    tags: str = ""
    storage: str = "local-lvm"


GUESTS = {
    100: Guest("web", "pve1", 4, 8, 40, 0.22, "prod"),
    101: Guest("db", "pve2", 12, 32, 300, 0.14, "prod"),
    102: Guest("archive", "pve1", 2, 4, 500, storage="old-nas"),
    103: Guest("mail", "pve1", 4, 16, 250, 0.11, "prod"),
    104: Guest("erp", "pve2", 4, 12, 200, 0.18, "prod", storage="nas"),
    105: Guest("old-windows", "pve1", 2, 8, 120, 0.06, "lab"),
    106: Guest("build", "pve2", 4, 8, 80, tags="lab"),
    107: Guest("staging", "pve3", 4, 8, 40),
    108: Guest("test", "pve1", 2, 4, 32, 0.01, "lab"),
    200: Guest("dns", "pve1", 1, 1, 8, 0.02, "prod"),
    201: Guest("proxy", "pve2", 2, 2, 8, tags="prod"),
}
FIRST_CONTAINER_ID = 200
UPTIMES = {"pve1": 41 * DAY + 5 * HOUR, "pve2": 12 * DAY + 3 * HOUR}  # pve3 is offline
NODE_CORES = 16
DISK_FILL_RATIO = 0.6  # of every machine's disk
BACKUP_SECONDS_PER_GIB = 4
VM_ID_WITHOUT_BACKUP = 102  # its storage is offline
BACKUP_ERROR = "job failed with err -5 - Input/output error"
ZONE_NAME = "Europe/Paris"


def load_time_zone() -> tzinfo:
    try:
        return ZoneInfo(ZONE_NAME)
    except ZoneInfoNotFoundError:  # Windows has no time zone database
        return timezone(timedelta(hours=1))


def find_latest_time_of_day(hour: int, minute: int, before: float) -> int:
    """Return the last Unix time, up to `before`, at which the cluster's clock read hour:minute."""
    local = datetime.fromtimestamp(before, load_time_zone())
    moment = local.replace(hour=hour, minute=minute, second=0, microsecond=0)
    return int((moment if moment <= local else moment - timedelta(days=1)).timestamp())


def compute_used_space(storage: str, node: str | None = None) -> int:
    """Return the bytes that the machines' disks occupy on a storage."""
    guests = (g for g in GUESTS.values() if g.storage == storage and node in (None, g.node))
    return int(sum(guest.disk for guest in guests) * DISK_FILL_RATIO * GIB)


class DemoCluster(Cluster):
    """The demo's fake cluster, with two online nodes and one offline node.

    The times of past events are relative to the current time.
    """

    def __init__(self) -> None:
        super().__init__(FakePve())
        self.now = int(time.time())
        self.boot_times = {node: self.now - uptime for node, uptime in UPTIMES.items()}
        self.pve.cluster_name = "demo"
        self.pve.time_scale = 0.01  # an ignored shutdown takes 0.6 s instead of 60
        self._add_nodes()
        self._add_guests()
        self._add_storages()
        self._add_backups()
        self._add_history()

    def node_usage(self, name: str) -> Row:
        """Return a node's metrics: the sum of its running machines plus a fixed overhead."""
        guests = [*self.pve.vms, *self.pve.cts]
        running = [guest for guest in guests if (guest.node, guest.status) == (name, "running")]
        cores = sum(guest.stats.get("cpu", 0) * guest.config["cores"] for guest in running)
        memory = sum(guest.stats.get("mem", 0) for guest in running)
        return {
            "cpu": (cores + 0.2) / NODE_CORES,
            "maxcpu": NODE_CORES,
            "mem": memory + 3 * GIB,
            "maxmem": 64 * GIB,
            "disk": 14 * GIB,
            "maxdisk": 94 * GIB,
            "uptime": int(time.time() - self.boot_times.get(name, self.now)),
        }

    def _make_realistic(self, path: str, data: Any) -> Any:
        """Give each node its own load and storage usage. In fakepve, all nodes are identical."""
        data = super()._make_realistic(path, data)
        match path.split("/"):
            case ["", "nodes", node, "status"]:
                data["loadavg"] = [f"{self.node_usage(node)['cpu'] * NODE_CORES:.2f}"] * 3
                data["swap"] |= {"used": 0, "free": data["swap"]["total"]}
            case ["", "nodes", node, "storage"]:
                for row in data:
                    if row["storage"] == "local-lvm":
                        used = compute_used_space("local-lvm", node)
                        row |= {"used": used, "avail": row["total"] - used}
        return data

    def _add_nodes(self) -> None:
        self.pve.add_node("pve2")
        self.pve.add_node("pve3", online=False)
        offset = datetime.fromtimestamp(self.now, load_time_zone()).utcoffset().total_seconds()
        clock = {"timezone": ZONE_NAME, "time": self.now, "localtime": self.now + int(offset)}
        for node, boot_time in self.boot_times.items():
            self.rows[f"/nodes/{node}/time"] = clock
            self._add_task(node, "stopall:", "root@pam", boot_time - 3 * MINUTE, 50)
            self._add_task(node, "startall:", "root@pam", boot_time + 30, 40)
            volume_group = {"name": "pve", "children": [{"name": "/dev/sda3", "leaf": 1}]}
            self.rows[f"/nodes/{node}/disks/lvm"] = {"children": [volume_group]}
            disk = {"type": "ssd", "model": "EXAMPLE-SSD-960", "size": 960 * 10**9, "used": "LVM"}
            self.rows[f"/nodes/{node}/disks/list"] = [
                disk | {"devpath": "/dev/sda", "serial": f"S4{node[-1]}1907", "health": "PASSED"}
            ]
        self.rows["/nodes/pve1/disks/list"][0]["wearout"] = 91
        self.rows["/nodes/pve2/disks/list"][0] |= {"wearout": 38, "health": "FAILED!"}
        self.raw["/cluster/ceph/status"] = respond_without_ceph

    def _add_guests(self) -> None:
        for vm_id, guest in GUESTS.items():
            config = {"cores": guest.cores, "memory": guest.memory * 1024, "tags": guest.tags}
            config["onboot"] = int(guest.cpu > 0 or guest.tags == "prod")
            volume = f"{guest.storage}:vm-{vm_id}-disk-0,size={guest.disk}G"
            address, size = f"10.0.0.{vm_id}", guest.disk * GIB
            options = {"node": guest.node, "status": "running" if guest.cpu else "stopped"}
            if vm_id >= FIRST_CONTAINER_ID:
                config |= {"rootfs": volume, "net0": f"name=eth0,bridge=vmbr0,ip={address}/24"}
                machine = self.pve.add_ct(vm_id, guest.name, config=config, **options)
                machine.stats["disk"] = int(size * DISK_FILL_RATIO) if guest.cpu else 0
            else:
                config |= {"scsi0": volume, "agent": "1"}
                machine = self.pve.add_vm(vm_id, guest.name, config=config, **options)
                machine.agent = build_agent_responses(address, size)
            if config["onboot"]:
                kind = "vzstart" if vm_id >= FIRST_CONTAINER_ID else "qmstart"
                boot_time = self.boot_times[guest.node]
                self._add_task(guest.node, f"{kind}:{vm_id}", "root@pam", boot_time + MINUTE)
            if guest.cpu:
                machine.started_at = self.boot_times[guest.node] + MINUTE
                memory = int(guest.memory * GIB * (0.55 + guest.cpu))
                machine.stats |= {"cpu": guest.cpu, "mem": memory}
        self.pve.guest(102).start_error = "storage 'old-nas' is not online"
        self.pve.guest(105).acpi = False

    def _add_storages(self) -> None:
        def space(total: int, used: int) -> Row:
            return {"total": total, "avail": total - used, "volumes": {"data": {"size": used}}}

        storages = self.pve.storages
        storages["local"] |= space(94 * GIB, 14 * GIB)  # the root file system
        storages["local-lvm"]["total"] = 770 * GIB
        self.rows["/storage"] = [{"storage": "local-lvm", "type": "lvmthin", "vgname": "pve"}]
        week_of_backups = 7 * compute_used_space("local-lvm") // 2  # compressed to half their size
        shared = {"shared": 1, "files": set(), "content": "backup,images"}
        storages["nas"] = shared | {"type": "nfs", "active": 1}
        storages["nas"] |= space(6144 * GIB, compute_used_space("nas") + week_of_backups)
        storages["old-nas"] = shared | {"type": "cifs", "active": 0, "content": "images"}

    def _add_backups(self) -> None:
        """Add a daily 01:00 backup job and its last two runs. VM 101 failed in the latest run."""
        last_run = find_latest_time_of_day(1, 0, self.now - HOUR)  # a run takes less than an hour
        previous_run = find_latest_time_of_day(1, 0, last_run - HOUR)
        next_run = find_latest_time_of_day(1, 0, last_run + DAY + 2 * HOUR)
        job = {"id": "nightly", "all": 1, "exclude": str(VM_ID_WITHOUT_BACKUP), "storage": "nas"}
        self.rows["/cluster/backup"] = [job | {"schedule": "01:00", "next-run": next_run}]
        runs = (previous_run, last_run, next_run)
        self.rows["/cluster/jobs/schedule-analyze"] = [{"timestamp": run} for run in runs]
        for node in UPTIMES:
            self._add_backup_task(node, previous_run, failing_id=None)
            self._add_backup_task(node, last_run, failing_id=101)

    def _add_backup_task(self, node: str, start: int, failing_id: int | None) -> None:
        command = f"vzdump --all 1 --exclude {VM_ID_WITHOUT_BACKUP} --storage nas --quiet 1"
        log, end, status = [f"INFO: starting new backup job: {command}"], start, "OK"
        for vm_id, guest in GUESTS.items():
            if guest.node != node or vm_id == VM_ID_WITHOUT_BACKUP:
                continue
            kind = "lxc" if vm_id >= FIRST_CONTAINER_ID else "qemu"
            seconds = guest.disk * BACKUP_SECONDS_PER_GIB
            log.append(f"INFO: Starting Backup of VM {vm_id} ({kind})")
            log.append(f"INFO: Backup started at {format_log_time(end)}")
            end += seconds
            if vm_id == failing_id:
                status = "job errors"
                log.append(f"ERROR: Backup of VM {vm_id} failed - {BACKUP_ERROR}")
                log.append(f"INFO: Failed at {format_log_time(end)}")
            else:
                log.append(f"INFO: Finished Backup of VM {vm_id} (0{timedelta(seconds=seconds)})")
                log.append(f"INFO: Backup finished at {format_log_time(end)}")
        self._add_task(node, "vzdump:", "root@pam", start, end - start, log, status)

    def _add_history(self) -> None:
        """Add the actions of two administrators, a container that crashed, and the RRD data."""
        self._add_task(
            "pve1", "qmsnapshot:100", "ben@pve", find_latest_time_of_day(9, 40, self.now - MINUTE)
        )
        build_stop = find_latest_time_of_day(18, 5, self.now - MINUTE)
        build_start = build_stop - 3 * DAY - 8 * HOUR
        self._add_task("pve2", "qmstart:106", "ben@pve", build_start)
        self._add_task("pve2", "qmshutdown:106", "ben@pve", build_stop)
        self._add_task("pve1", "qmpause:108", "ben@pve", self.now - 3 * DAY)
        self.pve.guest(108).qmpstatus = "paused"
        self.pve.guest(108).stats["cpu"] = 0
        episodes = {
            "pve3": [UsageEpisode(self.now - 2 * DAY, math.inf, None)],
            106: [stopped_episode(0, build_start), stopped_episode(build_stop)],
            201: [stopped_episode(self.now - 2 * HOUR)],
        }
        serve_rrd_data(self, episodes | self._add_overnight_load_peak())

    def _add_overnight_load_peak(self) -> dict[str | int, list[UsageEpisode]]:
        """Add a disk move from 03:30 to 04:00, and return the high load to show in the RRD data."""
        # The demo asks about the last completed period from 03:00 to 05:00. At 05:00, that period
        # moves to the next night, possibly while the demo runs. Between 04:00 and 05:00, both
        # nights therefore get a peak.
        ends = {
            find_latest_time_of_day(4, 0, limit)
            for limit in (self.now, find_latest_time_of_day(5, 0, self.now))
        }
        # The peak lasts a half hour, which is the resolution of RRD data older than a day.
        spans = [(end - 30 * MINUTE, end) for end in sorted(ends)]
        log = ["create full clone of drive scsi0 (local-lvm:vm-104-disk-0)"]
        for start, end in spans:
            self._add_task("pve2", "qmmove:104", "anna@pve", start, end - start, log)
        loads = {
            "pve2": {"cpu": 0.84, "iowait": 0.31, "netout": 70 * MIB},
            101: {"cpu": 0.95},
            104: {"cpu": 0.3, "diskread": 68 * MIB, "diskwrite": MIB},
        }
        return {key: [UsageEpisode(*span, load) for span in spans] for key, load in loads.items()}

    def _add_task(
        self,
        node: str,
        type_and_id: str,
        user: str,
        start: int,
        seconds: int = 4,
        log: Sequence[str] = (),
        status: str = "OK",
    ) -> None:
        """Add a finished task and its log. Example of `type_and_id`: "qmstart:106"."""
        kind, id_ = type_and_id.split(":")
        ticks = max(0, start - self.boot_times[node]) * 100  # a UPID contains the node's uptime
        upid = f"UPID:{node}:0000C350:{ticks:08X}:{start:08X}:{type_and_id}:{user}:"
        task = {"upid": upid, "node": node, "type": kind, "id": id_, "user": user}
        task |= {"starttime": start, "endtime": start + seconds}
        task |= {"status": "stopped", "exitstatus": status}
        self.pve.tasklog.append(task)
        lines = [*log, "TASK OK" if status == "OK" else f"TASK ERROR: {status}"]
        self.rows[f"/nodes/{node}/tasks/{upid}/log"] = [{"t": line} for line in lines]


def build_agent_responses(address: str, disk_size: int) -> Row:
    """Return what a VM's guest agent reports about its network and its root file system."""
    root = {"name": "sda1", "mountpoint": "/", "type": "ext4", "total-bytes": disk_size}
    root |= {"used-bytes": int(disk_size * DISK_FILL_RATIO), "disk": [{"bus-type": "scsi"}]}
    interface = {"name": "ens18", "ip-addresses": [{"ip-address": address}]}
    return {"interfaces": [interface], "get-fsinfo": [root]}


def format_log_time(moment: int) -> str:
    return f"{datetime.fromtimestamp(moment, load_time_zone()):%Y-%m-%d %H:%M:%S}"


async def respond_without_ceph(_: web.Request) -> web.Response:
    message = "binary not installed: /usr/bin/ceph-mon"
    return web.json_response({"data": None, "message": message}, status=500, reason=message)
