"""Try the server with real MCP clients: `python -m tests.tools.clients`.

Each client lists the tools and calls them on its own fake cluster, and one line reports whether it
got the expected answers. The clients are installed in a temporary directory, which takes a minute
or two and requires npm, Node.js 26, and chromium on the PATH.
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from importlib.metadata import version
from operator import itemgetter
from pathlib import Path
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestServer
from fakepve import FakePve
from mcp import Client, StdioServerParameters, stdio_client

from tests.support.cluster import Cluster, populate_sample_cluster, serve_cluster

HERE = Path(__file__).parent
SERVER_COMMAND = [sys.executable, str(HERE.parents[2] / "src/server.py")]
SDK_1 = "1.30.0"

TOOLS = ["list_infrastructure", "list_machines", "list_storage"]
TOOLS += ["start_machine", "stop_machine", "reboot_machine"]
PVE1, PVE2 = {"node": "pve1"}, {"node": "pve2"}
# Tool, arguments, whether the call fails, and text that the answer must contain.
CALLS: list[tuple[str, dict[str, Any], bool, str]] = [
    ("list_infrastructure", {}, False, "pve3 is offline"),
    ("list_machines", {}, False, "11 machines on 3 nodes"),
    ("list_machines", {"node": None}, False, "11 machines on 3 nodes"),
    ("list_storage", {}, False, "old-nas"),
    ("start_machine", {"vm_id": 106} | PVE2, False, "is running"),
    ("start_machine", {"vm_id": 102} | PVE1, True, "storage 'old-nas' is not online"),
    ("stop_machine", {"vm_id": 105} | PVE1, True, "force: true"),
    ("stop_machine", {"vm_id": 105, "node": "pve1/.."}, True, "Nothing was sent"),
]
EXPECTED_POSTS = ["/pve2/qemu/106/status/start", "/pve1/qemu/102/status/start"]
EXPECTED_POSTS += ["/pve1/qemu/105/status/shutdown"]

type Answers = tuple[list[str], list[tuple[bool, str]]]  # tool names; (failed, text) per call


async def run_command(*command: str, stdin: Any = None, **environ: str) -> str:
    """Run an MCP client's command in a minimal environment, and return its stdout."""
    # The client must not see the API keys or the home directory of the user.
    environ |= {"PATH": f"node_modules/.bin:{os.environ['PATH']}", "HOME": os.getcwd()}
    options: Any = {"input": json.dumps(stdin), "capture_output": True, "text": True}
    process = await asyncio.to_thread(subprocess.run, command, env=environ, timeout=300, **options)
    if not process.stdout:
        raise RuntimeError(process.stderr[-1000:])
    return str(process.stdout)


async def run_python_sdk_2() -> Answers:
    server = StdioServerParameters(command=SERVER_COMMAND[0], args=SERVER_COMMAND[1:])
    with tempfile.TemporaryFile("w") as stderr:
        async with Client(stdio_client(server, stderr)) as client:
            tools = [tool.name for tool in (await client.list_tools()).tools]
            results = [await client.call_tool(*call[:2]) for call in CALLS]
    return tools, [(result.is_error, result.content[0].text) for result in results]


async def run_script(name: str) -> Answers:
    """Run a client script from this directory, using the Python of the temporary venv."""
    stdin = [SERVER_COMMAND, [call[:2] for call in CALLS]]
    answers: Answers = json.loads(
        await run_command("env/bin/python", str(HERE / name), stdin=stdin)
    )
    return answers


async def run_inspector_cli() -> Answers:
    async def ask(*options: str) -> Any:
        return json.loads(
            await run_command("mcp-inspector", "--cli", *SERVER_COMMAND, "--method", *options)
        )

    tools = [tool["name"] for tool in (await ask("tools/list"))["tools"]]
    answers = []
    for tool, arguments, *_ in CALLS:
        options = ("--tool-name", tool, "--tool-args-json", json.dumps(arguments))
        result = await ask("tools/call", *options)
        answers.append((result["isError"], result["content"][0]["text"]))
    return tools, answers


async def run_claude_code() -> Answers:
    """Register the server as SETUP.md describes, and run Claude Code against a fake model API."""
    await run_command("claude", "mcp", "add", "--scope", "user", "proxmox", "--", *SERVER_COMMAND)
    if "Connected" not in (listed := await run_command("claude", "mcp", "list")):
        raise RuntimeError(listed)
    requests = []

    async def answer(request: web.Request) -> web.Response:
        requests.append(await request.json())
        text = format_model_stream([] if requests[1:] else CALLS)
        return web.Response(text=text, content_type="text/event-stream")

    api = web.Application(client_max_size=1 << 30)
    api.router.add_post("/v1/messages", answer)
    async with TestServer(api) as server:
        environ = {"ANTHROPIC_BASE_URL": str(server.make_url("")), "ANTHROPIC_API_KEY": "none"}
        environ["ENABLE_TOOL_SEARCH"] = "false"  # all tools are in the first request
        options = ("--allowedTools", "mcp__proxmox", "--output-format", "json")
        await run_command("claude", "-p", "Call the tools", *options, **environ)
    names = [tool["name"].split("__") for tool in requests[-1]["tools"]]
    blocks = [*message["content"] for message in requests[-1]["messages"]]
    results = [block for block in blocks if "tool_use_id" in block]
    results.sort(key=itemgetter("tool_use_id"))  # calls run concurrently
    answers = [(result.get("is_error", False), result["content"]) for result in results]
    return [name[2] for name in names if "proxmox" in name], answers


def format_model_stream(calls: list[Any]) -> str:
    """Format a model reply that makes these tool calls, as an event stream of Anthropic's API."""
    message = {"role": "assistant", "content": [], "usage": {"input_tokens": 1}}
    events: list[dict[str, Any]] = [{"type": "message_start", "message": message}]
    for index, (tool, arguments, *_) in enumerate(calls):
        use = {"type": "tool_use", "id": str(index), "name": f"mcp__proxmox__{tool}"}
        delta = {"type": "input_json_delta", "partial_json": json.dumps(arguments)}
        events += [
            {"type": "content_block_start", "index": index, "content_block": use},
            {"type": "content_block_delta", "index": index, "delta": delta},
            {"type": "content_block_stop", "index": index},
        ]
    events += [{"type": "message_delta", "delta": {}, "usage": {}}, {"type": "message_stop"}]
    return "".join(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events)


CLIENTS: dict[str, Callable[[], Awaitable[Answers]]] = {
    f"Python SDK {SDK_1}": partial(run_script, "python_sdk_1.py"),
    f"Python SDK {version('mcp')}": run_python_sdk_2,
    "MCP Inspector, command line": run_inspector_cli,
    "MCP Inspector, page in Chromium": partial(run_script, "inspector_page.py"),
    "Claude Code": run_claude_code,
}


async def check_client(client: Callable[[], Awaitable[Answers]]) -> str:
    """Run one client against a new fake cluster. Return "right", or a description of the error."""
    cluster = Cluster(FakePve())
    populate_sample_cluster(cluster.pve)
    cluster.pve.time_scale = 0.01  # an ignored shutdown takes 0.6 s instead of 60
    async with serve_cluster(cluster) as environ:
        Path(".env").write_text("".join(f"{name}={value}\n" for name, value in environ.items()))
        try:
            tools, answers = await client()
        except Exception as error:  # noqa: BLE001 - the other clients still run
            return f"WRONG: {type(error).__name__}: {error}"
    if set(tools) != set(TOOLS) or cluster.posts != EXPECTED_POSTS:
        return f"WRONG: {tools}, {cluster.posts}"
    for (tool, arguments, fails, expected_text), (failed, text) in zip(CALLS, answers, strict=True):
        if failed != fails or expected_text not in text:
            return f"WRONG: {tool}({arguments}): {text}"
    return "right"


async def try_clients() -> int:
    verdicts = []
    for name, client in CLIENTS.items():
        verdicts.append(await check_client(client))
        print(f"{name}: {verdicts[-1]}", flush=True)
    return int(set(verdicts) != {"right"})


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="mcp-clients-") as folder:
        os.chdir(folder)
        packages = ["@modelcontextprotocol/inspector@latest", "@anthropic-ai/claude-code@latest"]
        npm = ["npm", "--prefix=.", "--loglevel=error"]
        subprocess.run([*npm, "install", "--no-fund", *packages], check=True)
        subprocess.run([*npm, "ls"], check=True)  # prints the versions
        subprocess.run([sys.executable, "-m", "venv", "env"], check=True)
        packages = [f"mcp=={SDK_1}", "playwright"]
        subprocess.run(["env/bin/pip", "install", "-q", *packages], check=True)
        sys.exit(asyncio.run(try_clients()))


if __name__ == "__main__":
    main()
