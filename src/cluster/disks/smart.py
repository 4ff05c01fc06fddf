"""A disk's SMART attributes: its temperature, and signs of failure that PASSED can hide.

The temperature of an NVMe disk is its composite one. A single sensor can be 20 degrees hotter.
Some SSDs without a sensor report a constant, such as 40. Only the most common ones are recognised.
"""

import re
from typing import NamedTuple

from ...models import ProxmoxError
from ...text.formatting import pluralize
from ...text.sanitize import quote, sanitize
from ...transport.api import Api
from ...transport.endpoint import Cost, Endpoint
from ...transport.throttle import Throttle
from ...transport.values import Row, parse_int, parse_rows

# smartd reports any pending or uncorrectable sector (smartd.conf, -C and -U). It defines no limit
# for reallocated sectors, of which a few are harmless.
MANY_REALLOCATED_SECTORS = 100
# Like smartd, go by name: smartctl renames an ATA attribute that a vendor uses for something else.
NOUN_AND_MINIMUM_BY_COUNTER = {
    "Current_Pending_Sector": ("pending sector", 1),
    "Pending_Sector_Count": ("pending sector", 1),  # Intel
    "Offline_Uncorrectable": ("uncorrectable sector", 1),
    # SSDs of Samsung, Intel and others. smartctl gives this name only to models that it knows,
    # whereas "Reported_Uncorrect" is its default for attribute 187 of any disk (drivedb.h).
    "Uncorrectable_Error_Cnt": ("uncorrectable error", 1),
    "Reallocated_Sector_Ct": ("reallocated sector", MANY_REALLOCATED_SECTORS),
    "Elements in grown defect list": ("reallocated sector", MANY_REALLOCATED_SECTORS),  # SAS
    "Media and Data Integrity Errors": ("media error", 1),  # NVMe
}
# Some vendors pack several numbers into a raw value, which then has more digits than a count.
RAW_COUNT = re.compile(r"\d{1,5}\b")
# smartctl gives the reason for each bit of an NVMe disk's critical warning on a line of its own.
WARNING_REASON = re.compile(r"^- (.+)", re.MULTILINE)
TEMPERATURE_WARNING = "temperature is above or below threshold"
# Many disks set this bit as soon as they have used their rated life.
RELIABILITY_WARNING = "NVM subsystem reliability has been degraded"
# ATA attributes, in order of preference. Some SSDs give their remaining life (231) the same name.
TEMPERATURE_IDS = (194, 190)
TEMPERATURE_LINE = re.compile(r"^(?:Current Drive )?Temperature: +(.*)", re.MULTILINE)  # SAS, NVMe
# 1 to 99 degrees Celsius. A disk without a sensor can report 0, -1 or 128.
PLAUSIBLE_TEMPERATURE = re.compile(r"[1-9]\d?\b")
CONSTANT_TEMPERATURE = re.compile(r"(\d+) \(Min/Max \1/\1\b")  # Example: 33 (Min/Max 33/33)
# Two common SSD firmwares always report 40 or 48. Each is recognised by the attribute's normalized
# value, threshold and raw value. A disk with a sensor rarely has the same three values.
CONSTANT_TEMPERATURE_ATTRIBUTES = ((100, 50, "40"), (100, 10, "48"))


class SmartData(NamedTuple):
    """What a disk's SMART attributes reveal.

    Attributes:
        counts: The counters that are too high, each with its noun. Example: (16, "pending sector").
        warnings: The critical warnings of an NVMe disk, as smartctl names them.
        temperature: In degrees Celsius, or None without a plausible value. It is never a problem.
    """

    counts: tuple[tuple[int, str], ...]
    warnings: tuple[str, ...]
    temperature: int | None

    @property
    def is_only_heat(self) -> bool:
        return not self.counts and self.warnings == (TEMPERATURE_WARNING,)

    @property
    def problems(self) -> tuple[str, ...]:
        """The problems for display. Example: 16 pending sectors."""
        return (
            *(pluralize(count, noun) for count, noun in self.counts),
            *(f"critical warning {quote(warning)}" for warning in self.warnings),
        )


def start_smart_queries(api: Api, node: str, disk_rows: object) -> None:
    """Query the SMART attributes of the disks that a new disk list has just woken.

    Each row gets its pending result, which is therefore cached exactly as long as the list.
    """
    throttle = Throttle()
    for row in parse_rows(disk_rows):
        if row.get("health", "UNKNOWN") != "UNKNOWN":  # otherwise the disk lacks SMART or hangs
            endpoint = Endpoint(
                f"nodes/{node}/disks/smart?disk={row['devpath']}",
                cost=Cost.WAKES_DISKS,
                throttle_per_node=True,
                parse=parse_smart_data,
            )
            thread_pool, _ = throttle.choose_thread_pool_and_timeout(endpoint)
            row["smart_data"] = api.start_get(endpoint, thread_pool).response


def parse_smart_data(response: Row) -> SmartData:
    """Parse a response of nodes/{node}/disks/smart.

    An ATA disk has `attributes`. For NVMe and SAS, Proxmox passes on smartctl's `text`.
    Raises ProxmoxError if the response has neither, which means that smartctl failed.
    """
    if "attributes" not in response and "text" not in response:
        raise ProxmoxError("smartctl could not read a disk")
    text = str(response.get("text"))
    counts = dict(re.findall(r"^(.+): +(\d+)$", text.replace(",", ""), re.MULTILINE))
    attributes = parse_rows(response.get("attributes"))
    for attribute in attributes:
        if raw := RAW_COUNT.match(str(attribute.get("raw"))):
            counts[attribute.get("name")] = raw[0]
    high_counts = [
        (count, noun)
        for name, (noun, minimum) in NOUN_AND_MINIMUM_BY_COUNTER.items()
        if (count := int(counts.get(name, 0))) >= minimum
    ]
    return SmartData(
        counts=tuple(high_counts),
        warnings=tuple(map(sanitize, WARNING_REASON.findall(text))),
        temperature=_parse_temperature(_find_temperature_reading(attributes, text)),
    )


def _find_temperature_reading(attributes: list[Row], text: str) -> str:
    """Return the temperature as smartctl prints it, or "" if it is missing or a constant.

    Example: 30 (Min/Max 8/52)
    """
    attributes_by_id = {
        parse_int(attribute.get("id")): attribute
        for attribute in attributes
        if "Temperature" in str(attribute.get("name"))  # some vendors use 190 for a counter
    }
    for attribute_id in TEMPERATURE_IDS:
        if attribute := attributes_by_id.get(attribute_id):
            return "" if _is_constant_temperature(attribute) else str(attribute.get("raw"))
    line = TEMPERATURE_LINE.search(text)
    return line[1] if line else ""


def _is_constant_temperature(attribute: Row) -> bool:
    raw = str(attribute.get("raw"))
    values = (parse_int(attribute.get("normalized")), parse_int(attribute.get("threshold")), raw)
    return values in CONSTANT_TEMPERATURE_ATTRIBUTES or bool(CONSTANT_TEMPERATURE.match(raw))


def _parse_temperature(reading: str) -> int | None:
    degrees = PLAUSIBLE_TEMPERATURE.match(reading)
    return int(degrees[0]) if degrees else None
