"""Test the reasons given for failures of a real Proxmox Backup Server.

The `truth` of each file in tests/recordings/backup-server says what happened.
"""

import pytest

from src.cluster.tasks.failure_reasons import parse_failure_reason
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import add_finished_task
from tests.support.overrides import set_response, set_row, set_vm_disks
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.transcripts import run_scenario

FINGERPRINT_STEPS = "Check the Backup Server's new certificate, then update the storage's"

GUEST_DISK_STORAGES = "/nodes/pve2/storage?content=images,rootdir"


@pytest.fixture
def replay(monkeypatch):
    def replay(state, *args, **options):
        return replay_state(monkeypatch, f"backup-server/{state}", *args, **options)

    return replay


def lose_logs(node):
    def override(recorded):
        for path in recorded["before"]:
            if path.startswith(f"/nodes/{node}/tasks/"):
                set_response(path, None, 500, "got timeout")(recorded)

    return override


def find_lines(answer, title, text):
    return [line for line in list_section(answer, title) if text in line]


@pytest.mark.parametrize(
    ("state", "error"),
    [
        ("owner-mismatch", '"Error: backup owner check failed (pve@pbs != old@pbs)"'),
        ("datastore-full", 'No space left on device (os error 28)"'),
    ],
)
def test_the_clients_error_is_quoted_instead_of_its_command_line(replay, state, error):
    answer = replay(state, 0)
    assert find_lines(answer, "Problems", error)
    assert "--exclude" not in answer.text


def test_different_errors_of_the_client_are_different_events(replay):
    first, second = find_lines(replay("datastore-full", 0), "Recent", '"nightly" failed')
    assert "CT 201 (wiki)" in first
    assert "owner check failed" in first
    assert "CT 202 (files)" in second
    assert "owner" not in second


@pytest.mark.parametrize("word", ["var", "exclude", "skip-lost-and-found"])
def test_a_path_or_an_option_is_not_taken_for_a_program(word):
    status = (
        "command '/usr/bin/proxmox-backup-client backup --skip-lost-and-found "
        "'--exclude=/var/run/?*.pid'' failed: exit code 255"
    )
    error = "Error: backup owner check failed (pve@pbs != old@pbs)"
    assert parse_failure_reason(status, [f"INFO: {word}: /", f"INFO: {error}"]) == error


@pytest.mark.parametrize("position", [0, 1])
def test_an_error_is_not_quoted_once_the_storage_has_worked_again(replay, position):
    (line,) = find_lines(replay("fingerprint-before-job", position), "Problems", '"pbs" (pbs)')
    assert line.endswith("is inactive on pve1, pve2. Run pvesm status on each affected node.")


def test_an_error_is_not_quoted_if_the_logs_of_later_backups_are_lost(replay):
    answer = replay("fingerprint-before-job", 1, lose_logs("pve1"), lose_logs("pve2"))
    assert len(find_lines(answer, "Problems", "is inactive")) == 2
    assert not find_lines(answer, "Problems", "A task on")


@pytest.mark.parametrize(("storage", "is_quoted"), [("tank", False), ("local", True)])
def test_a_later_start_shows_that_its_storage_has_worked_again(ask, storage, is_quoted):
    answer = ask(
        set_row("/nodes/pve1/storage", "storage", "tank", type="nfs", enabled=1, active=0),
        add_finished_task("qmstart", 100, 9, "storage 'tank' is not online"),
        add_finished_task("qmstart", 100, 5),
        set_vm_disks("qemu/100", storage),
    )
    (line,) = find_lines(answer, "Problems", "is inactive")
    assert ("is not online" in line) is is_quoted


def test_a_current_error_comes_with_the_next_step(replay):
    (line,) = find_lines(replay("off-refused", 1), "Problems", '"pbs" (pbs)')
    assert line.endswith('(Connection refused)". Run pvesm status on each affected node.')


def keep_tasks_until_fingerprint_error(recorded):
    """Return to the time at which the job had just failed because of the new certificate."""
    tasks = recorded["before"]["/cluster/tasks"]["data"]
    end = max(task["endtime"] for task in tasks if "fingerprint" in task.get("status", ""))
    tasks[:] = [task for task in tasks if task["starttime"] <= end]
    set_row("/nodes/pve1/storage", "storage", "pbs", active=0)(recorded)


def test_a_changed_fingerprint_has_its_own_steps(replay):
    answer = replay("prune-denied", 0, keep_tasks_until_fingerprint_error, tool="list_storage")
    (line,) = find_lines(answer, "Problems", "is inactive")
    assert f'not verified, abort!". {FINGERPRINT_STEPS}' in line


def test_a_missing_zfs_pool_has_its_own_step(ask):
    error = (
        "could not activate storage 'tank', zfs error: cannot import 'tank': no such pool available"
    )
    answer = ask(
        set_row("/nodes/pve1/storage", "storage", "tank", type="zfspool", enabled=1, active=0),
        add_finished_task("qmstart", 101, 5, error),
    )
    assert find_lines(answer, "Problems", f'"{error}". Run zpool import on pve1.')


def test_a_disabled_storage_is_a_notice_if_the_last_run_succeeded(replay):
    (line,) = find_lines(replay("disabled-by-day", 0), "Problems", '"pbs"')
    assert line == (
        'NOTICE: Backup job nightly needs storage "pbs", which is disabled now. Its last run '
        "succeeded."
    )


def test_a_disabled_storage_is_a_warning_if_the_last_run_failed(replay):
    responses = build_recorded_call("backup-server/disabled-by-day", 0).recorded["before"]
    paths = [path for path in responses if path.endswith(("/storage", "type=storage"))]
    disable = [set_response(path, responses[path]["data"]) for path in paths]
    (line,) = find_lines(replay("off-refused", 0, *disable), "Problems", "job nightly")
    assert line == (
        'WARNING: Backup job nightly cannot run while storage "pbs" is disabled. Enable it in '
        "Datacenter > Storage."
    )


def test_a_run_is_not_said_to_have_succeeded_if_a_nodes_logs_are_lost(replay):
    (line,) = find_lines(replay("disabled-by-day", 0, lose_logs("pve2")), "Problems", "job nightly")
    assert "cannot run while" in line


def test_the_storage_list_names_disabled_storages(replay):
    assert list_section(replay("disabled-by-day", 1), "Notes") == [
        'Disabled, and therefore not listed: storages "pbs", "pbs-lab".'
    ]


def test_the_storages_that_hang_are_named(replay):
    (line,) = find_lines(replay("off-dropped", 0), "Problems", "may be hanging")
    assert 'Likely candidates: directory storage "usb" at "/mnt/backup"; ' in line
    assert '; network storages "pbs", "pbs-lab".' in line


def test_a_machine_on_local_storage_does_not_wait_for_the_backup_server(monkeypatch):
    scenario = build_recorded_call("backup-server/off-dropped", 2)
    answer, cluster = run_scenario(scenario, monkeypatch)
    assert cluster.clock.now < 3  # virtual seconds
    assert "may be hanging" not in answer.text
    assert not find_lines(answer, "Not checked", "storage status")


@pytest.mark.parametrize("status", ["available", "unknown"], ids=["PBS up", "PBS inactive"])
def test_a_machine_on_a_hanging_local_storage_has_a_warning(replay, status):
    def hang(recorded):
        recorded["before"][GUEST_DISK_STORAGES] = {"status": 200, "hangs": True}

    server = set_row("/cluster/resources?type=storage", "id", "storage/pve2/pbs", status=status)
    answer = replay("healthy-first", -1, hang, server, tool="list_machines", name="sandbox")
    assert find_lines(answer, "Problems", "timed out on pve2, so a storage may be hanging")


def test_the_storages_of_a_machine_do_not_stand_in_for_the_complete_list(monkeypatch):
    cluster = ChangingCluster(build_recorded_call("backup-server/off-refused").recorded)
    cluster.start(monkeypatch)
    client = new_client()
    client.get_all_machines(name="sandbox")
    assert 'Storage "pbs" (pbs) is inactive on pve1, pve2' in " ".join(
        client.get_overview().attention
    )
    assert len(cluster.requests_to("/nodes/pve2/storage")) == 2


def test_an_iscsi_storage_is_not_expected_to_have_a_size(ask):
    luns = set_row("/nodes/pve1/storage", "storage", "san", type="iscsi", active=1, total=0)
    answer = ask(luns, tool="list_storage")
    assert find_lines(answer, "Storages", "san (iscsi)")
    assert not find_lines(answer, "Not checked", "is full")


@pytest.mark.parametrize("position", [0, 1])
def test_a_storage_without_a_size_is_not_checked_for_being_full(replay, position):
    answer = replay("size-zero-verify-failed", position)
    assert find_lines(answer, "Not checked", 'whether storage "pbs-lab" is full')
    assert bool(find_lines(answer, "Storages", "active, size unknown")) == bool(position)


def test_a_full_datastore_says_that_backups_fail(replay):
    (line,) = find_lines(replay("datastore-full", 1), "Problems", "99% full")
    assert "Its space has run out, so backups to it fail." in line


@pytest.mark.parametrize(
    ("changes", "count"), [({}, 2), ({"datastore": "other"}, 0), ({"server": "other"}, 0)]
)
def test_namespaces_of_one_datastore_share_their_free_space(replay, changes, count):
    move = set_row("/storage", "storage", "pbs-lab", **changes)
    answer = replay("two-namespaces", 1, move)
    assert len(find_lines(answer, "Storages", "on the same datastore)")) == count


@pytest.mark.parametrize(("port", "count"), [(8007, 2), (8008, 0)])
def test_backup_servers_on_different_ports_are_different_servers(replay, port, count):
    answer = replay("two-namespaces", 1, set_row("/storage", "storage", "pbs-lab", port=port))
    assert len(find_lines(answer, "Storages", "on the same datastore)")) == count


def test_a_run_is_one_line_although_a_node_has_only_one_of_its_guests(replay):
    assert find_lines(replay("local-and-pbs", 0), "Recent", "usb-copy") == [
        '20:09 Backup job "usb-copy" backed up CT 200 (dns), CT 201 (wiki), CT 202 (files).'
    ]


def test_a_run_that_fails_before_it_logs_anything_is_not_blamed_on_root(replay):
    assert find_lines(replay("off-refused", 0), "Recent", "to storage")[1:] == [
        '20:10 A backup job to storage "pbs" on pve1, pve2 failed.',
        '20:10 A backup job failed to back up CT 203 (sandbox) to storage "pbs-lab".',
    ]


def test_a_backup_that_began_between_the_schedulers_runs_is_not_a_job(replay):
    def delay_backups_of_203(recorded):
        for path, response in recorded["before"].items():
            if path.partition("?")[0].endswith("/tasks"):
                for task in response["data"]:
                    if task["id"] == "203" and "activate" in task.get("status", ""):
                        task["starttime"] += 20
                        task["endtime"] += 20

    answer = replay("off-dropped", 0, delay_backups_of_203)
    assert find_lines(answer, "Recent", "root@pam failed to back up CT 203")


@pytest.mark.parametrize(
    ("state", "name", "time", "storage"),
    [
        ("healthy-first", "wiki", "20:06", "pbs"),
        ("two-namespaces", "sandbox", "20:08", "pbs-lab"),
        ("local-and-pbs", "wiki", "20:09", "usb"),
        ("off-refused", "sandbox", "20:08", "pbs-lab"),
        ("off-dropped", "wiki", "20:10", "usb"),
        ("disabled-by-day", "wiki", "20:19", "pbs"),
        ("prune-denied", "wiki", "20:23", "pbs"),
        ("owner-mismatch", "wiki", "20:23", "pbs"),
        ("datastore-full", "files", "20:24", "pbs"),
    ],
)
def test_the_last_good_backup_is_found(replay, state, name, time, storage):
    (line,) = find_lines(replay(state, tool="list_machines", name=name), "Machines", "Last backup")
    size = "24.0 MiB, " if storage == "usb" else ""  # a Backup Server logs none
    assert f"Last backup: {size}{time} (" in line
    assert line.endswith(f' ago) to "{storage}"')


@pytest.mark.parametrize("extra_bytes", [-(1 << 22), -4096, 0, 4096, 1 << 22])
@pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])
def test_a_full_datastore_is_one_problem_whichever_namespace_reports_more_use(
    replay, tool, extra_bytes
):
    def measure_later(recorded):
        for node in ("pve1", "pve2"):
            for row in recorded["before"][f"/nodes/{node}/storage"]["data"]:
                if row["type"] == "pbs":
                    row["total"] = 4 << 30
                    row["used"] = int(0.97 * row["total"])
                    row["used"] += extra_bytes if row["storage"] == "pbs-lab" else 0

    answer = replay("datastore-full", 1, measure_later, tool=tool)
    (line,) = find_lines(answer, "Problems", "% full")
    assert line.count('"pbs"') == line.count('"pbs-lab"') == 1
