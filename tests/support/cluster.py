"""Wrap fakepve so that it responds like a real Proxmox VE, and build example clusters."""

import asyncio
import json
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web
from fakepve import FakePve
from fakepve.certs import make_cert

from src.client import ProxmoxClient
from src.settings import Settings
from src.transport.reader import ClusterReader
from tests.support import healthy
from tests.support.secret import SECRET

GIB = 1024**3
TOKEN = "mcp@pve!t"
VARIABLE_SUFFIXES = ("URL", "USER", "TOKEN_ID", "TOKEN_SECRET", "VERIFY_SSL")
SETTINGS = Settings(("https://pve.lan:8006",), "mcp@pve", "t", SECRET)

type Row = dict[str, Any]

NO_QUORUM: dict[str, list[Row]] = {
    "/cluster/status": [{"type": "cluster", "name": "fakecluster", "quorate": 0}],
    "/cluster/ha/status/current": [{"type": "quorum", "quorate": 0}],
}
# The responses of a node on which corosync is not running.
NO_COROSYNC: dict[str, list[Row]] = {
    "/cluster/status": [{"type": "node", "name": "pve1", "online": 1}],
    "/cluster/ha/status/current": [{"type": "quorum", "quorate": 0}],
}


def build_environ(*values: str) -> dict[str, str]:
    """Return PROXMOX_* environment variables with these values.

    The order is URL, USER, TOKEN_ID, TOKEN_SECRET, VERIFY_SSL.
    """
    return {
        f"PROXMOX_{name}": value for name, value in zip(VARIABLE_SUFFIXES, values, strict=False)
    }


def build_stub_reader(nodes: dict[str, Row], responses: dict[str, Any]) -> ClusterReader:
    """Return a ClusterReader that answers from `responses`, by API path, without a network."""
    reader = ClusterReader(ProxmoxClient(SETTINGS).api)
    reader.nodes = nodes
    reader.offline = {name for name, row in nodes.items() if row.get("status") == "offline"}
    reader._wait_for_response = lambda endpoint: responses.get(endpoint.path)
    return reader


class Cluster:
    """A fake Proxmox cluster, based on fakepve, whose responses a test can override.

    - `rows` maps an API path to the data to return.
    - `raw` maps an API path to a handler that builds the whole HTTP response.
    - `delay` maps an API path to the seconds to wait before responding.
    - `held` is a set of API paths. A request is processed only once its path has left the set.
    - `sent` lists the requests received, including their query strings.
    """

    def __init__(self, pve: FakePve) -> None:
        self.pve = pve
        self.sent: list[tuple[str, str]] = []
        self.rows: dict[str, Any] = {}
        self.rows["/version"] = {"release": "9.1", "version": "9.1.2", "repoid": "9d436f37a0ac4172"}
        self.raw: dict[str, Callable[[web.Request], Awaitable[web.Response]]] = {}
        self.delay: dict[str, float] = {}
        self.held: set[str] = set()
        self.original = pve._answer
        pve._answer = self._answer
        pve.apitokens[TOKEN] = SECRET

    @property
    def posts(self) -> list[str]:
        """Return the path of each POST received so far, without the /api2/json/nodes prefix."""
        paths = (path for method, path in self.sent if method == "POST")
        return [path.removeprefix("/api2/json/nodes") for path in paths]

    def environ(self, cafile: str) -> dict[str, str]:
        """Return the PROXMOX_* environment variables for connecting to this cluster."""
        return build_environ(self.pve.url, *TOKEN.split("!"), SECRET, cafile)

    async def _answer(self, request: Any, handler: Any, generic: Any, node: Any) -> web.Response:
        self.sent.append((request.method, request.path_qs))
        path = request.path.removeprefix("/api2/json")
        if seconds := self.delay.get(path):
            await asyncio.sleep(seconds)
        while path in self.held:
            await asyncio.sleep(0.005)
        if respond := self.raw.get(path):
            return await respond(request)
        data = self.rows.get(path, healthy.find_response(path, healthy.RESPONSES))
        if data is not None:
            return web.json_response({"data": data})
        response = await self.original(request, handler, generic, node)
        if request.method != "GET" or response.status != 200:
            return response
        if response.content_type != "application/json":
            return response
        data = json.loads(response.text)["data"]
        if kind := request.query.get("typefilter"):  # fakepve ignores this filter
            data = [task for task in data if task["type"] == kind]
        return web.json_response({"data": self._make_realistic(path, data)})

    def _make_realistic(self, path: str, data: Any) -> Any:
        """Add the fields that fakepve omits, and correct the fields that differ from Proxmox."""
        _, top, *rest = path.split("/")
        if top == "nodes" and rest[1:] == ["status"]:
            return build_node_status(self.node_usage(rest[0]))
        if path == "/nodes":
            for row in data:
                row |= self.node_usage(row["node"]) if row["status"] == "online" else {}
        if path == "/cluster/tasks":
            return [self.pve._task_view(task, listing=True) for task in self.pve.tasklog]
        if path == "/cluster/resources":
            for row in data:
                self._correct_resource(row)
            zone = {"type": "sdn", "sdn": "localnetwork", "status": "ok"}
            data += [zone | {"node": name} for name in self.pve.nodes]  # every node has this zone
        return data

    def node_usage(self, name: str) -> Row:
        """Return a node's metrics: fakepve's defaults, updated with `pve.nodes[name]["usage"]`."""
        usage: Row = self.pve._node_stats(True) | self.pve.nodes[name].get("usage", {})
        return usage

    def _correct_resource(self, row: Row) -> None:
        if row["type"] == "node" and row["status"] == "online":
            row |= self.node_usage(row["node"])
        if row["type"] == "storage":
            total, used, _ = self.pve._space(self.pve.storages[row["storage"]])
            row |= {"disk": used, "maxdisk": total}
            if not self.pve.nodes[row["node"]].get("online", True):
                row["status"] = "unknown"
            if row["status"] == "unknown":
                del row["disk"], row["maxdisk"]
        if row["type"] in ("qemu", "lxc"):
            guest = self.pve.guest(row["vmid"])
            if not self.pve.nodes[row["node"]].get("online", True):
                # After a node has been silent for 300 s, Proxmox keeps only these fields.
                keep = ("id", "vmid", "node", "type", "status")
                for key in set(row) - set(keep):
                    del row[key]
            elif row["type"] == "qemu" and row["status"] == "running":
                row["status"] = guest.qmpstatus
            elif row["type"] == "lxc" and row["status"] == "running":
                row["cpu"] = guest.stats.get("cpu", 0.02)


async def drop_connection(request: web.Request) -> web.Response:
    """Close the connection without responding. This is a handler for `Cluster.raw`."""
    assert request.transport
    request.transport.close()
    return web.Response()


def build_node_status(usage: Row) -> Row:
    """Return the fields of GET /nodes/{node}/status that the tools use, as PVE 9 sends them."""
    cpus, memory, disk = (usage[key] for key in ("maxcpu", "maxmem", "maxdisk"))

    def used(total: int, part: int) -> Row:
        return {"total": total, "used": part, "free": total - part}

    return {
        "uptime": usage["uptime"],
        "cpu": 0,  # each API worker reports 0 in its first response
        "loadavg": ["0.52", "0.40", "0.31"],
        "cpuinfo": {"cpus": cpus, "cores": cpus // 2, "sockets": 1},
        "memory": {"available": memory - usage["mem"]} | used(memory, usage["mem"]),
        "swap": used(8 * GIB, GIB),
        "rootfs": {"avail": disk - usage["disk"]} | used(disk, usage["disk"]),
        "pveversion": "pve-manager/9.1.2/9d436f37a0ac4172",
    }


def populate_sample_cluster(pve: FakePve) -> None:
    """Give a fake cluster three nodes (one offline), and guests and storages in many states."""
    pve.cluster_name = "demo"
    for name in ("pve2", "pve3"):
        pve.add_node(name)
    usage = {"cpu": 0.2, "maxcpu": 16, "mem": 25 * GIB, "maxmem": 63 * GIB}
    usage |= {"disk": 9 * GIB, "maxdisk": 94 * GIB, "uptime": 1_052_000}
    pve.nodes["pve1"]["usage"] = usage
    pve.nodes["pve2"]["usage"] = usage | {"cpu": 0.05, "mem": 11 * GIB}
    day = 86_400

    def vm(vm_id: int, name: str, uptime: int = 0, **options: Any) -> Any:
        disk = f"{options.pop('storage', 'local-lvm')}:vm-{vm_id}-disk-0,size=32G"
        config = {"memory": 4096, "cores": 4, "tags": options.pop("tags", ""), "scsi0": disk}
        status = "running" if uptime else "stopped"
        guest = pve.add_vm(vm_id, name, status=status, config=config, **options)
        if uptime:
            guest.started_at -= uptime
            guest.stats.update(cpu=0.07 + vm_id % 5 / 20, mem=(vm_id % 3 + 1) * GIB)
        return guest

    def address(ip: str) -> dict[str, Any]:
        """Return a guest agent's list of network interfaces."""
        return {"interfaces": [{"name": "ens18", "ip-addresses": [{"ip-address": ip}]}]}

    vm(100, "web", 12 * day, tags="prod;front").agent = address("10.0.0.12")
    vm(101, "db", 40 * day, node="pve2", tags="prod")
    vm(102, "broken", storage="old-nas").start_error = "storage 'old-nas' is not online"
    vm(103, "paused", 2 * day, qmpstatus="paused").stats["cpu"] = 0
    vm(104, "in-backup", 3 * day, node="pve2", lock="backup")
    vm(105, "old-windows", 90 * day).acpi = False
    vm(106, "build", node="pve2").agent = address("10.0.0.16")
    vm(107, "lost", node="pve3")
    vm(900, "debian-13", template=True)
    pve.set_node_offline("pve3")
    network = {"net0": "name=eth0,bridge=vmbr0,ip=10.0.0.53/24"}
    pve.add_ct(200, "dns", status="running", config=network).started_at -= 5 * day
    pve.add_ct(201, "proxy", node="pve2")
    volume = {"content": "images", "size": 6 << 40, "ctime": 1, "format": "raw"}
    shared = {"active": 1, "shared": 1, "files": set()}
    pve.storages["nfs1"] = shared | {"type": "nfs", "content": "backup,images,iso"}
    pve.storages["nfs1"] |= {"path": "/mnt/pve/nfs1", "server": "nas"}
    pve.storages["nfs1"] |= {"export": "/export", "total": 10 << 40, "avail": 4 << 40}
    pve.storages["nfs1"] |= {"volumes": {"images/100/a.raw": volume}}
    pve.storages["old-nas"] = shared | {"type": "cifs", "active": 0}
    pve.storages["old-nas"] |= {"content": "images", "path": "/mnt/pve/old-nas"}
    pve.storages["old-nas"] |= {"server": "old", "share": "s", "files": set()}


def add_disks_and_backups(cluster: Cluster) -> None:
    """Add disks and a nightly backup job to the sample cluster.

    One disk on pve2 is failing, and last night's backup of VM 101 failed.
    """
    disk = {"type": "ssd", "model": "EXAMPLE-SSD", "size": 2 << 40, "health": "PASSED"}
    for node in ("pve1", "pve2"):
        disks = [
            disk | {"devpath": f"/dev/sd{letter}", "serial": f"{node}{letter}", "wearout": 91}
            for letter in "ab"
        ]
        cluster.rows[f"/nodes/{node}/disks/list"] = disks
    cluster.rows["/nodes/pve2/disks/list"][1]["health"] = "FAILED!"
    day = 86_400
    midnight = int(time.time()) // day * day  # at midnight, UTC
    job = {"id": "backup-nightly", "all": 1, "enabled": 1, "schedule": "00:00", "storage": "nfs1"}
    cluster.rows["/cluster/backup"] = [job | {"next-run": midnight + day}]
    runs = [{"timestamp": midnight + n * day} for n in range(-7, 2)]
    cluster.rows["/cluster/jobs/schedule-analyze"] = runs
    for node, machines in {"pve1": (100, 102, 103, 105, 200), "pve2": (101, 104, 106, 201)}.items():
        for start_time in (midnight, midnight - day):
            upid = f"UPID:{node}:0000C350:0A0B0C0D:{start_time:08X}:vzdump::root@pam:"
            log = ["INFO: starting new backup job: vzdump --all 1 --storage nfs1"]
            for number, vm_id in enumerate(machines):
                ended = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(start_time + 60 * number))
                log.append(f"INFO: Starting Backup of VM {vm_id} (qemu)")
                if (vm_id, start_time) == (101, midnight):
                    log.append("ERROR: Backup of VM 101 failed - got timeout")
                    log.append(f"INFO: Failed at {ended}")
                else:
                    log.append(f"INFO: Finished Backup of VM {vm_id} (00:00:58)")
                    log.append(f"INFO: Backup finished at {ended}")
            status = "job errors" if "got timeout" in str(log) else "OK"
            log.append("TASK OK" if status == "OK" else f"TASK ERROR: {status}")
            times = {"starttime": start_time, "endtime": start_time + 60 * len(machines)}
            task = {"upid": upid, "node": node, "type": "vzdump", "id": "", "user": "root@pam"}
            task |= times | {"status": "stopped", "exitstatus": status}
            cluster.pve.tasklog.append(task)
            cluster.rows[f"/nodes/{node}/tasks/{upid}/log"] = [{"t": line} for line in log]


def add_stop_history(cluster: Cluster) -> None:
    """Add the history of two stopped guests: an admin stopped VM 106; CT 201 stopped itself."""
    now = int(time.time())
    add_fakepve_task(cluster, "pve2", "qmstart:106", now - 900_000)
    add_fakepve_task(cluster, "pve2", "qmshutdown:106", now - 90_000)
    add_fakepve_task(cluster, "pve2", "vzstart:201", now - 9000)
    rrd_rows = [{"time": now // 60 * 60 - 60 * n, "maxcpu": 1} for n in range(600, 0, -1)]
    for row in rrd_rows[:-120]:
        row["cpu"] = 0  # it ran until two hours ago
    cluster.rows["/nodes/pve2/lxc/201/rrddata"] = rrd_rows


def add_fakepve_task(
    cluster: Cluster,
    node: str,
    type_and_id: str,
    start_time: int,
    user: str = "admin@pve",
    status: str = "OK",
    seconds: int = 2,
) -> None:
    """Add a finished task. Example of `type_and_id`: "qmstart:106"."""
    kind, id_ = type_and_id.split(":")
    upid = f"UPID:{node}:0000C350:0A0B0C0D:{start_time:08X}:{type_and_id}:{user}:"
    task = {"upid": upid, "node": node, "type": kind, "id": id_, "user": user}
    times = {"starttime": start_time, "endtime": start_time + seconds}
    cluster.pve.tasklog.append(task | times | {"status": "stopped", "exitstatus": status})


def populate_large_cluster(pve: FakePve, nodes: int, machines: int) -> None:
    """Add this many nodes and machines. The last of several nodes is offline.

    The machines are distributed evenly over the nodes. On each node, every fourth is a container.
    """
    for n in range(1, nodes + 1):
        pve.add_node(f"pve{n:02}", online=n < nodes or nodes == 1)
    del pve.nodes["pve1"]
    for n in range(machines):
        running = n % 5 < 3
        config = {"memory": 4096, "cores": 4}
        node, status = f"pve{n % nodes + 1:02}", "running" if running else "stopped"
        add = pve.add_ct if n // nodes % 4 == 3 else pve.add_vm
        guest = add(100 + n, f"app-{n:04}", node=node, status=status, config=config)
        if running:
            guest.started_at -= 86_400 * (n % 90 + 1)
            guest.stats.update(cpu=n % 100 / 100, mem=(n % 40 + 1) * GIB // 10)


@asynccontextmanager
async def serve_cluster(
    cluster: Cluster, name: str = "127.0.0.1", listen: str = "127.0.0.1"
) -> AsyncIterator[dict[str, str]]:
    """Serve a cluster over HTTPS, and yield the PROXMOX_* variables for connecting to it.

    `name` is the host name in the URL and the certificate; `listen` is the address to bind.
    """
    with tempfile.TemporaryDirectory(prefix="fake-proxmox-") as folder:
        names = (name, "host.docker.internal")  # the host's name inside a container
        certificate, key, _ = make_cert(folder, hosts=names)
        cluster.pve.host, cluster.pve.port = listen, 0
        await cluster.pve.start(certificate, key)
        try:
            environ = cluster.environ(certificate)
            yield environ | {"PROXMOX_URL": f"https://{name}:{cluster.pve.port}"}
        finally:
            await stop_serving(cluster.pve)


def _get_listener(pve: FakePve) -> asyncio.Server:
    (site,) = pve.runner.sites
    return site._server


async def stop_serving(pve: FakePve) -> None:
    """Stop a fake at once, and close the sockets that would wait for a client's TLS shutdown."""
    listener = _get_listener(pve)
    pve.runner._shutdown_timeout = 0.1  # a hanging request would get 30 s
    await pve.stop()
    listener.abort_clients()
    await listener.wait_closed()


def stop_serving_in_thread(pve: FakePve) -> None:
    """Like `stop_serving`, for a fake that runs in a thread of its own."""
    asyncio.run_coroutine_threadsafe(stop_serving(pve), _get_listener(pve).get_loop()).result()
