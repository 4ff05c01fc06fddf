"""Run a tool call: load the settings, call the client in a thread, and render the result.

The client and the renderer are imported by the first tool call. Listing the tools needs neither
module, and importing them at start-up would make the start 25% slower.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from functools import lru_cache
from threading import Event, Lock
from typing import TYPE_CHECKING

import anyio
import anyio.from_thread
import anyio.to_thread
from anyio.lowlevel import RunVar
from mcp.server.mcpserver import Context
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import CallToolResult, TextContent

from ..models import Action, PowerResult, ProxmoxError
from ..settings import Settings

if TYPE_CHECKING:
    from ..client import Cancelled, Progress, ProxmoxClient
    from .rendering.response import RenderedResult, ToolResult

INTERNAL_ERROR = (
    "The MCP server could not process a response from Proxmox. Its log has the details. If this "
    "was a start, stop or reboot, the outcome is unknown: check the machine before trying again."
)
FORCE_ERROR = (
    "Nothing was sent to Proxmox: force must be True or False, and a keyword argument. Write "
    "force=True to cut the power, or leave it out to shut the machine down."
)
# The SDK raises this as a plain ValueError for the context that `mcp.call_tool` creates.
NO_REQUEST_ERROR = "Context is not available outside of a request"
# anyio's default limiter allows 40 threads, which the SDK also uses for stdin and stdout. With that
# limiter, 40 calls that wait for Proxmox would block the whole server.
UNLIMITED_THREADS = anyio.CapacityLimiter(math.inf)
MAX_LISTS = 8  # at a time; each takes dozens of threads
MAX_WAIT_FOR_TURN = 30  # seconds
BUSY_ERROR = (
    f"Nothing was sent to Proxmox: other lists have kept this server busy for {MAX_WAIT_FOR_TURN} "
    f"s. Try again, with at most {MAX_LISTS} lists at a time."
)

_list_turns = RunVar[anyio.Semaphore]("list turns")  # one for each event loop
log = logging.getLogger("mcp-proxmox")
_client_lock = Lock()  # concurrent calls must share one client


async def run_tool(
    call: Callable[[ProxmoxClient], ToolResult], logs_own_errors: bool = False
) -> CallToolResult:
    """Run a tool's client call in a thread, so that the server stays responsive.

    Raises ToolError if `call` fails.
    """
    try:
        text, content = await anyio.to_thread.run_sync(
            _call_and_render, call, abandon_on_cancel=True, limiter=UNLIMITED_THREADS
        )
    except ProxmoxError as error:
        if not logs_own_errors:  # otherwise the audit log already has the error
            log.error("%s", error)
        raise ToolError(str(error)) from None
    except Exception:
        log.exception("Unexpected error. Please report it as a bug:")
        raise ToolError(INTERNAL_ERROR) from None
    return CallToolResult(content=[TextContent(type="text", text=text)], structured_content=content)


async def run_list_tool(
    call: Callable[[ProxmoxClient, Cancelled], ToolResult],
) -> CallToolResult:
    """Run a list when its turn comes, with support for cancellation."""
    turns = _list_turns.get(None) or anyio.Semaphore(MAX_LISTS)
    _list_turns.set(turns)
    with anyio.move_on_after(MAX_WAIT_FOR_TURN) as wait:
        await turns.acquire()
    if wait.cancelled_caught:
        raise ToolError(BUSY_ERROR)
    cancelled = Event()
    try:
        return await run_tool(lambda proxmox: call(proxmox, cancelled.is_set))
    finally:
        cancelled.set()
        turns.release()


async def run_power_tool(
    ctx: Context | None, vm_id: int, node: str, action: Action
) -> CallToolResult:
    """Run a power action, with progress notifications and support for cancellation."""
    cancelled = Event()

    def set_state(proxmox: ProxmoxClient) -> PowerResult:
        return proxmox.set_machine_state(
            node, vm_id, action, create_progress_callback(ctx), cancelled.is_set
        )

    try:
        return await run_tool(set_state, logs_own_errors=True)
    finally:
        cancelled.set()  # the thread outlives a cancelled call, and must not send anything more


def validate_force(ctx: object, force: object) -> None:
    """Check the arguments of stop_machine, which nothing else validates in a direct call.

    Raises ToolError for a value such as True in the place of the context, and for a `force` such as
    "false", which is truthy.
    """
    is_context = ctx is None or hasattr(ctx, "report_progress")
    if not is_context or force not in (True, False, None):
        raise ToolError(FORCE_ERROR)


def _call_and_render(call: Callable[[ProxmoxClient], ToolResult]) -> RenderedResult:
    from .rendering.response import render

    return render(call(get_current_client()))


def create_progress_callback(ctx: Context | None) -> Progress | None:
    """Return a callback that sends MCP progress notifications from a worker thread.

    Some MCP clients cancel a long tool call that reports no progress. Without an MCP request, as
    in a test that calls a tool directly, there is nobody to notify.
    """
    if not ctx:
        return None

    def report(elapsed: float, total: float, message: str) -> None:
        try:
            anyio.from_thread.run(ctx.report_progress, elapsed, total, message)
        except ValueError as error:
            if str(error) != NO_REQUEST_ERROR:
                raise

    return report


def get_current_client() -> ProxmoxClient:
    """Reload the settings and return their ProxmoxClient. Editing .env thus needs no restart."""
    settings = Settings.read()
    with _client_lock:
        return get_or_create_client(settings)


@lru_cache(maxsize=1)
def get_or_create_client(settings: Settings) -> ProxmoxClient:
    """Return the ProxmoxClient for `settings`. The client is reused until the settings change."""
    from ..client import ProxmoxClient

    log_settings(settings)
    return ProxmoxClient(settings)


@lru_cache(maxsize=1)
def log_settings(settings: Settings) -> None:
    """Log the Proxmox URLs, once each time that the settings change."""
    warning = "" if settings.verify_ssl else " (the certificate is NOT verified)"
    log.info("Serving MCP for %s%s", ", ".join(settings.urls), warning)
