"""The log of power actions: the last line about each says what became of it."""

import json
import logging
import os
from dataclasses import dataclass
from threading import Lock

from ..models import Action
from ..text.sanitize import sanitize

EXITED_BEFORE_RESPONSE = (
    "unknown: it was sent, but this server ended before Proxmox answered. See the machine's tasks "
    "in Proxmox"
)
EXITED_WHILE_WAITING = "not waited for, because this server ended. See this task in Proxmox"

log = logging.getLogger("mcp-proxmox")
_lock = Lock()


@dataclass(eq=False)
class Audit:
    """What the log says about one power action."""

    action: Action
    vm_id: int
    node: str
    task: str = ""

    def write(self, outcome: str, task: str = "") -> None:
        """Write what happens now. `close` must follow."""
        with _lock:
            self.task = task
            _open_audits.add(self)
            self._log(outcome)

    def close(self, outcome: str) -> None:
        """Write the last line."""
        with _lock:
            _open_audits.discard(self)
            self._log(outcome)

    def _log(self, outcome: str) -> None:
        about = f"action={self.action} machine={self.vm_id} node={json.dumps(self.node)}"
        task = self.task or "none"
        log.info("audit %s task=%s outcome=%s", about, task, json.dumps(sanitize(outcome)))


_open_audits: set[Audit] = set()


def close_all_and_exit() -> None:
    """End the process. Meanwhile, no other thread can write about an action, or send one."""
    with _lock:
        for audit in _open_audits:
            audit._log(EXITED_WHILE_WAITING if audit.task else EXITED_BEFORE_RESPONSE)
        os._exit(0)
