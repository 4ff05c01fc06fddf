"""What the tools say about a node whose RRD rows end at 16:30. Each answer passes every check.

The node runs VM 100 (web-00), which stays off after a boot. The client connects to pve1.
"""

from random import Random

import pytest

from tests.truth.calls import Call, find_faults, make_call
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import (
    DAY,
    FOREVER,
    HA,
    HOUR,
    MINUTE,
    ROOT,
    BackupJob,
    Fact,
    History,
    Node,
    Span,
    Verb,
)
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api
from tests.truth.proxmox.replay import Loss


def at(hour, minute=0):
    """Return a time on the day of the loss, a Sunday."""
    return EARLIEST_NOW + hour * HOUR + minute * MINUTE


LOSS, RESET, NOW = at(16, 30), at(20, 11) + 10, at(22)
NO_LOSS = Loss()  # of responses
WEB = "VM 100 (web-00)"
DOUBT = "pve2 went down or lost contact without a shutdown"
CERTAIN = f"went down without a shutdown; {WEB} stopped then or just before."
UNCLEAN_BOOT = "WARNING: Node pve2 booted at 20:11 (2 h ago) without a prior shutdown"


def build_cluster(node="pve2", version=9, now=NOW, size=3):
    nodes = {f"pve{number + 1}": Node(f"pve{number + 1}") for number in range(size)}
    sim = Simulation(History(version, at(0) - 3 * DAY, now, nodes), Random(1))
    for other in nodes.values():
        node_actions.boot(sim, other)
    guest_actions.create(sim, node, "bob@pve", "qemu", starts=True).onboot = False
    return sim


def hang_card(sim, start=LOSS, reset=RESET):
    node = sim.history.nodes["pve2"]
    sim.schedule(start, node_actions.lose_contact_until_reset, node, reset - start)


def cut_power(sim, node="pve2", start=LOSS, end=RESET):
    seconds = FOREVER if end == FOREVER else end - start
    sim.schedule(start, node_actions.lose_power, sim.history.nodes[node], seconds)


def run_task(sim, time, node="pve2"):
    sim.schedule(time, lambda _: sim.end_task(sim.begin_task(node, "aptupdate", "", ROOT)))


@pytest.fixture
def ask(monkeypatch):
    """Provide a function that returns the overview, or with `name` a machine's details."""

    def ask(sim, name=None, period=None, loss=NO_LOSS):
        sim.run_until(sim.history.now)
        sim.history.facts.sort(key=lambda fact: fact.span.start)
        guest = next((guest for guest in sim.history.guests if guest.name == name), None)
        arguments = {"name": name} if name else {}
        if period:
            arguments |= {"since": str(period.start), "until": str(period.end)}
        tool = "list_machines" if name else "list_infrastructure"
        call = Call(tool, period, guest, loss, arguments)
        case = make_call(Api(sim.history), call, monkeypatch)
        assert find_faults(case) == []
        return case.answer

    return ask


def assert_no_doubt(ask, sim):
    for answer in ask(sim), ask(sim, "web-00"):
        assert "lost contact" not in answer.text
        assert "or later" not in answer.text


def test_a_node_that_is_still_cut_off_went_offline_and_its_guests_did_not_stop(ask):
    sim = build_cluster()
    cut_power(sim, end=FOREVER)  # the serving node has the same responses
    assert ask(sim).data["done"] == ["About 16:30 pve2 went offline without a shutdown."]
    (machine,) = ask(sim, "web-00").data["machines"]
    assert machine["status"] == "unknown"
    assert "off_since" not in machine


@pytest.mark.parametrize("cause", [hang_card, cut_power])
def test_a_reset_and_a_power_loss_get_the_words_that_are_true_for_both(ask, cause):
    sim = build_cluster()
    cause(sim)
    overview = ask(sim).data
    assert overview["done"][0] == f"About 16:30 {DOUBT}; {WEB} stopped at about 16:30 or later."
    assert overview["timeline"][0]["time"] == LOSS
    boot, stop = overview["attention"][:2]
    assert boot.startswith(UNCLEAN_BOOT)
    assert stop.startswith(
        f"NOTICE: {WEB} on pve2 stopped at about 16:30 (6 h ago) or later: went down with the "
        "node, or while the node reported no metrics; pve2 booted at 20:11 (2 h ago)."
    )
    details = ask(sim, "web-00")
    (machine,) = details.data["machines"]
    assert machine["off_since"] == LOSS
    assert machine["off_since_time"] == "about 16:30 (6 h ago) or later"
    assert "Stopped since about 16:30 (6 h ago) or later: went down with" in details.text


def test_a_period_between_the_last_row_and_the_boot_may_have_the_stop(ask):
    sim = build_cluster()
    hang_card(sim)
    (event,) = ask(sim, period=Span(at(18), at(19))).data["done"]
    assert event == (
        f"Between 16:29 and 20:11 {WEB} stopped without a Proxmox task, before or when node pve2 "
        "went down."
    )


@pytest.mark.parametrize(
    ("version", "now", "loss", "stop", "off_since"),
    [
        (8, NOW, "16:00 and 17:00", "at about 16:00", "16:30 (6 h ago), give or take 30 min"),
        (
            9,
            NOW + 2 * DAY,
            "Sun 16:00 and 17:00",
            "on Sun at about 16:00",
            "Sun 16:30 (2 days ago), give or take 30 min",
        ),
        (
            8,
            NOW + 2 * DAY,
            "Sun 13:00 and 19:00",
            "on Sun at about 13:00",
            "Sun 16:00 (2 days ago), give or take 3 h",
        ),
    ],
    ids=["version 8", "days later", "both"],
)
def test_coarse_rows_give_the_same_doubt_with_coarser_times(
    ask, version, now, loss, stop, off_since
):
    sim = build_cluster(version=version, now=now)
    hang_card(sim)
    events = ask(sim, period=Span(at(12), at(21))).data["done"]
    assert events[0] == f"Between {loss} {DOUBT}; {WEB} stopped {stop} or later."
    (machine,) = ask(sim, "web-00").data["machines"]
    assert machine["off_since_time"] == f"about {off_since}, or later"


@pytest.mark.parametrize(("version", "stop"), [(9, "16:30"), (8, "16:00")])
def test_a_task_after_the_last_row_gives_the_range_from_the_task_to_the_boot(ask, version, stop):
    sim = build_cluster(version=version)
    hang_card(sim)
    run_task(sim, at(18))
    assert ask(sim).data["done"][0] == (
        "Between 18:00 and 20:11 pve2 went down without a shutdown; "
        f"{WEB} stopped at about {stop} or later."
    )


def test_the_start_of_the_data_is_not_taken_for_the_last_row(ask):
    sim = build_cluster(now=at(26) + DAY - 30)
    hang_card(sim, reset=at(32))
    run_task(sim, at(26) + 90)  # in the first rows of the day's data
    event = ask(sim, period=Span(at(12), at(33))).data["done"][0]
    assert event.startswith("Between Mon 02:01 and 08:00 pve2 went down without a shutdown")


def test_such_a_task_counts_on_a_single_host_too(ask):
    sim = build_cluster("pve1", size=1)
    node = sim.history.nodes["pve1"]
    sim.schedule(LOSS, node_actions.lose_contact_until_reset, node, RESET - LOSS)  # pvestatd hangs
    run_task(sim, at(18), "pve1")
    assert ask(sim).data["done"][0] == (
        "Between 18:00 and 20:11 pve1 went down without a shutdown; "
        f"{WEB} stopped at about 16:30 or later."
    )


@pytest.mark.parametrize(
    ("now", "loss", "task_time", "span"),
    [
        (NOW + DAY // 2, at(16, 20), at(16, 5), "Sun 16:00 and 17:00"),
        (NOW + DAY // 2, at(16, 20), at(16, 25), "Sun 16:00 and 17:00"),
        (NOW + 2 * DAY, LOSS, at(18), "Sun 13:00 and 22:00"),
    ],
    ids=["before the loss", "in the last row", "in the first empty row"],
)
def test_a_task_in_a_coarse_row_does_not_date_the_loss_of_contact(ask, now, loss, task_time, span):
    sim = build_cluster(version=8, now=now)
    hang_card(sim, loss, at(32))
    run_task(sim, task_time)
    event = ask(sim, period=Span(at(12), at(33))).data["done"][0]
    assert event.startswith(f"Between {span} {DOUBT}")


@pytest.mark.parametrize("seconds", [70, 140, 160])
def test_the_node_and_its_guests_agree_on_whether_a_task_follows_the_last_row(ask, seconds):
    sim = build_cluster("pve1", size=1)
    sim.history.nodes["pve1"].disconnections.append(Span(LOSS, RESET))  # pvestatd hangs
    run_task(sim, LOSS + seconds, "pve1")
    cut_power(sim, "pve1", LOSS + seconds + 1)
    event = ask(sim).data["done"][0]
    assert event.startswith("Between") is event.endswith("or later.") is (seconds > 150)


@pytest.mark.parametrize("task_time", [at(12), LOSS - 20, LOSS + 20])
def test_a_task_before_or_at_the_last_row_keeps_the_time_of_that_row(ask, task_time):
    sim = build_cluster()
    hang_card(sim)
    run_task(sim, task_time)
    event = ask(sim).data["timeline"][0]
    assert DOUBT in event["text"]
    assert abs(event["time"] - LOSS) <= MINUTE


def test_a_task_at_the_last_row_of_a_single_host_raises_no_doubt(ask):
    sim = build_cluster("pve1", size=1)
    run_task(sim, LOSS + 10, "pve1")
    cut_power(sim, "pve1", LOSS + 20)
    assert ask(sim).data["done"][0] == f"About 16:31 pve1 {CERTAIN}"


def test_a_network_that_came_back_without_a_boot_is_no_event(ask):
    sim = build_cluster()
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, RESET))
    assert ask(sim).data["timeline"] == []


def test_the_tasks_of_a_clean_reboot_date_the_stops(ask):
    sim = build_cluster()
    node = sim.history.nodes["pve2"]
    node.disconnections.append(Span(LOSS, RESET + MINUTE))
    sim.schedule(RESET, node_actions.shut_down, node, 30)
    assert ask(sim).data["done"] == [f"20:11 pve2 rebooted; {WEB} was stopped."]
    assert ask(sim, "web-00").data["machines"][0]["off_since_time"] == "20:11 (2 h ago)"


def test_a_stop_in_a_gap_that_ended_is_not_dated_by_a_later_crash(ask):
    sim = build_cluster()
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, at(17)))
    sim.schedule(at(16, 45), guest_actions.exit_without_task, sim.history.guests[0])
    cut_power(sim, start=at(19))
    (machine,) = ask(sim, "web-00").data["machines"]
    assert machine["off_since_time"] == "about 16:30 (6 h ago), give or take 31 min"


def test_a_guest_without_a_stop_task_did_not_run_until_a_clean_reboot(ask):
    sim = build_cluster()
    node = sim.history.nodes["pve2"]
    node.disconnections.append(Span(LOSS, RESET + MINUTE))
    sim.schedule(at(18), guest_actions.exit_without_task, sim.history.guests[0])
    sim.schedule(RESET, node_actions.shut_down, node, 30)
    (machine,) = ask(sim, "web-00").data["machines"]
    assert machine["off_since_time"] == "about 16:30 (6 h ago), give or take 4 h"


def test_a_node_that_was_back_within_ten_minutes_went_down(ask):
    sim = build_cluster()
    cut_power(sim, end=LOSS + 9 * MINUTE)
    assert ask(sim).data["done"][0] == f"About 16:30 pve2 {CERTAIN}"
    assert_no_doubt(ask, sim)


def test_a_node_that_was_back_after_ten_minutes_may_have_lost_contact(ask):
    sim = build_cluster()
    cut_power(sim, end=LOSS + 11 * MINUTE)
    assert DOUBT in ask(sim).text


def add_ha_guest(sim, node="pve2"):
    guest = guest_actions.create(sim, node, "bob@pve", "qemu", starts=True)
    guest.ha_state = "started"
    return guest


def test_a_node_whose_guest_ha_recovered_went_down(ask):
    sim = build_cluster()
    add_ha_guest(sim)
    cut_power(sim)
    assert ask(sim).data["done"][0] == (
        f"About 16:30 pve2 went down without a shutdown; {WEB}, VM 101 (db-01) stopped then or "
        "just before."
    )
    assert_no_doubt(ask, sim)


def test_a_failed_migration_does_not_hide_a_later_recovery(ask):
    sim = build_cluster()
    guest = add_ha_guest(sim)
    sim.time = at(9)
    with sim.guest_task(guest, "migrate", ROOT, "migration aborted"):
        sim.wait(5, 5)
    sim.record(Verb.MIGRATE, guest, at(9), ROOT, succeeded=False)
    cut_power(sim)
    assert "About 16:30 pve2 went down without a shutdown" in ask(sim).text


def test_a_migration_that_failed_only_in_its_clean_up_has_moved_the_guest(ask):
    sim = build_cluster()
    guest = add_ha_guest(sim, "pve3")
    sim.time = at(9)
    guest_actions.migrate(sim, guest, HA, "pve2")
    (migration,) = (task for task in sim.history.tasks if task.type == "qmigrate")
    migration.status = "migration problems"
    sim.history.facts.append(Fact(Verb.MIGRATE, migration.span, "pve3", guest, HA, False))
    cut_power(sim)
    assert "About 16:30 pve2 went down without a shutdown" in ask(sim).text


def test_a_restart_by_ha_on_another_node_proves_no_fencing(ask):
    sim = build_cluster()
    sim.schedule(LOSS + 2 * MINUTE, guest_actions.exit_without_task, add_ha_guest(sim, "pve3"))
    hang_card(sim)
    assert DOUBT in ask(sim).text


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_migration_just_before_the_loss_proves_no_fencing(ask, is_restarted):
    sim = build_cluster(version=8)
    guest = add_ha_guest(sim)
    if is_restarted:
        sim.schedule(at(16, 32), guest_actions.exit_without_task, guest)
    sim.schedule(at(16, 40), guest_actions.migrate, guest, HA, "pve3")
    hang_card(sim, at(16, 50))
    assert "or later" in ask(sim, "web-00").data["machines"][0]["off_since_time"]


def test_a_guest_that_root_moved_by_hand_proves_no_fencing(ask):
    sim = build_cluster()
    guest = guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True)
    cut_power(sim)
    sim.schedule(LOSS + 5 * MINUTE, Simulation.move, guest, "pve3")
    sim.schedule(LOSS + 5 * MINUTE, guest_actions.start, guest, ROOT)
    assert DOUBT in ask(sim).text


def test_the_start_on_the_target_of_a_failed_migration_proves_no_fencing(ask):
    sim = build_cluster()
    guest = add_ha_guest(sim, "pve3")
    sim.time = at(9)
    with sim.guest_task(guest, "migrate", ROOT, "migration aborted"):
        sim.wait(2, 2)
        sim.end_task(sim.begin_task("pve2", "qmstart", guest.vm_id, ROOT))
        sim.wait(5, 5)
    sim.record(Verb.MIGRATE, guest, at(9), ROOT, succeeded=False)
    hang_card(sim)
    sim.schedule(LOSS + 2 * MINUTE, guest_actions.migrate, guest, HA, "pve1")
    assert DOUBT in ask(sim).text


def test_the_start_of_a_guest_that_was_stopped_on_the_node_proves_no_fencing(ask):
    sim = build_cluster()
    guest = add_ha_guest(sim)
    sim.schedule(at(9), guest_actions.stop, guest, "bob@pve")
    sim.schedule(at(10), Simulation.move, guest, "pve3")  # HA moves a stopped guest without a task
    hang_card(sim)
    sim.schedule(LOSS + 2 * MINUTE, guest_actions.start, guest, "bob@pve")
    assert DOUBT in ask(sim).text


def test_a_later_recovery_does_not_settle_an_earlier_loss(ask):
    sim = build_cluster()
    hang_card(sim, at(9), at(10))
    sim.schedule(at(12), add_ha_guest)
    cut_power(sim)
    assert ask(sim).data["done"][0].startswith(f"About 09:00 {DOUBT}")


def test_an_earlier_recovery_does_not_settle_a_later_loss(ask):
    sim = build_cluster()
    add_ha_guest(sim)
    cut_power(sim, start=at(9), end=at(10))
    hang_card(sim)
    losses = [event for event in ask(sim).data["done"] if "pve2 went down" in event]
    assert losses[0].startswith("About 09:00 pve2 went down without a shutdown")
    assert losses[1] == f"About 16:30 {DOUBT}."


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("serving_boot", [LOSS + 70, at(18), RESET - MINUTE, RESET, at(21)])
def test_a_power_cut_that_took_the_serving_node_too_is_no_lost_contact(ask, version, serving_boot):
    sim = build_cluster(version=version)
    sim.schedule(at(9), node_actions.shut_down, sim.history.nodes["pve1"], 30)
    cut_power(sim)
    cut_power(sim, "pve1", end=serving_boot)
    assert "pve2 went down without a shutdown" in ask(sim).text
    assert_no_doubt(ask, sim)


def test_a_shutdown_or_an_unrelated_crash_of_the_serving_node_leaves_the_doubt(ask):
    sim = build_cluster()
    cut_power(sim, "pve1", at(9), at(10))
    sim.schedule(at(16), node_actions.shut_down, sim.history.nodes["pve1"], HOUR)
    hang_card(sim)
    cut_power(sim, "pve1", at(18), at(19))
    assert DOUBT in ask(sim).text


@pytest.mark.parametrize("size", [1, 3], ids=["single host", "serving node"])
def test_the_node_that_we_connect_to_went_down(ask, size):
    sim = build_cluster("pve1", size=size)
    cut_power(sim, "pve1")
    assert ask(sim).data["done"][0] == f"About 16:30 pve1 {CERTAIN}"
    assert ask(sim, "web-00").data["machines"][0]["off_since_time"] == "about 16:30 (6 h ago)"
    assert_no_doubt(ask, sim)


@pytest.mark.parametrize(("node", "size"), [("pve1", 1), ("pve2", 3)])
def test_without_the_clusters_status_only_a_single_host_is_certain(ask, node, size):
    sim = build_cluster(node, size=size)
    cut_power(sim, node)
    text = ask(sim, loss=Loss("^/cluster/status$", 1)).text
    assert f"About 16:30 {node} went down " in text
    assert ("lost contact" in text) is (size > 1)


def test_two_nodes_on_one_line_have_the_earlier_time_of_their_stops(ask):
    sim = build_cluster()
    guest_actions.create(sim, "pve3", "bob@pve", "qemu", starts=True)
    hang_card(sim)
    cut_power(sim, "pve3", LOSS + MINUTE)
    assert ask(sim).data["done"][0].endswith("VM 101 (db-01) stopped at about 16:30 or later.")


def test_a_certain_crash_and_a_doubtful_one_do_not_share_a_line(ask):
    sim = build_cluster()
    guest_actions.create(sim, "pve3", "bob@pve", "qemu", starts=True)
    hang_card(sim)
    cut_power(sim, "pve3", end=LOSS + 9 * MINUTE)
    events = " ".join(ask(sim).data["done"])
    assert f"About 16:30 {DOUBT}" in events
    assert "About 16:30 pve3 went down without a shutdown" in events


@pytest.mark.parametrize("task_time", [at(12), at(18)])
def test_the_node_of_a_missed_backup_was_offline(ask, task_time):
    sim = build_cluster()
    sim.history.job = BackupJob(19, "snapshot", ())
    for due in at(19) - DAY, at(19):
        sim.schedule(due + 2, backups.run_job)
    hang_card(sim)
    run_task(sim, task_time)
    assert "pve2 was offline at the due time." in ask(sim).text
