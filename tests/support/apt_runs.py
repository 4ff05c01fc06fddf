"""Overrides for nodes that serve APT's history. The rows are modelled on Proxmox's API schema."""

from tests.support.overrides import NODES, ensure_response, set_response
from tests.support.periods import list_section
from tests.support.scenarios import NOW

OLDER, NEWER = "9.2.30", "9.2.31"
TOO_OLD = "APT's history needs pve-manager 9.2.31 or later"
HISTORY_PATH = "/nodes/{}/apt/history"
DPKG_ERROR = "Sub-process /usr/bin/dpkg returned an error code (1)"
PASSWORD = "proxy-password"
STATUS_FIELDS = {
    "succeeded": {},
    "failed": {"error": DPKG_ERROR},
    "interrupted": {"end-time": None, "running": 0},
    "running": {"end-time": None, "running": 1},
    "unknown": {"end-time": None},
}


def set_versions(*versions):
    """Give each node its version of pve-manager. The replay connects to pve1."""

    def override(recorded):
        for node, version in zip(NODES, versions, strict=True):
            status = ensure_response(recorded, f"/nodes/{node}/status")["data"]
            status["pveversion"] = f"pve-manager/{version}/9d436f37a0ac4172"
        set_response("/version", {"version": versions[0]})(recorded)

    return override


NEWER_CLUSTER = set_versions(NEWER, NEWER, NEWER)


def build_change(package, action="upgrade", old="1.0", new="1.1"):
    row = {"action": action, "package": package, "arch": "amd64"}
    return row | {key: v for key, v in (("old-version", old), ("new-version", new)) if v}


def build_run(start_time, *packages, status="succeeded", others=0):
    """Return a row of apt/history. `others` is a number of further packages."""
    packages = *packages, *(f"lib{number:03}" for number in range(others))
    row = {
        "start-time": start_time,
        "end-time": start_time + 95,
        "command-line": f"apt-get -o Acquire::http::Proxy=http://apt:{PASSWORD}@proxy dist-upgrade",
        "comment": PASSWORD,
        "packages": [build_change(p) if isinstance(p, str) else p for p in packages],
    }
    return {key: v for key, v in (row | STATUS_FIELDS[status]).items() if v is not None}


def add_run(age, *packages, node="pve1", **options):
    """Add a run that began `age` seconds ago."""

    def override(recorded):
        rows = ensure_response(recorded, HISTORY_PATH.format(node))["data"]
        rows.append(build_run(NOW - age, *packages, **options))
        rows.sort(key=lambda row: -row["start-time"])

    return override


def list_other_gaps(answer):
    """Return "Not checked" without its line on APT's history, which the recorded nodes lack."""
    return [line for line in list_section(answer, "Not checked") if not line.endswith(TOO_OLD)]
