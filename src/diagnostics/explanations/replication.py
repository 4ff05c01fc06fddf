"""Text about replication jobs."""

from ...transport.reader import ClusterReader


def explain_last_sync(reader: ClusterReader, time: int | None) -> str:
    when = time and reader.fetch_time_formatter().format_when(time)
    return f"last synced {when}" if when else "never synced"
