"""The requests for replication jobs and for their status."""

from typing import TypedDict

from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.values import Flag, Number, parse_bool, parse_rows


class ReplicationJob(TypedDict, total=False):
    """A replication job, from /cluster/replication or from nodes/{node}/replication.

    Only the node's response includes `error`, `pid` and the times.
    """

    id: str
    guest: Number
    target: str
    disable: Flag
    error: str
    fail_count: Number  # since the last successful sync
    last_sync: Number  # 0 after a failover too, because the state stays on the old node
    last_try: Number  # when the last sync began, even if it is still running
    next_sync: Number  # the first scheduled time after `last_try`, so in 1970 for a new job
    pid: Number  # only while a sync is running
    remove_job: str


# It is always sent anew. The cache keeps the response only for `get_cached_response`.
REPLICATION_JOBS: Endpoint[list[ReplicationJob]] = Endpoint(
    "cluster/replication", "replication jobs", DETAIL_TIMEOUT, Ttl.LAST_KNOWN, max_age=0
)
# To respond, a node takes a cluster-wide lock. Without quorum, it waits 10 s for that lock.
# Proxmox retries a failed job after 5, 10 and 15 minutes, then every 30 minutes.
REPLICATION_STATUS: Endpoint[list[ReplicationJob]] = Endpoint(
    "nodes/{node}/replication",
    "replication",
    timeout=5.0,
    cache_ttl=Ttl.REPLICATION_STATUS,
    shows_problem=lambda jobs: any(map(is_failing, parse_rows(jobs))),
)


def is_disabled(job: ReplicationJob) -> bool:
    return parse_bool(job.get("disable"))


def is_failing(job: ReplicationJob) -> bool:
    return bool(job.get("error")) and not is_disabled(job)
