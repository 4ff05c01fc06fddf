"""Test that the advice on a reboot names the guests that need too long to shut down."""

import pytest

from tests.support.events import add_task_at
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.periods import list_section
from tests.support.replay import record_requests
from tests.support.tasks import DAY, HOUR

TIMEOUT_ERROR = "VM quit/powerdown failed - got timeout"
LOCK_ERROR = "can't lock file '/var/lock/qemu-server/lock-100.conf' - got timeout"
UNDER_HA = set_machine("qemu/100", hastate="started")


def add_shutdown(seconds, type_="qmshutdown", days_ago=9, vm_id=100, **options):
    return add_task_at(-days_ago * DAY, type_, vm_id, seconds=seconds, **options)


def set_startup(value, machine="qemu/100"):
    path = f"/nodes/pve1/{machine}/config?current=1"
    return lambda recorded: ensure_response(recorded, path)["data"].update(startup=value)


def set_policy(policy):
    return set_response("/cluster/options", {"ha": {"shutdown_policy": policy}})


def add_retry(pause, seconds=20, **options):
    """Add a shutdown that begins `pause` seconds after the end of LONG_FAILURE."""
    return add_task_at(-9 * DAY + 600 + pause, "qmshutdown", 100, seconds=seconds, **options)


SLOW = add_shutdown(300)
LONG_FAILURE = add_shutdown(600, status=TIMEOUT_ERROR)


@pytest.fixture
def list_risks(ask):
    def list_risks(*overrides):
        advice = list_section(ask(*overrides, tool="list_machines", node="pve1"), "If pve1")
        assert advice
        return [line for line in advice if "may force off" in line]

    return list_risks


@pytest.mark.parametrize(("policy", "count"), [("conditional", 1), ("migrate", 0)])
def test_in_maintenance_only_the_policy_migrate_spares_a_slow_guest(list_risks, policy, count):
    maintenance = set_resource("node/pve1", hastate="maintenance")
    assert len(list_risks(SLOW, UNDER_HA, maintenance, set_policy(policy))) == count


def test_a_slow_guest_is_named_with_both_times(list_risks):
    (risk,) = list_risks(SLOW)
    assert risk == (
        "Rebooting pve1 may force off a machine, which can lose data: VM 100 (web) would get 3 min "
        "to shut down, but its shutdown task on 2026-12-08 at 18:00 took 5 min. Ask the user how "
        "to shut it down cleanly."
    )


def test_that_needs_no_request(list_risks, monkeypatch):
    urls = record_requests(monkeypatch)
    list_risks(add_shutdown(20))
    usual = sorted(urls)
    urls.clear()
    assert list_risks(SLOW)
    assert sorted(urls) == usual


NAMED = {
    "exactly at the limit": ([add_shutdown(180)], "3 min", "took 3 min, and may have ended in a"),
    "as long as a kill": ([add_shutdown(195)], "3 min", "15 s, and may have ended in a"),
    "longer than a kill": ([add_shutdown(196)], "3 min", "took 3 min 16 s. Ask"),
    "a second request when it was off": ([SLOW, add_shutdown(0, days_ago=8)], "3 min", "5 min"),
    "a second request that waited": (
        [SLOW, add_task_at(-9 * DAY + 292, "qmshutdown", 100, seconds=9)],
        "3 min",
        "took 5 min",
    ),
    "a shorter down=": ([add_shutdown(45), set_startup("order=1,down=30")], "30 s", "took 45 s"),
    "down=0": ([add_shutdown(5), set_startup("down=0")], "0 s", "took 5 s"),
    "HA ignores down=": ([SLOW, UNDER_HA, set_startup("down=900")], "1 min", "took 5 min"),
    "HA's policy is unknown": (
        [SLOW, UNDER_HA, set_response("/cluster/options", None, 500, "got timeout")],
        "1 min",
        "took 5 min",
    ),
    "a failure is no kill": ([add_shutdown(180, status=TIMEOUT_ERROR)], "3 min", "3 min. Ask"),
    "nor is a VM's reboot": ([add_shutdown(180, "qmreboot")], "3 min", "took 3 min. Ask"),
    "a timeout": ([add_shutdown(600, status=TIMEOUT_ERROR)], "3 min", "failed after 10 min"),
    "a VM's reboot": ([add_shutdown(240, "qmreboot")], "3 min", "its reboot task on"),
    "a container": ([add_shutdown(200, "vzshutdown", vm_id=200)], "3 min", "CT 200 (ct)"),
    "on its former node": ([add_shutdown(300, node="pve2")], "3 min", "took 5 min"),
    "a short failure since": (
        [SLOW, add_shutdown(60, days_ago=2, status=TIMEOUT_ERROR)],
        "3 min",
        "took 5 min",
    ),
    "a quick retry": ([LONG_FAILURE, add_retry(180)], "3 min", "failed after 10 min"),
    "a quick retry of a failed retry": (
        [LONG_FAILURE, add_retry(100, 60, status=TIMEOUT_ERROR), add_retry(200)],
        "3 min",
        "failed after 10 min",
    ),
    "a quick retry of a container's long, failed reboot": (
        [
            add_shutdown(200, "vzshutdown", 9, 200),
            add_shutdown(100, "vzreboot", 2, 200, status="interrupted by signal"),
            add_task_at(-2 * DAY + 105, "vzshutdown", 200, seconds=20),
        ],
        "3 min",
        "took 3 min 20 s",
    ),
    "a container's reboot may have killed it since": (
        [add_shutdown(200, "vzshutdown", 9, 200), add_shutdown(63, "vzreboot", 2, 200)],
        "3 min",
        "took 3 min 20 s",
    ),
    "a forced stop since": ([SLOW, add_shutdown(2, "qmstop", days_ago=2)], "3 min", "took 5 min"),
    "a running shutdown": ([SLOW, add_task_at(HOUR, "qmshutdown", 100, status=None)], "3 min", "5"),
    "a container's long reboot since": (
        [add_shutdown(200, "vzshutdown", 9, 200), add_shutdown(400, "vzreboot", 2, 200)],
        "3 min",
        "took 3 min 20 s",
    ),
}


@pytest.mark.parametrize("state", NAMED)
def test_a_task_that_reached_the_limit_names_its_guest(list_risks, state):
    overrides, limit, words = NAMED[state]
    (risk,) = list_risks(*overrides)
    assert f"would get {limit} to shut down" in risk
    assert words in risk


QUIET = {
    "just within the limit": [add_shutdown(179)],
    "a longer down=": [SLOW, set_startup("down=600")],
    "a quick shutdown since": [SLOW, add_shutdown(20, days_ago=2)],
    "a quick shutdown too late for a retry": [LONG_FAILURE, add_retry(181)],
    "a quick shutdown after a retry": [LONG_FAILURE, add_retry(5), add_shutdown(20, "qmreboot", 2)],
    "a container's quick reboot since": [
        add_shutdown(200, "vzshutdown", 9, 200),
        add_shutdown(20, "vzreboot", 2, 200),
    ],
    "an instant shutdown after a start": [
        SLOW,
        add_task_at(-8 * DAY, "qmstart", 100),
        add_shutdown(1, days_ago=2),
    ],
    "an instant shutdown long after a failed one": [
        add_shutdown(600, status=TIMEOUT_ERROR),
        add_task_at(-8 * DAY, "qmstart", 100),
        add_shutdown(60, days_ago=3, status=TIMEOUT_ERROR),
        add_shutdown(1, days_ago=2),
    ],
    "a container with down=0": [
        add_shutdown(300, "vzshutdown", vm_id=200),
        set_startup("down=0", "lxc/200"),
    ],
    "a container's long reboot": [add_shutdown(400, "vzreboot", vm_id=200)],
    "a wait for the lock": [add_shutdown(10, status=LOCK_ERROR), set_startup("down=5")],
    "a task that died with its node": [add_shutdown(HOUR, status="unexpected status")],
    "a container under HA": [
        add_shutdown(300, "vzshutdown", vm_id=200),
        set_machine("lxc/200", hastate="started"),
    ],
    "stopped": [add_shutdown(300, days_ago=1, vm_id=101)],
    "paused": [SLOW, set_resource("qemu/100", status="paused")],
    "HA would migrate it": [SLOW, UNDER_HA, set_policy("migrate")],
    "it is migrating": [SLOW, set_machine("qemu/100", lock="migrate")],
    "an unread configuration": [
        SLOW,
        set_response("/nodes/pve1/qemu/100/config?current=1", None, 500, "got timeout"),
    ],
    "an earlier VM with its ID": [SLOW, add_task_at(-8 * DAY, "qmdestroy", 100)],
    "an earlier container with its ID": [add_shutdown(300, "vzshutdown")],
    "on another node": [add_shutdown(300, vm_id=300, node="pve2")],
}


@pytest.mark.parametrize("state", QUIET)
def test_other_guests_are_not_named(list_risks, state):
    assert not list_risks(*QUIET[state])


def test_several_guests_share_a_line_that_names_all(list_risks, monkeypatch):
    monkeypatch.setattr("src.reports.machines.reboot.slow_shutdowns.MAX_NAMES", 2)
    (risk,) = list_risks(*(add_shutdown(300, vm_id=vm_id) for vm_id in (100, 103, 112)))
    assert risk.startswith("Rebooting pve1 may force off 3 machines, which can lose data: VM 100")
    assert "took 5 min; VM 103 (pausable) would get 3 min" in risk
    assert risk.endswith(
        "; a task of VM 112 (agentok) reached the limit too. Ask the user how to shut them down "
        "cleanly."
    )


def disarm_ha(mode):
    fields = {"type": "fencing", "armed-state": "disarmed", "resource_mode": mode}
    return set_row("/cluster/ha/status/current", "id", "fencing", **fields)


FROZEN_BY_HA = [set_machine(name, hastate="freeze") for name in ("qemu/100", "qemu/112", "lxc/200")]


@pytest.mark.parametrize(
    "overrides",
    [[], [SLOW], [UNDER_HA, set_policy("migrate")], [set_machine("qemu/101", hastate="freeze")]],
    ids=["no shutdown on record", "slow", "not frozen yet", "another is stopped"],
)
def test_a_disarmed_ha_gives_its_running_guests_no_time_to_shut_down(list_risks, overrides):
    (risk,) = list_risks(disarm_ha("freeze"), *FROZEN_BY_HA, *overrides)
    assert risk == (
        "HA is disarmed, so rebooting pve1 may force off VM 100 (web), VM 112 (agentok), CT 200 "
        "(ct), which can lose data. First shut each down from its own operating system."
    )


@pytest.mark.parametrize(
    "overrides",
    [FROZEN_BY_HA, [*FROZEN_BY_HA, disarm_ha("ignore")], [disarm_ha("freeze")]],
    ids=["HA is armed", "HA ignores its machines", "HA does not manage it"],
)
def test_other_containers_are_not_forced_off(list_risks, overrides):
    assert not list_risks(*overrides)


@pytest.mark.parametrize(
    ("overrides", "limit"),
    [
        (FROZEN_BY_HA, "1 min"),
        ([*FROZEN_BY_HA, disarm_ha("ignore")], "3 min"),
        ([disarm_ha("freeze")], "3 min"),
    ],
    ids=["HA is armed", "HA ignores its machines", "HA does not manage it"],
)
def test_other_vms_keep_their_time_to_shut_down(list_risks, overrides, limit):
    (risk,) = list_risks(SLOW, *overrides)
    assert f"VM 100 (web) would get {limit} to shut down" in risk


@pytest.mark.parametrize("policy", ["conditional", "failover", "migrate"])
def test_a_disarmed_ha_neither_stops_nor_moves_a_vm_that_was_added_since(ask, policy):
    state = disarm_ha("freeze"), UNDER_HA, set_policy(policy)
    advice = " ".join(list_section(ask(*state, tool="list_machines", node="pve1"), "If pve1"))
    assert "may force off VM 100 (web)" in advice
    assert "HA will not move or restart VM 100 (web)" in advice
    assert "shutdown_policy" not in advice
