"""Turn the rows of the API into our models: pure functions."""

from typing import Any

from ..text.sanitize import sanitize

Row = dict[str, Any]


def parse_rows(answer: Any) -> list[Row]:
    """Return the rows of an answer, none if it is something else, such as an error."""
    return [row for row in answer if isinstance(row, dict)] if isinstance(answer, list) else []


def parse_number(value: Any) -> float | None:
    """Return a number from 0 up. Proxmox sends some as strings, and some below 0 mean nothing."""
    try:
        found = float(value)
    except (TypeError, ValueError):
        return None
    return found if 0 <= found < 1e18 else None


def parse_int(value: Any) -> int | None:
    found = parse_number(value)
    return None if found is None else int(found)


def parse_size(value: Any) -> int | None:
    """Return a size in bytes. Proxmox sends 0 for what it has not measured."""
    return parse_int(value) or None


def parse_fraction(value: Any) -> float | None:
    found = parse_number(value)
    return None if found is None else round(found, 4)


def parse_text(value: Any) -> str | None:
    return None if value is None else sanitize(value, 80) or None


def parse_bool(value: Any) -> bool:
    """Read a boolean: Proxmox sends 1 or "1" for true, 0 or nothing for false."""
    return value in (1, "1")
