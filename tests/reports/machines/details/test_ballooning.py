"""Test the memory figures in the details of a ballooned VM of 32 GiB."""

import pytest

from tests.support.overrides import set_machine, set_response

GIB = 1 << 30
# In GiB: the figures of status/current, then the expected cell and `memory_used`.
CASES = {
    "Windows": ({"mem": 31, "freemem": 1, "memhost": 15}, "14.0 of 15.0 GiB", 14),
    "Windows, version 8": ({"mem": 31, "freemem": 1}, "14.0 of 15.0 GiB", 14),
    "Windows, small balloon": ({"mem": 12, "freemem": 20, "balloon": 28}, "8.0 of 28.0 GiB", 8),
    "Linux": ({"mem": 13, "freemem": 1, "memhost": 15}, "13.0 of 15.0 GiB", 13),
    "stale report": ({"mem": 4, "freemem": 28}, "? of 15.0 GiB", None),
    "no report": ({"mem": 16, "memhost": 16}, "? of 15.0 GiB (16.0 GiB on the node)", None),
    "no report, version 8": ({"mem": 14}, "? of 15.0 GiB", None),
    "not ballooned": (
        {"mem": 33, "memhost": 33, "balloon": 32},
        "32.0 GiB configured, its process uses 33.0 GiB",
        None,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_the_details_say_what_a_vm_uses_of_its_current_size(ask, case):
    figures, cell, used = CASES[case]
    status = {key: size * GIB for key, size in ({"maxmem": 32, "balloon": 15} | figures).items()}
    answer = ask(
        set_machine("qemu/100", **{key: status.get(key) for key in ("maxmem", "mem", "memhost")}),
        set_response("/nodes/pve1/qemu/100/status/current", status | {"status": "running"}),
        tool="list_machines",
        name="100",
    )
    assert f" | {cell} | " in answer.text
    assert answer.data["machines"][0].get("memory_used") == (used and used * GIB)


def test_a_figure_from_before_the_balloon_grew_is_not_shown(ask):
    status = {"status": "running", "balloon": 15 * GIB, "mem": 13 * GIB, "freemem": GIB}
    answer = ask(
        set_machine("qemu/100", maxmem=32 * GIB, mem=16 * GIB, memhost=None),
        set_response("/nodes/pve1/qemu/100/status/current", status),
        tool="list_machines",
        name="100",
    )
    assert " | ? of 15.0 GiB | " in answer.text
