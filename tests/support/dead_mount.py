"""A replayed host with three pvedaemon workers, and a directory storage on a mount that can die."""

import http.client
import re
from copy import deepcopy
from operator import methodcaller

from tests.support.changing_cluster import ChangingCluster
from tests.support.periods import build_recorded_call

ROUND_SECONDS = 10
REPORT_LIFETIME = 300
UPTIME = 3000
TIMEOUT = {"status": 596, "reason": "Connection timed out", "seconds": 30}
CALLS = [
    methodcaller("get_overview"),
    methodcaller("get_all_storage"),
    methodcaller("get_all_machines"),
    methodcaller("get_all_machines", name="101"),
    methodcaller("get_all_machines", node="pve"),
]
DROPPED = {"status": 0, "error": ""}
PVEDAEMON_PATH = re.compile(r"/nodes/\w+/(storage|disks|services|qemu$|lxc$)")
LISTS_WITH_BACKUPS = r"/storage(\?content=backup)?$"


class DeadMountHost(ChangingCluster):
    """The host of lost-nas/nas-late-up. It never gets a hung worker back.

    `hung` has the path of each request that took a worker. With `is_behind_caddy`, a proxy replaces
    the reason phrases.
    """

    def __init__(self, *overrides):
        super().__init__(build_recorded_call("lost-nas/nas-late-up", -1, *overrides).recorded)
        self.hung = []
        self.boot_time = -UPTIME
        self.service_state = "active"
        self.shows_uptime = True
        self.is_behind_caddy = False
        self.recover()

    def fail(self, paths=LISTS_WITH_BACKUPS, response=TIMEOUT, stalls_pvestatd=True):
        """Let requests hang. pvestatd reports the node once more, and then hangs too."""
        self.hanging_paths = paths
        self.response = response
        if stalls_pvestatd:
            self.storage_report = self._find_current_round()
            self.node_report = self.storage_report + ROUND_SECONDS

    def recover(self):
        self.hanging_paths = None
        self.node_report = self.storage_report = float("inf")  # the last ones

    def stop_pvestatd(self, state="inactive"):
        self.service_state = state
        self.node_report = self.storage_report = self._find_current_round()

    def restart_pvestatd(self):
        self.node_report = self.clock.now

    def _find_current_round(self):
        return int(self.clock.now) // ROUND_SECONDS * ROUND_SECONDS

    def send(self, request, *, timeout):
        path = request.url.partition("/api2/json")[2]
        self._failure = None
        if PVEDAEMON_PATH.match(path):
            if len(self.hung) == 3:
                self._failure = TIMEOUT
            elif self.hanging_paths and re.search(self.hanging_paths, path):
                self.hung.append(path)
                self._failure = self.response
        response = super().send(request, timeout=timeout)
        if self.is_behind_caddy:
            status = response.status_code
            response.reason = http.client.responses.get(status, f"status code {status}")
        return response

    def _look_up_get(self, path):
        if self._failure:
            return self._failure, 0
        entry, age = super()._look_up_get(path)
        if not re.match("/nodes$|/nodes/pve/(status|services)|/cluster/resources", path):
            return entry, age
        data = deepcopy(entry["data"])
        if isinstance(data, dict):
            data["uptime"] = int(self.clock.now - self.boot_time)
        else:
            for row in data:
                self._update_row(row)
        return {"status": 200, "data": data}, 0

    def _update_row(self, row):
        if row.get("service") == "pvestatd":
            row["active-state"] = self.service_state
        if row.get("type") == "node" and self.shows_uptime:
            row["uptime"] = int(min(self.node_report, self._find_current_round()) - self.boot_time)
        elif row.get("type") == "node":
            del row["uptime"]
        report = self.storage_report if row.get("type") == "storage" else self.node_report
        if "type" in row and self.clock.now - report > REPORT_LIFETIME:
            row["status"] = "unknown"
            row.pop("uptime", None)
