"""Run the server as a subprocess and talk raw JSON-RPC, so that tests see all its output."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE
from threading import Timer
from typing import Any, Self

from tests.support.outcomes import Outcome, assert_outcome
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.secret import SECRET

ROOT = Path(__file__).parents[2]
COMMAND = [sys.executable, "-m", "src.server"]
INITIALIZE_PARAMS = {"protocolVersion": "2025-06-18", "capabilities": {}}
INITIALIZE_PARAMS |= {"clientInfo": {"name": "test", "version": "1"}}


def wait_for(condition: Callable[[], Any]) -> None:
    """Poll until `condition()` is true. Fail the test after HANG_TIMEOUT seconds."""
    deadline = time.monotonic() + HANG_TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


class Server:
    """An MCP server subprocess on stdio.

    Entering the context performs the MCP handshake. Leaving the context kills the process.
    """

    def __init__(
        self,
        command: list[str],
        environ: dict[str, str] | None = None,
        stderr: int = PIPE,
        cwd: Path = ROOT,
    ) -> None:
        environ = os.environ | (environ or {})
        self.process = subprocess.Popen(
            command, cwd=cwd, env=environ, stdin=PIPE, stdout=PIPE, stderr=stderr
        )
        self.sent = 0
        self.answers: dict[Any, Any] = {}
        self.watchdog = Timer(HANG_TIMEOUT, self.process.kill)
        self.watchdog.start()

    def __enter__(self) -> Self:
        self.request("initialize", **INITIALIZE_PARAMS)
        self.write(b'{"jsonrpc": "2.0", "method": "notifications/initialized"}')
        return self

    def __exit__(self, *_: object) -> None:
        self.watchdog.cancel()
        with self.process:  # closes the pipes
            self.process.kill()

    def write(self, line: bytes) -> None:
        """Write one raw line to the server's stdin."""
        assert self.process.stdin
        self.process.stdin.write(line + b"\n")
        self.process.stdin.flush()

    def send(self, method: str, **params: Any) -> int:
        """Send a JSON-RPC request without waiting for the response, and return the request id."""
        self.sent += 1
        message = {"jsonrpc": "2.0", "id": self.sent, "method": method, "params": params}
        self.write(json.dumps(message).encode())
        return self.sent

    def send_tool_call(self, tool: str, **arguments: Any) -> int:
        """Send a tool call without waiting for the response, and return the request id."""
        return self.send("tools/call", name=tool, arguments=arguments)

    def wait_for_result(self, request_id: int, expect: Outcome = Outcome.SUCCESS) -> Any:
        """Wait for the response to the request with this id, and return its result.

        The result of a tool call must have the outcome `expect`.
        """
        assert self.process.stdout
        while request_id not in self.answers:
            self._store_message(self.process.stdout.readline())
        result = self.answers[request_id]["result"]
        for content in result.get("content", ()):
            assert_outcome(content["text"], result.get("isError", False), expect)
        return result

    def _store_message(self, line: bytes) -> None:
        """Store a JSON-RPC message. Anything else on stdout fails the test."""
        message = json.loads(line)
        assert message["jsonrpc"] == "2.0"
        self.answers[message.get("id")] = message

    def request(self, method: str, **params: Any) -> Any:
        """Send a JSON-RPC request, wait for the response, and return its result."""
        return self.wait_for_result(self.send(method, **params))

    def call_tool(self, tool: str, expect: Outcome = Outcome.SUCCESS, **arguments: Any) -> Any:
        """Call a tool, wait for the response, and return its result."""
        return self.wait_for_result(self.send_tool_call(tool, **arguments), expect)

    def read_until(self, condition: Callable[[], Any]) -> None:
        """Wait until `condition()` is true, and keep the stdout pipe from filling up meanwhile."""

        def ping_and_test() -> Any:
            self.request("ping")
            return condition()

        wait_for(ping_and_test)

    def close(self) -> list[str]:
        """Close stdin, which makes the server exit, and return its log lines."""
        assert self.process.stdin
        self.process.stdin.close()
        return self.wait()

    def wait(self) -> list[str]:
        """Wait for the server to exit with status 0, and return its log lines."""
        assert self.process.wait(HANG_TIMEOUT) == 0
        for line in self.process.stdout or ():
            self._store_message(line)
        log = self.process.stderr.read().decode() if self.process.stderr else ""
        assert SECRET not in log
        return log.splitlines()
