"""Test the target and the count in the warning on a failed migration."""

import pytest

from tests.support.events import ROOT, add_task_at, forget_tasks_before
from tests.support.overrides import set_machine
from tests.support.replication import find_problems
from tests.support.scenarios import infrastructure_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import run_scenario

REMOTE_LINE = "remote: started tunnel worker 'UPID:pve2:'"
RUNNING = add_task_at(3000, "qmigrate", 100, ROOT, status=None)
REQUEST = add_task_at(2990, "hamigrate", 100)


def fail(at, vm_id=100, target="pve2", first_lines=()):
    log = [*first_lines]
    if target:
        log.append(f"starting migration of VM {vm_id} to node '{target}' (10.0.0.2)")
    log += [f"volume 'tank/vm-{vm_id}-cloudinit' already exists", "TASK ERROR: migration aborted"]
    return add_task_at(at, "qmigrate", vm_id, ROOT, status="migration aborted", log=log)


def fail_repeatedly(count, vm_id=100):
    return [fail(10 * number, vm_id) for number in range(count)]


def find_warning(answer):
    (warning,) = find_problems(answer, "WARNING: Migration of")
    return warning


def test_one_failure_has_its_target_and_no_count(ask):
    warning = find_warning(ask(fail(0)))
    assert warning.startswith("WARNING: Migration of VM 100 (web) from pve1 to pve2 failed at ")
    assert warning.endswith('already exists".')


def test_a_group_has_all_targets(ask):
    assert "from pve1 to pve2, pve3 failed" in find_warning(ask(fail(0), fail(5, 101, "pve3")))


@pytest.mark.parametrize("others", [[], [fail(5, 101)]], ids=["alone", "in a group"])
@pytest.mark.parametrize(
    "task", [fail(0, target=""), fail(0, first_lines=[REMOTE_LINE])], ids=["unknown", "remote"]
)
def test_no_target_is_named_unless_all_are_known_nodes(ask, task, others):
    warning = find_warning(ask(task, *others))
    assert "failed on pve1" in warning
    assert "pve2" not in warning


def test_many_failures_are_counted_without_reading_each_log(monkeypatch):
    answer, cluster = run_scenario(infrastructure_scenario("", *fail_repeatedly(175)), monkeypatch)
    count = '". In the last 24 hours, migration has failed 175 times in a row for VM 100 (web).'
    assert find_warning(answer).endswith(count)
    assert len([path for path in cluster.source_by_path if ":qmigrate:100:" in path]) < 10


@pytest.mark.parametrize(
    ("other", "count"),
    [
        (fail(-DAY), "4 times"),
        (add_task_at(15, "hamigrate", 100), "4 times"),
        (add_task_at(15, "qmigrate", 100), "twice"),
        (forget_tasks_before(5), "at least 3 times"),
    ],
    ids=["an old failure", "a request to HA", "a success", "forgotten tasks"],
)
def test_only_the_consecutive_failures_of_a_day_count(ask, other, count):
    assert f"has failed {count} in a row" in find_warning(ask(*fail_repeatedly(4), other))


def test_each_guest_of_a_group_has_its_own_count(ask):
    warning = find_warning(ask(*fail_repeatedly(2), *fail_repeatedly(3, 101)))
    assert "failed twice in a row for VM 100 (web), 3 times in a row for VM 101" in warning


@pytest.mark.parametrize(
    ("steps", "is_counted"), [(["qmstart"], False), (["qmstart", "qmstop"], True)]
)
def test_a_migration_with_problems_counts_only_if_the_guest_did_not_move(ask, steps, is_counted):
    migration = add_task_at(100, "qmigrate", 100, seconds=30, status="migration problems")
    on_target = [add_task_at(110, step, 100, ROOT, node="pve2") for step in steps]
    assert ("twice in a row" in find_warning(ask(fail(0), migration, *on_target))) is is_counted


@pytest.mark.parametrize(
    "attempt", [[RUNNING], [REQUEST], [REQUEST, RUNNING]], ids=["running", "requested", "both"]
)
@pytest.mark.parametrize(("failures", "warnings"), [(2, 0), (3, 1)])
def test_an_attempt_hides_only_the_first_two_failures(ask, attempt, failures, warnings):
    answer = ask(*fail_repeatedly(failures), *attempt)
    assert len(find_problems(answer, "Migration of")) == warnings


def test_a_migration_that_works_ends_the_warning(ask):
    answer = ask(*fail_repeatedly(5), add_task_at(100, "qmigrate", 100, ROOT))
    assert not find_problems(answer, "Migration of")


def end_with_problems(vm_id, node, steps=("qmstart",)):
    """Migrate a VM from pve1 to pve2, where the `steps` run. It is on `node` now."""
    log = [
        f"starting migration of VM {vm_id} to node 'pve2' (10.0.0.2)",
        "TASK ERROR: migration problems",
    ]
    return [
        add_task_at(100, "qmigrate", vm_id, seconds=30, status="migration problems", log=log),
        *(add_task_at(110, step, vm_id, ROOT, node="pve2") for step in steps),
        set_machine(f"qemu/{vm_id}", node=node),
    ]


def test_a_migration_that_moved_its_guest_ended_with_problems(ask):
    warning = find_warning(ask(*end_with_problems(100, "pve2")))
    assert "from pve1 to pve2 moved the guest, but ended with problems at " in warning
    assert warning.endswith(': "migration problems".')


@pytest.mark.parametrize(
    ("node", "steps"),
    [
        ("pve1", ["qmstart", "qmstop"]),
        ("pve1", ["qmstart"]),
        ("pve2", ["qmstart", "qmstop"]),
        ("pve3", ["qmstart"]),
    ],
    ids=["undone", "lost connection", "recovered on the target", "recovered elsewhere"],
)
def test_a_guest_that_stayed_is_not_grouped_with_one_that_moved(ask, node, steps):
    answer = ask(*end_with_problems(100, "pve2"), *end_with_problems(101, node, steps))
    moved, stayed = find_problems(answer, "WARNING: Migration of")
    assert "of VM 100 (web) from pve1 to pve2 moved the guest" in moved
    assert "VM 101" in stayed
    assert "from pve1 to pve2 failed" in stayed
