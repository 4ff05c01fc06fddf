"""Keep concurrent calls in this process from sending two power actions to one machine.

Proxmox's task list is not enough, because it shows an action only after the POST has arrived.
"""

from concurrent.futures import Future
from threading import Lock
from weakref import WeakValueDictionary

from ..models import Action, PowerResult
from .preflight import refuse_if_busy
from .request import PowerRequest


class _SharedState:
    """What the concurrent calls for one machine have in common."""

    last_sender: "PowerCall | None" = None


# By PROXMOX_URL and machine ID. An entry lives only as long as its calls. The client does not hold
# this table, because a change to .env replaces the client while calls are running.
_states = WeakValueDictionary[object, _SharedState]()
_lock = Lock()


class PowerCall:
    """One call for a power action. Create it when the call arrives.

    Another call overlaps if it sends an action to the same machine and had no outcome when this
    call arrived, even if it has one by the time this call is ready to send.

    Attributes:
        outcome: The result or the error, for the calls that join this one.
    """

    def __init__(self, urls: tuple[str, ...], vm_id: int, action: Action) -> None:
        self.action = action
        self.outcome: Future[PowerResult] = Future()
        with _lock:
            self._state = _states.setdefault((urls, vm_id), _SharedState())
        sender = self._state.last_sender
        self._finished_sender = sender if sender and sender.outcome.done() else None

    def join(self, request: PowerRequest) -> None:
        """Attach the request to an overlapping call with the same action, if there is one."""
        other = self._find_overlapping_call()
        if other and other.action == self.action:
            request.joined_outcome = other.outcome
            request.was_in_progress = True

    def admit(self, request: PowerRequest) -> None:
        """Join an overlapping call, or become the sender if the request has to be sent.

        Raises ProxmoxError if an overlapping call has a conflicting action.
        """
        with _lock:
            other = self._find_overlapping_call()
            if other and other.action != self.action:
                refuse_if_busy(request, other.action)
            self.join(request)
            if request.must_be_sent:
                self._state.last_sender = self

    def _find_overlapping_call(self) -> "PowerCall | None":
        sender = self._state.last_sender
        return None if sender is self._finished_sender else sender
