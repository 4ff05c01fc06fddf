"""Test the extra details that list_machines shows when it returns at most ten machines.

The details include storages, the onboot option, snapshots and the tasks that hold locks.
"""

from typing import Any
from urllib.parse import urlencode

from tests.support.cluster import Cluster, add_fakepve_task
from tests.support.mcp_client import Call, Patch, call_tool
from tests.support.outcomes import Outcome
from tests.support.overrides import Override, set_resource, set_response, set_row
from tests.support.replay import Row, load_recording, normalize_path
from tests.support.scenarios import NOW as HEALTHY_NOW
from tests.support.scenarios import Scenario, healthy_scenario
from tests.support.tasks import HOUR, add_backup_task, add_shutdown_task, add_task
from tests.support.transcripts import assert_golden, run_scenario

TOOL = "list_machines"
NOW = 1_798_034_400
CLUSTER_TASKS_PATH = "/cluster/tasks"


def use_recorded_machines(*vm_ids: int) -> Override:
    """Replace pve1's machines with the recorded machines that have the given IDs.

    The recording includes the configuration and the snapshots of each machine.
    """

    def override(recorded: Row) -> None:
        before = recorded["before"]
        recorded["now"] = NOW
        add_backup_task(NOW - 2 * HOUR, *vm_ids)(recorded)
        for response in load_recording("causes/config")["answers"]:
            before.setdefault(
                normalize_path(f"{response['path']}?{urlencode(response['query'])}"), response
            )
        for kind in ("qemu", "lxc"):
            rows = [
                {"vmid": vm_id, "name": f"why{vm_id}", "status": "stopped", "cpus": 1}
                for vm_id in vm_ids
                if (kind == "lxc") == (vm_id == 714)
            ]
            set_response(f"/nodes/pve1/{kind}", rows)(recorded)
            for entry in rows:
                add_shutdown_task(entry["vmid"], kind, "pve1", NOW - 3 * HOUR)(recorded)

    return override


def use_recorded_config_as_current(recorded: Row) -> None:
    path = "/nodes/pve1/qemu/706/config"
    recorded["before"][f"{path}?current=1"] = recorded["before"][path]


def update_vm_row(vm_id: int, **changes: Any) -> Override:
    return set_row("/nodes/pve1/qemu", "vmid", vm_id, **changes)


def build_scenario_listing_few_machines(
    title: str, *overrides: Override, **arguments: str
) -> Scenario:
    return healthy_scenario(title, TOOL, *overrides, **({"name": "why"} | arguments))


def build_running_task_row(vm_id: str, **fields: Any) -> Row:
    upid = f"UPID:pve1:00001000:00001000:{NOW - 3600:08X}:vzdump:{vm_id}:root@pam:"
    task = {"upid": upid, "type": "vzdump", "id": vm_id, "node": "pve1", "user": "root@pam"}
    return task | {"starttime": NOW - 3600} | fields


def add_pve3_join_tasks(*destroyed_ids: int) -> list[Override]:
    """Add tasks from an hour ago: pve3 destroyed the given VMs, and then joined the cluster."""
    began = HEALTHY_NOW - HOUR
    kinds = {f"{vm_id}": "qmdestroy" for vm_id in destroyed_ids} | {"": "clusterjoin"}
    return [
        add_task(
            {"upid": f"UPID:pve3:{n}:{kind}:{id_}:", "node": "pve3", "type": kind, "id": id_}
            | {"user": "root@pam", "status": "OK", "starttime": began + n, "endtime": began + n},
            [],
        )
        for n, (id_, kind) in enumerate(kinds.items())
    ]


def add_failed_migration(kind: str, minutes: int, error: str) -> Override:
    """Add a failed task that tried to migrate VM 100. The task started `minutes` minutes ago."""
    began = HEALTHY_NOW - 60 * minutes
    row = {"upid": f"UPID:pve1:{began}:{kind}:100:", "node": "pve1", "type": kind, "id": "100"}
    times = {"starttime": began, "endtime": began + 5}
    log = [{"t": f"ERROR: {error}"}, {"t": "TASK ERROR: migration aborted"}]
    return add_task(row | times | {"user": "root@pam", "status": "migration aborted"}, log)


def add_start_task_for_ha_vm(hours: int) -> Override:
    """Add a start task for the HA-managed VM 400. The task ran `hours` hours ago."""
    began = HEALTHY_NOW - hours * HOUR
    row = {"upid": f"UPID:pve3:{began}", "node": "pve3", "type": "qmstart", "id": "400"}
    times = {"starttime": began, "endtime": began + 3}
    return add_task(row | times | {"user": "root@pam", "status": "OK"}, [])


def destroy_vm_100(recorded: Row) -> None:
    """Remove VM 100, and add the task that destroyed it an hour ago."""
    for path in ("/cluster/resources", "/nodes/pve1/qemu"):
        response = recorded["before"][path]
        response["data"] = [entry for entry in response["data"] if entry.get("vmid") != 100]
    fields = {"upid": "UPID:pve1:1", "node": "pve1", "type": "qmdestroy", "id": "100"}
    times = {"starttime": HEALTHY_NOW - HOUR, "endtime": HEALTHY_NOW - HOUR + 3}
    add_task(fields | times | {"user": "ops@pve", "status": "OK"}, [])(recorded)


IO_ERROR_STATUS = {"status": "running", "qmpstatus": "io-error"}
SCENARIOS = [
    build_scenario_listing_few_machines(
        "disks, Start at boot and snapshots",
        use_recorded_machines(700, 705, 706, 714),
        update_vm_row(700, status="running"),
    ),
    build_scenario_listing_few_machines(
        "a backup holds one lock, and another lock is stale",
        use_recorded_machines(705, 706),
        update_vm_row(705, lock="backup"),
        update_vm_row(706, lock="snapshot"),
        set_response(CLUSTER_TASKS_PATH, [build_running_task_row("")]),
    ),
    build_scenario_listing_few_machines(
        "the VM is the target of a running clone",
        use_recorded_machines(706),
        update_vm_row(706, lock="clone"),
        set_response(CLUSTER_TASKS_PATH, [build_running_task_row("700", type="qmclone")]),
    ),
    build_scenario_listing_few_machines(
        "a snapshot is incomplete",
        use_recorded_machines(706),
        set_row("/nodes/pve1/qemu/706/snapshot", "name", "later", snapstate="prepare"),
    ),
    build_scenario_listing_few_machines(
        "a snapshot is being created",
        use_recorded_machines(706),
        update_vm_row(706, lock="snapshot"),
        set_response(CLUSTER_TASKS_PATH, [build_running_task_row("706", type="qmsnapshot")]),
        set_row("/nodes/pve1/qemu/706/snapshot", "name", "later", snapstate="prepare"),
    ),
    build_scenario_listing_few_machines(
        "the backup of a container removes its snapshot",
        set_row("/nodes/pve1/lxc", "vmid", 201, lock="snapshot-delete"),
        set_response(CLUSTER_TASKS_PATH, [build_running_task_row("")]),
        name="201",
    ),
    build_scenario_listing_few_machines(
        "a VM that was shut down has the lock of a hibernation",
        use_recorded_machines(706),
        update_vm_row(706, lock="suspended"),
        use_recorded_config_as_current,
    ),
    build_scenario_listing_few_machines(
        "the token may not see tasks",
        use_recorded_machines(706),
        update_vm_row(706, lock="backup"),
        set_response(CLUSTER_TASKS_PATH, []),
    ),
    build_scenario_listing_few_machines(
        "the VM has an I/O error that /cluster/resources does not show yet",
        set_response("/nodes/pve1/qemu/100/status/current", IO_ERROR_STATUS),
        name="web",
    ),
    build_scenario_listing_few_machines(
        "HA has started the VM twice",
        add_start_task_for_ha_vm(5),
        add_start_task_for_ha_vm(1),
        name="app",
    ),
    build_scenario_listing_few_machines(
        "the VM is running, but the filter selects stopped machines",
        add_start_task_for_ha_vm(5),
        name="400",
        status="stopped",
    ),
    build_scenario_listing_few_machines("the VM was destroyed", destroy_vm_100, name="100"),
    build_scenario_listing_few_machines(
        "a node had another VM with the same ID before it joined the cluster",
        *add_pve3_join_tasks(105),
        name="105",
    ),
    build_scenario_listing_few_machines(
        "the ZFS cache uses memory that the stopped VM needs",
        set_resource("storage/pve1/local", plugintype="zfspool"),
        set_row("/nodes", "node", "pve1", mem=23 << 30),
        update_vm_row(105, maxmem=4 << 30),
        name="105",
    ),
    build_scenario_listing_few_machines(
        "migrations of the VM failed today and two days ago",
        add_failed_migration(
            "qmigrate", 10, "can't migrate local disk 'local:100/vm-100-disk-0.raw'"
        ),
        add_failed_migration("hamigrate", 2 * 24 * 60, "no such node"),
        name="web",
    ),
]


def test_details_are_included_if_few_machines_are_listed(monkeypatch: Patch) -> None:
    details = ["IP", "Network", "Disks on", "Start at boot", "Snapshots", "Last backup"]
    assert_golden("short-lists", SCENARIOS, monkeypatch, details=details)


def test_text_and_structured_content_give_the_age_of_the_oldest_snapshot(
    monkeypatch: Patch,
) -> None:
    result, _ = run_scenario(SCENARIOS[0], monkeypatch)
    (machine,) = (entry for entry in result.data["machines"] if entry["vm_id"] == 706)
    assert (machine["snapshots"], machine["oldest_snapshot"]) == (2, 1_798_034_178)
    assert machine["snapshot_names"] == ["later", "before-update"]
    snapshots = f'2 ("later", "before-update"), the oldest from {machine["oldest_snapshot_time"]}'
    assert f"Snapshots: {snapshots}" in result.text


def test_a_changed_onboot_option_is_shown_in_the_next_answer(monkeypatch: Patch) -> None:
    path = "/nodes/pve1/qemu/706/config"
    scenario = build_scenario_listing_few_machines(
        "", use_recorded_machines(706), set_response(path, {"onboot": 0})
    )
    result, replay = run_scenario(scenario, monkeypatch)
    assert "Start at boot: no" in result.text
    replay.before[path]["data"]["onboot"] = 1
    replay.clock.sleep(15)
    assert "Start at boot: yes" in call_tool(TOOL, name="why").text


def test_a_malformed_detail_does_not_hide_the_other_details(monkeypatch: Patch) -> None:
    malformed = set_response(
        "/nodes/pve1/qemu/706/snapshot", [{"name": "current"}, {"snapstate": "?"}]
    )
    result, _ = run_scenario(
        build_scenario_listing_few_machines("", use_recorded_machines(706), malformed),
        monkeypatch,
        Outcome.CRASH,
    )
    assert "VM 706 (why706) |" in result.text
    assert "Disks on: local" in result.text
    assert "some details: unexpected response from Proxmox" in result.text


def test_only_node_boots_in_the_last_day_are_reported(call: Call, sample_cluster: Cluster) -> None:
    add_fakepve_task(sample_cluster, "pve1", "qmstart:100", 1_700_000_000)
    assert "booted" not in call(TOOL, name="web").text
    sample_cluster.pve.nodes["pve1"]["usage"]["uptime"] = 7200
    assert "pve1 booted" in call(TOOL, name="web").text
