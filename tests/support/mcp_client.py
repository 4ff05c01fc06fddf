"""Call the server's tools in this process through a real MCP client."""

import atexit
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache, partial
from typing import Any, NamedTuple

import anyio
import pytest
from anyio.from_thread import start_blocking_portal
lazy from jsonschema.validators import extend, validator_for
lazy from mcp import Client

from tests.support.outcomes import Outcome, assert_outcome
from tests.support.secret import SECRET
lazy from src import server

Patch = pytest.MonkeyPatch


class Answer(NamedTuple):
    """The result of a tool call: the text that the model reads, and the structured content."""

    text: str
    is_error: bool
    data: dict[str, Any]


type Call = Callable[..., Answer]

_valid_values: set[tuple[int, str]] = set()  # the ID of a field's schema, and a value's repr
_open_sessions = ExitStack()


@cache
def _get_output_validator(tool: str) -> Any:
    """Return the JSON Schema validator for a tool's output, cached because compiling is slow."""
    schemas = {
        definition.name: definition.output_schema for definition in anyio.run(server.mcp.list_tools)
    }
    validator = extend(validator_for(schemas[tool]), {"properties": _validate_new_properties})
    return validator(schemas[tool])


def _validate_new_properties(validator: Any, properties: Any, data: Any, _: Any) -> Iterator[Any]:
    """Validate an object's fields. Most answers repeat values that have already passed."""
    if not isinstance(data, dict):  # the keyword "type" reports that
        return
    for name in data.keys() & properties.keys():
        key = id(properties[name]), repr(data[name])
        if key not in _valid_values:
            errors = list(validator.descend(data[name], properties[name], path=name))
            if not errors:
                _valid_values.add(key)
            yield from errors


@cache
def _open_session(mode: str) -> Callable[[str, dict[str, Any]], Any]:
    """Return the `call_tool` of an MCP session that the tests of this process share.

    A session is slow to start, and keeps nothing from a call. The server's state is in its
    ProxmoxClient, which is new for each test.
    """
    portal = _open_sessions.enter_context(start_blocking_portal())
    client = Client(server.mcp, mode=mode, validate_tool_results=False)
    _open_sessions.enter_context(portal.wrap_async_context_manager(client))
    return partial(portal.call, client.call_tool)


@atexit.register
def _close_sessions() -> None:
    _open_session.cache_clear()
    _open_sessions.close()


def call_tool(
    tool: str, mode: str = "legacy", /, expect: Outcome = Outcome.SUCCESS, **arguments: Any
) -> Answer:
    """Call a tool of the in-process server through a real MCP client.

    `mode` selects the protocol version. Desktop clients use "legacy". The test fails unless the
    call ends as `expect` says.
    """
    try:
        result = _open_session(mode)(tool, arguments)
    except Exception:
        _close_sessions()  # a broken session would fail all later tests
        raise
    if not result.is_error:
        _get_output_validator(tool).validate(result.structured_content)
    assert SECRET not in result.model_dump_json()
    (content,) = result.content
    assert_outcome(content.text, bool(result.is_error), expect)
    return Answer(content.text, bool(result.is_error), result.structured_content)
