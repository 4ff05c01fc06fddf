"""Demonstrate the server without a Proxmox cluster: `python3 -m tests.demo`.

The demo starts a fake cluster and launches the server as a desktop client would. For each example
question, it prints the question, the tool call and the answer.
"""

import asyncio
import json
import sys
import time
from base64 import b64encode
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from subprocess import DEVNULL
from typing import Any

from mcp import Client
from mcp.client.stdio import StdioServerParameters, stdio_client

from tests.support.cluster import serve_cluster
from tests.support.process import ROOT
from tests.tools.demo_cluster import DemoCluster

PVE1, PVE2 = {"node": "pve1"}, {"node": "pve2"}
EARLY_MORNING = {"since": "03:00", "until": "05:00"}
EXAMPLE_CALLS: list[tuple[str, str, dict[str, Any]]] = [
    ("Is anything wrong? Did last night's backups work?", "list_infrastructure", {}),
    (
        "Everything was slow between 3 and 5 am. What happened?",
        "list_infrastructure",
        EARLY_MORNING,
    ),
    ("Which machines are there?", "list_machines", {}),
    ("Which machines are off, and who stopped them?", "list_machines", {"status": "off"}),
    ("Start the build server.", "start_machine", {"vm_id": 106} | PVE2),
    ("Start the archive server.", "start_machine", {"vm_id": 102} | PVE1),
    ("Shut down the old Windows VM.", "stop_machine", {"vm_id": 105} | PVE1),
    ("Then cut its power.", "stop_machine", {"vm_id": 105} | PVE1 | {"force": True}),
    ("Reboot the DNS server.", "reboot_machine", {"vm_id": 200} | PVE1),
    ("Reboot the test VM.", "reboot_machine", {"vm_id": 108} | PVE1),
    ("Can I reboot pve2 tonight?", "list_machines", PVE2),
    ("How full is the storage, and are the disks healthy?", "list_storage", {}),
]

CONTAINER_HINT = (
    "A container reaches it on Linux with docker run --network=host, and with Docker Desktop if "
    "you write host.docker.internal instead of 127.0.0.1."
)


async def run_calls(server: StdioServerParameters) -> None:
    """Make the example calls, using the protocol version of desktop clients."""
    print("Each example has your question (#), the assistant's tool call (>) and the result.")
    async with Client(stdio_client(server, DEVNULL), mode="legacy") as client:
        for question, tool, arguments in EXAMPLE_CALLS:
            formatted = ", ".join(
                f"{name}={json.dumps(value)}" for name, value in arguments.items()
            )
            print(f"\n# {question}\n> {tool}({formatted})", flush=True)
            result = await client.call_tool(tool, arguments)
            print("ERROR: " * bool(result.is_error) + result.content[0].text)


def build_client_config_entry(environ: dict[str, str]) -> dict[str, Any]:
    """Return the server's entry in a client's configuration."""
    ca = Path(environ["PROXMOX_VERIFY_SSL"]).read_bytes()
    environ = environ | {"PROXMOX_VERIFY_SSL": b64encode(ca).decode()}  # inline, for containers
    return {"command": sys.executable, "args": [str(ROOT / "src/server.py")], "env": environ}


def print_settings(entry: dict[str, Any]) -> None:
    print(*(f"{name}={value}" for name, value in entry["env"].items()), sep="\n")
    print("\nFor a client's configuration:\n")
    print(json.dumps({"mcpServers": {"proxmox": entry}}, indent=2))


async def run(serve: bool) -> None:
    async with serve_cluster(DemoCluster()) as environ:
        entry = build_client_config_entry(environ)
        if not serve:
            await run_calls(StdioServerParameters(**entry))
            return
        print("A fake Proxmox cluster is up until you press Ctrl+C. For a .env:\n")
        print_settings(entry)
        print(f"\n{CONTAINER_HINT}", flush=True)
        await asyncio.Event().wait()


def shift_clock(start: datetime) -> None:
    """Make `time.time()` count from `start` in this process, which runs the fake cluster.

    The MCP server follows, because it takes the time from the Date header of each response.
    """
    real_time = time.time
    offset = start.timestamp() - real_time()
    time.time = lambda: real_time() + offset


def main(serve: bool, start: datetime | None = None) -> None:
    if start:
        shift_clock(start)
    with suppress(KeyboardInterrupt):
        asyncio.run(run(serve))
