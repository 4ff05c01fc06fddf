"""The demo's fake cluster: a small office in Paris, with a few problems and a busy night.

Its tasks, backups and RRD data all begin on the day that it was installed, six weeks ago.
"""

import math
import time
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime, timedelta, timezone, tzinfo
from functools import partial
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from aiohttp import web
from fakepve import FakePve

from src.text.times import DAY, HOUR, MINUTE
from tests.support.cluster import GIB, Cluster, Row
from tests.support.rrd import MIB, UsageEpisode
from tests.tools.demo_usage import (
    GUESTS,
    NODE_CORES,
    UsageHistory,
    compute_node_usage,
    list_guests,
    respond_with_rrd_data,
)

NODES = ("pve1", "pve2", "pve3")
ROOT_USER, ANNA, BEN = "root@pam", "anna@pve", "ben@pve"
VERSION = {"release": "9.2", "version": "9.2.11", "repoid": "14a22df35955d97d"}
ZONE_NAME = "Europe/Paris"
CLUSTER_AGE_DAYS = 41
PEAK_END_HOUR = 4
CLUSTER_TASKS_PER_NODE = 25
STATUS_AFTER_ACTION = {
    "create": "stopped",
    "start": "running",
    "pause": "paused",
    "shutdown": "stopped",
}
BACKUP_SECONDS_PER_GIB = 6
BACKUP_COMPRESSION_RATIO = 0.5
BACKUPS_KEPT = 7
BACKUP_ERROR = "job failed with err -5 - Input/output error"
VM_ID_WITHOUT_BACKUP = 102  # its storage is offline
VM_ID_ON_FAILING_DISK = 101  # its last backup failed, and it waits for its disk
NOTES = {
    105: "Runs the **door badge** software. Keep it on during office hours.",
    106: "<h2>CI runner</h2><p>Start it for a release. It is safe to shut down.</p>",
    108: "Scratch VM for upgrade trials. Nothing depends on it.",
}
VM_ID_WITH_DATA_DISK = 105  # that disk is empty, and overcommits the thin pool
DATA_DISK = "local-lvm:vm-105-disk-1,size=424G"
DAILY_GROWTH_BY_STORAGE = {"local": 0, "local-lvm": GIB // 2, "nas": 6 * GIB}
NAS_COPY_SECONDS = 3 * DAY
FULL_NAS_SECONDS = 2 * HOUR
DISK_PRESSURE = {"pressureiosome": 34.0, "pressureiofull": 29.0}  # in percent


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


def compute_used_space(storage: str, node: str) -> int:
    """Return the bytes that the disks of a node's machines occupy on a storage."""
    return sum(guest.disk_used for guest in list_guests(node).values() if guest.storage == storage)


class DemoPve(FakePve):
    """A fakepve that logs tasks as Proxmox does, and calls `after_task` when one ends."""

    def __init__(self, after_task: Callable[[], None]) -> None:
        super().__init__()
        self.after_task = after_task
        self.boot_times: dict[str, int] = {}

    async def task(
        self,
        node: str,
        kind: str,
        id_: int,
        user: str,
        body: Callable[[], Awaitable[Any]],
        *args: Any,
        **options: Any,
    ) -> str:
        async def run() -> Any:
            result = await body()
            self.after_task()
            return result

        return await super().task(node, kind, id_, user, run, *args, **options)

    def build_upid(self, node: str, kind: str, id_: object, user: str, start: float) -> str:
        ticks = int((start - self.boot_times[node]) * 100)  # a UPID contains the node's uptime
        return (
            f"UPID:{node}:{next(self._pids):08X}:{ticks:08X}:{int(start):08X}:{kind}:{id_}:{user}:"
        )

    def _upid(self, node: str, kind: str, id_: int, user: str) -> tuple[str, int, int]:
        now = time.time()
        upid = self.build_upid(node, kind, id_, user, now)
        return upid, int(upid.split(":")[2], 16), int(now)

    async def _do_reboot(self, vm: Any, user: str, parameters: Row) -> str:
        """Reboot a VM. qmreboot only shuts it down, and a qmstart by root@pam follows."""
        self._need_running(vm)

        async def shut_down() -> None:
            await self._powerdown(vm, parameters)
            await self._do_start(vm, ROOT_USER, {})  # this task waits for the VM's lock

        return await self.task(vm.node, "qmreboot", vm.vmid, user, shut_down, vm=vm)


class DemoCluster(Cluster):
    """The demo's fake cluster, with two online nodes and one offline node.

    The times of past events are relative to the current time.
    """

    def __init__(self) -> None:
        super().__init__(DemoPve(after_task=self._update_usage))
        self.now = int(time.time())
        self.history = UsageHistory()
        self.rows["/version"] = VERSION
        self.pve.cluster_name = "demo"
        self.pve.time_scale = 0.01  # an ignored shutdown takes 0.6 s instead of 60
        self._add_nodes()
        self._add_guests()
        self._add_storages()
        self._add_history()
        self._update_usage()

    def node_usage(self, name: str) -> Row:
        statuses = (self.history.get_status(vm_id, math.inf) for vm_id in list_guests(name))
        uptime = int(time.time() - self.pve.boot_times[name])
        return compute_node_usage(name, statuses) | {"uptime": uptime}

    def _update_usage(self) -> None:
        """Make each machine's live usage and RRD data follow its current status."""
        for vm_id, guest in GUESTS.items():
            machine = self.pve.guest(vm_id)
            status = machine.qmpstatus if guest.kind == "qemu" else machine.status
            if status != self.history.get_status(vm_id, math.inf):
                self.history.set_status(vm_id, status, time.time())
            machine.stats = guest.compute_usage(status)
            if (vm_id, status) == (VM_ID_ON_FAILING_DISK, "running"):
                machine.stats |= DISK_PRESSURE

    def _make_realistic(self, path: str, data: Any) -> Any:
        """Correct the responses in which fakepve differs from Proxmox VE 9.2 or from the demo."""
        data = super()._make_realistic(path, data)
        match path.split("/"):
            case ["", "cluster", "tasks"]:
                tasks = sort_newest_first(data)
                by_node = ([task for task in tasks if task["node"] == node] for node in NODES)
                return sort_newest_first([*rows[:CLUSTER_TASKS_PER_NODE] for rows in by_node])
            case ["", "nodes", _, "tasks"]:
                return sort_newest_first(data)
            case ["", "nodes", node, "status"]:
                data["loadavg"] = [f"{self.node_usage(node)['cpu'] * NODE_CORES:.2f}"] * 3
                data["swap"] |= {"used": 0, "free": data["swap"]["total"]}
                data["pveversion"] = "pve-manager/{version}/{repoid}".format(**VERSION)
            case ["", "nodes", _, "qemu"]:
                for row in data:
                    row["mem"] = row["memhost"]  # this list does not ask the balloon driver
            case ["", "nodes", _, "qemu", vm_id, "status", "current"]:
                data |= {"agent": 1} if GUESTS[int(vm_id)].has_guest_tools else {}
            case ["", "nodes", node, "storage"]:
                for row in data:
                    if row["storage"] == "local-lvm":
                        used = compute_used_space("local-lvm", node)
                        row |= {"used": used, "avail": row["total"] - used}
        return data

    def _correct_resource(self, row: Row) -> None:
        super()._correct_resource(row)
        if row["type"] == "lxc":
            row |= self.pve.guest(row["vmid"]).stats
        if row.get("storage") == "local-lvm" and "disk" in row:
            row["disk"] = compute_used_space("local-lvm", row["node"])

    def _add_nodes(self) -> None:
        for node in NODES:
            self.pve.add_node(node, online=node != "pve3")
            metrics_at = self.history.build_node_metrics(node)
            self.raw[f"/nodes/{node}/rrddata"] = partial(respond_with_rrd_data, metrics_at)
        disks = ("pve1", 91, "PASSED", "34"), ("pve2", 38, "FAILED!", "41")
        for node, wearout, health, degrees in disks:
            self.raw[f"/nodes/{node}/time"] = respond_with_time
            volume_group = {"name": "pve", "children": [{"name": "/dev/sda3", "leaf": 1}]}
            self.rows[f"/nodes/{node}/disks/lvm"] = {"children": [volume_group]}
            disk = {"type": "ssd", "model": "EXAMPLE-SSD-960", "size": 960 * 10**9, "used": "LVM"}
            disk |= {"devpath": "/dev/sda", "serial": f"S4{node[-1]}1907"}
            self.rows[f"/nodes/{node}/disks/list"] = [disk | {"health": health, "wearout": wearout}]
            temperature = {"id": "194", "name": "Temperature_Celsius", "raw": degrees}
            smart = {"health": health, "type": "ata", "attributes": [temperature]}
            self.rows[f"/nodes/{node}/disks/smart"] = smart
        no_ceph = "binary not installed: /usr/bin/ceph-mon"
        self.raw["/cluster/ceph/status"] = partial(respond_with_error, no_ceph)

    def _add_guests(self) -> None:
        for vm_id, guest in GUESTS.items():
            path = f"/nodes/{guest.node}/{guest.kind}/{vm_id}"
            config = {"cores": guest.cores, "memory": guest.memory * 1024, "tags": guest.tags}
            config["onboot"] = int(guest.tags == "prod")
            if vm_id in NOTES:
                config["description"] = NOTES[vm_id]
            volume = f"{format_volume_id(guest.storage, vm_id)},size={guest.disk}G"
            mac = f"BC:24:11:5E:00:{vm_id:02X}"
            if guest.kind == "lxc":
                network = f"name=eth0,bridge=vmbr0,hwaddr={mac},ip={guest.address}/24,gw=10.0.0.1"
                config |= {"rootfs": volume, "net0": network}
                self.pve.add_ct(vm_id, guest.name, node=guest.node, config=config)
            else:
                config |= {"scsi0": volume, "net0": f"virtio={mac},bridge=vmbr0"}
                if vm_id == VM_ID_WITH_DATA_DISK:
                    config["scsi1"] = DATA_DISK
                vm = self.pve.add_vm(vm_id, guest.name, node=guest.node, config=config)
                if guest.has_guest_tools:
                    vm.config["agent"] = "1"
                    vm.agent = build_agent_responses(vm_id, mac)
                else:
                    no_agent = partial(respond_with_error, "No QEMU guest agent configured")
                    for command in ("network-get-interfaces", "get-fsinfo"):
                        self.raw[f"{path}/agent/{command}"] = no_agent
            metrics_at = self.history.build_guest_metrics(vm_id)
            self.raw[f"{path}/rrddata"] = partial(respond_with_rrd_data, metrics_at)
        self.pve.guest(102).start_error = "storage 'old-nas' is not online"
        self.pve.guest(105).acpi = False

    def _add_storages(self) -> None:
        def space(total: int, used: int) -> Row:
            return {"total": total, "avail": total - used, "volumes": {"data": {"size": used}}}

        # Another client copies files to the NAS for days, until it is full one afternoon. The files
        # are deleted before the night's backups.
        self._nas_full_since = find_latest_time_of_day(15, 0, self.now - 2 * DAY)
        storages = self.pve.storages
        storages["local"] |= space(94 * GIB, 14 * GIB)  # the root file system
        storages["local-lvm"]["total"] = 770 * GIB
        disks = sum(compute_used_space("nas", node) for node in NODES)
        backed_up = sum(g.disk_used for vm_id, g in GUESTS.items() if vm_id != VM_ID_WITHOUT_BACKUP)
        backups = int(BACKUPS_KEPT * backed_up * BACKUP_COMPRESSION_RATIO)
        shared = {"shared": 1, "files": set(), "content": "backup,images"}
        storages["nas"] = shared | {"type": "nfs", "active": 1} | space(6144 * GIB, disks + backups)
        storages["old-nas"] = shared | {"type": "cifs", "active": 0, "content": "images"}
        options = ("type", "content", "shared", "path", "vgname", "thinpool")
        self.rows["/storage"] = [
            {"storage": name} | {option: storage[option] for option in options if option in storage}
            for name, storage in storages.items()
        ]
        for node in NODES:
            used = {"local": 14 * GIB, "nas": disks + backups}
            used["local-lvm"] = compute_used_space("local-lvm", node)
            for name in DAILY_GROWTH_BY_STORAGE:
                metrics_at = partial(self._measure_storage, name, used[name])
                path = f"/nodes/{node}/storage/{name}/rrddata"
                self.raw[path] = partial(respond_with_rrd_data, metrics_at)

    def _measure_storage(self, name: str, used_now: int, moment: int) -> Row:
        total = self.pve.storages[name]["total"]
        used = used_now - DAILY_GROWTH_BY_STORAGE[name] * (self.now - moment) / DAY
        copy_seconds = moment - (self._nas_full_since - NAS_COPY_SECONDS)
        if name == "nas" and 0 < copy_seconds <= NAS_COPY_SECONDS + FULL_NAS_SECONDS:
            used += (total - used) * min(copy_seconds / NAS_COPY_SECONDS, 1)
        return {"total": total, "used": used}

    def _add_history(self) -> None:
        """Add the cluster's past. The events of each node and machine are added in order."""

        def days_ago(days: int, hour: int, minute: int) -> int:
            return find_latest_time_of_day(hour, minute, self.now - days * DAY - 10 * MINUTE)

        installation = days_ago(CLUSTER_AGE_DAYS, 10, 0)
        for node in NODES:
            self._add_boot(node, installation)
        for number, vm_id in enumerate(GUESTS):
            creation = installation + HOUR + number * 10 * MINUTE
            self._add_action(vm_id, "create", ANNA, creation)
            self._add_action(vm_id, "start", ANNA, creation + MINUTE)
        self._add_action(106, "shutdown", BEN, days_ago(30, 17, 45))
        self._add_action(102, "shutdown", ANNA, days_ago(20, 11, 15))
        reboot = days_ago(12, 19, 30)
        backup_runs = self._add_backup_job(installation)
        self._add_backups("pve2", [run for run in backup_runs if run < reboot])
        self._add_reboot("pve2", reboot)
        self._add_action(106, "start", BEN, days_ago(4, 10, 5))
        self._add_action(108, "pause", BEN, days_ago(3, 16, 10))
        power_loss = days_ago(0, 21, 20)
        self.history.set_status("pve3", "offline", power_loss)
        self._add_action(106, "shutdown", BEN, days_ago(0, 18, 5))
        self._add_snapshot(100, "before-upgrade", BEN, days_ago(0, 9, 40))
        self._set_status(201, "stopped", self.now - 2 * HOUR)  # a crash leaves no task
        self._add_backups("pve1", backup_runs)
        self._add_backups("pve2", [run for run in backup_runs[:-1] if run > reboot])
        self._add_backups("pve2", backup_runs[-1:], failing_id=VM_ID_ON_FAILING_DISK)
        self._add_backups("pve3", [run for run in backup_runs if run < power_loss])
        for key, load in {VM_ID_ON_FAILING_DISK: DISK_PRESSURE, "pve2": {"iowait": 0.06}}.items():
            self.history.episodes[key].append(UsageEpisode(self.now - HOUR, math.inf, load))
        self._add_overnight_load_peak()
        self.history.rise_time = days_ago(3, 14, 0)
        self._add_rising_disk_load(103, since=self.history.rise_time)

    def _add_boot(self, node: str, moment: int) -> None:
        self.pve.boot_times[node] = moment
        self.history.set_status(node, "online", moment + 20)
        self._add_task(node, "startall:", ROOT_USER, moment + 30, 40)

    def _add_reboot(self, node: str, moment: int) -> None:
        vm_ids = [vm_id for vm_id in list_guests(node) if self.pve.guest(vm_id).status == "running"]
        self._add_task(node, "stopall:", ROOT_USER, moment, 20)
        for vm_id in vm_ids:
            self._add_action(vm_id, "shutdown", ROOT_USER, moment + 1)
        self.history.set_status(node, "offline", moment + 30)
        boot_time = moment + 3 * MINUTE
        self._add_boot(node, boot_time)
        for number, vm_id in enumerate(list_guests(node)):
            if self.pve.guest(vm_id).config["onboot"]:
                self._add_action(vm_id, "start", ROOT_USER, boot_time + 31 + 5 * number)

    def _add_action(self, vm_id: int, action: str, user: str, moment: int) -> None:
        """Add a machine's task, and the change of status that it caused."""
        guest = GUESTS[vm_id]
        prefix = "vz" if guest.kind == "lxc" else "qm"
        self._add_task(guest.node, f"{prefix}{action}:{vm_id}", user, moment)
        self._set_status(vm_id, STATUS_AFTER_ACTION[action], moment + 2)

    def _set_status(self, vm_id: int, status: str, moment: int) -> None:
        self.history.set_status(vm_id, status, moment)
        machine = self.pve.guest(vm_id)
        machine.status = "stopped" if status == "stopped" else "running"
        machine.qmpstatus = status
        if status == "running":
            machine.started_at = moment

    def _add_snapshot(self, vm_id: int, name: str, user: str, moment: int) -> None:
        vm = self.pve.guest(vm_id)
        self._add_task(vm.node, f"qmsnapshot:{vm_id}", user, moment)
        vm.snapshots[name] = vm.config | {"snaptime": moment}
        vm.config["parent"] = name

    def _add_backup_job(self, creation: int) -> list[int]:
        """Add a nightly backup job, and return the times of its past runs."""
        # The fake runs no backups, so the job must not be running or about to run. A run takes
        # less than an hour.
        hour = 22 if datetime.fromtimestamp(self.now, load_time_zone()).hour < 2 else 1
        runs = [find_latest_time_of_day(hour, 0, creation + DAY)]
        while runs[-1] <= self.now:
            runs.append(find_latest_time_of_day(hour, 0, runs[-1] + DAY + 2 * HOUR))
        job = {"id": "nightly", "all": 1, "exclude": str(VM_ID_WITHOUT_BACKUP), "storage": "nas"}
        job |= {"prune-backups": {"keep-last": str(BACKUPS_KEPT)}, "schedule": f"{hour:02}:00"}
        self.rows["/cluster/backup"] = [job | {"next-run": runs[-1]}]
        included = [
            {"id": vm_id, "type": guest.kind, "name": guest.name}
            for vm_id, guest in GUESTS.items()
            if vm_id != VM_ID_WITHOUT_BACKUP
        ]
        self.rows["/cluster/backup/nightly/included_volumes"] = {"children": included}
        self.rows["/cluster/jobs/schedule-analyze"] = [{"timestamp": run} for run in runs]
        return runs[:-1]

    def _add_backups(self, node: str, runs: list[int], failing_id: int | None = None) -> None:
        traffic = {"netout": GIB * BACKUP_COMPRESSION_RATIO / BACKUP_SECONDS_PER_GIB}
        for start in runs:
            log, end = build_backup_log(node, start, failing_id)
            status = "job errors" if failing_id else "OK"
            self._add_task(node, "vzdump:", ROOT_USER, start, end - start, log, status)
            self.history.episodes[node].append(UsageEpisode(start, end, traffic))

    def _add_overnight_load_peak(self) -> None:
        """Add a disk move from 03:30 to 04:00, and high load in the RRD data."""
        end = find_latest_time_of_day(PEAK_END_HOUR, 0, self.now)
        start = end - 30 * MINUTE  # the resolution of RRD data that is older than a day
        log = [f"create full clone of drive scsi0 ({format_volume_id('local-lvm', 104)})"]
        self._add_task("pve2", "qmmove:104", ANNA, start, end - start, log)
        loads = {
            "pve2": {"cpu": 0.84, "iowait": 0.31, "loadavg": 19.0, "netout": 70 * MIB},
            101: {"cpu": 0.95},
            104: {"cpu": 0.3, "diskread": 68 * MIB, "diskwrite": MIB},
        }
        for key, load in loads.items():
            self.history.episodes[key].append(UsageEpisode(start, end, load))

    def _add_rising_disk_load(self, vm_id: int, since: int) -> None:
        """Make a machine read more on each day, which only the table of its usage shows."""
        for day, start in enumerate(range(since, int(self.now), DAY), 1):
            load = {"diskread": day * 4 * MIB}
            self.history.episodes[vm_id].append(UsageEpisode(start, math.inf, load))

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
        """Add a finished task to the node's latest boot. `type_and_id` is like "qmstart:106"."""
        kind, id_ = type_and_id.split(":")
        upid = self.pve.build_upid(node, kind, id_, user, start)
        task = {"upid": upid, "node": node, "type": kind, "id": id_, "user": user}
        task |= {"starttime": start, "endtime": start + seconds}
        task |= {"status": "stopped", "exitstatus": status}
        self.pve.tasklog.append(task)
        if self.pve.nodes[node]["online"]:
            lines = [*log, "TASK OK" if status == "OK" else f"TASK ERROR: {status}"]
            self.rows[f"/nodes/{node}/tasks/{upid}/log"] = [{"t": line} for line in lines]


def sort_newest_first(tasks: list[Row]) -> list[Row]:
    """Sort tasks by start time. Within a second, the process ID in the UPID gives the order."""
    return sorted(tasks, key=lambda task: (task["starttime"], task["upid"]), reverse=True)


def format_volume_id(storage: str, vm_id: int) -> str:
    name = f"vm-{vm_id}-disk-0"
    return f"{storage}:{name}" if storage == "local-lvm" else f"{storage}:{vm_id}/{name}.raw"


def build_backup_log(node: str, start: int, failing_id: int | None) -> tuple[list[str], int]:
    """Return the log and the end time of one run of the backup job on a node."""
    command = f"vzdump --all 1 --exclude {VM_ID_WITHOUT_BACKUP} --storage nas --quiet 1"
    retention = f"--prune-backups 'keep-last={BACKUPS_KEPT}'"
    log, end = [f"INFO: starting new backup job: {command} {retention}"], start
    for vm_id, guest in list_guests(node).items():
        if vm_id == VM_ID_WITHOUT_BACKUP:
            continue
        seconds = guest.disk_used * BACKUP_SECONDS_PER_GIB // GIB
        log.append(f"INFO: Starting Backup of VM {vm_id} ({guest.kind})")
        log.append(f"INFO: Backup started at {format_log_time(end)}")
        end += seconds
        if vm_id == failing_id:
            log.append(f"ERROR: Backup of VM {vm_id} failed - {BACKUP_ERROR}")
            log.append(f"INFO: Failed at {format_log_time(end)}")
        else:
            size = guest.disk_used * BACKUP_COMPRESSION_RATIO / GIB
            size_text = f"{size:.2f}GB" if size >= 1 else f"{int(size * 1024)}MB"
            log.append(f"INFO: archive file size: {size_text}")
            log.append(f"INFO: prune older backups with retention: keep-last={BACKUPS_KEPT}")
            log.append(f"INFO: Finished Backup of VM {vm_id} (0{timedelta(seconds=seconds)})")
            log.append(f"INFO: Backup finished at {format_log_time(end)}")
    return log, end


def build_agent_responses(vm_id: int, mac: str) -> Row:
    """Return what a VM's guest agent reports about its network and its root file system."""
    guest = GUESTS[vm_id]
    root = {"name": "sda1", "mountpoint": "/", "type": "ext4", "total-bytes": guest.disk * GIB}
    root |= {"used-bytes": guest.disk_used, "disk": [{"bus-type": "scsi"}]}
    interface = {"name": "ens18", "hardware-address": mac.lower()}
    interface |= {"ip-addresses": [{"ip-address": guest.address}]}
    return {"interfaces": [interface], "get-fsinfo": [root]}


def format_log_time(moment: int) -> str:
    return f"{datetime.fromtimestamp(moment, load_time_zone()):%Y-%m-%d %H:%M:%S}"


async def respond_with_time(_: web.Request) -> web.Response:
    now = int(time.time())
    offset = datetime.fromtimestamp(now, load_time_zone()).utcoffset().total_seconds()
    clock = {"timezone": ZONE_NAME, "time": now, "localtime": now + int(offset)}
    return web.json_response({"data": clock})


async def respond_with_error(message: str, _: web.Request) -> web.Response:
    return web.json_response({"data": None, "message": message}, status=500, reason=message)
