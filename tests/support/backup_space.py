"""Backup jobs, archives and free space for the real host in tests/recordings/default-host."""

from tests.support.overrides import set_row, set_storage
from tests.support.periods import build_recorded_call
from tests.support.storage_series import GIB, NOW, STATE, set_history
from tests.support.tasks import HOUR, add_backup_job, add_backup_task, forget_backups
from tests.support.transcripts import run_scenario

LAST_NIGHT = NOW - 8 * HOUR
RETENTION = "INFO: prune older backups with retention: keep-last=2"
PROTECTION = "INFO: marking backup as protected"
NO_ROOM = "zstd: error 70 : Write error : cannot write block : No space left on device\nfailed"
WEEK_PATH = "/nodes/pve/storage/usb/rrddata?timeframe=week"
LOOKUP = {"tool": "list_machines", "name": "101"}


def add_job(due=LAST_NIGHT, storage="usb", vmid="100,101,200", **options):
    job = add_backup_job(due, storage=storage, vmid=vmid, **options)
    return lambda recorded: (job(recorded), remove_added_storage_rows(recorded))


def remove_added_storage_rows(recorded):
    rows = recorded["before"]["/cluster/resources"]["data"]
    rows[:] = [row for row in rows if row.get("node") != "pve1"]


def back_up(sizes=None, time=LAST_NIGHT, storage="usb", lines=(RETENTION,), **options):
    """Add a backup task. `sizes` are in GiB by machine ID, and None logs no size."""
    sizes = sizes or {100: 100, 101: 223, 200: 2}
    steps = {
        vm_id: [f"INFO: archive file size: {size:.2f}GB", *lines]
        for vm_id, size in sizes.items()
        if size
    }
    command = " ".join(map(str, sizes)) + (f" --storage {storage}" if storage else "")
    return add_backup_task(time, *sizes, node="pve", options=command, steps=steps, **options)


def leave_free(free, before=450, since=LAST_NIGHT, name="usb", **options):
    """Give a storage of 1,000 GiB its free space now, and that before a time."""
    return set_history(name, build_figures(free, before, since), **options)


def build_figures(free, before, since):
    return lambda age: (1000, 1000 - (before if NOW - age <= since else free))


def set_retention(retention):
    return set_row("/storage", "storage", "usb", **{"prune-backups": retention})


def mark_as_shared(total, used):
    """Let a second node report the storage with these figures in GiB."""
    other = {"type": "storage", "storage": "usb", "node": "pve2", "plugintype": "dir", "shared": 1}
    other |= {"status": "available", "maxdisk": total * GIB, "disk": used * GIB}
    paths = ("/cluster/resources", "/cluster/resources?type=storage")
    copies = [set_row(path, "id", "storage/pve2/usb", **other) for path in paths]
    return set_storage("usb", shared=1), *copies


def call_host(patch, *overrides, tool="list_infrastructure", **arguments):
    """Return the answer and the requested paths. The host has only the overrides' backups."""
    call = build_recorded_call(STATE, -1, forget_backups, *overrides, tool=tool, **arguments)
    answer, replay = run_scenario(call, patch)
    return answer, replay.source_by_path.keys()
