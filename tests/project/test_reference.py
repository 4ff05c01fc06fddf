"""Test that the sample answer in the reference is what the server says."""

import re

from tests.support.periods import replay_state
from tests.support.process import ROOT

REFERENCE = (ROOT / "src/REFERENCE.md").read_text(encoding="utf-8")
SHOWN_SECTIONS = ("Problems\n", "Not checked\n")


def test_the_sample_is_the_overview_of_a_recorded_host(monkeypatch):
    (sample,) = re.findall(r"(?s)```text\n(.*?)\n```", REFERENCE)
    header, *sections = replay_state(monkeypatch, "vm-backups/during-stopped", 0).text.split("\n\n")
    shown = [section for section in sections if section.startswith(SHOWN_SECTIONS)]
    assert sample == "\n\n".join([header, *shown])
    assert len(shown) == len(SHOWN_SECTIONS)
    assert len(sample.splitlines()) <= 15
