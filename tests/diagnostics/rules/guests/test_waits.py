"""Test the note that a very high wait for disk need not come from a disk."""

import pytest

from tests.support.overrides import set_machine
from tests.support.periods import list_section

NOTE = "A wait of 90% or more can mean a stuck storage, or an idle io_uring thread"


@pytest.mark.parametrize(
    ("tool", "section"), [("list_infrastructure", "Observations"), ("list_machines", "Load")]
)
@pytest.mark.parametrize(
    ("waits", "count"),
    [
        ({"pressureiosome": 90}, 1),
        ({"pressureiosome": 90, "pressurecpusome": 99}, 1),
        ({"pressureiosome": 89}, 0),
        ({"pressurecpusome": 99}, 0),
    ],
)
def test_a_wait_for_disk_of_90_percent_is_explained_once(ask, tool, section, waits, count):
    machines = [set_machine(name, **waits) for name in ("qemu/100", "lxc/200")]
    answer = ask(*machines, set_machine("qemu/112", pressureiosome=30), tool=tool)
    lines = "\n".join(list_section(answer, section))
    assert "waited" in lines
    assert lines.count(NOTE) == answer.text.count(NOTE) == str(answer.data).count(NOTE) == count
