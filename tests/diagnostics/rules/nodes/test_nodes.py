"""Test that problems with a node's services, boots, load, memory and networks are reported."""

import pytest

from tests.support.faults import PVE1_STATUS, PVE3_OFFLINE, STANDALONE, add_finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.periods import replay_everyday
from tests.support.replay import Row
from tests.support.scenarios import (
    NOW,
    Scenario,
    infrastructure_scenario,
    put_under_ha,
    remove_shared_storage,
)
from tests.support.tasks import add_backup_storage
from tests.support.transcripts import assert_golden, assert_no_findings, run_scenario


def set_sdn_zone_status(status: str, node: str = "pve1") -> Override:
    changes = {"type": "network", "network-type": "zone", "network": "evpn", "node": node}
    return set_resource(f"network/{node}/zone/evpn", status=status, **changes)


def stop_service(name: str, **changes: str) -> Override:
    """Mark a service on pve1 as enabled but not running."""
    stopped = {"unit-state": "enabled", "active-state": "inactive", "state": "dead"}
    return set_row("/nodes/pve1/services", "service", name, **stopped | changes)


def stop_pvestatd(recorded: Row) -> None:
    """Stop pvestatd on pve3: /nodes then lists the node without a status or metrics."""
    nodes = ensure_response(recorded, "/nodes")
    nodes["data"] = [entry for entry in nodes["data"] if entry["node"] != "pve3"]
    nodes["data"].append({"id": "node/pve3", "node": "pve3", "type": "node", "status": "unknown"})


def set_load_averages(*averages: str) -> Override:
    """Set the 1, 5 and 15 minute load averages of pve1, which has two cores."""
    return set_response(PVE1_STATUS, {"loadavg": averages})


def set_zfs_arc_size(size: int | None) -> Override:
    """Set the size of pve1's ZFS ARC in bytes. None omits the size, as Proxmox VE 8 does."""
    arc = {} if size is None else {"arcsize": size}
    return set_response(
        "/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW - 60} | arc, {"time": NOW}]
    )


def add_healthy_zfs_pool(recorded: Row) -> None:
    set_row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE")(recorded)
    set_response("/nodes/pve1/disks/zfs/rpool", {"errors": "No known data errors"})(recorded)


FULL_MEMORY = set_response("/nodes/pve1/status", {"memory": {"used": 95 << 30, "total": 100 << 30}})
CHRONY_FAILED = set_row("/nodes/pve1/services", "service", "chrony", **{"active-state": "failed"})
RECENT_BOOT_OF_PVE3 = (
    set_row("/nodes", "node", "pve3", uptime=600),
    add_finished_task("startall", "", 9, "OK", "pve3"),
)
STARTALL_TASK = {"type": "startall", "node": "pve3", "id": "", "user": "root@pam", "status": "OK"}
SCENARIOS = {
    "services": [
        infrastructure_scenario(
            "pvestatd was killed", use_health_recording("services", "cron was stopped")
        ),
        infrastructure_scenario(
            "pvestatd fails to start", use_health_recording("services", "pvestatd fails")
        ),
        infrastructure_scenario(
            "pvestatd stopped five minutes ago", remove_shared_storage, stop_pvestatd
        ),
        infrastructure_scenario(
            "pvescheduler and pvestatd were stopped",
            use_health_recording("pvestatd-stopped"),
            set_response("/cluster/tasks", []),
            STANDALONE,
            add_backup_storage("nas"),
        ),
        infrastructure_scenario("the scheduler was stopped", stop_service("pvescheduler")),
    ],
    "boots": [
        infrastructure_scenario("pve3 was reset", *RECENT_BOOT_OF_PVE3),
        infrastructure_scenario(
            "pve3 was reset after a user's bulk shutdown",
            *RECENT_BOOT_OF_PVE3,
            add_finished_task("stopall", "", 12, "OK", "pve3"),
            set_row("/cluster/tasks", "type", "stopall", user="ops@pve"),
        ),
        infrastructure_scenario(
            "pve3 was rebooted",
            *RECENT_BOOT_OF_PVE3,
            add_finished_task("stopall", "", 12, "broken pipe", "pve3"),
        ),
        infrastructure_scenario(
            "pve3 was rebooted, and a user ran a bulk start during the boot",
            set_row("/nodes", "node", "pve3", uptime=600),
            add_finished_task("stopall", "", 12, "broken pipe", "pve3"),
            set_row(
                "/cluster/tasks",
                "upid",
                "1",
                **STARTALL_TASK,
                starttime=NOW - 580,
                endtime=NOW - 60,
            ),
            add_finished_task("startall", "", 8, "OK", "pve3"),
        ),
        infrastructure_scenario(
            "pve3 was shut down",
            add_finished_task("stopall", "", 12, "broken pipe", "pve3"),
            PVE3_OFFLINE,
        ),
        infrastructure_scenario(
            "pve3 is being shut down", add_finished_task("stopall", "", 1, "RUNNING", "pve3")
        ),
    ],
    "load": [
        infrastructure_scenario(
            "the load has been high for 15 minutes", set_load_averages("9.20", "4.10", "4.10")
        ),
    ],
    "memory": [
        infrastructure_scenario(
            "memory is full even without the ZFS cache",
            FULL_MEMORY,
            add_healthy_zfs_pool,
            set_zfs_arc_size(1 << 30),
        ),
        infrastructure_scenario(
            "memory is full, and Proxmox VE 8 does not report the ZFS cache",
            FULL_MEMORY,
            set_zfs_arc_size(None),
        ),
    ],
    "networks": [
        infrastructure_scenario("a zone has an error", set_sdn_zone_status("error")),
        infrastructure_scenario(
            "a zone change has not been applied", set_sdn_zone_status("pending")
        ),
        infrastructure_scenario(
            "a zone had an error when its node went offline",
            PVE3_OFFLINE,
            set_sdn_zone_status("error", "pve3"),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "services, certificates, packages and users of a real node",
        use_health_recording("services", "as found"),
        use_health_recording("certificates", "the certificates that Proxmox made"),
        use_health_recording("updates", "healthy"),
        # That node really had this package only unpacked.
        set_row("/nodes/pve1/apt/versions", "Package", "zfsutils-linux", CurrentState="Installed"),
        use_health_recording("users", "all users"),
    ),
    infrastructure_scenario("services: a service that is disabled has failed", CHRONY_FAILED),
    infrastructure_scenario(
        "services: Proxmox VE 8: no mail",
        stop_service("postfix", **{"unit-state": "enabled-runtime"}),
    ),
    infrastructure_scenario(
        "services: enabled and not meant to run",
        stop_service("postfix", state="success"),
        stop_service("chrony"),
        stop_service("systemd-timesyncd", **{"active-state": "active"}, state="running"),
    ),
    infrastructure_scenario("load: a peak", set_load_averages("9.20", "7.10", "4.00")),
    infrastructure_scenario("load: back to normal", set_load_averages("0.70", "4.10", "9.20")),
    infrastructure_scenario(
        "memory: full of ZFS's cache", FULL_MEMORY, add_healthy_zfs_pool, set_zfs_arc_size(50 << 30)
    ),
    infrastructure_scenario("networks: available", set_sdn_zone_status("available")),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_node_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


def test_disabled_corosync_is_reported_only_on_a_cluster_node(monkeypatch: Patch) -> None:
    disabled = stop_service("corosync", **{"unit-state": "disabled"})
    (finding,) = run_scenario(infrastructure_scenario("", disabled), monkeypatch)[0].data[
        "attention"
    ]
    assert finding.startswith("WARNING: Service corosync is disabled on pve1.")
    assert "boot" not in finding
    assert not run_scenario(infrastructure_scenario("", disabled, STANDALONE), monkeypatch)[0].data[
        "attention"
    ]


def test_an_unreachable_cluster_member_is_not_counted_as_offline(monkeypatch: Patch) -> None:
    timeout = set_response("/nodes/pve2/status", None, 595, "Connection timed out")
    data = run_scenario(infrastructure_scenario("", timeout), monkeypatch)[0].data
    assert "3 of 3 nodes online (1 not responding)" in data["summary"]
    assert "Node pve2 is online in the cluster" in data["attention"][0]
    assert "requests for pve2 to 10.99.0.2." in data["attention"][0]


def test_a_node_that_corosync_reports_as_offline_is_not_counted_as_online(
    monkeypatch: Patch,
) -> None:
    timeout = set_response("/nodes/pve2/status", None, 595, "Connection timed out")
    lost = set_row("/cluster/status", "name", "pve2", online=0)
    data = run_scenario(infrastructure_scenario("", timeout, lost), monkeypatch)[0].data
    assert "2 of 3 nodes online," in data["summary"]
    assert "10.99.0.2" not in data["attention"][0]


@pytest.mark.parametrize(("used", "severity"), [(100, "CRITICAL"), (97, "WARNING")])
def test_a_full_root_disk_is_critical(ask, used, severity):
    root_disk = set_row("/nodes", "node", "pve1", disk=used << 30, maxdisk=100 << 30)
    (problem,) = ask(root_disk).data["attention"]
    assert problem.startswith(f"{severity}: The root disk on pve1 is {used}% full.")


def test_a_stopped_pvestatd_is_one_warning_and_hides_no_names(monkeypatch):
    text = replay_everyday(monkeypatch, "pvestatd-stopped-for-long", 0).text
    assert text.count("systemctl status pvestatd") == 1
    assert "name unknown" not in text
    assert "HA recovered VM 100 (dc01), CT 200 (pihole)" in text


SHUTDOWN_OF_PVE3 = add_finished_task("stopall", "", 6, node="pve3")


def set_ha_states_on_pve3(state):
    return [set_resource(machine, hastate=state) for machine in ("qemu/400", "lxc/402")]


def test_a_silent_node_may_be_stuck_in_a_shutdown_that_waits_for_ha(ask):
    problems = ask(stop_pvestatd, SHUTDOWN_OF_PVE3).data["attention"]
    (problem,) = (line for line in problems if 'pve3 is shown as "unknown"' in line)
    assert problem.endswith(
        "Run systemctl status pvestatd on pve3. The node may be stuck in a shutdown, waiting for "
        "an HA machine that cannot move. Run systemctl list-jobs on pve3, which would list that "
        "shutdown."
    )


@pytest.mark.parametrize(
    "state",
    [
        pytest.param([], id="no shutdown"),
        pytest.param([SHUTDOWN_OF_PVE3, *set_ha_states_on_pve3(None)], id="no HA machine"),
        pytest.param([SHUTDOWN_OF_PVE3, *set_ha_states_on_pve3("stopped")], id="stopped by HA"),
        pytest.param(
            [SHUTDOWN_OF_PVE3, *set_ha_states_on_pve3(None), put_under_ha("qemu/100")],
            id="HA machine on another node",
        ),
    ],
)
def test_another_silent_node_gets_only_the_check_of_pvestatd(ask, state):
    problems = ask(stop_pvestatd, *state).data["attention"]
    (problem,) = (line for line in problems if 'pve3 is shown as "unknown"' in line)
    assert problem.endswith("Run systemctl status pvestatd on pve3.")


def test_the_services_of_a_node_that_is_shutting_down_are_no_warning(monkeypatch):
    assert "Service" not in replay_everyday(monkeypatch, "reboot-waits-for-a-guest", 0).text


def test_the_first_line_gives_the_cpu_usage_as_a_share_of_the_measured_cpus(ask) -> None:
    loads = [set_row("/nodes", "node", node, cpu=0.18) for node in ("pve1", "pve2", "pve3")]
    assert "CPU 18% of 6 CPUs," in ask(*loads).data["summary"]
    answer = ask(*loads, remove_shared_storage, stop_pvestatd)
    assert "CPU 18% of 4 measured CPUs," in answer.text.splitlines()[0]
    assert "CPU 18% of 4 measured CPUs," in answer.data["summary"]
    assert (answer.data["totals"]["cpu"], answer.data["totals"]["cpus"]) == (0.18, 6)


def test_a_node_whose_row_alone_is_unknown_is_not_said_to_report_nothing(ask):
    answer = ask(set_row("/nodes", "node", "pve2", status="unknown"))
    assert (
        'WARNING: Node pve2 is shown as "unknown", so machine and storage figures may be old or '
        "missing. Run systemctl status pvestatd on pve2."
    ) in answer.data["attention"]
