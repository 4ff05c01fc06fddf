"""Test the forecast for storages whose free space other data can take.

The states change the figures of the real hosts in tests/recordings. Sizes are in GiB, and a
function such as `free_at` maps an age in seconds to a size.
"""

import re
from functools import partial
from itertools import chain

import pytest

from tests.support.overrides import NODES, set_response, set_row, set_storage
from tests.support.periods import build_recorded_call, list_section
from tests.support.shared_pools import (
    allocate,
    copy_once,
    fill_rpool,
    find_dates,
    grow_nightly,
    replay_pools,
    set_clock,
    share_space,
)
from tests.support.storage_series import (
    GIB,
    STATE,
    STEPS,
    count_nights,
    list_space_problems,
    replay_host,
    set_history,
)
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

WEEK = 7 * DAY
OTHER_DATA = "itself has not grown enough to explain this forecast"
ZFS_ADVICE = "Run zfs list -o space on pve to see what uses the space."


@pytest.fixture(params=STEPS, ids=["version 9", "version 8"])
def step(request):
    return request.param


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_pools, monkeypatch)


@pytest.mark.parametrize("call", [{}, {"tool": "list_storage"}, {"name": "100"}], ids=str)
def test_unpruned_backups_give_one_notice_for_the_pool(replay, step, call):
    answer = replay(*fill_rpool(step, grow_nightly(20, 170)), **call)
    (problem,) = list_space_problems(answer)
    loss = "62.1 GiB in the last 3 days" if step < HOUR else "124.3 GiB in the last 6 days"
    assert problem == (
        'NOTICE: Storage "local-zfs" on pve is 74% full. It shares its free space with storage '
        f'"local". Its free space fell {loss}. It will be full in about 9 days if that continues, '
        "or sooner during a backup. Most of the growth is on "
        'storage "local". If its space runs out, backups '
        'to storage "local" fail, and containers, sparse disks and new snapshots have no '
        f"room (reserved disks can still write). {ZFS_ADVICE}"
    )


def test_a_storage_that_is_not_nearly_full_omits_the_allocation_of_its_pool(replay, step):
    answer = replay(*fill_rpool(step, grow_nightly(20, 170)), allocate("rpool", 10))
    (problem,) = list_space_problems(answer)
    assert problem.startswith('NOTICE: Storage "local-zfs" on pve is 74% full')
    assert "allocated" not in problem


def test_the_storages_of_a_pool_show_the_same_date(replay, step):
    answer = replay(*fill_rpool(step, grow_nightly(20, 170)), tool="list_storage")
    assert find_dates(answer) == {9}


def test_a_machine_on_another_pool_has_no_finding(replay, step):
    assert not list_space_problems(replay(*fill_rpool(step, grow_nightly(20, 170)), name="101"))


def test_a_dataset_that_is_no_storage_gives_one_warning(replay, step):
    answer = replay(*fill_rpool(step, media_at=grow_nightly(40)), tool="list_storage")
    (problem,) = list_space_problems(answer)
    assert problem.startswith('WARNING: Storage "local-zfs" on pve is 74% full.')
    assert "It will be full in" in problem
    assert OTHER_DATA in problem
    assert "Largest disks" not in problem
    assert find_dates(answer) == {4}


def test_a_nearly_full_pool_includes_the_forecast_once(replay, step):
    answer = replay(*fill_rpool(step, media_at=grow_nightly(40)), allocate("rpool", 86))
    (problem,) = (line for line in list_section(answer, "Problems") if "full" in line)
    assert problem.startswith('WARNING: ZFS pool "rpool" on pve is 86% full.')
    assert problem.count("in about 4 days") == problem.count(OTHER_DATA) == 1


def fill_ceph(step, vm_disks, cephfs_at):
    usages = {"vmpool": lambda age: vm_disks - 1.4 * age / DAY, "cephfs": cephfs_at}

    def free_at(age):
        return 465 + sum(used_at(0) - used_at(age) for used_at in usages.values())

    return [*share_space(free_at, usages, step, node=f"pve{n}") for n in (1, 2, 3)]


def test_a_full_ceph_pool_and_the_one_that_grows_give_one_warning(replay, step):
    state = fill_ceph(step, 4700, grow_nightly(46, 1140))
    answer = replay(*state, state="ceph-layouts/cephfs-with-standby", tool="list_storage")
    (problem,) = list_space_problems(answer)
    assert problem.startswith(
        'WARNING: Storage "vmpool" is 91% full. It shares its free space with storage "cephfs".'
    )
    assert "will be full in about 9 days if that continues" in problem
    assert find_dates(answer, "vmpool", "cephfs") == {9}


@pytest.mark.parametrize(("vm_disks", "findings"), [(600, 1), (400, 0)])
def test_ceph_gets_a_finding_once_one_of_its_storages_is_half_full(
    replay, step, vm_disks, findings
):
    state = fill_ceph(step, vm_disks, grow_nightly(46, 400))
    answer = replay(*state, state="ceph-layouts/cephfs-with-standby")
    assert len(list_space_problems(answer)) == findings


def test_an_emptier_storage_on_another_ceph_shares_no_date_and_has_no_finding(replay, step):
    external = set_row("/storage", "storage", "cephfs", monhost="192.0.2.50")
    state = fill_ceph(step, 600, grow_nightly(46, 400))
    steady = [set_history("vmpool", lambda _: (1000, 600), step, node=node) for node in NODES]
    answer = replay(
        *state,
        *chain(*steady),
        external,
        state="ceph-layouts/cephfs-with-standby",
        tool="list_storage",
    )
    assert (find_dates(answer, "vmpool"), find_dates(answer, "cephfs")) == ({None}, {10})
    assert not list_space_problems(answer)


def test_a_full_storage_shows_the_distant_date_of_a_sharer(replay, step):
    usages = {"local": grow_nightly(2, 100), "local-zfs": lambda _: 2000}
    state = share_space(lambda _: 200, usages, step)
    (problem,) = list_space_problems(replay(*state))
    assert '"local-zfs" on pve is 91% full.' in problem
    assert 'The usage of storage "local" grew' in problem
    assert 'Storage "local-zfs" will be full in about 100 days' in problem


@pytest.mark.parametrize("storage_type", ["nfs", "pbs"])
def test_a_server_on_zfs_gets_a_date_from_its_free_space(monkeypatch, step, storage_type):
    state = share_space(lambda age: 200 + 20 * count_nights(age), {"usb": lambda _: 600}, step)
    retype = set_row("/nodes/pve/storage", "storage", "usb", type=storage_type)
    (problem,) = list_space_problems(replay_host(monkeypatch, *state, retype))
    assert "in about 10 days" in problem
    assert OTHER_DATA in problem
    assert problem.endswith("Check on the storage's server what uses the space.")


@pytest.mark.parametrize(("days_since_weekend", "days"), list(enumerate([7, 7, 7, 4, 4, 4, 5])))
def test_a_loss_with_a_weekends_pause_is_lasting(replay, step, days_since_weekend, days):
    def media_at(age):
        nights = range(count_nights(age))
        return -40 * sum((night - days_since_weekend) % 7 > 1 for night in nights)

    answer = replay(*fill_rpool(step, media_at=media_at), tool="list_storage")
    assert find_dates(answer) == {days}  # after three nights in a row, their rate counts


def test_a_loss_on_every_other_night_is_lasting(replay, step):
    state = fill_rpool(step, media_at=lambda age: -40 * (count_nights(age) // 2))
    assert find_dates(replay(*state, tool="list_storage")) == {9}


def test_a_copy_does_not_bring_the_date_of_a_lasting_loss_forward(replay, step):
    nightly, copy = grow_nightly(10), copy_once(300, 5, 2.5)
    state = fill_rpool(step, media_at=lambda age: nightly(age) + copy(age))
    assert find_dates(replay(*state, tool="list_storage")) == {18}


@pytest.mark.parametrize("hours", [0.01, 24, 36])
@pytest.mark.parametrize("days_ago", [0, 0.5, 2.1, 2.5, 3])
def test_a_loss_that_took_up_to_36_hours_gives_no_date(replay, step, hours, days_ago):
    state = fill_rpool(step, media_at=copy_once(300, hours, days_ago))
    answer = replay(*state, tool="list_storage")
    assert not list_space_problems(answer)
    assert find_dates(answer) == {None}


def test_two_copies_give_no_date(replay, step):
    first, second = copy_once(150, 2, 4.5), copy_once(150, 2, 1.5)
    state = fill_rpool(step, media_at=lambda age: first(age) + second(age))
    assert not list_space_problems(replay(*state))


def expire(size, period, since):
    return lambda age: size * ((since - age) % period) / period


@pytest.mark.parametrize("days", [1, 2, 3, 4, 5, 7])
@pytest.mark.parametrize("phase", [0.1, 0.6, 0.95])
def test_free_space_that_keeps_coming_back_gives_no_finding(replay, step, days, phase):
    snapshots_at = expire(150, days * DAY, phase * days * DAY)
    assert not list_space_problems(replay(*fill_rpool(step, media_at=snapshots_at)))


def reach_a_new_peak(age):
    """Grow for a week, and end a little higher than in the earlier weeks."""
    return expire(150, WEEK, 6.9 * DAY)(age) + (20 if age < 6.9 * DAY else 0)


def test_a_weekly_cycle_of_the_free_space_has_no_finding_and_no_date(replay, step):
    answer = replay(*fill_rpool(step, media_at=reach_a_new_peak), tool="list_storage")
    assert not list_space_problems(answer)
    assert find_dates(answer) == {None}


def test_the_date_stands_without_the_month_that_shows_the_cycle(replay, step):
    state = fill_rpool(step, media_at=reach_a_new_peak)
    path = "/nodes/pve/storage/local-zfs/rrddata?timeframe=month"
    assert list_space_problems(replay(*state, set_response(path, None, 500, "got timeout")))


def test_backups_that_are_pruned_each_week_give_their_pool_no_finding(replay, step):
    assert not list_space_problems(replay(*fill_rpool(step, expire(150, WEEK, 6.6 * DAY))))


@pytest.mark.parametrize("call", [{}, {"tool": "list_storage"}, {"name": "100"}], ids=str)
def test_after_a_clean_up_the_date_comes_from_the_neighbours_own_usage(replay, step, call):
    state = fill_rpool(step, grow_nightly(20, 170), lambda age: 150 if age > 2 * DAY else 0)
    (problem,) = list_space_problems(replay(*state, **call))
    assert problem.startswith('NOTICE: Storage "local-zfs" on pve is 74% full')
    assert "in about 10 days" in problem


def test_a_storage_whose_own_growth_explains_the_date_is_not_excused(replay, step):
    usages = {"local-zfs": grow_nightly(18, 560), "local": lambda _: 170}
    state = share_space(lambda age: 200 + 21 * count_nights(age), usages, step)
    (problem,) = list_space_problems(replay(allocate("rpool", 78), *state, tool="list_storage"))
    assert "in about 9 days" in problem
    assert OTHER_DATA not in problem
    assert "Largest disks" in problem


@pytest.mark.parametrize(
    ("backups_at", "advice"),
    [(lambda _: 600, ZFS_ADVICE), (grow_nightly(20, 600), "Run du in the storage's directory")],
    ids=["other data grows", "the directory grows"],
)
def test_a_directory_gets_du_only_if_it_is_what_grows(replay, step, backups_at, advice):
    state = share_space(lambda age: 200 + 20 * count_nights(age), {"backup": backups_at}, step)
    (problem,) = list_space_problems(replay(allocate("tank", 78), *state))
    assert advice in problem


def test_directories_on_two_datasets_share_no_file_system(replay, step):
    usages = {"backup": lambda _: 600, "local": lambda _: 20}
    state = share_space(lambda age: 200 + 20 * count_nights(age), usages, step)
    on_tank = set_row("/storage", "storage", "local", path="/tank/vz")
    (problem,) = list_space_problems(replay(allocate("tank", 78), on_tank, *state))
    assert 'It shares its free space with storage "local".' in problem


@pytest.mark.parametrize(("percent", "findings"), [(50, 1), (49, 0)])
def test_a_half_allocated_pool_gets_a_finding_for_its_emptier_storages(
    replay, step, percent, findings
):
    usages = {"local": lambda _: 20, "local-zfs": lambda _: 90}
    state = share_space(lambda age: 200 + 40 * count_nights(age), usages, step)
    answer = replay(allocate("rpool", percent), *state, tool="list_storage")
    assert len(list_space_problems(answer)) == findings
    assert find_dates(answer) == {5}


def test_a_dataset_at_its_quota_passes_no_date_to_its_pool(replay, step):
    quota = set_history("local", lambda age: (200, 170 - 5 * count_nights(age)), step)
    answer = replay(*fill_rpool(step), *quota, tool="list_storage")
    (problem,) = list_space_problems(answer)
    assert "local-zfs" not in problem
    assert (find_dates(answer, "local"), find_dates(answer, "local-zfs")) == ({6}, {285})


def test_a_pool_passes_no_date_to_a_dataset_that_its_quota_limits(replay, step):
    quota = set_history("local", lambda _: (200, 170), step)
    answer = replay(*fill_rpool(step, media_at=grow_nightly(40)), *quota, tool="list_storage")
    assert (find_dates(answer, "local"), find_dates(answer, "local-zfs")) == ({None}, {4})


@pytest.mark.parametrize("hours", [0.1, 2, 5, 12, 26, 60])
def test_a_new_quota_gets_no_date_from_the_earlier_loss_of_its_pool(replay, step, hours):
    def figures_at(age):
        return (220 if age < hours * HOUR else 2170 + 10 * age / DAY), 170

    answer = replay(*set_history("local", figures_at, step), tool="list_storage")
    assert find_dates(answer, "local") == {None}


def test_an_upload_under_a_new_quota_does_not_continue_the_loss_of_its_pool(replay, step):
    def figures_at(age):
        return (220 if age < DAY else 2170 + 10 * age / DAY), (176 if age < HOUR else 170)

    assert not list_space_problems(replay(*set_history("local", figures_at, step)))


@pytest.mark.parametrize(
    "size_at",
    [lambda age: 220 + 0.5 * age / DAY, lambda age: 220 if age < DAY else 200],
    ids=["snapshots grow", "it was raised"],
)
def test_a_new_quota_is_recognised_although_the_size_has_changed_since(replay, step, size_at):
    def figures_at(age):
        return (size_at(age) if age < 2 * DAY else 2170 + 10 * age / DAY), 170

    assert not list_space_problems(replay(*set_history("local", figures_at, step)))


def test_a_new_quota_is_no_surge(replay, step):
    def figures_at(age):
        return (200 if age < 5 * HOUR else 3170 + 40 * age / DAY), 170

    assert not list_space_problems(replay(*set_history("local", figures_at, step)))


@pytest.mark.parametrize("hours", [0.1, 3, 7])
def test_a_lasting_loss_keeps_its_date_right_after_a_large_copy(replay, step, hours):
    nightly, copy = grow_nightly(40), copy_once(130, 0.1, hours / 24)
    state = fill_rpool(step, media_at=lambda age: nightly(age) + copy(age))
    (problem,) = list_space_problems(replay(*state))
    assert problem.startswith("WARNING")


def test_no_date_passes_between_the_local_storages_of_two_nodes(replay, step):
    usages = {"local": lambda _: 170, "local-zfs": lambda _: 560}
    state = (
        *share_space(lambda age: 200 + 40 * count_nights(age), usages, step, node="pve1"),
        *share_space(lambda _: 200, usages, step, node="pve2"),
    )
    answer = replay(*state, state="replication/healthy", tool="list_storage")
    rows = (row for row in answer.data["storages"] if row["storage"] == "local-zfs")
    dates = {row["nodes"][0]: row["full_in_days"] for row in rows}
    assert dates == {"pve1": 5, "pve2": None, "pve3": None}


def two_nights_at(age):
    return 170 - 80 * min(count_nights(age), 2)


def test_a_surge_of_other_data_has_the_figures_of_the_free_space(replay, step):
    (problem,) = list_space_problems(replay(*fill_rpool(step, media_at=two_nights_at, free=70)))
    assert "will be full within a day" in problem
    assert re.search(r"Its free space fell 161\.\d GiB in the last 2 days", problem)
    assert OTHER_DATA in problem


def test_a_surge_on_the_default_storage_names_the_root_disk(replay, step):
    root_disk = set_row("/nodes", "node", "pve", disk=170 * GIB, maxdisk=240 * GIB)
    (problem,) = list_space_problems(replay(*fill_rpool(step, two_nights_at, free=70), root_disk))
    assert 'It shares its free space with storage "local" and the root disk.' in problem
    assert "If its space runs out" in problem
    assert "the node cannot write its configuration" in problem


@pytest.mark.parametrize("percent", [78, 94], ids=["storages", "pool"])
def test_a_storage_that_is_too_full_for_a_date_does_not_hide_a_surge_beside_it(
    replay, step, percent
):
    root_disk = set_row("/nodes", "node", "pve", disk=70 * GIB, maxdisk=80 * GIB)
    state = fill_rpool(step, lambda age: 70 - 30 * min(count_nights(age), 2), free=10)
    answer = replay(*state, root_disk, allocate("rpool", percent))
    (problem,) = (line for line in list_section(answer, "Problems") if "full" in line)
    assert 'Storage "local-zfs" on pve is 98% full.' in problem
    assert (
        'The usage of storage "local" grew 60.0 GiB in the last 2 days. Storage "local" has only '
        "10.0 GiB free, and will be full within a day if that continues."
    ) in problem
    assert "If its space runs out" in problem
    assert "the node cannot write its configuration" in problem


@pytest.mark.parametrize("cleaned_up", [0, 100])
def test_a_surge_is_no_quota_if_its_second_night_is_larger(replay, step, cleaned_up):
    def free_at(age):
        return 70 + (0, 120, 200)[min(count_nights(age), 2)] - cleaned_up * (age > 4 * DAY)

    state = share_space(free_at, {"local-zfs": lambda _: 560}, step)
    (problem,) = list_space_problems(replay(*state))
    assert "will be full within a day" in problem


def test_the_date_of_an_idle_storage_leaves_the_finding_about_the_full_one(replay, step):
    usages = {"local": lambda age: 990 - 3 * age / DAY, "local-zfs": lambda _: 20}
    (problem,) = list_space_problems(
        replay(*share_space(lambda age: 10 + 3 * age / DAY, usages, step))
    )
    assert 'Storage "local-zfs" will be full in about 3 days' in problem
    assert "If its space runs out" in problem
    assert 'backups to storage "local" fail' in problem
    assert OTHER_DATA not in problem


def test_a_distant_date_is_no_comfort_for_a_storage_that_is_98_percent_full(replay, step):
    usages = {"local": lambda _: 20, "local-zfs": lambda age: 5000 - age / DAY}
    state = share_space(lambda age: 20 + age / DAY, usages, step)
    (problem,) = list_space_problems(replay(*state))
    assert "will be full" not in problem


def test_a_new_disk_does_not_hide_the_nightly_growth_of_a_thin_pool(monkeypatch, step):
    nightly, new_disk = grow_nightly(1, 80), copy_once(40, 1, 1.5)

    def figures_at(age):
        return 100, nightly(age) + new_disk(age)

    history = set_history("local-lvm", figures_at, step)
    answer = replay_host(monkeypatch, *history, tool="list_storage")
    assert find_dates(answer, "local-lvm") == {20}


def test_the_forecast_for_two_namespaces_of_a_fixed_size_needs_only_their_history(monkeypatch):
    def list_paths(daily_growth):
        histories = [
            *set_history(name, lambda age: (100, 70 - daily_growth * age / DAY), node="pve1")
            for name in ("pbs", "pbs-lab")
        ]
        call = build_recorded_call("backup-server/two-namespaces", 0, *histories)
        answer, replay = run_scenario(call, monkeypatch)
        assert len([line for line in answer.data["attention"] if "will be full" in line]) == (
            daily_growth > 0
        )
        return set(replay.source_by_path)

    assert list_paths(2) - list_paths(0) == {
        f"/nodes/pve1/storage/{name}/rrddata?timeframe=month" for name in ("pbs", "pbs-lab")
    }


def test_a_surge_on_another_pool_does_not_name_the_root_disk(replay, step):
    usages = {"backup": two_nights_at, "tank": lambda _: 560}
    state = share_space(lambda age: 240 - two_nights_at(age), usages, step)
    (problem,) = list_space_problems(replay(*state))
    assert "within a day" in problem
    assert "root disk" not in problem


def list_requested_paths(monkeypatch, state, *overrides, **call):
    scenario = build_recorded_call(state, -1, set_clock, *overrides, **call)
    return set(run_scenario(scenario, monkeypatch)[1].source_by_path)


def test_a_full_root_disk_has_no_history_to_request(monkeypatch):
    root_disk = set_row("/nodes", "node", "pve", disk=1900 * GIB, maxdisk=2100 * GIB)
    state = *fill_rpool(STEPS[0]), root_disk
    paths = list_requested_paths(monkeypatch, "zfs/healthy", *state, tool="list_infrastructure")
    assert not [path for path in paths if "/storage/root" in path]


def test_a_lookup_requests_no_history_for_a_second_directory_on_a_file_system(monkeypatch):
    state = [
        *set_history("local", lambda _: (100, 70)),
        *set_history("local-lvm", lambda _: (100, 70)),
        set_storage("local-lvm", type="dir"),
    ]
    paths = list_requested_paths(monkeypatch, STATE, *state, tool="list_machines", name="100")
    assert "/nodes/pve/storage/local-lvm/rrddata?timeframe=week" in paths
    assert "/nodes/pve/storage/local/rrddata?timeframe=week" not in paths
