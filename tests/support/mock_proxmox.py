"""A stand-in for proxmoxer's ProxmoxAPI, which the fixture `proxmox` provides.

Call `add_machine` for each VM or container, and set `responses` for anything else. For example, to
deny a start:

    from proxmoxer import ResourceException

    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses["nodes/pve1/qemu/100/status/start"] = ResourceException(
        403, "Forbidden", "Permission check failed (/vms/100, VM.PowerMgmt)"
    )

Power actions wait on a virtual clock, so one that never finishes returns its result after "45 s"
without a real wait. That result is not an error: its `finished` is False.

If a test fails, pytest's report lists the paths that the mock could not answer. The server needs
only some of them: it also requests many optional details.
"""

from collections import Counter
from functools import partial
from itertools import count
from unittest.mock import MagicMock

from proxmoxer import ResourceException

from src.cluster.tasks.task import is_success
from tests.support.mock_machines import MockMachine, build_responses
from tests.support.secret import SECRET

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
            that `add_machine` gives for the same path. A request for an unknown path fails, which
            a tool such as list_machines reports under "Not checked".
        after_post: Entries that are added to `responses` when a POST is sent.
        posts: The path of each POST.
        options: The arguments that ProxmoxAPI was created with.
    """

    def __init__(self):
        self.responses = {}
        self.after_post = {}
        self.posts = []
        self.options = {}
        self._machines = {}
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

        Its node is online, in a cluster with quorum. The machine changes its state only if the
        POST and its task succeed. It has no configuration, disks or task history.

        Args:
            status: "running" or "stopped".
            type: "qemu" for a VM, or "lxc" for a container.
            name: By default, a name such as guest100.
            task_error: The message with which each of the machine's tasks fails. The client then
                raises ProxmoxError, and a tool raises mcp.server.mcpserver.exceptions.ToolError.
            ignores_shutdown: Whether the task of a shutdown or reboot never ends. A forced stop
                still works.
        """
        self._machines[vm_id] = MockMachine(
            vm_id, node, type, name or f"guest{vm_id}", status, task_error, ignores_shutdown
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
        return MagicMock(get=partial(self._respond, "GET", path), post=partial(self._post, path))

    def _post(self, path, **_):
        self.posts.append(path)
        self.responses |= self.after_post
        machine_path, _, action = path.rpartition("/status/")
        for machine in self._machines.values():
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
        return build_responses([*self._machines.values()]) | self._task_statuses | self.responses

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
