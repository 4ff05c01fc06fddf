"""The machines that one list_machines call shows, and the details that are fetched for them."""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TypedDict, Unpack

from ...cluster.tasks.task_lists import TaskHistory
from ...diagnostics.rules.base import Finding, RuleContext, Topic
from ...models import Event, FileSystem, Machine, Usage
from ...text.period import Span
from ...transport.reader import ClusterReader
from .filters import MAX_MACHINES_WITH_DEFAULT_DETAILS, MAX_MACHINES_WITH_REQUESTED_DETAILS, Filters

MAX_MACHINES_WITH_FULL_HISTORY = 3  # the timeline of more machines covers only the last 24 hours


class MachineFields(TypedDict, total=False):
    """The fields of Machine that details can set. A test compares them with Machine."""

    status: str
    runs_only_for_backup: bool
    memory_used: int | None
    memory_total: int | None
    ballooned: bool
    disk_used: int | None
    disk_total: int | None
    fullest_disk: FileSystem | None
    addresses: tuple[str, ...]
    more_addresses: int
    networks: tuple[str, ...]
    lock_without_task: bool
    off_since: int | None
    off_since_is_estimate: bool
    off_since_time: str | None
    stopped_by: str | None
    start_error: str | None
    start_error_time: str | None
    node_memory_free: int | None
    storages: tuple[str, ...]
    disks_on: str | None
    starts_at_boot: bool | None
    pending_changes: tuple[str, ...]
    snapshots: int | None
    snapshot_names: tuple[str, ...]
    oldest_snapshot: int | None
    oldest_snapshot_time: str | None
    last_backup: int | None
    last_backup_time: str | None
    last_backup_storage: str | None
    last_backup_size: int | None
    backup_retention: tuple[str, ...]
    backup_error: str | None
    backup_error_time: str | None
    backup_leaves_out: tuple[str, ...]
    backup_has_no_disks: bool
    usage: Usage | None
    replication: str | None
    volumes: tuple[str, ...]
    devices: tuple[str, ...]
    incomplete_snapshots: int
    os_type: str | None
    startup_order: int | None
    startup_delay: int | None
    configured_addresses: tuple[str, ...]
    privileged: bool | None
    notes: str | None
    notes_cut: bool
    architecture: str | None
    passed_through_disks: tuple[str, ...]
    unused_disks: tuple[str, ...]
    ip_settings: str | None
    cpu_type: str | None
    configured_disk_sizes: dict[str, int] | None


@dataclass(kw_only=True)
class Details:
    """Extra data for list_machines: new values for Machine fields, and lines for the report."""

    fields: dict[int, MachineFields] = field(default_factory=lambda: defaultdict(MachineFields))
    findings: list[Finding] = field(default_factory=list)
    # The three parts of the advice on a reboot
    reboot_risks: list[str] = field(default_factory=list)
    reboot_outcomes: list[str] = field(default_factory=list)
    reboot_facts: list[str] = field(default_factory=list)
    load_causes: list[str] = field(default_factory=list)  # what is busy, and who waits for it
    load: list[str] = field(default_factory=list)
    disk_waits: list[float] = field(default_factory=list)  # of the machines now, as fractions
    timeline: list[Event] = field(default_factory=list)
    activity: list[str] = field(default_factory=list)  # notes on the timeline
    notes: list[str] = field(default_factory=list)
    unused_disks: list[str] = field(default_factory=list)  # one line per storage
    storage_totals: list[str] = field(default_factory=list)
    usage: list[str] = field(default_factory=list)
    usage_tables: list[str] = field(default_factory=list)
    table_disk_waits: list[float] = field(default_factory=list)  # the highest of each table
    peaks: list[str] = field(default_factory=list)
    resolution: int | None = None  # of the RRD data behind `usage` and `peaks`

    def update(self, machine: Machine, **values: Unpack[MachineFields]) -> None:
        """Record new values for fields of a machine, without modifying the machine."""
        self.fields[machine.vm_id].update(values)

    def merge(self, other: Details) -> None:
        """Append the lines of `other`, and add its new values for Machine fields."""
        for vm_id, values in other.fields.items():
            self.fields[vm_id].update(values)
        for name, lines in vars(other).items():
            if isinstance(lines, list):
                getattr(self, name).extend(lines)
        self.resolution = self.resolution or other.resolution


@dataclass(frozen=True)
class Selection:
    """The machines that list_machines shows, and the context needed to fetch their details.

    Several threads share one Selection, so it must not be modified.
    """

    reader: ClusterReader
    filters: Filters
    all_machines: list[Machine]  # of the whole cluster
    shown_ids: set[int]
    history: TaskHistory
    period: Span | None = None
    wants_details: bool = False
    shows_notes: bool = False

    @cached_property
    def shown(self) -> list[Machine]:
        """The machines that match the filters."""
        return [machine for machine in self.all_machines if machine.vm_id in self.shown_ids]

    @property
    def without_templates(self) -> list[Machine]:
        return [machine for machine in self.shown if not machine.template]

    @property
    def live(self) -> list[Machine]:
        """The shown machines whose node has responded, so that details can be requested."""
        return [machine for machine in self.shown if machine.live]

    @property
    def has_few_machines(self) -> bool:
        """Whether the answer has room for the whole history of each machine."""
        return len(self.shown) <= MAX_MACHINES_WITH_FULL_HISTORY

    @property
    def has_many_machines(self) -> bool:
        """Whether too many machines match for their details to be fetched by default."""
        return len(self.shown) > MAX_MACHINES_WITH_DEFAULT_DETAILS

    @property
    def has_too_many_for_details(self) -> bool:
        """Whether the selection exceeds the limit for `details` and for past usage."""
        return len(self.shown) > MAX_MACHINES_WITH_REQUESTED_DETAILS

    @property
    def is_detailed(self) -> bool:
        """Whether the answer includes details such as IP addresses, backups and snapshots."""
        return not self.has_many_machines or (
            self.wants_details and not self.has_too_many_for_details
        )

    @property
    def is_plain(self) -> bool:
        """Whether the caller asked for neither particular machines nor details."""
        return self.filters.is_empty and not self.wants_details

    @property
    def has_reboot_advice(self) -> bool:
        node = self.filters.whole_node
        return bool(node) and node not in self.reader.offline and not self.period

    def with_details(self, details: Details) -> Selection:
        """Return a copy of the selection whose machines have the field values from `details`."""
        machines = [
            replace(machine, **values) if (values := details.fields.get(machine.vm_id)) else machine
            for machine in self.all_machines
        ]
        return replace(self, all_machines=machines)

    def build_rule_context(self) -> RuleContext:
        """Return the nodes, machines and topics that the health rules should check.

        Normally, the rules check the listed machines and their nodes. If the answer is about a
        whole node, they check that node and all its machines.
        """
        machines = self.shown
        nodes = {machine.node for machine in machines} & self.reader.nodes.keys()
        if self.filters.is_empty:  # HA may have moved every machine off an offline node
            nodes |= self.reader.offline
        topic = Topic.STORAGE if self.is_detailed else Topic.STATUS
        if node := self.filters.whole_node:
            machines = self.filters.select_on_node(self.all_machines)
            nodes = {node}
            topic = Topic.NODE
        snapshot = (self.all_machines, self.history)
        return RuleContext(
            self.reader,
            nodes,
            topic,
            machines,
            snapshot=snapshot,
            has_few_machines=self.has_few_machines,
            has_details=self.is_detailed,
            short_list=() if self.has_many_machines else self.live,
            may_wake_disks=not self.is_plain,
        )
