"""Test that a failed request never silently hides a problem.

Each scenario combines many problems. Each request of list_infrastructure is made to fail in turn.
Every problem must then still be reported, or its subject must be listed in `not_seen`.
"""

from typing import NamedTuple
from urllib.parse import urlsplit

import pytest

from src.client import ProxmoxClient
from src.diagnostics.rules.base import RuleContext, Severity, Trait, run_rules
from src.diagnostics.rules.registry import ALL_RULES
from src.settings import Settings
from src.transport.endpoints import RESOURCES
from src.transport.failover import open_reader
from tests.support.backup_nights import add_failed_backup, build_backup_recording
from tests.support.faults import (
    delay_response,
    set_network_changes,
    silence_guest_agent,
    silence_qemu,
)
from tests.support.overrides import set_machine, set_resource, set_response, set_row, set_vm_disks
from tests.support.replay import ENVIRON, Replay, normalize_path
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, SCHEDULE_PATH, add_backup_job, add_backup_task, add_task

GIB = 1 << 30
HA_STATUS_PATH = "/cluster/ha/status/current"
FAULTY_RESPONSES = {
    "timeout": {"status": 200, "hangs": True},
    "HTTP 500": {"status": 500, "reason": "internal error"},
}


class Problem(NamedTuple):
    """A problem to simulate, with the severity, subjects and keywords of the expected finding."""

    severity: Severity
    about: tuple  # VM IDs, nodes and storages
    keywords: tuple[str, ...]
    overrides: tuple
    subject: str = ""  # words, separated by |, that may stand for the rule's subject

    def matches(self, finding):
        words = (*map(str, self.about), *self.keywords)
        return finding.severity <= self.severity and all(word in finding.text for word in words)

    def is_reported(self, findings):
        return any(map(self.matches, findings))


def add_finished_task_with_age(kind, vm_id, age, status="OK", node="pve1"):
    """Add a finished task that started `age` seconds ago."""
    fields = {"upid": f"UPID:{node}:{NOW - age}:{kind}:{vm_id}:", "node": node, "type": kind}
    fields |= {"id": str(vm_id), "user": "root@pam", "status": status}
    return add_task(fields | {"starttime": NOW - age, "endtime": NOW - age + 2}, [])


def add_running_task(kind, vm_id, age):
    fields = {"upid": f"UPID:pve1:{NOW - age}:{kind}:{vm_id}:", "node": "pve1", "type": kind}
    return add_task(fields | {"id": str(vm_id), "user": "root@pam", "starttime": NOW - age}, [])


def update_node_status(node, **fields):
    return lambda recorded: recorded["before"][f"/nodes/{node}/status"]["data"].update(fields)


def set_storage_status(name, **fields):
    defaults = {"type": "dir", "content": "images", "enabled": 1, "active": 1}
    return set_row("/nodes/pve1/storage", "storage", name, **defaults | fields)


def add_installed_package(name, **fields):
    installed = {"CurrentState": "Installed", "Version": "1", "OldVersion": "1"}
    return set_row("/nodes/pve1/apt/versions", "Package", name, **installed | fields)


def set_pve2_lrm_status(status):
    return set_row(HA_STATUS_PATH, "id", "lrm:pve2", type="lrm", node="pve2", status=status)


VM_100_MANAGED_BY_HA = set_row(HA_STATUS_PATH, "id", "service:vm:100", type="service")
QUORATE_CLUSTER = set_response(
    "/cluster/status", [{"type": "cluster", "name": "lab", "quorate": 1}]
)
FULL_MEMORY = (
    update_node_status("pve1", memory={"used": 95 * GIB, "total": 100 * GIB}),
    set_response("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW, "arcsize": GIB}]),
)
HIGH_LOAD = update_node_status("pve1", loadavg=["77", "77", "77"], cpuinfo={"cpus": 2})
NODE_CRASH = (
    set_row("/nodes", "node", "pve2", uptime=HOUR),
    update_node_status("pve2", uptime=HOUR),
    add_finished_task_with_age("startall", "", 9 * DAY, node="pve2"),
    add_finished_task_with_age("startall", "", HOUR - 30, node="pve2"),
)
FAILED_SERVICE = {"service": "pvescheduler", "unit-state": "enabled", "active-state": "failed"}
DISABLED_COROSYNC_ROW = {"service": "corosync", "unit-state": "disabled"}
DISCONNECTED_QDEVICE = {"State": "Connect failed", "QNetd host": "qnetd.lan:5403"}
CEPH_HEALTH_WARNING = {
    "status": "HEALTH_WARN",
    "checks": {"OSD": {"summary": {"message": "1 osds down"}}},
}
CEPH_ON_PVE2 = (
    set_response("/cluster/ceph/status", None, 500, "binary not installed: /usr/bin/ceph-mon"),
    set_response("/cluster/ceph/metadata?scope=versions", {"node": {"pve2": {}}}),
    set_response("/nodes/pve2/ceph/status", {"health": CEPH_HEALTH_WARNING}),
)
DAMAGED_POOL = (
    set_row("/nodes/pve1/disks/zfs", "name", "tank", health="ONLINE"),
    set_response("/nodes/pve1/disks/zfs/tank", {"errors": "3 data errors"}),
)
THIN_POOL_LOW_ON_METADATA = {"vg": "pve", "lv": "thindata", "metadata_used": 9, "metadata_size": 10}
DEGRADED_LUN = {"name": "mpatha", "nodes": {"pve1": {"state": "degraded"}}}
FAILING_DISK = {"devpath": "/dev/sdx", "health": "FAILED!"}
BROKEN_ZONE = set_resource(
    "network/evpn", type="network", network="evpn", node="pve1", status="error"
)
EXPIRING_CERTIFICATE = {
    "filename": "pve-ssl.pem",
    "notbefore": NOW - 365 * DAY,
    "notafter": NOW + DAY,
}
USER_WITH_EXPIRING_TOKEN = {
    "userid": "mcp@pve",
    "tokens": [{"tokenid": "mcp-token", "expire": NOW + DAY}],
}
INSTALLED_VERSIONS = (
    update_node_status("pve1", pveversion="pve-manager/9.2.11/0", kversion="Linux 6.17.4-2-pve #1"),
    add_installed_package("pve-manager", ManagerVersion="9.2.11/0"),
)


def build_problem(severity, about, keywords, *overrides, subject=""):
    return Problem(Severity[severity], tuple(about), tuple(keywords), overrides, subject)


NODE_PROBLEMS = [
    build_problem(
        "WARNING", [], ["qnetd.lan"], set_response("/cluster/config/qdevice", DISCONNECTED_QDEVICE)
    ),
    build_problem("WARNING", ["pve1"], ["95"], *FULL_MEMORY, subject="cache"),
    build_problem("WARNING", ["pve1"], ["77"], HIGH_LOAD),
    build_problem("WARNING", ["pve2"], ["journalctl -b"], *NODE_CRASH),
    build_problem("NOTICE", ["pve1"], ["bulk shutdown"], add_running_task("stopall", "", 60)),
    build_problem(
        "WARNING",
        ["pve2"],
        ["pvescheduler"],
        set_row("/nodes/pve2/services", "service", "pvescheduler", **FAILED_SERVICE),
    ),
    build_problem(
        "WARNING",
        ["pve2"],
        ["corosync"],
        set_row("/nodes/pve2/services", "service", "corosync", **DISABLED_COROSYNC_ROW),
    ),
    build_problem(
        "CRITICAL",
        ["pve2"],
        ["pve-ha-lrm"],
        VM_100_MANAGED_BY_HA,
        set_pve2_lrm_status("old timestamp - dead?"),
    ),
    build_problem("WARNING", [], ["Ceph"], *CEPH_ON_PVE2),
    build_problem("WARNING", ["pve1"], ["tank", "3 data errors"], *DAMAGED_POOL, subject="tank"),
    build_problem(
        "WARNING",
        ["pve1"],
        ["thindata"],
        set_response("/nodes/pve1/disks/lvmthin", [THIN_POOL_LOW_ON_METADATA]),
    ),
    build_problem(
        "WARNING",
        ["pve1"],
        ["mpatha"],
        set_response("/cluster/san/status", {"luns": [DEGRADED_LUN]}),
    ),
    build_problem(
        "WARNING", ["pve1"], ["/dev/sdx"], set_response("/nodes/pve1/disks/list", [FAILING_DISK])
    ),
    build_problem(
        "NOTICE",
        ["pve1"],
        ["is_mountpoint"],
        set_row("/storage", "storage", "usb", path="/mnt/usb"),
        set_row("/nodes", "node", "pve1", disk=1 << 30, maxdisk=8 << 30),
        set_row(
            "/nodes/pve1/storage",
            "storage",
            "usb",
            type="dir",
            active=1,
            used=1 << 30,
            total=8 << 30,
        ),
        subject="storage configuration",
    ),
    build_problem("WARNING", ["pve1"], ["evpn"], BROKEN_ZONE),
    build_problem(
        "WARNING",
        ["pve1"],
        ["ACME"],
        set_response("/nodes/pve1/certificates/info", [EXPIRING_CERTIFICATE]),
    ),
    build_problem(
        "NOTICE",
        [],
        ["pveum user token modify"],
        set_response("/access/users?full=1", [USER_WITH_EXPIRING_TOKEN]),
    ),
    build_problem(
        "NOTICE",
        ["pve1"],
        ["qemu-server"],
        *INSTALLED_VERSIONS,
        add_installed_package("qemu-server", Version="2"),
    ),
    build_problem(
        "NOTICE",
        ["pve1"],
        ["6.17.9-1-pve"],
        add_installed_package("proxmox-kernel-6.17.9-1-pve-signed"),
    ),
    build_problem(
        "NOTICE",
        ["pve1"],
        ["401 Unauthorized"],
        add_finished_task_with_age("aptupdate", "", 60, "401 Unauthorized"),
    ),
]

# VM 102 ran until an hour ago.
STOPPED_VM_RRD_DATA = [
    {"time": time, "maxcpu": 1} | ({"cpu": 0.1} if time <= NOW - HOUR else {})
    for time in range(NOW - 2 * HOUR, NOW, 600)
]
VM_STOPPED_WITHOUT_TASK = (
    set_machine("qemu/102", status="stopped"),
    add_finished_task_with_age("qmstart", 102, 3 * DAY),
    set_response("/nodes/pve1/qemu/102/rrddata?timeframe=day", STOPPED_VM_RRD_DATA),
)
VM_RESTARTED_BY_HA = (
    set_resource("qemu/300", hastate="started"),
    add_finished_task_with_age("vzstart", 300, 3 * DAY, node="pve2"),
    add_finished_task_with_age("vzstart", 300, HOUR, node="pve2"),
)
FAILOVER_TO_REPLICA = (
    set_resource("qemu/300", hastate="started"),
    set_response("/cluster/replication", [{"id": "300-0", "guest": 300, "target": "pve1"}]),
    add_finished_task_with_age("vzshutdown", 300, HOUR + 90),
    add_finished_task_with_age("vzstart", 300, HOUR, node="pve2"),
)
VM_RESET_REPEATEDLY = [add_finished_task_with_age("qmreset", 201, n * HOUR) for n in range(1, 13)]
STORAGE_GROWTH_ROWS = [
    {"time": NOW - days * DAY, "used": (80 - 5 * days) * GIB, "total": 100 * GIB}
    for days in range(7, -1, -1)
]
GROWING_STORAGE = (
    set_storage_status("archive", used=80 * GIB, total=100 * GIB),
    set_response("/nodes/pve1/storage/archive/rrddata?timeframe=week", STORAGE_GROWTH_ROWS),
)
VM_ON_REMOVED_NODE = {"vmid": 900, "type": "qemu", "node": "pve9", "status": "unknown"}
LATE_CLOCK = (
    VM_100_MANAGED_BY_HA,
    set_pve2_lrm_status("old timestamp - dead?"),
    set_response("/nodes/pve1/time", {"time": NOW}),
    set_response("/nodes/pve2/time", {"time": NOW - 95}),
)
HUNG_START = (
    set_resource("qemu/112", type="qemu", vmid=112, node="pve1", status="running", uptime=HOUR),
    add_finished_task_with_age("qmstart", 112, HOUR, "got timeout"),
    silence_qemu(112),
    silence_guest_agent(112),
)
CONTAINER_WAITING_FOR_DISK_IO = set_row("/nodes/pve1/lxc", "vmid", 202, pressureiosome="61.00")
MIGRATED_COPY = (
    set_resource("qemu/901", vmid=901, type="qemu", node="pve1", status="stopped", lock="migrate"),
    add_finished_task_with_age("qmigrate", 901, HOUR),
)
LEFTOVER_MEMORY = set_resource(
    "qemu/902", vmid=902, type="qemu", node="pve1", status="running", uptime=DAY, lock="suspended"
)
GUEST_PROBLEMS = [
    build_problem("INFO", [112], ["99%"], set_resource("qemu/112", cpu=0.99)),
    build_problem("INFO", [300], ["85%"], set_resource("qemu/300", disk=85, maxdisk=100)),
    build_problem("INFO", [202], ["61%"], CONTAINER_WAITING_FOR_DISK_IO),
    build_problem("CRITICAL", ["pve3"], [], set_row("/nodes", "node", "pve3", status="offline")),
    build_problem("CRITICAL", [101], ["io-error"], set_resource("qemu/101", status="io-error")),
    build_problem("CRITICAL", [101], ["HA state error"], set_resource("qemu/101", hastate="error")),
    build_problem("WARNING", [200], ["96"], set_resource("qemu/200", disk=96, maxdisk=100)),
    build_problem("WARNING", [900], ["900.conf"], set_resource("qemu/900", **VM_ON_REMOVED_NODE)),
    build_problem("NOTICE", [201], ["pct unlock 201"], set_resource("qemu/201", lock="rollback")),
    build_problem("NOTICE", [901], ["another cluster"], *MIGRATED_COPY, subject="tasks"),
    build_problem("WARNING", [902], ["--delete vmstate"], LEFTOVER_MEMORY, subject="tasks"),
    build_problem("WARNING", [102], [], *VM_STOPPED_WITHOUT_TASK, subject="stop|configurations"),
    build_problem("WARNING", [300], ["restarted"], *VM_RESTARTED_BY_HA),
    build_problem("WARNING", [300], ["lack a disk"], subject="configurations|HA rules"),
    build_problem("WARNING", [201], ["12 times"], *VM_RESET_REPEATEDLY),
    build_problem("WARNING", [112], ["never have booted"], *HUNG_START),
    build_problem("WARNING", [100], ["stuck"], add_running_task("qmstart", 100, 3 * HOUR)),
    build_problem("WARNING", ["pve2"], ["chronyc"], *LATE_CLOCK, subject="clock"),
    build_problem("WARNING", ["usbdisk"], [], set_storage_status("usbdisk", used=99, total=100)),
    build_problem("WARNING", ["archive"], [], *GROWING_STORAGE, subject="forecast"),
    build_problem(
        "WARNING",
        ["filer"],
        ["is inactive", "journalctl -k"],
        set_storage_status("filer", active=0),
    ),
    build_problem(
        "CRITICAL", [100, "filer"], [], set_vm_disks("qemu/100", "filer"), subject="configurations"
    ),
    build_problem(
        "WARNING",
        [202],
        ["no space"],
        add_finished_task_with_age("vzsnapshot", 202, HOUR, "no space"),
    ),
]

EXCLUDED_DISK = {"id": 100, "name": "db", "children": [{"id": "100:scsi7", "included": 0}]}
BACKUP_DUE_TIME = NOW - 6 * HOUR
FAILED_BACKUP = (
    add_backup_job(BACKUP_DUE_TIME, vmid="100,101", left_out=[EXCLUDED_DISK]),
    add_backup_task(BACKUP_DUE_TIME, 100, 101, _101="Input/output error"),
)
FAILED_JOB = (
    add_backup_job(
        BACKUP_DUE_TIME + HOUR, id="offsite", schedule="22:00", storage="usb", vmid="300"
    ),
    add_failed_backup(BACKUP_DUE_TIME + HOUR, "unable to find command 'lvcreate'", node="pve2"),
)
MISSED_BACKUP = (
    add_backup_job(BACKUP_DUE_TIME - HOUR, id="web", schedule="20:00", storage="pbs", vmid="200"),
    add_backup_task(BACKUP_DUE_TIME - 3 * DAY, 200, options="200 --storage pbs"),
)
REPLICATION_JOB = {"id": "102-0", "guest": 102, "target": "pve2"}
FAILED_REPLICATION = (
    set_response("/cluster/replication", [REPLICATION_JOB]),
    set_response("/nodes/pve1/replication", [REPLICATION_JOB | {"error": "dataset is busy"}]),
)
DEVICE_IN_JOB = {"id": 100, "children": [{"id": "100:scsi1", "name": "/dev/sdb", "included": 1}]}
UNLISTED_DISK = (
    add_backup_job(BACKUP_DUE_TIME, vmid="100", left_out=[DEVICE_IN_JOB]),
    set_response("/nodes/pve1/qemu/100/config?current=1", {"scsi1": "/dev/sdb"}),
    set_response("/nodes/pve1/disks/list", [{"devpath": "/dev/sda"}]),
)
BACKUP_PROBLEMS = [
    build_problem("WARNING", [101], ["Input/output error"], *FAILED_BACKUP, subject="backup"),
    build_problem("WARNING", [300], ["lvcreate"], *FAILED_JOB, subject="backup"),
    build_problem("WARNING", [200, "pbs"], [], *MISSED_BACKUP, subject="backup"),
    build_problem("NOTICE", [100], ["scsi7"], subject="backup"),
    build_problem("WARNING", [102], ["dataset is busy"], *FAILED_REPLICATION),
]
LOST_QUORUM = (
    set_row("/cluster/status", "type", "cluster", quorate=0),
    set_row(HA_STATUS_PATH, "type", "quorum", quorate=0),
)
HA_ON_TWO_VOTES = (
    set_response("/nodes", [{"node": node, "status": "online"} for node in ("pve1", "pve2")]),
    set_response("/cluster/config/nodes", [{"node": "pve1"}, {"node": "pve2"}]),
    VM_100_MANAGED_BY_HA,
)
PENDING_NETWORK = set_network_changes("pve2")
BRIDGE_WITHOUT_CARD = (
    *INSTALLED_VERSIONS,
    set_row("/nodes/pve1/network", "iface", "eno1", exists=0, active=0),
    set_response("/nodes/pve1/qemu/100/config?current=1", {"net0": "bridge=vmbr0"}),
)
SILENT_PVESTATD = set_row("/nodes", "node", "pve2", status="unknown")
SLOW_STORAGE_LIST = delay_response("/nodes/pve1/storage", 20)
SCENARIOS = {
    "nodes": NODE_PROBLEMS,
    "guests": GUEST_PROBLEMS,
    "backups": BACKUP_PROBLEMS,
    "quorum": [build_problem("CRITICAL", [], ["NO QUORUM"], *LOST_QUORUM)],
    "pvestatd": [
        build_problem("WARNING", ["pve2"], ["status pvestatd"], SILENT_PVESTATD),
        build_problem("WARNING", ["pve1"], ["may be hanging"], SLOW_STORAGE_LIST),
    ],
    "failover": [
        build_problem(
            "WARNING", [300], ["went offline"], *FAILOVER_TO_REPLICA, subject="replication"
        )
    ],
    "passed-through disks": [
        build_problem(
            "WARNING",
            [100],
            ["does not list"],
            *UNLISTED_DISK,
            subject="disk health|backup jobs|configurations",
        )
    ],
    "network": [
        build_problem("NOTICE", ["pve2"], ["not applied"], PENDING_NETWORK),
        build_problem("WARNING", [100], ["eno1"], *BRIDGE_WITHOUT_CARD, subject="bridge|guests"),
    ],
    "two votes": [build_problem("NOTICE", [], ["only two votes"], *HA_ON_TWO_VOTES)],
}


class ProblemClusterReplay(Replay):
    """A simulated cluster that has the given problems.

    The object records the requested API paths and the findings of list_infrastructure.
    """

    def __init__(self, problems):
        overrides = [*problem.overrides for problem in problems]
        super().__init__(build_backup_recording(NOW, QUORATE_CLUSTER, *overrides), at=0)
        self.requested = set()
        self.findings = []  # of the last list_infrastructure call

    def send(self, request, *, timeout):
        url = urlsplit(request.url)
        self.requested.add(normalize_path(f"{url.path.removeprefix('/api2/json')}?{url.query}"))
        return super().send(request, timeout=timeout)

    def start(self, monkeypatch):
        def record_findings(rules, context):
            self.findings = run_rules(rules, context)
            return self.findings

        monkeypatch.setattr("src.reports.infrastructure.report.run_rules", record_findings)
        return super().start(monkeypatch)

    def call_list_infrastructure(self, faults):
        """Call list_infrastructure on a new client. `faults` maps paths to failed responses."""
        responses = self.before
        self.before, self.clock.now = responses | faults, 0
        overview = build_client().get_overview()
        self.before = responses
        return overview


def build_client():
    return ProxmoxClient(Settings.parse(ENVIRON))


def find_reporting_rules(problems):
    """Return the rule that reports each problem. Assert that each problem has one finding."""
    reader = open_reader(build_client().api, 10, [])
    context = RuleContext(reader, reader.nodes, horizon=0)
    findings = [(rule, finding) for rule in ALL_RULES for finding in run_rules([rule], context)]
    rules = []
    for problem in problems:
        matches = [rule for rule, finding in findings if problem.matches(finding)]
        assert len(matches) == 1, f"{problem[:3]} matches {len(matches)} findings"
        rules += matches
    return rules


def collect_labels_for_unchecked_problem(problem, rule):
    """Return the labels that an answer may use in `not_seen` if `rule` cannot check `problem`."""
    endpoints = (*rule.endpoints, RESOURCES)  # every rule gets its guests from cluster/resources
    labels = (endpoint.gap_label for endpoint in endpoints)
    return {*problem.subject.split("|"), rule.subject, *labels} - {"", None}


def test_every_rule_is_triggered_by_at_least_one_scenario(monkeypatch):
    """Observations of the past are exempt: they are no problems, and have their own tests."""
    covered = []
    for problems in SCENARIOS.values():
        ProblemClusterReplay(problems).start(monkeypatch)
        covered += find_reporting_rules(problems)
    rules = [rule for rule in ALL_RULES if rule.trait is not Trait.OBSERVES_PAST]
    assert not [rule.subject for rule in rules if rule not in covered]


def test_a_finding_names_its_rule(monkeypatch):
    replay = ProblemClusterReplay(BACKUP_PROBLEMS)
    replay.start(monkeypatch)
    replay.call_list_infrastructure({})
    rules = [next(filter(problem.matches, replay.findings)).rule for problem in BACKUP_PROBLEMS]
    assert [rule.subject for rule in rules] == ["backups"] * 4 + ["replication"]


@pytest.mark.parametrize("fault", FAULTY_RESPONSES)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_problem_is_reported_or_listed_as_not_checked(monkeypatch, caplog, scenario, fault):
    problems = SCENARIOS[scenario]
    replay = ProblemClusterReplay(problems)
    replay.start(monkeypatch)
    complete = replay.call_list_infrastructure({})
    assert all(problem.is_reported(replay.findings) for problem in problems)
    rules = find_reporting_rules(problems)

    hidden = []
    for path in sorted(replay.requested - {"/nodes"}):  # without /nodes, the call fails
        overview = replay.call_list_infrastructure({path: FAULTY_RESPONSES[fault]})
        not_seen = " ".join(set(overview.not_seen) - set(complete.not_seen))
        for problem, rule in zip(problems, rules, strict=True):
            is_listed = any(
                subject in not_seen
                for subject in collect_labels_for_unchecked_problem(problem, rule)
            )
            if not (problem.is_reported(replay.findings) or is_listed):
                hidden.append(f"{path} hides {problem[:3]}; not seen: {not_seen}")
    assert not hidden, "\n".join(hidden)
    assert "Traceback" not in caplog.text


@pytest.mark.parametrize("fault", FAULTY_RESPONSES)
@pytest.mark.parametrize("node", ["pve1", "pve2"])
def test_updates_and_dead_ha_daemons_are_reported_if_node_status_is_unavailable(
    monkeypatch, node, fault
):
    replay = ProblemClusterReplay(NODE_PROBLEMS)
    replay.start(monkeypatch)
    attention = " ".join(
        replay.call_list_infrastructure(
            {f"/nodes/{node}/status": FAULTY_RESPONSES[fault]}
        ).attention
    )
    assert "qemu-server" in attention
    assert "pve-ha-lrm" in attention


def test_a_failed_backup_job_is_reported_if_its_schedule_is_unavailable(monkeypatch):
    replay = ProblemClusterReplay(BACKUP_PROBLEMS)
    replay.start(monkeypatch)
    overview = replay.call_list_infrastructure(
        {SCHEDULE_PATH.format("22:00"): FAULTY_RESPONSES["timeout"]}
    )
    assert "lvcreate" in " ".join(overview.attention)


def test_a_later_backup_clears_a_failed_backup_whose_storage_is_unknown(monkeypatch):
    tasks = (
        add_failed_backup(BACKUP_DUE_TIME, "unable to find command 'lvcreate'"),
        add_backup_task(BACKUP_DUE_TIME + HOUR, 100),
    )
    Replay(build_backup_recording(NOW, *tasks), at=0).start(monkeypatch)
    assert "lvcreate" not in " ".join(build_client().get_overview().attention)
