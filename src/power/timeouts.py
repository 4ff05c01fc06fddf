"""Choose how long Proxmox waits for a guest to shut down, and say which timeout applies.

Proxmox's default is 60 s. After that, HA cuts a VM's power, a container's reboot kills it, and a
VM's reboot cancels the restart. A longer timeout has a price, because it also holds up a forced
stop: HA discards one during its shutdown, and a reboot holds the guest's lock. Slow shutdowns can
also occupy all of a node's HA workers, four by default.

A timeout in the request replaces `down=` in the guest's option `startup`, even a longer one. A VM
whose configuration cannot be read therefore gets 30 minutes, which shortens only a longer `down=`.
"""

from ..cluster.guests.config import build_config_endpoint, fetch_config
from ..cluster.guests.heartbeat import RESUME_GRACE_SECONDS, probe_frozen
from ..text.formatting import format_duration
from ..text.times import MINUTE
from ..transport.reader import ClusterReader
from .request import PowerRequest

GUEST_TIMEOUT = 10 * MINUTE  # what Proxmox itself gives a VM with a guest agent
WINDOWS_TIMEOUT = 30 * MINUTE  # Windows installs updates while it shuts down
TYPICAL_GUEST_BOOT_SECONDS = MINUTE  # a guest that is still booting may miss a shutdown request
EARLIER_TIMEOUT = "An earlier request may have set the timeout, which Proxmox does not show."
# A VM's reboot waits 60 s after pressing the power button, but 600 s for a guest agent. Since
# qemu-server 8.3.4, it presses the button if the agent does not answer.
DEFAULT_REBOOT_TIMEOUT = "by default 60 s, or up to 10 minutes with a guest agent"


def fetch_timeout(reader: ClusterReader, request: PowerRequest) -> int | None:
    """Return the timeout to send, in seconds, or None to leave it to Proxmox."""
    machine = request.before
    if not _needs_longer_timeout(request):
        return None
    reader.prefetch(build_config_endpoint(machine))
    if machine.type == "qemu" and _probe_frozen(reader, request):
        return None  # such a VM is the most likely to need a forced stop
    config = fetch_config(reader, machine)
    if not config:
        return WINDOWS_TIMEOUT if machine.type == "qemu" else GUEST_TIMEOUT
    is_windows_stop = request.action == "shutdown" and config.is_windows
    timeout = WINDOWS_TIMEOUT if is_windows_stop else GUEST_TIMEOUT
    return max(timeout, config.shutdown_timeout or 0)


def _needs_longer_timeout(request: PowerRequest) -> bool:
    """Whether the end of Proxmox's own timeout would harm a guest that is still shutting down."""
    machine = request.before
    if request.action == "shutdown":
        return machine.managed  # without HA, the guest just keeps running
    if request.action != "reboot":
        return False
    if machine.type == "lxc":
        return True
    # HA starts a VM whose restart was cancelled.
    return not (machine.managed or may_be_booting(request))


def may_be_booting(request: PowerRequest) -> bool:
    uptime = request.before.uptime
    return uptime is not None and uptime < TYPICAL_GUEST_BOOT_SECONDS


def _probe_frozen(reader: ClusterReader, request: PowerRequest) -> bool:
    was_just_resumed = any(
        task.type == "qmresume" and task.overlaps(reader.now - RESUME_GRACE_SECONDS, reader.now)
        for task in request.earlier_tasks
    )
    return not was_just_resumed and probe_frozen(reader, request.before, request.first_status)


def describe_timeout(request: PowerRequest) -> str:
    """Say which timeout applies to a reboot, or to a shutdown by HA."""
    machine = request.before
    is_vm_reboot = request.action == "reboot" and machine.type == "qemu"
    default = DEFAULT_REBOOT_TIMEOUT if is_vm_reboot else "by default 60 s"
    # HA takes a request to stop a guest only in the state "started" (`next_state_started`).
    if request.was_in_progress or (request.action == "shutdown" and machine.ha != "started"):
        ours = "" if is_vm_reboot and machine.managed else " These tools usually ask for more."
        return f"{EARLIER_TIMEOUT} It is {default}.{ours}"
    if request.timeout:
        return f"The timeout is {format_duration(request.timeout)}."
    if is_vm_reboot:
        return f"The timeout is the VM's own shutdown timeout: {default}."
    return "The timeout is HA's default of 60 s."
