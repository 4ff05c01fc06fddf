"""The log of power actions: the last line about each says what became of it."""

import json
import logging
import os
from dataclasses import dataclass
from threading import Lock

from ..models import Action
from ..text.sanitize import sanitize

NOT_ANSWERED = (
    "unknown: it was sent, but this server ended before Proxmox answered. See the machine's tasks "
    "in Proxmox"
)
NOT_WAITED_FOR = "not waited for, because this server ended. See this task in Proxmox"

log = logging.getLogger("mcp-proxmox")
_writing = Lock()


@dataclass(eq=False)
class Audit:
    """What the log says about one power action."""

    action: Action
    vm_id: int
    node: str
    task: str = ""

    def write(self, outcome: str, task: str = "") -> None:
        """Write what happens now. `close` must follow."""
        with _writing:
            self.task = task
            _unfinished.add(self)
            self._log(outcome)

    def close(self, outcome: str) -> None:
        """Write the last line."""
        with _writing:
            _unfinished.discard(self)
            self._log(outcome)

    def _log(self, outcome: str) -> None:
        about = f"action={self.action} machine={self.vm_id} node={json.dumps(self.node)}"
        task = self.task or "none"
        log.info("audit %s task=%s outcome=%s", about, task, json.dumps(sanitize(outcome)))


_unfinished: set[Audit] = set()


def close_all_and_exit() -> None:
    """End the process. Meanwhile, no other thread can write about an action, or send one."""
    with _writing:
        for audit in _unfinished:
            audit._log(NOT_WAITED_FOR if audit.task else NOT_ANSWERED)
        os._exit(0)
