"""Test that pending updates and failed package index updates are reported."""

import re
from datetime import datetime

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import ROOT, add_task_at
from tests.support.faults import PVE1_STATUS, add_finished_task, delay_response
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import apply_to_all_nodes, set_response, set_row, use_health_recording
from tests.support.replay import Row, load_recording
from tests.support.scenarios import NOW, healthy_recording, infrastructure_scenario
from tests.support.tasks import DAY, HOUR, add_task
from tests.support.transcripts import assert_golden, run_scenario


def add_failed_apt_update(recorded: Row) -> None:
    """Add a recorded aptupdate task that failed on pve1 an hour ago."""
    responses = {
        response["path"]: response["data"]
        for response in load_recording("health/aptupdate-failed")["answers"]
    }
    apt_update = next(task for task in responses["/cluster/tasks"] if task["type"] == "aptupdate")
    log = responses[f"/nodes/pve1/tasks/{apt_update['upid']}/log"]
    add_task(apt_update | {"starttime": NOW - 3600, "endtime": NOW - 3600}, log)(recorded)


UPDATED_VERSIONS = {"pveversion": "pve-manager/9.2.12/0", "kversion": "Linux 6.17.9-1-pve #1 SMP"}
OUTDATED_MANAGER = {"CurrentState": "Installed", "ManagerVersion": "9.1.2/0"}
SCENARIOS = [
    infrastructure_scenario(
        "updates and a reboot are pending", use_health_recording("updates", "updates wait")
    ),
    infrastructure_scenario(
        "pve-manager was upgraded, but the old daemons are still running",
        use_health_recording("updates", "pve-manager was"),
    ),
    infrastructure_scenario(
        "the enterprise repository needs a subscription", add_failed_apt_update
    ),
    infrastructure_scenario(
        "the enterprise repository has been disabled since",
        add_failed_apt_update,
        add_finished_task("aptupdate", "", 5),
    ),
    infrastructure_scenario(
        "the last apt-get update is no longer in /cluster/tasks",
        add_failed_apt_update,
        set_response("/cluster/tasks", []),
    ),
    infrastructure_scenario(
        "the node was upgraded after its package list was read",
        use_health_recording("updates", "updates wait"),
        set_response(PVE1_STATUS, UPDATED_VERSIONS),
    ),
]


def test_update_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/updates", SCENARIOS, monkeypatch)


def test_a_newer_successful_apt_update_clears_the_warning_at_once(monkeypatch: Patch) -> None:
    """The node's task list is cached, so the newer task must be taken from /cluster/tasks."""
    apt_update = {"type": "aptupdate", "node": "pve1", "endtime": NOW - DAY}
    failed = apt_update | {"upid": "UPID:pve1:1", "status": "command 'apt-get update' failed"}
    first, replay = run_scenario(
        infrastructure_scenario("", set_response("/nodes/pve1/tasks?source=all", [failed])),
        monkeypatch,
    )
    assert "apt-get update" in first.text
    newer = apt_update | {"upid": "UPID:pve1:2", "status": "OK", "endtime": NOW - 60}
    replay.before["/cluster/tasks"] = {"status": 200, "data": [newer]}
    assert "apt-get" not in call_tool("list_infrastructure").text


@pytest.mark.parametrize(
    ("version", "date", "end"),
    [
        ("8.4.21", "2026-08-15", ""),
        ("8.4.21", "2026-09-01", "August 2026"),
        ("7.4-17", "2026-08-15", "July 2024"),
        ("9.2.11", "2026-09-01", ""),
    ],
)
def test_a_version_past_its_end_of_life_gets_a_notice(
    monkeypatch: Patch, version: str, date: str, end: str
) -> None:
    scenario = infrastructure_scenario(
        "",
        set_response(PVE1_STATUS, {"pveversion": f"pve-manager/{version}/0"}),
        lambda recorded: recorded.update(now=datetime.fromisoformat(f"{date}T12:00Z").timestamp()),
    )
    result, _ = run_scenario(scenario, monkeypatch)
    notice = (
        f"NOTICE: Proxmox VE {version[0]} on pve1 gets no more updates: its support ended in "
        f"{end}. Plan an upgrade."
    )
    notices = [line for line in result.data["attention"] if "no more updates" in line]
    assert notices == ([notice] if end else [])


@pytest.mark.parametrize(
    "override",
    [
        add_failed_apt_update,
        set_response("/nodes/pve1/apt/versions", None, 500, "got timeout"),
        set_row("/nodes/pve1/apt/versions", "Package", "pve-manager", **OUTDATED_MANAGER),
        set_response("/nodes/pve1/tasks?source=all", None, 500, "got timeout"),
    ],
    ids=["apt-get update failed", "lost", "outdated", "tasks lost"],
)
def test_a_node_whose_updates_are_unknown_is_not_called_up_to_date(ask, override):
    assert "- Package lists of unknown age show no updates on pve2, pve3 (" in ask(override).text


def test_pending_updates_say_that_other_packages_were_not_checked(ask):
    text = ask(use_health_recording("updates", "updates wait")).text
    assert "Updates page. Only Proxmox's own packages were checked" in text
    assert "show no updates" not in text


def set_package(name, installed, available):
    versions = {"CurrentState": "Installed", "OldVersion": installed, "Version": available}
    return set_row("/nodes/pve1/apt/versions", "Package", name, **versions)


@pytest.mark.parametrize(
    ("seconds", "pause", "is_read_anew"),
    [(1, 5, True), (2.5, 45, False), (2.5, 61, True), (9, 45, False)],
    ids=["fast", "slow", "slow, a minute ago", "after its timeout"],
)
def test_pending_updates_are_read_anew_unless_that_was_slow(
    monkeypatch, seconds, pause, is_read_anew
):
    manager = set_row(
        "/nodes/pve1/apt/versions", "Package", "pve-manager", ManagerVersion="9.2.11/1"
    )
    base = set_package("pve-manager", "9.2.11", "9.2.11"), manager
    delay = delay_response("/nodes/pve1/apt/versions", seconds)
    cluster = ChangingCluster(healthy_recording(*base, set_package("qemu-server", "1", "2"), delay))
    cluster.start(monkeypatch)
    client = new_client()
    client.get_overview()
    kernel = set_package("proxmox-kernel-7.9.9-1-pve-signed", "1", "1")
    running = set_response(PVE1_STATUS, UPDATED_VERSIONS | {"pveversion": "pve-manager/9.2.11/1"})
    cluster.change_to(healthy_recording(*base, kernel, running))
    cluster.clock.sleep(pause)
    problems = " ".join(client.get_overview().attention)
    assert ("Kernel 7.9.9-1-pve is installed" in problems) is is_read_anew
    assert ("Updates are available" in problems) is not is_read_anew


def list_problems_around_an_upgrade(patch, before, pause, *overrides):
    """Call the overview before and `pause` seconds after an upgrade that brings a new kernel."""
    manager = set_row(PACKAGES, "Package", "pve-manager", ManagerVersion="9.2.11/1")
    running = set_response(PVE1_STATUS, UPDATED_VERSIONS | {"pveversion": "pve-manager/9.2.11/1"})
    base = set_package("pve-manager", "9.2.11", "9.2.11"), manager, running, *overrides
    cluster = ChangingCluster(healthy_recording(*base, *before))
    cluster.start(patch)
    client = new_client()
    first = " ".join(client.get_overview().attention)
    kernel = set_package("proxmox-kernel-7.9.9-1-pve-signed", "1", "1")
    cluster.change_to(healthy_recording(*base, kernel))
    cluster.clock.sleep(pause)
    return first, " ".join(client.get_overview().attention)


@pytest.mark.parametrize("seconds", [3.6, 7.5])
def test_a_slow_node_has_its_current_notices(monkeypatch, seconds):
    pending = [set_package("qemu-server", "1", "2")]
    delay = delay_response(PACKAGES, seconds)
    first, later = list_problems_around_an_upgrade(monkeypatch, pending, 3 * DAY, delay)
    assert "Updates are available on pve1: qemu-server" in first
    assert "Updates are available" not in later
    assert "Kernel 7.9.9-1-pve is installed" in later


@pytest.mark.parametrize(("pause", "is_read_anew"), [(55, False), (61, True)])
def test_a_list_without_updates_is_kept_for_a_minute(monkeypatch, pause, is_read_anew):
    _, later = list_problems_around_an_upgrade(monkeypatch, [], pause)
    assert ("Kernel 7.9.9-1-pve is installed" in later) is is_read_anew


def test_a_package_list_from_before_the_last_refresh_is_read_again(monkeypatch):
    cluster = ChangingCluster(healthy_recording(add_finished_task("aptupdate", "", 60)))
    cluster.start(monkeypatch)
    client = new_client()
    for _ in range(2):
        assert "no updates on pve1, pve2, pve3 (" in " ".join(client.get_overview().good_news)
    cluster.clock.sleep(30)
    refresh = add_finished_task("aptupdate", "", -1)
    cluster.change_to(healthy_recording(refresh, use_health_recording("updates", "updates wait")))
    overview = client.get_overview()
    assert "no updates on pve2, pve3 (" in " ".join(overview.good_news)
    assert overview.not_seen[0].startswith("the latest updates on pve1: ")
    assert "Updates are available on pve1" in " ".join(client.get_overview().attention)


PACKAGES = "/nodes/pve1/apt/versions"


def remove_repository(recorded):
    """Use the packages of a real node whose lists had no repository."""
    responses = load_recording("health/aptupdate-failed")["answers"]
    (packages,) = (response["data"] for response in responses if response["path"] == PACKAGES)
    set_response(PACKAGES, packages)(recorded)


def offer(package, **changes):
    fields = {"Origin": "Proxmox", "CurrentState": "Installed"} | changes
    return set_row(PACKAGES, "Package", package, **fields)


@pytest.mark.parametrize(
    ("offered", "lacks_repository"),
    [([], True), (["ceph-fuse"], True), (["pve-manager"], False), (["proxmox-ve"], False)],
)
def test_a_node_without_a_repository_gets_a_notice_and_no_good_news(ask, offered, lacks_repository):
    text = ask(remove_repository, *map(offer, offered)).text
    notice = (
        "NOTICE: No Proxmox VE repository is known on pve1, so it gets no Proxmox updates. Check "
        "the node's Updates > Repositories page"
    )
    assert (notice in text) is lacks_repository
    nodes = "pve2, pve3" if lacks_repository else "pve1, pve2, pve3"
    assert f"Package lists of unknown age show no updates on {nodes} (" in text


def test_a_mirror_without_an_origin_counts_if_it_has_an_update(ask):
    text = ask(remove_repository, offer("pve-manager", Origin="unknown", Version="9.9.9")).text
    assert "Updates are available on pve1" in text
    assert "repository is known" not in text


def test_a_repository_that_was_added_in_a_shell_clears_the_notice_at_once(monkeypatch):
    cluster = ChangingCluster(healthy_recording(remove_repository))
    cluster.start(monkeypatch)
    client = new_client()
    assert "repository" in " ".join(client.get_overview().attention)
    cluster.change_to(healthy_recording(remove_repository, offer("pve-manager")))
    assert "repository" not in " ".join(client.get_overview().attention)


def test_a_fresh_install_without_a_subscription_gets_one_notice(ask):
    fields = {"CurrentState": "Installed", "Origin": "unknown"}
    fields |= {"Version": "9.2.11", "OldVersion": "9.2.11", "ManagerVersion": "9.2.11"}
    no_lists = set_row("/nodes/pve1/apt/versions", "Package", "pve-manager", **fields)
    (notice,) = ask(no_lists).data["attention"]
    assert "No Proxmox VE repository is known on pve1" in notice
    (notice,) = ask(no_lists, add_failed_apt_update).data["attention"]
    assert "The check for updates failed on pve1" in notice


APT_STATUS = "command 'apt-get update' failed: exit code 100"


def add_failed_checks(nights, node="pve1", error="401  Unauthorized"):
    """Let the check fail in these nights, at changing hours and on changing mirrors."""
    return [
        add_task_at(
            -night * DAY + (8 + night * night % 5) * HOUR,
            "aptupdate",
            user=ROOT,
            node=node,
            status=APT_STATUS,
            log=[f"E: Failed to fetch http://mirror/InRelease  {error} [IP: 192.0.2.{night} 443]"],
        )
        for night in nights
    ]


def test_the_notice_says_since_when_the_check_has_failed(ask):
    success = add_task_at(-24 * DAY, "aptupdate", user=ROOT)
    (notice,) = ask(*add_failed_checks([*range(1, 24), 30]), success).data["attention"]
    assert "The check has been failing since 2026-11-25 06:00 (22 days ago). See" in notice


def test_a_failed_check_without_a_cause_names_the_enterprise_repositories(ask):
    log = [f"TASK ERROR: {APT_STATUS}"]
    failure = add_task_at(0, "aptupdate", user=ROOT, status=APT_STATUS, log=log)
    (notice,) = ask(failure).data["attention"]
    assert notice.endswith(
        "One possible cause is an enterprise repository, for Proxmox VE or Ceph, without a "
        "subscription. Click Refresh under Updates to see the actual error."
    )


def test_a_failed_check_with_a_cause_gets_no_guess(ask):
    (notice,) = ask(*add_failed_checks([1], error="404  Not Found")).data["attention"]
    assert "subscription" not in notice


def test_each_node_has_its_own_start_of_the_failures(ask):
    (notice,) = ask(*add_failed_checks([1, 2]), *add_failed_checks([1], "pve2")).data["attention"]
    assert "failing on pve1 since Wed 06:00 (37 h ago), on pve2 since 03:00 (16 h ago)." in notice


def test_the_failures_may_be_older_than_the_tasks_on_record(ask):
    lost = set_response("/nodes/pve1/tasks?source=all", None, 500)
    (notice,) = ask(*add_failed_checks([1]), lost).data["attention"]
    assert "(16 h ago) or earlier." in notice
    success = add_task_at(-2 * DAY, "aptupdate", user=ROOT)
    (notice,) = ask(success, *add_failed_checks([1]), lost).data["attention"]
    assert "or earlier" not in notice


@pytest.mark.parametrize("nights", [5, 23])
def test_the_same_failed_check_takes_one_line_for_each_node(ask, nights):
    checks = [*add_failed_checks(range(1, nights + 1)), *add_failed_checks([2, 3], "pve2")]
    lines = [line for line in ask(*checks, since="30d").data["done"] if "package lists" in line]
    assert len(lines) == 2
    assert f"on pve1 {nights} times; last error: " in lines[0]
    assert "401 Unauthorized [IP: 192.0.2.1 443]" in lines[0]


def test_checks_that_fail_for_different_reasons_have_their_own_lines(ask):
    checks = [*add_failed_checks([1, 2]), *add_failed_checks([3, 4], error="404  Not Found")]
    lines = [line for line in ask(*checks, since="30d").data["done"] if "package lists" in line]
    assert ["404" in line for line in lines] == [True, False]


@pytest.mark.parametrize("has_several_nodes", [False, True])
def test_several_nodes_are_updated_and_rebooted_one_at_a_time(ask, has_several_nodes):
    pending = use_health_recording("updates", "updates wait")
    if has_several_nodes:
        pending = apply_to_all_nodes("status", apply_to_all_nodes("apt/versions", pending))
    *incomplete, updates, kernel = ask(pending).data["attention"]
    assert all("Not completely installed" in line for line in incomplete)  # as recorded
    assert ("one node at a time" in updates) is has_several_nodes
    assert ("one node at a time" in kernel) is has_several_nodes
    assert "reboot advice (list_machines with that node)" in kernel
    assert "convenient" not in kernel
    assert "unless an older one is pinned" in kernel


@pytest.mark.parametrize(
    "fault",
    [{"status": 595, "reason": "Connection refused"}, {"status": 200, "hangs": True}],
    ids=["unreachable", "hanging"],
)
def test_an_old_package_list_does_not_stand_in(monkeypatch, fault):
    cluster = ChangingCluster(healthy_recording(use_health_recording("updates", "updates wait")))
    cluster.start(monkeypatch)
    client = new_client()
    assert "Updates are available on pve1" in " ".join(client.get_overview().attention)
    cluster.clock.sleep(3 * DAY)
    cluster.before[PACKAGES] = fault
    overview = client.get_overview()
    assert not re.search("Updates are available|Kernel", " ".join(overview.attention))
    assert "no updates on pve1" not in " ".join(overview.good_news)
    (gap,) = (line for line in overview.not_seen if "updates" in line)
    assert "figures shown" not in gap
