"""Import the MCP SDK quickly. Only the server's own process may do so, as it changes global state.

The SDK imports its client and its HTTP transports, and builds the validators of several hundred
models. A server on stdio uses few of these, so each is put off until its first use. Delete this
module once the SDK imports lazily by itself.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module

lazy import pydantic

UNUSED_MODULES = (  # the beginnings of their names
    "mcp.client",
    "mcp.server.auth",
    "mcp.server.sse",
    "mcp.server.streamable_http",
    "httpx2",
    "sse_starlette",
    "starlette",
    "uvicorn",
)


def import_sdk() -> None:
    """Import the SDK's server, and pause the garbage collector until `cli.run`."""
    gc.disable()  # the SDK creates about 100,000 objects that are never freed
    import_module("asyncio")  # before the filter, which would overrule its lazy imports
    with _defer_model_builds(), _defer_unused_imports():
        import_module("mcp.server.mcpserver")


@contextmanager
def _defer_model_builds() -> Iterator[None]:
    """Let the models that are defined in the `with` block inherit `defer_build`.

    That is thread-safe, because pydantic builds a deferred model under a lock.
    """
    config = pydantic.BaseModel.model_config
    pydantic.BaseModel.model_config = config | {"defer_build": True}
    try:
        yield
    finally:
        pydantic.BaseModel.model_config = config


@contextmanager
def _defer_unused_imports() -> Iterator[None]:
    """The filter must not outlast the `with` block, because it also overrules `lazy`."""
    mode, import_filter = sys.get_lazy_imports(), sys.get_lazy_imports_filter()
    sys.set_lazy_imports_filter(_is_unused_import)
    sys.set_lazy_imports("all")
    try:
        yield
    finally:
        sys.set_lazy_imports(mode)
        sys.set_lazy_imports_filter(import_filter)


def _is_unused_import(importer: str | None, imported: str, _names: object) -> bool:
    return f"{importer}.".startswith("mcp.") and imported.startswith(UNUSED_MODULES)
