"""Test what the tools say about a real cluster while HA moves machines between its nodes.

The `truth` of each file in tests/recordings/failover says what happened.
"""

import pytest

from tests.support.overrides import NODES, set_vm_disks
from tests.support.periods import build_period_scenarios, replay_state
from tests.support.transcripts import run_scenario

FIVE_MACHINES = "VM 102 (files), VM 104 (win-test), VM 105 (build), VM 110 (wiki), CT 202 (grafana)"


@pytest.fixture
def replay_call(monkeypatch):
    def call(name, position):
        return run_scenario(build_period_scenarios(name, "failover")[position], monkeypatch)[0]

    return call


def test_a_node_in_maintenance_gets_only_a_notice(monkeypatch, replay_call):
    # The recording lacks these configurations. Later ones show the disks on the shared storage.
    on_nas = [
        set_vm_disks(machine, "nas", node=node)
        for machine in ("qemu/100", "qemu/101", "qemu/102", "lxc/200", "lxc/201")
        for node in NODES
    ]
    overview = replay_state(monkeypatch, "failover/node-in-maintenance", 0, *on_nas)
    (notice,) = overview.data["attention"]
    assert notice.startswith("NOTICE: Node pve2 is in HA maintenance")
    assert "06:04 HA migrated VM 100 (dc01), CT 201 (proxy) from pve2 to pve1." in overview.text
    assert "HA migrated CT 201 (proxy)" in replay_call("node-in-maintenance", 1).text


def test_root_is_not_named_if_the_log_that_would_show_ha_is_on_an_offline_node(replay_call):
    event = replay_call("rebooting-in-maintenance", 0).data["timeline"][-2]
    assert event["text"].startswith("06:04 HA or root@pam migrated VM 100 (dc01), CT 201 (proxy)")
    assert event["user"] is None


def test_quorum_returns_with_the_rebooted_node(replay_call):
    text = replay_call("rebooting-in-maintenance", 1).text
    assert "No machine can start until quorum returns with pve3." in text


@pytest.mark.parametrize("position", [0, 1])
def test_a_history_lacks_the_reboot_of_a_node_that_the_machine_had_left(replay_call, position):
    text = replay_call("after-rolling-maintenance", position).text
    assert "from pve2 to pve1" in text
    assert "pve2 rebooted" not in text


def test_a_gap_in_the_usage_names_the_node_that_serves_the_data(replay_call):
    text = replay_call("after-rolling-maintenance", 1).text
    assert "no data for 30% of the period" in text
    assert "RRD data comes from pve2" in text


def test_the_last_good_run_of_a_job_names_only_the_nodes_where_it_worked(replay_call):
    text = replay_call("backup-fails-on-one-node", 0).text
    assert "ended with OK in these runs: today 06:13 (on pve1, pve2), today 06:03," in text


def test_a_restart_loop_leaves_the_running_time_unknown(replay_call):
    answer = replay_call("restart-loops", 0)
    assert "running_share" not in answer.data["machines"][0]["usage"]
    assert "running time unknown" in answer.text


def test_the_period_of_a_node_has_the_machine_that_has_left_it(replay_call):
    text = replay_call("lasting-changes", 0).text
    assert "06:01 alice@pve migrated VM 105 (build) from pve1 to pve3." in text
    assert "only the machines that are on pve1 now" in text
    assert "pve2 rebooted" not in text


@pytest.mark.parametrize(
    "name", ["node-back-after-power-loss", "failed-over-after-shutdown", "quorum-lost"]
)
def test_a_failed_backup_stays_a_problem_when_ha_moves_the_machine(replay_call, name):
    text = replay_call(name, 0).text
    assert f'Backup of {FIVE_MACHINES} to storage "backup" failed at 06:13' in text
    assert "4 failed" not in text


def test_a_machine_that_ha_recovered_went_down_with_its_node(replay_call):
    loss = "About 06:19 pve3 went down without a shutdown on record; VM 102 (files)"
    overview = replay_call("node-back-after-power-loss", 0).text
    assert f"{loss}, VM 105 (build), VM 110 (wiki), CT 202 (grafana) stopped then" in overview
    assert f"{loss} stopped then" in replay_call("node-back-after-power-loss", 2).text


def test_an_outage_leaves_the_running_time_unknown(replay_call):
    text = replay_call("node-back-after-power-loss", 1).text
    assert "no data for 45% of the period; running time unknown" in text


def test_a_failover_is_shown_after_the_shutdown_with_its_nodes(replay_call):
    *_, shutdown, first, second = replay_call("failed-over-after-shutdown", 0).data["timeline"]
    assert shutdown["text"].startswith("06:32 pve1 ran a bulk shutdown and later went offline")
    assert "; VM 101 (erp), VM 102 (files), CT 200 (pihole) were stopped." in shutdown["text"]
    assert first["text"] == "06:33 HA started VM 102 (files) on pve2."
    assert second["text"] == "06:33 HA started VM 101 (erp), CT 200 (pihole) on pve3."


@pytest.mark.parametrize("name", ["failed-over-after-shutdown", "quorum-lost"])
def test_restarts_on_an_offline_node_are_not_undercounted_or_blamed_on_root(replay_call, name):
    text = replay_call(name, 0).text
    assert "CT 200 (pihole) repeatedly between 06:14 and 06:15" in text
    assert "HA or root@pam started CT 200 (pihole) on pve1 4 times." in text
    assert "HA or root@pam failed to start CT 200 (pihole)" in text


@pytest.mark.parametrize(
    ("name", "position"), [("failed-over-after-shutdown", 1), ("quorum-lost", 2)]
)
def test_a_history_lacks_the_crash_of_a_node_that_the_machine_reached_later(
    replay_call, name, position
):
    text = replay_call(name, position).text
    assert "HA started VM 101 (erp) on pve3." in text
    assert "pve3 booted" not in text
    assert "The backups of VM 101 (erp) could not be checked: the tasks of pve1" in text


@pytest.mark.parametrize("position", [0, 1, 2])
def test_each_list_reports_the_lost_quorum_and_the_coming_reset(replay_call, position):
    text = replay_call("quorum-lost", position).text
    assert "CRITICAL: The cluster has NO QUORUM, so no machine can start." in text
    assert "HA is about to reset pve3 and all machines there" in text
