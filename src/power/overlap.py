"""Keep concurrent calls in this process from sending two power actions to one machine.

Proxmox's task list is not enough, because it shows an action only after the POST has arrived.

Identical calls share one POST, and other calls are refused, except for a forced stop. That goes
ahead of any action that would hold it up and has not been sent yet. Between processes, only
Proxmox's task list guards against a second action.
"""

from collections import defaultdict
from concurrent.futures import Future
from threading import Lock

from ..models import Action, PowerResult
from .preflight import build_ha_reboot_error, refuse_if_busy
from .request import PowerRequest

# The calls in progress, by PROXMOX_URL and machine ID. The client does not hold this table, because
# a change to .env replaces the client while calls are running.
_open_calls = defaultdict[object, list["PowerCall"]](list)
_lock = Lock()


class PowerCall:
    """One call for a power action. Create it when the call arrives, and `close` it at the end.

    Another call overlaps if it sends an action to the same machine and had no outcome when this
    call arrived, even if it has one by the time this call is ready to send.

    Attributes:
        outcome: The result or the error, for the calls that join this one.
    """

    def __init__(self, urls: tuple[str, ...], vm_id: int, action: Action) -> None:
        self.action = action
        self.outcome: Future[PowerResult] = Future()
        self._sent_request: PowerRequest | None = None
        with _lock:
            self._machine_calls = _open_calls[urls, vm_id]  # the senders are in order of sending
            self._overlapping = [call for call in self._machine_calls if call._is_in_progress]
            self._machine_calls.append(self)

    def join(self, request: PowerRequest) -> None:
        """Attach the request to the latest overlapping call, if that call has the same action."""
        latest = self._overlapping[-1] if self._overlapping else None
        if latest and latest.action == self.action and not latest._was_undone:
            request.joined_outcome = latest.outcome
            request.was_in_progress = True

    def admit(self, request: PowerRequest) -> None:
        """Join an overlapping call, or become a sender if the request has to be sent.

        Raises ProxmoxError if an overlapping call has a conflicting action.
        """
        with _lock:
            self.join(request)
            # No other call holds up the forced stop of a machine that runs. For example, the call
            # that started a VM keeps waiting after its task has ended if the VM has frozen.
            if not (request.joined_outcome or (self.action == "stop" and request.before.runs)):
                for other in self._overlapping:
                    refuse_if_busy(request, other.action)
            if request.must_be_sent:
                self._refuse_if_stop_would_be_blocked(request)
                self._machine_calls.remove(self)
                for call in self._machine_calls:
                    call._notice_sender(self)
                self._machine_calls.append(self)
                self._sent_request = request

    def _refuse_if_stop_would_be_blocked(self, request: PowerRequest) -> None:
        """Keep a forced stop apart from a reboot or from HA's shutdown. Needs the lock."""
        machine = request.before
        blocks_stop = self.action == "reboot" or (self.action == "shutdown" and machine.managed)
        if blocks_stop and any(call.action == "stop" for call in self._machine_calls):
            refuse_if_busy(request, "stop")  # even if that call is still being checked
        if self.action == "stop" and machine.managed:
            ended = {task.upid for task in request.earlier_tasks if not task.is_running}
            for other in self._overlapping:
                sent = other._sent_request
                if other.action == "reboot" and sent and sent.task not in ended:
                    raise build_ha_reboot_error(machine)

    def close(self) -> None:
        """Hide this call from the calls that arrive from now on."""
        with _lock:
            self._machine_calls.remove(self)

    @property
    def _was_undone(self) -> bool:
        """Whether a forced stop has followed this call's start or reboot, so it waits in vain."""
        request = self._sent_request
        return bool(request and request.was_interrupted and request.target_status == "running")

    @property
    def _is_in_progress(self) -> bool:
        """Whether this call has sent an action that a new call must join or yield to.

        An undone action counts until its POST is answered. If its task is still running after that,
        the new call finds the task in Proxmox's task list.
        """
        return bool(self._sent_request and not (self._was_undone and self._sent_request.task))

    def _notice_sender(self, sender: PowerCall) -> None:
        self._overlapping.append(sender)
        if self._sent_request:  # only a forced stop is sent during another action
            self._sent_request.was_interrupted = True
