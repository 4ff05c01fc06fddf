"""Test which logs of shutdowns each answer reads, and what it says about the kills in them."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at, forget_tasks_before
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import record_requests
from tests.support.tasks import DAY, HOUR

REBOOTED = "lost-nas/after-reboot"
KILL_LINE = "VM still running - terminating now with SIGTERM"
KILL_GAP = "whether some shutdowns killed their VMs"
CLEAN_LOG = ["TASK OK"]
LOOKUP = {"tool": "list_machines", "name": "100"}


def test_a_vm_that_was_killed_is_not_said_to_have_shut_down(monkeypatch):
    answer = replay_state(monkeypatch, REBOOTED)
    assert (
        'VM 103 (legacy) was killed during its shutdown at 08:12: "VM still running - '
        'terminating now with SIGTERM".'
    ) in list_section(answer, "History")
    assert "shut down by" not in answer.text
    assert (
        "killed" not in replay_state(monkeypatch, REBOOTED, tool="list_machines", name="100").text
    )


def test_longer_lists_do_not_read_the_logs_of_shutdowns(monkeypatch):
    cluster = ChangingCluster(build_recorded_call(REBOOTED).recorded)
    cluster.start(monkeypatch)
    new_client().get_all_machines()
    assert not [exchange for exchange in cluster.exchanges if "qmshutdown" in exchange.path]


def test_the_overview_of_a_period_names_the_vm_that_its_host_killed(monkeypatch):
    answer = replay_state(monkeypatch, REBOOTED, tool="list_infrastructure", since="3h")
    kill = f'VM 103 (legacy) was killed during its shutdown at 07:57: "{KILL_LINE}".'
    assert kill in answer.text
    assert list_kills(answer) == [kill]  # the second kill, at 08:11, came after less than 60 s
    assert KILL_GAP not in answer.text


def add_shutdown(at=0, seconds=181, log=(KILL_LINE, "TASK OK"), vm_id=100, **options):
    return add_task_at(at, "qmshutdown", vm_id, seconds=seconds, log=log, **options)


def list_kills(answer):
    """Return the sentences on kills, which the text and the structured content must both have."""
    lines = answer.data.get("done", answer.data["notes"])
    kills = [line for line in lines if re.search("(was|were) killed", line)]
    assert all(kill in answer.text for kill in kills)
    return kills


def count_logs(urls):
    return sum("qmshutdown" in url for url in urls)


SHUTDOWNS_WITHOUT_REMARK = {
    "slow but clean": add_shutdown(log=CLEAN_LOG),
    "too short to be read": add_shutdown(seconds=59),
    "failed": add_shutdown(status="received interrupt"),
    "before the period": add_shutdown(at=-3 * HOUR),
    "after the period": add_shutdown(at=HOUR - 300),
}


@pytest.mark.parametrize("state", SHUTDOWNS_WITHOUT_REMARK)
def test_other_shutdowns_get_no_remark_in_a_period(ask, state):
    assert "killed" not in ask(SHUTDOWNS_WITHOUT_REMARK[state], since="3h", until="30m").text


@pytest.mark.parametrize(
    ("count", "summary"),
    [
        (10, "10 shutdowns, the last at 18:46"),
        (11, "at least 10 shutdowns, the last known one at 18:51"),
    ],
)
def test_only_the_ten_longest_shutdowns_are_read(ask, count, summary):
    shortest = add_shutdown(seconds=60, node="pve2")
    others = (add_shutdown(n * 300, seconds=60 + n) for n in range(1, count))
    answer = ask(shortest, *others, since="3h")
    assert list_kills(answer) == [f'VM 100 (web) was killed during {summary}: "{KILL_LINE}".']
    assert (KILL_GAP in answer.text) is (count > 10)
    assert ("Task History of pve2" in answer.text) is (count > 10)
    assert ("leaves out 1 shutdown " in " ".join(answer.data["not_seen"])) is (count > 10)


@pytest.mark.parametrize(("status", "seconds"), [("OK", 90), ("received interrupt", 200)])
def test_later_shutdowns_that_are_shorter_or_failed_hide_no_kill(ask, status, seconds):
    later = (add_shutdown(n * 300, seconds, log=(), status=status) for n in range(1, 11))
    answer = ask(add_shutdown(), *later, since="3h")
    assert len(list_kills(answer)) == 1
    assert (KILL_GAP in answer.text) is (status == "OK")


def test_one_vms_long_shutdowns_do_not_hide_the_kill_of_another(ask):
    slow = (add_task_at(n * 300, "qmshutdown", 112, seconds=200) for n in range(11))
    answer = ask(add_shutdown(), *slow, since="3h")
    assert len(list_kills(answer)) == 1
    assert "only 10 logs were read, which leaves out 2 shutdowns" in answer.text


def test_the_kills_do_not_replace_the_notes_of_the_timeline(ask):
    forgotten = forget_tasks_before(-600)
    clean = ask(forgotten, add_shutdown(log=CLEAN_LOG), since="3h").data
    notes = clean["done"][len(clean["timeline"]) :]
    answer = ask(forgotten, add_shutdown(), since="3h")
    (kill,) = list_kills(answer)
    assert notes
    assert answer.data["done"][-len(notes) - 1 :] == [kill, *notes]


@pytest.mark.parametrize(
    ("period", "times"),
    [({}, []), ({"since": "3h"}, ["18:03", "18:11"]), ({"since": "18:05"}, ["18:11"])],
)
def test_a_lookup_also_reads_the_longest_shutdown_of_its_period(ask, period, times):
    shutdowns = add_shutdown(), add_shutdown(600, 90), add_shutdown(1200, 5, log=CLEAN_LOG)
    text = ask(*shutdowns, tool="list_machines", name="100", **period).text
    assert re.findall(r"was killed during its shutdown at (\d+:\d+)", text) == times


def test_a_lookup_names_a_kill_in_the_last_and_longest_shutdown_once(ask):
    text = ask(add_shutdown(), since="3h", **LOOKUP).text
    assert text.count("was killed") == 1


def delay_logs(recorded):
    for path, response in recorded["before"].items():
        if ":qmshutdown:100:" in path:
            response["seconds"] = 20


def test_the_lookup_of_a_vm_with_many_slow_shutdowns_raises_no_doubt(ask):
    slow = (add_shutdown(n * 300, 90, log=CLEAN_LOG) for n in range(12))
    assert "kill" not in ask(*slow, delay_logs, since="3h", **LOOKUP).text


def test_a_lost_log_of_a_shutdown_is_not_checked_and_hides_no_other_kill(ask):
    answer = ask(add_shutdown(), delay_logs, add_shutdown(at=600), since="3h")
    assert len(list_kills(answer)) == 1
    assert any(f"{KILL_GAP} on pve1" in line for line in list_section(answer, "Not checked"))


def test_a_kill_is_not_attributed_to_a_later_vm_with_the_same_id(ask):
    reuse = add_task_at(600, "qmdestroy", 100), add_task_at(700, "qmcreate", 100)
    (kill,) = list_kills(ask(add_shutdown(), *reuse, since="3h"))
    assert kill.startswith("VM 100 was killed")


def add_nightly_kills(count, **options):
    return [add_shutdown(-night * DAY, **options) for night in range(count)]


@pytest.mark.parametrize("period", [{}, {"since": "3h"}], ids=str)
def test_a_later_failed_shutdown_hides_no_kill_from_a_lookup(ask, period):
    slow = add_shutdown(-600, 300, log=CLEAN_LOG)
    failed = add_shutdown(600, 60, log=(), status="VM quit/powerdown failed - got timeout")
    (kill,) = list_kills(ask(slow, add_shutdown(), failed, **LOOKUP, **period))
    assert kill.startswith("VM 100 (web) was killed during its shutdown at 18:03")


def test_a_lookup_reads_the_last_shutdown_of_a_period_that_is_over(ask):
    slow, later = add_shutdown(-600, 300, log=CLEAN_LOG), add_shutdown(1800, 5, log=CLEAN_LOG)
    assert list_kills(ask(slow, add_shutdown(), later, since="3h", until="18:20", **LOOKUP))


@pytest.mark.parametrize("arguments", [LOOKUP, {}], ids=["lookup", "overview"])
def test_a_week_of_kills_is_one_sentence(ask, arguments):
    answer = ask(*add_nightly_kills(7), since="7d", **arguments)
    assert list_kills(answer) == [
        f'VM 100 (web) was killed during 7 shutdowns, the last at 18:03: "{KILL_LINE}".'
    ]
    assert KILL_GAP not in answer.text


@pytest.mark.parametrize(("count", "sentences"), [(3, 3), (4, 1)])
@pytest.mark.parametrize("arguments", [LOOKUP | {"since": "1d"}, {"since": "1d"}, {}], ids=str)
def test_every_answer_summarizes_four_kills(ask, arguments, count, sentences):
    kills = (add_shutdown(-n * HOUR) for n in range(count))
    assert len(list_kills(ask(*kills, **arguments))) == sentences


def test_the_kills_of_several_vms_share_the_sentence(ask):
    kills = add_shutdown(-HOUR, vm_id=300, node="pve2"), *(add_shutdown(n * 300) for n in range(3))
    (kill,) = list_kills(ask(*kills))
    assert kill.startswith(
        "VM 300 (db), VM 100 (web) were killed during 4 shutdowns in total, the last at 18:13"
    )


def test_forgotten_tasks_make_the_count_a_minimum(ask):
    answer = ask(*add_nightly_kills(7), forget_tasks_before(-4 * DAY - HOUR), since="7d", **LOOKUP)
    (kill,) = list_kills(answer)
    assert "during at least 5 shutdowns" in kill


@pytest.mark.parametrize(("seconds", "period"), [(61, {}), (31, {"since": "1d"})], ids=str)
def test_a_shutdown_that_is_too_short_to_be_read_makes_the_count_a_minimum(ask, seconds, period):
    kills = (add_shutdown(-n * HOUR) for n in range(1, 5))
    (kill,) = list_kills(ask(*kills, add_shutdown(seconds=seconds), **period))
    assert "during at least 4 shutdowns, the last known one at 17:03" in kill


def test_the_count_is_a_minimum_if_the_vm_has_moved_to_a_node_with_forgotten_tasks(ask):
    kills = (add_shutdown(-n * HOUR, vm_id=300) for n in range(1, 5))
    (kill,) = list_kills(ask(*kills, forget_tasks_before(0, node="pve2")))
    assert "during at least 4 shutdowns" in kill


LOGS_OF_A_LOOKUP = {
    "no period": (add_nightly_kills(7), {}, 1),
    "no kill": (add_nightly_kills(7, log=CLEAN_LOG), {"since": "7d"}, 1),
    "kills before the period": (add_nightly_kills(7), {"since": "50h"}, 3),
    "a shutdown of 59 s": ([add_shutdown(), add_shutdown(-600, 59)], {"since": "7d"}, 1),
    "a shutdown of 60 s": ([add_shutdown(), add_shutdown(-600, 60)], {"since": "7d"}, 2),
}


@pytest.mark.parametrize("state", LOGS_OF_A_LOOKUP)
def test_a_lookup_reads_more_logs_only_after_a_kill_in_its_period(ask, monkeypatch, state):
    shutdowns, period, count = LOGS_OF_A_LOOKUP[state]
    urls = record_requests(monkeypatch)
    ask(*shutdowns, **LOOKUP, **period)
    assert count_logs(urls) == count


TAGGED_PAIR = set_machine("qemu/100", tags="pair"), set_machine("qemu/300", tags="pair")


def test_the_kill_of_one_vm_costs_no_logs_of_another(ask, monkeypatch):
    slow = add_nightly_kills(7, vm_id=300, node="pve2", log=CLEAN_LOG)
    urls = record_requests(monkeypatch)
    ask(*TAGGED_PAIR, add_shutdown(), *slow, tool="list_machines", tag="pair", since="7d")
    assert count_logs(urls) == 2


def test_a_lookup_reads_ten_logs_for_all_its_vms_and_says_so(ask, monkeypatch):
    kills = *add_nightly_kills(7), *add_nightly_kills(7, vm_id=300, node="pve2")
    urls = record_requests(monkeypatch)
    answer = ask(*TAGGED_PAIR, *kills, tool="list_machines", tag="pair", since="7d")
    (kill,) = list_kills(answer)
    assert count_logs(urls) == 10
    assert "were killed during at least 10 shutdowns in total, the last known one at 18:03" in kill
    assert "only 10 logs were read, which leaves out 4 shutdowns" in answer.text


def test_the_plain_overview_names_a_kill_in_a_nodes_shutdown(monkeypatch):
    answer = replay_state(monkeypatch, REBOOTED, tool="list_infrastructure")
    kill = f'VM 103 (legacy) was killed during its shutdown at 07:57: "{KILL_LINE}".'
    assert list_kills(answer) == [kill]
    assert kill in list_section(answer, "Recent activity")


@pytest.mark.parametrize(
    ("shutdown", "count"),
    [
        (add_shutdown(seconds=180), 1),
        (add_shutdown(seconds=179), 0),
        (add_shutdown(-DAY), 0),
        (add_shutdown(status="received interrupt"), 0),
    ],
    ids=["180 s", "179 s", "too old", "failed"],
)
def test_the_plain_overview_reads_only_the_last_days_long_shutdowns(
    ask, monkeypatch, shutdown, count
):
    urls = record_requests(monkeypatch)
    assert len(list_kills(ask(shutdown))) == count
    assert count_logs(urls) == count


def test_a_slow_but_clean_shutdown_gets_no_remark_in_the_plain_overview(ask):
    assert "kill" not in ask(add_shutdown(log=CLEAN_LOG)).text


def test_the_plain_overview_says_which_shutdowns_it_left_out(ask):
    answer = ask(*(add_shutdown(-n * HOUR) for n in range(12)))
    assert "leaves out 2 shutdowns of 180 s or more" in answer.text


@pytest.mark.parametrize("period", [{}, {"since": "1d"}], ids=str)
def test_the_logs_of_an_offline_node_are_a_gap_and_do_not_count_as_read(ask, period):
    unreachable = (add_shutdown(seconds=300, vm_id=400 + n, node="pve3") for n in range(10))
    answer = ask(PVE3_OFFLINE, *unreachable, add_shutdown(), **period)
    assert len(list_kills(answer)) == 1
    assert re.search(f"{KILL_GAP}[^\n]* on pve3: offline", answer.text)
    assert "logs were read" not in answer.text


@pytest.mark.parametrize(("seconds", "is_gap"), [(181, True), (5, False)])
def test_a_lookup_has_a_gap_for_a_long_shutdown_on_an_offline_node(ask, seconds, is_gap):
    shutdown = add_shutdown(seconds=seconds, vm_id=400, node="pve3")
    answer = ask(PVE3_OFFLINE, shutdown, tool="list_machines", name="400")
    assert (KILL_GAP in answer.text) is is_gap
