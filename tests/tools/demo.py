"""Demonstrate the server without a Proxmox cluster: `python3 -m tests.demo`.

The demo starts a fake cluster and launches the server as a desktop client would. For each example
question, it prints the question, the tool call and the answer.
"""

import asyncio
import json
import os
import sys
import time
from base64 import b64encode
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, NamedTuple, TextIO

from mcp import Client
from mcp.client.stdio import StdioServerParameters, stdio_client
from mcp.shared.exceptions import ConnectionClosedError

from tests.support.cluster import serve_cluster
from tests.support.outcomes import CRASH_MESSAGES
from tests.support.process import ROOT
from tests.tools.demo_cluster import PEAK_END_HOUR, DemoCluster, load_time_zone


class Example(NamedTuple):
    """A question and its tool call.

    If the call is meant to fail, `intended_error` says why, and the error has the `error_phrase`.
    """

    question: str
    tool: str
    arguments: dict[str, Any]
    intended_error: str = ""
    error_phrase: str = ""


PVE1, PVE2 = {"node": "pve1"}, {"node": "pve2"}
SLOW_NIGHT = Example(
    "Everything was slow between 3 and 5 am. What happened?",
    "list_infrastructure",
    {"since": "03:00", "until": "05:00"},
)
SLOW_NIGHT_YESTERDAY = Example(
    "Everything was slow between 3 and 5 am yesterday. What happened?",
    "list_infrastructure",
    {"since": "yesterday 03:00", "until": "05:00"},
)
DEFAULT_EXAMPLES = [
    Example("Is anything wrong? Did last night's backups work?", "list_infrastructure", {}),
    SLOW_NIGHT,
    Example("Can I reboot pve2 tonight? What goes down with it?", "list_machines", PVE2),
    Example(
        "Which machine is 10.0.0.12, and why is it slow?", "list_machines", {"name": "10.0.0.12"}
    ),
    Example("Start the build server.", "start_machine", {"vm_id": 106} | PVE2),
]
MORE_EXAMPLES = [
    Example(
        "What are the lab machines for? Can they all be shut down?", "list_machines", {"tag": "lab"}
    ),
    Example("Since when has mail been slow?", "list_machines", {"name": "mail", "since": "7d"}),
    Example(
        "Saving to the NAS failed a few days ago. Was it full?",
        "list_infrastructure",
        {"since": "7d"},
    ),
    Example("Which machines are there?", "list_machines", {}),
    Example("Which machines are off, and who stopped them?", "list_machines", {"status": "off"}),
    Example(
        "Start the archive server.",
        "start_machine",
        {"vm_id": 102} | PVE1,
        intended_error="the VM's storage is offline",
        error_phrase="is not online",
    ),
    Example(
        "Shut down the old Windows VM.",
        "stop_machine",
        {"vm_id": 105} | PVE1,
        intended_error="the guest ignores shutdown requests",
        error_phrase="powerdown failed",
    ),
    Example("Then cut its power.", "stop_machine", {"vm_id": 105} | PVE1 | {"force": True}),
    Example("Reboot the DNS server.", "reboot_machine", {"vm_id": 200} | PVE1),
    Example(
        "Reboot the test VM.",
        "reboot_machine",
        {"vm_id": 108} | PVE1,
        intended_error="the VM is paused",
        error_phrase="is paused",
    ),
    Example("How full is the storage, and are the disks healthy?", "list_storage", {}),
    Example("Is a thin pool overcommitted?", "list_machines", {"details": True}),
]

MAX_LOG_LINES = 40  # enough for a traceback and the power actions after it
MORE_EXAMPLES_HINT = (
    f"Add --all for {len(MORE_EXAMPLES)} more examples, or --serve to ask your own."
)
CONTAINER_HINT = (
    "A container reaches it on Linux with docker run --network=host. For Compose, replace "
    '"networks: [proxmox]" with "network_mode: host" in docker-compose.yml. With Docker Desktop, '
    "write host.docker.internal instead of 127.0.0.1 in both cases."
)


def choose_examples(now: float, show_all: bool) -> list[Example]:
    """Ask about yesterday if the cluster's peak was then. From 03:00 on, "03:00" means today."""
    examples = DEFAULT_EXAMPLES + MORE_EXAMPLES if show_all else DEFAULT_EXAMPLES
    if datetime.fromtimestamp(now, load_time_zone()).hour >= PEAK_END_HOUR:
        return examples
    return [SLOW_NIGHT_YESTERDAY if example is SLOW_NIGHT else example for example in examples]


async def run_example(client: Client, example: Example) -> bool:
    """Print an example with its answer. Return False if it had an error that is not intended."""
    arguments = (f"{name}={json.dumps(value)}" for name, value in example.arguments.items())
    print(f"\n# {example.question}\n> {example.tool}({', '.join(arguments)})", flush=True)
    result = await client.call_tool(example.tool, example.arguments)
    text = result.content[0].text
    is_intended = result.is_error and example.intended_error and example.error_phrase in text
    if is_intended:
        print(f"(This error is intended: {example.intended_error}.)")
    print("ERROR: " * bool(result.is_error) + text, flush=True)
    if any(message in text for message in CRASH_MESSAGES):  # a rule can raise in a successful call
        return False
    return bool(is_intended) or not result.is_error


async def run_calls(server: StdioServerParameters, examples: list[Example]) -> None:
    """Make the example calls, using the protocol version of desktop clients.

    Exits with status 1 and the end of the server's log if the server exits, or after the last
    call if an error was not intended.
    """
    print("Each example has your question (#), the assistant's tool call (>) and the result.")
    problem = ""
    with TemporaryFile("w+", errors="replace") as log:
        try:
            async with Client(stdio_client(server, log), mode="legacy") as client:
                successes = [await run_example(client, example) for example in examples]
            if failures := successes.count(False):
                problem = f"{failures} of {len(examples)} calls had an unintended error"
        except* ConnectionClosedError:
            problem = "the server exited"
        if problem:
            tail = read_last_lines(log)
            sys.exit(f"\nThe demo failed: {problem}. The server's log ends with:\n{tail}")


def read_last_lines(log: TextIO) -> str:
    log.seek(0)
    return "\n".join(log.read().splitlines()[-MAX_LOG_LINES:])


def build_client_config_entry(environ: dict[str, str]) -> dict[str, Any]:
    """Return the server's entry in a client's configuration."""
    ca = Path(environ["PROXMOX_VERIFY_SSL"]).read_bytes()
    environ = environ | {"PROXMOX_VERIFY_SSL": b64encode(ca).decode()}  # inline, for containers
    return {
        "command": sys.executable,
        "args": [str(ROOT / "src/server.py"), "--notes"],
        "env": environ,
    }


def print_settings(entry: dict[str, Any]) -> None:
    print(*(f"{name}={value}" for name, value in entry["env"].items()), sep="\n")
    print("\nFor a client's configuration:\n")
    print(json.dumps({"mcpServers": {"proxmox": entry}}, indent=2))


async def run(serve: bool, show_all: bool = False) -> None:
    cluster = DemoCluster()
    async with serve_cluster(cluster) as environ:
        entry = build_client_config_entry(environ)
        if not serve:
            examples = choose_examples(cluster.now, show_all)
            if path := os.environ.get("PYTHONPATH"):  # the SDK passes on only a few variables
                entry["env"]["PYTHONPATH"] = path
            await run_calls(StdioServerParameters(**entry), examples)
            if not show_all:
                print(f"\n{MORE_EXAMPLES_HINT}")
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


def main(serve: bool, start: datetime | None = None, show_all: bool = False) -> None:
    if start:
        shift_clock(start)
    with suppress(KeyboardInterrupt):
        asyncio.run(run(serve, show_all))
