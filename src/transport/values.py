"""Turn the rows of the API into our models: pure functions."""

from typing import Any

from ..text.sanitize import clean

Row = dict[str, Any]


def rows_of(answer: Any) -> list[Row]:
    """Return the rows of an answer, none if it is something else, such as an error."""
    return [row for row in answer if isinstance(row, dict)] if isinstance(answer, list) else []


def number(value: Any) -> float | None:
    """Return a number from 0 up. Proxmox sends some as strings, and some below 0 mean nothing."""
    try:
        found = float(value)
    except (TypeError, ValueError):
        return None
    return found if 0 <= found < 1e18 else None


def integer(value: Any) -> int | None:
    found = number(value)
    return None if found is None else int(found)


def measured(value: Any) -> int | None:
    """Return a size in bytes. Proxmox sends 0 for what it has not measured."""
    return integer(value) or None


def fraction(value: Any) -> float | None:
    found = number(value)
    return None if found is None else round(found, 4)


def text(value: Any) -> str | None:
    return None if value is None else clean(value, 80) or None


def flag(value: Any) -> bool:
    """Read a boolean: Proxmox sends 1 or "1" for true, 0 or nothing for false."""
    return value in (1, "1")
