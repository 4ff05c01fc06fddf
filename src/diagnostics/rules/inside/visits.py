"""Visit the running VMs for the overview: read each one's status, and ask for its file systems.

A node's VMs are visited one at a time, so that a silent guest agent occupies only one pvedaemon
worker. That takes 3 s, so an agent is not asked if it is likely to be silent.

A VM whose QEMU monitor hangs still has the status "running", and is asked, because its agent may
respond. An agent whose command hangs is not remembered, and takes up to 8 s in each call.
"""

from dataclasses import replace
from enum import StrEnum
from typing import NamedTuple

from ....cluster.backups.backups import NO_BACKUP
from ....cluster.backups.record import BackupRecord
from ....cluster.guests.agent import NEEDS_VM_MONITOR, fetch_file_systems, lacks_vm_monitor
from ....cluster.guests.heartbeat import has_balloon_report
from ....cluster.guests.machines import build_live_status_endpoint, parse_live_status
from ....cluster.history.running_tasks import probe_runs_only_for_backup
from ....models import FileSystem, Machine, ProxmoxError
from ....text.formatting import group_by
from ....transport import agent_queue
from ....transport.errors import LockUnknownError, MayBeQuiescedError, is_timeout, is_unanswered
from ....transport.reader import OPTIONAL_NODE_STATUS, ClusterReader
from ....transport.values import parse_bool
from ..base import Finding
from .frozen_vms import check_frozen_vms

LAST_VISIT_START = 6.5  # seconds into the call, which leaves the time for one silent agent


class Obstacle(StrEnum):
    """Why a running VM's disk usage is unknown. The value is the reason under "Not checked"."""

    NO_REPORT = "no guest agent reports it"
    FORBIDDEN = "the token may not query the guest agent"
    FORBIDDEN_ON_VERSION_8 = NEEDS_VM_MONITOR
    MAY_BE_QUIESCED = (
        "not requested, because a backup, snapshot, clone or replication may pause guest writes"
    )
    FAILED_REQUEST = agent_queue.FAILED_REQUEST
    SILENT_IN_BACKUP = "not requested, because the guest agent was silent during the last backup"
    NO_TIME = "not checked in time; use list_machines with details=true"


PERMANENT_OBSTACLES = (Obstacle.NO_REPORT, Obstacle.FORBIDDEN, Obstacle.FORBIDDEN_ON_VERSION_8)


class Visit(NamedTuple):
    """What a visit has found out about a VM.

    Attributes:
        vm: With its live status, if `has_status`.
        file_systems: What the guest agent lists, if it has responded.
        findings: The warning that the VM may be frozen, if there is one.
    """

    vm: Machine
    file_systems: list[FileSystem] | Obstacle
    has_status: bool = False
    has_booted: bool = False  # as far as its balloon driver or its guest agent shows
    findings: tuple[Finding, ...] = ()

    @property
    def obstacle(self) -> Obstacle | None:
        if isinstance(self.file_systems, Obstacle):
            return self.file_systems
        return None if self.file_systems else Obstacle.NO_REPORT


def fetch_visits(record: BackupRecord, vms: list[Machine]) -> list[Visit]:
    """Visit the VMs of all nodes concurrently. The result is sorted by vm_id."""
    queues = group_by(vms, lambda vm: vm.node).values()
    workers = [record.reader.api.submit(_fetch_visits_in_turn, record, queue) for queue in queues]
    return sorted([*worker.result() for worker in workers], key=lambda visit: visit.vm.vm_id)


def probe_node_responds(reader: ClusterReader, node: str) -> bool:
    """Whether an online node has responded in this call, even if with a refusal."""
    return not is_unanswered(reader.fetch_error(OPTIONAL_NODE_STATUS, node))


def _fetch_visits_in_turn(record: BackupRecord, vms: list[Machine]) -> list[Visit]:
    return [_fetch_visit(record, vm) for vm in vms]


def _fetch_visit(record: BackupRecord, vm: Machine) -> Visit:
    reader = record.reader
    if reader.elapsed > LAST_VISIT_START or vm.node in reader.timeouts:
        return Visit(vm, Obstacle.NO_TIME)
    if not probe_node_responds(reader, vm.node):
        return Visit(vm, Obstacle.FAILED_REQUEST)
    status = reader.fetch(build_live_status_endpoint(vm))
    if isinstance(status, ProxmoxError):
        return Visit(vm, Obstacle.FAILED_REQUEST)
    live = parse_live_status(status, vm)
    vm = replace(vm, status=live.status, uptime=live.uptime)
    vm = replace(vm, runs_only_for_backup=probe_runs_only_for_backup(record.history, vm))
    findings = tuple(check_frozen_vms(record.history, [vm]))
    may_respond = vm.status == "running" and parse_bool(status.get("agent")) and not findings
    file_systems = _fetch_file_systems(record, vm) if may_respond else Obstacle.NO_REPORT
    has_booted = has_balloon_report(status) or isinstance(file_systems, list)
    return Visit(vm, file_systems, has_status=True, has_booted=has_booted, findings=findings)


def _fetch_file_systems(record: BackupRecord, vm: Machine) -> list[FileSystem] | Obstacle:
    reader = record.reader
    last_backup = next(iter(record.list_results(vm)), NO_BACKUP)
    # In suspend mode, vzdump pauses the VM before it pings the agent.
    if last_backup.was_agent_silent and not last_backup.used_suspend_mode:
        return Obstacle.SILENT_IN_BACKUP
    if reader.is_out_of_time:
        return Obstacle.NO_TIME
    response = fetch_file_systems(reader, [vm])[vm.vm_id]
    return _choose_obstacle(response) if isinstance(response, ProxmoxError) else response


def _choose_obstacle(error: ProxmoxError) -> Obstacle:
    if is_timeout(error):
        return Obstacle.NO_TIME
    if is_unanswered(error) or isinstance(error, LockUnknownError):
        return Obstacle.FAILED_REQUEST
    if isinstance(error, MayBeQuiescedError):
        return Obstacle.MAY_BE_QUIESCED
    if lacks_vm_monitor(error):
        return Obstacle.FORBIDDEN_ON_VERSION_8
    return Obstacle.FORBIDDEN if error.status == 403 else Obstacle.NO_REPORT
