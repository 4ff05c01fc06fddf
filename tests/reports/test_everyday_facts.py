"""Test the plain facts about a backup's progress, backup jobs and ZFS scrubs."""

import pytest

from src.cluster.tasks.task import parse_task
from src.cluster.tasks.vzdump_log import parse_backup_log
from tests.support.backup_nights import backup_scenario
from tests.support.overrides import apply_to_all_nodes, set_resource, set_response, set_row
from tests.support.periods import list_section, replay_state
from tests.support.replay import load_recording
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_job, add_backup_task, add_task, format_log_time
from tests.support.transcripts import run_scenario

PROGRESS = '"85% (877.7 MiB of 1.0 GiB) in 6s, read: 146.3 MiB/s, write: 58.5 MiB/s"'
BERLIN = {"time": 0, "localtime": HOUR, "timezone": "Europe/Berlin"}
LOCK_LINES = ["INFO: trying to get global lock - waiting...", "INFO: got global lock"]


def build_running_backup(waited=0, knows_zone=True):
    """Cut off a recorded backup of VM 101 at 85%, and ask ten minutes after it began."""
    backups = load_recording("health/backups")["answers"]
    (backup,) = (row for row in backups if row.get("case") == "vm-running")
    start = backup["row"]["starttime"]
    task = backup["row"] | {"status": "RUNNING", "endtime": None, "starttime": start - waited}
    log = [{"t": line} for line in LOCK_LINES if waited] + backup["log"][:16]
    zone = set_response("/nodes/pve1/time", BERLIN, 200 if knows_zone else 500)
    overrides = add_task(task, log), set_resource("qemu/101", lock="backup")
    return backup_scenario("", start + 600, *overrides, apply_to_all_nodes("time", zone))


@pytest.mark.parametrize("waited", [0, HOUR])
def test_a_running_backup_has_its_machine_and_last_progress_line(monkeypatch, waited):
    expected = (
        "It has been at VM 101 (files) since 19:39 (10 min ago). Last progress line, timed from "
        f"about then: {PROGRESS}."
    )
    overview = build_running_backup(waited)
    machine = overview._replace(tool="list_machines", arguments={"name": "101"})
    for scenario, field in ((overview, "good_news"), (machine, "notes")):
        answer, _ = run_scenario(scenario, monkeypatch)
        assert expected in answer.text
        assert expected in " ".join(answer.data[field])
    other = machine._replace(arguments={"name": "100"})
    assert PROGRESS not in run_scenario(other, monkeypatch)[0].text


@pytest.mark.parametrize("waited", [0, HOUR])
def test_without_a_time_zone_a_wait_hides_the_age_of_the_progress(monkeypatch, waited):
    text = run_scenario(build_running_backup(waited, knows_zone=False), monkeypatch)[0].text
    assert PROGRESS in text
    assert ("of unknown age" in text) is bool(waited)


@pytest.mark.parametrize(("position", "field"), [(0, "good_news"), (3, "notes")])
def test_a_job_has_its_storage_schedule_and_retention(monkeypatch, position, field):
    line = 'Backup job "backup-daily": storage "usb", schedule "21:03", keeps last 7.'
    answer = replay_state(monkeypatch, "default-host/healthy", position)
    assert line in answer.text
    assert line in answer.data[field]


def test_the_overview_cuts_off_many_jobs_and_omits_disabled_ones(ask):
    jobs = (add_backup_job(NOW - 2 * HOUR, id=f"job{n}", enabled=int(n > 0)) for n in range(8))
    text = ask(*jobs).text
    assert text.count(", schedule ") == 5
    assert "Not listed: 3 more backup jobs." in text


@pytest.mark.parametrize(
    ("selection", "scope"),
    [
        ({"all": 1}, ""),
        ({"all": 1, "exclude": "100,200"}, " for all listed machines except 100, 200"),
        ({"vmid": "100,200"}, " for 100, 200"),
    ],
)
def test_a_long_list_names_the_machines_of_a_job_or_the_exceptions(ask, selection, scope):
    job = add_backup_job(NOW - 2 * HOUR, id="second", **selection)
    assert f'Backup job "second"{scope}: ' in ask(job, tool="list_machines", details=True).text


def test_list_storage_tells_a_scrub_from_a_resilver(monkeypatch):
    answer = replay_state(monkeypatch, "zfs/full-by-data", 1)
    resilver, _, scrub = list_section(answer, "ZFS scrubs")
    assert "A resilver is no scrub" in resilver
    assert scrub == (
        'ZFS pool "tank" on pve: "scrub repaired 0B in 00:00:01 with 0 errors on Sun Dec 27 '
        '12:12:26 2026".'
    )
    assert scrub in answer.data["notes"]


def test_without_a_scan_the_last_scrub_is_unknown(monkeypatch):
    (line,) = list_section(replay_state(monkeypatch, "zfs/healthy", 1), "ZFS scrubs")
    assert line.endswith("so the last scrub is unknown.")


def test_of_many_pools_only_those_with_the_oldest_scrubs_are_listed(ask):
    overrides = []
    days = ["Sun Dec 13", "Sun Dec  6", "Sun Nov 29", "Sun Nov  8", "Sun Oct 11", "Sun Sep 13"]
    for number, day in enumerate(days):
        scan = f"scrub repaired 0B in 00:00:01 with 0 errors on {day} 00:24:02 2026"
        overrides += [
            set_row("/nodes/pve1/disks/zfs", "name", f"p{number}", health="ONLINE"),
            set_response(f"/nodes/pve1/disks/zfs/p{number}", {"scan": scan}),
        ]
    *listed, rest = list_section(ask(*overrides, tool="list_storage"), "ZFS scrubs")
    assert [line.split('"')[1] for line in listed] == ["p5", "p4", "p3", "p2"]
    assert rest.startswith("Not listed: 2 more pools, with a scrub on Sun Dec 6 00:24:02 2026 or")


def test_a_running_scrub_says_how_far_it_is(ask):
    start = "scrub in progress since Thu Dec 17 18:56:48 2026"
    figures = "951M / 951M scanned, 38.0M / 951M issued at 38.0M/s 0B repaired, 4.00% done"
    answer = ask(
        set_row("/nodes/pve1/disks/zfs", "name", "tank", health="ONLINE"),
        set_response("/nodes/pve1/disks/zfs/tank", {"scan": f"{start} {figures}, 00:00:24 to go"}),
        tool="list_storage",
    )
    assert f'ZFS pool "tank" on pve1: "{start}". The scan is 4.00% done.' in answer.data["notes"]


def add_running_backup(*lines, **fields):
    return add_backup_task(NOW - 600, end=lines, status="RUNNING", endtime=None, **fields)


def test_a_container_has_its_own_progress_line_and_not_that_of_the_previous_machine(ask):
    progress = "processed 12.65 GiB in 2m, uploaded 1.446 GiB"
    lines = (
        "INFO: Starting Backup of VM 101 (qemu)",
        f"INFO:  {PROGRESS[1:-1]}",
        f"INFO: Backup finished at {format_log_time(NOW - 500)}",
        "INFO: Starting Backup of VM 200 (lxc)",
    )
    assert f'"{progress}".' in ask(add_running_backup(*lines, f"INFO: {progress}")).text
    text = ask(add_running_backup(*lines)).text
    assert "It is at CT 200" in text
    assert "progress line" not in text


def test_a_backup_that_waits_is_not_at_its_machine_yet(ask):
    first = add_running_backup("INFO: Starting Backup of VM 101 (qemu)")
    second = add_running_backup(LOCK_LINES[0], id="102", upid="UPID:pve1:2", starttime=NOW - 60)
    text = ask(first, second).text
    assert "waiting for another backup" in text
    assert "It is at VM 101" in text
    assert "It is at VM 102" not in text


@pytest.mark.parametrize("storage_type", ["pbs", "nfs"])
@pytest.mark.parametrize("job", [{}, {"remove": 0}], ids=["on the storage", "on the job"])
def test_only_a_backup_server_may_prune_by_itself(ask, storage_type, job):
    text = ask(
        set_row("/cluster/backup", "id", "backup-nightly", **job),
        set_row("/cluster/resources", "storage", "nas", plugintype=storage_type),
        set_row("/storage", "storage", "nas", type=storage_type, **{"prune-backups": "keep-all=1"}),
        tool="list_machines",
        name="100",
    ).text
    assert "prunes nothing" in text
    assert ("(the Backup Server may prune by itself)" in text) is (storage_type == "pbs")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"maxfiles": 3}, "keeps last 3"),
        ({"maxfiles": 0}, "prunes nothing"),
        ({"maxfiles": 3, "prune-backups": {"keep-daily": "7"}}, "keeps daily 7"),
    ],
)
def test_maxfiles_is_a_retention(ask, options, expected):
    job = set_row("/cluster/backup", "id", "backup-nightly", **options)
    assert f'schedule "21:00", {expected}.' in ask(job).text


@pytest.mark.parametrize(
    ("name", "job_node", "is_concerned"),
    [("100", "", True), ("200", "", False), ("200", "pve2", True)],
)
def test_a_job_that_cannot_activate_its_storage_concerns_only_its_machines(
    ask, name, job_node, is_concerned
):
    """A job for another node cannot have started the task, so its machines are then unknown."""
    error = "could not activate storage 'smb': storage 'smb' is not online"
    task = {"upid": "UPID:pve1:1", "node": "pve1", "type": "vzdump", "id": "", "user": "root@pam"}
    task |= {"status": error, "starttime": NOW - HOUR, "endtime": NOW - HOUR + 5}
    answer = ask(
        add_backup_job(
            NOW - HOUR, id="second", storage="smb", vmid="100,101", schedule="22:00", node=job_node
        ),
        add_task(task, [{"t": f"TASK ERROR: {error}"}]),
        tool="list_machines",
        name=name,
    )
    assert (error in answer.text) is is_concerned


@pytest.mark.parametrize("zone_shift", [0, 4.5 * HOUR], ids=["Berlin", "Kolkata"])
@pytest.mark.parametrize(("before", "after"), [(0, 0), (10, 0), (20, 0), (2, 60), (10, 5)])
def test_the_minutes_that_hooks_take_do_not_shift_a_backup(before, after, zone_shift):
    lines = [
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(NOW + zone_shift - 60)}",
        f"INFO: Backup finished at {format_log_time(NOW + zone_shift)}",
    ]
    row = {"status": "OK", "starttime": NOW - 60 - 60 * before, "endtime": NOW + 60 * after}
    log = parse_backup_log(parse_task(row), [{"t": line} for line in lines])
    assert log.results[100].end_time == NOW


def test_a_hook_does_not_shift_the_finished_backups_of_a_running_task():
    lines = [
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(NOW - 60)}",
        f"INFO: Backup finished at {format_log_time(NOW)}",
    ]
    log = parse_backup_log(parse_task({"starttime": NOW - 660}), [{"t": line} for line in lines])
    assert log.results[100].end_time == NOW
