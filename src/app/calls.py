"""Run a tool call: load the settings, call the client in a thread, and render the result.

The client and the renderer are imported lazily, because listing the tools needs neither.
"""

import logging
import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import lru_cache
from threading import Event, Lock

import anyio
import anyio.to_thread
from anyio.lowlevel import RunVar
from mcp.server.mcpserver import Context
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import CallToolResult, TextContent

from ..models import Action, PowerResult, ProxmoxError
from ..settings import Settings
from ..transport.deadlines import POWER_TIMEOUT
from .progress import Progress, report_progress
lazy from ..client import Cancelled, ProxmoxClient
lazy from .rendering.response import RenderedResult, ToolResult, render

type ClientCall = Callable[[ProxmoxClient, Cancelled], ToolResult]

INTERNAL_ERROR = (
    "The MCP server could not process a response from Proxmox. Its log has the details. If this "
    "was a start, stop or reboot, the outcome is unknown: check the machine before trying again."
)
INSTALLATION_ERROR = (
    "Nothing was sent to Proxmox: the MCP server could not load its own code, as when its "
    "installation is updated or removed while it runs. Restart the MCP client. If that does not "
    "help, install the server again. Its log has the details."
)
FORCE_ERROR = (
    "Nothing was sent to Proxmox: force must be True or False. Write force=True to cut the power, "
    "or leave it out to shut the machine down."
)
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


async def run_list_tool(call: ClientCall, progress: Progress | None = None) -> CallToolResult:
    """Run a list when its turn comes. Raises ToolError if it fails."""
    with _convert_errors(logs_failure=True):
        async with report_progress(progress), _take_turn():
            return await _run_in_thread(call)


async def run_power_tool(
    ctx: Context | None, vm_id: int, node: str, action: Action
) -> CallToolResult:
    """Run a power action. Raises ToolError if it fails."""

    def set_state(proxmox: ProxmoxClient, cancelled: Cancelled) -> PowerResult:
        return proxmox.set_machine_state(node, vm_id, action, cancelled=cancelled)

    with _convert_errors(logs_failure=False):  # the audit log has it
        async with report_progress(Progress(ctx, POWER_TIMEOUT, f"{action} {vm_id}")):
            return await _run_in_thread(set_state)


def choose_stop_action(force: object) -> Action:
    """Raises ToolError unless `force` is a bool. Nothing else validates it in a direct call."""
    if not isinstance(force, bool):
        raise ToolError(FORCE_ERROR)
    return "stop" if force else "shutdown"


@contextmanager
def _convert_errors(logs_failure: bool) -> Iterator[None]:
    try:
        yield
    except ProxmoxError as error:
        if logs_failure:
            log.error("%s", error)
        raise ToolError(str(error)) from None
    except Exception:
        log.exception("Unexpected error. Please report it as a bug:")
        raise ToolError(INTERNAL_ERROR) from None


@asynccontextmanager
async def _take_turn() -> AsyncIterator[None]:
    """Wait until fewer than MAX_LISTS lists are running. A waiting list needs no thread."""
    turns = _list_turns.get(None) or anyio.Semaphore(MAX_LISTS)
    _list_turns.set(turns)
    with anyio.move_on_after(MAX_WAIT_FOR_TURN) as wait:
        await turns.acquire()
    if wait.cancelled_caught:
        raise ProxmoxError(BUSY_ERROR)
    try:
        yield
    finally:
        turns.release()


async def _run_in_thread(call: ClientCall) -> CallToolResult:
    """Call the client in a thread, so that the server stays responsive."""
    cancelled = Event()
    try:
        text, content = await anyio.to_thread.run_sync(
            _call_and_render,
            call,
            cancelled.is_set,
            abandon_on_cancel=True,
            limiter=UNLIMITED_THREADS,
        )
    except anyio.get_cancelled_exc_class():
        cancelled.set()  # the thread outlives a cancelled call, and must not send anything more
        raise
    return CallToolResult(content=[TextContent(type="text", text=text)], structured_content=content)


def _call_and_render(call: ClientCall, cancelled: Cancelled) -> RenderedResult:
    try:
        import_call_modules()
    except Exception:  # a file that is half written raises more than ImportError
        log.exception("The server's code could not be imported:")
        raise ProxmoxError(INSTALLATION_ERROR) from None
    try:
        client = get_current_client()
    except ImportError:
        log.exception("proxmoxer's backend could not be imported:")
        raise ProxmoxError(INSTALLATION_ERROR) from None
    return render(call(client, cancelled))


def import_call_modules() -> None:
    """Import the renderer and the client now, so that the first call does not wait for them."""
    _ = render, ProxmoxClient  # the first use of a lazy name imports its module


def get_current_client() -> ProxmoxClient:
    """Reload the settings and return their ProxmoxClient. Editing .env thus needs no restart."""
    settings = Settings.read()
    with _client_lock:
        return get_or_create_client(settings)


@lru_cache(maxsize=1)
def get_or_create_client(settings: Settings) -> ProxmoxClient:
    """Return the ProxmoxClient for `settings`. The client is reused until the settings change."""
    log_settings(settings)
    return ProxmoxClient(settings)


@lru_cache(maxsize=1)
def log_settings(settings: Settings) -> None:
    """Log the Proxmox URLs, once each time that the settings change."""
    warning = "" if settings.verify_ssl else " (the certificate is NOT verified)"
    log.info("Serving MCP for %s%s", ", ".join(settings.urls), warning)
