"""Read the responses of real clusters, to compare the renderer with them."""

import json
import re
from functools import cache
from pathlib import Path
from urllib.parse import unquote

from tests.support.periods import build_period_scenarios
from tests.support.replay import RECORDINGS, Row, load_recording

UPID = re.compile(r"UPID:(\w+):(\w{8}):(\w{8,9}):(\w{8}):([\w-]+):(\w*):([\w@!-]+):")

# Tasks and logs of three nodes with Proxmox VE 9.2.11 and HA: maintenance of pve2, a backup job
# without its storage on pve3, and a reboot and a shutdown of pve1.
FAILOVER = "failover"


@cache
def read_text(name: str) -> str:
    folder = Path(__file__).parent if name == FAILOVER else RECORDINGS
    return unquote((folder / f"{name}.json").read_text())


@cache
def load_responses(name: str) -> Row:
    """Return the data of a recording by path. If a path has several responses, the last is used."""
    if name.startswith("periods/"):
        responses = build_period_scenarios(name.removeprefix("periods/"))[-1].recorded["before"]
    elif "api" in (recording := load_recording(name)):
        responses = {f"/{response['path']}": response for response in recording["api"]}
    else:
        last = {response["path"]: response for response in recording.get("after", [])}
        responses = recording["before"] | last
    return {path: response.get("data") for path, response in responses.items()}


def list_upids(name: str, first: str, seconds: int) -> list[str]:
    """Return the UPID that contains `first`, and those of the tasks that began soon after it."""
    matches = {match[0]: match for match in UPID.finditer(read_text(name))}
    upids = sorted(matches, key=lambda upid: (matches[upid][4], matches[upid][2]))
    (position,) = (position for position, upid in enumerate(upids) if first in upid)
    end = int(matches[upids[position]][4], 16) + seconds
    return [upid for upid in upids[position:] if int(matches[upid][4], 16) <= end]


def list_log_lines(*names: str) -> list[str]:
    texts = " ".join(map(read_text, names))
    return [json.loads(line) for line in re.findall(r'"t": *("(?:[^"\\]|\\.)*")', texts)]
