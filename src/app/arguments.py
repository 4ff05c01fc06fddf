"""The parameters of the tools: their schemas and their validation.

Input schemas have no bounds, unions or references, because some MCP clients cannot read these
features. Other MCP clients silently replace a value that is out of bounds.
"""

import atexit
import json
import re
import sys
from functools import partial
from inspect import getdoc
from typing import Annotated, Any, override

from mcp.server import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from pydantic import Field
from pydantic.json_schema import SkipJsonSchema

from .. import models
from ..power.audit import close_all
from ..text.formatting import inflect, join_truncated
from ..text.identifiers import IDENTIFIER_FORMATS, MAX_TEXT_CHARS
from ..text.sanitize import sanitize
from .log_handler import NonBlockingHandler, enable_audit_log

type Schema = dict[str, Any]

# The parameters are not `type` aliases, whose descriptions and validation would be lost.
OptionalText = str | SkipJsonSchema[None]  # the schema has only the string, and thus no union

VmId = Annotated[int, Field(description="The machine's ID (VMID), such as 100")]
NodeName = Annotated[str, Field(description="The machine's node, from list_machines")]
Force = Annotated[
    bool,
    Field(description="Cut the power. Unsaved data is lost, so ask the user first"),
]
# The filters of list_machines.
NodeFilter = Annotated[OptionalText, Field(description="Only machines on this node, such as pve1")]
StatusFilter = Annotated[
    OptionalText,
    Field(description="Only this status: running, stopped, unknown or a QEMU state such as paused"),
]
NameFilter = Annotated[
    OptionalText,
    Field(
        description=(
            "Part of a machine's name, or its full ID, IP address or MAC address. Names, tags "
            "and pools ignore case, spaces and punctuation"
        )
    ),
]
TagFilter = Annotated[OptionalText, Field(description="Only machines with this tag")]
PoolFilter = Annotated[OptionalText, Field(description="Only machines in this resource pool")]
Since = Annotated[
    OptionalText,
    Field(description="Start of a past period: 24h, 7d, 02:00, Monday or 2026-12-24 02:00 (local)"),
]
Until = Annotated[
    OptionalText, Field(description="End of the period; a day counts in full. Default: now")
]
DetailsFlag = Annotated[
    bool,
    Field(
        description=(
            "Add addresses, disks, devices, snapshots and backups for up to 100 machines, and "
            "check for frozen VMs and full file systems"
        )
    ),
]

# These tools ignore unknown arguments, because a filter that they lack can do no harm.
TOOLS_IGNORING_UNKNOWN_ARGUMENTS = ("list_infrastructure", "list_storage")
ARGUMENTS_ADDED_BY_CLIENTS = (  # arguments that MCP clients add to calls, and that we ignore
    "toolCallId",  # n8n
    "task_progress",  # Cline
    "wait_for_previous",  # Gemini CLI
    "_placeholder",  # opencode
    "reason",
    "random_string",  # Cursor
)
# The pattern of a valid value and its description, by parameter name or else by JSON type.
ARGUMENT_FORMATS = {
    **IDENTIFIER_FORMATS,
    # parse_period validates these, and its error has the accepted forms and the cluster's time.
    **dict.fromkeys(
        ("since", "until"), (rf"(?s).{{1,{MAX_TEXT_CHARS}}}", "a time such as 24h or 02:00")
    ),
    "boolean": (r"true|false", "true or false"),  # not 1, "yes" or "True"
}
FILTER_FORMAT = (r"[^,;[\]{}]{1,100}", "a single value of at most 100 characters, without commas")
FORMATS_BY_TOOL = {"list_machines": ARGUMENT_FORMATS | {"string": FILTER_FORMAT}}


def parse_arguments(
    tool: str, schema: Schema, arguments: dict[str, Any], refused: list[str]
) -> dict[str, Any]:
    """Validate and convert a tool's arguments. Raises ToolError if any are invalid or `refused`.

    An argument that is null, blank or "null" counts as missing. So does until="now", the default.
    """
    parameters = schema["properties"]
    formats = FORMATS_BY_TOOL.get(tool, ARGUMENT_FORMATS)
    problems = []
    if refused:
        names = join_truncated(repr(name[:40]) for name in refused)
        verdict = inflect(refused, "is not a parameter", "are not parameters")
        problems.append(f"{names} {verdict} (valid: {', '.join(parameters)})")
    parsed: dict[str, Any] = {}
    for name, parameter in parameters.items():
        value = arguments.get(name)
        kind = parameter.get("type")
        if not {name, str(kind)} & formats.keys():  # of an added tool; the SDK checks it
            parsed |= {name: value} if name in arguments else {}
            continue
        # Many clients send numbers and booleans as strings.
        text = value.strip() if isinstance(value, str) else json.dumps(value)
        pattern, expected = formats.get(name) or formats[kind]
        if text in ("", "null") or (name, text.lower()) == ("until", "now"):
            if name in schema.get("required", []):
                problems.append(f"{name} is required")
        elif not re.fullmatch(pattern, text):
            problems.append(f"{name} must be {expected}")
        else:
            parsed[name] = json.loads(text) if kind == "boolean" else text
    if problems:
        advice = ""
        is_power_tool = "vm_id" in parameters  # list_machines must not recommend itself
        if is_power_tool and not ("vm_id" in parsed and "node" in parsed):
            advice = " Use list_machines to find a machine's vm_id and node."
        elif "name" in parameters and any(key.lower().endswith(("id", "ids")) for key in refused):
            advice = " To look up a machine by its ID, pass the ID as name."
        raise ToolError(f"Nothing was sent to Proxmox: {'; '.join(problems)}.{advice}")
    return parsed


def simplify_schema(schema: Schema, definitions: Schema) -> Schema:
    """Return a JSON schema with its references inlined, and without titles and defaults."""
    simplify = partial(simplify_schema, definitions=definitions)
    result = {key: schema[key] for key in schema if key not in ("$defs", "title", "default")}
    if "$ref" in result:
        return simplify(definitions[result["$ref"].rpartition("/")[2]])
    if "properties" in result:
        result["properties"] = {name: simplify(item) for name, item in result["properties"].items()}
    if "items" in result:
        result["items"] = simplify(result["items"])
    if "anyOf" in result:
        result["anyOf"] = [simplify(option) for option in result["anyOf"]]
    return result


class StrictServer(MCPServer[Any]):
    """An MCPServer that simplifies its schemas and validates tool arguments strictly.

    It also removes the prefix that the SDK adds to a tool's error messages.
    """

    shows_notes = False  # set by the flag --notes

    @override
    def run(self, *args: Any, **kwargs: Any) -> None:
        """Run the server, with the audit log on stderr unless the program has set up logging.

        The SDK's commands, such as `mcp run`, call this method instead of `main`.
        """
        log = enable_audit_log()
        if sys.stderr and not log.hasHandlers():
            # The handler stays, because a power action can log its outcome after this call returns.
            log.addHandler(NonBlockingHandler())
        atexit.register(close_all)
        super().run(*args, **kwargs)

    @override
    async def list_tools(self) -> Any:
        tools = await super().list_tools()
        for tool in tools:
            inputs, output = tool.input_schema, tool.output_schema or {}
            tool.input_schema = simplify_schema(inputs, inputs.get("$defs", {}))
            if model := getattr(models, output.get("title", ""), None):
                tool.output_schema = simplify_schema(output, output.get("$defs", {}))
                # The SDK keeps the docstrings of nested dataclasses, but drops that of the result.
                tool.output_schema["description"] = getdoc(model)
            if tool.name not in TOOLS_IGNORING_UNKNOWN_ARGUMENTS:
                tool.input_schema["additionalProperties"] = False
        return tools

    @override
    async def call_tool(self, name: str, arguments: Any, context: Any = None) -> Any:
        schemas = {tool.name: tool.input_schema for tool in await super().list_tools()}
        if name not in schemas:
            problem = f"the tool does not exist. Available tools: {', '.join(schemas)}."
            raise ToolError(f"Nothing was sent to Proxmox: {problem}")
        known = (*schemas[name]["properties"], *ARGUMENTS_ADDED_BY_CLIENTS)
        unknown = [argument for argument in arguments if argument not in known]
        # Ignoring an argument can be dangerous: a caller who passes `dry_run` to stop_machine does
        # not expect the machine to stop.
        refused = [] if name in TOOLS_IGNORING_UNKNOWN_ARGUMENTS else unknown
        parsed = parse_arguments(name, schemas[name], arguments, refused)
        try:
            result: Any = await super().call_tool(name, parsed, context)
        except ToolError as error:
            cause = error.__cause__  # the tool's own error, without the SDK's prefix
            raise cause if isinstance(cause, ToolError) else error from None
        if unknown:  # only a lenient tool gets here with unknown arguments
            names = sanitize(", ".join(unknown), 60)
            note = f"Ignored arguments: {names}. This list always covers all nodes."
            if "since" in known and "since" not in parsed and unknown != ["node"]:
                note += ' For a past period, use since (such as "3h") and optionally until.'
            result.content[0].text += f"\n\n{note}"
            result.structured_content["notes"].append(note)
        return result
