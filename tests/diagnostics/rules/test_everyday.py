"""Test the facts that real clusters and reports showed to be false, missing or noisy.

The `truth` of each file in tests/recordings/everyday says what happened.
"""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import replay_everyday
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import HOUR, add_backup_task

AGENT = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
NO_AGENT = (
    set_response(AGENT, None, 500, "QEMU guest agent is not running"),
    delay_response(AGENT, 3),
)


class QueueingCluster(ChangingCluster):
    """A cluster in which all requests to pve1 wait behind its disks, except those sent later."""

    def _look_up_get(self, path):
        entry, age = super()._look_up_get(path)
        is_queued = path.startswith("/nodes/pve1/") and self.clock.now < 1
        return entry | {"seconds": 16 if is_queued else 0}, age


def test_a_node_whose_requests_queued_behind_sleeping_disks_is_not_called_unresponsive(monkeypatch):
    QueueingCluster(healthy_recording()).start(monkeypatch)
    overview = new_client().get_overview()
    assert overview.attention == []
    assert overview.nodes[0].status == "online"


def test_the_refusal_of_a_guest_agent_is_quoted_and_leaves_the_address_unknown(monkeypatch):
    refusal = (
        'VM 101 (erp): the guest agent refused the request: "Command guest-network-get-interfaces '
        "has been disabled"
    )
    for name in ("erp", "10.77.0.101"):
        answer = replay_everyday(
            monkeypatch, "rolled-back-and-renamed", tool="list_machines", name=name
        )
        assert refusal in answer.text


@pytest.mark.parametrize("is_listed_offline", [False, True])
def test_the_failure_of_a_dying_node_does_not_hide_its_disk_health(monkeypatch, is_listed_offline):
    dying = [
        set_response(f"/nodes/pve3/{path}", None, 596, "Connection timed out")
        for path in ("disks/list", "disks/zfs", "status")
    ]
    cluster = ChangingCluster(healthy_recording())
    cluster.start(monkeypatch)
    client = new_client()
    client.get_all_machines()
    cluster.clock.sleep(7 * HOUR)
    cluster.change_to(healthy_recording(*dying, *[PVE3_OFFLINE] * is_listed_offline))
    client.get_overview()
    cluster.clock.sleep(60)
    disk = {"devpath": "/dev/sda", "health": "FAILED!"}
    cluster.change_to(healthy_recording(set_response("/nodes/pve3/disks/list", [disk])))
    assert "Disk /dev/sda on pve3" in client.get_overview().attention[0]


@pytest.mark.parametrize(
    ("uptime", "filters", "pause", "requests"),
    [
        pytest.param(HOUR, {"status": "running"}, 60, 1, id="remembered"),
        pytest.param(HOUR, {"status": "running"}, 200, 2, id="for three minutes"),
        pytest.param(30, {"status": "running"}, 10, 2, id="just started"),
        pytest.param(HOUR, {"name": "web"}, 10, 2, id="the only one"),
    ],
)
def test_a_missing_guest_agent_is_remembered(monkeypatch, uptime, filters, pause, requests):
    started = set_row("/nodes/pve1/qemu", "vmid", 100, uptime=uptime)
    cluster = ChangingCluster(healthy_recording(started, *NO_AGENT))
    cluster.start(monkeypatch)
    client = new_client()
    for _ in range(2):
        assert "guest agent is not running" in str(client.get_all_machines(**filters).notes)
        cluster.clock.sleep(pause)
    assert len(cluster.requests_to(AGENT)) == requests
    assert len(cluster.requests_to(AGENT.replace("100", "103"))) == (
        2 if "status" in filters else 0
    )


def test_a_machine_that_ha_cannot_start_yet_is_a_problem(monkeypatch):
    text = replay_everyday(monkeypatch, "failed-back", 0).text
    assert "WARNING: HA wants CT 200 (pihole) on pve1 running, but it is stopped" in text
    assert "HA is active" not in text
    assert "HA recovered VM 100 (dc01), CT 200 (pihole) at 07:26" in text


def test_a_recovery_from_a_replica_has_the_lost_writes_and_the_outage(monkeypatch):
    loss = (
        "The disks of CT 200 (pihole) are replicated, so the writes after the last sync are lost."
    )
    assert loss in replay_everyday(monkeypatch, "failed-over-to-a-replica", 0).text
    text = replay_everyday(monkeypatch, "failed-over-to-a-replica", 1).text
    assert loss in text
    assert "About 07:24 pve1 went offline without a shutdown; CT 200 (pihole) stopped" in text


@pytest.mark.parametrize(
    ("vm_id", "hours", "storage", "is_slow"),
    [
        (200, 5, "nas", True),
        (200, 0.5, "nas", False),
        (112, 5, "nas", False),
        (200, 5, "usb", False),
    ],
)
def test_a_backup_that_is_at_one_container_for_hours_is_a_warning(
    ask, vm_id, hours, storage, is_slow
):
    kind = "lxc" if vm_id == 200 else "qemu"
    begun = (f"INFO: Starting Backup of VM {vm_id} ({kind})",)
    running = add_backup_task(
        NOW - int(hours * HOUR),
        100,
        options=f"--all 1 --storage {storage}",
        end=begun,
        status=None,
        endtime=None,
    )
    warning = (
        "It has spent 4 h 59 min on CT 200 (ct), whose last backup to that storage took 1 min."
    )
    assert [warning in line for line in ask(running).data["attention"]] == [True] * is_slow


VOLUMES = {"scsi0": "old:102/a.qcow2,size=8G", "ide2": "isos:iso/b.iso,media=cdrom"}


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("storage 'old' is not online", "This concerns its disk scsi0."),
        ("volume 'old:102/a.qcow2' does not exist", "This concerns its disk scsi0."),
        (
            "storage 'isos' is not online",
            "This concerns its ISO ide2. Eject the ISO if it is not needed.",
        ),
        ("start failed: QEMU exited with code 1", "Run journalctl -e on pve1 for details."),
        (
            "start failed: command '/usr/bin/kvm -id 102' failed: got timeout",
            "Run journalctl -e on pve1 for details.",
        ),
    ],
)
def test_a_failed_start_says_what_it_concerns_or_where_to_look(ask, error, advice):
    config = set_response("/nodes/pve1/qemu/102/config", VOLUMES)
    (warning,) = ask(config, add_task_at(0, "qmstart", 102, status=error)).data["attention"]
    assert warning.endswith(f'". {advice}')


@pytest.mark.parametrize("state", ["internal-error", "guest-panicked"])
def test_a_crashed_vm_has_a_next_step(ask, state):
    (problem,) = ask(set_resource("qemu/100", status=state)).data["attention"]
    assert problem.endswith("Force it off, then start it.")


def test_a_missing_zfs_device_has_its_former_path(ask):
    device = {"name": "1589", "leaf": 1, "state": "UNAVAIL", "msg": "was /dev/sdd1/old"}
    pools = set_response("/nodes/pve1/disks/zfs", [{"name": "tank", "health": "DEGRADED"}])
    details = set_response("/nodes/pve1/disks/zfs/tank", {"children": [device]})
    assert "1589 (was /dev/sdd1/old) is UNAVAIL" in ask(pools, details).text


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


def test_the_services_of_a_node_that_is_shutting_down_are_no_warning(monkeypatch):
    assert "Service" not in replay_everyday(monkeypatch, "reboot-waits-for-a-guest", 0).text


@pytest.mark.parametrize(("other_events", "lines"), [(14, 2), (19, 1)])
def test_actions_on_different_machines_are_merged_only_for_lack_of_space(ask, other_events, lines):
    stops = [
        add_task_at(-n * 1200, "qmstop", vm_id, seconds=3) for n, vm_id in enumerate((101, 102))
    ]
    others = [add_task_at(n, "qmreset", 100, f"user{n}@pve") for n in range(other_events)]
    assert sum("force-stopped" in line for line in ask(*stops, *others).data["done"]) == lines


def test_a_machine_whose_power_a_reboot_cut_is_not_said_to_have_shut_down(monkeypatch):
    text = replay_everyday(monkeypatch, "after-reboot-of-pve2", 0).text
    assert "VM 103 (legacy-win), CT 201 (nextcloud) were stopped and started again." in text
