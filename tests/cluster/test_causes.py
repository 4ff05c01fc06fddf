"""Test that answers explain why a machine is slow, frozen or stopped, or a node's memory is full.

The "reboot" scenarios test how an answer describes the impact of rebooting a node.
"""

import pytest

from tests.support.faults import fill_node_memory
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import replay_state
from tests.support.replay import Row, load_recording
from tests.support.scenarios import NOW, Scenario, healthy_scenario, infrastructure_scenario
from tests.support.tasks import add_task
from tests.support.transcripts import assert_golden, run_scenario


def freeze_vms_with_io_errors(recorded: Row) -> None:
    """Give VMs 100 and 112 I/O errors. VM 100 is on a full thin pool. VM 112 has free storage."""
    pool = {"type": "lvmthin", "active": 1, "used": 97, "total": 100}
    set_row("/nodes/pve1/storage", "storage", "fast", **pool)(recorded)
    for vm_id, storage_name in ((100, "fast"), (112, "local")):
        set_resource(f"qemu/{vm_id}", status="io-error")(recorded)
        set_vm_disks(f"qemu/{vm_id}", storage_name)(recorded)


RECORDED_AT = 1795699800  # when the healthy cluster was recorded
RESOURCES_BY_ID = ("/cluster/resources", "id")
START_RESPONSES = load_recording("causes/start-fails")["answers"]
START_TASKS = [
    *response["data"] for response in START_RESPONSES if response["path"].endswith("/tasks")
]
VM_102_CONFIG = {"scsi0": "local:vm-102-disk-0,size=1G", "scsi1": "nas:vm-102-disk-1,size=8G"}
VM_102_CONFIG |= {"ide2": "local:iso/why-gone.iso,media=cdrom,size=400K"}
CONFLICTING_VM = {
    "vmid": 704,
    "name": "why704",
    "type": "qemu",
    "node": "pve1",
    "status": "running",
    "tags": "prod",
}


CT_201_MOUNTS = {"rootfs": "local:vm-201-disk-0,size=8G", "mp0": "/srv/gone,mp=/data"}
RECOVERED_STORAGE = set_row(
    "/nodes/pve1/storage", "storage", "nosuch", type="nfs", enabled=1, active=1
)


def delay_storage_list(recorded: Row) -> None:
    recorded["before"]["/nodes/pve1/storage"]["seconds"] = 20


def build_failed_start_at_boot_scenario(title: str, reason: str, *overrides: Override) -> Scenario:
    """Return a list_infrastructure scenario in which root@pam has just failed to start VM 102."""
    failed = next(entry for entry in START_TASKS if reason in entry["status"])
    start = add_task(failed | {"id": "102", "node": "pve1"}, [])
    return infrastructure_scenario(
        title, set_clock_to_one_minute_after_task(failed), start, *overrides
    )


def set_clock_to_one_minute_after_task(failed: Row) -> Override:
    """Set the current time to one minute after the end of the task `failed`."""
    return lambda recorded: recorded.update(now=failed["endtime"] + 60)


def build_failed_start_scenario(
    reason: str,
    *overrides: Override,
    machine: str = "qemu/102",
    config: Row | None = None,
    title: str = "",
) -> Scenario:
    """Return a scenario that lists a machine whose last start failed with a recorded error."""
    vm_id = machine.rpartition("/")[2]
    failed = next(entry for entry in START_TASKS if reason in entry["status"])
    log = [
        response["data"]
        for response in START_RESPONSES
        if failed["upid"].split(":")[2] in response["path"]
    ]
    return healthy_scenario(
        title or reason,
        "list_machines",
        set_clock_to_one_minute_after_task(failed),
        add_task(failed | {"id": vm_id, "node": "pve1"}, log[0] if log else []),
        set_response(f"/nodes/pve1/{machine}/config", config or VM_102_CONFIG),
        *overrides,
        name=vm_id,
    )


METRICS_PATH = "/cluster/metrics/export?history=1"
WEB_VM, DB_VM, AGENT_VM = "qemu/100", "qemu/300", "qemu/112"


def set_pressure_stall(**pressure: float) -> Override:
    """Set the percentage of time that VM 100 waits for CPU, I/O or memory. Example: io=40."""
    metrics = {f"pressure{what}some": percent for what, percent in pressure.items()}
    return set_row("/nodes/pve1/qemu", "vmid", 100, **metrics)


def set_disk_rates(**mib: int) -> Override:
    """Set the disk throughput of VMs in MiB/s. Example: vm300=180.

    A negative rate means that the VM was restarted, which reset its counters.
    """
    rows = [
        {"id": f"qemu/{vm[2:]}", "metric": metric, "timestamp": RECORDED_AT + time, "value": value}
        for vm, rate in mib.items()
        for time in (0, 10)
        for metric, value in (
            ("disk_read", 7),
            ("disk_write", abs(rate) * (time if rate > 0 else 10 - time) << 20),
            ("mem", 9),
        )
    ]

    def override(recorded: Row) -> None:
        for path in (METRICS_PATH, f"{METRICS_PATH}&node-list=pve1"):
            set_response(path, {"data": rows})(recorded)

    return override


def add_shared_storage(storage: str) -> Override:
    def override(recorded: Row) -> None:
        for node in ("pve1", "pve2", "pve3"):
            fields = {"type": "storage", "storage": storage, "node": node, "shared": 1}
            set_resource(f"storage/{node}/{storage}", status="available", **fields)(recorded)

    return override


def build_slow_vm_scenario(title: str, *overrides: Override) -> Scenario:
    """Return a scenario that lists VM 100 while the VM waits for I/O 40% of the time."""
    storage = set_row("/nodes/pve1/storage", "storage", "fast", type="lvmthin", active=1)
    return healthy_scenario(
        title, "list_machines", storage, set_pressure_stall(io=40), *overrides, name="web"
    )


def add_running_restore(vm_id: int, storage: str) -> list[Override]:
    """Add a running task that restores a VM to `storage`.

    Proxmox adds the disks to the VM's configuration only when the restore finishes.
    """
    upid = f"UPID:pve1:{vm_id}:"
    fields = {"id": f"{vm_id}", "type": "qmrestore", "node": "pve1", "starttime": RECORDED_AT - 600}
    log = [
        "restore vma archive: zstd -q -d -c /mnt/backup/dump/x.vma.zst | vma extract -v -r x.fifo",
        f"new volume ID is '{storage}:vm-{vm_id}-disk-0'",
        "progress 1% (read 171835392 bytes, duration 1 sec)",
    ]
    return [
        set_row("/cluster/tasks", "upid", upid, **fields),
        set_response(f"/nodes/pve1/tasks/{upid}/log", [{"t": line} for line in log]),
        set_response(f"/nodes/pve1/qemu/{vm_id}/config", {"lock": "create"}),
        set_row("/nodes/pve1/qemu", "vmid", vm_id, lock="create"),
    ]


DISKS_ON_NAS = (
    add_shared_storage("nas"),
    set_vm_disks(WEB_VM, "nas"),
    set_vm_disks(DB_VM, "nas", node="pve2"),
    set_vm_disks(AGENT_VM, "fast"),
)
SNAPSHOT_TASK = {"type": "qmsnapshot", "node": "pve1", "starttime": NOW, "status": "RUNNING"}
BACKUP_TASK = {"type": "vzdump", "node": "pve1", "id": "112", "starttime": RECORDED_AT - 600}
RECORDED_CONFIGS = {
    (response["path"].split("/")[4], len(response["query"])): response["data"]
    for response in load_recording("causes/config")["answers"]
    if response["path"].endswith("/config")
}


def use_recorded_config(
    machine: str, recorded: str, node: str = "pve1", is_running: bool = True
) -> Override:
    """Give `machine` a recorded configuration. `recorded` is the VMID in the recording."""
    data = RECORDED_CONFIGS.get((recorded, 1)) or RECORDED_CONFIGS[recorded, 0]
    query = "?current=1" if is_running else ""
    return set_response(f"/nodes/{node}/{machine}/config{query}", data)


def build_node_reboot_scenario(
    title: str, node: str, *overrides: Override, policy: str = "conditional"
) -> Scenario:
    votes = [{"node": name, "name": name, "quorum_votes": "1"} for name in ("pve1", "pve2", "pve3")]
    return healthy_scenario(
        title,
        "list_machines",
        set_response("/cluster/options", {"ha": {"shutdown_policy": policy}}),
        set_response("/cluster/config/nodes", votes),
        *overrides,
        node=node,
        status="running",
    )


def remove_machines_from_pve3(recorded: Row) -> None:
    for path in ("/nodes/pve3/qemu", "/nodes/pve3/lxc"):
        set_response(path, [])(recorded)
    resources = ensure_response(recorded, "/cluster/resources")
    resources["data"] = [
        row for row in resources["data"] if row.get("node") != "pve3" or "vmid" not in row
    ]


def hide_storages_from_token(recorded: Row) -> None:
    set_response("/access/permissions", {"/": {"Sys.Audit": 1, "VM.Audit": 1}})(recorded)
    resources = ensure_response(recorded, "/cluster/resources")
    resources["data"] = [entry for entry in resources["data"] if entry["type"] != "storage"]


GPU_PASSTHROUGH = [
    ["lxc.cgroup2.devices.allow", "c 226:* rwm"],
    ["lxc.mount.entry", "/dev/dri dev/dri none bind,optional,create=dir"],
    ["lxc.mount.entry", "/dev/net/tun dev/net/tun none bind,create=file"],
]
HA_RULE = {"type": "node-affinity", "resources": "ct:402,vm:400", "rule": "gpu", "order": 1}
HA_RULES = [
    HA_RULE | {"nodes": "pve3:2,pve2", "strict": 1},
    HA_RULE | {"nodes": "pve3", "strict": 1, "disable": 1},
    {"type": "resource-affinity", "affinity": "negative", "resources": "vm:300,vm:400"},
    {"type": "resource-affinity", "affinity": "positive", "resources": "vm:300,vm:301"},
]
AVOID_PVE1_RULE = HA_RULE | {"nodes": "pve1", "affinity": "negative"}
BROKEN_RULE = HA_RULE | {"nodes": "pve9", "errors": {"nodes": ["no such node"]}}
DISABLED_RULE = HA_RULE | {"nodes": "pve2", "disable": 1}
HA_GROUPS = [
    {"type": "group", "group": "gpu", "nodes": "pve3:2,pve2", "restricted": 1},
    {"type": "group", "group": "any", "nodes": "pve1"},
]
PG_DEGRADED = {"summary": {"message": "Degraded data redundancy: 65 pgs undersized"}}
CEPH_DEGRADED = {"status": "HEALTH_WARN", "checks": {"PG_DEGRADED": PG_DEGRADED}}
LAST_MAN_STANDING_QDEVICE = {"State": "Connected", "Algorithm": "LMS"}
HA_RESOURCES = [
    {"sid": "vm:400", "type": "vm", "state": "started", "group": "gpu"},
    {"sid": "ct:402", "type": "ct", "state": "started", "group": "any"},
    {"sid": "vm:300", "type": "vm", "state": "started"},
]


def build_full_memory_scenario(title: str, arc_gib: int | None, *overrides: Override) -> Scenario:
    """Return a scenario in which pve1 uses 22 of its 23.6 GiB of memory.

    `arc_gib` is the size of the ZFS ARC, or None if Proxmox does not report the size.
    """
    arc = {} if arc_gib is None else {"arcsize": arc_gib << 30}
    return healthy_scenario(
        title,
        "list_machines",
        fill_node_memory,
        set_resource(WEB_VM, memhost=9 << 30),
        set_resource(DB_VM, memhost=99 << 30),  # on another node
        set_response(
            "/nodes/pve1/rrddata?timeframe=hour",
            [{"time": RECORDED_AT} | arc, {"time": RECORDED_AT + 60}],
        ),
        *overrides,
        node="pve1",
        status="running",
    )


USB_STORAGE = {
    "type": "storage",
    "storage": "usb",
    "node": "pve1",
    "plugintype": "dir",
    "status": "unknown",
}
RBD_STORAGE = USB_STORAGE | {
    "node": "pve2",
    "storage": "vms",
    "plugintype": "rbd",
    "status": "available",
}
SCENARIOS = {
    "memory": [
        build_full_memory_scenario("the ZFS cache fills the memory", 10),
        build_full_memory_scenario(
            "machines fill the memory", 1, set_resource(AGENT_VM, memhost=11 << 30)
        ),
        build_full_memory_scenario("Proxmox VE 8 does not report the ZFS cache size", None),
    ],
    "reboot": [
        build_node_reboot_scenario(
            "the node has no machines",
            "pve3",
            remove_machines_from_pve3,
            set_response("/nodes/pve3/disks/list", [{"devpath": "/dev/sda", "health": "FAILED!"}]),
        ),
        build_node_reboot_scenario(
            "some machines start at boot, and some depend on the node",
            "pve1",
            use_recorded_config("qemu/100", "700"),
            use_recorded_config("qemu/112", "705"),
            use_recorded_config("lxc/200", "714"),
            use_recorded_config("qemu/103", "706"),
            use_recorded_config("qemu/101", "700", is_running=False),
            use_recorded_config("qemu/102", "705", is_running=False),
            use_recorded_config("qemu/104", "700", is_running=False),
            set_row("/nodes/pve1/qemu", "vmid", 104, lock="backup"),
            use_recorded_config("qemu/106", "700", is_running=False),
            set_row("/nodes/pve1/qemu", "vmid", 106, lock="snapshot"),
            use_recorded_config("qemu/107", "700", is_running=False),
            set_row("/nodes/pve1/qemu", "vmid", 107, lock="snapshot"),
            set_row("/cluster/tasks", "id", "107", **SNAPSHOT_TASK),
            set_row("/nodes/pve1/disks/zfs", "name", "rpool", health="DEGRADED"),
            set_resource("storage/pve1/usb", **USB_STORAGE),
            set_response("/nodes/pve1/qemu/105/config", {"onboot": 1, "scsi0": "usb:disk,size=8G"}),
            set_response(
                "/nodes/pve1/qemu/108/config", {"onboot": 1, "ide2": "old:iso/x,media=cdrom"}
            ),
            set_row("/nodes/pve1/qemu", "vmid", 103, status="paused"),
        ),
        build_node_reboot_scenario(
            "Ceph is degraded",
            "pve2",
            set_resource("storage/pve2/vms", **RBD_STORAGE),
            set_response("/cluster/ceph/status", {"health": CEPH_DEGRADED}),
        ),
        build_node_reboot_scenario(
            "the Ceph and ZFS requests time out",
            "pve2",
            set_resource("storage/pve2/vms", **RBD_STORAGE),
            set_response("/cluster/ceph/status", None, 596, "Connection timed out"),
            set_response("/nodes/pve2/disks/zfs", None, 500, "got timeout"),
        ),
        build_node_reboot_scenario(
            "the other nodes are offline, and the token cannot see storages",
            "pve1",
            *(set_row("/nodes", "node", node, status="offline") for node in ("pve2", "pve3")),
            hide_storages_from_token,
        ),
        build_node_reboot_scenario(
            "the list of storages is unavailable",
            "pve1",
            set_response("/cluster/resources", None, 500, "got timeout"),
        ),
        build_node_reboot_scenario(
            "some HA machines have local devices",
            "pve3",
            set_response("/nodes/pve3/lxc/402/config?current=1", {"lxc": GPU_PASSTHROUGH}),
            add_shared_storage("nas"),
            set_response(
                "/nodes/pve3/qemu/400/config?current=1",
                {"ide2": "nas:iso/x.iso,media=cdrom", "scsi0": "nas:vm-400-disk-0,size=8G"},
            ),
            use_recorded_config("lxc/403", "714", "pve3"),
            set_row("/nodes/pve3/lxc", "vmid", 403, status="running"),
            set_resource("lxc/403", status="running", hastate="started"),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "HA has affinity rules, and the other nodes are in maintenance mode",
            "pve3",
            set_response("/cluster/ha/rules", HA_RULES),
            set_resource("node/pve1", hastate="maintenance"),
            set_resource("node/pve2", hastate="maintenance"),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "one HA rule excludes a node, and the others are invalid or disabled",
            "pve3",
            set_response("/cluster/ha/rules", [AVOID_PVE1_RULE, BROKEN_RULE, DISABLED_RULE]),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "Proxmox VE 8 has groups",
            "pve3",
            set_response(
                "/cluster/ha/rules", None, 501, "Method 'GET /cluster/ha/rules' not implemented"
            ),
            set_response("/cluster/ha/groups", HA_GROUPS),
            set_response("/cluster/ha/resources", HA_RESOURCES),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "a PCI device and a raw LXC mount may block the migration",
            "pve3",
            set_response("/nodes/pve3/qemu/400/config?current=1", {"hostpci0": "0000:01:00.0"}),
            set_response(
                "/nodes/pve3/lxc/402/config?current=1",
                {"lxc": [["lxc.mount.entry", "/srv/media media none bind,create=dir 0 0"]]},
            ),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "a strict rule allows only this node and one that is offline",
            "pve3",
            set_response("/cluster/ha/rules", HA_RULES[:1]),
            set_row("/nodes", "node", "pve2", status="offline"),
            set_response("/cluster/config/qdevice", LAST_MAN_STANDING_QDEVICE),
            policy="migrate",
        ),
        build_node_reboot_scenario(
            "a QDevice keeps the last node quorate",
            "pve2",
            set_response("/cluster/config/qdevice", LAST_MAN_STANDING_QDEVICE),
            set_row("/nodes", "node", "pve3", status="offline"),
        ),
    ],
    "slow": [
        build_slow_vm_scenario(
            "a VM on another node writes to the same storage",
            *DISKS_ON_NAS,
            set_disk_rates(vm100=3, vm112=500, vm300=180),
        ),
        build_slow_vm_scenario(
            "the other VM has just restarted, which reset its counters",
            *DISKS_ON_NAS,
            set_disk_rates(vm100=3, vm300=-180),
        ),
        build_slow_vm_scenario(
            "the storage is local, and only a backup is using it",
            set_vm_disks(WEB_VM, "fast"),
            set_vm_disks(AGENT_VM, "fast"),
            set_disk_rates(vm100=0, vm112=0),
            set_row("/cluster/tasks", "upid", "UPID:pve1:1", **BACKUP_TASK),
        ),
        build_slow_vm_scenario(
            "two restores are running, one of them to the same storage",
            add_shared_storage("nas"),
            set_vm_disks(WEB_VM, "nas"),
            *add_running_restore(105, "nas"),
            *add_running_restore(106, "fast"),
            set_disk_rates(vm100=0),
        ),
        build_slow_vm_scenario(
            "another node has a storage of the same name",
            add_shared_storage("nas"),
            set_vm_disks(WEB_VM, "nas", "fast"),
            set_vm_disks(DB_VM, "fast", node="pve2"),
            set_disk_rates(vm300=180),
        ),
        build_slow_vm_scenario(
            "the VM's configuration is unavailable",
            set_response("/nodes/pve1/qemu/100/config?current=1", None, 500, "got timeout"),
        ),
        build_slow_vm_scenario(
            "other VMs use the CPU, and the busiest is on another node",
            set_pressure_stall(cpu=60),
            set_resource(AGENT_VM, cpu=0.9, maxcpu=2),
            set_resource(DB_VM, cpu=0.9, maxcpu=64),
        ),
        build_slow_vm_scenario(
            "the VM has a CPU limit",
            set_pressure_stall(cpu=60),
            set_response("/nodes/pve1/qemu/100/config?current=1", {"cpulimit": "0.5"}),
        ),
        build_slow_vm_scenario(
            "other VMs use the memory",
            set_pressure_stall(memory=60),
            fill_node_memory,
            set_resource(AGENT_VM, memhost=9 << 30),
        ),
    ],
    "frozen": [
        infrastructure_scenario(
            "a thin pool is full, and another storage has free space again",
            freeze_vms_with_io_errors,
        ),
        healthy_scenario(
            "the same state in list_machines",
            "list_machines",
            freeze_vms_with_io_errors,
            status="io-error",
        ),
        healthy_scenario(
            "a shared storage is inactive on one node",
            "list_machines",
            set_resource(WEB_VM, status="io-error"),
            set_resource(DB_VM, status="io-error"),
            set_vm_disks(WEB_VM, "nas"),
            set_vm_disks(DB_VM, "nas", node="pve2"),
            set_row("/nodes/pve1/storage", "storage", "nas", type="nfs", active=0),
            set_row("/nodes/pve2/storage", "storage", "nas", type="nfs", active=1, used=5, total=9),
            status="io-error",
        ),
    ],
    "starts": [
        build_failed_start_scenario(
            "VMID '704'", set_row(*RESOURCES_BY_ID, "qemu/704", **CONFLICTING_VM)
        ),
        build_failed_start_scenario("why-gone.iso"),
        build_failed_start_scenario("QEMU exited with code 1"),
        build_failed_start_scenario(
            "QEMU exited",
            set_resource("node/pve1", mem=20 << 30),
            set_row("/nodes/pve1/qemu", "vmid", 102, maxmem=8 << 30),
            title="the node is still low on memory",
        ),
        build_failed_start_scenario(
            "startup for container", machine="lxc/201", config=CT_201_MOUNTS
        ),
        build_failed_start_scenario(
            "storage 'nosuch'",
            RECOVERED_STORAGE,
            delay_storage_list,
            config={"scsi0": "nosuch:vm-102-disk-0,size=1G"},
            title="the node's storage list times out",
        ),
        build_failed_start_scenario("bridge", set_resource("qemu/102", hastate="error")),
        build_failed_start_at_boot_scenario(
            "a failed start at boot",
            "VMID '704'",
            set_row(*RESOURCES_BY_ID, "qemu/704", **CONFLICTING_VM),
        ),
    ],
}


def test_the_top_resource_consumers_are_shown_if_many_machines_are_listed(
    monkeypatch: Patch,
) -> None:
    scenario = healthy_scenario(
        "",
        "list_machines",
        set_resource(WEB_VM, cpu=0.5, maxcpu=4, memhost=8 << 30, diskread=0, diskwrite=1176 << 20),
        set_resource(DB_VM, cpu=0.9, maxcpu=1, diskread=0, diskwrite=4860 << 20),
    )
    result, _ = run_scenario(scenario, monkeypatch)
    assert (
        "Top CPU users: VM 100 (web) on pve1 with 2.0 cores, VM 300 (db) on pve2 with 0.9 cores. "
        "Top memory users (on the node): VM 100 (web) on pve1 with 8.0 GiB.\n"
    ) in result.text


def test_a_ballooned_vm_shows_its_reduced_memory(monkeypatch: Patch) -> None:
    status = {"status": "running", "maxmem": 8 << 30, "balloon": 4 << 30}
    scenario = healthy_scenario(
        "",
        "list_machines",
        set_row("/nodes/pve1/qemu", "vmid", 100, maxmem=8 << 30, balloon_min=2 << 30),
        set_resource(WEB_VM, maxmem=8 << 30, mem=3 << 30, memhost=5 << 30),
        set_response("/nodes/pve1/qemu/100/status/current", status),
        name="web",
    )
    result, _ = run_scenario(scenario, monkeypatch)
    assert "VM 100 (web) was ballooned down from 8.0 GiB of memory." in result.text
    assert "3.0 of 4.0 GiB" in result.text


@pytest.mark.parametrize("name", SCENARIOS)
def test_answers_explain_the_cause_of_a_problem(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"causes/{name}", SCENARIOS[name], monkeypatch, details=["Disks on"])


def test_unknown_machine_usage_is_not_reported_as_zero(monkeypatch: Patch) -> None:
    no_resources = set_response("/cluster/resources", None, 500, "got timeout")
    result, _ = run_scenario(
        build_slow_vm_scenario("", set_pressure_stall(cpu=60), no_resources), monkeypatch
    )
    assert "VM 100 (web) waited mainly for CPU" in result.text
    assert "Machines on pve1 use" not in result.text
    assert "Run top" not in result.text


def test_memory_that_is_counted_on_the_node_says_so(monkeypatch):
    answer = replay_state(monkeypatch, "ceph/pool-with-two-copies", 1)
    assert "The running machines use 87.1 MiB of memory, as measured on the node" in answer.text
