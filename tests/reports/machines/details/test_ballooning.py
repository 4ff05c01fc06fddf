"""Test the memory figures in the details of a ballooned VM of 32 GiB."""

import pytest

from tests.support.overrides import set_machine, set_resource, set_response, set_row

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


def set_balloon(vm="qemu/100", node="pve1", **figures):
    status = {key: size * GIB for key, size in ({"maxmem": 32, "balloon": 15} | figures).items()}
    return (
        set_machine(vm, maxmem=32 * GIB),
        set_response(f"/nodes/{node}/{vm}/status/current", status | {"status": "running"}),
    )


@pytest.mark.parametrize(
    ("figures", "period", "has_note"),
    [
        ({"mem": 31, "freemem": 1}, {"since": "1d"}, True),
        ({"mem": 31, "freemem": 1}, {}, False),
        ({"mem": 13, "freemem": 1}, {"since": "1d"}, False),
        ({"mem": 14.0625, "freemem": 1}, {"since": "1d"}, False),
        ({"mem": 16}, {"since": "1d"}, False),
    ],
    ids=["Windows", "no period", "Linux", "Linux while it shrinks", "no report"],
)
def test_a_period_says_that_windows_counts_its_balloon_as_used(ask, figures, period, has_note):
    notes = ask(*set_balloon(**figures), tool="list_machines", name="100", **period).data["notes"]
    note = "VM 100 (web) was ballooned down from 32.0 GiB of memory."
    if has_note:
        note += (
            " Windows counts memory that ballooning has taken as used, so its past figures can "
            "overstate its need."
        )
    assert note in notes


PVESTATD_IS_DEAD = (
    set_row("/nodes", "node", "pve2", status="unknown"),
    set_resource("qemu/300", status="unknown", maxmem=None),
)


@pytest.mark.parametrize("balloon", [15, 32])
@pytest.mark.parametrize("faults", [(), PVESTATD_IS_DEAD], ids=["report", "no report"])
def test_the_advice_on_a_reboot_has_the_configured_size(ask, balloon, faults):
    state = set_balloon("qemu/300", "pve2", balloon=balloon)
    text = ask(*state, *faults, tool="list_machines", node="pve2").text
    assert "as measured on the node (configured: 32.0 GiB)." in text
