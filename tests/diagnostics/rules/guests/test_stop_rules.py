"""Test that missing RRD data is not taken as evidence about a stopped machine."""

import pytest

from tests.support.overrides import set_response, set_row
from tests.support.scenarios import healthy_scenario
from tests.support.transcripts import run_scenario

CLONED_VM_ROW = {"name": "clone", "type": "qemu", "node": "pve1", "status": "stopped"}


@pytest.mark.parametrize(
    ("error", "has_never_run"), [("No such file or directory", True), ("got timeout", False)]
)
def test_only_a_missing_rrd_file_shows_that_a_clone_has_never_run(
    monkeypatch, error, has_never_run
):
    scenario = healthy_scenario(
        "",
        "list_machines",
        set_row("/cluster/resources", "id", "qemu/500", vmid=500, **CLONED_VM_ROW),
        set_row("/nodes/pve1/qemu", "vmid", 500, **CLONED_VM_ROW),
        set_response("/nodes/pve1/qemu/500/rrddata?timeframe=hour", None, 500, error),
        name="clone",
    )
    text = run_scenario(scenario, monkeypatch)[0].text
    assert ("no successful start is on record" in text) is has_never_run
    assert (error in text) is not has_never_run
