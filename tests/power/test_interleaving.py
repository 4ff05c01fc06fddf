"""Test power actions whose calls, delays and cancellations are interleaved at random.

Set POWER_SEEDS to try more seeds. Example: POWER_SEEDS=2000
"""

import os
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations
from random import Random

import pytest

from src.client import ProxmoxClient
from src.models import Action, PowerResult, ProxmoxError
from src.settings import Settings
from tests.support.mcp_client import Patch
from tests.support.simulated_vm import Post, SimulatedVm

# In seeds 297 and 321, a forced stop overtakes the response to a start.
SEEDS = sorted({297, 321, *range(int(os.environ.get("POWER_SEEDS", "20")))})
CALLS_PER_SEED = 10
ACTIONS: tuple[Action, ...] = ("start", "start", "stop", "stop", "shutdown", "reboot")
NEVER = float("inf")


@dataclass
class Call:
    action: Action
    start: float
    cancelled_at: float = NEVER
    end: float = NEVER
    outcome: PowerResult | ProxmoxError | None = None
    posts: list[Post] = field(default_factory=list)

    @property
    def text(self) -> str:
        return self.outcome.message if isinstance(self.outcome, PowerResult) else str(self.outcome)


def run_calls(vm: SimulatedVm, calls: list[Call], patch: Patch) -> None:
    """Make each call at its time, and fill in its outcome and the POSTs that it sent."""
    clock = vm.clock
    vm.start(patch)
    patch.setattr("src.power.overlap.Future", clock.create_future)
    settings = Settings.read()

    def run(call: Call) -> None:
        # A client holds a lock while it starts a request, so the calls cannot share one here.
        client = ProxmoxClient(settings)
        try:
            call.outcome = client.set_machine_state(
                "pve1", 100, call.action, cancelled=lambda: clock.now >= call.cancelled_at
            )
        except ProxmoxError as error:
            call.outcome = error
        finally:
            call.end = clock.now

    for number, call in enumerate(calls):
        clock.spawn(call.start, partial(run, call), str(number))
    assert clock.sleep_until(
        lambda: NEVER not in [c.end for c in calls] + [p.ended for p in vm.sent]
    )
    for post in vm.sent:
        calls[int(post.caller)].posts.append(post)


def generate_calls(random: Random) -> list[Call]:
    calls, time = [], 0.0
    for _ in range(CALLS_PER_SEED):
        time += random.choice((0, 0.02, 1, 3, 10)) * random.random()
        cancelled_at = time + random.choice((0.02, 0.5, 5)) if random.random() < 0.2 else NEVER
        calls.append(Call(random.choice(ACTIONS), time, cancelled_at))
    return calls


def assert_outcome_is_true(call: Call, vm: SimulatedVm) -> None:
    assert call.outcome
    sent_nothing = "Nothing was sent" in call.text or "this call sent nothing" in call.text
    assert len(call.posts) == (0 if sent_nothing else 1)
    assert all(post.sent < call.cancelled_at for post in call.posts)
    if isinstance(call.outcome, ProxmoxError):
        if call.action == "stop" and "in progress. Nothing was sent" in call.text:
            # A forced stop waits only for a machine that is about to start.
            is_starting = any(p.sent <= call.end and p.ended >= call.start for p in vm.sent)
            assert is_starting or "stopped" in vm.list_statuses(call.start, call.end)
        return
    result = call.outcome
    # A call that joins another gets the status that the other call saw, up to 3 s earlier.
    assert result.status in vm.list_statuses(call.start - 3 * sent_nothing, call.end)
    if result.finished:
        assert result.status == ("running" if call.action in ("start", "reboot") else "stopped")
    if result.finished and call.action == "reboot" and call.posts:
        assert "stopped" in vm.list_statuses(call.posts[0].sent, call.end)
    if f"the {call.action} took" in call.text and call.posts:
        (post,) = call.posts
        assert post.exit_status == "OK"
        assert not [p for p in vm.sent if post.sent < p.sent < post.ended]


def assert_joined_no_undone_action(call: Call, calls: list[Call]) -> None:
    """A start or reboot must not join one that a forced stop had undone before the call began."""
    if call.action in ("start", "reboot") and "this call sent nothing" in call.text:
        stops = [
            post.sent
            for other in calls
            for post in other.posts
            if post.action == "stop" and post.exit_status == "OK" and other.end < call.start
        ]
        assert any(
            post.sent < call.end and (post.sent > max(stops, default=-1) or post.ended > call.start)
            for other in calls
            for post in other.posts
            if post.action in ("start", "reboot")
        )


@pytest.mark.parametrize("seed", SEEDS)
def test_interleaved_calls_never_conflict_and_report_the_truth(monkeypatch: Patch, seed: int):
    random = Random(seed)
    vm = SimulatedVm(random, random.choice(("running", "stopped")))
    calls = generate_calls(random)
    run_calls(vm, calls, monkeypatch)
    for earlier, later in combinations(vm.sent, 2):
        if later.sent < earlier.ended:
            assert later.action == "stop" != earlier.action, (earlier, later)
    for call in calls:
        assert_outcome_is_true(call, vm)
        assert_joined_no_undone_action(call, calls)


@pytest.mark.parametrize(("action", "status"), [("start", "stopped"), ("reboot", "running")])
def test_a_vm_that_freezes_as_it_starts_can_be_forced_off_and_started_again(
    monkeypatch: Patch, action: Action, status: str
):
    vm = SimulatedVm(Random(1), status)
    vm.freeze_probability, vm.has_delays = 1, False
    first, stop, start = calls = [Call(action, 0), Call("stop", 10), Call("start", 20)]
    run_calls(vm, calls, monkeypatch)
    assert stop.text == "VM 100 (web) on pve1 is stopped: it was forced off."
    assert first.end > start.start
    assert [post.action for post in vm.sent] == [action, "stop", "start"]
