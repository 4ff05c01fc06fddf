"""The filters of list_machines, and notes about machines that the filters leave out."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from difflib import get_close_matches
from string import punctuation
from typing import override

from ...models import RUN_STATES, Machine, ProxmoxError
from ...text.formatting import inflect, join_truncated
from ...text.identifiers import parse_node_name, parse_text_argument
from ...text.sanitize import quote, sanitize

MAX_MACHINES_WITH_DEFAULT_DETAILS = 10  # details need several requests per machine
MAX_MACHINES_WITH_REQUESTED_DETAILS = 100  # the limit for `details`, and for usage in a period
MAX_SUGGESTIONS = 5
MAX_LISTED_NAMES = 50  # only the reader can tell that "Home Assistant" means haos12.4
# The slash is kept, because it separates nested pools.
REMOVE_PUNCTUATION_TABLE = str.maketrans("", "", " " + punctuation.replace("/", ""))
TYPE_AND_ID = re.compile(r"(vm|ct)\W?(\d+)", re.IGNORECASE)
IPV4_ADDRESS = re.compile(r"\d+(\.\d+){3}")

# QEMU's RunState values, which Proxmox passes on as the status of a VM.
QEMU_STATES = (
    "paused",
    "suspended",
    "prelaunch",
    "io-error",
    "internal-error",
    "guest-panicked",
    "watchdog",
    "shutdown",
    "inmigrate",
    "postmigrate",
    "finish-migrate",
    "save-vm",
    "restore-vm",
    "debug",
    "colo",
)
STATUS_SYNONYMS = {
    "running": ("on", "up", "online", "active", "started", "powered-on"),
    "stopped": ("off", "down", "offline", "inactive", "halted", "powered-off", "shut-down"),
}


@dataclass(frozen=True)
class Filters:
    """The filter arguments of list_machines. A filter that is None matches every machine."""

    node: str | None = None
    status: str | None = None  # as returned by parse_status
    name: str | None = None  # part of a name, an ID or an address: web, 110, VM 110 (web1)
    tag: str | None = None
    pool: str | None = None  # includes nested pools: lab also matches lab/web

    @property
    def whole_node(self) -> str | None:
        """The node whose running machines are all selected. The answer is about that node too."""
        wants_running = self.status in (None, "running")
        return self.node if wants_running and not (self.name or self.tag or self.pool) else None

    @property
    def is_empty(self) -> bool:
        return not any(vars(self).values())

    @property
    def selects_stopped_machines(self) -> bool:
        return self.status == "stopped"

    def choose_between_name_and_id(self, machines: Iterable[Machine]) -> Filters:
        """Read a name such as vm101 as an ID, unless it matches the name of a machine."""
        match = TYPE_AND_ID.fullmatch(self.name or "")
        if not match or any(self.matches_name(machine.name) for machine in machines):
            return self
        return replace(self, name=" ".join(match.groups()))

    def select_on_node(self, machines: Iterable[Machine]) -> list[Machine]:
        """Return the machines that pass the node filter."""
        return [machine for machine in machines if self.node in (None, machine.node)]

    def select_ids(self, machines: Iterable[Machine], owner_ids: Collection[int] = ()) -> set[int]:
        """Return the IDs of the machines that pass all filters.

        The machines in `owner_ids` have the address in the name filter, and so pass that filter.
        """
        without_name = replace(self, name=None)
        return {
            machine.vm_id
            for machine in self.select_on_node(machines)
            if (without_name if machine.vm_id in owner_ids else self).match(machine)
        }

    def match(self, machine: Machine) -> bool:
        """Return True if a machine passes the status, name, tag and pool filters."""
        return (
            self._passes_status_filter(machine)
            and self._passes_name_filter(machine)
            and (not self.tag or _has_tag(machine, self.tag))
            and (not self.pool or self._is_in_pool(machine))
        )

    def matches_id(self, machine: Machine) -> bool:
        """Return True if the name filter contains the machine's ID as a word."""
        return str(machine.vm_id) in (self.name or "").split()

    def _passes_status_filter(self, machine: Machine) -> bool:
        if self.selects_stopped_machines:
            return machine.is_off
        return self.status in (None, machine.status)

    def _passes_name_filter(self, machine: Machine) -> bool:
        if not self.name or self.matches_id(machine) or self.matches_name(machine.name):
            return True
        # Scripts tag machines with their IP addresses, which helps where there is no guest agent.
        is_address = bool(IPV4_ADDRESS.fullmatch(self.name))
        return is_address and _extract_numbers(self.name) in map(_extract_numbers, machine.tags)

    def matches_name(self, machine_name: str | None) -> bool:
        """Return True if the name filter matches a machine's name."""
        wanted = self.name or ""
        name = normalize_name(machine_name)
        host = wanted.partition(".")[0]  # web1.example.com finds the machine web1
        return normalize_name(wanted) in name or normalize_name(host) == name

    def _is_in_pool(self, machine: Machine) -> bool:
        wanted = normalize_name(self.pool)
        pool = normalize_name(machine.pool)
        return wanted in ("", pool) or pool.startswith(f"{wanted}/")

    @override
    def __str__(self) -> str:
        """Example: "status paused, name web"."""
        return ", ".join(f"{key} {value}" for key, value in vars(self).items() if value)


def parse_filters(node: object, status: object, name: object, tag: object, pool: object) -> Filters:
    """Validate the filter arguments. Raises ProxmoxError if one is invalid."""
    node_name = parse_text_argument("node", node)
    return Filters(
        node=node_name and parse_node_name(node_name),
        status=parse_status(parse_text_argument("status", status)),
        name=parse_text_argument("name", name),
        tag=parse_text_argument("tag", tag),
        pool=parse_text_argument("pool", pool),
    )


def parse_status(text: str | None) -> str | None:
    """Convert a status filter to Proxmox's term, or to None if it selects all machines.

    Raises ProxmoxError, which lists the valid values, if the status is unknown.
    """
    word = re.sub(r"[\s_]+", "-", (text or "").strip().lower())
    if word in ("", "all", "any"):
        return None
    if word in (*RUN_STATES, *QEMU_STATES):
        return word
    for status, synonyms in STATUS_SYNONYMS.items():
        if word in synonyms:
            return status
    raise ProxmoxError(
        f"Nothing was sent to Proxmox: {quote(sanitize(text, 40))} is not a valid status",
        f"Use {', '.join(RUN_STATES)} or one of these QEMU states: {', '.join(QEMU_STATES)}.",
    )


def normalize_name(name: str | None) -> str:
    """Lowercase a name, and remove its spaces and punctuation.

    Example: Home-Assistant* becomes homeassistant.
    """
    return (name or "").lower().translate(REMOVE_PUNCTUATION_TABLE)


def _extract_numbers(text: str) -> list[str]:
    return re.findall(r"\d+", text)


def _has_tag(machine: Machine, wanted: str) -> bool:
    return not normalize_name(wanted) or any(_is_same_tag(wanted, tag) for tag in machine.tags)


def _is_same_tag(first: str, second: str) -> bool:
    """Compare two tags, ignoring case and punctuation.

    Tags with different numbers, such as 10.0.1.12 and 10.0.11.2, are not the same.
    """
    if normalize_name(first) != normalize_name(second):
        return False
    first_numbers = _extract_numbers(first)
    second_numbers = _extract_numbers(second)
    # The counts differ if the punctuation was left out, as in ubuntu2204 for ubuntu-22.04.
    return first_numbers == second_numbers or len(first_numbers) != len(second_numbers)


def suggest_alternatives(filters: Filters, machines: list[Machine]) -> list[str]:
    """Return hints for a search that found no machines.

    Each filter is tried on its own, and the hint names the matching machines. If there are none,
    the hint lists all names of a small cluster, and otherwise suggests similar values.
    """
    values_by_filter: dict[str, list[str | None]] = {
        "name": [machine.name for machine in machines],
        "tag": [*machine.tags for machine in machines],
        "pool": [machine.pool for machine in machines],
    }
    notes = []
    for key, values in values_by_filter.items():
        wanted = getattr(filters, key)
        if not wanted:
            continue
        single_filter = Filters(**{key: wanted})
        matches = [machine.label for machine in machines if single_filter.match(machine)]
        quoted = quote(sanitize(wanted))
        if matches:
            notes.append(f"On its own, the {key} {quoted} matches {join_truncated(matches)}.")
        elif key == "name" and 0 < len(machines) <= MAX_LISTED_NAMES:
            names = ", ".join(machine.short for machine in machines)
            notes.append(f"No known name matches {quoted}. Known machines: {names}.")
        elif similar := _find_similar_names(wanted, values):
            notes.append(f"Similar {key}s: {', '.join(similar)}.")
        else:
            notes.append(f"No known {key} is similar to {quoted}. Try without the {key} filter.")
    return notes


def _find_similar_names(wanted: str, names: Iterable[str | None]) -> list[str]:
    """Return the names that resemble a word in `wanted`. A name's domain suffix is ignored."""
    names_by_key = {normalize_name(name.partition(".")[0]): name for name in names if name}
    keys: list[str] = []
    for word in map(normalize_name, wanted.split()):
        keys += [key for key in names_by_key if len(word) > 2 and word in key]
        keys += get_close_matches(word, names_by_key)
    return [names_by_key[key] for key in dict.fromkeys(keys)][:MAX_SUGGESTIONS]


def describe_filter_caveats(
    filters: Filters, machines: list[Machine], has_matches: bool
) -> list[str]:
    """Return notes about machines that do not match the filters but may still be relevant."""
    candidates = filters.select_on_node(machines)
    notes = []
    if filters.status == "running":
        other_filters = replace(filters, status=None)
        frozen = [
            f"{machine.short} in state {machine.status}"
            for machine in candidates
            if machine.runs and machine.status != "running" and other_filters.match(machine)
        ]
        if frozen:
            notes.append(f"Not running, but still using memory: {join_truncated(frozen)}.")
    unnamed = [str(machine.vm_id) for machine in candidates if machine.name is None]
    # IDs and addresses are unique, so a match means that no machine was missed.
    is_found = any(map(filters.matches_id, candidates)) or (
        has_matches and IPV4_ADDRESS.fullmatch(filters.name or "")
    )
    if filters.name and unnamed and not is_found:
        noun = inflect(unnamed, "Machine", "Machines")
        names = inflect(unnamed, "its name is", "their names are")
        notes.append(f"{noun} {join_truncated(unnamed)} might also match: {names} unavailable.")
    return notes
