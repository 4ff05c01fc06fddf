"""Check that a long-running server leaks no files, threads or memory.

The server gets 2,000 mixed tool calls over stdio, in ten rounds. Pauses in each round let the
connections go idle. The first and the last round end with a hung node. Resource usage is measured
after each of these two rounds, once the hung requests have timed out. No guest agent is running, so
the cache always holds failures of different ages.
"""

import asyncio
import subprocess
import time
from random import Random
from threading import Timer
from typing import Any

import psutil
from aiohttp import web
from fakepve import FakePve

from tests.support.cluster import serve_cluster
from tests.support.process import COMMAND, Server, wait_for
from tests.tools.large_cluster import build_cluster

NODES, MACHINES = 4, 40  # the last node is offline
ROUNDS = 10
CALLS_PER_ROUND = 200
PAUSES_PER_ROUND = 2
HUNG_ROUNDS = (1, ROUNDS)
CALLS_WHILE_HUNG = 20  # sent at once, because each of them waits for its timeout
HUNG_NODE = "pve02"

# In seconds.
PAUSE_SECONDS = 4.5  # the server drops connections that have been idle for 4 s
HANG_DURATION = 8  # during which new requests to the node hang
PROXY_TIMEOUT = 30  # until pveproxy gives up on a hung node
THREAD_IDLE_TIME = 12  # idle threads exit after 10 s

OPEN_FILES, THREADS, MEMORY = "open files", "threads", "memory (MiB)"
# Without any leak, resident memory rises before it levels off: the allocator keeps memory that
# threads have freed. With glibc's default of many arenas, that alone comes close to the limit.
ALLOWED_GROWTH = {OPEN_FILES: 3, THREADS: 3, MEMORY: 20}
ALLOCATOR_SETTINGS = {"MALLOC_ARENA_MAX": "1"}

type ToolCall = tuple[str, dict[str, Any]]
type ResourceUsage = dict[str, int]


class HangingNode:
    """While `hangs` is true, requests to HUNG_NODE time out as if its pvedaemon were stuck."""

    def __init__(self, pve: FakePve) -> None:
        self.hangs = False
        self.hung_requests = 0
        self._respond_normally = pve._answer
        pve._answer = self._respond

    def recover(self) -> None:
        """Respond to new requests again. Requests that are already hanging still time out."""
        self.hangs = False

    async def _respond(self, request: web.Request, *options: Any) -> web.Response:
        if not (self.hangs and f"/nodes/{HUNG_NODE}/" in request.path):
            return await self._respond_normally(request, *options)
        self.hung_requests += 1
        try:
            await asyncio.sleep(PROXY_TIMEOUT)
        finally:
            self.hung_requests -= 1
        return web.Response(status=596, reason="Connection timed out")


class Workload:
    """Send a repeatable mix of tool calls to a server."""

    def __init__(self, server: Server, node: HangingNode) -> None:
        self.server = server
        self.node = node
        self.random = Random(0)

    def run_round(self, with_hang: bool) -> None:
        calls = CALLS_PER_ROUND - (CALLS_WHILE_HUNG if with_hang else 0)
        for _ in range(PAUSES_PER_ROUND):
            for _ in range(calls // PAUSES_PER_ROUND):
                is_power_action = self.random.random() < 0.05
                self._send_calls(
                    [
                        self._choose_power_action()
                        if is_power_action
                        else self._choose_read_only_call()
                    ]
                )
            time.sleep(PAUSE_SECONDS)
        if with_hang:
            self.node.hangs = True
            Timer(HANG_DURATION, self.node.recover).start()
            self._send_calls([self._choose_read_only_call() for _ in range(CALLS_WHILE_HUNG)])
            wait_for(lambda: not self.node.hangs and not self.node.hung_requests)

    def measure_idle_resource_usage(self) -> ResourceUsage:
        time.sleep(THREAD_IDLE_TIME)
        # Idle connections and the SDK's idle threads are released by the next call.
        self._send_calls([("start_machine", {"vm_id": 100, "node": "pve01"})])
        process = psutil.Process(self.server.process.pid)
        return {
            OPEN_FILES: process.num_handles() if psutil.WINDOWS else process.num_fds(),
            THREADS: process.num_threads(),
            MEMORY: process.memory_info().rss >> 20,
        }

    def _send_calls(self, calls: list[ToolCall]) -> None:
        """Send the calls at once, and wait until all have succeeded."""
        request_ids = [self.server.send_tool_call(tool, **arguments) for tool, arguments in calls]
        for call, request_id in zip(calls, request_ids, strict=True):
            result = self.server.wait_for_result(request_id)
            assert not result.get("isError"), (call, result)

    def _choose_read_only_call(self) -> ToolCall:
        name = f"app-{self.random.randrange(MACHINES):04}"
        node = f"pve{self.random.randint(1, NODES):02}"
        filters = [{}, {"name": name}, {"node": node}, {"status": "stopped"}, {"details": True}]
        machine_lists = [("list_machines", arguments) for arguments in filters]
        return self.random.choice(
            [("list_infrastructure", {}), ("list_storage", {}), *machine_lists]
        )

    def _choose_power_action(self) -> ToolCall:
        vm_id = self.random.randrange(100, 100 + MACHINES, NODES)  # the machines on pve01
        tool = self.random.choice(["start_machine", "stop_machine"])
        return tool, {"vm_id": vm_id, "node": "pve01"}


def stop_guest_agents(pve: FakePve) -> None:
    respond_normally = pve._answer

    async def respond(request: web.Request, *options: Any) -> web.Response:
        if "/agent/" in request.path:
            return web.Response(status=500, reason="QEMU guest agent is not running")
        return await respond_normally(request, *options)

    pve._answer = respond


def run_rounds(environ: dict[str, str], node: HangingNode) -> list[ResourceUsage]:
    """Return the server's resource usage after the first round and after the last."""
    usages = []
    # Nobody reads the log, which would block the server if it filled a pipe.
    with Server(COMMAND, environ | ALLOCATOR_SETTINGS, stderr=subprocess.DEVNULL) as server:
        server.watchdog.cancel()  # the run takes longer than a test may
        workload = Workload(server, node)
        for number in range(1, ROUNDS + 1):
            workload.run_round(with_hang=number in HUNG_ROUNDS)
            print(f"{number * CALLS_PER_ROUND:,} calls", flush=True)
            if number in (1, ROUNDS):
                usages.append(workload.measure_idle_resource_usage())
    return usages


async def serve_and_run_rounds() -> list[ResourceUsage]:
    cluster = build_cluster(NODES, MACHINES, latency=0)
    stop_guest_agents(cluster.pve)
    node = HangingNode(cluster.pve)
    async with serve_cluster(cluster) as environ:
        return await asyncio.to_thread(run_rounds, environ, node)


def run_soak() -> bool:
    """Print the resource usage, and return whether it stayed within the allowed growth."""
    first, last = asyncio.run(serve_and_run_rounds())
    leaks = [name for name, growth in ALLOWED_GROWTH.items() if last[name] > first[name] + growth]
    print(f"{'':14}{'first tenth':>12}{'end':>8}{'limit':>8}")
    for name, growth in ALLOWED_GROWTH.items():
        print(f"{name:14}{first[name]:12}{last[name]:8}{first[name] + growth:8}")
    print(f"Over the limit: {', '.join(leaks)}." if leaks else "Nothing is over the limit.")
    return not leaks
