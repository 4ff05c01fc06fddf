"""Formatting of numbers, sizes, durations and lists."""

import re
from collections.abc import Callable, Iterable, Sequence, Sized

from .times import DAY, HOUR, MINUTE

MAX_NAMES = 10
SHOW_DAYS_FROM = 2 * DAY  # a shorter duration is shown in hours
BYTE_UNITS = ((1024**4, "TiB"), (1024**3, "GiB"), (1024**2, "MiB"))
RATE_PATTERN = re.compile(r"\d [KMGT]iB/s")  # matches the output of format_rate


def join_truncated(names: Iterable[str], separator: str = ", ", limit: int = MAX_NAMES) -> str:
    """Join the first names, and count the rest. Example: "a, b, ..., j and 3 more"."""
    names = list(names)
    rest = f" and {len(names) - limit} more" if len(names) > limit else ""
    return separator.join(names[:limit]) + rest


def join_with_and(names: Sequence[str]) -> str:
    """Example: "a, b and c"."""
    return join_present(", ".join(names[:-1]), *names[-1:], separator=" and ")


def join_present(*parts: object, separator: str = ", ") -> str:
    """Join the arguments that are non-empty strings, and skip all others, such as None or False."""
    return separator.join([part for part in parts if part and isinstance(part, str)])


def pluralize(count: int, noun: str) -> str:
    """Format a count with its noun. Examples: 1 node, 2 nodes."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def format_repeat_count(count: int, is_minimum: bool) -> str:
    """Format a number of repetitions, or nothing for a single occurrence. Example: " twice"."""
    times = "twice" if count == 2 else f"{count} times"
    return f" {'at least ' if is_minimum else ''}{times}" if count > 1 else ""


def format_bytes(total: float, used: float | None = None) -> str:
    """Format a size in the unit that fits the total. Examples: 62.7 GiB, 12.4 of 62.7 GiB.

    A used size of a GiB or more never shows as 0.0. Example: 4.1 GiB of 1.2 TiB.
    """
    factor, unit = next((unit for unit in BYTE_UNITS if total >= unit[0]), BYTE_UNITS[-1])
    size = f"{total / factor:.1f} {unit}"
    if used is None:
        return size
    if used >= 1024**3 and round(used / factor, 1) == 0:
        return f"{format_bytes(used)} of {size}"
    return f"{used / factor:.1f} of {size}"


def format_file_size(size: float) -> str:
    """Format a size that can be small. Examples: 40 KiB, 12.5 MiB."""
    return f"{size / 1024:.0f} KiB" if size < 1024**2 else format_bytes(size)


def format_rate(bytes_per_second: float) -> str:
    """Format a data rate. Examples: 40 KiB/s, 12.5 MiB/s."""
    return f"{format_file_size(bytes_per_second)}/s"


def format_duration(seconds: int) -> str:
    """Format a duration. Examples: 12 days, 28 h, 4 h 10 min, 25 min, 1 min 35 s, 5 s."""
    if seconds >= SHOW_DAYS_FROM:
        return f"{seconds // DAY} days"
    if seconds >= 10 * HOUR:
        return f"{seconds / HOUR:.0f} h"
    hours = seconds // HOUR
    minutes = seconds % HOUR // MINUTE
    if hours:
        return f"{hours} h {minutes} min" if minutes else f"{hours} h"
    if minutes:
        rest = seconds % MINUTE
        return f"{minutes} min {rest} s" if rest and minutes < 5 else f"{minutes} min"
    return f"{seconds} s"


def round_percent(fraction: float) -> int:
    """Convert a fraction to a whole percentage. A fraction below 1 never rounds to 100."""
    percent = round(max(0.0, fraction) * 100)
    return 99 if percent == 100 and fraction < 1 else percent


def format_percent(fraction: float) -> str:
    """Format a fraction as a percentage, such as 62%."""
    return f"{round_percent(fraction)}%"


def group_by[T, K](items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Group items by a key, keeping their order, so that each group can become one line."""
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def inflect(items: Sized, singular: str, plural: str) -> str:
    """Return `singular` if there is exactly one item, otherwise `plural`."""
    return singular if len(items) == 1 else plural


def format_command_advice(nodes: Sequence[str], command: str) -> str:
    """Return a sentence that advises running a command. Example: Run pvesm status on pve1."""
    return f"Run {command} on {inflect(nodes, nodes[0], 'each affected node')}."
