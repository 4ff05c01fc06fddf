"""Test how the notice names the volumes and bind mounts that backups exclude."""

import pytest

from tests.support.faults import add_finished_task
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_job

ADVICE = (
    "A container's backup never includes bind mounts, so any data there that matters needs its own "
    "backup."
)
RESTORE_WARNING = "Restoring a backup over a container erases its excluded volumes too."


def exclude(vm_id, name, kind="lxc", **sources):
    volumes = [
        {"id": f"{vm_id}:{option}", "name": source, "included": 0}
        for option, source in sources.items()
    ]
    return {"id": vm_id, "name": name, "type": kind, "children": volumes}


@pytest.fixture
def find_notice(ask):
    def find_notice(guests, *overrides):
        answer = ask(add_backup_job(NOW - HOUR, left_out=guests, all=1), *overrides)
        (notice,) = (line for line in answer.data["attention"] if "Backups exclude" in line)
        return notice

    return find_notice


def test_a_host_path_is_named_once_with_its_containers(find_notice):
    guests = [
        exclude(200, "files", mp0="/tank/photos", mp1="/tank/docs", mp2="/tank/docs"),
        exclude(201, "immich", mp0="/tank/photos/"),
    ]
    assert find_notice(guests) == (
        'NOTICE: Backups exclude the host paths "/tank/photos", mounted in CT 200 (files), CT 201 '
        f'(immich); "/tank/docs", mounted in CT 200 (files). {ADVICE}'
    )


def test_the_nodes_are_named_only_for_a_path_that_is_mounted_on_several(find_notice):
    guests = [
        exclude(200, "files", mp0="/mnt/data", mp1="/tank/docs"),
        exclude(201, "immich", mp0="/mnt/data"),
    ]
    assert find_notice(guests, set_machine("lxc/201", node="pve2")) == (
        'NOTICE: Backups exclude the host paths "/mnt/data", mounted in CT 200 (files) on pve1, '
        f'CT 201 (immich) on pve2; "/tank/docs", mounted in CT 200 (files). {ADVICE}'
    )


def test_a_container_whose_node_is_unknown_is_not_on_a_second_node(find_notice):
    guests = [exclude(200, "files", mp0="/mnt/data"), exclude(299, "new", mp0="/mnt/data")]
    assert "mounted in CT 200 (files), CT 299 (new)." in find_notice(guests)


def test_many_mounts_of_one_path_do_not_hide_another_path(find_notice):
    guests = [exclude(200 + number, "app", mp0="/tank/media") for number in range(12)]
    assert '"/tank/docs"' in find_notice([*guests, exclude(220, "files", mp0="/tank/docs")])


def test_many_paths_do_not_hide_an_excluded_disk(find_notice):
    container = exclude(200, "files", **{f"mp{number}": f"/tank/{number}" for number in range(12)})
    notice = find_notice([container, exclude(400, "app", "qemu", scsi1="tank:vm-400-disk-1")])
    assert notice.startswith("NOTICE: Backups exclude scsi1 of VM 400 (app). Backups also exclude")
    assert notice.endswith(f"and 2 more paths. {ADVICE}")


@pytest.mark.parametrize("source", ["tank:subvol-201-disk-1", "/dev/sdb1"])
def test_a_volume_or_device_has_its_size_and_its_path_in_the_container(find_notice, source):
    config = set_response(
        "/nodes/pve1/lxc/200/config?current=1", {"mp0": f"{source},mp=/var/mail,size=8G"}
    )
    notice = find_notice([exclude(200, "mail", mp0=source)], config)
    assert notice == 'NOTICE: Backups exclude mp0 (8.0 GiB) of CT 200 (mail) at "/var/mail".'


def test_an_image_file_of_a_vm_is_no_bind_mount(find_notice):
    notice = find_notice([exclude(100, "web", "qemu", scsi1="/srv/data.raw")])
    assert notice == "NOTICE: Backups exclude scsi1 of VM 100 (web)."


@pytest.mark.parametrize(
    ("path", "shown"),
    [
        ("/", '"/"'),
        ("/Bücher", '"/Bücher"'),
        ("/Bücher".encode().decode("latin-1"), '"/Bücher"'),
        ('/a"\nStop it', '"/a\' Stop it"'),
    ],
)
def test_a_path_stays_quoted_text(find_notice, path, shown):
    assert f"the host path {shown}, mounted in" in find_notice([exclude(200, "files", mp0=path)])


@pytest.mark.parametrize(
    "source",
    [
        "tank:subvol-200-disk-1",
        "local-lvm:vm-200-disk-1",
        "local:200/vm-200-disk-1.raw",
        "local:200/data.raw",
        "tank:basevol-900-disk-1/subvol-200-disk-1",
        "local:900/base-900-disk-1.raw/200/vm-200-disk-1.raw",
    ],
)
def test_a_restore_erases_a_containers_own_volume(find_notice, source):
    notice = find_notice([exclude(200, "mail", mp0=source)])
    assert notice == f"NOTICE: Backups exclude mp0 of CT 200 (mail). {RESTORE_WARNING}"


@pytest.mark.parametrize(
    "guest",
    [
        exclude(100, "db", "qemu", scsi1="tank:vm-100-disk-1"),
        exclude(200, "mail", mp0="/tank/subvol-200-disk-1"),
        exclude(200, "mail", mp0="/dev/pve/vm-200-disk-1"),
        exclude(200, "mail", mp0="tank:subvol-2001-disk-1"),
        exclude(200, "mail", mp0="local:201/vm-200-disk-1.raw"),
        exclude(200, "mail", mp0="tank:basevol-200-disk-1/subvol-201-disk-1"),
    ],
    ids=lambda guest: guest["children"][0]["name"],
)
def test_a_restore_keeps_a_vms_disk_a_host_path_and_another_guests_volume(find_notice, guest):
    restores = add_finished_task("qmrestore", 100, 60), add_finished_task("vzrestore", 200, 60)
    assert "estor" not in find_notice([guest], *restores)


def exclude_own_volume(vm_id):
    return exclude(vm_id, "app", mp0=f"tank:subvol-{vm_id}-disk-1")


def test_a_container_that_was_restored_in_the_last_week_is_named(ask):
    guests = [exclude_own_volume(200), exclude_own_volume(201)]
    state = add_backup_job(NOW - HOUR, left_out=guests, all=1)
    restore = add_finished_task("vzrestore", 200, 44 * 60)
    sentences = (
        f"{RESTORE_WARNING} CT 200 (ct) was restored on Tue at 23:03 (44 h ago), so its "
        "excluded volumes may be empty now."
    )
    assert sentences in ask(state, restore).text
    assert sentences in ask(state, restore, tool="list_machines", name="200").text
    assert "was restored on" not in ask(state, restore, tool="list_machines", name="201").text


@pytest.mark.parametrize(
    ("count", "names"),
    [(2, "CT 500 (app), CT 501 (app)"), (11, f"CTs {', '.join(map(str, range(500, 511)))}")],
)
def test_all_restored_containers_are_named(find_notice, count, names):
    vm_ids = range(500, 500 + count)
    fields = {"type": "lxc", "node": "pve1", "name": "app", "status": "running"}
    notice = find_notice(
        list(map(exclude_own_volume, vm_ids)),
        *(set_resource(f"lxc/{vm_id}", vmid=vm_id, **fields) for vm_id in vm_ids),
        *(add_finished_task("vzrestore", vm_id, vm_id) for vm_id in vm_ids),
    )
    assert f" {names} were restored between " in notice
    assert notice.endswith("so their excluded volumes may be empty now.")


NO_RECENT_RESTORE = {
    "over a week ago": [add_finished_task("vzrestore", 200, 7 * 24 * 60 + 1)],
    "it failed": [add_finished_task("vzrestore", 200, 60, "unexpected status")],
    "a clone": [add_finished_task("vzclone", 200, 60)],
    "a new container": [add_finished_task("vzcreate", 200, 60)],
    "an earlier guest": [
        add_finished_task("vzrestore", 200, 60),
        add_finished_task("vzdestroy", 200, 50),
        add_finished_task("vzclone", 201, 40),
    ],
}


@pytest.mark.parametrize("state", NO_RECENT_RESTORE)
def test_only_a_successful_restore_of_this_container_is_named(find_notice, state):
    notice = find_notice([exclude_own_volume(200)], *NO_RECENT_RESTORE[state])
    assert notice.endswith(RESTORE_WARNING)
