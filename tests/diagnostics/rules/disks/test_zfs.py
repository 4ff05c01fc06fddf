"""Test what is reported about the space and the devices of real ZFS pools.

The `truth` of each file in tests/recordings/zfs says what happened.
"""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_response, set_row, set_storage
from tests.support.periods import build_recorded_call, list_section, replay_state

POOLS = "/nodes/pve/disks/zfs"
CT_202_CONFIG = "/nodes/pve/lxc/202/config?current=1"
GIB = 1024**3
CALLS_ABOUT_THE_HOST = [
    {"tool": "list_infrastructure"},
    {"tool": "list_storage"},
    {"tool": "list_machines", "node": "pve"},
]


@pytest.fixture
def list_problems(monkeypatch):
    """Provide a function that returns a call's problems, except for the lack of a backup job."""

    def list_problems(state, *overrides, tool="list_infrastructure", **arguments):
        if "name" in arguments:
            tool = "list_machines"
        answer = replay_state(monkeypatch, f"zfs/{state}", -1, *overrides, tool=tool, **arguments)
        return [line for line in list_section(answer, "Problems") if "backup job" not in line]

    return list_problems


def allocate(pool, percent):
    return set_row(POOLS, "name", pool, size=100 * GIB, alloc=int(percent * GIB))


def set_space(name, used, free):
    return set_storage(name, used=used, avail=free, total=used + free)


def lose(path):
    return set_response(path, None, 500, "got timeout")


@pytest.mark.parametrize("call", [*CALLS_ABOUT_THE_HOST, {"name": "100"}, {"name": "202"}], ids=str)
def test_a_pool_that_snapshots_fill_is_reported_without_a_guess_at_the_cause(list_problems, call):
    (problem,) = list_problems("full-by-snapshots", **call)
    assert problem == (
        'WARNING: ZFS pool "rpool" on pve is 93% full. It holds storages "local", "local-zfs". '
        "ZFS refuses writes before a pool reaches 100%. If its space runs out, backups to "
        'storage "local" fail; containers, sparse disks and new snapshots have no room '
        "(reserved disks can still write); and the node cannot write its configuration, "
        "tasks or logs. "
        "Run zfs list -o space on pve to see what uses the space."
    )


@pytest.mark.parametrize("call", [*CALLS_ABOUT_THE_HOST, {"name": "100"}], ids=str)
def test_a_pool_and_the_storage_that_fills_it_give_one_warning(list_problems, call):
    (problem,) = list_problems("full-by-data", **call)
    assert problem.startswith('WARNING: ZFS pool "rpool" on pve is 93% full.')
    assert 'Storage "local" on pve is 97% full' in problem
    assert "If its space runs out" in problem
    assert 'backups to storage "local" fail; containers, sparse disks' in problem
    assert "Largest disks" not in problem


@pytest.mark.parametrize("call", [*CALLS_ABOUT_THE_HOST, {"name": "202"}], ids=str)
def test_a_full_pool_without_a_storage_is_reported(list_problems, call):
    (problem,) = list_problems("raidz-full-bind-mount", **call)
    assert problem.startswith('NOTICE: ZFS pool "media" on pve is 87% full.')
    assert "holds" not in problem


@pytest.mark.parametrize(
    ("state", "name"),
    [
        ("full-by-snapshots", "101"),
        ("full-by-reservations", "100"),
        ("raidz-full-bind-mount", "100"),
    ],
)
def test_a_machine_on_another_pool_gets_no_warning(list_problems, state, name):
    assert list_problems(state, name=name) == []


def test_a_full_root_pool_also_concerns_a_machine_on_another_pool(list_problems):
    (problem,) = list_problems("full-by-data", name="101")
    assert "If its space runs out" in problem
    assert "the node cannot write its configuration" in problem


@pytest.mark.parametrize("call", [*CALLS_ABOUT_THE_HOST, {"name": "202"}], ids=str)
def test_healthy_pools_have_no_problem(list_problems, call):
    assert list_problems("healthy", **call) == []


@pytest.mark.parametrize(
    ("percent", "severities"),
    [(84.9, []), (85, ["NOTICE"]), (89.9, ["NOTICE"]), (90, ["WARNING"])],
)
def test_a_pool_gets_a_notice_from_85_percent_and_a_warning_from_90(
    list_problems, percent, severities
):
    problems = list_problems("healthy", allocate("tank", percent))
    assert [problem.partition(":")[0] for problem in problems] == severities


def test_a_full_storage_keeps_its_warning_in_a_pool_that_has_only_a_notice(list_problems):
    (problem,) = list_problems("full-by-reservations", allocate("tank", 86))
    assert problem.startswith('WARNING: ZFS pool "tank" on pve is 86% full.')
    assert 'It holds storages "backup", "tank".' in problem
    assert "Largest disks by configured size, added up per machine: VM 102" in problem


def test_a_pool_without_any_space_gives_one_critical_problem_for_its_root_disk(list_problems):
    (problem,) = list_problems(
        "full-by-data",
        allocate("rpool", 97),
        set_space("local", 2 * GIB, 0),
        set_space("local-zfs", GIB, 0),
        set_row("/nodes", "node", "pve", disk=GIB // 2, maxdisk=GIB // 2),
    )
    assert problem.startswith('CRITICAL: ZFS pool "rpool" on pve is 97% full.')
    assert 'It holds storages "local", "local-zfs".' in problem
    assert "the root disk" in problem


def test_a_full_storage_is_not_critical_while_the_root_disk_beside_it_has_room(list_problems):
    (problem,) = list_problems(
        "full-by-data",
        set_space("local-zfs", 999 * GIB, GIB),
        set_space("local", GIB, GIB),
        set_row("/nodes", "node", "pve", disk=19 * GIB, maxdisk=20 * GIB),
    )
    assert problem.startswith("WARNING: ")


def test_the_root_pool_gives_one_warning_although_its_figures_are_of_different_moments(
    list_problems,
):
    (problem,) = list_problems(
        "full-by-data",
        set_space("local", 2 * GIB, 30 << 20),
        set_row("/nodes", "node", "pve", disk=2 * GIB, maxdisk=2 * GIB + (130 << 20)),
    )
    assert 'It holds storages "local", "local-zfs".' in problem
    assert "The root disk on pve is 94% full." in problem


def test_a_root_disk_is_not_on_a_data_pool_that_is_named_rpool(list_problems):
    root_disk, pool = list_problems(
        "healthy",
        allocate("rpool", 86),
        set_space("local-zfs", 80 * GIB, 11 * GIB),
        set_space("local", 20 * GIB, 0),
        set_row("/nodes", "node", "pve", disk=20 * GIB, maxdisk=20 * GIB),
    )
    assert root_disk.startswith('CRITICAL: Storage "local" on pve is 100% full.')
    assert pool.startswith('NOTICE: ZFS pool "rpool" on pve is 86% full.')
    assert 'It holds storage "local-zfs".' in pool


def test_the_default_storage_is_on_rpool_although_another_pool_is_as_full(list_problems):
    full = [set_space(name, GIB, 0) for name in ("local", "tank")]
    without_local_zfs = set_row("/storage", "storage", "local-zfs", pool="tank/data")
    _, rpool = list_problems(
        "healthy", allocate("rpool", 97), allocate("tank", 97), without_local_zfs, *full
    )
    assert 'ZFS pool "rpool" on pve is 97% full. It holds storage "local".' in rpool


def test_equal_free_space_decides_the_pool_of_the_default_storage(list_problems):
    on_tank = set_space("local", GIB, GIB), set_space("tank", GIB, GIB)
    (problem,) = list_problems("healthy", allocate("tank", 93), *on_tank)
    assert 'It holds storages "backup", "local", "tank".' in problem
    assert "the node cannot write" not in problem


def test_a_directory_with_more_free_space_than_a_pool_is_not_on_that_pool(list_problems):
    usb = set_row("/storage", "storage", "backup", path="/media/usb/backup")
    (problem,) = list_problems("raidz-full-bind-mount", usb)
    assert "holds" not in problem


def test_a_full_directory_on_another_disk_keeps_its_own_warning(list_problems):
    pool, directory = list_problems("full-by-snapshots", set_space("local", 95 * GIB, 5 * GIB))
    assert 'It holds storage "local-zfs".' in pool
    assert directory.startswith('WARNING: Storage "local" on pve is 95% full')


@pytest.mark.parametrize("call", [{}, {"name": "201"}], ids=str)
def test_a_pool_that_thick_disks_fill_keeps_the_warning_of_its_storage(list_problems, call):
    (problem,) = list_problems("full-by-reservations", **call)
    assert problem.startswith('WARNING: Storage "tank" on pve is 95% full')
    assert 'It shares its free space with storage "backup". If its space runs out' in problem
    assert "have no room (reserved disks can still write). Largest disks" in problem


@pytest.mark.parametrize("call", [*CALLS_ABOUT_THE_HOST, {"name": "201"}], ids=str)
def test_a_storage_that_thick_disks_fill_gives_the_allocation_of_its_pool(list_problems, call):
    (problem,) = list_problems("full-by-reservations", **call)
    assert problem.endswith(
        'ZFS pool "tank" itself is 3% allocated. Reservations or quotas may explain why the '
        "storage is at 95%. Run zfs list -o space on pve to see what uses the space."
    )


def test_reservations_are_only_a_possible_cause_of_a_fuller_storage(list_problems):
    """A pool's size includes a special vdev, which the storage cannot fill."""
    overrides = set_space("tank", 95 * GIB, 5 * GIB), allocate("tank", 74)
    (problem,) = list_problems("healthy", *overrides)
    assert "74% allocated. Reservations or quotas may explain why the storage is at 95%." in problem


@pytest.mark.parametrize(("percent", "is_given"), [(10, True), (72, True), (73, False)])
def test_the_allocation_is_given_if_it_is_over_20_points_lower(list_problems, percent, is_given):
    overrides = set_space("tank", 93 * GIB, 7 * GIB), allocate("tank", percent)
    (problem,) = list_problems("healthy", *overrides)
    assert problem.startswith('WARNING: Storage "tank" on pve is 93% full')
    assert problem.count("allocated") == is_given


@pytest.mark.parametrize(
    "override", [lose(POOLS), lose("/storage"), set_row(POOLS, "name", "tank", alloc=None)]
)
def test_an_unknown_allocation_is_not_given(list_problems, override):
    (problem,) = list_problems("full-by-reservations", override)
    assert problem.startswith('WARNING: Storage "tank" on pve is 95% full')
    assert "allocated" not in problem


def test_storages_that_share_a_reserved_pool_give_one_warning(list_problems):
    free = 85 << 20
    (problem,) = list_problems("full-by-reservations", set_space("backup", 10 * free, free))
    assert 'shares its free space with storage "backup"' in problem


def test_a_storage_that_its_quota_limits_is_not_said_to_share_its_space(list_problems):
    (problem,) = list_problems("healthy", set_space("backup", 95 << 20, 5 << 20))
    assert "shares" not in problem
    assert list_problems("healthy", set_space("backup", 95 << 20, 5 << 20), name="201") == []


@pytest.mark.parametrize(
    ("state", "name", "storage"),
    [("full-by-data", "100", "local"), ("full-by-reservations", "101", "tank")],
)
def test_a_full_storage_is_reported_without_the_list_of_pools(list_problems, state, name, storage):
    for call in ({}, {"name": name}):
        (problem,) = list_problems(state, lose(POOLS), **call)
        assert problem.startswith(f'WARNING: Storage "{storage}" on pve is 9')


def test_the_disks_of_a_storage_that_only_shares_the_space_are_not_blamed(list_problems):
    (problem,) = list_problems("full-by-data", lose(POOLS))
    assert 'It shares its free space with storage "local-zfs" and the root disk. If its' in problem
    assert "If its space runs out" in problem
    assert "backups to it fail" in problem
    assert "Largest disks" not in problem


def test_a_directory_that_is_marked_as_shared_is_on_no_local_pool(list_problems):
    shared = set_row("/nodes/pve/storage", "storage", "backup", shared=1)
    (problem,) = list_problems("healthy", allocate("tank", 93), shared)
    assert 'It holds storage "tank".' in problem


def test_a_directory_is_on_neither_of_two_pools_with_its_free_space(list_problems):
    elsewhere = set_row("/storage", "storage", "backup", path="/mnt/backup")
    alike = [set_space(name, GIB, GIB) for name in ("backup", "tank", "local-zfs")]
    full = allocate("rpool", 93), allocate("tank", 93)
    rpool, tank = list_problems("healthy", elsewhere, *alike, *full)
    assert "backup" not in rpool + tank


def test_a_full_pool_may_concern_a_machine_if_the_storage_configuration_is_lost(list_problems):
    (problem,) = list_problems("full-by-snapshots", lose("/storage"), name="100")
    assert 'This may concern storage "local-zfs"' in problem


def mount(**options):
    return set_response(CT_202_CONFIG, {"rootfs": "thin:vm-202-disk-0,size=1G"} | options)


@pytest.mark.parametrize(
    "fault", [allocate("media", 95), set_row(POOLS, "name", "media", health="DEGRADED")]
)
@pytest.mark.parametrize(
    ("config", "is_affected"),
    [
        (mount(mp0="/media/films,mp=/films"), True),
        (mount(mp0="mp=/films,volume=/media,shared=1"), True),
        (mount(lxc=[["lxc.mount.entry", "/media/films films none bind 0 0"]]), True),
        (lose(CT_202_CONFIG), True),
        (mount(mp0="/tank/films,mp=/media"), False),
        (mount(mp0="/media2/films,mp=/films"), False),
        (mount(mp0="thin:vm-202-disk-1,mp=/media"), False),
    ],
)
def test_a_container_has_the_problems_of_the_pool_that_it_bind_mounts(
    list_problems, fault, config, is_affected
):
    problems = list_problems("healthy", fault, config, name="202")
    assert ['ZFS pool "media"' in problem for problem in problems] == [True] * is_affected


def test_a_container_has_the_failing_disk_under_its_bind_mount(list_problems):
    failing = set_row("/nodes/pve/disks/list", "serial", "HDD0006", health="FAILED!")
    (problem,) = list_problems("healthy", failing, name="202")
    assert 'It is used for ZFS pool "media".' in problem
    assert list_problems("healthy", failing, name="100") == []


@pytest.mark.parametrize(
    ("dataset", "free_beside_it", "is_affected"),
    [("tank", GIB, True), ("tank/vms", 85 << 20, True), ("tank/vms", GIB, False)],
    ids=["the whole pool", "another storage is as short", "a quota"],
)
def test_a_full_storage_concerns_bind_mounts_unless_it_may_have_a_quota(
    list_problems, dataset, free_beside_it, is_affected
):
    problems = list_problems(
        "full-by-reservations",
        set_row("/storage", "storage", "tank", pool=dataset),
        set_space("backup", 1 << 20, free_beside_it),
        mount(mp0="/tank/films,mp=/films"),
        name="202",
    )
    assert ['Storage "tank" on pve is 95%' in line for line in problems] == [True] * is_affected


@pytest.mark.parametrize(
    ("state", "is_confirmed"),
    [("healthy", True), ("raidz-full-bind-mount", False), ("pool-not-imported", False)],
)
def test_all_pools_are_called_healthy_only_if_none_is_full_or_missing(
    monkeypatch, state, is_confirmed
):
    answer = replay_state(monkeypatch, f"zfs/{state}", 0)
    assert ("ONLINE and no errors" in answer.text) is is_confirmed


def test_failed_log_and_cache_devices_are_named_with_their_roles(list_problems):
    (problem,) = list_problems("log-and-cache-failed")
    disk = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_HDD000"
    assert f"; log device {disk}4-part1 is REMOVED; cache device {disk}5-part1 is" in problem


def test_the_data_disks_of_a_pool_named_cache_have_no_role(list_problems):
    disk = {"name": "/dev/sdx1", "leaf": 1, "state": "FAULTED"}
    tree = {"children": [{"name": "cache", "state": "DEGRADED", "children": [disk]}]}
    pool = set_row(POOLS, "name", "cache", health="DEGRADED")
    (problem,) = list_problems("healthy", pool, set_response(f"{POOLS}/cache", tree))
    assert "is DEGRADED: /dev/sdx1 is FAULTED. " in problem
    assert "Even if SMART passes" in problem


def test_the_overview_of_healthy_pools_does_not_request_the_storage_configuration(monkeypatch):
    cluster = ChangingCluster(build_recorded_call("zfs/healthy").recorded)
    cluster.start(monkeypatch)
    new_client().get_overview()
    assert len(cluster.requests_to(POOLS)) == 1
    assert not cluster.requests_to("/storage")


@pytest.mark.parametrize(("pool", "is_suspect"), [("media", True), ("tank", False)])
def test_a_full_pool_without_a_zfs_storage_may_concern_a_directory(list_problems, pool, is_suspect):
    problems = list_problems(
        "healthy",
        allocate(pool, 96),
        set_row("/storage", "storage", "backup", path="/mnt/media"),
        set_space("backup", GIB, GIB),
        mount(rootfs="backup:202/vm-202-disk-0.raw,size=1G"),
        name="202",
    )
    assert ['may concern storage "backup"' in line for line in problems] == [True] * is_suspect


def test_a_dataset_at_its_quota_does_not_hide_what_a_full_pool_will_do(list_problems):
    (problem,) = list_problems("healthy", allocate("tank", 93), set_space("backup", GIB, 0))
    assert "If its space runs out, containers, sparse disks" in problem
    assert '"backup" on pve is 100% full. Its space has run out, so backups to it fail' in problem
