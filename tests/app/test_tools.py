"""Test the tools' arguments, schemas and long answers through a real MCP client, over HTTPS."""

import json
import re
import threading
from datetime import UTC, datetime
from textwrap import wrap
from typing import Any

import anyio
import pytest
from mcp import Client

from src import server
from src.app.arguments import ARGUMENTS_ADDED_BY_CLIENTS
from src.client import ProxmoxClient
from src.cluster.tasks.task_types import look_up_task_type
from src.text.period import parse_period
from src.text.times import DAY
from tests.support.cluster import GIB, Cluster, populate_large_cluster
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Call, Patch, call_tool
from tests.support.outcomes import Outcome
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import wait_for
from tests.support.replay import Replay, load_recording

NOT_SENT_PREFIX = "Nothing was sent to Proxmox: "
DEFINITION_FIELDS = {"name", "title", "description", "input_schema"}
WEB_VM = {"vm_id": 100, "node": "pve1"}
INVALID_CALLS: list[tuple[str, dict[str, Any]]] = [
    ("start_machine", {}),
    ("start_machine", {"vm_id": None, "node": ""}),
    ("start_machine", WEB_VM | {"vm_id": 99}),
    ("start_machine", WEB_VM | {"vm_id": "web"}),
    ("start_machine", WEB_VM | {"vm_id": True}),
    ("start_machine", WEB_VM | {"vm_id": [100]}),
    ("start_machine", WEB_VM | {"node": 7.5}),
    *(
        ("stop_machine", WEB_VM | {"node": f"pve1{end}"})
        for end in ("/qemu/101", "/..", "?a=b", "#x", "%2F")
    ),
    *(("stop_machine", WEB_VM | {"force": force}) for force in ("True", "yes", 1)),
    ("reboot_machine", WEB_VM | {"dry_run": True}),
    ("list_machines", {"node": "..", "name": "x" * 101}),
    ("list_machines", {"status": "is running"}),
    ("list_machines", {"node": "pve1,pve2", "name": ["web", "dns"]}),
    ("delete_machine", WEB_VM),
]
CALLS_WITH_EXTRA_ARGUMENTS: list[tuple[str, dict[str, Any]]] = [
    ("start_machine", {"vm_id": "100", "node": "pve1", "wait_for_previous": False}),
    ("list_infrastructure", {"node": "pve1"}),
    ("list_storage", {"dry_run": True, "fields": ["used"], "reason": "to see the disks"}),
]


@pytest.mark.parametrize("mode", ["auto", "legacy"])
def test_only_harmless_invalid_arguments_are_accepted(
    configured: dict[str, str], sample_cluster: Cluster, mode: str
) -> None:
    texts = []

    def is_refused(tool: str, arguments: dict[str, Any]) -> bool:
        answer = call_tool(tool, mode, Outcome.SUCCESS_OR_ERROR, **arguments)
        last = answer.text.splitlines()[-1]
        assert last.startswith(NOT_SENT_PREFIX) == answer.is_error
        texts.append(f"> {tool}({json.dumps(arguments)})\n{last.removeprefix(NOT_SENT_PREFIX)}\n")
        return answer.is_error

    assert all(is_refused(*tool_call) for tool_call in INVALID_CALLS)
    assert sample_cluster.sent == []
    assert not any(is_refused(*tool_call) for tool_call in CALLS_WITH_EXTRA_ARGUMENTS)
    assert_golden_text("arguments", "\n".join(texts))


def test_numbers_and_empty_values_are_accepted_in_several_forms(
    call: Call, sample_cluster: Cluster
) -> None:
    for vm_id in (100, "100", 100.0, " 100 "):
        text = call("start_machine", vm_id=vm_id, node="pve1").text
        assert text == "VM 100 (web) on pve1 is already running. Nothing was sent."
    for empty in (None, "", "null"):
        assert call("list_machines", node=empty, name=empty).data["total"] == 11


def test_booleans_are_accepted_as_strings(call: Call, sample_cluster: Cluster) -> None:
    for force in ("false", "true"):
        sample_cluster.pve.guest(100).status = "running"
        call("stop_machine", vm_id=100, node="pve1", force=force)
    assert sample_cluster.posts == ["/pve1/qemu/100/status/shutdown", "/pve1/qemu/100/status/stop"]


def test_extra_arguments_from_mcp_clients_are_ignored(call: Call, sample_cluster: Cluster) -> None:
    added = dict.fromkeys(ARGUMENTS_ADDED_BY_CLIENTS, True)
    assert call("start_machine", **WEB_VM, **added).text.endswith(
        "already running. Nothing was sent."
    )
    for tool in ("list_infrastructure", "list_storage"):
        assert "Ignored" not in call(tool, **added).text
        answer = call(tool, **added, node="pve1")
        for text in (answer.text, answer.data["notes"][-1]):  # clients may show only one
            assert text.endswith("Ignored arguments: node. This list always covers all nodes.")


def test_only_the_overview_names_since_for_an_ignored_argument(ask):
    overview = ask(hours=3)
    for text in (overview.text, overview.data["notes"][-1]):
        assert 'For a past period, use since (such as "3h")' in text
    assert ask(since="3h", details=True).text.endswith("This list always covers all nodes.")
    assert ask(tool="list_storage", hours=3).text.endswith("This list always covers all nodes.")


@pytest.mark.parametrize(
    ("argument", "has_hint"), [("vm_id", True), ("vmid", True), ("ID", True), ("type", False)]
)
def test_a_refused_id_argument_points_to_the_name_filter(ask, argument, has_hint):
    answer = ask(tool="list_machines", expect=Outcome.ERROR, **{argument: 101})
    assert answer.text.endswith("pass the ID as name.") is has_hint


async def list_tools() -> Any:
    async with Client(server.mcp) as client:
        return (await client.list_tools()).tools


def index_tools_by_name() -> dict[str, Any]:
    return {tool.name: tool for tool in anyio.run(list_tools)}


def test_the_tool_definitions_stay_below_5000_characters() -> None:
    tools = anyio.run(list_tools)
    definitions = [tool.model_dump(include=DEFINITION_FIELDS, by_alias=True) for tool in tools]
    assert len(json.dumps(definitions, separators=(",", ":"))) < 5000


def test_the_period_forms_that_the_schema_names_are_accepted() -> None:
    parameters = index_tools_by_name()["list_machines"].input_schema["properties"]
    examples = parameters["since"]["description"].partition(": ")[2].removesuffix(" (local)")
    forms = re.split(", | or ", examples)
    assert "Monday" in forms
    now = datetime(2026, 12, 25, 12, tzinfo=UTC).timestamp()
    assert all(parse_period(form, None, now, UTC).start < now for form in forms)
    assert "a day counts in full" in parameters["until"]["description"]
    assert parse_period("Monday", "Monday", now, UTC).duration == DAY
    assert parameters["details"]["description"].startswith("Add addresses")


def test_the_task_types_that_the_schema_names_are_those_that_are_returned() -> None:
    schema = index_tools_by_name()["list_machines"].output_schema
    machine = schema["properties"]["machines"]["items"]
    description = machine["properties"]["task"]["anyOf"][0]["description"]
    start, backup = (look_up_task_type(name, "100").label for name in ("qmstart", "vzdump"))
    assert f"such as {start} or {backup}." in description


def test_each_tool_description_contains_the_words_proxmox_and_returns() -> None:
    """Clients search for tools by their descriptions."""
    for tool in anyio.run(list_tools):
        assert "Proxmox" in tool.description
        assert "returns" in tool.description.lower()


def format_outline(key, value, indent=""):
    """Yield JSON data as an outline with short lines. Short values stay on one line."""
    if len(line := f"{indent}{key}: {json.dumps(value)}") <= 100:
        yield line
        return
    yield f"{indent}{key}:"
    if isinstance(value, str):
        for paragraph in value.splitlines():
            yield from wrap(paragraph, 120, initial_indent=f"{indent} ", subsequent_indent=indent)
    else:
        for item in value.items() if isinstance(value, dict) else (("-", item) for item in value):
            yield from format_outline(*item, f"{indent} ")


def test_the_tool_schemas_match_the_golden_file() -> None:
    definitions = {tool.name: tool.model_dump(exclude_none=True) for tool in anyio.run(list_tools)}
    assert_golden_text("schemas", "\n".join([*format_outline("tools", definitions), ""]))


def test_the_tool_annotations_describe_the_side_effects():
    hints = {tool.name: tool.annotations for tool in anyio.run(list_tools)}
    assert [name for name in hints if hints[name].read_only_hint] == [
        *("list_infrastructure", "list_machines", "list_storage")
    ]
    assert [name for name in hints if hints[name].destructive_hint] == [
        *("stop_machine", "reboot_machine")
    ]
    assert [name for name in hints if not hints[name].idempotent_hint] == ["reboot_machine"]


def test_the_tool_schemas_use_only_widely_supported_keywords():
    for tool in anyio.run(list_tools):
        for schema in (tool.input_schema, tool.output_schema):
            for keyword in ("$ref", "minimum", "pattern", "default"):
                assert f'"{keyword}":' not in json.dumps(schema)
            assert '"type": [' not in json.dumps(schema)  # the MCP Inspector warns about it
        assert tool.output_schema["description"]
        assert "anyOf" not in json.dumps(tool.input_schema)
        assert all(p["description"] for p in tool.input_schema["properties"].values())


def test_the_totals_cover_only_online_nodes(call: Call, sample_cluster: Cluster) -> None:
    totals = call("list_infrastructure").data["totals"]
    assert (totals["nodes"], totals["online"]) == (3, 2)
    assert (totals["cpus"], totals["memory_total"]) == (32, 126 * GIB)


def test_a_machines_row_omits_the_default_values(call: Call, sample_cluster: Cluster) -> None:
    for machine in call("list_machines").data["machines"]:
        assert {"vm_id", "node", "type", "status"} <= machine.keys()
        assert None not in machine.values()


def test_list_machines_truncates_a_long_answer_with_a_note(call: Call, cluster: Cluster) -> None:
    populate_large_cluster(cluster.pve, 4, 900)
    answer = call("list_machines")
    assert len(answer.text) < 40_000
    assert len(json.dumps(answer.data)) < 40_000
    shown = len(re.findall(r"(?m)^(?:VM|CT) \d+ .* \| pve0", answer.text))
    assert f"Not shown: {900 - shown} more rows" in answer.text
    assert "A list of up to 10 machines, or 100 with details=true" in answer.text
    for text in (answer.text, answer.data["notes"][-1]):  # clients may show only one
        assert "Filter by node, status, name, tag or pool to see them." in text
    assert len(answer.data["machines"]) + answer.data["not_shown"] == answer.data["total"] == 900
    # Preferring running machines, whose rows are longer, would leave room for fewer rows.
    vm_ids = [machine["vm_id"] for machine in answer.data["machines"]]
    assert vm_ids == [*range(100, 100 + len(vm_ids))]
    assert shown > 400 > len(vm_ids)  # each form has its own limit
    assert f"Not shown: {answer.data['not_shown']} more rows" in answer.data["notes"][-1]


def test_a_malformed_response_is_reported_as_an_error(
    call: Call, sample_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    sample_cluster.rows["/nodes"] = [{"node": "pve1"}]
    sample_cluster.rows["/nodes/pve1/qemu"] = [{"vmid": "no number"}]
    assert "could not process a response" in call("list_machines", expect=Outcome.CRASH).text
    assert "ValueError" in caplog.text


def test_each_failure_is_logged_once(
    call: Call, sample_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    call("list_machines", expect=Outcome.ERROR, node="pve9")
    call("start_machine", expect=Outcome.ERROR, vm_id=9999, node="pve1")
    _, refused_list, refused_start = caplog.messages
    assert refused_list.startswith("Node pve9 does not exist")
    assert refused_start.startswith("audit action=start machine=9999")


def test_the_audit_log_records_an_unknown_outcome_after_an_unexpected_exception(
    call: Call, sample_cluster: Cluster, monkeypatch: Patch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("src.power.execute.wait_for_outcome", lambda *_: {}["no such key"])
    answer = call("start_machine", expect=Outcome.CRASH, vm_id=106, node="pve2")
    assert "the outcome is unknown" in answer.text
    *_, last = [line for line in caplog.messages if line.startswith("audit")]
    assert re.search("machine=106 .* task=UPID:pve2:.* outcome=.unknown", last)


def test_a_call_cancelled_before_the_post_sends_nothing(monkeypatch: Patch) -> None:
    replay = Replay(load_recording("vm-shutdown"))
    replay.start(monkeypatch)
    started, cancelled, ended = threading.Event(), threading.Event(), threading.Event()
    set_machine_state = ProxmoxClient.set_machine_state

    def slow(*arguments: Any, **keywords: Any) -> Any:
        started.set()
        cancelled.wait(HANG_TIMEOUT)
        try:
            return set_machine_state(*arguments, **keywords)
        finally:
            ended.set()

    monkeypatch.setattr(ProxmoxClient, "set_machine_state", slow)

    async def cancel() -> None:
        async with Client(server.mcp, mode="legacy") as client:
            async with anyio.create_task_group() as group:
                group.start_soon(client.call_tool, "stop_machine", WEB_VM)
                await anyio.to_thread.run_sync(started.wait, HANG_TIMEOUT)
                group.cancel_scope.cancel()
            await client.list_tools()  # now the server has read the cancellation
            cancelled.set()
            await anyio.to_thread.run_sync(wait_for, ended.is_set)

    anyio.run(cancel)
    assert replay.posts == []
