"""Test the list of the responses that a replay test did not take from its recording."""

from tests.support.overrides import set_response
from tests.support.show_defaults import collect_replays, format_sources

VM = "/nodes/pve1/qemu/100"


def test_only_the_responses_that_the_recording_lacks_are_listed(ask, monkeypatch):
    replays = collect_replays(monkeypatch)
    ask(set_response(f"{VM}/pending", []), tool="list_machines", name="100")
    text = format_sources(replays)
    derived, defaults = text.split("defaults from tests/support/healthy.py")
    assert f"{VM}/status/current" in derived
    assert f"{VM}/snapshot" in defaults
    assert f"{VM}/pending" not in text
    assert "/cluster/resources" not in text
