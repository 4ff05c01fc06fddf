"""Words, figures and times as people read them. What others wrote is made safe to show."""

from collections.abc import Iterable

UNITS = ((4, "TiB"), (3, "GiB"), (2, "MiB"))


def join_truncated(names: Iterable[str]) -> str:
    """Return the first ten names, and how many more there are."""
    names = list(names)
    more = f" and {len(names) - 10} more" if len(names) > 10 else ""
    return ", ".join(names[:10]) + more


def pluralize(number: int, noun: str) -> str:
    """Write 1 node, 2 nodes."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def format_bytes(total: float, used: float | None = None) -> str:
    """Write 12.4/62.7 GiB, or 62.7 GiB, in the unit that fits the total."""
    power, unit = next((each for each in UNITS if total >= 1024 ** each[0]), UNITS[-1])
    part = "" if used is None else f"{used / 1024**power:.1f}/"
    return f"{part}{total / 1024**power:.1f} {unit}"


def format_duration(seconds: int) -> str:
    """Write 12d 4h, 4h 10m, 10m 5s, 5s."""
    minutes, hours, days = seconds // 60, seconds // 3600, seconds // 86_400
    if days:
        return f"{days}d {hours % 24}h"
    if hours:
        return f"{hours}h {minutes % 60}m"
    return f"{minutes}m {seconds % 60}s" if minutes else f"{seconds}s"


def format_percent(share: float) -> str:
    """Write 0 %, 62 %, 100 %, the last one only if nothing is left."""
    whole = round(max(0.0, share) * 100)
    return f"{99 if whole == 100 and share < 1 else whole} %"


def join_present(*figures: object) -> str:
    """Join the figures that are known. The others are None, 0, False or ()."""
    return ", ".join(figure for figure in figures if isinstance(figure, str))
