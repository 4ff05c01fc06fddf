"""Text about replication jobs."""

from ...transport.reader import ClusterReader


def explain_last_sync(reader: ClusterReader, time: int | None) -> str:
    """`time` is 0 for a new job and after a failover, and None if the status is unavailable."""
    if time is None:
        return "last sync unknown"
    when = time and reader.fetch_time_formatter().format_when(time)
    return f"last synced {when}" if when else "no sync on record"
