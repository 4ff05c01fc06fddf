"""A stand-in for proxmoxer's ProxmoxAPI, which the fixture `proxmox` provides.

Describe the cluster with `add_machine`, `add_node` and `add_storage`. Each works alone and in any
order, and a repeated call replaces the first. Sizes are in bytes:

    from tests.support.mock_proxmox import GIB

    proxmox.add_node("pve1", memory_used=12 * GIB, memory_total=64 * GIB)
    proxmox.add_node("pve2", status="offline")
    proxmox.add_storage("local", "pve1", used=95 * GIB, total=100 * GIB)

Set `responses` for anything else. For example, to deny a start:

    from proxmoxer import ResourceException

    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses["nodes/pve1/qemu/100/status/start"] = ResourceException(
        403, "Forbidden", "Permission check failed (/vms/100, VM.PowerMgmt)"
    )

An unreachable host needs an error for two paths, because the lists begin with `nodes`, and the
power actions with `cluster/resources`:

    from requests import ConnectTimeout

    proxmox.responses["nodes"] = ConnectTimeout()
    proxmox.responses["cluster/resources"] = ConnectTimeout()

On an error, the client raises src.models.ProxmoxError, and a tool raises
mcp.server.mcpserver.exceptions.ToolError.

Power actions wait on a virtual clock, so one that never finishes returns its result after "45 s"
without a real wait. That result is not an error: its `finished` is False.

If a test fails, pytest's report lists the paths that the mock could not answer. The server needs
only some of them: it also requests many optional details.
"""

from collections import Counter
from functools import partial
from itertools import count
from types import SimpleNamespace
from unittest.mock import MagicMock

from proxmoxer import ResourceException

from src.cluster.tasks.task import is_success
from tests.support.mock_cluster import MockCluster
from tests.support.mock_machines import MockMachine
from tests.support.mock_nodes import MockNode, MockStorage
from tests.support.secret import SECRET

GIB = 1024**3
ENVIRON = {
    "PROXMOX_URL": "https://pve.lan:8006",
    "PROXMOX_USER": "mcp@pve",
    "PROXMOX_TOKEN_ID": "mcp-token",
    "PROXMOX_TOKEN_SECRET": SECRET,
    "PROXMOX_VERIFY_SSL": "false",
}


class MockProxmox:
    """Answers each request with the data for its path, ignoring the query.

    Attributes:
        responses: The data by path, or an exception to raise. An entry wins over the response
            that the `add_` methods give for the same path. Other paths do not follow it, so use
            `add_node` to take a node offline. A request for an unknown path fails, which a tool
            such as list_machines reports under "Not checked".
        after_post: Entries that are added to `responses` when a POST is sent.
        posts: The path of each POST.
        post_params: The parameters of each POST, such as {"timeout": 600}, in the same order.
        options: The arguments that ProxmoxAPI was created with.
    """

    def __init__(self):
        self.responses = {}
        self.after_post = {}
        self.posts = []
        self.post_params = []
        self.options = {}
        self._cluster = MockCluster()
        self._task_statuses = {}
        self._process_ids = count(1)
        self._unanswered = []

    def add_machine(
        self,
        vm_id,
        node,
        status="running",
        *,
        type="qemu",
        name=None,
        task_error=None,
        ignores_shutdown=False,
    ):
        """Add a machine that the lists show, and that can be started, stopped and rebooted.

        Its node is online, unless `add_node` says otherwise. The machine changes its state only if
        the POST and its task succeed. It has no configuration, disks or task history.

        Args:
            status: "running" or "stopped".
            type: "qemu" for a VM, or "lxc" for a container.
            name: By default, a name such as guest100.
            task_error: The message with which each of the machine's tasks fails, which makes the
                power action an error.
            ignores_shutdown: Whether the task of a shutdown or reboot never ends. A forced stop
                still works.
        """
        self._cluster.machines[vm_id] = MockMachine(
            vm_id, node, type, name or f"guest{vm_id}", status, task_error, ignores_shutdown
        )

    def add_node(
        self, node, status="online", *, cpu=0.1, cpus=4, memory_used=GIB, memory_total=16 * GIB
    ):
        """Add a node with its figures, and with a list of storages that `add_storage` fills.

        Without this call, a machine's node has no figures. The cluster keeps quorum even with
        offline nodes, as with a QDevice. If `responses` has the path nodes/NODE/status, its
        figures win in the list of nodes too.

        Args:
            status: "online" or "offline". The machines and storages of an offline node have an
                unknown state, and a power action there is refused.
            cpu: The usage of all `cpus`, as a fraction from 0 to 1.
            memory_used: In bytes, like `memory_total`.
        """
        self._cluster.nodes[node] = MockNode(status, cpu, cpus, memory_used, memory_total)

    def add_storage(self, storage, node, *, used, total, type="dir", shared=False, active=True):
        """Add a storage to a node, which is online unless `add_node` says otherwise.

        The client caches storages, so add them before the test's first call of a tool or method.

        Args:
            used: In bytes, like `total`. From 90%, the storage is a problem, which is in the
                overview's `attention` and in the other lists' `notes`.
            type: Proxmox's name for the type, such as "lvmthin" or "nfs". A storage of type "pbs"
                is for backups, and any other is for guest disks.
            shared: Whether the nodes share the storage. Add it to each of them with its own call.
            active: False for a storage that the node cannot reach. Its usage is then unknown.
        """
        self._cluster.storages[storage, node] = MockStorage(
            storage, node, used, total, type, shared, active
        )

    def list_unanswered_requests(self):
        """Return each request for an unknown path once: POSTs first, then the most frequent."""
        counts = Counter(self._unanswered)
        return sorted(
            counts, key=lambda request: (not request.startswith("POST"), -counts[request], request)
        )

    def connect(self, host, **options):
        self.options = {"host": host, **options}
        return MagicMock(side_effect=self._open_resource)

    def _open_resource(self, path):
        return SimpleNamespace(
            get=partial(self._respond, "GET", path), post=partial(self._post, path)
        )

    def _post(self, path, **params):
        self.posts.append(path)
        self.post_params.append(params)
        self.responses |= self.after_post
        machine_path, _, action = path.rpartition("/status/")
        for machine in self._cluster.machines.values():
            if machine.path == machine_path:
                return self._run_task(machine, action)
        return self._respond("POST", path)

    def _run_task(self, machine, action):
        """Answer the POST for an added machine with a UPID. `responses` can change each step."""
        post_path = f"{machine.path}/status/{action}"
        if post_path in self.responses:
            upid = self._respond("POST", post_path)
        else:
            upid = machine.build_upid(action, next(self._process_ids))
        task_path = f"nodes/{machine.node}/tasks/{upid}/status"
        self._task_statuses[task_path] = machine.build_task_status(action)
        task = self._collect_responses()[task_path]
        if isinstance(task, dict) and is_success(task.get("exitstatus", "")):
            machine.carry_out(action)
        return upid

    def _collect_responses(self):
        return self._cluster.build_responses(self.responses) | self._task_statuses | self.responses

    def _respond(self, method, path):
        responses = self._collect_responses()
        plain_path = path.partition("?")[0]
        if plain_path not in responses:
            self._unanswered.append(f"{method} {plain_path}")
            raise ResourceException(
                501, "Not Implemented", f"Method '{method} /{path}' not implemented"
            )
        response = responses[plain_path]
        if isinstance(response, Exception):
            raise response
        return response
