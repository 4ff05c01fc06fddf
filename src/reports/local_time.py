"""Describe the cluster's current time and time zone for the output of the list tools."""

from datetime import timezone

from ..models import ProxmoxError
from ..text.formatting import join_truncated
from ..transport.reader import ClusterReader
from ..transport.time_zone import UTC_NAMES

FIXED_OFFSET_REMARK = (
    "Python has no time zone database here, so all times use the current offset, even those before "
    "a clock change"
)


def explain_local_time(reader: ClusterReader) -> str:
    """State the time and its zone. Example: Fri 2026-12-25 19:44 CET (Europe/Paris)."""
    now, zone = reader.fetch_time_formatter().format_now(), reader.fetch_time_zone()
    if isinstance(zone, ProxmoxError):
        reason = f"the token needs {zone.privilege}" if zone.privilege else "no node reported it"
        return f"{now} (the cluster's time zone is unknown: {reason})"
    remarks = [] if zone.name in UTC_NAMES else [zone.name]
    if remarks and isinstance(zone.zone, timezone):
        remarks.append(FIXED_OFFSET_REMARK)
    if zone.other_zones:
        remarks.append(join_truncated(f"{n} uses {name}" for n, name in zone.other_zones.items()))
    return f"{now} ({'; '.join(remarks)})" if remarks else now
