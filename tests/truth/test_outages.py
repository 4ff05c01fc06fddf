"""What the tools say about a node whose RRD rows end at 16:30. Each answer passes every check.

The node runs VM 100 (web-00), which stays off after a boot. The client connects to pve1.
"""

from random import Random

import pytest

from tests.support.replay import record_requests
from tests.truth.calls import find_faults, finish_and_call
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import (
    DAY,
    FOREVER,
    HOUR,
    MINUTE,
    ROOT,
    BackupJob,
    History,
    Node,
    Span,
)
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.replay import Loss


def at(hour, minute=0):
    """Return a time on the day of the loss, a Sunday."""
    return EARLIEST_NOW + hour * HOUR + minute * MINUTE


LOSS, RESET, NOW = at(16, 30), at(20, 11) + 10, at(22)
AFTERNOON = Span(at(12), at(21))
NO_LOSS = Loss()  # of responses
WEB = "VM 100 (web-00)"
ENDED = f"the metrics of pve2 and of its guest {WEB} ended"
ANY_CAUSE = "as after a crash, a power failure or a lost network"
MEASUREMENT = f"About 16:30 {ENDED}, {ANY_CAUSE}."
RANGE = "between 16:30 and 20:11 (6 h to 2 h ago)"
OWN_STOP = f"{WEB} stopped without a Proxmox task, before or when node pve2 went down."
CERTAIN = f"went down without a shutdown on record; {WEB} stopped then or just before."
UNCLEAN = "without a prior shutdown on record, as after a crash, reset or power failure"


def build_cluster(node="pve2", version=9, now=NOW, size=3, start=EARLIEST_NOW - 3 * DAY):
    nodes = {f"pve{number + 1}": Node(f"pve{number + 1}") for number in range(size)}
    sim = Simulation(History(version, start, now, nodes), Random(1))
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


def run_task(sim, time, node="pve2", seconds=5, status="OK"):
    def begin(_):
        task = sim.begin_task(node, "aptupdate", "", ROOT)
        sim.schedule(time + seconds, Simulation.end_task, task, status)

    sim.schedule(time, begin)


@pytest.fixture
def ask(monkeypatch):
    """Provide a function that returns the overview, or with `name` a machine's details."""

    def ask(sim, name=None, period=None, loss=NO_LOSS):
        case = finish_and_call(sim, monkeypatch, name, period, loss)
        assert find_faults(case) == []
        return case.answer

    return ask


def assert_range(ask, sim, times=RANGE):
    """Assert that the finding and the row of VM 100 give the same range for its stop."""
    details = ask(sim, "web-00")
    (machine,) = details.data["machines"]
    assert machine["off_since_time"] == f"some time {times}"
    assert f"Stopped since some time {times}" in details.text
    for answer in details, ask(sim):
        assert f"{WEB} on {machine['node']} stopped {times}: " in answer.text


def test_a_node_that_was_back_within_ten_minutes_went_down(ask):
    sim = build_cluster()
    cut_power(sim, end=LOSS + 10 * MINUTE)
    assert ask(sim).data["done"][0] == f"About 16:30 pve2 {CERTAIN}"
    assert ask(sim, "web-00").data["machines"][0]["off_since_time"] == "about 16:30 (6 h ago)"


def test_a_node_that_was_back_after_ten_minutes_gets_the_measurement(ask):
    sim = build_cluster()
    cut_power(sim, end=LOSS + 11 * MINUTE + 10)
    assert ask(sim).data["done"][0] == MEASUREMENT
    assert_range(ask, sim, "between 16:30 and 16:41 (5 h ago)")


@pytest.mark.parametrize("cause", [hang_card, cut_power])
def test_a_reset_and_a_power_loss_get_the_words_that_are_true_for_both(ask, cause):
    sim = build_cluster()
    cause(sim)
    overview = ask(sim).data
    assert overview["done"] == [MEASUREMENT, f"20:11 pve2 booted {UNCLEAN}."]
    assert overview["timeline"][0]["time"] == LOSS
    boot, stop = overview["attention"][:2]
    assert boot.startswith(f"WARNING: Node pve2 booted at 20:11 (2 h ago) {UNCLEAN}.")
    assert stop.startswith(
        f"NOTICE: {WEB} on pve2 stopped {RANGE}: went down with the node, or while the node "
        "reported no metrics; pve2 booted at 20:11 (2 h ago)."
    )
    assert ask(sim, "web-00").data["machines"][0]["off_since"] == LOSS
    assert_range(ask, sim)


def test_the_history_of_a_guest_that_stayed_off_has_the_range(ask):
    sim = build_cluster()
    hang_card(sim)
    assert [event["text"] for event in ask(sim, "web-00").data["timeline"][-3:]] == [
        f"Today at about 16:30 {ENDED}, {ANY_CAUSE}.",
        f"Between today 16:30 and 20:11 {OWN_STOP}",
        f"Today 20:11 pve2 booted {UNCLEAN}.",
    ]


def test_a_range_stays_unconfirmed_if_another_node_may_have_the_stop_task(ask):
    sim = build_cluster()
    sim.history.tasks = [task for task in sim.history.tasks if task.id != "100"]
    hang_card(sim)
    loss = Loss("^/nodes/pve3/tasks$|^/cluster/tasks$", 1)
    (machine,) = ask(sim, "web-00", loss=loss).data["machines"]
    assert machine["off_since_time"] == f"some time {RANGE}, unconfirmed"


@pytest.mark.parametrize(
    ("size", "causes"),
    [(3, ANY_CAUSE), (1, "as after a crash or power failure")],
    ids=["serving node", "single host"],
)
def test_the_node_that_we_connect_to_gets_the_measurement_too(ask, size, causes):
    sim = build_cluster("pve1", size=size)
    cut_power(sim, "pve1")
    event = ask(sim).data["done"][0]
    assert event == f"About 16:30 the metrics of pve1 and of its guest {WEB} ended, {causes}."
    assert_range(ask, sim)


def test_the_measurement_names_the_guests_that_ha_recovered(ask):
    sim = build_cluster()
    guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True).ha_state = "started"
    cut_power(sim)
    assert ask(sim).data["done"][0] == (
        f"About 16:30 the metrics of pve2 and of its guests {WEB}, VM 101 (db-01) ended, "
        f"{ANY_CAUSE}."
    )
    assert_range(ask, sim)


def test_many_guests_are_only_counted(ask):
    sim = build_cluster()
    for _ in range(10):
        guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True)
    cut_power(sim)
    assert "the metrics of pve2 and of 11 machines ended" in ask(sim).text


@pytest.mark.parametrize(("delay", "times"), [(0, "16:30"), (MINUTE, "16:30 to 16:31")])
def test_several_nodes_share_a_line(ask, delay, times):
    sim = build_cluster(size=5)
    guest_actions.create(sim, "pve3", "bob@pve", "qemu", starts=True)
    hang_card(sim)
    cut_power(sim, "pve3", LOSS + delay)
    assert ask(sim).data["done"][0] == (
        f"About {times} the metrics of pve2, pve3 and of their guests {WEB}, VM 101 (db-01) ended, "
        f"{ANY_CAUSE}."
    )


def test_a_power_cut_that_took_the_serving_node_too_is_one_line(ask):
    sim = build_cluster()
    cut_power(sim)
    cut_power(sim, "pve1")
    assert ask(sim).data["done"][0].startswith("About 16:30 the metrics of pve1, pve2 and of")
    assert_range(ask, sim)


def test_a_quick_boot_and_a_measurement_do_not_share_a_line(ask):
    sim = build_cluster()
    guest_actions.create(sim, "pve3", "bob@pve", "qemu", starts=True)
    hang_card(sim)
    cut_power(sim, "pve3", end=LOSS + 9 * MINUTE)
    events = " ".join(ask(sim).data["done"])
    assert MEASUREMENT in events
    assert "About 16:30 pve3 went down without a shutdown" in events


@pytest.mark.parametrize(
    ("start", "seconds", "status", "proof"),
    [
        (at(18), 5, "OK", "18:00 (it began a task)"),
        (at(16), 2 * HOUR, "OK", "18:00 (it finished a task)"),
        (at(17), HOUR, "WARNINGS: 1", "18:00 (it finished a task)"),
    ],
)
def test_a_task_after_the_last_row_proves_that_the_node_still_ran(
    ask, start, seconds, status, proof
):
    sim = build_cluster()
    hang_card(sim)
    run_task(sim, at(16, 45))
    run_task(sim, start, seconds=seconds, status=status)
    assert ask(sim).data["done"][0] == (
        f"About 16:30 {ENDED}, but the node still ran at {proof}, as after a lost network."
    )
    assert_range(ask, sim)


def test_such_a_task_counts_before_a_quick_boot_too(ask):
    sim = build_cluster()
    hang_card(sim, reset=LOSS + 8 * MINUTE)
    run_task(sim, LOSS + 5 * MINUTE)
    assert f"About 16:30 {ENDED}, but the node still ran at 16:35" in ask(sim).text
    assert_range(ask, sim, "between 16:30 and 16:38 (5 h ago)")


def test_a_single_host_that_still_ran_has_lost_no_network(ask):
    sim = build_cluster("pve1", size=1)
    node = sim.history.nodes["pve1"]
    sim.schedule(LOSS, node_actions.lose_contact_until_reset, node, RESET - LOSS)  # pvestatd hangs
    run_task(sim, at(18), "pve1")
    assert ask(sim).data["done"][0] == (
        f"About 16:30 the metrics of pve1 and of its guest {WEB} ended, but the node still ran at "
        "18:00 (it began a task)."
    )


@pytest.mark.parametrize(("seconds", "is_proof"), [(70, False), (160, True)])
def test_the_node_and_its_guests_agree_on_whether_a_task_follows_the_last_row(
    ask, seconds, is_proof
):
    sim = build_cluster()
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, LOSS + 5 * MINUTE))
    run_task(sim, LOSS + seconds, seconds=1)
    cut_power(sim, start=LOSS + seconds + 2, end=LOSS + 5 * MINUTE + 10)
    text = ask(sim).text
    assert ("the node still ran" in text) is is_proof
    assert ("stopped between 16:30 and 16:35" in text) is is_proof


@pytest.mark.parametrize("task_time", [at(12), LOSS - 20, LOSS + 20])
def test_a_task_before_or_at_the_last_row_proves_nothing(ask, task_time):
    sim = build_cluster()
    hang_card(sim)
    run_task(sim, task_time)
    assert ask(sim).data["done"][0] == MEASUREMENT


@pytest.mark.parametrize(
    ("start", "ending"),
    [(at(16), ANY_CAUSE), (at(18), "but the node still ran at 18:00 (it began a task)")],
)
def test_only_the_start_of_an_interrupted_task_counts(ask, start, ending):
    sim = build_cluster()
    sim.schedule(start, backups.begin_endless_backup, sim.history.guests[0], "bob@pve")
    hang_card(sim)
    assert f"About 16:30 {ENDED}, {ending}" in ask(sim).text
    assert_range(ask, sim)


def test_a_task_that_has_its_end_after_the_boot_proves_nothing_even_with_ok(ask):
    sim = build_cluster()
    run_task(sim, at(16), seconds=RESET + 20 - at(16))  # its log was complete
    cut_power(sim)
    assert ask(sim).data["done"][0] == MEASUREMENT


def test_the_weeks_data_has_a_last_row_that_is_older_than_a_day(ask):
    sim = build_cluster(now=at(58))
    hang_card(sim, reset=at(56))
    run_task(sim, at(52))
    assert ask(sim).data["done"][0] == (
        f"Between Sun 16:00 and 17:00 {ENDED}, but the node still ran today at 04:00 (it began a "
        "task), as after a lost network."
    )
    assert_range(ask, sim, "between Sun 16:00 and today 08:00 (42 h to 2 h ago)")


@pytest.mark.parametrize(
    ("loss", "timeframes"),
    [(at(50), ["day"]), (LOSS, ["day", "week"]), (at(58) - 8 * DAY, ["day", "week"])],
    ids=["hours", "a weekend", "over a week"],
)
def test_a_later_task_costs_at_most_the_weeks_data(ask, monkeypatch, loss, timeframes):
    sim = build_cluster(now=at(58), start=at(0) - 9 * DAY)
    hang_card(sim, loss, at(56))
    run_task(sim, at(52))
    urls = record_requests(monkeypatch)
    ask(sim)
    assert sorted({url.partition("timeframe=")[2] for url in urls if "/pve2/rrddata" in url}) == (
        timeframes
    )


def test_without_a_last_row_the_node_went_down_after_its_last_task(ask):
    sim = build_cluster(now=at(58), start=at(0) - 9 * DAY)
    hang_card(sim, at(58) - 8 * DAY, at(56))
    run_task(sim, at(52))
    assert (
        "Between 04:00 and 08:00 pve2 went down without a shutdown on record."
        in ask(sim).data["done"]
    )


@pytest.mark.parametrize(
    ("version", "now", "times", "stop"),
    [
        (8, NOW, "16:00 and 17:00", "16:00 and 20:11 (6 h to 2 h ago)"),
        (9, NOW + 2 * DAY, "Sun 16:00 and 17:00", "Sun 16:00 and 20:11 (2 days ago)"),
        (8, NOW + 2 * DAY, "Sun 13:00 and 19:00", "Sun 13:00 and 20:11 (2 days ago)"),
    ],
    ids=["version 8", "days later", "both"],
)
def test_coarse_rows_give_the_measurement_with_two_times(ask, version, now, times, stop):
    sim = build_cluster(version=version, now=now)
    hang_card(sim)
    events = ask(sim, period=AFTERNOON).data["done"]
    assert events[0] == f"Between {times} {ENDED}, {ANY_CAUSE}."
    assert_range(ask, sim, f"between {stop}")


def test_a_coarse_measurement_is_listed_after_the_nodes_tasks_of_that_time(ask):
    sim = build_cluster(version=8)
    other = guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True)
    sim.schedule(at(16, 20), guest_actions.stop, other, "bob@pve")
    hang_card(sim)
    assert ask(sim).data["done"][:2] == [
        "16:20 bob@pve shut down VM 101 (db-01).",
        f"Between 16:00 and 17:00 {ENDED}, {ANY_CAUSE}.",
    ]


@pytest.mark.parametrize(
    ("boot", "latest", "stop"),
    [
        (at(16, 33), "16:33", "16:33 (6 h to 5 h ago)"),
        (at(16, 50), "16:50", "16:50 (6 h to 5 h ago)"),
        (at(17, 9), "17:09", "17:09 (6 h to 5 h ago)"),
    ],
)
def test_with_coarse_rows_the_ten_minutes_count_from_the_latest_end(ask, boot, latest, stop):
    sim = build_cluster(version=8)
    cut_power(sim, end=boot + 10)
    event = ask(sim).data["done"][0]
    assert event.startswith(f"Between 16:00 and {latest} pve2 went down without a shutdown")
    assert_range(ask, sim, f"between 16:00 and {stop}")


def test_the_last_hours_finer_rows_do_not_give_the_row_another_range(ask):
    sim = build_cluster(version=8, now=at(17, 25))
    cut_power(sim, start=at(16, 35), end=at(17, 5) + 10)
    details = ask(sim, "web-00")
    assert "Between today 16:00 and 17:05 pve2 went down" in details.text
    assert details.data["machines"][0]["off_since"] == at(16, 35)
    assert_range(ask, sim, "between 16:00 and 17:05 (1 h to 19 min ago)")


def test_a_boot_that_leaves_no_row_does_not_repeat_the_measurement(ask):
    sim = build_cluster()
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, RESET))
    cut_power(sim, start=at(18), end=at(18) + 30)
    run_task(sim, at(19))
    cut_power(sim, start=RESET - 30)
    assert [event for event in ask(sim).data["done"] if "booted" not in event] == [
        MEASUREMENT,
        "Between 19:00 and 20:11 pve2 went down without a shutdown on record.",
    ]
    assert_range(ask, sim, "between 16:30 and 18:00 (6 h to 4 h ago)")


@pytest.mark.parametrize(
    ("start", "times", "ages"),
    [(at(18), "18:00 and 20:11", "4 h to 2 h"), (at(20, 5), "20:05 and 20:11", "2 h")],
)
def test_a_guest_that_was_started_after_the_last_row_has_its_own_event(ask, start, times, ages):
    sim = build_cluster()
    sim.schedule(at(12), guest_actions.stop, sim.history.guests[0], "bob@pve")
    hang_card(sim)
    sim.schedule(start, guest_actions.start, sim.history.guests[0], "bob@pve")
    events = ask(sim).data["done"]
    assert events[1].startswith("About 16:30 the metrics of pve2 ended, but the node still ran")
    assert events[3] == f"Between {times} {OWN_STOP}"
    assert_range(ask, sim, f"between {times} ({ages} ago)")


@pytest.mark.parametrize(
    ("period", "boot"),
    [
        (Span(at(16), at(17)), "; pve2 booted at 20:11 without a prior shutdown on record"),
        (Span(at(18), at(19)), "; pve2 booted at 20:11 without a prior shutdown on record"),
        (Span(at(19), at(21)), ""),
    ],
)
def test_a_period_with_a_part_of_the_gap_has_the_whole_event(ask, period, boot):
    sim = build_cluster()
    hang_card(sim)
    run_task(sim, at(17, 30))
    assert ask(sim, period=period).data["done"][0] == (
        f"About 16:30 {ENDED}, but the node still ran at 17:30 (it began a task), as after a lost "
        f"network{boot}."
    )
    assert f"Between 16:30 and 20:11 {OWN_STOP}" in ask(sim, "web-00", period).text


@pytest.mark.parametrize("period", [Span(at(12), at(16)), Span(at(21), NOW)])
def test_a_period_outside_the_gap_has_no_event(ask, period):
    sim = build_cluster()
    hang_card(sim)
    assert ask(sim, period=period).data["timeline"] == []


@pytest.mark.parametrize("period", [None, Span(at(19), at(21))])
def test_a_note_says_that_the_serving_node_was_off_when_the_metrics_ended(ask, period):
    sim = build_cluster()
    sim.schedule(LOSS, node_actions.shut_down, sim.history.nodes["pve1"], HOUR)
    cut_power(sim, start=at(17))
    text = ask(sim, period=period).text
    assert MEASUREMENT in text
    assert "RRD data comes from pve1, so all nodes and machines have a gap" in text
    assert_range(ask, sim)


def test_a_node_that_is_still_cut_off_went_offline_and_its_guests_did_not_stop(ask):
    sim = build_cluster()
    cut_power(sim, end=FOREVER)  # the serving node has the same responses
    overview = ask(sim)
    assert overview.data["done"] == [
        "About 16:30 the metrics of pve2 ended, and it is now offline without a shutdown on record."
    ]
    assert "The metrics of pve2 ended at about 16:30" in overview.text
    (machine,) = ask(sim, "web-00").data["machines"]
    assert machine["status"] == "unknown"
    assert "off_since" not in machine


def test_the_listed_task_of_an_offline_node_proves_later_contact(ask):
    sim = build_cluster()
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS))  # pvestatd hangs
    run_task(sim, at(18))
    cut_power(sim, start=at(19), end=FOREVER)
    overview = ask(sim)
    (event,) = overview.data["done"]
    assert event == (
        "About 16:30 the metrics of pve2 ended, but the node still ran at 18:00 (it began a task), "
        "and later went offline without a shutdown on record."
    )
    assert "CRITICAL: Node pve2 is offline. Affected machines" in overview.text
    assert "off_since" not in ask(sim, "web-00").data["machines"][0]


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


@pytest.mark.parametrize(
    ("task_time", "was_offline"), [(at(12), True), (at(18), True), (at(20), False)]
)
def test_the_node_of_a_missed_backup_was_offline_only_after_its_last_task(
    ask, task_time, was_offline
):
    sim = build_cluster()
    sim.history.job = BackupJob(19, "snapshot", ())
    for due in at(19) - DAY, at(19):
        sim.schedule(due + 2, backups.run_job)
    hang_card(sim)
    run_task(sim, task_time)
    text = ask(sim).text
    assert "was last due at 19:00" in text
    assert ("pve2 was offline at the due time." in text) is was_offline


def ask_for_gap(ask, sim, period=AFTERNOON):
    """Return the longest gap of pve2, which the text and the structured content must share."""
    answer = ask(sim, period=period)
    usage = next(node["usage"] for node in answer.data["nodes"] if node["node"] == "pve2")
    gap = usage.get("longest_gap")
    line = next(line for line in answer.text.splitlines() if line.startswith("- pve2 ("))
    assert line.partition(" of the period; longest gap: ")[2] == (gap or "")
    return gap


@pytest.mark.parametrize("is_rebooted", [False, True])
def test_a_nodes_usage_has_the_times_of_a_gap_that_is_no_event(ask, is_rebooted):
    sim = build_cluster()
    node = sim.history.nodes["pve2"]
    node.disconnections.append(Span(LOSS, at(20, 13)))
    if is_rebooted:
        sim.schedule(RESET, node_actions.shut_down, node, 30)
    assert ask_for_gap(ask, sim) == "today 16:30 to today 20:13"
    events = ask(sim, period=AFTERNOON).data["timeline"]
    assert [event["time"] for event in events] == ([RESET] if is_rebooted else [])
    assert "longest gap" not in ask(sim, "web-00", AFTERNOON).text


@pytest.mark.parametrize(
    ("gaps", "longest"),
    [
        ([(13, 14), (15, 17), (18, 19)], "today 15:00 to today 17:00"),
        ([(10, 14)], "the period's start to today 14:00"),
        ([(19, 21.5)], "today 19:00 to the period's end"),
        ([(14, 14.25)], None),
        ([(11, 21.5)], None),
    ],
    ids=["several", "at the start", "at the end", "under 3%", "no row at all"],
)
def test_a_nodes_usage_has_only_its_longest_gap(ask, gaps, longest):
    sim = build_cluster()
    for start, end in gaps:
        sim.history.nodes["pve2"].disconnections.append(Span(int(at(start)), int(at(end))))
    assert ask_for_gap(ask, sim) == longest


def test_the_gap_of_a_new_node_begins_with_the_period(ask):
    sim = build_cluster(start=at(14))
    assert ask_for_gap(ask, sim) == "the period's start to today 14:01"


def test_a_gap_that_ends_today_says_so(ask):
    sim = build_cluster(now=at(34))
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, at(32)))
    assert ask_for_gap(ask, sim, Span(at(12), at(34))) == "Sun 16:30 to today 08:00"


@pytest.mark.parametrize("hours", [(), (14, 16, 18)], ids=["the newest", "several"])
def test_single_missing_rows_get_no_times(ask, hours):
    sim = build_cluster(version=8, now=NOW + 25 * MINUTE)
    sim.history.nodes["pve2"].disconnections += [Span(at(hour), at(hour, 30)) for hour in hours]
    assert ask_for_gap(ask, sim, Span(at(12), sim.history.now)) is None


def find_notice(answer):
    (notice,) = (problem for problem in answer.data["attention"] if " stopped " in problem)
    return notice


def test_the_notice_says_why_the_boot_did_not_start_a_guest(ask):
    sim = build_cluster()
    hang_card(sim)
    assert find_notice(ask(sim)).endswith(
        "pve2 booted at 20:11 (2 h ago). Start at boot is off. Ask the user whether it should be "
        "running."
    )


@pytest.mark.parametrize(
    ("lost", "remark"), [("/config$", ""), ("/101/config$", f" Start at boot is off for {WEB}.")]
)
def test_start_at_boot_is_not_called_off_if_the_configuration_is_unread(ask, lost, remark):
    sim = build_cluster()
    guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True).onboot = False
    hang_card(sim)
    notice = find_notice(ask(sim, loss=Loss(lost, 1)))
    assert notice.endswith(f"(2 h ago).{remark} Ask the user whether they should be running.")


@pytest.mark.parametrize(("reboot", "has_remark"), [(at(12), False), (at(18), True)])
def test_start_at_boot_is_mentioned_only_if_a_boot_followed_the_stop(ask, reboot, has_remark):
    sim = build_cluster()
    guest = sim.history.guests[0]
    sim.schedule(at(11), guest_actions.stop, guest, "bob@pve")
    sim.schedule(at(13), guest_actions.start, guest, "bob@pve")
    sim.schedule(LOSS, guest_actions.exit_without_task, guest)
    sim.schedule(reboot, node_actions.shut_down, sim.history.nodes["pve2"], 30)
    notice = find_notice(ask(sim))
    assert "stopped at about 16:30 (6 h ago): no stop task was found, as after a" in notice
    assert ("Start at boot is off." in notice) is has_remark


def test_start_at_boot_is_not_mentioned_for_a_guest_that_ha_manages(ask):
    sim = build_cluster()
    hang_card(sim)
    sim.run_until(NOW)
    sim.history.guests[0].ha_state = "stopped"
    for answer in ask(sim), ask(sim, "web-00"):
        assert "Node pve2 booted at 20:11" in answer.text
        assert "Start at boot" not in answer.text


def test_a_guest_that_ha_recovered_long_after_the_last_row_keeps_the_outage(ask):
    sim = build_cluster()
    guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True).ha_state = "started"
    sim.history.nodes["pve2"].disconnections.append(Span(LOSS, at(19)))
    run_task(sim, at(18))
    cut_power(sim, start=at(19))
    details = ask(sim, "db-01", Span(at(18, 30), at(19, 30)))
    assert "the metrics of pve2 and of its guest VM 101 (db-01) ended" in details.text


def test_a_period_in_the_last_hour_has_the_whole_event_without_a_task(ask):
    sim = build_cluster(now=at(20, 30))
    hang_card(sim)
    assert MEASUREMENT in ask(sim, "web-00", Span(at(20), at(20, 30))).text


def test_the_serving_nodes_own_rows_do_not_end_with_its_network(ask):
    sim = build_cluster("pve1")
    sim.schedule(
        LOSS, node_actions.lose_contact_until_reset, sim.history.nodes["pve1"], RESET - LOSS
    )
    run_task(sim, at(18), "pve1")
    assert ask(sim).data["done"][0].endswith("but the node still ran at 18:00 (it began a task).")


def cut_power_during_shutdown(sim, start=LOSS, seconds_off=4 * HOUR):
    """Cut the power of pve2 while its shutdown waits for VM 100."""
    node, guest = sim.history.nodes["pve2"], sim.history.guests[0]
    sim.schedule(start, node_actions.lose_power_during_shutdown, node, seconds_off, guest)


@pytest.mark.parametrize("ha_state", [None, "started"], ids=["bulk shutdown", "shutdown by HA"])
@pytest.mark.parametrize("seconds_off", [70, 4 * HOUR])
def test_a_shutdown_that_a_power_failure_cut_short_is_no_reboot(ask, seconds_off, ha_state):
    sim = build_cluster()
    sim.history.guests[0].onboot, sim.history.guests[0].ha_state = True, ha_state
    cut_power_during_shutdown(sim, seconds_off=seconds_off)
    events = " ".join(ask(sim).data["done"])
    assert "pve2 ran a bulk shutdown and later booted again" in events
    assert f"The shutdown of {WEB} failed before the boot of pve2" in events
    assert "reboot" not in events


def test_a_count_of_crashes_allows_for_one_during_a_shutdown(ask):
    sim = build_cluster()
    sim.history.guests[0].onboot = True
    for hour in (10, 12, 21):
        cut_power(sim, start=at(hour), end=at(hour, 1))
    cut_power_during_shutdown(sim)
    assert "Node pve2 booted 3 or more times" in ask(sim).data["attention"][0]


@pytest.mark.parametrize(("loss", "is_exact"), [(NO_LOSS, True), (Loss("/rrddata$", 1), False)])
def test_a_count_of_stops_without_a_task_needs_the_rrd_data(ask, loss, is_exact):
    sim = build_cluster()
    guest = sim.history.guests[0]
    for hour in range(5):
        sim.schedule(at(hour), guest_actions.exit_without_task, guest)
        sim.schedule(at(hour, 30), guest_actions.start, guest, "bob@pve")
    count = "5 times" if is_exact else "4 or more times"
    assert f"without a Proxmox task on record {count}" in ask(sim, "web-00", loss=loss).text


@pytest.mark.parametrize("minutes", [5, 30], ids=["went down", "metrics ended"])
@pytest.mark.parametrize("onboot", [True, False])
def test_a_guest_that_stayed_off_is_not_part_of_every_outage_of_a_series(ask, minutes, onboot):
    sim = build_cluster()
    sim.history.guests[0].onboot = onboot
    guest_actions.create(sim, "pve2", "bob@pve", "qemu", starts=True).onboot = True
    for hour in (12, 14, 16):
        cut_power(sim, start=at(hour), end=at(hour, minutes))
    line = ask(sim).data["done"][0]
    assert "repeatedly, every 2 h" in line
    assert WEB in line
    assert ("(not necessarily every time)" not in line) is onboot
