"""One tool call with its answer, and what the rendered data could reveal to it."""

import re
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from enum import Enum
from typing import NamedTuple

from tests.support.mcp_client import Answer
from tests.support.replay import Row
from tests.truth.checks import phrases
from tests.truth.cluster.history import DAY, FOREVER, HOUR, MINUTE, ZONE, Guest, History, Span, Task
from tests.truth.proxmox import rrd, task_lists
from tests.truth.proxmox.api import Api

SENTENCE_FIELDS = ("attention", "observations", "good_news", "notes", "peaks", "not_seen")
USAGE_TABLE = re.compile(rf"{phrases.GUEST.pattern}[^:]*: averages while it ran.*\n")
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")


class Kind(Enum):
    FALSE = "false statements"
    QUALIFIER = "needless qualifiers"
    OMISSION = "omissions"
    UNREADABLE = "unreadable statements"  # which may be false


class Fault(NamedTuple):
    """A statement that is false or missing, and the time and the guest that it is about."""

    reason: str  # what is true instead
    statement: str
    span: Span
    vm_id: int | None = None
    kind: Kind = Kind.FALSE


@dataclass
class Case:
    api: Api
    answer: Answer
    period: Span | None  # as requested
    selected: Guest | None  # the guest whose name is the call's filter
    lost: list[str]  # the paths whose responses failed
    claims_by_event: dict[int, list] = field(default_factory=dict)  # the cache of `parse_event`

    @property
    def history(self) -> History:
        return self.api.history

    @property
    def events(self) -> list[Row]:
        return self.answer.data["timeline"]

    @property
    def machines(self) -> list[tuple[Row, Guest]]:
        """The answer's machines, each with the guest that has its ID now."""
        pairs = [(row, self.history.find_guest(row["vm_id"])) for row in self.get_list("machines")]
        return [(row, guest) for row, guest in pairs if guest]

    @property
    def sentences(self) -> list[str]:
        tables = self.usage_tables + self.figures_over_time
        return [
            text for name in SENTENCE_FIELDS for text in self.get_list(name) if text not in tables
        ]

    @property
    def usage_tables(self) -> list[str]:
        """The notes that `usage_table.py` checks line by line."""
        return list(filter(USAGE_TABLE.match, self.get_list("notes")))

    @property
    def figures_over_time(self) -> list[str]:
        """The notes that `overview_table.py` checks."""
        patterns = (phrases.STORAGE_FIGURES, phrases.BACKUP_DURATIONS, phrases.VARIED_FIGURES)
        return [note for note in self.get_list("notes") if any(p.match(note) for p in patterns)]

    @property
    def is_impaired(self) -> bool:
        """Whether a response was lost, or a node is offline."""
        return bool(self.lost) or not all(node.is_online for node in self.history.nodes.values())

    def find_step(self, moment: int) -> int:
        """Return the seconds per row of the RRD data that the answer can have used for a time."""
        age = self.history.now - moment + MINUTE
        finest = rrd.find_finest_step(self.history.version, age)
        return max(finest, (self.answer.data["period"] or {}).get("resolution") or 0)

    def find_step_of_stops(self, moment: int) -> int:
        """Return the step of the RRD data that dates a stop. That data spans a day or more."""
        return self.find_step(min(moment, self.last_day.start + 2 * MINUTE))

    def parse_margin(self, text: str, moment: int) -> int:
        """Return by how many seconds a text allows its time to be off. A list gives the most."""
        if margins := [map(int, match.groups("0")) for match in phrases.MARGIN.finditer(text)]:
            return max(
                days * DAY + hours * HOUR + minutes * MINUTE for days, hours, minutes in margins
            )
        return self.find_step_of_stops(moment) if phrases.ESTIMATE.search(text) else 0

    def list_visible_tasks(self, node: str) -> list[Task]:
        """Return the tasks of a node that the call could list."""
        retained = self.api.retained[node]
        if self.history.nodes[node].is_online and f"/nodes/{node}/tasks" not in self.lost:
            return retained
        return [] if "/cluster/tasks" in self.lost else task_lists.list_broadcast_tasks(retained)

    def sees_all_tasks(self, since: int) -> bool:
        """Whether the call could list every task of the cluster that ended after `since`."""
        visible = {*self.list_visible_tasks(node) for node in self.history.nodes}
        return all(task in visible for task in self.history.tasks if task.span.end >= since)

    def admits_reuse(self, vm_id: int | None, time: int) -> bool:
        """Whether an ID was reused after `time`, no task shows it, and the answer allows it."""
        warning = phrases.UNCERTAIN_IDS.search(self.answer.text)
        guest = self.history.find_guest(vm_id)
        if not (warning and guest):
            return False
        if not time < guest.life.start <= (self.parse_span(warning[0]) or self.last_day).end:
            return False
        tasks = (task for node in self.history.nodes for task in self.list_visible_tasks(node))
        is_reused = any(other.vm_id == vm_id and not other.exists for other in self.history.guests)
        return is_reused and not any(
            task.id == str(vm_id)
            and task.type.endswith("create")
            and task.span.start >= guest.life.start - MINUTE
            for task in tasks
        )

    def parse_times(self, text: str) -> list[int]:
        """Return the times in a text. The end of a range is on the day of its start by default."""
        today = datetime.fromtimestamp(self.history.now, ZONE).date()
        times, day, position = [], today, 0
        for match in phrases.TIME.finditer(text):
            if match["day"] in WEEKDAYS:
                day = today - timedelta((today.weekday() - WEEKDAYS.index(match["day"])) % 7)
            elif match["day"]:
                day = today if match["day"].lower() == "today" else date.fromisoformat(match["day"])
            elif not phrases.RANGE_JOINER.fullmatch(text, position, match.start()):
                day = today
            clock = time(int(match["hour"]), int(match["minute"]))
            times.append(int(datetime.combine(day, clock, ZONE).timestamp()))
            position = match.end()
        return times

    def parse_span(self, text: str) -> Span | None:
        times = self.parse_times(text)
        return Span(min(times), max(times) + MINUTE - 1) if times else None

    def find_named_guests(self, text: str) -> list[Guest]:
        """Return the existing guests whose IDs a text mentions."""
        ids = dict.fromkeys(int(match["id"]) for match in phrases.GUEST.finditer(text))
        return [guest for guest in map(self.history.find_guest, ids) if guest]

    @property
    def last_day(self) -> Span:
        return Span(self.history.now - DAY, self.history.now)

    def get_list(self, name: str) -> list:
        return self.answer.data.get(name, [])


def find_event_span(event: Row) -> Span:
    return Span(event["time"], event["end_time"] or FOREVER)
