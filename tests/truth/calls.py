"""Choose the tool calls of a seed, make them, and report the faults in their answers."""

from datetime import datetime, timedelta, timezone
from random import Random
from typing import NamedTuple

from src.app import calls
from tests.support.mcp_client import Patch, call_tool
from tests.truth.checks import (
    backups,
    completeness,
    events,
    kills,
    machines,
    network_silence,
    overview_table,
    peaks,
    repetitions,
    silence,
    usage,
    usage_table,
    wording,
)
from tests.truth.checks.case import Case, Fault
from tests.truth.cluster.history import DAY, HOUR, MINUTE, Guest, History, Span, Verb
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api
from tests.truth.proxmox.replay import HistoryReplay, Loss

CHECKS = (
    wording.check_wording,
    wording.check_qualifiers,
    events.check_timeline,
    repetitions.check_repeated_steps,
    events.check_findings,
    events.check_backups_concern_the_machine,
    kills.check_kills,
    machines.check_nodes,
    machines.check_machine_list,
    machines.check_not_yet_created,
    backups.check_backup_fields,
    backups.check_backup_sentences,
    backups.check_slower_backups,
    backups.check_machine_tallies,
    backups.check_old_backups,
    backups.check_backup_sizes,
    backups.check_failed_runs,
    backups.check_failed_backups_are_reported,
    usage.check_machine_usage,
    usage.check_node_usage,
    usage.check_longest_gaps,
    usage.check_stated_shares,
    usage.check_ranked_figures,
    usage.check_ranking,
    usage_table.check_usage_tables,
    overview_table.check_storage_sentence,
    overview_table.check_backup_sentence,
    overview_table.check_overview_table,
    network_silence.check_network_silences,
    peaks.check_peaks,
    completeness.check_timeline_is_complete,
    completeness.check_crashes_name_all_machines,
    completeness.check_no_events,
    completeness.check_hidden_tasks,
    completeness.check_failed_start_is_not_the_last_word,
    completeness.check_stop_is_not_the_last_word,
    completeness.check_problems_are_reported,
    silence.check_dead_guests_are_named,
)
LOSSES = (  # a pattern of paths, and the share of their responses that is lost
    ("/log$", 1),
    ("/log$", 0.5),
    (r"^/nodes/\w+/tasks$", 0.6),
    ("/tasks$", 0.6),
    ("/rrddata$", 1),
    ("/rrddata$", 0.4),
    (r"^/nodes/\w+/(?!time)|^/cluster/(?!resources|status)", 0.15),
)
PERIOD_LENGTHS = (20 * MINUTE, 2 * HOUR, 8 * HOUR, DAY, 3 * DAY, 7 * DAY, 30 * DAY)
# Each of these facts begins together with another one.
ACCOMPANYING_VERBS = (
    Verb.NEEDLESS_REBOOT,
    Verb.KILL,
    Verb.CRASH,
    Verb.BOOT_AFTER_CRASH,
    Verb.STOP_BEFORE_CRASH,
    Verb.LOSS_OF_CONTACT,
)
LOSS_PROBABILITY = 0.35  # of a call


class Call(NamedTuple):
    tool: str
    period: Span | None
    guest: Guest | None
    loss: Loss
    arguments: dict[str, str]

    def __str__(self) -> str:
        loss = f", losing {self.loss.share:.0%} of {self.loss.pattern}" if self.loss.share else ""
        return f"{self.tool}({self.arguments}){loss}"


def choose_calls(history: History, seed: int) -> list[Call]:
    """Ask for the overview, all machines and one machine, each with and without a period."""
    random = Random(f"calls {seed}")
    subjects = [("list_infrastructure", None), ("list_machines", None)]
    subjects.append(("list_machines", random.choice(history.list_guests())))
    return [
        _build_call(history, random, tool, guest, period)
        for tool, guest in subjects
        for period in (None, _choose_period(history, random, guest))
    ]


def _build_call(
    history: History, random: Random, tool: str, guest: Guest | None, period: Span | None
) -> Call:
    arguments = {"name": guest.name} if guest else {}
    if period:
        arguments["since"] = _format_iso(period.start, random)
    if period and period.end < history.now:
        arguments["until"] = _format_iso(period.end, random)
    is_lossy = random.random() < LOSS_PROBABILITY
    loss = Loss(*random.choice(LOSSES), random.randrange(1000)) if is_lossy else Loss()
    return Call(tool, period, guest, loss, arguments)


def _choose_period(history: History, random: Random, guest: Guest | None) -> Span:
    """Choose a period that ends now, or one around an event. Rare kinds of event are favoured."""
    lengths = [length for length in PERIOD_LENGTHS if length < 4 * (history.now - history.start)]
    length = random.choice(lengths)
    if random.random() < 0.35:
        return Span(history.now - length, history.now)
    facts = [fact for fact in history.facts if guest in (None, fact.guest)]
    facts = [fact for fact in facts if fact.verb not in ACCOMPANYING_VERBS]
    moments = [*{f.verb: f.span.start for f in random.sample(facts, len(facts))}.values()]
    moments += 3 * [fact.span.start for fact in facts if fact.verb in (Verb.EXIT, Verb.POWER_LOSS)]
    moments += [burst.start for other in history.guests for burst in other.bursts]
    end = min(random.choice(moments) + random.randrange(length), history.now)
    return Span(end - length, end)


def _format_iso(time: int, random: Random) -> str:
    zone = timezone(timedelta(hours=random.choice((-5, 0, 1, 5.5))))
    return datetime.fromtimestamp(time, zone).isoformat()


def make_call(api: Api, call: Call, patch: Patch) -> Case:
    """Call a tool of a new server, at the end of the history."""
    replay = HistoryReplay(api, call.loss)
    replay.start(patch)
    calls.get_or_create_client.cache_clear()
    answer = call_tool(call.tool, **call.arguments)
    return Case(api, answer, call.period, call.guest, replay.lost)


def finish_and_call(
    sim: Simulation, patch: Patch, name: str | None, period: Span | None, loss: Loss
) -> Case:
    """Run a history to its end, and ask for the overview or, with `name`, for a list."""
    sim.run_until(sim.history.now)
    sim.history.facts.sort(key=lambda fact: fact.span.start)
    guest = next((guest for guest in sim.history.guests if guest.name == name), None)
    arguments = {"name": name} if name else {}
    if period:
        arguments |= {"since": str(period.start), "until": str(period.end)}
    tool = "list_machines" if name else "list_infrastructure"
    return make_call(Api(sim.history), Call(tool, period, guest, loss, arguments), patch)


def find_faults(case: Case) -> list[Fault]:
    faults = (fault for check in CHECKS for fault in check(case))
    return [*{(fault.statement, fault.reason): fault for fault in faults}.values()]


def format_fault(seed: int, call: Call, fault: Fault) -> str:
    return f"{fault.kind.name} | seed {seed} | {call} | {fault.statement} | {fault.reason}"
