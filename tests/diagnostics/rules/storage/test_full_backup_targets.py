"""Test what list_storage says about a storage that had no room for a backup."""

from concurrent.futures import wait
from threading import Event

import pytest

from src.client import ProxmoxClient
from src.cluster.tasks.task import Task
from src.cluster.tasks.vzdump_log import parse_backup_log
from tests.support.backup_nights import add_failed_backup
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.mcp_client import call_tool
from tests.support.overrides import set_machine, set_response, set_row, set_storage
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import Replay
from tests.support.scenarios import NOW as CLUSTER_NOW
from tests.support.scenarios import healthy_scenario
from tests.support.shared_pools import replay_pools
from tests.support.storage_series import GIB, NOW, STATE, find_storage, replay_host, set_history
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task, add_task, forget_backups
from tests.support.transcripts import run_scenario

NO_SPACE = "No space left on device"
ZSTD_ERROR = f"zstd: error 70 : Write error : cannot write block : {NO_SPACE}"
BROKEN_PIPE = "vma_queue_write: write error - Broken pipe"
FULL_TARGET = f"{ZSTD_ERROR} \n{BROKEN_PIPE}"
RSYNC_ERROR = f'rsync: [receiver] write failed on "{{}}/bin/busybox": {NO_SPACE} (28)'
LAST_NIGHT = NOW - 8 * HOUR
TASKS = "/nodes/pve/tasks?source=all"


def add_job(due=LAST_NIGHT, storage="usb", vmid="200,201", **options):
    return add_backup_job(due, storage=storage, vmid=vmid, **options)


def back_up(time=LAST_NIGHT, error=None, storage="usb", node="pve", **options):
    """Add a backup of CT 200, which fails if there is an error."""
    command = f"200 201 --storage {storage}"
    return add_backup_task(time, 200, 201, node=node, options=command, _200=error, **options)


def back_up_manually(time, error=None, options="--storage usb"):
    return add_backup_task(
        time, 200, node="pve", options=f"200 {options}", by="user", id="200", _200=error
    )


def create_guest(task_type, vm_id):
    task = {"upid": "UPID:pve:1", "node": "pve", "type": task_type, "id": vm_id, "status": "OK"}
    return add_task(task | {"starttime": NOW - HOUR, "endtime": NOW - HOUR}, [])


def set_usage(used, growth_per_day=0, name="usb"):
    """Give a storage of 1,000 GiB a usage and a constant growth, in GiB."""
    return set_history(name, lambda age: (1000, used - growth_per_day * age / DAY))


def build_log_path(time):
    return f"/nodes/pve/tasks/UPID:pve:{time}:vzdump::root@pam:/log"


def list_warnings(answer):
    return [line for line in list_section(answer, "Problems") if "had no room" in line]


def get_outlook(answer, name="usb"):
    row = find_storage(answer, name)
    return row.get("full_in_days"), row.get("usage_trend")


SLOW_GROWTH = set_usage(790, 2)
FAILURES = [back_up(LAST_NIGHT - nights * DAY, FULL_TARGET) for nights in range(12)]
NIGHTLY = [add_job(), *FAILURES]
WEEKLY = [add_job(NOW - 5 * DAY, every=7 * DAY), back_up(NOW - 5 * DAY, FULL_TARGET)]
OTHER_JOB = [
    add_job(NOW - HOUR, "nas", id="other", schedule="20:00"),
    *(back_up(NOW - HOUR - nights * DAY, storage="nas") for nights in range(7)),
]


@pytest.fixture
def run(monkeypatch):
    """Provide a function that returns the answer and the replay for a host with a USB drive."""

    def run(*overrides, tool="list_storage"):
        scenario = build_recorded_call(
            STATE, -1, forget_backups, *SLOW_GROWTH, *overrides, tool=tool
        )
        return run_scenario(scenario, monkeypatch)

    return run


def test_the_warning_has_the_storage_the_machine_the_time_and_the_error(run):
    answer, _ = run(*NIGHTLY)
    (warning,) = list_section(answer, "Problems")
    assert warning == (
        'WARNING: Storage "usb" on pve had no room for the backup of CT 200 (dns), which failed at '
        f'13:11 (8 h ago): "{ZSTD_ERROR}". A storage with free space can be too full, '
        "because vzdump deletes an incomplete backup, and a new backup must fit before any old "
        "one is pruned. The next backup can fail too. "
        "Run du in the storage's directory on pve to see what uses the space. Old backups may be "
        'taking the space: job "backup-nightly" sets no retention. If a backup still does not fit, '
        "add space or use a larger storage."
    )
    assert warning in answer.data["notes"]
    assert "79% of 1000.0 GiB used, 210.0 GiB free; for backup" in answer.text


def test_old_backups_are_no_cause_on_a_storage_that_is_mostly_empty(run):
    (warning,) = list_warnings(run(*NIGHTLY, *set_usage(200))[0])
    assert "Old backups" not in warning


FAILURE_ON_LOCAL = [add_job(storage="local"), back_up(error=FULL_TARGET, storage="local")]
ROOT_DISK_WARNING = (
    "The node's root disk shares its space with {}. If its space runs out, the node cannot "
    "write its configuration, tasks or logs."
)


@pytest.mark.parametrize(
    ("root_size", "advice"),
    [
        (1000, ROOT_DISK_WARNING.format('storage "local"') + " Run du -xh -d 3 / on pve"),
        (2000, "Run du in the storage's directory"),
    ],
    ids=["on the root disk", "on its own disk"],
)
def test_a_backup_that_does_not_fit_on_local_names_a_shared_root_disk(run, root_size, advice):
    root_disk = set_row("/nodes", "node", "pve", disk=840 * GIB, maxdisk=root_size * GIB)
    answer, _ = run(*FAILURE_ON_LOCAL, *set_usage(840, name="local"), root_disk)
    (warning,) = list_section(answer, "Problems")
    assert warning.startswith('WARNING: Storage "local" on pve had no room')
    assert f"The next backup can fail too. {advice}" in warning


def test_a_backup_that_does_not_fit_in_the_root_pool_names_the_root_disk(monkeypatch):
    answer = replay_pools(monkeypatch, forget_backups, *FAILURE_ON_LOCAL, tool="list_storage")
    (warning,) = list_warnings(answer)
    sharers = 'storages "local", "local-zfs"'
    assert f"{ROOT_DISK_WARNING.format(sharers)} Run zfs list -o space" in warning
    assert warning.count(sharers) == 1


CURRENT_FAILURES = {
    "a weekly job": WEEKLY,
    "a nightly job beside one that works": [*NIGHTLY, *OTHER_JOB],
    "a weekly job beside one that works": [*WEEKLY, *OTHER_JOB],
    "a manual backup": [back_up_manually(NOW - 2 * HOUR, FULL_TARGET)],
    "a storage that is too small": [*NIGHTLY, *set_usage(200)],
    "steady usage": [*NIGHTLY, *set_usage(790)],
    "falling usage": [*NIGHTLY, *set_usage(790, -5)],
}


@pytest.mark.parametrize("state", CURRENT_FAILURES)
def test_a_failure_that_the_overview_reports_gets_a_warning_and_no_good_news(run, state):
    answer, _ = run(*CURRENT_FAILURES[state])
    overview, _ = run(*CURRENT_FAILURES[state], tool="list_infrastructure")
    assert len(list_warnings(answer)) == 1
    assert get_outlook(answer) == (None, None)
    assert ZSTD_ERROR in " ".join(list_section(overview, "Problems"))
    assert not list_warnings(overview)


RUNNING = {"status": "RUNNING", "endtime": None, "end": ("INFO: status = running",)}


@pytest.mark.parametrize(
    "since",
    [
        [],
        [add_backup_task(LAST_NIGHT, node="pve", options="200 201 --storage usb", **RUNNING)],
        [back_up_manually(NOW - HOUR, options="--storage nas")],
        [back_up_manually(LAST_NIGHT - DAY + HOUR, FULL_TARGET)],
    ],
    ids=["a missed run", "a run in progress", "a good backup elsewhere", "a failed retry"],
)
def test_the_warning_stays_until_there_is_a_later_result(run, since):
    answer, _ = run(add_job(), *FAILURES[1:], *since)
    assert len(list_warnings(answer)) == 1


def test_a_jobs_failure_outlasts_several_missed_runs(run):
    answer, _ = run(add_job(), *FAILURES[5:])
    assert len(list_warnings(answer)) == 1


STORAGE_DOWN = "could not activate storage 'usb': mount error: Host is down"
PAST_FAILURES = {
    "a good run": [add_job(), *FAILURES[1:], back_up()],
    "a good manual backup": [*NIGHTLY, back_up_manually(NOW - HOUR)],
    "a good repeat of a manual backup": [
        back_up_manually(NOW - 2 * HOUR, FULL_TARGET),
        back_up_manually(NOW - HOUR),
    ],
    "an old manual backup": [back_up_manually(NOW - 20 * DAY, FULL_TARGET), *OTHER_JOB],
    "a guest that left the job": [add_job(vmid="201"), *FAILURES[2:]],
    "a removed guest": [
        add_job(vmid="299"),
        add_backup_task(LAST_NIGHT, 299, node="pve", options="--storage usb", _299=FULL_TARGET),
    ],
    "a reused ID": [*NIGHTLY, create_guest("vzcreate", 200)],
}


def assert_unaffected(answer):
    assert not list_section(answer, "Problems")
    days, trend = get_outlook(answer)
    assert days > 30
    assert trend == "growing"


@pytest.mark.parametrize("state", PAST_FAILURES)
def test_a_failure_that_is_over_changes_nothing(run, state):
    assert_unaffected(run(*PAST_FAILURES[state])[0])


UNRESOLVED_FAILURES = {
    "a stopped retry": [*NIGHTLY, back_up_manually(NOW - HOUR, "interrupted by signal")],
    "a refused retry": [*NIGHTLY, back_up_manually(NOW - HOUR, "CT is locked (snapshot)")],
    "another cause": [add_job(), *FAILURES[1:], back_up(error=BROKEN_PIPE)],
    "a run that failed as a whole": [
        add_job(),
        *FAILURES[1:],
        add_failed_backup(LAST_NIGHT, STORAGE_DOWN, node="pve"),
    ],
    "an old manual backup and a new job": [
        back_up_manually(NOW - 20 * DAY, FULL_TARGET),
        add_job(),
    ],
}


@pytest.mark.parametrize("state", UNRESOLVED_FAILURES)
def test_a_failure_without_a_later_good_backup_withholds_the_date_after_its_warning(run, state):
    answer, _ = run(*UNRESOLVED_FAILURES[state])
    assert not list_section(answer, "Problems")
    assert get_outlook(answer) == (None, None)
    assert find_storage(answer, "usb")["growth"] is None


@pytest.mark.parametrize(
    "state", [NIGHTLY, *UNRESOLVED_FAILURES.values()], ids=["last", *UNRESOLVED_FAILURES]
)
def test_the_overview_has_no_distant_date_after_a_backup_did_not_fit(run, state):
    answer, _ = run(*state, *set_usage(920, 0.8), tool="list_infrastructure")
    assert 'Storage "usb" on pve is 92% full. If its space runs out' in answer.text


def test_the_overview_has_the_distant_date_again_after_a_good_backup(run):
    state = *PAST_FAILURES["a good run"], *set_usage(920, 0.8)
    assert "full in about 99 days" in run(*state, tool="list_infrastructure")[0].text


def test_the_overview_withholds_a_date_without_another_request(run):
    _, distant = run(*NIGHTLY, *set_usage(920, 0.8), tool="list_infrastructure")
    _, near = run(*NIGHTLY, *set_usage(920, 8), tool="list_infrastructure")
    assert distant.source_by_path.keys() == near.source_by_path.keys()


@pytest.mark.parametrize(
    "error",
    [
        RSYNC_ERROR.format("/var/tmp/vzdumptmp2942_200"),
        "Cannot create new thin volume, free space in thin pool pve/data reached threshold",
        "cannot create snapshot 'rpool/data/subvol-200-disk-0@vzdump': out of space",
        BROKEN_PIPE,
        f"job failed with err -28 - {NO_SPACE}",
        "tar: -: Wrote only 4096 of 10240 bytes",
        f"INFO: {ZSTD_ERROR}\ncommand '/root/hook backup-start snapshot 200' failed: exit code 1",
        f"INFO: archive file size: 1MB\n{FULL_TARGET}",
    ],
)
def test_the_target_is_not_blamed_unless_the_log_names_it(run, error):
    assert_unaffected(run(add_job(), back_up(error=error))[0])


@pytest.mark.parametrize("prefix", ["", "INFO: ", "ERROR: "])
@pytest.mark.parametrize(
    "message",
    [
        ZSTD_ERROR.replace(NO_SPACE, "Disk quota exceeded"),
        f"zstd: /*stdout*\\: {NO_SPACE}",
        f"gzip: stdout: {NO_SPACE}",
        f"lzop: {NO_SPACE}: <stdout>",
        f"pigz: abort: write error on <stdout> ({NO_SPACE})",
        f"tar: -: Cannot write: {NO_SPACE}",
        f"vma_queue_write: write error - {NO_SPACE}",
        RSYNC_ERROR.format("/mnt/backup/dump/vzdump-lxc-200-2026_12_26-07_05_06.tmp"),
        f"backup connect failed: command error: {NO_SPACE} (os error 28)",
    ],
)
def test_each_writer_of_the_target_is_recognised(prefix, message):
    task = Task("", "vzdump", "job errors", 1, 2, "pve", "200", "root@pam")
    log = parse_backup_log(task, [{"t": prefix + message}])
    assert log.results[200].full_target_error == message


@pytest.mark.parametrize(("directory", "count"), [("/var/lib/vz", 1), ("/mnt/usb", 0)])
def test_a_backup_that_names_no_storage_blames_local_only_if_it_wrote_there(run, directory, count):
    line = f"INFO: creating vzdump archive '{directory}/dump/vzdump-lxc-200.tar.zst'"
    answer, _ = run(back_up_manually(NOW - HOUR, f"{line}\n{FULL_TARGET}", options=""))
    assert len(list_warnings(answer)) == count


def test_a_nearly_full_storage_has_one_finding_without_its_distant_date(run):
    usage = set_usage(920, 1)
    assert "will be full in about" in run(*usage)[0].text
    answer, _ = run(*NIGHTLY, *usage)
    (warning,) = list_section(answer, "Problems")
    assert ZSTD_ERROR in warning
    assert "is 92% full. " in warning
    assert get_outlook(answer) == (None, None)


def test_a_near_date_stays_and_its_notice_becomes_a_warning(run):
    answer, _ = run(*NIGHTLY, *set_usage(790, 10))
    (warning,) = list_section(answer, "Problems")
    assert warning.startswith('WARNING: Storage "usb" on pve had no room')
    assert f"full in about {get_outlook(answer)[0]} days" in warning
    assert "The next backup can fail too." in warning
    assert warning.endswith("add space or use a larger storage.")


def test_the_finding_of_a_zfs_pool_has_the_failure(run):
    answer, _ = run(*NIGHTLY, *put_on_one_pool(1720))
    (warning,) = list_section(answer, "Problems")
    assert warning.startswith('WARNING: Storage "usb" on pve had no room')
    assert 'ZFS pool "tank" on pve is 86% full.' in warning


def test_a_storage_that_has_run_out_keeps_its_finding(run):
    usage = set_usage(1000)
    answer, _ = run(*NIGHTLY, *usage)
    assert "has run out, so backups to it fail" in answer.text
    assert answer.text == run(add_job(), *usage)[0].text


@pytest.mark.parametrize(
    "second", [[], [back_up(NOW - HOUR, FULL_TARGET, "local", id="200")]], ids=["one", "both"]
)
def test_two_storages_on_one_drive_share_the_warning(run, second):
    elsewhere = set_row("/storage", "storage", "usb", path="/srv/backup")
    answer, _ = run(*NIGHTLY, *second, *set_usage(790, 2, "local"), elsewhere)
    (warning,) = list_section(answer, "Problems")
    assert 'The free space appears to be shared by storages "local", "usb", ' in warning
    assert warning.count("had no room") == 1 + len(second)
    assert warning.count("vzdump deletes") == 1
    assert get_outlook(answer) == get_outlook(answer, "local") == (None, None)


def test_another_drive_keeps_its_date(run):
    answer, _ = run(*NIGHTLY, *set_usage(600, 2, "nas"))
    assert get_outlook(answer) == (None, None)
    assert get_outlook(answer, "nas")[0] > 30


def put_on_one_pool(allocated):
    """Put "usb" and "local" on a ZFS pool of 2,000 GiB."""
    pool = {"name": "tank", "health": "ONLINE", "size": 2000 * GIB, "alloc": allocated * GIB}
    return [
        set_response("/nodes/pve/disks/zfs", [pool]),
        *(set_row("/storage", "storage", name, path=f"/tank/{name}") for name in ("usb", "local")),
    ]


def test_another_dataset_with_the_same_free_space_loses_its_date(run):
    state = [*put_on_one_pool(1200), *set_history("local", lambda age: (610, 400))]
    assert get_outlook(run(*state)[0], "local")[0] > 30
    assert get_outlook(run(*state, *NIGHTLY)[0], "local") == (None, None)


def test_a_critical_finding_stays_critical(run):
    exhausted = set_storage("local", content="images", total=GIB, used=GIB, avail=0)
    (finding,) = list_warnings(run(*NIGHTLY, *put_on_one_pool(1720), exhausted)[0])
    assert finding.startswith("CRITICAL: ")


def test_the_warning_comes_before_a_notice(run):
    answer, _ = run(*NIGHTLY, *set_usage(700, 15, "nas"))
    levels = [line.partition(":")[0] for line in list_section(answer, "Problems")]
    assert levels == ["WARNING", "NOTICE"]


def test_the_latest_error_is_quoted(run):
    error = f"gzip: stdout: {NO_SPACE}"
    (warning,) = list_warnings(run(back_up(error=FULL_TARGET, _201=error))[0])
    assert error in warning


def test_an_earlier_failure_elsewhere_does_not_hide_a_manual_one(run):
    earlier = back_up_manually(NOW - 9 * HOUR, BROKEN_PIPE, "--storage nas")
    later = [back_up_manually(NOW - hours * HOUR, options="--storage nas") for hours in (1, 2)]
    assert list_warnings(run(earlier, back_up_manually(NOW - 3 * HOUR, FULL_TARGET), *later)[0])


def test_an_unreadable_manual_log_does_not_hide_the_failure_of_the_last_run(run):
    lost = set_response(build_log_path(NOW - HOUR), None, 500)
    manual = back_up_manually(NOW - HOUR, options="--storage nas")
    assert list_warnings(run(*WEEKLY, manual, lost)[0])


def test_the_log_of_an_old_manual_failure_is_not_read(run):
    _, replay = run(back_up_manually(NOW - 20 * DAY, FULL_TARGET))
    assert not [path for path in replay.source_by_path if path.endswith("/log")]


def test_a_running_server_notices_a_failure_and_its_end(run):
    answer, replay = run()
    assert_unaffected(answer)

    def ask_later(*overrides):
        state = build_recorded_call(STATE, -1, forget_backups, *SLOW_GROWTH, *overrides)
        replay.before = Replay(state.recorded).before
        replay.clock.sleep(11)
        return call_tool("list_storage")

    assert list_warnings(ask_later(*NIGHTLY))
    assert_unaffected(ask_later(*NIGHTLY, back_up_manually(NOW - HOUR)))


def test_the_warning_is_not_mixed_up_with_inactive_storages(run):
    inactive = [set_storage(name, active=0, total=0, used=0) for name in ("usb", "local")]
    (warning,) = list_warnings(run(*NIGHTLY, *inactive)[0])
    assert "inactive" not in warning
    assert '"local"' not in warning


def test_an_inactive_storage_gets_no_advice_that_touches_its_mount(run):
    (warning,) = list_warnings(run(*NIGHTLY, set_storage("usb", active=0))[0])
    assert "Run du" not in warning


def test_a_backup_server_gets_no_explanation_about_archives(monkeypatch):
    freed = set_storage("pbs", "pve1", total=100 * GIB, used=60 * GIB, avail=40 * GIB)
    answer = replay_state(
        monkeypatch, "backup-server/datastore-full", -1, freed, tool="list_storage"
    )
    (warning,) = list_warnings(answer)
    assert "inserting chunk on store 'main' failed" in warning
    assert "vzdump deletes" not in warning


def test_the_client_withholds_the_date_too(run):
    run(*NIGHTLY)
    for storages in (ProxmoxClient().get_all_storage(), ProxmoxClient().get_storage_status("pve")):
        (usb,) = (storage for storage in storages if storage.storage == "usb")
        assert (usb.full_in_days, usb.usage_trend) == (None, None)


@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["not moved", "moved"])
def test_a_local_storage_is_blamed_only_on_the_node_of_the_task(ask, node):
    failure = back_up(CLUSTER_NOW - HOUR, FULL_TARGET, "local", "pve1")
    answer = ask(failure, set_machine("lxc/200", node=node), tool="list_storage")
    (warning,) = list_warnings(answer)
    assert warning.startswith('WARNING: Storage "local" on pve1 had no room')


def test_the_client_withholds_a_shared_date_after_a_failure_on_another_node(ask):
    week = [
        {"time": CLUSTER_NOW - age, "total": 1000 * GIB, "used": (790 - 2 * age / DAY) * GIB}
        for age in range(7 * DAY, 0, -HOUR // 2)
    ]
    nas = {"type": "nfs", "shared": 1, "active": 1, "total": 1000 * GIB, "used": 790 * GIB}

    def fetch_date(error):
        ask(
            set_row("/nodes/pve2/storage", "storage", "nas", **nas),
            set_response("/nodes/pve2/storage/nas/rrddata?timeframe=week", week),
            back_up(CLUSTER_NOW - HOUR, error, "nas", "pve1"),
            tool="list_storage",
        )
        storages = ProxmoxClient().get_storage_status("pve2")
        return next(storage.full_in_days for storage in storages if storage.storage == "nas")

    assert fetch_date(error=None) > 30
    assert fetch_date(error=FULL_TARGET) is None


def test_many_guests_on_a_shared_storage_get_one_short_warning(ask):
    overrides = []
    for node, vm_ids in {"pve1": range(500, 525), "pve2": range(525, 550)}.items():
        errors = {f"_{vm_id}": FULL_TARGET for vm_id in vm_ids}
        overrides += [
            set_row(f"/nodes/{node}/storage", "storage", "nas", type="nfs", shared=1, active=1),
            add_backup_task(CLUSTER_NOW - HOUR, *vm_ids, node=node, **errors),
            *(set_row("/cluster/resources", "vmid", n, type="lxc", node=node) for n in vm_ids),
        ]
    (warning,) = list_warnings(ask(*overrides, tool="list_storage"))
    assert 'Storage "nas" had no room for the backups of 50 machines' in warning
    assert len(warning) < 500


LOGS = [build_log_path(LAST_NIGHT - nights * DAY) for nights in range(12)]
FAULTS = {
    "denied": lambda path: set_response(
        path, None, 403, "Permission check failed (/nodes/pve, Sys.Audit)"
    ),
    "failed": lambda path: set_response(path, None, 500),
    "hung": lambda path: delay_response(path, 60),
}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("paths", [[TASKS], LOGS, LOGS[:1]], ids=["tasks", "logs", "last log"])
def test_unreadable_tasks_and_logs_are_listed_as_not_checked(run, paths, fault):
    answer, replay = run(*NIGHTLY, *map(FAULTS[fault], paths))
    assert not list_section(answer, "Problems")
    has_read_earlier_failure = paths == LOGS[:1] and fault != "hung"
    assert (get_outlook(answer) == (None, None)) is has_read_earlier_failure
    subject = "backup results: " if TASKS in paths else "backups: "
    assert subject in " ".join(list_section(answer, "Not checked"))
    assert replay.clock.now < 5


def test_a_token_that_sees_no_tasks_is_told_so(run):
    answer, _ = run(set_response("/access/permissions", {"/": {"Datastore.Audit": 1}}))
    assert "tasks and backups: the token needs Sys.Audit on /" in answer.text


@pytest.mark.parametrize("path", ["/cluster/tasks", "/cluster/backup"])
def test_a_hung_cluster_list_does_not_hold_the_warning_up(run, path):
    answer, replay = run(*NIGHTLY, delay_response(path, 60))
    assert list_warnings(answer)
    assert replay.clock.now < 5


def test_the_search_stops_at_the_last_result_and_skips_a_new_guest(run):
    _, replay = run(add_job(vmid="100,200,201"), *FAILURES, create_guest("qmcreate", 100))
    assert {path for path in replay.source_by_path if path.endswith("/log")} == set(LOGS[:2])


def test_without_a_failure_each_online_node_gets_one_request(monkeypatch):
    _, replay = run_scenario(healthy_scenario("", "list_storage", PVE3_OFFLINE), monkeypatch)
    paths = [path for path in replay.source_by_path if "tasks" in path or "backup" in path]
    assert [path.partition("?")[0] for path in paths] == [
        "/nodes/pve1/tasks",
        "/nodes/pve2/tasks",
        "/cluster/backup",  # this and the next request find passed-through disks
        "/cluster/backup/backup-nightly/included_volumes",
    ]


@pytest.mark.parametrize("is_shared", [True, False])
def test_an_offline_nodes_backups_matter_only_for_a_shared_storage(ask, is_shared):
    storage = set_storage("local", "pve3", shared=int(is_shared), content="backup")
    text = ask(PVE3_OFFLINE, storage, tool="list_storage").text
    assert ("backup results, disk health, storage status on pve3: offline" in text) is is_shared


def test_logs_that_hang_do_not_block_the_configurations(proxmox, monkeypatch):
    """This needs real threads, because the virtual clock has no queues."""
    task = {"type": "vzdump", "node": "pve1", "status": "job errors", "endtime": 2**40}
    storage = {"storage": "vms", "type": "dir", "active": 1, "content": "images"}
    proxmox.responses = {
        "nodes": [{"node": "pve1", "status": "online"}],
        "nodes/pve1/storage": [storage | {"used": 95 * GIB, "total": 100 * GIB}],
        "nodes/pve1/tasks": [task | {"upid": f"UPID:pve1:{n}", "id": n} for n in (100, 101)],
        "nodes/pve1/qemu/100/config": {"scsi0": "vms:disk,size=90G"},
        "cluster/resources": [{"type": "qemu", "vmid": 100, "node": "pve1", "status": "running"}],
    }
    respond = proxmox._respond
    released = Event()

    def hang_on_logs(method, path):
        if "/log" in path:
            released.wait()
        return respond(method, path)

    monkeypatch.setattr(proxmox, "_respond", hang_on_logs)
    # Only the logs time out.
    monkeypatch.setattr("src.cluster.tasks.logs.DETAIL_TIMEOUT", 0)
    monkeypatch.setattr(
        "src.transport.api.wait", lambda futures, timeout: wait(futures, 60 if timeout else 0.1)
    )
    try:
        text = call_tool("list_storage").text
    finally:
        released.set()
    assert "backups: no response in time" in text
    assert (
        "Largest disks by configured size, added up per machine: VM 100 (name unknown) 90.0 GiB"
        in text
    )


def test_the_observation_does_not_call_a_storage_without_room_steady(monkeypatch):
    answer = replay_host(monkeypatch, forget_backups, *NIGHTLY, *set_usage(870))
    assert 'Storage "usb" on pve is 87% full.' in answer.data["observations"]
