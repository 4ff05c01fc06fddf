"""Test what qualifies a good backup: other jobs' pruning, the root disk, and a failed thaw."""

from functools import partial

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PVE1_MACHINES,
    PVE2_BACKUP,
    THIS_MORNING,
    backup_log_path,
    call_this_morning,
)
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import list_section
from tests.support.rrd import build_rrd_rows
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task, add_task

GIB = 1 << 30
PRUNING = 'keeps monthly 12, but job "nightly" prunes the same backups by another retention'
# From QMPClient.pm in qemu-server 8 and 9
THAW_ERRORS = [
    f"VM 100 {peer} command 'guest-fsfreeze-thaw' failed - got timeout" for peer in ("qmp", "qga")
]
AGENT_ERROR = "Agent error: unable to thaw guest filesystem"  # from QemuServer/Agent.pm


@pytest.fixture
def call(monkeypatch):
    return partial(call_this_morning, monkeypatch)


def add_jobs(nightly, monthly):
    add_job = partial(add_backup_job, LAST_NIGHT, vmid="100,101")
    return (
        add_job(id="nightly", **{"prune-backups": {"keep-last": 3}} | nightly),
        add_job(id="monthly", **{"prune-backups": {"keep-monthly": 12}} | monthly),
    )


def test_a_job_names_the_other_job_that_prunes_its_backups(call):
    assert PRUNING in call(*add_jobs({}, {})).text
    answer = call(*add_jobs({}, {}), tool="list_machines", name="100")
    assert PRUNING in answer.text
    assert f'job "monthly" {PRUNING}' in answer.data["machines"][0]["backup_retention"]


@pytest.mark.parametrize(
    ("nightly", "monthly"),
    [
        ({"prune-backups": {"keep-monthly": 12}}, {}),
        ({"prune-backups": {"keep-monthly": 24, "keep-last": 3}}, {}),
        ({"storage": "usb"}, {}),
        ({"vmid": "102"}, {}),
        ({"enabled": 0}, {}),
        ({"prune-backups": {"keep-all": 1}}, {}),
    ],
    ids=str,
)
def test_a_job_that_no_other_prunes_gains_no_words(call, nightly, monthly):
    assert "keeps monthly 12." in call(*add_jobs(nightly, monthly)).text


def test_a_job_that_protects_its_backups_is_given_no_retention(call):
    data = call(*add_jobs({}, {"protected": 1})).data
    good_news = " ".join(data["good_news"])
    assert "protects its backups from pruning." in good_news
    assert "monthly 12" not in good_news
    # It still prunes the other job's backups.
    warning = data["attention"][0]
    assert "protects its own backups, and for the others keeps monthly 12." in warning
    assert "keeps up to 15 unprotected backups" in warning


@pytest.mark.parametrize(("setting", "is_pruned"), [("keep-last=3", True), ("keep-all=1", False)])
def test_a_job_without_a_retention_prunes_by_that_of_its_storage(call, setting, is_pruned):
    storage = set_response("/storage", [{"storage": "nas", "prune-backups": setting}])
    state = *add_jobs({"prune-backups": None}, {}), storage
    assert (PRUNING in call(*state).text) is is_pruned
    assert (PRUNING in call(*state, tool="list_machines", name="100").text) is is_pruned


@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
def test_a_job_whose_retention_is_unknown_may_prune(call, arguments):
    text = call(*add_jobs({"prune-backups": None}, {}), **arguments).text
    assert 'keeps monthly 12, but job "nightly" may prune the same backups' in text


@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
@pytest.mark.parametrize(
    ("used", "total", "is_on_root_disk"),
    [(20, 94, True), (50, 124, True), (20, 500, False)],
    ids=["ext4", "another dataset of the pool", "its own disk"],
)
def test_a_job_says_if_it_writes_to_the_root_disk(call, used, total, is_on_root_disk, arguments):
    figures = {"plugintype": "dir", "disk": used * GIB, "maxdisk": total * GIB}
    answer = call(
        add_backup_job(LAST_NIGHT, all=1, storage="backup"),
        set_resource("storage/pve1/backup", **figures),
        set_row("/nodes", "node", "pve1", disk=20 * GIB, maxdisk=94 * GIB),
        **arguments,
    )
    assert ("now appears to be on the root disk of pve1." in answer.text) is is_on_root_disk
    assert ("on the root disk" in answer.text) is is_on_root_disk
    assert "root disk" not in " ".join(list_section(answer, "Problems"))


def add_backup_with_error(error, command="fs-thaw", start=LAST_NIGHT):
    """Add a backup that ends with OK, although it logs an error for VM 100."""
    return add_backup_with_lines(*format_agent_error(command, error), start=start)


def format_agent_error(command, error):
    return f"INFO: issuing guest-agent '{command}' command", f"ERROR: {error}"


def add_backup_with_lines(*lines, start=LAST_NIGHT):
    def override(recorded):
        add_backup_task(start, *PVE1_MACHINES)(recorded)
        recorded["before"][backup_log_path(start)]["data"][3:3] = [{"t": line} for line in lines]

    return override


@pytest.mark.parametrize("error", [*THAW_ERRORS, AGENT_ERROR])
def test_a_failed_thaw_is_a_notice_and_no_clean_run(call, error):
    state = NIGHTLY_JOB, add_backup_with_error(error), PVE2_BACKUP
    overview = call(*state)
    (notice,) = overview.data["attention"]
    assert notice.startswith("NOTICE: The backup of VM 100 (db) ")
    assert "got an error from the command to thaw the file systems" in notice
    assert f'"{error}". Writes may still be blocked, so check that the guest responds.' in notice
    (line,) = (line for line in overview.data["done"] if "pve1" in line)
    assert line.endswith("; at least one thaw command failed.")
    assert notice in call(*state, tool="list_machines", name="100").text
    assert "thaw" not in call(*state, tool="list_machines", name="101").text


def test_a_failed_thaw_is_no_clean_run_among_more_runs_than_the_timeline_reads(call):
    earlier = [add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in range(1, 25)]
    answer = call(NIGHTLY_JOB, *earlier, add_backup_with_error(THAW_ERRORS[0]), since="30d")
    assert "thaw command failed" in " ".join(answer.data["done"])


@pytest.mark.parametrize("error", [THAW_ERRORS[0], AGENT_ERROR])
def test_a_failed_freeze_alone_is_no_finding(call, error):
    backup = add_backup_with_error(error.replace("thaw", "freeze"), "fs-freeze")
    overview = call(NIGHTLY_JOB, backup, PVE2_BACKUP)
    assert not overview.data["attention"]
    assert "ended with OK on pve1, pve2." in overview.text


RESET = {"upid": "UPID:pve1:1:qmreset:100:", "node": "pve1", "type": "qmreset", "id": "100"}
RESET |= {"status": "OK", "starttime": LAST_NIGHT + HOUR, "endtime": LAST_NIGHT + HOUR}


@pytest.mark.parametrize(
    "later",
    [add_task(RESET, []), add_backup_task(LAST_NIGHT + HOUR, 100)],
    ids=["a reset", "a clean backup"],
)
def test_a_reset_or_a_clean_backup_ends_the_notice(call, later):
    state = NIGHTLY_JOB, add_backup_with_error(THAW_ERRORS[0]), PVE2_BACKUP, later
    assert not call(*state).data["attention"]


def test_a_stopped_vm_has_no_blocked_writes(call):
    state = NIGHTLY_JOB, add_backup_with_error(THAW_ERRORS[0]), PVE2_BACKUP
    answer = call(*state, set_machine("qemu/100", status="stopped", uptime=0))
    assert "may still be blocked" not in answer.text


def test_a_live_migration_does_not_thaw_the_vm(call):
    start = RESET | {"upid": "UPID:pve1:1:qmstart:100:", "type": "qmstart", "user": "root@pam"}
    migration = start | {"upid": "UPID:pve2:1:qmigrate:100:", "type": "qmigrate", "node": "pve2"}
    state = NIGHTLY_JOB, add_backup_with_error(THAW_ERRORS[0]), PVE2_BACKUP, add_task(start, [])
    assert "may still be blocked" not in call(*state).text
    assert "may still be blocked" in call(*state, add_task(migration, [])).text


@pytest.mark.parametrize("nights", [1, 9])
def test_the_notice_stays_while_backups_find_the_vm_frozen(call, nights):
    line = "INFO: skipping guest filesystem freeze - already frozen"  # from QemuServer/Agent.pm
    failure = add_backup_with_error(THAW_ERRORS[1], start=LAST_NIGHT - nights * DAY)
    later = [add_backup_with_lines(line, start=LAST_NIGHT - n * DAY) for n in range(nights)]
    state = NIGHTLY_JOB, PVE2_BACKUP, failure, *later
    (notice,) = call(*state).data["attention"]
    assert "already blocked, and did not thaw the file systems. Writes may still be" in notice
    assert not call(*state, add_task(RESET, [])).data["attention"]


REFUSED_FREEZE = "unable to freeze guest fs - Command guest-fsfreeze-freeze has been disabled"
REFUSED_THAW = "Agent error: Command guest-fsfreeze-thaw has been disabled"


@pytest.mark.parametrize(
    ("freeze", "thaw", "may_be_frozen"),
    [
        (REFUSED_FREEZE, REFUSED_THAW, False),
        (REFUSED_FREEZE, THAW_ERRORS[1], True),
        (THAW_ERRORS[0].replace("thaw", "freeze"), THAW_ERRORS[0], True),
        (THAW_ERRORS[1].replace("thaw", "freeze"), REFUSED_THAW, True),
    ],
)
def test_an_agent_that_refuses_both_commands_has_frozen_nothing(call, freeze, thaw, may_be_frozen):
    lines = *format_agent_error("fs-freeze", freeze), *format_agent_error("fs-thaw", thaw)
    answer = call(NIGHTLY_JOB, add_backup_with_lines(*lines), PVE2_BACKUP)
    assert ("may still be blocked" in answer.text) is may_be_frozen


KEEP_FOUR = {"prune-backups": {"keep-last": 4}}


@pytest.mark.parametrize("nightly", [{"keep-last": 4}, {"keep-last": 7}, {"keep-all": 1}], ids=str)
def test_keep_last_counts_the_backups_of_the_other_job(call, nightly):
    text = call(*add_jobs({"prune-backups": nightly}, KEEP_FOUR)).text
    assert 'keeps last 4, but the backups of job "nightly" count towards that too.' in text


@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
def test_keep_last_counts_the_backups_of_a_job_whose_retention_is_unknown(call, arguments):
    text = call(*add_jobs({"prune-backups": None}, KEEP_FOUR), **arguments).text
    assert (
        'keeps last 4, but the backups of job "nightly" count towards that too, and job "nightly" '
        "may prune the same backups by another retention."
    ) in text


@pytest.mark.parametrize(
    "nightly", [{"storage": "usb"}, {"vmid": "102"}, {"protected": 1}], ids=str
)
def test_keep_last_does_not_count_unrelated_or_protected_backups(call, nightly):
    text = call(*add_jobs(KEEP_FOUR | nightly, KEEP_FOUR)).text
    assert text.count("keeps last 4.") == (1 if "protected" in nightly else 2)


def stop_writes(since, version=9, values=(("diskwrite", 0),), until=THIS_MORNING):
    """Give VM 100 RRD data that ends at `until`, and has only `values` after `since`."""

    def get_metrics(time):
        return {"cpu": 0.1} | (dict(values) if time > since else {"diskwrite": 900})

    return [
        set_response(
            f"/nodes/pve1/qemu/100/rrddata?timeframe={timeframe}",
            build_rrd_rows(get_metrics, {"timeframe": timeframe}, until, version),
        )
        for timeframe in ("hour", "day")
    ]


FAILED_THAW = NIGHTLY_JOB, add_backup_with_error(THAW_ERRORS[0]), PVE2_BACKUP


@pytest.mark.parametrize("version", [8, 9])
def test_a_vm_that_has_written_nothing_since_a_failed_thaw_is_a_warning(call, version):
    state = *FAILED_THAW, *stop_writes(LAST_NIGHT, version)
    (warning,) = call(*state).data["attention"]
    assert warning.startswith("WARNING: The backup of VM 100 (db) ")
    assert warning.endswith(
        "The VM has written nothing to its disks since Thu 20:00 (12 h ago). Check its console, "
        "then try qm guest cmd 100 fsfreeze-thaw on pve1."
    )
    assert warning in call(*state, tool="list_machines", name="100").text


UNCONFIRMED_FREEZES = {
    "it wrote 25 minutes ago": lambda: stop_writes(THIS_MORNING - 1500),
    "the rows lack diskwrite": lambda: stop_writes(LAST_NIGHT, values=()),
    "the data has ended": lambda: stop_writes(LAST_NIGHT, until=THIS_MORNING - 600),
    "it is paused": lambda: [*stop_writes(LAST_NIGHT), set_machine("qemu/100", status="paused")],
    "the backup is recent": lambda: [
        *stop_writes(THIS_MORNING - HOUR),
        add_backup_with_error(THAW_ERRORS[0], start=THIS_MORNING - 1200),
    ],
}


@pytest.mark.parametrize("state", UNCONFIRMED_FREEZES)
def test_a_failed_thaw_stays_a_notice_without_that_evidence(call, state):
    problems = call(*FAILED_THAW, *UNCONFIRMED_FREEZES[state]()).data["attention"]
    assert [problem[:6] for problem in problems if "thaw" in problem] == ["NOTICE"]


def test_a_later_backup_that_cannot_reach_the_agent_does_not_end_the_warning(call):
    line = "INFO: skipping guest filesystem freeze - agent configured but not running?"
    later = add_backup_with_lines(line, start=THIS_MORNING - 900)
    assert "has written nothing" in call(*FAILED_THAW, later, *stop_writes(LAST_NIGHT)).text
