"""Tell sleeping disks from a disk that hangs smartctl, after a disk list has been lost.

The list runs smartctl on one disk after the other, so four sleeping disks can exceed pveproxy's
30 s, although each one responds. But smartctl can also hang: Proxmox VE 8 has no timeout for it,
and the 10 s of version 9 cannot end a process that is stuck in the kernel.
"""

from collections.abc import Callable
from typing import Any

from ..models import ProxmoxError
from .gated_requests import is_from_worker
from .values import parse_rows


def probe_smartctl_ends(node: str, get: Callable[[str], Any]) -> bool:
    """Query each disk in turn, and return True if all queries are answered.

    Returns False if the token may not query single disks. Raises ProxmoxError for other failures.
    """
    for disk in parse_rows(get(f"nodes/{node}/disks/list?skipsmart=1")):
        try:
            # The list reads the attributes of SSDs too. The parameter also makes the path gated.
            get(f"nodes/{node}/disks/smart?healthonly=0&disk={disk['devpath']}")
        except ProxmoxError as error:
            error.__traceback__ = None  # the gate keeps the error, but must not keep this call
            if error.status == 403:  # this path needs Sys.Audit on /, and the list does not
                return False
            if not is_from_worker(error):  # such as for a disk that has just been removed
                raise
    return True
