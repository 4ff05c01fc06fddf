"""Compare each call's statuses with the truth, for guests that changed around pvestatd's report.

One node has a guest for each combination of a first status, up to two tasks, a later change without
a task, the time of the report, and whether the guest's own status can be read. The seed chooses the
guests' IDs, the times of their tasks, and which guests are looked up.
"""

import os
import re
from collections import Counter
from itertools import product
from random import Random
from typing import NamedTuple

import pytest

from src.text.formatting import join_truncated
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.faults import delay_response
from tests.support.overrides import ensure_response, set_response, set_storage
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import DAY

SEEDS = range(int(os.environ.get("STATUS_SEEDS", "1")))
NODE_UPTIME = 30 * DAY  # in the healthy cluster's report
FIRST_ID = 1000
HALTED = ("paused", "io-error")
STATUSES = ("running", "stopped", *HALTED)
STATUS_AFTER_ACTION = {"start": "running", "stop": "stopped", "pause": "paused"}
STATUS_AFTER_ACTION["resume"] = "running"
ACTIONS_BY_STATUS = {
    "running": ("stop", "pause"),
    "stopped": ("start",),
    "paused": ("stop", "resume"),
    "io-error": ("stop", "resume"),
}
# A guest can die or freeze, and a backup in stop mode starts one without a task.
CHANGES_WITHOUT_TASK = {"running": ("stopped", "io-error"), "stopped": ("running",)}
LISTS = ("/nodes/pve1/qemu", "/nodes/pve1/lxc")
FAULTS_BY_LIST_STATE = {
    "works": [],
    "fails": [set_response(path, None, 500, "got timeout") for path in LISTS],
    "hangs": [delay_response(path, 60) for path in LISTS],
}
WORDS_BY_STATUS = {
    "paused": r"NOTICE: .* (is|are) paused",
    "io-error": r"CRITICAL: .* (is|are) in state io-error",
    "stopped": r"(WARNING|NOTICE): .* stopped",
    "running": r"CRITICAL: .* (is|are) running .*with disks on inactive",
}


class Guest(NamedTuple):
    kind: str
    first: str
    actions: tuple[str, ...]
    truth: str
    is_report_newer: bool  # than all the changes
    has_own_status: bool

    @property
    def reported(self):
        return self.truth if self.is_report_newer else self.first

    @property
    def after_tasks(self):
        return STATUS_AFTER_ACTION[self.actions[-1]] if self.actions else self.first

    def list_acceptable_statuses(self, list_state):
        """Return the truth, and what a careful reader of the responses could say instead."""
        has_list = list_state == "works"
        if has_list and self.truth == "stopped":
            return {"stopped"}
        apparent = "running" if has_list and self.reported == "stopped" else self.reported
        has_later_task = self.actions and not self.is_report_newer
        if not has_later_task or apparent == self.after_tasks:
            return {self.truth, apparent}  # nothing shows a change
        if has_list and apparent == "running" and self.after_tasks == "stopped":
            return {"running"}
        may_be_asked = list_state != "hangs" or apparent in HALTED
        return {self.truth} if may_be_asked and self.has_own_status else {self.truth, "unknown"}


def list_histories(first):
    """Return each sequence of up to two actions, with each status that can be true after it."""
    sequences = [()]
    for action in ACTIONS_BY_STATUS[first]:
        sequences.append((action,))
        sequences += [(action, then) for then in ACTIONS_BY_STATUS[STATUS_AFTER_ACTION[action]]]
    for actions in sequences:
        status = STATUS_AFTER_ACTION[actions[-1]] if actions else first
        for truth in (status, *CHANGES_WITHOUT_TASK.get(status, ("stopped",))):
            yield actions, truth


def generate_guests(random):
    guests = [
        Guest(kind, first, actions, truth, *conditions)
        for kind, first in product(("qemu", "lxc"), STATUSES)
        for actions, truth in list_histories(first)
        for conditions in product((False, True), repeat=2)
        if kind == "qemu" or {first, truth, *actions}.isdisjoint({*HALTED, "pause"})
    ]
    random.shuffle(guests)
    return dict(enumerate(guests, FIRST_ID))


def build_row(vm_id, status):
    uptime = 0 if status == "stopped" else 2 * DAY
    row = {"vmid": vm_id, "name": f"g{vm_id}", "tags": f"set{vm_id // 10}", "maxmem": 2**26}
    return row | {"status": status, "uptime": uptime}


def add_guest(vm_id, guest, report_age, random):
    prefix = "qm" if guest.kind == "qemu" else "vz"
    span = (report_age + 15, report_age + 90) if guest.is_report_newer else (2, report_age)
    ages = sorted(random.sample(range(*span), len(guest.actions)), reverse=True)
    first_action = "shutdown" if guest.first == "stopped" else "start"
    tasks = [
        add_task_at(
            NOW - START - age,
            prefix + action,
            vm_id,
            seconds=0,
            uptime=NODE_UPTIME + report_age - age,
        )
        for action, age in [(first_action, 2 * DAY), *zip(guest.actions, ages, strict=True)]
    ]

    def override(recorded):
        resource = {"id": f"{guest.kind}/{vm_id}", "type": guest.kind, "node": "pve1"}
        resource |= build_row(vm_id, guest.reported)
        ensure_response(recorded, "/cluster/resources")["data"].append(resource)
        row = build_row(vm_id, "stopped" if guest.truth == "stopped" else "running")
        ensure_response(recorded, f"/nodes/pve1/{guest.kind}")["data"].append(row)
        status = row | {"qmpstatus": guest.truth} if guest.kind == "qemu" else row
        if guest.kind == "qemu" and guest.truth != "stopped":
            status["running-qemu"] = "10.0.2"
        response = (status,) if guest.has_own_status else (None, 500, "got timeout")
        set_response(f"/nodes/pve1/{guest.kind}/{vm_id}/status/current", *response)(recorded)
        for add_task in tasks:
            add_task(recorded)

    return override


class Matrix:
    """The generated cluster, and the checks of an answer against its truth."""

    def __init__(self, seed, report_age, list_state):
        self.random = Random(seed)
        self.report_age = report_age
        self.guests = generate_guests(self.random)
        self.acceptable = {
            vm_id: guest.list_acceptable_statuses(list_state)
            for vm_id, guest in self.guests.items()
        }
        self.overrides = [
            *(add_guest(*item, report_age, self.random) for item in self.guests.items()),
            *FAULTS_BY_LIST_STATE[list_state],
        ]

    def start(self, monkeypatch, *overrides):
        recorded = healthy_recording(*self.overrides, *overrides)
        recorded["before"]["/nodes/pve1/status"]["data"]["uptime"] += self.report_age
        self.cluster = ChangingCluster(recorded)
        self.cluster.start(monkeypatch)

    def new_client(self):
        self.cluster.clock.now = 0  # the recorded report does not age with the clock
        return new_client()

    def assert_names(self, named_ids, statuses, needs_all=True):
        """Assert that an answer names the guests that have one of some statuses, and no others."""
        named = self.guests.keys() & named_ids
        false = [self.guests[i] for i in named if self.acceptable[i].isdisjoint(statuses)]
        assert not false, f"called {statuses}"
        certain = {vm_id for vm_id, allowed in self.acceptable.items() if allowed <= {*statuses}}
        if needs_all:
            assert not [self.guests[vm_id] for vm_id in certain - named], f"not called {statuses}"

    def assert_rows(self, result, are_all=True):
        for status in (*STATUSES, "unknown"):
            ids = {machine.vm_id for machine in result.machines if machine.status == status}
            self.assert_names(ids, [status], are_all)
        counts = Counter(machine.status for machine in result.machines if not machine.template)
        shown = result.summary.partition("Not shown")[0]
        for status, count in counts.items():
            assert f" {count} {status}" in shown

    def assert_findings(self, lines, statuses, needs_all=True):
        for status in statuses:
            self.assert_names(find_ids(lines, WORDS_BY_STATUS[status]), [status], needs_all)


def find_ids(lines, pattern):
    text = " ".join(line for line in lines if re.match(pattern, line))
    return set(map(int, re.findall(r"\(g(\d+)\)", text)))


@pytest.fixture(params=product(SEEDS, (9, 200), FAULTS_BY_LIST_STATE), ids=str)
def matrix(request, monkeypatch):
    """Provide the cluster, and let each finding name all of its guests."""
    monkeypatch.setattr("src.text.names.MAX_NAMES", 1000)
    monkeypatch.setattr(join_truncated, "__defaults__", (", ", 1000))
    monkeypatch.setattr("src.reports.sections.MAX_FINDING_CHARS", 100_000)
    return Matrix(*request.param)


def test_two_overviews_have_the_findings_of_the_true_statuses(matrix, monkeypatch):
    matrix.start(monkeypatch)
    client = matrix.new_client()
    for _ in range(2):
        problems = client.get_overview().attention
        matrix.assert_findings(problems, HALTED)
        called_dead = find_ids(problems, WORDS_BY_STATUS["stopped"])
        matrix.assert_names(called_dead, ["stopped"], needs_all=False)
        for vm_id, guest in matrix.guests.items():
            if matrix.acceptable[vm_id] == {"stopped"}:
                assert (vm_id in called_dead) is (guest.after_tasks != "stopped"), guest


def test_a_long_list_and_each_filter_have_the_true_statuses(matrix, monkeypatch):
    matrix.start(monkeypatch)
    result = matrix.new_client().get_all_machines()
    matrix.assert_rows(result)
    matrix.assert_findings(result.notes, HALTED)
    for status in (*STATUSES, "unknown"):
        result = matrix.new_client().get_all_machines(status=status)
        matrix.assert_names({machine.vm_id for machine in result.machines}, [status])
        matrix.assert_rows(result, are_all=False)
        hidden = result.summary.partition("Not shown: ")[2]
        for count, name in re.findall(r"(\d+) (paused|io-error|unknown)", hidden):
            certain = sum(allowed == {name} for allowed in matrix.acceptable.values())
            possible = sum(name in allowed for allowed in matrix.acceptable.values())
            assert certain <= int(count) <= possible


def test_short_lists_and_lookups_have_the_true_statuses(matrix, monkeypatch):
    matrix.start(monkeypatch)
    changed = [vm_id for vm_id, guest in matrix.guests.items() if guest.reported != guest.truth]
    for vm_id in matrix.random.sample(changed, 2):
        for filters in ({"name": str(vm_id)}, {"tag": f"set{vm_id // 10}"}):
            result = matrix.new_client().get_all_machines(**filters)
            assert vm_id in [machine.vm_id for machine in result.machines]
            matrix.assert_rows(result, are_all=False)
            matrix.assert_findings(result.notes, (*HALTED, "stopped"), needs_all=False)
            for machine in result.machines:
                if machine.status in HALTED:
                    assert machine.vm_id in find_ids(result.notes, WORDS_BY_STATUS[machine.status])


def test_the_advice_on_a_reboot_rests_on_the_true_statuses(matrix, monkeypatch):
    matrix.start(monkeypatch)
    result = matrix.new_client().get_all_machines(node="pve1")
    matrix.assert_rows(result)
    matrix.assert_names(find_ids(result.notes, "Rebooting pve1 forces off"), HALTED)
    unknown = {machine.vm_id for machine in result.machines if machine.status == "unknown"}
    assert find_ids(result.notes, r".* may be running \(status unknown\)") == unknown


def test_only_running_guests_are_at_risk_on_an_inactive_storage(matrix, monkeypatch):
    matrix.start(monkeypatch, set_storage("local", "pve1", active=0, content="images,rootdir"))
    matrix.assert_findings(matrix.new_client().get_all_storage().notes, ["running"])
    matrix.assert_findings(matrix.new_client().get_overview().attention, ["running"])
