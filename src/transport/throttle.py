"""Limit the number of concurrent per-machine requests in one tool call.

A node has three pvedaemon workers. With a period or `details`, the RRD requests for all nodes and
guests share one queue. The check for frozen VMs always uses that queue.
"""

import re
from collections import defaultdict
from typing import Any

from .connection import AGENT_PATH
from .endpoint import Endpoint
from .workers import WorkerPool

MAX_CONCURRENT_REQUESTS = 2  # leaves one of a node's three pvedaemon workers for other clients
# The node that we connect to serves these itself, whichever node is in the path. A storage's RRD
# data is different: it comes from the node in the path.
LOCALLY_SERVED_RRD_PATH = re.compile(r"nodes/[^/]+/((qemu|lxc)/\d+/)?rrddata")
GUEST_PATH = re.compile(r"nodes/[^/]+/(qemu|lxc)/\d+/")
TASK_LOG_PATH = re.compile(r"nodes/[^/]+/tasks/[^/]+/log")
RRD_QUEUE_NAME = "/rrddata"  # the names of the other queues begin with that of a node
# A timeout includes the wait in a queue, so the requests in a long queue get at least these.
RRD_QUEUE_TIMEOUT = 20.0
GUEST_QUEUE_TIMEOUT = 10.0


class Throttle:
    """The queues that limit one tool call's concurrent requests. Not thread-safe.

    Attributes:
        shares_rrd_queue: Send all requests for the RRD data of nodes and guests through one queue.
        throttles_all_guest_requests: Throttle every request about a guest, per node.
        has_log_queues: Give each node's task logs their own queue, so that logs that hang block no
            other request. Both queues can be busy at once, which doubles a node's limit.
    """

    def __init__(self) -> None:
        self.shares_rrd_queue = False
        self.throttles_all_guest_requests = False
        self.has_log_queues = False
        self._thread_pools: dict[str, WorkerPool] = defaultdict(
            lambda: WorkerPool(MAX_CONCURRENT_REQUESTS, idle_timeout=0)
        )

    def choose_thread_pool_and_timeout(
        self, endpoint: Endpoint[Any]
    ) -> tuple[WorkerPool | None, float]:
        """Return the thread pool and the timeout for a request.

        The thread pool is None if the request is not throttled.
        """
        path = endpoint.path
        timeout = endpoint.timeout
        if AGENT_PATH.match(path):  # so that one call cannot fill the queue that all calls share
            return self._thread_pools[f"{endpoint.node}/agents"], timeout
        if self.shares_rrd_queue and LOCALLY_SERVED_RRD_PATH.match(path):
            return self._thread_pools[RRD_QUEUE_NAME], max(timeout, RRD_QUEUE_TIMEOUT)
        if self.throttles_all_guest_requests and (
            endpoint.throttle_per_node or GUEST_PATH.match(path)
        ):
            timeout = max(timeout, GUEST_QUEUE_TIMEOUT)
        elif not endpoint.throttle_per_node:
            return None, timeout
        elif path.endswith("/status/current"):  # hung VMs must not block configurations and logs
            return self._thread_pools[f"{endpoint.node}/statuses"], timeout
        if self.has_log_queues and TASK_LOG_PATH.match(path):
            return self._thread_pools[f"{endpoint.node}/logs"], timeout
        return self._thread_pools[endpoint.node], timeout
