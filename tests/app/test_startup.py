"""Test what the start puts off, and that only the server's own process is changed for it."""

import json
import sys
from subprocess import check_output

import anyio
import pytest
from mcp import Client
from mcp.client.stdio import StdioServerParameters

from src import server
from tests.support.process import COMMAND, ROOT, Server, wait_for

INSTALLED_COMMAND = [sys.executable, "-c", "from src.command import main; main()"]
# Beside the settings of the process, this says whether the SDK's import was cut short.
DESCRIBE_PROCESS = """
import gc, json, sys, mcp_types, pydantic
print(json.dumps({
    "settings": [
        sys.get_lazy_imports(), sys.get_lazy_imports_filter(), pydantic.BaseModel.model_config
    ],
    "collects": gc.isenabled() and not gc.get_freeze_count(),
    "has_built_models": mcp_types.CreateMessageRequest.__pydantic_complete__,
    "modules": list(sys.modules),
}))
"""
DEFAULT_SETTINGS = ["normal", None, {}]
UNUSED_MODULES = {"mcp.client", "httpx2", "starlette", "uvicorn"}
ADD_TOOL = """
from src.app.startup import import_sdk
import_sdk()
from src.server import main, mcp

@mcp.tool()
def add(a: int, b: int) -> int:
    return a + b

main()
"""


def describe_process_after(script):
    command = [sys.executable, "-c", script + DESCRIBE_PROCESS]
    return json.loads(check_output(command, cwd=ROOT))


def test_a_program_that_imports_the_server_is_not_changed():
    process = describe_process_after("import src.server, src.command")
    assert process["settings"] == DEFAULT_SETTINGS
    assert process["collects"]
    assert process["has_built_models"]
    assert UNUSED_MODULES.issubset(process["modules"])
    assert {"requests", "src.client"}.isdisjoint(process["modules"])


def test_the_quick_import_puts_off_the_models_and_restores_the_settings():
    process = describe_process_after("from src.app.startup import import_sdk; import_sdk()")
    assert process["settings"] == DEFAULT_SETTINGS
    assert not process["has_built_models"]


@pytest.mark.parametrize("command", [COMMAND, INSTALLED_COMMAND])
def test_the_client_is_imported_after_the_tool_list_and_the_unused_sdk_never(
    configured, sample_cluster, tmp_path, command
):
    log = tmp_path / "log"

    def list_imported_modules():
        return {line.split("'")[1] for line in log.read_text().splitlines() if "import '" in line}

    with (
        log.open("w") as stderr,
        Server(command, {"PYTHONVERBOSE": "1"}, stderr.fileno()) as process,
    ):
        assert "src.client" not in list_imported_modules()
        tools = process.request("tools/list")["tools"]
        wait_for(lambda: {"src.client", "src.app.rendering.response"} <= list_imported_modules())
        process.call_tool("list_machines")
    assert UNUSED_MODULES.isdisjoint(list_imported_modules())
    expected = anyio.run(server.mcp.list_tools)
    assert tools == [tool.model_dump(by_alias=True, exclude_none=True) for tool in expected]


def test_the_garbage_collector_runs_again_while_the_server_serves(configured):
    script = """
from src.app.startup import import_sdk
import_sdk()
import gc
from src.server import main, mcp
mcp.run = lambda: print(gc.isenabled(), flush=True)
main()
"""
    assert check_output([sys.executable, "-c", script], cwd=ROOT, text=True) == "True\n"


def test_ten_first_calls_work_at_once(configured, sample_cluster):
    with Server(COMMAND) as process:
        process.request("tools/list")
        calls = [process.send_tool_call("list_machines") for _ in range(10)]
        results = [process.wait_for_result(call)["structuredContent"] for call in calls]
    assert [len(result["machines"]) for result in results] == [11] * 10


def test_an_added_tool_works_with_the_newest_protocol(configured):
    parameters = StdioServerParameters(
        command=sys.executable, args=["-c", ADD_TOOL], env=configured, cwd=ROOT
    )

    async def call():
        async with Client(parameters) as client:
            return await client.call_tool("add", {"a": 1, "b": 2})

    assert anyio.run(call).structured_content == {"result": 3}
