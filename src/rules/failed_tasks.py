"""Tasks that failed, such as starts, migrations and snapshots, and why."""

from collections.abc import Iterable, Iterator, Mapping

from ..explanations.start_failures import describe_storage, explain_reason
from ..inventory.guest_config import get_configurations
from ..models import Machine
from ..tasks.failure_reasons import get_reason, kind_of
from ..tasks.history import ALL, RECENT, STARTING, find_failed
from ..tasks.task import Task
from ..text.formatting import some_of
from ..text.sanitize import quote
from ..text.times import DAY, write_pasts
from ..transport.reader import View
from .base import Finding, Rank, Rule
from .context import Facts


def _find(facts: Facts) -> Iterator[Finding]:
    """Yield the failures of the last day, unless the same has worked since."""
    view, machines = facts.view, {str(machine.vm_id): machine for machine in facts.machines}
    asked = {
        task: view.api.submit(get_reason, view, task.path, task.status)
        for id_ in sorted(facts.history.failed)
        for task in find_failed(facts.history.since_made(id_), machines.get(id_))
        if task.ended > view.now - DAY and _matters(facts, task, machines.get(id_))
    }
    same: dict[tuple[str, str], list[Task]] = {}
    for task, reason in asked.items():
        same.setdefault((task.word, kind_of(reason.result(), task.id)), []).append(task)
    for tasks in same.values():
        last = max(tasks, key=lambda task: task.ended)
        why, machine = asked[last].result(), machines.get(last.id)
        text = _describe(view, tasks, why, machines)
        if machine and last.type in STARTING:
            more = explain_reason(view, machine, why)
            if len(tasks) > 1:  # what concerns them all
                more = describe_storage(view, last.node, why)
            text = f"{text} {more}".rstrip()
        yield Finding(Rank.WARNING, text)


def _matters(facts: Facts, task: Task, machine: Machine | None) -> bool:
    """Whether a failed task is worth telling: backups tells of those whose log it can read.

    If the machine is gone, it only matters that it could not be made or restored.
    """
    if task.id.isdecimal() and not machine:
        return task.word in ("restore", "create")
    return task.type != "vzdump" or task.node not in facts.history.memories


def _describe(view: View, tasks: list[Task], why: str, machines: Mapping[str, Machine]) -> str:
    """Write which machines tasks of one kind failed for, where and when, and why.

    Start of VM 100 (web) failed on pve1 at 20:01 UTC (5 h ago): "got timeout".
    """
    what = tasks[0].word.capitalize()
    names = [machines[t.id].short if t.id in machines else t.id for t in tasks if t.id]
    whose = f" of {some_of(names)}" if names else ""
    where = some_of(sorted({task.node for task in tasks}))
    times = write_pasts((task.ended for task in tasks), view.now)
    lost = _find_lost(view, tasks, machines)
    return f"{what}{whose} failed on {where} at {times}: {quote(why)}.{lost}"


def _find_lost(view: View, tasks: Iterable[Task], machines: Mapping[str, Machine]) -> str:
    """Say whose disks failed restores have removed."""
    ids = [task.id for task in tasks if task.word == "restore"]
    off = [machines[id_] for id_ in ids if id_ in machines and not machines[id_].runs]
    found = get_configurations(view, off)
    empty = [each.short for each in off if each.vm_id in found and not found[each.vm_id].disks]
    return f" No disk is left of {some_of(empty)} until a restore works." if empty else ""


RULES = (Rule("failed tasks", _find, (RECENT, ALL)),)
