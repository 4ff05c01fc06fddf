"""What all health check rules share: their input, their findings and their runner."""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from enum import Enum, IntEnum, auto
from threading import Lock
from typing import Any, NamedTuple

from ...cluster.backups.guest_names import fetch_machines_with_names
from ...cluster.backups.included_volumes import (
    fetch_ids_with_device_paths,
    fetch_machines_outside_jobs,
)
from ...cluster.disks.zfs_pools import ZFS_POOLS
from ...cluster.guests.bind_mounts import (
    fetch_mounted_storages,
    fetch_needed_storages,
)
from ...cluster.guests.config import fetch_configs, fetch_machines_with_configs
from ...cluster.guests.config_search import select_guests_within_limit
from ...cluster.guests.consistent_state import fetch_machines_and_history
from ...cluster.guests.machines import fetch_machines
from ...cluster.nodes.nodes import fetch_nodes
from ...cluster.storage.shared_space import ROOT_DISK
from ...cluster.storage.status import StorageStatus, fetch_storage_statuses
from ...cluster.storage.storages import (
    GUEST_DISK_STORAGE,
    NODE_STORAGE,
    StorageEndpoint,
    fetch_node_storages,
)
from ...cluster.storage.thin_pools import THIN_POOLS
from ...cluster.storage.unlisted_disks import get_cached_disk_lists
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine, Node, ProxmoxError, Storage
from ...text.formatting import format_repeat_count
from ...text.names import format_storage_names
from ...text.times import TimeFormatter
from ...transport.endpoint import Endpoint
from ...transport.quorum import fetch_quorum
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, parse_pool_from_path

type MachinesById = dict[int | None, Machine]  # `Task.vm_id`, which can be None, is a valid key
type NodeStorages = Collection[tuple[str, str]]  # the names of a node and of a storage on that node


log = logging.getLogger("mcp-proxmox")


class Topic(IntEnum):
    """What a rule's findings are about. A wider list includes the topics of a narrower one."""

    STATUS = 0  # machines' states, the quorum and offline nodes; in every list of machines
    MACHINE = 1  # a machine, or the state of its node; in lists with details
    STORAGE = 2  # the storages in `Finding.storages`; in lists of the machines that use them
    NODE = 3  # a node itself; in the list for that node
    CLUSTER = 4  # only in the overview


class Trait(Enum):
    """What makes a list treat a rule or its findings differently from the others."""

    WAKES_DISKS = auto()  # a plain list of machines does not run the rule
    CONCERNS_ISOS = auto()  # its findings also reach the machines with an ISO on a storage
    DESCRIBES_LOAD = auto()  # its remarks go under "Load"
    DESCRIBES_BACKUPS = auto()  # its good news goes under "Backups", and its remarks under "Notes"
    DESCRIBES_CRASHES = auto()  # the overview of a period shows those in the period
    OBSERVES_PAST = auto()  # the overview of a period does not run the rule


class RuleContext:
    """The nodes and machines that the health check rules examine during one tool call.

    A rule must not report on any other node or machine.

    Attributes:
        selected_machines: The machines to examine. None selects the whole cluster.
        topic: The widest topic that the call is about.
        has_few_machines: The list is short enough to read the logs of successful tasks.
        has_details: The list has details, so it reads the RRD data of each stopped machine.
        short_list: The live machines of a list of up to 10, whose configurations it reads anyway.
        too_full: The storages whose space had no room for a backup. Only list_storage sets it.
        may_wake_disks: The call may read the disks' health.
    """

    def __init__(
        self,
        reader: ClusterReader,
        node_names: Collection[str],
        topic: Topic = Topic.CLUSTER,
        selected_machines: list[Machine] | None = None,
        *,
        snapshot: tuple[list[Machine], TaskHistory] | None = None,
        horizon: float | None = None,
        has_few_machines: bool = False,
        has_details: bool = False,
        short_list: Sequence[Machine] = (),
        too_full: NodeStorages = (),
        may_wake_disks: bool = True,
    ) -> None:
        """Pass all machines and their history as `snapshot` if they have been fetched already.

        Otherwise, the nodes' full task lists are fetched if `horizon`, the start of the
        period, is given.
        """
        self.reader = reader
        self.node_names = node_names
        self.topic = topic
        self.selected_machines = selected_machines
        self.has_few_machines = has_few_machines
        self.has_details = has_details
        self.short_list = short_list
        self.too_full = too_full
        self.may_wake_disks = may_wake_disks
        self.horizon = horizon
        self._snapshot = snapshot  # fetched on first use, so that only the rules that need it wait
        self._lock = Lock()

    @property
    def is_cluster_wide(self) -> bool:
        """True if the rules examine the whole cluster rather than selected machines."""
        return self.selected_machines is None

    @property
    def is_storage_list(self) -> bool:
        return self.is_cluster_wide and self.topic is Topic.STORAGE

    @property
    def storage_endpoint(self) -> StorageEndpoint:
        """A call about machines does not wait for backup or ISO storages, which may hang."""
        if self.is_cluster_wide or self.topic is Topic.NODE:
            return NODE_STORAGE
        return GUEST_DISK_STORAGE

    @property
    def online(self) -> list[str]:
        """The names of the examined nodes that are online."""
        return sorted(set(self.node_names) - self.reader.offline)

    def prefetch(self, rules: Iterable[Rule]) -> None:
        """Start the requests that the rules need."""
        endpoints = [
            self.storage_endpoint if endpoint is NODE_STORAGE else endpoint
            for endpoint in collect_endpoints(rules)
        ]
        if THIN_POOLS in endpoints:
            endpoints = [endpoint for endpoint in endpoints if endpoint is not THIN_POOLS]
            self.reader.prefetch(THIN_POOLS, nodes=self.fetch_nodes_to_scan())
        self.reader.prefetch(*endpoints, nodes=self.online)

    def fetch_nodes_to_scan(self) -> list[str]:
        """Return the nodes whose thin pools are read.

        A scan of LVM can wake disks. On a node with an LVM storage, pvestatd scans it anyway.
        """
        reader = self.reader
        if self.may_wake_disks or reader.fetch_error(CLUSTER_STORAGE):
            return self.online
        return [node for node in self.online if reader.pvestatd.probe_has_lvm(node)]

    def fetch_history(self) -> TaskHistory:
        return self._fetch_snapshot()[1]

    def fetch_machines(self) -> list[Machine]:
        """Return the machines to examine."""
        if self.selected_machines is None:
            return self.fetch_all_machines()
        return self.selected_machines

    def fetch_all_machines(self) -> list[Machine]:
        """Return the cluster's machines, for explaining what uses a node or a storage."""
        return self._fetch_snapshot()[0]

    def _fetch_snapshot(self) -> tuple[list[Machine], TaskHistory]:
        reader = self.reader
        with self._lock:
            if self._snapshot is None:
                # Without pvestatd, /cluster/resources lacks even the names of a node's machines.
                silent = set(self.online) - reader.reporting
                # The overview requests the other nodes' guest lists in any case.
                listed = sorted(reader.reporting) if self.topic is Topic.CLUSTER else []
                machines = fetch_machines_with_names(reader, fetch_machines(reader, silent, listed))
                nodes = () if self.horizon is None else self.node_names
                ids = {machine.vm_id for machine in machines}
                self._snapshot = fetch_machines_and_history(
                    reader, machines, ids, nodes, self.horizon or 0
                )
            return self._snapshot

    def fetch_machines_to_search_for_disks(self) -> list[Machine]:
        """Return the machines whose configurations may be read to find passed-through disks.

        A whole cluster has too many. Its backup jobs show which of their guests have a device, and
        the VMs outside the jobs are searched if they are few. Wait for the lists of disks first.
        """
        if self.selected_machines is not None:
            return [machine for machine in self.selected_machines if machine.live]
        reader = self.reader
        online = self.online
        ids_with_devices = fetch_ids_with_device_paths(reader)
        # A node without a list of disks may be down.
        nodes_with_disks = {node for node in online if any(get_cached_disk_lists(reader, node))}
        if not (ids_with_devices or nodes_with_disks):
            return []
        if self.is_storage_list:  # it must not wait for the tasks
            machines = fetch_machines(reader, nodes_with_disks - reader.reporting)
        else:
            machines = self.fetch_all_machines()
        with_devices = [m for m in machines if m.vm_id in ids_with_devices and m.node in online]
        other_vms = [
            machine
            for machine in machines
            if machine.type == "qemu" and not machine.template
            if machine.node in nodes_with_disks and machine.vm_id not in ids_with_devices
        ]
        outside_jobs = fetch_machines_outside_jobs(reader, other_vms)
        return with_devices + select_guests_within_limit(outside_jobs)

    def fetch_machines_by_id(self) -> MachinesById:
        return {machine.vm_id: machine for machine in self.fetch_machines()}

    def fetch_nodes(self) -> list[Node]:
        return fetch_nodes(self.reader, self.node_names)

    def fetch_quorum(self) -> bool | None:
        """Return whether the cluster has quorum, or None on a standalone host."""
        _, is_quorate = fetch_quorum(self.reader)
        return is_quorate

    def fetch_used_storages(self, with_isos: bool = False) -> NodeStorages | None:
        """Return the storages that hold the selected machines, or None if all storages count."""
        if self.is_cluster_wide or self.topic is Topic.NODE:
            return None
        live = [machine for machine in self.fetch_machines() if machine.live]
        configs = fetch_configs(self.reader, live)
        used = set()
        for machine in live:
            if config := configs.get(machine.vm_id):
                names = list(config.required_storages) if with_isos else config.storages
                names += fetch_mounted_storages(self.reader, machine.node, config)
            else:  # a failed request must not hide a problem
                names = [storage.storage for storage in fetch_node_storages(self.reader, [])]
            used |= {(machine.node, name) for name in names}
        return used

    def fetch_storage_statuses(self) -> list[StorageStatus]:
        needed: NodeStorages = ()
        if self.storage_endpoint is GUEST_DISK_STORAGE:
            live = [machine for machine in self.fetch_machines() if machine.live]
            needed = {
                (machine.node, name)
                for machine, config in fetch_machines_with_configs(self.reader, live)
                for name in fetch_needed_storages(self.reader, machine.node, config)
            }
        return fetch_storage_statuses(self.reader, self.online, self.storage_endpoint, needed)

    def fetch_mounted_pools(self) -> NodeStorages:
        """Return the ZFS pools that the containers' bind mounts would be in. They may not exist."""
        containers = [m for m in self.fetch_machines() if m.live and m.type == "lxc"]
        configs = fetch_configs(self.reader, containers)
        mounted = set()
        for container in containers:
            if config := configs.get(container.vm_id):
                pools = [parse_pool_from_path(mount.path) for mount in config.bind_mounts]
            else:  # a failed request must not hide a problem
                pools = [row["name"] for row in self.reader.fetch_list(ZFS_POOLS, container.node)]
            mounted |= {identify_pool(container.node, pool) for pool in pools}
        return mounted

    def covers(self, vm_id: int | None) -> bool:
        """Return True if the rules should report on the machine with this ID.

        When the rules examine the whole cluster, the result is True even for a deleted machine.
        """
        return self.is_cluster_wide or vm_id in self.fetch_machines_by_id()


def identify_pool(node: str, pool: str) -> tuple[str, str]:
    """Return the entry of `Finding.storages` that stands for the bind mounts of a ZFS pool."""
    return node, f"/{pool}"  # no storage's name has a slash


class Severity(IntEnum):
    """How serious a finding is. A lower value is more serious and is listed first."""

    # A node, the cluster or a storage that running guests use is down, guests hang or have lost
    # HA's protection, or data is damaged or about to be lost.
    CRITICAL = 0
    WARNING = 1  # something has failed, is full, or will soon cause harm
    NOTICE = 2  # the problem can wait, or may be intentional
    INFO = 3  # not a problem, but worth a mention in list_infrastructure
    OK = 4  # something that administrators ask about was checked, and shows no problem


class Finding(NamedTuple):
    """One result of a health check.

    `times` says when the reported events happened, if the timeline may have the same events.
    `storages` are the storages that a finding of Topic.STORAGE concerns, including ROOT_DISK and
    the results of `identify_pool`. `suspects` are those that it may concern, because they cannot be
    traced to their disks. `machines` are those that it concerns whichever storages they use.
    `unexplained_storages` are those in a finding on space whose guests it does not name yet.
    """

    severity: Severity
    text: str
    times: Sequence[float] = ()
    storages: NodeStorages = ()
    suspects: NodeStorages = ()
    machines: Sequence[Machine] = ()
    unexplained_storages: Sequence[Storage] = ()
    may_be_cut: bool = True  # False if a part of its advice would do harm
    rule: Rule | None = None  # filled in by `run_rules`

    @property
    def trait(self) -> Trait | None:
        return self.rule.trait if self.rule else None


class Rule(NamedTuple):
    """A health check for one kind of problem."""

    subject: str  # listed as not checked if `check` raises an exception
    topic: Topic
    check: Callable[[RuleContext], Iterator[Finding]]
    endpoints: tuple[Endpoint[Any], ...] = ()  # prefetched before any rule runs
    trait: Trait | None = None


def collect_endpoints(rules: Iterable[Rule]) -> list[Endpoint[Any]]:
    return [*rule.endpoints for rule in rules]


def run_rules(rules: Iterable[Rule], context: RuleContext) -> list[Finding]:
    """Run each rule in its own thread, and return all findings sorted by severity.

    Findings of equal severity keep the order of `rules`.
    """
    rules = list(rules)
    context.prefetch(rules)
    workers = [context.reader.api.submit(_run_rule, rule, context) for rule in rules]
    findings = [*worker.result() for worker in workers]
    return sorted(findings, key=lambda finding: finding.severity)


def _run_rule(rule: Rule, context: RuleContext) -> list[Finding]:
    """Run one rule and return its findings. An exception does not discard earlier findings."""
    findings: list[Finding] = []
    with record_errors_as_unchecked(context.reader, rule.subject):
        findings.extend(rule.check(context))
    with_isos = rule.trait is Trait.CONCERNS_ISOS
    if rule.topic is Topic.STORAGE and (used := context.fetch_used_storages(with_isos)) is not None:
        root_disks = ((node, ROOT_DISK) for node in context.node_names)
        used = {*used, *root_disks, *context.fetch_mounted_pools()}
        findings = list(_select_findings(context, findings, used))
    return [finding._replace(rule=rule) for finding in findings]


def _select_findings(
    context: RuleContext, findings: list[Finding], used: set[tuple[str, str]]
) -> Iterator[Finding]:
    """Yield the findings that concern or may concern the `used` storages, or a listed machine."""
    for finding in findings:
        names_listed_machine = any(context.covers(machine.vm_id) for machine in finding.machines)
        if names_listed_machine or used.intersection(finding.storages):
            yield finding
        elif names := format_storage_names(name for _, name in used.intersection(finding.suspects)):
            doubt = f"This may concern {names}, whose underlying disks are unknown."
            yield finding._replace(text=f"{finding.text} {doubt}")


@contextmanager
def record_errors_as_unchecked(reader: ClusterReader, subject: str) -> Iterator[None]:
    """Catch any exception in the `with` block, so that the tool can still return its report.

    After an exception, the report shows `subject` in its "Not checked" section.
    """
    try:
        yield
    except ProxmoxError as error:
        reader.gaps.add(subject, error)
    except Exception:
        log.exception("Unexpected error. Please report it:")
        reader.gaps.add(subject, "unexpected response from Proxmox, see the server log")


def format_occasions(moments: Sequence[float], times: TimeFormatter, is_minimum: bool) -> str:
    """Say how often and when. Example: at least 3 times between 01:01 and 01:44 (7 h ago)."""
    count = format_repeat_count(len(moments), is_minimum)
    return f"{count} {times.format_when(*moments)}".lstrip()
