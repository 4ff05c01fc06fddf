"""The health check rules that list_infrastructure, list_machines and list_storage run."""

from . import (
    backups,
    disks,
    expiry,
    failed_tasks,
    ha,
    machines,
    networks,
    nodes,
    quorum,
    replication,
    stops,
    storages,
    updates,
    waits,
)

# Findings of the same severity appear in this order.
ALL_RULES = (
    *quorum.RULES,
    *nodes.RULES,
    *machines.RULES,
    *stops.RULES,
    *waits.RULES,
    *ha.RULES,
    *disks.RULES,
    *storages.RULES,
    *failed_tasks.RULES,
    *backups.RULES,
    *replication.RULES,
    *networks.RULES,
    *expiry.RULES,
    *updates.RULES,
)
LIST_MACHINES_RULES = (quorum.QUORUM_RULE, *machines.RULES)  # every call of list_machines
MACHINE_DETAILS_RULES = (*backups.RULES, *replication.RULES)  # list_machines with details
SINGLE_NODE_RULES = (*nodes.RULES, *storages.RULES, *disks.RULES)  # list_machines for one node
