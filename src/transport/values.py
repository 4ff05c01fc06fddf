"""Parsers for the scalar values in API responses, whose JSON types vary."""

import re
from collections.abc import Mapping
from typing import Any

from ..text.sanitize import sanitize

type Row = Mapping[str, Any]  # a JSON object without a fixed set of keys
type Number = int | float | str  # Proxmox sends some numbers as strings
type Flag = int | str  # 1 or "1" for true; 0 or a missing key for false
MAX_NUMBER = 10**18


def parse_rows(data: object) -> list[Any]:
    """Return the objects in a JSON array, or an empty list if `data` is not an array."""
    return [row for row in data if isinstance(row, dict)] if isinstance(data, list) else []


def parse_number(value: object) -> float | None:
    """Parse a non-negative number. Proxmox uses negative values for "unknown"."""
    if not isinstance(value, (int, float, str)):
        return None
    try:
        number = float(value)
    except ValueError, OverflowError:
        return None
    return number if 0 <= number < MAX_NUMBER else None


def parse_int(value: object) -> int | None:
    if type(value) is int and 0 <= value < MAX_NUMBER:  # a large list has thousands of these
        return value
    number = parse_number(value)
    return None if number is None else int(number)


def parse_size(value: object) -> int | None:
    """Parse a size in bytes. Proxmox sends 0 for a size that it has not measured."""
    return parse_int(value) or None


def parse_fraction(value: object) -> float | None:
    number = parse_number(value)
    return None if number is None else round(number, 4)


def parse_text(value: object) -> str | None:
    """Return a short, sanitised string, or None if the value is missing or empty."""
    return None if value is None else sanitize(value, 80) or None


def parse_list(text: str) -> list[str]:
    """Split a list whose items are separated by spaces, commas or semicolons."""
    return re.findall(r"[^\s,;]+", text)


def parse_version(value: object) -> tuple[int, ...]:
    """Return the numbers in a version, for comparisons. Example: (6, 17, 4, 2)."""
    return tuple(map(int, re.findall(r"\d+", str(value))))


def parse_bool(value: object) -> bool:
    return value in (1, "1")
