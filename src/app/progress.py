"""Send MCP progress notifications. Some clients cancel a long tool call that reports none."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from typing import NamedTuple

import anyio
from mcp.server.mcpserver import Context

# The SDK raises this as a plain ValueError for the context that `mcp.call_tool` creates.
NO_REQUEST_ERROR = "Context is not available outside of a request"


class Progress(NamedTuple):
    """What a call reports beside its elapsed seconds. Without `ctx`, there is nobody to notify."""

    ctx: Context | None
    total: float
    message: str


@asynccontextmanager
async def report_progress(progress: Progress | None) -> AsyncIterator[None]:
    """Report at the start of the `with` block, and then once per second."""
    if not progress:
        yield
        return
    await _notify(progress, 0)
    try:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(_notify_each_second, progress)
            yield
            tasks.cancel_scope.cancel()
    except ExceptionGroup as group:  # a task group wraps even a single error
        raise group.exceptions[0] from None


async def _notify_each_second(progress: Progress) -> None:
    for elapsed in count(1):
        await anyio.sleep(1)
        await _notify(progress, elapsed)


async def _notify(progress: Progress, elapsed: int) -> None:
    try:
        if progress.ctx:
            await progress.ctx.report_progress(elapsed, progress.total, progress.message)
    except ValueError as error:
        if str(error) != NO_REQUEST_ERROR:
            raise
