"""Edits: what a test changes in the answers of a recorded cluster before it is replayed."""

from collections.abc import Callable
from copy import deepcopy
from typing import Any
from urllib.parse import urlencode

from tests.support import healthy
from tests.support.replay import Row, key, recording

Override = Callable[[Row], None]
NODES = ("pve1", "pve2", "pve3")


def response_for(recorded: Row, path: str) -> Row:
    """Return the answer on a path, to be changed: at first that of a healthy cluster."""
    data = healthy.answer(path.partition("?")[0], healthy.ANSWERS, healthy.OF_FAKEPVE)
    response: Row = recorded["before"].setdefault(path, {"status": 200, "data": data})
    return response


def row(path: str, key: str, value: Any, **changes: Any) -> Override:
    """Change the rows of a list in which a key has this value, or add a row."""

    def override(recorded: Row) -> None:
        all_rows = response_for(recorded, path)["data"]
        rows = [entry for entry in all_rows if entry.get(key) == value]
        if not rows:
            all_rows.append({key: value} | changes)
        for entry in rows:
            entry |= changes

    return override


def answer(path: str, data: Any = None, status: int = 200, reason: str = "") -> Override:
    def override(recorded: Row) -> None:
        response = {"status": status, "reason": reason, "data": data}
        recorded["before"][path] = deepcopy(response)

    return override


def resource(name: str, **changes: Any) -> Override:
    return row("/cluster/resources", "id", name, **changes)


def health(name: str, state: str = "") -> Override:
    """Let Proxmox answer as it did in a state of tests/recordings/health/NAME.json.

    `state` is how the recorded state begins. The token is one with PVEAuditor.
    """

    def override(recorded: Row) -> None:
        responses = [
            entry
            for entry in recording(f"health/{name}")["answers"]
            if entry["as"] == "audit" and entry.get("state", "").startswith(state)
        ]
        assert responses, f"{name}.json has no state that begins with {state!r}"
        for entry in responses:
            recorded["before"][key(f"{entry['path']}?{urlencode(entry['query'])}")] = entry

    return override


def everywhere(path: str, override: Override) -> Override:
    """Let the other nodes answer on a path as pve1 does."""

    def override_all(recorded: Row) -> None:
        override(recorded)
        for node in NODES[1:]:
            template = recorded["before"][f"/nodes/pve1/{path}"]
            recorded["before"][f"/nodes/{node}/{path}"] = deepcopy(template)

    return override_all


def guest(vm_id: int, interfaces: Any, disks: Any = ()) -> Override:
    """Let the guest agent of a VM on pve1 say this."""

    def override(recorded: Row) -> None:
        agent = f"/nodes/pve1/qemu/{vm_id}/agent"
        answer(f"{agent}/network-get-interfaces", {"result": interfaces})(recorded)
        answer(f"{agent}/get-fsinfo", {"result": disks})(recorded)

    return override


def interface(name: str, *addresses: str) -> Row:
    return {"name": name, "ip-addresses": [{"ip-address": entry} for entry in addresses]}


def disk_on(machine: str, *storages: str, node: str = "pve1") -> Override:
    """Let a VM that runs, such as qemu/100, have a disk on each of these storages."""
    disks = {f"scsi{n}": f"{name}:vm-disk-{n},size=32G" for n, name in enumerate(storages)}
    return answer(f"/nodes/{node}/{machine}/config?current=1", disks)


ETHERNET = interface("ens18", "fe80::1", "2001:db8::12", "10.0.0.12")
