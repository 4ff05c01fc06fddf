"""A cluster whose nodes remember as many tasks as they can, in a process of its own.

So it does not share Python's lock with what is measured.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from aiohttp import web
from fakepve import FakePve

from tests.support import healthy
from tests.support.cluster import Cluster, populate, serving

REMEMBERED = 1_200  # tasks of a node
RECENT = 25  # of them, those that cluster/tasks has, too
EVERY = 900  # seconds between two tasks
TYPES = ("vzdump", "qmstart", "qmshutdown", "qmsnapshot", "qmdelsnapshot", "vncproxy", "aptupdate")
FOR_ALL = ("vzdump", "aptupdate")
NOW = int(time.time())


@contextmanager
def in_a_process(nodes: int, machines: int, delay: float) -> Iterator[dict[str, str]]:
    """Serve a populated cluster that adds `delay` seconds to each request."""
    figures = map(str, (nodes, machines, delay))
    command, pipe = [sys.executable, "-m", "tests.tools.large_cluster", *figures], subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stdin=pipe) as fake:
        assert fake.stdout
        try:
            yield json.loads(fake.stdout.readline())
        finally:
            fake.terminate()


@cache
def list_tasks(node: str, kind: str | None, most: int, machines: tuple[int, ...]) -> str:
    """Return the last tasks of a node, of all types or of one."""
    rows = []
    for number in range(REMEMBERED):
        began, type_ = NOW - EVERY * (number + 1), TYPES[number % len(TYPES)]
        vm_id = "" if type_ in FOR_ALL or not machines else machines[number % len(machines)]
        upid = f"UPID:{node}:{number:08X}:{number:08X}:{began:08X}:{type_}:{vm_id}:root@pam:"
        row = {"upid": upid, "node": node, "type": type_, "id": str(vm_id), "user": "root@pam"}
        rows.append(row | {"starttime": began, "endtime": began + 60, "status": "OK"})
    return json.dumps([row for row in rows if kind in (None, row["type"])][:most])


@cache
def read_log(upid: str, machines: tuple[int, ...]) -> str:
    """Return the log of a backup of all machines on a node."""
    began = int(upid.split(":")[4], 16)
    time_ = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(began))
    lines = ["INFO: starting new backup job: vzdump --all 1 --storage nas"]
    for vm_id in machines:
        lines.append(f"INFO: Starting Backup of VM {vm_id} (qemu)")
        lines.append(f"INFO: Backup started at {time_}")
        lines.append(f"INFO: Backup finished at {time_}")
    return json.dumps([{"t": line} for line in [*lines, "TASK OK"]])


async def main(nodes: int, machines: int, delay: float) -> None:
    pve = FakePve()
    cluster = Cluster(pve)
    original = cluster.original
    populate(pve, nodes, machines)
    pve.time_scale = 1.0 if delay else 0.0  # at 0, nothing takes time
    pve.slow_network(delay)
    there = {  # as `populate` spreads them
        name: tuple(range(100 + n, 100 + machines, nodes)) for n, name in enumerate(pve.nodes)
    }

    async def answer(request: web.Request, *options: Any) -> web.Response:
        """Answer without edits, which take time."""
        path = request.path.removeprefix("/api2/json")
        _, top, *rest = path.split("/")
        if path == "/cluster/tasks":
            lists = [list_tasks(name, None, RECENT, there[name])[1:-1] for name in there]
            data = f"[{', '.join(lists)}]"
        elif top == "nodes" and rest[1:] == ["tasks"]:
            query = request.query
            most = int(query.get("limit", 50))
            data = list_tasks(rest[0], query.get("typefilter"), most, there[rest[0]])
        elif top == "nodes" and rest[-1:] == ["log"]:
            data = read_log(rest[2], there[rest[0]])
        elif (known := healthy.answer(path, healthy.ANSWERS)) is not None:
            data = json.dumps(known)
        else:
            return await original(request, *options)
        return web.Response(text=f'{{"data": {data}}}', content_type="application/json")

    pve._answer = answer
    async with serving(cluster) as environ:
        print(json.dumps(environ), flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])))
