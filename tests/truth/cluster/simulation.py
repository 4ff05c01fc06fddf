"""The clock and the agenda with which actions write a history."""

import heapq
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from random import Random
from typing import Any

from tests.truth.cluster.history import (
    FOREVER,
    HA_LOG_LINE,
    ROOT,
    Fact,
    Guest,
    History,
    Run,
    Span,
    Task,
    Verb,
)


class Simulation:
    """Runs actions one after the other. Whatever takes long, such as a backup, is several actions.

    An action is a function whose first parameter is the simulation. It gets the random numbers that
    were in use when it was scheduled, so the consequences of an incident share those of its kind.
    """

    def __init__(self, history: History, random: Random) -> None:
        self.history = history
        self.random = random
        self.time = history.start
        self.backup_queues: dict[str, list[Guest]] = {}  # by node, while a backup runs there
        self.ha_homes: dict[Guest, str] = {}  # the nodes to which HA will move guests back
        self.nodes_with_overdue_job: set[str] = set()  # they had no quorum at its last due time
        self._agenda: list[tuple[int, int, Random, Callable[..., None], tuple[Any, ...]]] = []
        self._order = count()

    def schedule(self, time: int, action: Callable[..., None], *args: Any) -> None:
        heapq.heappush(self._agenda, (time, next(self._order), self.random, action, args))

    def run_until(self, end: int) -> None:
        while self._agenda and self._agenda[0][0] < end:
            time, _, random, action, args = heapq.heappop(self._agenda)
            self.time = max(self.time, time)
            with self.use_random(random):
                action(self, *args)

    @contextmanager
    def use_random(self, random: Random) -> Iterator[None]:
        previous, self.random = self.random, random
        yield
        self.random = previous

    def wait(self, least: int, most: int) -> None:
        self.time += self.random.randint(least, most)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def can_change(self, guest: Guest) -> bool:
        """Whether a user can act on a guest now."""
        node = self.history.nodes[guest.node]
        if guest.ha_state and node.in_maintenance:
            return False
        is_reachable = node.is_online and self.history.is_quorate
        return guest.exists and is_reachable and guest not in self.backup_queues.get(guest.node, ())

    def begin_task(self, node: str, type_: str, id_: int | str, user: str) -> Task:
        uptime = self.time - self.history.nodes[node].uptimes[-1].start
        pid = 1000 + len(self.history.tasks)
        task = Task(node, type_, str(id_), user, Span(self.time), pid, uptime * 100 + pid % 100)
        self.history.tasks.append(task)
        return task

    def end_task(self, task: Task, status: str = "OK") -> None:
        task.span.end, task.status = self.time, status
        task.log.append("TASK OK" if status == "OK" else f"TASK ERROR: {status}")

    @contextmanager
    def guest_task(
        self, guest: Guest, action: str, user: str | None, status: str = "OK"
    ) -> Iterator[Task]:
        """Run a task such as qmstart around a block. Without a user, HA runs the task."""
        task = self.begin_task(guest.node, guest.task_type(action), guest.vm_id, user or ROOT)
        if not user:
            task.log.append(HA_LOG_LINE)
        yield task
        self.end_task(task, status)

    def record(
        self, verb: Verb, guest: Guest, since: int, user: str | None = None, succeeded: bool = True
    ) -> None:
        """Record what happened to a guest from `since` until now."""
        span = Span(since, self.time)
        self.history.facts.append(Fact(verb, span, guest.node_at(since), guest, user, succeeded))

    def begin_run(self, guest: Guest) -> None:
        guest.runs.append(Run(self.time, FOREVER, guest.node))

    def end_run(self, guest: Guest) -> None:
        guest.runs[-1].end = self.time

    def move(self, guest: Guest, node: str) -> None:
        guest.node = node
        guest.placements.append((self.time, node))
