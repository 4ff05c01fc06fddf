"""What a reboot of a node does to its machines, what HA does with them, and if quorum remains."""

import re
from collections.abc import Collection, Iterable
from enum import Enum, auto

from ..models import Machine
from ..tasks.history import History, find_failed_start
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.endpoints import QDEVICE, REPLICATION, RESOURCES, RIGHTS
from ..transport.permissions import find_missing
from ..transport.reader import View
from ..transport.values import Row, flag, integer
from .guest_config import Configuration
from .storages import find_local, node_storages

OPTIONS = Source("cluster/options", seconds=DETAIL_TIMEOUT)
HA_RULES = Source("cluster/ha/rules", seconds=DETAIL_TIMEOUT)
# Proxmox VE 8 has these instead.
HA_GROUPS = Source("cluster/ha/groups", seconds=DETAIL_TIMEOUT)
HA_RESOURCES = Source("cluster/ha/resources", seconds=DETAIL_TIMEOUT)
VOTES = Source("cluster/config/nodes", seconds=DETAIL_TIMEOUT)
SOURCES = (OPTIONS, HA_RULES, VOTES, QDEVICE, RIGHTS)

Configurations = dict[int, Configuration]  # by vm_id


class Fate(Enum):
    """What a reboot of its node does to a machine that HA does not manage."""

    IS_LOCKED = auto()  # so that the node does not start it
    LACKS_STORAGE = auto()  # the same
    LOSES_POWER = auto()  # its guest stands still, and hears no shutdown
    MAY_FAIL = auto()  # it should start, but its last start failed
    RESTARTS = auto()
    GOES_DOWN = auto()  # whether it starts again is unknown
    STAYS_OFF = auto()
    STARTS = auto()  # although it is off now


BY_BOOT = {  # by whether a machine runs, and whether it starts at boot. None is unknown
    (True, True): Fate.RESTARTS,
    (True, None): Fate.GOES_DOWN,
    (True, False): Fate.STAYS_OFF,
    (False, True): Fate.STARTS,
}


def find_fates(
    view: View, node: str, machines: list[Machine], history: History, found: Configurations
) -> tuple[dict[Fate, list[Machine]], list[str]]:
    """Return what happens to a node's machines, and the storages that some lack for their start."""
    lacking = _find_lacking(view, node, found)
    fates: dict[Fate, list[Machine]] = {fate: [] for fate in Fate}
    for machine in machines:
        boots = found[machine.vm_id].starts_at_boot if machine.vm_id in found else None
        if machine.trouble:
            fates[Fate.LOSES_POWER].append(machine)
        # Before a node starts its machines, Proxmox removes the locks of backups.
        if boots and machine.lock_without_task and machine.lock != "backup":
            fates[Fate.IS_LOCKED].append(machine)
        elif machine.managed:
            continue
        elif boots and lacking[machine.vm_id]:
            fates[Fate.LACKS_STORAGE].append(machine)
        elif boots and not machine.runs and find_failed_start(history.of(machine)):
            fates[Fate.MAY_FAIL].append(machine)
        elif fate := BY_BOOT.get((machine.runs, boots)):
            fates[fate].append(machine)
    lost = (lacking[machine.vm_id] for machine in fates[Fate.LACKS_STORAGE])
    return fates, sorted(set[str]().union(*lost))


def _find_lacking(view: View, node: str, found: Configurations) -> dict[int, set[str]]:
    """Return the storages that machines need and their node cannot use, by vm_id."""
    own = [storage for storage in node_storages(view, [node]) if storage.nodes[0] == node]
    usable = {storage.storage for storage in own if storage.active is not False}
    dead = {storage.storage for storage in own if storage.active is False}
    # Those that the cluster does not have any more. Others may be hidden from the token.
    hidden = find_missing(view.answer(RIGHTS), {"/storage": "Datastore.Audit"})
    sees_all = own and not hidden  # a node has storages, so none means that no list came
    # A VM does not start without its ISO either.
    return {
        vm_id: each.needs - usable if sees_all else each.needs & dead
        for vm_id, each in found.items()
    }


def find_ties(
    view: View, machines: Iterable[Machine], found: Configurations
) -> dict[str, list[Machine]]:
    """Group machines by what ties them to their node: its devices, and ISOs that only it has."""
    local, ties = find_local(view), dict[str, list[Machine]]()
    for machine in machines:
        if own := found.get(machine.vm_id):
            isos = [v for v in own.volumes if v.use == "ISO" and v.storage in local]
            if uses := own.devices + [f"ISO on {iso.storage}" for iso in isos]:
                ties.setdefault(", ".join(uses), []).append(machine)
    return ties


def count_votes(view: View, node: str) -> tuple[int, int, int]:
    """Return the votes that remain without a node, its own, and all, from cluster/config/nodes."""
    votes = {row["node"]: integer(row.get("quorum_votes", 1)) or 0 for row in view.rows(VOTES)}
    total = sum(votes.values())
    remaining = sum(votes[name] for name in votes if name not in {node, *view.offline})
    if device := view.row(QDEVICE):
        # With "Last man standing", it has so many votes that any node can go on alone with it.
        own = len(votes) - 1 if "last" in str(device.get("Algorithm")).lower() else 1
        total += own
        remaining += own if device.get("State") == "Connected" else 0
    return remaining, votes.get(node, 0), total


def find_resting(view: View) -> list[str]:
    """Return the nodes in HA maintenance."""
    rows = [row for row in view.rows(RESOURCES) if row["type"] == "node"]
    return sorted(row["node"] for row in rows if row.get("hastate") == "maintenance")


def find_stuck(view: View, machines: Collection[Machine], found: Configurations) -> list[Machine]:
    """Return the machines with a disk that only their node has. GETs cluster/replication."""
    local = find_local(view)
    tied = [m for m in machines if m.vm_id in found and local.intersection(found[m.vm_id].storages)]
    if not tied or view.error(REPLICATION):
        return []  # it is unknown what is replicated
    copied = {
        str(job.get("guest")) for job in view.rows(REPLICATION) if not flag(job.get("disable"))
    }
    return [machine for machine in tied if str(machine.vm_id) not in copied]


def read_ha_rules(view: View, machines: Iterable[Machine]) -> list[Row]:
    """Return HA's rules in force for these machines. Groups are rules that bind if restricted."""
    rules = view.rows(HA_RULES)
    if (error := view.error(HA_RULES)) and error.status == 501:
        view.ask(HA_GROUPS, HA_RESOURCES)
        rules = [
            {
                "type": "node-affinity",
                "nodes": group.get("nodes"),
                "strict": group.get("restricted"),
                "resources": ",".join(
                    str(each.get("sid"))
                    for each in view.rows(HA_RESOURCES)
                    if each.get("group") == group.get("group")
                ),
            }
            for group in view.rows(HA_GROUPS)
        ]
    ids = {str(machine.vm_id) for machine in machines}
    return [
        rule
        for rule in rules
        if not (flag(rule.get("disable")) or rule.get("errors"))
        and ids.intersection(re.findall(r"\d+", str(rule.get("resources"))))
    ]
