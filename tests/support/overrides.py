"""Overrides: functions that change the responses in a recording before it is replayed.

A recording holds the API responses of a real cluster; see tests/recordings/README.md.
"""

import pickle
from collections.abc import Callable
from copy import deepcopy
from typing import Any
from urllib.parse import urlencode

from tests.support import healthy
from tests.support.replay import Row, load_recording, normalize_path

type Override = Callable[[Row], None]
NODES = ("pve1", "pve2", "pve3")


def ensure_response(recorded: Row, path: str) -> Row:
    """Return the recording's response for a path, so that the caller can modify the response.

    A missing response is first added, with the default data of a healthy cluster.
    """
    data = healthy.find_response(
        path.partition("?")[0], healthy.RESPONSES, healthy.REPLAY_ONLY_RESPONSES
    )
    response: Row = recorded["before"].setdefault(path, {"status": 200, "data": data})
    return response


def set_row(path: str, key: str, value: Any, /, **changes: Any) -> Override:
    """In the list response for `path`, update the rows whose field `key` equals `value`.

    If no row matches, a new row is added.
    """

    def override(recorded: Row) -> None:
        all_rows = ensure_response(recorded, path)["data"]
        rows = [entry for entry in all_rows if entry.get(key) == value]
        if not rows:
            all_rows.append({key: value} | changes)
        for entry in rows:
            entry |= changes

    return override


def set_response(path: str, data: Any = None, status: int = 200, reason: str = "") -> Override:
    """Replace the response for an API path with this data, HTTP status and reason."""

    def override(recorded: Row) -> None:
        response = {"status": status, "reason": reason, "data": data}
        recorded["before"][path] = pickle.loads(pickle.dumps(response))  # faster than deepcopy

    return override


def set_resource(name: str, /, **changes: Any) -> Override:
    """Update or add the /cluster/resources row with this ID. Example: "qemu/100"."""
    return set_row("/cluster/resources", "id", name, **changes)


def set_machine(name: str, /, **changes: Any) -> Override:
    """Update a machine in /cluster/resources and in its node's list. Example: "qemu/100".

    A new `node` moves the machine to that node's list.
    """

    def override(recorded: Row) -> None:
        resources = recorded["before"]["/cluster/resources"]["data"]
        (resource,) = (row for row in resources if row.get("id") == name)
        rows = ensure_response(recorded, f"/nodes/{resource['node']}/{resource['type']}")["data"]
        (row,) = (row for row in rows if row["vmid"] == resource["vmid"])
        resource |= changes
        row |= changes
        if "node" in changes:
            rows.remove(row)
            ensure_response(recorded, f"/nodes/{row['node']}/{resource['type']}")["data"].append(
                row
            )

    return override


def set_storage(name: str, node: str = "pve", **changes: Any) -> Override:
    """Update a storage in all lists of a node. The fields are those of the node's list."""
    resource_fields = {"used": "disk", "total": "maxdisk", "type": "plugintype"}
    changes_by_path = {
        f"/nodes/{node}/storage": changes,
        "/cluster/resources": {resource_fields.get(key, key): changes[key] for key in changes},
    }

    def override(recorded: Row) -> None:
        for path, response in recorded["before"].items():
            if fields := changes_by_path.get(path.partition("?")[0]):
                for row in response["data"]:
                    if row.get("storage") == name and row.get("node", node) == node:
                        row |= fields

    return override


def use_health_recording(name: str, state: str = "") -> Override:
    """Return an override that copies responses from tests/recordings/health/NAME.json.

    Each response in that file has a label for the cluster's condition, such as "failing". `state`
    selects the labels that start with this text.
    """

    def override(recorded: Row) -> None:
        # Use only the responses that the PVEAuditor token received.
        responses = [
            entry
            for entry in load_recording(f"health/{name}")["answers"]
            if entry["as"] == "audit" and entry.get("state", "").startswith(state)
        ]
        assert responses, f"{name}.json has no state that begins with {state!r}"
        for entry in responses:
            recorded["before"][normalize_path(f"{entry['path']}?{urlencode(entry['query'])}")] = (
                entry
            )

    return override


def apply_to_all_nodes(path: str, override: Override) -> Override:
    """Extend an override for pve1 to all nodes. `path` is relative to /nodes/pve1/."""

    def override_all(recorded: Row) -> None:
        override(recorded)
        for node in NODES[1:]:
            template = recorded["before"][f"/nodes/pve1/{path}"]
            recorded["before"][f"/nodes/{node}/{path}"] = deepcopy(template)

    return override_all


def set_guest_agent_data(vm_id: int, interfaces: Any, disks: Any = ()) -> Override:
    """Set the interfaces and file systems that a VM's guest agent reports. The VM is on pve1."""

    def override(recorded: Row) -> None:
        agent = f"/nodes/pve1/qemu/{vm_id}/agent"
        set_response(f"{agent}/network-get-interfaces", {"result": interfaces})(recorded)
        set_response(f"{agent}/get-fsinfo", {"result": disks})(recorded)

    return override


def build_interface(name: str, *addresses: str) -> Row:
    """Return a network interface in the format of the guest agent."""
    return {"name": name, "ip-addresses": [{"ip-address": entry} for entry in addresses]}


def build_file_system(
    mountpoint: str, percent: int, kind: str = "ext4", name: str = "", total: float = 100
) -> Row:
    """Return a file system row in the format of the QEMU guest agent. `total` is in GiB."""
    size = int(total * 1024**3)
    sizes = {"total-bytes": size, "used-bytes": size * percent // 100}
    return {"name": name or mountpoint, "mountpoint": mountpoint, "type": kind} | sizes


def set_vm_disks(machine: str, *storages: str, node: str = "pve1") -> Override:
    """Give a running VM one disk on each of the storages. Example of `machine`: "qemu/100"."""
    disks = {f"scsi{n}": f"{name}:vm-disk-{n},size=32G" for n, name in enumerate(storages)}
    return set_response(f"/nodes/{node}/{machine}/config?current=1", disks)


ETHERNET = build_interface("ens18", "fe80::1", "2001:db8::12", "10.0.0.12")
