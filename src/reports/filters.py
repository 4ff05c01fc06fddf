"""The filters of list_machines, what they find, and what they may miss."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from difflib import get_close_matches
from string import punctuation

from ..models import Machine
from ..text.formatting import join_truncated

MAX_DETAILED_MACHINES = 10  # in a short list
IGNORED = str.maketrans("", "", " " + punctuation.replace("/", ""))  # / separates pools


@dataclass(frozen=True)
class Filters:
    """The arguments of list_machines. None is no filter."""

    node: str | None = None
    status: str | None = None
    name: str | None = None  # part of the name, or the id: web, 110, VM 110 (web1)
    tag: str | None = None
    pool: str | None = None  # or one inside it: lab has the machines of lab/web, too

    @property
    def reboot_candidate(self) -> str | None:
        """The node, if the filters ask for all that runs on it, as before a reboot."""
        wants_running = (self.status or "running").lower() == "running"
        return self.node if wants_running and not (self.name or self.tag or self.pool) else None

    @property
    def is_empty(self) -> bool:
        return not any(vars(self).values())

    @property
    def wants_stopped(self) -> bool:
        return (self.status or "").lower() == "stopped"

    def match(self, machine: Machine) -> bool:
        """Compare everything but the node."""
        tag, pool = normalize_name(self.tag), normalize_name(self.pool)
        own_pool = normalize_name(machine.pool)
        return (
            (self.status or "").lower() in ("", machine.status)
            and (not self.name or self.has_id(machine) or self._has_name(machine))
            and tag in ("", *map(normalize_name, machine.tags))
            and (pool in ("", own_pool) or own_pool.startswith(f"{pool}/"))
        )

    def has_id(self, machine: Machine) -> bool:
        """Whether the name that they ask for has the machine's id as a word."""
        return str(machine.vm_id) in (self.name or "").split()

    def _has_name(self, machine: Machine) -> bool:
        wanted, name = self.name or "", normalize_name(machine.name)
        host = wanted.partition(".")[0]  # of web1.example.com, whose machine may be called web1
        return normalize_name(wanted) in name or normalize_name(host) == name

    def __str__(self) -> str:
        """status paused, name web"""
        return ", ".join(f"{key} {value}" for key, value in vars(self).items() if value)


def normalize_name(name: str | None) -> str:
    """Return what counts of a name: homeassistant of Home-Assistant*."""
    return (name or "").lower().translate(IGNORED)


def suggest_alternatives(filters: Filters, machines: list[Machine]) -> list[str]:
    """Say of each name, tag and pool that they ask for who has it, or else what is nearest."""
    known: dict[str, list[str | None]] = {
        "name": [machine.name for machine in machines],
        "tag": [tag for machine in machines for tag in machine.tags],
        "pool": [machine.pool for machine in machines],
    }
    notes = []
    for kind, names in known.items():
        if wanted := getattr(filters, kind):
            alone = Filters(**{kind: wanted})
            if having := join_truncated(
                machine.label for machine in machines if alone.match(machine)
            ):
                notes.append(f"{kind.capitalize()} {wanted} alone finds {having}.")
            elif nearest := _find_nearest(wanted, names):
                notes.append(f"Nearest {kind}s: {', '.join(nearest)}.")
            else:
                notes.append(f"No {kind} is like {wanted}: list all without it.")
    return notes


def _find_nearest(wanted: str, names: Iterable[str | None]) -> list[str]:
    """Return five names that, without their domain, have or are near a word of the wanted one."""
    known = {normalize_name(name.partition(".")[0]): name for name in names if name}
    near: list[str] = []
    for word in map(normalize_name, wanted.split()):
        near += [each for each in known if len(word) > 2 and word in each]
        near += get_close_matches(word, known)
    return [known[each] for each in dict.fromkeys(near)][:5]


def filter_caveats(filters: Filters, machines: list[Machine]) -> list[str]:
    """Say what the filters hide that matters, and which of all machines they may miss."""
    on_node = [machine for machine in machines if filters.node in (None, machine.node)]
    notes = []
    if (filters.status or "").lower() == "running":
        others = replace(filters, status=None)
        frozen = [each for each in on_node if others.match(each) and each.status != "running"]
        if names := join_truncated(f"{each.vm_id} ({each.status})" for each in frozen if each.runs):
            notes.append(f"Not running, but still using memory: {names}.")
    nameless = [str(each.vm_id) for each in on_node if each.name is None]
    is_id = any(map(filters.has_id, on_node))  # only one machine has it
    if nameless and not is_id and (filters.name or filters.tag or filters.pool):
        which = f"Names, tags and pools are unknown of {join_truncated(nameless)}"
        notes.append(f"{which}, which may match, too.")
    if filters.pool and not any(machine.pool for machine in machines):
        notes.append("No machine shows its pool: the token may lack Pool.Audit on /pool.")
    return notes
