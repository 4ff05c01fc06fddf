"""The demo's machines and their usage, now and in the RRD data.

A node's usage is computed from the machines that run on it at the time, so that the figures add up.
"""

import math
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from typing import NamedTuple

from aiohttp import web

from tests.support.cluster import GIB, Row
from tests.support.rrd import (
    QEMU_OVERHEAD,
    MetricsFunction,
    UsageEpisode,
    build_guest_metrics,
    build_node_metrics,
    build_rrd_rows,
    stopped_episode,
)

NODE_CORES = 16
NODE_OWN_CORES = 0.2
NODE_OWN_MEMORY = 3 * GIB
NODE_SWAP = 8 * GIB
GUEST_CACHE_RATIO = 0.15  # of a VM's memory: occupied on the node, but available inside the guest


class Guest(NamedTuple):
    """A demo machine. Sizes are in GiB. `cpu` and `disk_fill` are its usual usage, from 0 to 1."""

    name: str
    node: str
    address: str
    cores: int
    memory: int
    disk: int
    cpu: float
    disk_fill: float
    tags: str = ""
    storage: str = "local-lvm"
    kind: str = "qemu"
    has_guest_tools: bool = True  # the guest agent and the balloon driver
    added_cpu: float = 0  # since `UsageHistory.rise_time`

    @property
    def disk_used(self) -> int:
        return int(self.disk * self.disk_fill * GIB)

    def compute_usage(self, status: str, has_risen: bool = True) -> Row:
        """Return the usage fields of the machine's row in /cluster/resources."""
        is_on = status in ("running", "paused")
        used = int(self.memory * GIB * (0.55 + self.cpu)) if is_on else 0
        cpu = self.cpu + self.added_cpu * has_risen
        usage = {"cpu": cpu if status == "running" else 0, "mem": used}
        if self.kind == "lxc":
            return usage | {"disk": self.disk_used if is_on else 0}
        on_node = used + int(self.memory * GIB * GUEST_CACHE_RATIO) + QEMU_OVERHEAD if is_on else 0
        return usage | {"mem": used if self.has_guest_tools else on_node, "memhost": on_node}


GUESTS = {
    100: Guest("web", "pve1", "10.0.0.10", 4, 8, 40, 0.22, 0.94, "prod"),
    101: Guest("db", "pve2", "10.0.0.12", 12, 32, 300, 0.14, 0.71, "prod"),
    102: Guest("archive", "pve1", "10.0.0.14", 2, 4, 500, 0.03, 0.8, storage="old-nas"),
    103: Guest("mail", "pve1", "10.0.0.25", 4, 16, 250, 0.11, 0.52, "prod", added_cpu=0.3),
    104: Guest("erp", "pve2", "10.0.0.30", 4, 12, 200, 0.18, 0.6, "prod", storage="nas"),
    105: Guest(
        "old-windows", "pve1", "10.0.0.41", 2, 8, 120, 0.06, 0.66, "lab", has_guest_tools=False
    ),
    106: Guest("build", "pve2", "10.0.0.42", 4, 8, 80, 0.09, 0.38, "lab"),
    107: Guest("staging", "pve3", "10.0.0.43", 4, 8, 40, 0.05, 0.4),
    108: Guest("test", "pve1", "10.0.0.44", 2, 4, 32, 0.02, 0.2, "lab"),
    200: Guest("dns", "pve1", "10.0.0.53", 1, 1, 8, 0.02, 0.15, "prod", kind="lxc"),
    201: Guest("proxy", "pve2", "10.0.0.80", 2, 2, 8, 0.04, 0.3, "prod", kind="lxc"),
}


def list_guests(node: str) -> dict[int, Guest]:
    return {vm_id: guest for vm_id, guest in GUESTS.items() if guest.node == node}


def compute_node_usage(node: str, statuses: Iterable[str], has_risen: bool = True) -> Row:
    """Return a node's usage fields. `statuses` has the status of each machine on the node."""
    cores, memory = NODE_OWN_CORES, NODE_OWN_MEMORY
    for guest, status in zip(list_guests(node).values(), statuses, strict=True):
        usage = guest.compute_usage(status, has_risen)
        cores += usage["cpu"] * guest.cores
        memory += usage.get("memhost", usage["mem"])
    sizes = {"maxcpu": NODE_CORES, "maxmem": 64 * GIB, "disk": 14 * GIB, "maxdisk": 94 * GIB}
    return sizes | {"cpu": cores / NODE_CORES, "mem": memory}


class UsageHistory:
    """The statuses and unusual loads of nodes and machines over time, by node name or VMID."""

    def __init__(self) -> None:
        self.episodes: dict[str | int, list[UsageEpisode]] = defaultdict(list)
        self.rise_time = math.inf  # when the machines with `added_cpu` became busier
        self._changes: dict[str | int, list[tuple[float, str]]] = defaultdict(list)

    def set_status(self, key: str | int, status: str, moment: float) -> None:
        """Record a change of status. The changes of one node or machine must come in order."""
        self._changes[key].append((moment, status))

    def get_status(self, key: str | int, moment: float) -> str:
        """Return the status just before `moment`, or "" if the node or machine did not exist."""
        changes = self._changes[key]
        index = bisect_left(changes, (moment,))
        return changes[index - 1][1] if index else ""

    def build_node_metrics(self, node: str) -> MetricsFunction:
        vm_ids = list(list_guests(node))

        @cache
        def build_metrics(has_risen: bool, *statuses: str) -> MetricsFunction:
            usage = compute_node_usage(node, statuses, has_risen)
            return build_node_metrics(usage, self.episodes[node])

        def values_at(moment: int) -> Row:
            if self.get_status(node, moment) != "online":
                return {}
            statuses = (self.get_status(vm_id, moment) for vm_id in vm_ids)
            metrics_at = build_metrics(moment > self.rise_time, *statuses)
            return metrics_at(moment) | {"swaptotal": NODE_SWAP}

        return values_at

    def build_guest_metrics(self, vm_id: int) -> MetricsFunction:
        guest = GUESTS[vm_id]

        @cache
        def build_metrics(has_risen: bool, status: str) -> MetricsFunction:
            sizes = {"maxcpu": guest.cores, "maxmem": guest.memory * GIB}
            episodes = [stopped_episode(0)] if status == "stopped" else self.episodes[vm_id]
            return build_guest_metrics(guest.compute_usage(status, has_risen) | sizes, episodes)

        def values_at(moment: int) -> Row:
            status = self.get_status(vm_id, moment)
            if not status or self.get_status(guest.node, moment) != "online":
                return {}
            metrics_at = build_metrics(moment > self.rise_time, status)
            return metrics_at(moment) | {"maxdisk": guest.disk * GIB}

        return values_at


async def respond_with_rrd_data(metrics_at: MetricsFunction, request: web.Request) -> web.Response:
    return web.json_response({"data": build_rrd_rows(metrics_at, request.query, time.time())})
