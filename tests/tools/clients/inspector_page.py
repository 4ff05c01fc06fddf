"""Use the MCP Inspector's web page in Chromium to list the tools and call them.

The server command and the tool calls are read from stdin as JSON.
"""

import atexit
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from typing import Any

from playwright.sync_api import Page, sync_playwright

server, calls = json.load(sys.stdin)


def call(page: Page, tool: str, arguments: dict[str, Any]) -> tuple[bool, str]:
    """Call a tool through its Inspector form. Return an error flag and the answer's text."""
    for name in ("list_storage", tool):  # a form keeps its values until another tool is chosen
        page.get_by_role("button", name=name).click()
    for name, value in arguments.items():
        page.get_by_role("textbox", name=name, exact=True).fill(str(value or ""))
    page.get_by_role("button", name="Execute Tool").click()
    close = page.get_by_role("button", name="Close tool response")
    close.wait_for()
    output = page.get_by_role("main").locator("pre, [role=alert]").first
    answer = output.get_attribute("role") == "alert", output.inner_text()
    close.click()
    return answer


with socket.create_server(("127.0.0.1", 0)) as probe:
    ports = {"CLIENT_PORT": str(probe.getsockname()[1]), "MCP_SANDBOX_PORT": "0"}
environ = os.environ | ports | {"MCP_AUTO_OPEN_ENABLED": "false"}
command = ["mcp-inspector", "--web", *server]
inspector = subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True)
atexit.register(inspector.terminate)
address = next(filter(None, (re.search(r"http\S+TOKEN=\S+", x) for x in inspector.stdout)))
with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    page = browser.new_page()
    page.goto(address[0])
    page.get_by_role("switch", name=re.compile("^Connect or disconnect")).check(force=True)
    page.get_by_role("radiogroup").get_by_text("Tools", exact=True).click()
    page.get_by_role("heading", name=re.compile(r"^Tools \([1-9]")).wait_for()
    if warnings := page.get_by_label("Schema portability").count():
        sys.exit(f"The Inspector warns about the schemas of {warnings} tools.")
    buttons = page.get_by_role("main").get_by_role("button", name=re.compile("_"))
    tools = re.findall(r"\w+_\w+", " ".join(buttons.all_inner_texts()))
    print(json.dumps([tools, [call(page, *tool_call) for tool_call in calls]]))
