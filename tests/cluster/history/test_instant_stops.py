"""Test what a VM's stop of at most a second shows. The stop of a stopped VM ends with OK too."""

import pytest

from tests.support.events import ROOT, add_rrd_gap, add_task_at, forget_tasks_before, set_boot_time
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.periods import replay_state
from tests.support.replay import record_requests
from tests.support.stopped_vm import LONG_RUN, list_problems_of_vm, set_metrics_until
from tests.support.tasks import DAY, HOUR

BOB = "bob@pve"
CLONE = (set_machine("qemu/100", status="stopped"), set_boot_time(-60 * DAY))
FORGOTTEN_START = (*CLONE, forget_tasks_before(-20 * DAY))
MAY_HAVE_RUN = {
    "no start yet": CLONE,
    "missing tasks": FORGOTTEN_START,
    "rollback": (
        *LONG_RUN,
        add_task_at(-16 * DAY, "qmshutdown", 100, seconds=9),
        add_task_at(-15 * DAY, "qmrollback", 100),
    ),
    "arrived offline": (
        *CLONE,
        add_task_at(-15 * DAY, "qmigrate", 100, node="pve2"),
        forget_tasks_before(-14 * DAY, "pve2"),
    ),
    "moved by hand": (*CLONE, add_task_at(-15 * DAY, "qmstart", 100, node="pve2")),
}


def add_stop(at=-HOUR, seconds=1, task_type="qmstop"):
    return add_task_at(at, task_type, 100, BOB, seconds=seconds)


@pytest.fixture
def ask_about_vm(ask):
    return lambda *state, **arguments: ask(*state, tool="list_machines", name="100", **arguments)


def get_row(answer):
    (row,) = answer.data["machines"]
    return row


@pytest.mark.parametrize("case", MAY_HAVE_RUN)
def test_an_instant_stop_is_only_a_request_if_no_run_is_known(ask_about_vm, case):
    answer = ask_about_vm(*MAY_HAVE_RUN[case], add_stop(), *set_metrics_until(-30 * DAY))
    cause = f"{BOB} asked to force-stop the guest at 17:00 (2 h ago)"
    assert get_row(answer)["stopped_by"] == cause
    assert not get_row(answer).get("off_since")
    assert f"17:00 {BOB} asked to force-stop VM 100 (web)." in answer.text


def test_the_overview_does_not_take_a_request_for_the_time_of_a_stop(ask):
    expected = f"VM 100 (web) is set to start at boot, but is stopped: {BOB} asked to force-stop"
    assert expected in ask(*CLONE, add_stop()).text


def test_an_instant_shutdown_is_only_a_request_too(ask_about_vm):
    answer = ask_about_vm(*CLONE, add_stop(task_type="qmshutdown"))
    assert get_row(answer)["stopped_by"].startswith(f"{BOB} asked to shut down the guest")
    assert f"{BOB} asked to shut down VM 100 (web)." in answer.text


def test_a_stop_after_a_migration_is_only_a_request_if_a_nodes_tasks_are_missing(ask_about_vm):
    migration = add_task_at(-5 * DAY, "qmigrate", 100, node="pve2")
    answer = ask_about_vm(*CLONE, PVE3_OFFLINE, migration, add_stop())
    assert f"{BOB} asked to force-stop VM 100 (web)." in answer.text
    assert not list_problems_of_vm(answer)


def test_a_finding_does_not_take_a_request_for_the_time_of_a_stop(ask):
    failure = add_task_at(-2 * DAY, "qmstart", 100, status="no space")
    (problem,) = list_problems_of_vm(ask(*CLONE, add_stop(-3 * DAY), failure))
    assert f"VM 100 (web) on pve1 is stopped: {BOB} asked to force-stop the guest on" in problem


@pytest.mark.parametrize(("age", "version"), [(HOUR, 9), (HOUR, 8), (3 * DAY, 9)])
def test_metrics_that_end_at_the_stop_show_its_effect(ask_about_vm, age, version):
    answer = ask_about_vm(*FORGOTTEN_START, add_stop(-age), *set_metrics_until(-age, version))
    assert get_row(answer)["stopped_by"] == f"forced off by {BOB}"
    assert f"{BOB} force-stopped VM 100 (web)." in answer.text


def test_old_metrics_that_end_before_the_stop_neither_confirm_nor_refute_it(ask_about_vm):
    answer = ask_about_vm(*FORGOTTEN_START, add_stop(-3 * DAY), *set_metrics_until(-4 * DAY))
    assert "asked to force-stop" in get_row(answer)["stopped_by"]
    assert not list_problems_of_vm(answer)


def test_coarse_metrics_do_not_show_the_effect_of_a_stop(ask_about_vm, monkeypatch):
    urls = record_requests(monkeypatch)
    metrics = set_metrics_until(-48 * DAY, 8, timeframes=("day", "week", "month", "year"))
    answer = ask_about_vm(*CLONE, add_stop(-45 * DAY), *metrics)
    assert "asked to force-stop" in get_row(answer)["stopped_by"]
    assert not [url for url in urls if "/100/rrddata" in url]


def test_too_many_stops_are_not_confirmed(ask, monkeypatch):
    monkeypatch.setattr("src.cluster.history.stops.MAX_EARLIER_STOPS", 0)
    state = *FORGOTTEN_START, add_stop(-3 * DAY), *set_metrics_until(-3 * DAY)
    assert "asked to force-stop" in ask(*state, tool="list_machines", name="100").text


def test_requests_of_one_user_share_a_line(ask):
    second = (
        set_machine("qemu/103", status="stopped"),
        add_task_at(0, "qmstop", 103, BOB, seconds=1),
    )
    assert (
        f"are set to start at boot, but are stopped: {BOB} asked to force-stop each guest between "
        "17:00 and 18:00 ("
    ) in ask(*CLONE, add_stop(), *second).text


def test_a_bulk_shutdown_asks_only_running_vms(ask_about_vm):
    bulk = add_task_at(-HOUR, "stopall", user=ROOT, seconds=5)
    shutdown = add_task_at(-HOUR + 1, "qmshutdown", 100, ROOT, seconds=1)
    assert (
        "in a bulk shutdown"
        in get_row(ask_about_vm(*FORGOTTEN_START, bulk, shutdown))["stopped_by"]
    )


def test_metrics_that_end_in_a_gap_do_not_show_the_effect_of_a_later_stop(ask_about_vm):
    gap = add_rrd_gap("pve1/qemu/100", -5 * HOUR, DAY, {})
    answer = ask_about_vm(*FORGOTTEN_START, add_stop(), gap)
    assert "asked to force-stop" in get_row(answer)["stopped_by"]


@pytest.mark.parametrize("age", [2 * HOUR, 3 * DAY, 9 * DAY])
@pytest.mark.parametrize("case", MAY_HAVE_RUN)
def test_an_instant_stop_is_intended_at_any_age(ask, case, age):
    assert not list_problems_of_vm(ask(*MAY_HAVE_RUN[case], add_stop(-age)))


@pytest.mark.parametrize(
    "state",
    [(*LONG_RUN, add_stop(seconds=0)), (*CLONE, add_stop(seconds=2))],
    ids=["start on record", "two seconds"],
)
def test_other_stops_need_no_metrics(ask_about_vm, state):
    answer = ask_about_vm(*state)
    assert get_row(answer)["stopped_by"] == f"forced off by {BOB}"
    assert f"{BOB} force-stopped VM 100 (web)." in answer.text


@pytest.mark.parametrize("state", [CLONE, LONG_RUN], ids=["no start", "start on record"])
def test_a_second_stop_finds_the_vm_stopped(ask_about_vm, state):
    answer = ask_about_vm(*state, add_stop(-5 * HOUR), add_stop())
    assert f"17:00 {BOB} asked to force-stop VM 100 (web), but found it stopped." in answer.text


@pytest.mark.parametrize("state", [FORGOTTEN_START, LONG_RUN], ids=["no start", "start on record"])
def test_the_overview_warns_of_a_crash_before_an_instant_stop(ask, state):
    (problem,) = list_problems_of_vm(ask(*state, add_stop(), *set_metrics_until(-5 * HOUR)))
    assert problem.startswith("WARNING: VM 100 (web) on pve1 stopped at about 13:00")


@pytest.mark.parametrize(("seconds", "has_share"), [(1, False), (2, True)])
def test_an_instant_stop_does_not_turn_metrics_into_running_time(ask_about_vm, seconds, has_share):
    """The backup of a stopped VM has metrics too."""
    state = (*CLONE, add_stop(seconds=seconds), *set_metrics_until(-HOUR))
    usage = get_row(ask_about_vm(*state, since="12h"))["usage"]
    assert (usage.get("running_share") is not None) is has_share


def test_an_instant_stop_before_the_first_start_is_no_restart(ask):
    stops = [add_stop(-hours * HOUR) for hours in range(1, 12)]
    starts = [add_task_at(-hours * HOUR + 5, "qmstart", 100) for hours in range(1, 12)]
    assert (
        "again and again in the last 24 hours: VM 100 (web) 10 times" in ask(*stops, *starts).text
    )


@pytest.mark.parametrize(("seconds", "has_run"), [(1, False), (2, True)])
def test_an_instant_stop_does_not_show_where_a_vm_last_ran(ask, seconds, has_run):
    answer = ask(
        *CLONE,
        add_task_at(-HOUR, "qmstop", 100, node="pve2", seconds=seconds),
        set_resource("qemu/100", hastate="error"),
        set_response("/nodes/pve1/qemu/100/config?current=1", {"scsi0": "local:100/disk.raw"}),
    )
    assert ("was last seen running on pve2" in answer.text) is has_run


@pytest.mark.parametrize(("seconds", "has_run"), [(1, False), (2, True)])
def test_an_instant_stop_does_not_show_that_a_vm_ran_during_a_peak(monkeypatch, seconds, has_run):
    def destroy_clone(recorded):
        for delay, task_type in enumerate(["qmstop", "qmdestroy"]):
            start = recorded["now"] - HOUR + 10 * delay
            row = {"upid": f"UPID:pve1:{start}:{task_type}:555:", "node": "pve1", "id": "555"}
            row |= {"type": task_type, "user": BOB, "status": "OK"}
            row |= {"starttime": start, "endtime": start + seconds}
            recorded["before"]["/cluster/tasks"]["data"].append(row)

    answer = replay_state(monkeypatch, "periods/busy-guest-destroyed", 0, destroy_clone)
    (peak,) = answer.data["peaks"]
    assert ("VM 555" in peak) is has_run
