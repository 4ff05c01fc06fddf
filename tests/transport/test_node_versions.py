"""Test the parsing of a node's version."""

import pytest

from src.transport.node_versions import (
    is_version_7_or_8,
    parse_node_version,
    parse_node_version_text,
)


@pytest.mark.parametrize(
    ("text", "numbers", "is_old"),
    [("7.4-3", (7, 4, 3), True), ("8.4.14", (8, 4, 14), True), ("9.0.0", (9, 0, 0), False)],
)
def test_a_version_is_read_without_its_commit(text, numbers, is_old):
    status = {"pveversion": f"pve-manager/{text}/9d436f37a0ac4172"}
    assert parse_node_version_text(status) == text
    assert parse_node_version(status) == numbers
    assert is_version_7_or_8(numbers) is is_old


@pytest.mark.parametrize("value", [None, "", 8, [], "pve-manager", "pve-manager/x8/9d436f37"])
def test_a_malformed_version_is_unknown_and_not_old(value):
    version = parse_node_version({"pveversion": value})
    assert version == ()
    assert not is_version_7_or_8(version)
