"""All health check rules. Each list selects from them by topic."""

from .backups import backups, replication
from .base import Rule, Topic
from .ceph import ceph
from .disks import disks, multipath, unlisted_disks, zfs_pools
from .guests import busier_machines, failed_tasks, machines, restarts, root_disks, stops, waits
from .nodes import expiry, ha, ha_disks, host_networks, networks, nodes, quorum, updates
from .storage import hanging_storages, inactive_storages, storages, thin_pools, unmounted_disks

# Findings of the same severity appear in this order.
ALL_RULES = (
    *quorum.RULES,
    *nodes.RULES,
    *machines.RULES,
    *root_disks.RULES,
    *stops.RULES,
    *restarts.RULES,
    *waits.RULES,
    *busier_machines.RULES,
    *ha.RULES,
    *ha_disks.RULES,
    *ceph.RULES,
    *zfs_pools.RULES,
    *multipath.RULES,
    *disks.RULES,
    *unlisted_disks.RULES,
    *thin_pools.RULES,
    *storages.RULES,
    *unmounted_disks.RULES,
    *inactive_storages.RULES,
    *hanging_storages.RULES,
    *failed_tasks.RULES,
    *backups.RULES,
    *replication.RULES,
    *host_networks.RULES,
    *networks.RULES,
    *expiry.RULES,
    *updates.RULES,
)


def select_rules(topic: Topic) -> list[Rule]:
    """Return the rules about a topic and about all narrower ones."""
    return [rule for rule in ALL_RULES if rule.topic <= topic]
