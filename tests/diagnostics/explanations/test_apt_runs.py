"""Test the sentences on APT's runs: in the overview, in a period, and before a node's reboot."""

import json
import logging

import pytest

from tests.support.apt_runs import (
    HISTORY_PATH,
    NEWER,
    NEWER_CLUSTER,
    OLDER,
    PASSWORD,
    TOO_OLD,
    add_run,
    build_change,
    build_run,
    set_versions,
)
from tests.support.events import add_task_at, forget_tasks_before
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.overrides import NODES, set_response
from tests.support.periods import list_section
from tests.support.replay import record_requests
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR

AUDIT = "Do not reboot the node until dpkg --audit there lists no incomplete package."
EMPTY_PERIOD = {"since": "9h", "until": "6h"}  # of the healthy cluster
PERIOD_CALLS = {
    "overview": EMPTY_PERIOD,
    "all machines": EMPTY_PERIOD | {"tool": "list_machines"},
    "node": EMPTY_PERIOD | {"tool": "list_machines", "node": "pve1"},
    "lookup": EMPTY_PERIOD | {"tool": "list_machines", "name": "100"},
}
REBOOT_ADVICE = {"tool": "list_machines", "node": "pve1"}
CALLS = PERIOD_CALLS | {"recent": {}, "reboot": REBOOT_ADVICE}


@pytest.fixture
def list_runs(ask):
    def list_runs(*overrides, **arguments):
        answer = ask(NEWER_CLUSTER, *overrides, **arguments)
        title = "Activity" if "since" in arguments else "If" if arguments else "Observations"
        lines = [line for line in list_section(answer, title) if "APT" in line]
        assert all(json.dumps(line) in json.dumps(answer.data) for line in lines)
        assert not [line for line in list_section(answer, "Problems") if "APT" in line]
        assert not [event for event in answer.data["timeline"] if "APT" in event["text"]]
        return lines

    return list_runs


def list_gaps(answer):
    return [line for line in list_section(answer, "Not checked") if "package upgrades" in line]


def test_a_run_names_its_main_packages(list_runs):
    qemu = build_change("pve-qemu-kvm", old="11.1.1-1", new="11.1.1-2")
    (line,) = list_runs(add_run(3 * DAY, qemu, others=46))
    assert line == (
        "APT logged changes to 47 packages on pve1 on Mon at 19:03 (3 days ago), including "
        "pve-qemu-kvm 11.1.1-1 to 11.1.1-2."
    )


@pytest.mark.parametrize(
    ("status", "outcome", "advice"),
    [
        ("failed", "failed", f" {AUDIT}"),
        ("interrupted", "was interrupted", f" {AUDIT}"),
        ("running", "is still running", ""),
        ("unknown", "is still running or was interrupted", ""),
    ],
)
@pytest.mark.parametrize("call", ["recent", "reboot", "lookup"])
def test_a_run_that_has_not_succeeded_has_only_a_plan(list_runs, call, status, outcome, advice):
    (line,) = list_runs(add_run(7 * HOUR, "proxmox-kernel-7.0", status=status), **CALLS[call])
    if call == "reboot" and not advice:
        advice = " Do not reboot the node while APT is running."
    assert line == (
        f"APT started on pve1 at 12:03 (7 h ago), and {outcome}. Its plan included "
        f"proxmox-kernel-7.0 1.0 to 1.1.{advice}"
    )


def test_a_run_without_an_end_was_interrupted_if_another_has_followed(list_runs):
    (line,) = list_runs(add_run(DAY, "ceph", status="unknown"), add_run(HOUR, "htop"))
    assert ", and was interrupted. " in line


def test_all_main_packages_are_named(list_runs):
    names = ["proxmox-kernel-7.0", "pve-manager", "pve-qemu-kvm", "qemu-server", "pve-container"]
    names += "lxc-pve", "pve-edk2-firmware", "libpve-storage-perl", "zfsutils-linux"
    names += "ceph", "corosync"
    (line,) = list_runs(add_run(HOUR, *names, others=1))
    assert line.endswith(f"including {', '.join(f'{name} 1.0 to 1.1' for name in sorted(names))}.")


def test_a_failure_can_have_no_plan(list_runs):
    (line,) = list_runs(add_run(HOUR, status="failed"))
    assert line.endswith(f", and failed. {AUDIT}")


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (("install", None, "3"), "htop 3 (installation)"),
        (("reinstall", "3", "3"), "htop 3 (reinstallation)"),
        (("downgrade", "3", "2"), "htop 3 to 2 (downgrade)"),
        (("purge", "3", None), "htop 3 (removal)"),
    ],
    ids=str,
)
def test_any_other_action_than_an_upgrade_is_named(list_runs, change, text):
    assert list_runs(add_run(7 * HOUR, build_change("htop", *change)), **EMPTY_PERIOD) == [
        f"APT logged changes to 1 package on pve1 at 12:03 (7 h ago): {text}."
    ]


def test_a_run_without_main_packages_names_its_first_three(list_runs):
    (line,) = list_runs(add_run(7 * HOUR, "zsh", others=9), **EMPTY_PERIOD)
    assert line.endswith("including lib000 1.0 to 1.1, lib001 1.0 to 1.1, zsh 1.0 to 1.1.")


NOT_NOTABLE = {
    "other packages": [add_run(HOUR, "htop", "proxmox-kernel-7.0.2-1-pve-signed", "ceph-fuse")],
    "a kernel's removal": [add_run(HOUR, build_change("proxmox-kernel-6.8", "remove", "1", None))],
    "no packages": [add_run(HOUR)],
    "a failure before a success": [add_run(DAY, "htop", status="failed"), add_run(HOUR)],
    "over two weeks ago": [add_run(14 * DAY + HOUR, "pve-manager", status="failed")],
}


@pytest.mark.parametrize("state", NOT_NOTABLE)
@pytest.mark.parametrize("call", ["recent", "reboot"])
def test_runs_that_are_not_notable_get_no_words(list_runs, call, state):
    assert not list_runs(*NOT_NOTABLE[state], **CALLS[call])


@pytest.mark.parametrize(
    ("runs", "has_good_news"),
    [
        ([add_run(HOUR, "proxmox-kernel-7.0", status="failed")], False),
        ([add_run(13 * DAY, "proxmox-kernel-7.0", status="interrupted")], False),
        ([add_run(60, "proxmox-kernel-7.0", status="running")], False),
        (NOT_NOTABLE["a failure before a success"], True),
        (NOT_NOTABLE["over two weeks ago"], True),
    ],
    ids=["failed", "interrupted", "running", "succeeded since", "over two weeks ago"],
)
@pytest.mark.parametrize("arguments", [{}, EMPTY_PERIOD, {"since": "30d"}], ids=str)
def test_good_news_on_updates_needs_a_successful_last_run(ask, arguments, runs, has_good_news):
    overview = ask(NEWER_CLUSTER, *runs, **arguments).data
    nodes = "pve1, pve2, pve3" if has_good_news else "pve2, pve3"
    assert f"no updates on {nodes} (" in " ".join(overview["good_news"])
    assert not overview["attention"]


def test_the_advice_on_a_reboot_has_only_the_nodes_own_last_run(list_runs):
    assert not list_runs(add_run(HOUR, node="pve2", status="failed"), **REBOOT_ADVICE)
    runs = add_run(DAY, "pve-manager", status="failed"), add_run(HOUR, "pve-manager")
    assert not list_runs(*runs, **REBOOT_ADVICE)
    assert len(list_runs(*runs)) == 2


@pytest.mark.parametrize(("others", "count"), [(4, "5 packages"), (0, "up to 5 packages")])
def test_equal_runs_share_a_sentence(list_runs, others, count):
    first = add_run(3 * HOUR, "corosync", others=4)
    (line,) = list_runs(first, add_run(2 * HOUR, "corosync", node="pve3", others=others))
    assert line == (
        f"APT logged changes to {count} in each of 2 runs on pve1, pve3 between 16:03 and 17:03 "
        "(3 h to 2 h ago), including corosync 1.0 to 1.1."
    )


def test_repeated_failures_are_counted(list_runs):
    (line,) = list_runs(*(add_run(n * HOUR, "ceph", status="failed") for n in (1, 2, 3)))
    assert line.startswith("APT started 3 times on pve1 between 16:03 and 18:03 (")


def test_one_failure_on_each_node_needs_no_count(list_runs):
    (line,) = list_runs(*(add_run(HOUR, node=node, status="failed") for node in NODES))
    assert line.startswith("APT started on pve1, pve2, pve3 at ")
    assert line.endswith(AUDIT.replace("the node", "a node"))


def test_other_versions_or_results_get_their_own_sentences(list_runs):
    lines = list_runs(
        add_run(3 * HOUR, "ceph"),
        add_run(2 * HOUR, "ceph", node="pve2", status="failed"),
        add_run(HOUR, build_change("ceph", new="1.2"), node="pve3"),
    )
    assert all(f" on {node} at " in line for node, line in zip(NODES, lines, strict=True))


def test_the_overview_prefers_a_nodes_failed_last_run_then_other_trouble_then_recency(list_runs):
    *lines, omitted = list_runs(
        add_run(9 * DAY, "corosync", status="failed"),
        add_run(8 * DAY, "ceph"),
        add_run(7 * DAY, "lxc-pve"),
        add_run(6 * DAY, "qemu-server"),
        add_run(5 * DAY, "vim"),
        add_run(DAY, "htop", node="pve2", status="failed"),
    )
    names = "corosync", "qemu-server", "htop"
    assert all(name in line for name, line in zip(names, lines, strict=True))
    assert omitted.startswith("Not listed: 3 runs of APT in the last 14 days. A short period (")


def test_failures_that_a_success_has_followed_do_not_displace_a_failed_last_run(list_runs):
    past = [add_run(n * HOUR, build_change("ceph", new=str(n)), status="failed") for n in (2, 3, 4)]
    last = add_run(DAY, "proxmox-kernel-7.0", node="pve2", status="failed")
    line, *_ = list_runs(*past, add_run(HOUR, "ceph"), last)
    assert line.startswith("APT started on pve2 ")
    assert line.endswith(AUDIT)


def test_the_overview_counts_other_runs_only_beside_an_omitted_notable_one(list_runs):
    assert len(list_runs(add_run(DAY, "ceph"), add_run(HOUR, "htop"))) == 1


def test_a_period_shows_up_to_six_runs_and_otherwise_the_notable_ones(list_runs):
    runs = [add_run(7 * HOUR + n, f"tool{n}") for n in range(5)]
    runs += add_run(8 * HOUR, "ceph"), add_run(8 * HOUR + 1)
    assert len(list_runs(*runs, **EMPTY_PERIOD)) == 6
    ceph, omitted = list_runs(*runs, add_run(8 * HOUR + 2, "vim"), **EMPTY_PERIOD)
    assert "ceph" in ceph
    assert omitted.startswith("Not listed: 6 runs of APT in this period.")


def test_a_period_has_at_most_six_sentences(list_runs):
    runs = [add_run(7 * HOUR + n, build_change("ceph", new=str(n))) for n in range(8)]
    *lines, omitted = list_runs(*runs, **EMPTY_PERIOD)
    assert len(lines) == 6
    assert omitted.startswith("Not listed: 2 runs of APT")


@pytest.mark.parametrize(
    ("run", "is_shown"),
    [
        (add_run(9 * HOUR + 60, "ceph"), True),
        (add_run(10 * HOUR, "ceph", status="running"), True),
        (add_run(10 * HOUR, "ceph"), False),
        (add_run(10 * HOUR, "ceph", status="interrupted"), False),
        (add_run(5 * HOUR, "ceph"), False),
    ],
    ids=["across its start", "still running", "before", "interrupted before", "after"],
)
def test_a_period_has_the_runs_that_overlap_it(list_runs, run, is_shown):
    assert bool(list_runs(run, **EMPTY_PERIOD)) is is_shown


def test_a_failure_in_a_period_is_not_the_last_run_if_one_follows_the_period(list_runs):
    runs = [add_run(8 * HOUR + n, "vim") for n in range(6)]
    runs.append(add_run(7 * HOUR, "htop", status="failed"))
    assert len(list_runs(*runs, **EMPTY_PERIOD)) == 2
    assert len(list_runs(*runs, add_run(HOUR, "htop"), **EMPTY_PERIOD)) == 1


@pytest.mark.parametrize("call", PERIOD_CALLS)
def test_an_empty_period_keeps_its_note_beside_a_run(ask, call):
    ending = " Package upgrades and most configuration changes leave no task."
    for cluster in (NEWER_CLUSTER, set_versions(OLDER, OLDER, OLDER)):
        (note,) = list_section(ask(cluster, **CALLS[call]), "Activity")
        assert note.startswith("No events are on record")
        assert note.endswith(ending)
    answer = ask(NEWER_CLUSTER, add_run(7 * HOUR, "htop"), **CALLS[call])
    run, note = list_section(answer, "Activity")
    assert run.startswith("APT logged changes to")
    assert note.startswith("No other events are on record")


def test_a_run_follows_the_events_and_does_not_make_up_for_missing_tasks(ask):
    state = NEWER_CLUSTER, add_run(8 * HOUR, "htop")
    answer = ask(*state, add_task_at(-6 * HOUR, "qmreset", 100), **EMPTY_PERIOD)
    event, run = list_section(answer, "Activity")
    assert ("hard-reset" in event, "APT" in run) == (True, True)
    answer = ask(*state, forget_tasks_before(-2 * HOUR), **EMPTY_PERIOD)
    assert "What else happened in this period is unknown" in answer.text


@pytest.mark.parametrize(("hours", "nodes"), [(2, "pve1, pve2"), (20, "pve1")])
def test_a_lookup_covers_the_nodes_of_the_guests_tasks_since_the_start(list_runs, hours, nodes):
    runs = [add_run(7 * HOUR, "htop", node=node) for node in NODES]
    migration = add_task_at(-hours * HOUR, "qmigrate", 100, node="pve2")
    (line,) = list_runs(*runs, migration, **PERIOD_CALLS["lookup"])
    assert f" on {nodes} at " in line


@pytest.mark.parametrize(
    ("arguments", "nodes"),
    [
        *((CALLS[call], NODES) for call in ("recent", "overview", "all machines")),
        *((CALLS[call], ["pve1"]) for call in ("node", "lookup", "reboot")),
        ({"since": "30d"}, NODES),
        ({"tool": "list_machines", "name": "100"}, []),
        ({"tool": "list_machines"}, []),
        ({"tool": "list_storage"}, []),
    ],
    ids=str,
)
def test_each_node_is_asked_once_and_never_for_its_updates(ask, monkeypatch, arguments, nodes):
    urls = record_requests(monkeypatch)
    ask(NEWER_CLUSTER, **arguments)
    asked = [url.split("/nodes/")[1].split("/")[0] for url in urls if "/apt/history" in url]
    assert sorted(asked) == list(nodes)
    assert not [url for url in urls if "/apt/update" in url]


@pytest.mark.parametrize(("since", "days"), [("9h", 15), ("30d", 31)])
def test_the_request_begins_a_day_before_the_period_or_the_recent_runs(
    ask, monkeypatch, since, days
):
    urls = record_requests(monkeypatch)
    ask(NEWER_CLUSTER, **PERIOD_CALLS["node"] | {"since": since})
    (url,) = (url for url in urls if "/apt/history" in url)
    assert url.endswith(f"/apt/history?since={NOW - days * DAY}")


def test_a_slow_status_does_not_cost_a_lookup_the_runs_of_a_former_node(list_runs):
    migration = add_task_at(-2 * HOUR, "qmigrate", 100, node="pve2")
    slow = delay_response("/nodes/pve2/status", 4)
    run = add_run(7 * HOUR, "htop", node="pve2")
    assert list_runs(run, migration, slow, **PERIOD_CALLS["lookup"])


def test_a_run_by_a_clock_that_is_ahead_is_shown(list_runs):
    (line,) = list_runs(add_run(-3 * DAY, status="failed"), **REBOOT_ADVICE)
    assert "by a clock that is ahead" in line


@pytest.mark.parametrize("start", [None, 10**15])
def test_a_run_without_a_plausible_start_hides_no_other(list_runs, start):
    row = build_run(NOW, "ceph", status="failed") | {"start-time": start}
    (line,) = list_runs(set_response(HISTORY_PATH.format("pve2"), [row]), add_run(HOUR, "ceph"))
    assert " on pve1 " in line


@pytest.mark.parametrize("call", CALLS)
def test_no_command_line_or_comment_is_shown_or_logged(ask, caplog, call):
    caplog.set_level(logging.DEBUG)
    answer = ask(NEWER_CLUSTER, add_run(7 * HOUR, "ceph", status="failed"), **CALLS[call])
    assert "APT started" in answer.text
    assert PASSWORD not in f"{answer.text}{answer.data}{caplog.text}"


@pytest.mark.parametrize("call", CALLS)
def test_an_older_cluster_gets_a_gap_and_no_request(ask, monkeypatch, call):
    urls = record_requests(monkeypatch)
    answer = ask(set_versions(OLDER, "8.4.21", OLDER), **CALLS[call])
    where = " on pve1" if call in ("node", "lookup", "reboot") else ""
    assert list_gaps(answer) == [f"past package upgrades{where}: {TOO_OLD}"]
    assert not [url for url in urls if "/apt/history" in url]


def test_the_gap_of_an_older_node_follows_the_calls_other_gaps(ask):
    failure = set_response("/nodes/pve1/apt/versions", None, 500, "got timeout")
    first, second, third, *_ = ask(set_versions(OLDER, OLDER, OLDER), failure).data["not_seen"]
    assert first.startswith("updates on pve1: ")
    assert second.startswith("disk usage inside VM 100")  # every call lacks this too
    assert third == f"past package upgrades: {TOO_OLD}"


@pytest.mark.parametrize("call", ["recent", "overview", "all machines"])
def test_a_mixed_cluster_names_the_nodes_that_cannot_be_read(ask, monkeypatch, call):
    urls = record_requests(monkeypatch)
    answer = ask(set_versions("10.0.1", OLDER, NEWER), add_run(7 * HOUR, "ceph"), **CALLS[call])
    assert list_gaps(answer) == [f"past package upgrades on pve2: {TOO_OLD}"]
    assert "APT logged changes to 1 package on pve1" in answer.text
    assert not [url for url in urls if "/pve2/apt/history" in url]


@pytest.mark.parametrize("call", [{"node": "pve2"}, EMPTY_PERIOD | {"name": "300"}], ids=str)
def test_a_list_has_the_gap_of_its_own_node_only(ask, call):
    answer = ask(set_versions(NEWER, OLDER, OLDER), tool="list_machines", **call)
    assert list_gaps(answer) == [f"past package upgrades on pve2: {TOO_OLD}"]


def test_an_unknown_version_of_the_serving_node_withholds_no_request(ask):
    failure = set_response("/nodes/pve1/status", None, 500, "got timeout")
    assert (
        "APT logged changes to"
        in ask(NEWER_CLUSTER, failure, add_run(HOUR, "ceph", node="pve2")).text
    )


def test_a_call_that_is_out_of_time_waits_only_briefly(ask):
    slow = NEWER_CLUSTER, delay_response(HISTORY_PATH.format("pve1"), 2)
    assert not list_gaps(ask(*slow, **REBOOT_ADVICE))
    assert list_gaps(ask(*slow, delay_response("/cluster/resources", 9.5), **REBOOT_ADVICE))


def test_no_node_is_read_through_an_older_one(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    assert list_gaps(ask(set_versions(OLDER, NEWER, NEWER))) == [
        f"past package upgrades: {TOO_OLD} on pve1, the node that this server connects to"
    ]
    assert not [url for url in urls if "/apt/history" in url]


@pytest.mark.parametrize(
    "fault", [PVE3_OFFLINE, set_response("/nodes/pve3/status", None, 500, "got timeout")]
)
def test_a_node_whose_version_is_unknown_is_a_gap(ask, fault):
    (gap,) = list_gaps(ask(NEWER_CLUSTER, fault))
    assert " on pve3: " in gap


@pytest.mark.parametrize("version", [NEWER, OLDER])
def test_without_any_nodes_status_the_gap_blames_no_version(ask, version):
    faults = [set_response(f"/nodes/{node}/status", None, 500, "got timeout") for node in NODES]
    (gap,) = list_gaps(ask(set_versions(*[version] * 3), *faults))
    assert TOO_OLD not in gap


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    "fault",
    [
        delay_response(HISTORY_PATH.format("pve1"), 60),
        set_response(HISTORY_PATH.format("pve1"), None, 500, "got timeout"),
    ],
    ids=["late", "failed"],
)
def test_a_late_or_failed_request_is_a_gap_and_only_ends_the_good_news(ask, call, fault):
    expected = ask(NEWER_CLUSTER, **CALLS[call]).text.splitlines()
    answer = ask(NEWER_CLUSTER, fault, **CALLS[call])
    (gap,) = list_gaps(answer)
    assert gap.startswith("past package upgrades on pve1: ")
    changed = set(answer.text.splitlines()) ^ set(expected)
    assert {line for line in changed if "no updates" not in line} <= {f"- {gap}", "Not checked"}
    assert "no updates on pve1" not in answer.text  # the last run may have failed
