"""Route a request to the function that renders its response."""

import json
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from tests.support import healthy
from tests.support.replay import Row
from tests.truth.cluster.history import HOUR, ZONE_NAME, History
from tests.truth.proxmox import inventory, metrics, rrd, task_lists

UNREACHABLE = {"status": 595, "reason": "No route to host", "seconds": 3}


class Api:
    """The API of a cluster at the end of its history. Responses are rendered when requested."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.retained = {n: task_lists.list_retained_tasks(history, n) for n in history.nodes}
        self._tasks_by_upid = {task.upid: task for task in history.tasks}
        self.list_segments: Callable[[int | str], list[rrd.Segment]] = cache(self._list_segments)
        self.list_storage_segments = cache(partial(metrics.list_storage_segments, history))
        self._render_rows = cache(self._render_rows)  # a seed's calls request the same rows

    def get(self, path: str, query: dict[str, str]) -> Row:
        """Return a response in the format of a recording. `json` is data in encoded form."""
        match path.strip("/").split("/"):
            case ["nodes", node, "rrddata"]:
                return self._get_rrd(node, query)
            case ["nodes", _, "qemu" | "lxc", vm_id, "rrddata"]:
                return self._get_rrd(int(vm_id), query)
            case ["nodes", node, *_] if not self.history.nodes[node].is_online:
                return UNREACHABLE
            case ["nodes", node, "storage", name, "rrddata"] if "cf" in query:  # not for forecasts
                segments, history = self.list_storage_segments(node, name), self.history
                options = (history.version, query["timeframe"], query["cf"], history.now)
                return {"status": 200, "json": rrd.render_rows(segments, *options)}
            case ["nodes", node, "qemu" | "lxc" as kind, vm_id, *rest]:
                guest = self.history.find_guest(int(vm_id))
                if not guest or (guest.node, guest.kind) != (node, kind):
                    file = f"nodes/{node}/{kind.replace('qemu', 'qemu-server')}/{vm_id}.conf"
                    return {"status": 500, "reason": f"Configuration file '{file}' does not exist"}
                if rest[0] == "agent":
                    return {"status": 500, "reason": "No QEMU guest agent configured"}
        data = self._render(path, query)
        if data is None:  # a subject that no history changes, such as certificates
            data = healthy.find_response(path, healthy.RESPONSES, healthy.REPLAY_ONLY_RESPONSES)
        assert data is not None, f"tests/truth/proxmox cannot render {path}"
        return {"status": 200, "data": data}

    def _render(self, path: str, query: dict[str, str]) -> Any:
        history = self.history
        match path.strip("/").split("/"):
            case ["version"]:
                return {"version": inventory.VERSIONS[history.version]}
            case ["nodes"]:
                return [inventory.render_node(history, node) for node in history.nodes.values()]
            case ["nodes", node, *rest]:
                return self._render_on_node(node, rest, query)
            case ["cluster", "resources"]:
                types = {"vm": ("qemu", "lxc")}.get(query.get("type", ""), (query.get("type"),))
                rows = inventory.render_resources(history)
                return [row for row in rows if not query or row["type"] in types]
            case ["cluster", "status"]:
                return inventory.render_cluster_status(history)
            case ["cluster", "config", "nodes"]:
                names = history.nodes if len(history.nodes) > 1 else ()
                return [{"node": name, "quorum_votes": "1"} for name in names]
            case ["cluster", "tasks"]:
                shares = map(task_lists.list_broadcast_tasks, self.retained.values())
                return task_lists.render_cluster_tasks([*share for share in shares])
            case ["cluster", "ha", "status", "current"]:
                return inventory.render_ha_status(history)
            case ["cluster", "backup"]:
                return inventory.render_backup_jobs(history)
            case ["cluster", "backup", _, "included_volumes"]:
                return {"children": inventory.render_guest_names(history, "id", in_job=True)}
            case ["cluster", "backup-info", "not-backed-up"]:
                return inventory.render_guest_names(history, "vmid", in_job=False)
            case ["cluster", "jobs", "schedule-analyze"]:
                return inventory.render_schedule(query)
        return None

    def _render_on_node(self, node: str, path: list[str], query: dict[str, str]) -> Any:
        history = self.history
        guests = {str(guest.vm_id): guest for guest in history.list_guests(node)}
        match path:
            case ["status"]:
                return inventory.render_node_status(history, history.nodes[node])
            case ["time"]:
                return {"time": history.now, "localtime": history.now + HOUR, "timezone": ZONE_NAME}
            case ["storage"]:
                return inventory.render_storages(history, history.nodes[node])
            case ["tasks"]:
                return task_lists.render_node_tasks(self.retained[node], query)
            case ["tasks", upid, "log"]:
                return task_lists.render_log(self._tasks_by_upid[upid], query)
            case ["tasks", upid, "status"]:
                return task_lists.render_task_status(self._tasks_by_upid[upid])
            case ["qemu" | "lxc" as kind]:
                return [
                    inventory.render_guest(history, g) for g in guests.values() if g.kind == kind
                ]
            case ["qemu" | "lxc", vm_id, "status", "current"]:
                return inventory.render_guest_status(history, guests[vm_id])
            case ["qemu" | "lxc", vm_id, "config"]:
                return inventory.render_config(guests[vm_id])
        return None

    def _list_segments(self, subject: int | str) -> list[rrd.Segment]:
        """Return the measurements in the RRD file of a vm_id or a node."""
        if isinstance(subject, int):
            return metrics.list_guest_segments(self.history, subject)
        return metrics.list_node_segments(self.history, subject)

    def _get_rrd(self, subject: int | str, query: dict[str, str]) -> Row:
        if not any(segment.values for segment in self.list_segments(subject)):
            return {"status": 500, "reason": "RRD error: No such file or directory"}
        rows = self._render_rows(subject, query["timeframe"], query.get("cf", "AVERAGE"))
        return {"status": 200, "json": rows}

    def _render_rows(self, subject: int | str, timeframe: str, cf: str) -> str:
        segments, history = self.list_segments(subject), self.history
        return rrd.render_rows(segments, history.version, timeframe, cf, history.now)

    def get_data(self, path: str, **query: str) -> Any:
        """Return the data of a successful response."""
        response = self.get(path, query)
        return json.loads(response["json"]) if "json" in response else response["data"]
