"""The type of a row in Proxmox's RRD data (historical metrics)."""

from typing import TypedDict


class RrdRow(TypedDict, total=False):
    """A row of an `rrddata` response. A value that was not measured is missing."""

    time: int  # the end of the step that the row covers
    cpu: float  # missing while a guest is stopped
    maxcpu: float
    netin: float  # bytes per second
    netout: float
    # Guests
    mem: float  # equals memhost if a VM does not report its own figure
    memhost: float  # a VM's memory on the node, since Proxmox VE 9
    diskread: float  # bytes per second
    diskwrite: float
    # Nodes
    iowait: float
    memused: float  # includes arcsize
    memtotal: float
    arcsize: float  # since Proxmox VE 9
    # Storages
    used: float
