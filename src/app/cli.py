"""The command line, logging and signal handling of the server process."""

import argparse
import asyncio
import gc
import logging
import os
import signal
import sys
from threading import Event, Thread, Timer
from typing import Any

from ..models import ProxmoxError
from ..power.audit import close_all_and_exit
from ..settings import VARIABLES, Settings
from .arguments import StrictServer
from .calls import import_call_modules, log_settings
from .log_handler import NonBlockingHandler, enable_audit_log
lazy from .check import run_check

HELP_EPILOG = f"Settings are read from the environment or a .env file: {', '.join(VARIABLES)}."
GC_THRESHOLD = 20_000  # allocations; Python's default makes a large list run dozens of collections
IMPORT_DELAY = 0.02  # seconds, so that the import does not slow the sending of the tool list
STDIN_ADVICE = "docker run needs -i, because MCP clients talk to this server over stdin."

log = logging.getLogger("mcp-proxmox")
_message_received = Event()


def run(mcp: StrictServer) -> None:
    """Serve over stdio until stdin closes or a signal arrives. With --check, run the check."""
    gc.freeze()  # the imported objects are never freed, so no collection needs to scan them
    gc.enable()  # `startup` pauses it
    if not sys.stderr:  # closed by the client; a socket must not get its file descriptor
        sys.stderr = open(os.devnull, "w")  # noqa: SIM115 - stays open until the exit
    for stream in (sys.stdout, sys.stderr):  # clients expect UTF-8, not the Windows code page
        stream.reconfigure(encoding="utf-8", errors="backslashreplace")  # type: ignore[union-attr]
    options = _parse_command_line(mcp)
    if options.check:
        os._exit(0 if run_check() else 1)  # a normal exit would wait for hung requests
    mcp.shows_notes = options.notes == "true"
    if "true" in options.watch_only:
        for tool in asyncio.run(mcp.list_tools()):
            if not tool.annotations.read_only_hint:
                mcp.remove_tool(tool.name)
    # Without -i, a container's stdin is the null device.
    if os.getpid() == 1 and os.fstat(0).st_rdev == os.stat(os.devnull).st_rdev:
        sys.exit(f"ERROR: {STDIN_ADVICE}")
    logging.basicConfig(handlers=[NonBlockingHandler()], level=logging.ERROR)
    enable_audit_log()
    # PID 1 ignores signals for which it has no handler.
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: _exit_now(0))
    try:
        log_settings(Settings.read())
    except ProxmoxError as error:  # keep serving, so that each call can report the error
        log.error("%s", error)
    log.info("Waiting on stdin for the MCP client that launched this server. It opens no port.")
    gc.set_threshold(GC_THRESHOLD, 1, 1)  # full collections must still free earlier calls' data
    mcp.middleware.extend([_record_message, _prepare_first_call])
    try:
        mcp.run()
        if not _message_received.is_set():
            log.error("Stdin was closed before any message. Note that %s", STDIN_ADVICE)
    except Exception:
        log.exception("The connection to the MCP client failed:")
        _exit_now(1)
    _exit_now(0)


async def _record_message(ctx: Any, call_next: Any) -> Any:
    _message_received.set()
    return await call_next(ctx)


async def _prepare_first_call(ctx: Any, call_next: Any) -> Any:
    """A client lists the tools when it starts, usually long before it calls one."""
    result = await call_next(ctx)
    if ctx.method == "tools/list":
        Timer(IMPORT_DELAY, _import_and_collect).start()
    return result


def _import_and_collect() -> None:
    import_call_modules()
    gc.collect()  # or the first call may have to scan all the imported objects


def _exit_now(status: int) -> None:
    """Exit within half a second, even if a tool call is running or the log output is blocked."""
    closer = Thread(target=close_all_and_exit, args=[status])
    closer.start()
    closer.join(0.5)
    os._exit(status)


def _parse_command_line(mcp: StrictServer) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="mcp-proxmox", description=mcp.description, epilog=HELP_EPILOG
    )
    parser.add_argument("--version", action="version", version=f"mcp-proxmox {mcp.version}")
    parser.add_argument(
        "--check", action="store_true", help="test the connection and the token, then exit"
    )
    parser.add_argument(
        "--watch-only",
        action="append",  # if the option is repeated, any "true" wins
        nargs="?",
        const="true",
        default=[],
        choices=("true", "false"),
        help="offer only the three list tools, and none that start, stop or reboot machines",
    )
    parser.add_argument(
        "--notes",
        nargs="?",
        const="true",
        default="false",
        choices=("true", "false"),
        help="send the machines' notes to the assistant, including any passwords in them",
    )
    return parser.parse_args()
