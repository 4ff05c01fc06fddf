"""Which running VMs show no sign of life: no balloon report, disk I/O or outgoing traffic.

QEMU polls a guest's balloon driver every 2 s, and even an idle or overloaded kernel replies. The
report is therefore a heartbeat. A lack of I/O alone is no evidence, because idle guests have none
either. Nor is an old report alone, because its time is by the node's clock, which may be behind.

RRD data is read only for the VMs without a recent report or disk request, two at a time and for 3 s
in total. If some of it cannot be read, "Not checked" says so.

Known limits:

- A reset ends a warning. So can a live migration, because QEMU does not transfer the time of the
  last report.
- A working VM that sends no traffic looks frozen if it has no disk I/O and its node's clock is 5
  minutes behind the clock at PROXMOX_URL. It also does if Windows' balloon service hangs, and its
  disk is passed through as a PCI or USB device.
- A VM that looks frozen gets no longer timeout for its shutdown or reboot. If it is working and HA
  manages it, HA therefore cuts its power 60 s into a shutdown.
"""

from collections.abc import Iterable
from itertools import dropwhile

from ...models import Machine, ProxmoxError
from ...text.times import MINUTE
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_number, parse_rows
from ..parsing import GuestStatus, RrdRow
from .disk_writes import MAX_DATA_AGE
from .machines import build_live_status_endpoint

MIN_SILENT_MINUTES = 5  # also the number of RRD rows
RESUME_GRACE_SECONDS = 10  # after a pause, the balloon driver needs up to 3 s for its next report
NANOSECONDS_PER_SECOND = 10**9
ACTIVITY_FIELDS = ("netout", "diskread", "diskwrite")  # `netin` still counts after a kernel panic
FREEZE_GAP_LABEL = "whether some VMs have frozen"


def fetch_freeze_times(reader: ClusterReader, vms: list[Machine]) -> dict[int, float]:
    """Return the last sign of life of those running VMs that may be frozen, by vm_id."""
    suspects = {}
    for vm in vms:
        status = reader.fetch_dict(build_live_status_endpoint(vm))
        if since := _parse_silent_since(status, reader.now):
            suspects[vm.vm_id] = since
    rows_by_id = _fetch_last_hour(reader, (vm for vm in vms if vm.vm_id in suspects))
    return {
        vm_id: suspects[vm_id] for vm_id, rows in rows_by_id.items() if _is_silent(rows, reader.now)
    }


def probe_frozen(reader: ClusterReader, vm: Machine, status: GuestStatus) -> bool:
    """Like `fetch_freeze_times`, for one VM whose live status is known. False if unknown."""
    if not _parse_silent_since(status, reader.now):
        return False
    return _is_silent(_fetch_last_hour(reader, [vm]).get(vm.vm_id, []), reader.now)


def parse_freeze_age(first: GuestStatus, last: GuestStatus, now: float) -> int | None:
    """Return the seconds since a VM's last sign of life if it may be frozen, or else None.

    This compares the statuses from before and after a wait, so it needs no RRD data.
    """
    is_running = first.get("qmpstatus") == last.get("qmpstatus") == "running"
    has_reported = _parse_last_report(first) != _parse_last_report(last)
    has_sent_traffic = parse_number(first.get("netout")) != parse_number(last.get("netout"))
    if not is_running or has_reported or has_sent_traffic:
        return None
    since = _parse_silent_since(last, now)
    return int(now - since) if since else None


def has_balloon_report(status: GuestStatus) -> bool:
    """Whether a balloon driver has ever reported, which shows that the guest has booted."""
    return bool(_parse_last_report(status))


def _parse_silent_since(status: GuestStatus, now: float) -> float | None:
    """Return the time of the last balloon report or disk request.

    Returns None if that was less than MIN_SILENT_MINUTES ago, if the VM has no heartbeat, or if the
    status is malformed.
    """
    last_report = _parse_last_report(status)
    drives = status.get("blockstat", {})
    if not last_report or not isinstance(drives, dict):
        return None
    since = last_report
    for drive in drives.values():
        if not isinstance(drive, dict):
            return None
        if (idle_time := parse_number(drive.get("idle_time_ns"))) is not None:
            since = max(since, now - idle_time / NANOSECONDS_PER_SECOND)
    return since if now - since >= MIN_SILENT_MINUTES * MINUTE else None


def _parse_last_report(status: GuestStatus) -> float | None:
    """Return the time of the last balloon report, or None for a VM without a heartbeat."""
    balloon = status.get("ballooninfo")
    if not isinstance(balloon, dict) or "total_mem" not in balloon:
        return None
    return parse_number(balloon.get("last_update"))


def _fetch_last_hour(reader: ClusterReader, vms: Iterable[Machine]) -> dict[int, list[RrdRow]]:
    """Return the RRD data that arrives within DETAIL_TIMEOUT, and record one gap for the rest."""
    endpoints = {
        vm.vm_id: Endpoint(f"{vm.path}/rrddata?timeframe=hour", NO_GAP, parse=parse_rows)
        for vm in vms
    }
    reader.throttle.shares_rrd_queue = True
    responses = reader.with_timeout(DETAIL_TIMEOUT).fetch_many(endpoints)
    errors = [response for response in responses.values() if isinstance(response, ProxmoxError)]
    if errors:  # each RRD error names its file, and would get a line of its own
        reader.gaps.add(FREEZE_GAP_LABEL, errors[0])
    return {vm_id: rows for vm_id, rows in responses.items() if isinstance(rows, list)}


def _is_silent(rows: list[RrdRow], now: float) -> bool:
    """Whether the last rows are current and show no activity. The newest may still be empty."""
    newest_first = list(dropwhile(lambda row: row.keys() == {"time"}, reversed(rows)))
    if len(newest_first) < MIN_SILENT_MINUTES or now - newest_first[0]["time"] > MAX_DATA_AGE:
        return False
    return all(
        parse_number(row.get(field)) == 0
        for row in newest_first[:MIN_SILENT_MINUTES]
        for field in ACTIVITY_FIELDS
    )
