"""Whether a node's storage list gives up on a blocked LVM, which it does since pve-storage 9.1.20.

That package came with a late update of Proxmox VE 9.2, so only for 9.2 the release does not tell.
"""

import re
from collections.abc import Callable
from typing import Any

from ..models import ProxmoxError
from .values import parse_rows

RELEASE_THAT_GOT_LVM_TIMEOUT = (9, 2)
FIRST_PACKAGE_WITH_LVM_TIMEOUT = (9, 1, 20)


def probe_package_has_lvm_timeout(node: str, get: Callable[[str], Any]) -> bool:
    """Returns False if the version cannot be read. The request needs no pvedaemon worker."""
    try:
        packages = parse_rows(get(f"nodes/{node}/apt/versions"))
    except ProxmoxError:
        return False
    # `OldVersion` is the installed version, and `Version` the newest available one.
    versions = {row.get("Package"): row.get("OldVersion") for row in packages}
    numbers = re.findall(r"\d{1,9}", str(versions.get("libpve-storage-perl")))
    return tuple(map(int, numbers)) >= FIRST_PACKAGE_WITH_LVM_TIMEOUT
