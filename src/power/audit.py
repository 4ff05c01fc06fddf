"""The audit log of power actions. The last line for each action gives its outcome."""

import json
import logging
import os
from dataclasses import dataclass
from threading import RLock

from ..models import Action
from ..text.sanitize import sanitize

EXITED_BEFORE_RESPONSE = (
    "unknown: the request was sent, but this server exited before this call had a response. See "
    "the machine's tasks in Proxmox"
)
EXITED_WHILE_WAITING = "unknown: this server exited while waiting. See the task in Proxmox"
UNEXPECTED_ERROR = "unknown: an unexpected error occurred"
MAX_OUTCOME_CHARS = 600  # room for the verdict and for an error that Proxmox gave

log = logging.getLogger("mcp-proxmox")
_lock = RLock()


@dataclass(eq=False)
class PowerActionAudit:
    """Writes the audit log lines of one power action."""

    action: Action
    vm_id: int
    node: str
    task: str = ""
    is_closed: bool = False

    def write(self, outcome: str, task: str = "") -> None:
        """Log an intermediate step of the action. Call `close` later to log the final outcome."""
        with _lock:
            self.task = task
            if not self.is_closed:  # the action's thread can outlive `close_all` by a moment
                _open_audits.add(self)
                self._log(outcome)

    def close(self, outcome: str) -> None:
        """Log the final outcome."""
        with _lock:
            self.is_closed = True
            _open_audits.discard(self)
            self._log(outcome)

    def _log(self, outcome: str) -> None:
        log.info(
            "audit action=%s machine=%s node=%s task=%s outcome=%s",
            self.action,
            self.vm_id,
            json.dumps(self.node),
            self.task or "none",
            json.dumps(sanitize(outcome, MAX_OUTCOME_CHARS)),
        )


_open_audits: set[PowerActionAudit] = set()


def close_all() -> None:
    """Log a final audit line for each unfinished power action."""
    with _lock:
        while _open_audits:
            audit = _open_audits.pop()
            audit.close(EXITED_WHILE_WAITING if audit.task else EXITED_BEFORE_RESPONSE)


def close_all_and_exit(status: int) -> None:
    # Hold the lock until the exit. Every action is logged before it is sent, so the lock also keeps
    # other threads from sending a new action.
    with _lock:
        close_all()
        logging.shutdown()  # waits until the lines are written
        os._exit(status)
