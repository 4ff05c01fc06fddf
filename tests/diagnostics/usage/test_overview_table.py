"""Test the overview's section on storages, backups and IO wait. NOW is Thu 2026-12-17 19:03:20."""

from datetime import UTC, datetime
from functools import cache
from itertools import starmap
from urllib.parse import parse_qsl

import pytest

from src.text.times import DAY, HOUR, MINUTE
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import GIB
from tests.support.events import START, set_boot_time
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.overrides import (
    NODES,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    set_storage,
)
from tests.support.periods import list_section, replay_state
from tests.support.replay import normalize_path, record_requests
from tests.support.request_queues import limit_request_queues
from tests.support.rrd import UsageEpisode, build_node_metrics, build_rrd_rows
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import (
    TASK_LIST_PATH,
    add_backup_job,
    add_backup_task,
    add_task,
    forget_backups,
)

TITLE = "Storages, backups and IO wait over time"
STORAGE_CAVEAT = "A peak can be missing, and writes can fail with space left."
BACKUP_CAVEAT = "Tasks can be of different machines, and can wait for each other."
NODE_METRICS = {"cpu": 0.2, "maxcpu": 16, "mem": GIB, "maxmem": 4 * GIB, "disk": 1, "maxdisk": 2}
ROOT_DISK_SIZE = healthy_recording()["before"]["/nodes"]["data"][0]["maxdisk"]
NO_RRD_FILE = "RRD error: opening '/var/lib/rrdcached/db/{}': No such file or directory"


def at(text):
    """Return a time in December 2026. Example: 15T03:00."""
    return int(datetime.fromisoformat(f"2026-12-{text}").replace(tzinfo=UTC).timestamp())


def between(start, end, **values):
    return UsageEpisode(at(start), at(end), values or None)


def filled(start, end, used, total=100):
    """Return an episode of a storage, with its figures in GiB."""
    return between(start, end, used=used * GIB, total=total * GIB)


def set_rows(path, query, rows):
    return set_response(normalize_path(f"/nodes/{path}/rrddata?{query}"), rows)


def set_version(node, version):
    def override(recorded):
        status = ensure_response(recorded, f"/nodes/{node}/status")["data"]
        status["pveversion"] = f"pve-manager/{version}.2.11/14a22df35955d97d"

    return override


def build_node_rows(query, version, *episodes):
    metrics_at = build_node_metrics(NODE_METRICS, episodes, swing=0)
    return build_rrd_rows(metrics_at, dict(parse_qsl(query)), NOW, version)


build_steady_node_rows = cache(build_node_rows)


class Week:
    """The healthy cluster without backups, from Sunday 2026-12-13. Only pve1 has RRD data."""

    def __init__(self, ask, version):
        self.version = version
        self.timeframe = "week"
        self.overrides = [forget_backups, set_response("/version", {"version": f"{version}.2.11"})]
        self.overrides += [set_version(node, version) for node in NODES]
        self._ask = ask
        self.set_io_wait("pve1")

    def set_io_wait(self, node, *episodes):
        query = f"timeframe={self.timeframe}"
        build = build_node_rows if episodes else build_steady_node_rows
        self.overrides.append(set_rows(node, query, build(query, self.version, *episodes)))

    def add_storage(self, name, *episodes, used=50, total=100, nodes=("pve1",), **options):
        """Add a storage whose figures are in GiB. Several `nodes` make it shared."""
        figures = {"used": int(used * GIB), "total": int(total * GIB)}
        fields = {"content": "images", "shared": int(len(nodes) > 1)}
        kind = options.get("kind", "nfs")

        def metrics_at(moment):
            return next((e.values or {} for e in episodes if e.start < moment <= e.end), figures)

        query = f"timeframe={options.get('timeframe', self.timeframe)}&cf=MAX"
        version = options.get("version", self.version)
        rows = build_rrd_rows(metrics_at, dict(parse_qsl(query)), NOW, version)
        for node in nodes:
            resource = {"type": "storage", "storage": name, "node": node, "status": "available"}
            resource |= {"plugintype": kind, "disk": figures["used"], "maxdisk": figures["total"]}
            row = {"type": kind, "enabled": 1, "active": 1} | figures
            self.overrides += [
                set_resource(f"storage/{node}/{name}", **resource, **fields),
                set_row(f"/nodes/{node}/storage", "storage", name, **row, **fields),
                set_rows(f"{node}/storage/{name}", query, rows),
            ]

    def add_backup(self, start, minutes, node="pve1", **changes):
        changes = {"endtime": at(start) + minutes * MINUTE} | changes
        self.overrides.append(add_backup_task(at(start), 100, node=node, **changes))

    def add_nightly_backups(self, *durations, node="pve1"):
        for day, minutes in enumerate(durations, 14):
            self.add_backup(f"{day}T01:00", minutes, node)

    def ask(self, *overrides, since="2026-12-13", **arguments):
        return self._ask(*self.overrides, *overrides, since=since, **arguments)

    def read(self, *overrides, **arguments):
        return [line.strip() for line in list_section(self.ask(*overrides, **arguments), TITLE)]

    def read_column(self, *overrides, **arguments):
        lines = [line for line in self.read(*overrides, **arguments) if " | " in line]
        return [line.split(" | ")[1] for line in lines[1:]]


@pytest.fixture(params=[8, 9])
def week(request, ask):
    return Week(ask, request.param)


def storage_sentence(figures):
    return f"Storages peaked at these levels or higher: {figures}. {STORAGE_CAVEAT}"


def backup_sentence(figures):
    return f"Longest backup task on record: {figures}. {BACKUP_CAVEAT}"


def test_the_text_and_the_notes_have_the_sentences_and_the_table(week):
    full = filled("16T03:00", "16T05:00", 100)
    week.add_storage("backups", filled("15", "16", 84), full, used=82)
    week.add_storage("a-disk", used=31)
    week.add_nightly_backups(12, 64)
    week.add_backup("16T01:00", 41, status="job errors")
    week.add_nightly_backups(18, 17, 18, 17, node="pve2")
    week.set_io_wait("pve1", between("15", "18", iowait=0.08))
    answer = week.ask()
    entries = [
        storage_sentence(
            '"backups" on pve1 100% (peak first recorded Wed 03:00), "a-disk" on pve1 31%'
        ),
        backup_sentence("pve1 1 h 4 min (began Tue 01:00), pve2 18 min"),
        """Figures that varied:
  day | highest use of "backups" on pve1 | longest backup task on pve1 | average IO wait on pve1
  Sun 2026-12-13 | 82% | none on record | 0%
  Mon 2026-12-14 | 82% | 12 min | 0%
  Tue 2026-12-15 | 84% | 1 h 4 min | 8%
  Wed 2026-12-16 | 100% | 41 min (with errors) | 8%
  Thu 2026-12-17 | 82% | none on record | 8% | 00:00 to 19:03 only""",
    ]
    assert "\n- ".join([f"\n\n{TITLE}", *entries]) + "\n\n" in answer.text
    assert [note for note in answer.data["notes"] if note in entries] == entries


def test_steady_figures_have_no_time_and_no_table(week):
    week.add_storage("tank", filled("15", "16", 54))
    week.add_nightly_backups(20, 29, 20, 20)
    week.set_io_wait("pve1", between("15", "16", iowait=0.02))
    assert week.read() == [storage_sentence('"tank" on pve1 54%'), backup_sentence("pve1 29 min")]


def test_a_period_without_rows_or_backups_has_no_section(week):
    assert TITLE not in week.ask().text


def test_the_section_adds_no_finding_or_field(week):
    week.add_storage("tank")
    quiet = week.ask().data
    week.add_storage("tank", filled("15", "16", 100))
    full = week.ask().data
    assert {name for name in full if full[name] != quiet[name]} == {"notes"}


@pytest.mark.parametrize(
    ("usual", "highest", "has_varied"),
    [(80, 84, False), (80, 85, True), (87, 89, False), (88, 90, True), (94, 95, False)],
)
def test_a_storage_varies_by_5_points_or_by_2_from_90_percent(week, usual, highest, has_varied):
    week.add_storage("tank", filled("15", "16", highest), used=usual)
    text = "\n".join(week.read())
    assert f'"tank" on pve1 {highest}%' in text
    assert ("peak first recorded Tue 00:00" in text) is has_varied
    assert ("Figures that varied" in text) is has_varied


def test_the_time_is_that_of_the_first_row_with_the_percentage(week):
    week.add_storage("tank", filled("15", "15T06:00", 96.8), filled("15", "17", 97.2))
    assert week.read()[0] == storage_sentence('"tank" on pve1 97% (peak first recorded Tue 00:00)')


@pytest.mark.parametrize("since", ["2026-12-13", "2026-12-13 04:10"])
def test_a_storage_that_was_full_before_the_period_did_not_fill_at_its_start(week, since):
    week.add_storage("tank", filled("01", "15", 100))
    assert "100% (at the period's start)" in week.read(since=since)[0]


def test_a_storage_that_is_full_in_its_first_row_has_the_time_if_that_is_later(week):
    week.add_storage("tank", between("01", "14"), filled("14", "15", 100))
    assert "100% (peak first recorded Mon 00:00, no data for " in week.read()[0]


def test_under_three_lines_give_a_time_but_no_table(week):
    week.timeframe = "day"
    week.set_io_wait("pve1")
    week.add_storage("tank", filled("17T03:00", "17T03:30", 99))
    assert week.read(since="02:50", until="03:10") == [
        storage_sentence('"tank" on pve1 99% (peak first recorded 03:00)')
    ]


def test_the_present_usage_counts_only_if_the_period_reaches_the_present(week):
    week.add_storage("tank")
    now_full = set_storage("tank", "pve1", used=97 * GIB)
    assert week.read(now_full)[0] == storage_sentence(
        '"tank" on pve1 97% (peak first recorded 19:03)'
    )
    assert week.read_column(now_full) == ["50%"] * 4 + ["97%"]
    assert week.read(now_full, until="1m") == [storage_sentence('"tank" on pve1 50%')]


def test_a_storage_without_recent_rows_is_not_said_to_have_filled_just_now(week):
    week.add_storage("tank", between("14", "18"))
    sentence = week.read(set_storage("tank", "pve1", used=97 * GIB))[0]
    assert "97% (peak first recorded 19:03, no data for " in sentence


def test_a_row_with_an_enlargement_gives_only_a_lower_bound(week):
    before = filled("01", "15T04:10", 50)
    week.add_storage("tank", filled("15T03:00", "15T03:10", 45, 50), before, used=50)
    assert week.read() == [storage_sentence('"tank" on pve1 50%')]


def test_a_peak_of_hours_can_be_missing_if_another_dataset_filled_the_pool(ask):
    week = Week(ask, 8)
    week.add_storage("tank", filled("15T03:10", "15T05:40", 45, total=45), used=45)
    (sentence,) = week.read()
    assert '"tank" on pve1 45%. A peak can be missing' in sentence


def test_a_pool_that_was_enlarged_and_trimmed_keeps_its_earlier_rows(week):
    week.add_storage("thin", filled("01", "16", 99), used=40, total=400, kind="lvmthin")
    assert week.read()[0] == storage_sentence(
        '"thin" on pve1 99% of 100.0 GiB (at the period\'s start)'
    )
    assert week.read_column() == ["99% of 100.0 GiB"] * 3 + ["10% of 400.0 GiB"] * 2


@pytest.mark.parametrize(("size", "figure"), [(110, "50%"), (111, "50% of 100.0 GiB")])
def test_the_size_is_given_if_the_present_one_differs_by_over_a_tenth(week, size, figure):
    week.add_storage("tank")
    resized = set_storage("tank", "pve1", total=size * GIB)
    assert week.read(resized, until="2026-12-16") == [storage_sentence(f'"tank" on pve1 {figure}')]


@pytest.mark.parametrize(
    ("name", "kind", "has_size"),
    [("usb", "dir", True), ("local", "dir", False), ("nas2", "nfs", False)],
)
def test_a_directory_with_the_root_disks_size_has_its_size(week, name, kind, has_size):
    size = ROOT_DISK_SIZE / GIB
    week.add_storage(name, used=size / 2, total=size, kind=kind)
    figure = f"50% of {size:.1f} GiB" if has_size else "50%"
    assert week.read() == [storage_sentence(f'"{name}" on pve1 {figure}')]


@pytest.mark.parametrize("is_on_root_disk_now", [True, False])
def test_the_root_disks_size_counts_then_and_now(week, is_on_root_disk_now):
    """The two sizes differ by under a tenth, as those of a ZFS root pool do over time."""
    root, other = ROOT_DISK_SIZE / GIB, 1.05 * ROOT_DISK_SIZE / GIB
    then, now = (other, root) if is_on_root_disk_now else (root, other)
    past = filled("01", "16", 0.52 * then, then)
    week.add_storage("usb", past, used=now / 2, total=now, kind="dir")
    assert week.read() == [storage_sentence(f'"usb" on pve1 52% of {then:.1f} GiB')]


def test_a_joined_line_keeps_the_reason_of_each_column(week):
    week.add_storage("tank", filled("14", "15", 70), between("15", "17"))
    week.add_backup("14T01:00", 10)
    week.add_backup("17T01:00", 30)
    assert "Tue 2026-12-15 to Wed 2026-12-16 | no data | none on record" in week.read()


def test_a_time_without_rows_is_named_and_its_lines_are_joined(week):
    week.add_storage("tank", filled("14", "15", 70), between("15", "17"))
    assert week.read(until="2026-12-17 18:00") == [
        storage_sentence(
            '"tank" on pve1 70% (peak first recorded Mon 00:00, no data for 42% of the period)'
        ),
        "Figures that varied:",
        'day | highest use of "tank" on pve1',
        "Sun 2026-12-13 | 50%",
        "Mon 2026-12-14 | 70%",
        "Tue 2026-12-15 to Wed 2026-12-16 | no data",
        "Thu 2026-12-17 | 50% | 00:00 to 18:00 only",
    ]


def list_storage_requests(urls):
    return [url.partition("/nodes/")[2] for url in urls if "/storage/" in url and "cf=MAX" in url]


def test_a_period_sends_one_request_for_each_storage_with_a_size(week, monkeypatch):
    week.add_storage("share", nodes=NODES)
    week.add_storage("luns", used=0, total=0, kind="iscsi")
    urls = record_requests(monkeypatch)
    week.ask(since=None)
    assert list_storage_requests(urls) == []
    text = week.ask().text
    storages = [f"{node}/storage/local" for node in NODES] + [
        "pve1/storage/nas",
        "pve1/storage/share",
    ]
    assert list_storage_requests(urls) == [f"{s}/rrddata?timeframe=week&cf=MAX" for s in storages]
    assert "shared-lvm" not in text
    assert "luns" not in text


def test_the_year_of_an_inactive_storage_is_not_requested(week, monkeypatch):
    week.add_storage("usb", timeframe="year")
    urls = record_requests(monkeypatch)
    answer = week.ask(set_storage("usb", "pve1", active=0, total=0, used=0), since="40d")
    requests = list_storage_requests(urls)
    assert "pve1/storage/local/rrddata?timeframe=year&cf=MAX" in requests
    assert not any("/usb/" in request for request in requests)
    assert (
        'past usage of storage "usb" on pve1: inactive, so only a period within the last 30 days '
        "can be read"
    ) in answer.data["not_seen"]


def test_the_last_30_days_of_an_inactive_storage_are_read(week):
    week.add_storage("usb", between("10", "18"), timeframe="month")
    lines = week.read(set_storage("usb", "pve1", active=0, total=0, used=0), since="30d")
    assert '"usb" on pve1 50% (no data for ' in lines[0]


def set_uptime(node, days):
    return set_row("/nodes", "node", node, uptime=days * DAY)


def hang_node(node):
    paths = ("lxc", "qemu", "storage", "disks/zfs")
    return [delay_response(f"/nodes/{node}/{path}", 3600) for path in paths]


@pytest.mark.parametrize(
    ("overrides", "node"),
    [
        ([], "pve3"),
        ([set_storage("share", "pve3", active=0, total=0, used=0)], "pve2"),
        ([PVE3_OFFLINE], "pve2"),
        (hang_node("pve3"), "pve2"),
        ([delay_response("/nodes/pve3/services", 3600)], "pve2"),
        (
            [
                *(set_storage("share", node, active=0, total=0, used=0) for node in NODES[:2]),
                delay_response("/nodes/pve3/storage", 3600),
            ],
            "pve3",
        ),
        ([set_storage("share", node, active=0, total=0, used=0) for node in NODES], "pve3"),
    ],
    ids=[
        "longest uptime",
        "inactive",
        "offline",
        "hung",
        "slow",
        "slow but active",
        "inactive everywhere",
    ],
)
def test_a_shared_storage_is_read_from_the_node_that_knows_most(week, overrides, node):
    week.add_storage("share", nodes=NODES)
    lines = week.read(set_uptime("pve2", 40), set_uptime("pve3", 50), *overrides)
    assert lines == [storage_sentence(f'"share" on {node} 50%')]


@pytest.mark.parametrize(
    ("version", "since", "timeframe"),
    [(8, "65m", "hour"), (9, "65m", "day"), (8, "8d", "week"), (9, "8d", "month")],
)
def test_the_timeframe_reaches_the_start_on_the_nodes_own_version(week, version, since, timeframe):
    week.add_storage("tank", nodes=["pve2"], version=version, timeframe=timeframe)
    lines = week.read(set_version("pve2", version), since=since)
    assert lines[0] == storage_sentence('"tank" on pve2 50%')


def test_a_storage_with_coarser_rows_than_the_period_says_by_how_much(ask):
    week = Week(ask, 9)
    week.add_storage("new", filled("15T23:30", "16", 80))
    week.add_storage("old", filled("15T04:00", "15T05:00", 70), nodes=["pve2"], version=8)
    answer = week.ask(set_version("pve2", 8))
    assert "Usage has a resolution of 30 min." in answer.text
    assert list_section(answer, TITLE)[:2] == [
        storage_sentence(
            '"new" on pve1 80% (peak first recorded Tue 23:30), '
            '"old" on pve2 70% (peak first recorded Tue 03:00)'
        ),
        'For "old" on pve2, times and the edges of the period can be off by up to 3 h.',
    ]


def test_no_line_is_finer_than_the_rows_of_a_storage(ask):
    week = Week(ask, 9)
    week.timeframe = "day"
    week.set_io_wait("pve1")
    week.add_storage("old", filled("17T17:00", "17T17:30", 70), nodes=["pve2"], version=8)
    column = week.read_column(set_version("pve2", 8), since="16:00", until="19:00")
    assert column == ["50%", "70%", "50%"]


def test_storages_that_fail_in_different_ways_have_their_own_reasons(week):
    def fail(name, **response):
        path = normalize_path(f"/nodes/pve2/storage/{name}/rrddata?timeframe=week&cf=MAX")
        return lambda recorded: recorded["before"].update({path: response})

    week.add_storage("usb", nodes=["pve2"])
    late = fail("local", status=200, hangs=True)
    answer = week.ask(late, fail("usb", status=0, error="[Errno 113] No route to host"))
    assert 'past usage of storage "local" on pve2: no response in time' in answer.data["not_seen"]
    assert any(gap.startswith('past usage of storage "usb" on') for gap in answer.data["not_seen"])


def test_a_storage_without_rows_or_a_response_is_not_checked(week):
    week.add_storage("fresh", between("01", "18"))
    week.add_storage("local")
    errors = [
        set_response(
            normalize_path(f"/nodes/pve2/storage/{name}/rrddata?timeframe=week&cf=MAX"),
            None,
            500,
            NO_RRD_FILE.format(name),
        )
        for name in ("local", "usb")
    ]
    week.add_storage("usb", nodes=["pve2"])
    answer = week.ask(PVE3_OFFLINE, *errors)
    gaps = [line for line in answer.data["not_seen"] if "past usage of storage" in line]
    assert len(gaps) == 3
    assert 'past usage of storages "fresh", "nas" on pve1: no data for this period' in gaps
    assert any('storages "local", "usb" on pve2: ' in gap and "RRD error" in gap for gap in gaps)
    assert any('storage "local"' in gap and gap.endswith(" on pve3: offline") for gap in gaps)
    assert list_section(answer, TITLE) == [storage_sentence('"local" on pve1 50%')]


def list_as_disabled(name, content, nodes=NODES):
    """A node lists every storage that the token can see, also those that it has not enabled."""
    row = {"type": "dir", "content": content, "enabled": 0, "active": 0, "total": 0, "used": 0}
    return [set_row(f"/nodes/{node}/storage", "storage", name, **row) for node in nodes]


def list_gaps_about(answer, name):
    return [gap for gap in answer.data["not_seen"] if f'"{name}"' in gap]


def test_a_disabled_storage_for_backups_is_not_checked(week):
    answer = week.ask(*list_as_disabled("usb", "iso,backup"))
    assert list_gaps_about(answer, "usb") == [
        'past usage of storage "usb": disabled, or restricted to other nodes'
    ]


def test_a_disabled_storage_for_guest_disks_is_no_gap(week):
    answer = week.ask(*list_as_disabled("local-lvm", "images,rootdir"))
    assert list_gaps_about(answer, "local-lvm") == []


def test_a_storage_that_the_token_cannot_see_is_no_gap(week):
    def hide(recorded):
        rows = ensure_response(recorded, "/cluster/resources")["data"]
        rows[:] = [row for row in rows if row.get("storage") != "usb"]

    job = add_backup_job(at("17T01:00"), storage="usb")
    assert list_gaps_about(week.ask(job, hide), "usb") == []


def test_a_storage_of_one_node_is_not_called_disabled(week):
    week.add_storage("usb", nodes=["pve3"])
    elsewhere = list_as_disabled("usb", "backup", NODES[:2])
    assert list_gaps_about(week.ask(*elsewhere), "usb") == []
    (gap,) = list_gaps_about(week.ask(*elsewhere, PVE3_OFFLINE), "usb")
    assert gap.endswith(" on pve3: offline")


def test_each_kind_has_three_columns_and_a_sentence_names_the_others(week):
    for number in range(12):
        week.add_storage(f"s{number}", filled("15", "16", 60 + number))
    week.add_nightly_backups(5, 30, 30)
    sentence, _, _, heading, *_, others = week.read()
    assert sentence.startswith('Storages peaked at these levels or higher: "s11" on pve1 71% (peak')
    assert '"s2" on pve1 62% (peak first recorded Tue 00:00) and 2 more. ' in sentence
    columns = [f'highest use of "s{number}" on pve1' for number in reversed(range(12))]
    assert heading == " | ".join(["day", *columns[:3], "longest backup task on pve1"])
    assert others == f"These varied too, but have no column: {', '.join(columns[3:])}."


@pytest.mark.parametrize(
    ("durations", "has_varied"),
    [((20, 30), True), ((20, 29), False), ((1, 6), True), ((1, 5), False), ((60,), False)],
)
def test_backups_vary_by_a_half_and_by_5_minutes(week, durations, has_varied):
    week.add_nightly_backups(*durations)
    text = "\n".join(week.read())
    assert ("(began Tue 01:00)" in text) is ("Figures that varied" in text) is has_varied


def test_a_task_counts_for_the_line_in_which_it_began_or_for_the_first(week):
    week.add_backup("12T01:00", 600)
    week.add_backup("12T23:30", 45)
    week.add_backup("15T01:00", 3, id="100")
    week.add_backup("15T23:00", 120)
    assert week.read() == [
        backup_sentence("pve1 2 h (began Tue 23:00)"),
        "Figures that varied:",
        "day | longest backup task on pve1",
        "Sun 2026-12-13 | 45 min (began Sat 23:30)",
        "Mon 2026-12-14 | none on record",
        "Tue 2026-12-15 | 2 h (began 23:00)",
        "Wed 2026-12-16 00:00 to Thu 2026-12-17 19:03 | none on record",
        "A backup task counts only for the line in which it began.",
    ]


def test_a_task_that_began_at_midnight_did_not_run_on_the_day_before(week):
    week.add_backup("15T00:00", 10)
    week.add_backup("17T00:00", 30)
    assert "A backup task counts only for the line in which it began." not in week.read()


def test_tasks_that_began_at_different_times_of_day_say_when(week):
    week.add_nightly_backups(20, 20, 20)
    week.add_backup("15T12:30", 56, status="job errors")
    assert week.read_column()[1:4] == [
        "20 min (began 01:00)",
        "56 min (began 12:30, with errors)",
        "20 min (began 01:00)",
    ]


@pytest.mark.parametrize(
    "starts",
    [
        ["14T01:00:01", "15T01:00:09", "16T01:01:30"],
        ["13T23:59:02", "15T00:00:10", "16T23:59:04"],
    ],
    ids=["delayed", "delayed past midnight"],
)
def test_the_runs_of_one_job_do_not_say_when_they_began(week, starts):
    for start, minutes in zip(starts, (10, 30, 30), strict=True):
        week.add_backup(start, minutes)
    assert [cell for cell in week.read_column() if "min" in cell] == ["10 min", "30 min", "30 min"]


@pytest.mark.parametrize(
    ("shift", "cell"),
    [(HOUR, "30 min"), (0, "30 min"), (2 * HOUR, "30 min (began 04:00)")],
    ids=["local schedule", "schedule in UTC", "another time"],
)
def test_the_end_of_summer_time_gives_a_job_no_other_time_of_day(week, shift, cell):
    clock = {"timezone": "Europe/Paris", "time": NOW, "localtime": NOW + HOUR}
    clocks = [set_response(f"/nodes/{node}/time", clock) for node in NODES]
    summer = int(datetime(2026, 10, 23, 1, tzinfo=UTC).timestamp())
    winter = summer + 4 * DAY + shift
    for start, minutes in ((summer, 10), (winter, 30)):
        week.overrides.append(add_backup_task(start, 100, endtime=start + minutes * MINUTE))
    assert week.read_column(*clocks, since="2026-10-23", until="2026-10-27")[-1] == cell


def test_a_line_of_an_hour_does_not_repeat_its_time(ask):
    week = Week(ask, 9)
    week.add_backup("17T15:00", 10)
    week.add_backup("17T17:00", 30)
    column = week.read_column(since="15:00", until="19:00")
    assert column == ["10 min", "none on record", "30 min", "none on record"]


def test_a_running_task_is_marked_and_varies_only_by_being_longer(week):
    def run_since(start):
        log = [{"n": 1, "t": "INFO: starting new backup job: vzdump --all 1 --storage nas"}]
        row = {"upid": f"UPID:pve1:{at(start)}:vzdump::root@pam:", "node": "pve1", "id": ""}
        return add_task(row | {"type": "vzdump", "user": "root@pam", "starttime": at(start)}, log)

    week.add_nightly_backups(30, 30, 30)
    assert week.read(run_since("17T19:00")) == [backup_sentence("pve1 30 min")]
    assert week.read(run_since("17T17:00"))[0] == backup_sentence(
        "pve1 2 h 3 min (began 17:00, still running)"
    )
    assert week.read_column(run_since("17T17:00"))[-1] == "2 h 3 min (began 17:00, still running)"


@pytest.mark.parametrize(
    "status", ["unexpected status", "unable to get last line from task log - "]
)
def test_a_task_that_died_with_its_node_has_no_duration(week, status):
    week.add_nightly_backups(10, 30)
    week.add_backup("16T01:00", 420, status=status)
    week.overrides.append(set_boot_time(at("16T07:59") - START))
    assert week.read()[0] == backup_sentence("pve1 30 min (began Tue 01:00)")
    assert week.read_column() == ["none on record", "10 min", "30 min", "no data", "none on record"]


@pytest.mark.parametrize("boot", ["13T12:00", "16T08:01"])
def test_a_task_that_was_killed_on_a_running_node_has_its_duration(week, boot):
    week.add_nightly_backups(10, 30)
    week.add_backup("16T01:00", 420, status="unexpected status")
    assert week.read(set_boot_time(at(boot) - START))[0] == backup_sentence(
        "pve1 7 h (began Wed 01:00, with errors)"
    )


def test_a_task_that_ended_after_a_time_without_rows_may_have_ended_earlier(week):
    week.set_io_wait("pve1", between("15T21:00", "16T09:00"))
    week.add_nightly_backups(10, 10, 485, 10)
    assert week.read()[0] == backup_sentence(
        "pve1 8 h 5 min (began Wed 01:00, may have ended earlier)"
    )
    assert week.read_column()[1:4] == ["10 min", "10 min", "8 h 5 min (may have ended earlier)"]


def test_a_task_that_may_have_ended_earlier_is_no_lower_bound(week):
    week.set_io_wait("pve1", between("15T21:00", "16T09:00"))
    week.add_backup("16T01:00", 485)
    week.add_backup("17T01:00", 10)
    column = week.read_column(forget_tasks_before(at("16T00:30")))
    assert column == ["no data", "8 h 5 min (may have ended earlier)", "10 min"]


@pytest.mark.parametrize("since", ["2026-12-15 12:00", "2026-12-16"], ids=["some rows", "no row"])
def test_a_task_may_have_ended_earlier_if_the_period_ends_without_rows(week, since):
    week.set_io_wait("pve1", between("15T21:00", "16T12:00"))
    week.add_backup("16T01:00", 665)
    lines = week.read(since=since, until="2026-12-16 09:00")
    assert lines == [backup_sentence("pve1 11 h (may have ended earlier)")]


@pytest.mark.parametrize(
    ("without_rows", "start", "figure"),
    [
        (("15T21:00", "16T19:30"), "15T23:30", "pve1 20 h (may have ended earlier)"),
        (("15T12:00", "16T01:00"), "15T14:00", "pve1 20 h"),
    ],
    ids=["no rows until its end", "the rows resume before its end"],
)
def test_the_rows_after_the_period_count_for_a_later_end(week, without_rows, start, figure):
    week.set_io_wait("pve1", between(*without_rows))
    week.add_backup(start, 1200)
    assert week.read(until="2026-12-15") == [backup_sentence(figure)]


@pytest.mark.parametrize(
    "times_off",
    [
        [("01", "16T00:58")],
        [("16T01:42", "18")],
        [("01", "16T00:58"), ("16T01:42", "18")],
    ],
    ids=["woken", "shut down", "both"],
)
def test_a_host_that_runs_only_for_its_backup_gets_no_remark(week, times_off):
    week.set_io_wait("pve1", *starmap(between, times_off))
    week.add_backup("16T01:00", 40)
    assert week.read() == [backup_sentence("pve1 40 min")]


@pytest.mark.parametrize(
    ("start", "period"),
    [
        ("12T15:10", {}),
        ("17T10:02", {}),
        ("14T23:00", {"until": "2026-12-14"}),
    ],
    ids=["in the first row", "in the newest row", "after the period"],
)
def test_a_task_that_ended_at_an_edge_of_the_period_gets_no_remark(week, start, period):
    week.add_backup(start, 540)
    assert week.read(**period) == [backup_sentence("pve1 9 h")]


@pytest.mark.parametrize("response", [([], 200), (None, 500)], ids=["empty", "failed"])
def test_a_task_gets_no_remark_if_the_nodes_rows_are_unknown(week, response):
    week.add_backup("16T01:00", 540)
    unread = set_response("/nodes/pve1/rrddata?timeframe=week", *response)
    assert week.read(unread) == [backup_sentence("pve1 9 h")]


def test_a_hung_backup_that_was_stopped_is_the_longest(monkeypatch):
    state = "long-backups/hung-stopped-again"
    answer = replay_state(monkeypatch, state, tool="list_infrastructure", since="25d")
    assert "Longest backup task on record: pve 21 days (began " in answer.text


def forget_tasks_before(time):
    """Fill the task list of pve1, so that the node may have discarded older tasks."""

    def override(recorded):
        row = {"node": "pve1", "type": "vncproxy", "id": "100", "user": "root@pam", "status": "OK"}
        row |= {"starttime": time, "endtime": time}
        upid = f"UPID:pve1:00000000:{{:08X}}:{time:08X}:vncproxy:100:root@pam:"
        rows = ensure_response(recorded, TASK_LIST_PATH.format("pve1"))["data"]
        rows += [row | {"upid": upid.format(number)} for number in range(800)]

    return override


def test_forgotten_tasks_leave_no_data_or_a_lower_bound(week):
    week.add_backup("15T14:00", 2)
    week.add_backup("16T01:00", 30)
    forgotten = forget_tasks_before(at("15T12:00"))
    assert week.read(forgotten) == [backup_sentence("pve1 30 min")]
    week.add_backup("17T01:00", 60)
    assert week.read_column(forgotten) == [
        "no data",
        "at least 2 min (began 14:00)",
        "30 min (began 01:00)",
        "1 h (began 01:00)",
    ]


def test_the_nights_before_a_node_joined_its_cluster_have_no_data(week):
    time = at("15T12:00")
    join = {"upid": f"UPID:pve1:{time}:clusterjoin::root@pam:", "node": "pve1", "id": ""}
    join |= {"type": "clusterjoin", "user": "root@pam", "status": "OK"}
    week.add_nightly_backups(10, 10, 10, 30)
    column = week.read_column(add_task(join | {"starttime": time, "endtime": time + 20}, []))
    assert column == ["no data", "10 min", "30 min"]


def test_unread_tasks_leave_no_data(week):
    week.add_backup("16T01:00", 10)
    week.add_backup("17T01:00", 30)
    week.add_backup("15T01:00", 5, id="100")
    unread = set_response(TASK_LIST_PATH.format("pve1"), None, 500)
    assert week.read_column(unread) == ["no data", "at least 5 min", "10 min", "30 min"]


def test_an_offline_node_has_only_the_longest_of_its_known_tasks(week):
    week.add_nightly_backups(5, 10, 60, node="pve3")
    assert week.read(PVE3_OFFLINE) == [backup_sentence("pve3 1 h")]


def test_the_durations_need_no_log(week):
    def lose_logs(recorded):
        for path, response in recorded["before"].items():
            if path.endswith("/log"):
                response |= {"status": 500, "data": None}

    week.add_nightly_backups(10, 30, 30, 30)
    assert week.read_column(lose_logs)[1:] == ["10 min", "30 min", "30 min", "30 min"]


@pytest.mark.parametrize(("io_wait", "has_column"), [(0.02, False), (0.03, True)])
def test_the_io_wait_varies_by_3_points(week, io_wait, has_column):
    week.set_io_wait("pve1", between("15", "16", iowait=io_wait))
    assert week.read_column() == (["0%", "0%", "3%", "0%", "0%"] if has_column else [])


def test_the_io_wait_of_lines_under_a_day_does_not_count(week):
    week.set_io_wait("pve1", between("16", "16T06:00", iowait=0.4))
    assert week.read(since="2026-12-15") == []


@pytest.mark.parametrize(("hours", "has_column"), [(15, False), (18, True)])
def test_the_io_wait_of_a_day_needs_18_hours_of_data(week, hours, has_column):
    gap = UsageEpisode(at("15") + hours * HOUR, at("16"), None)
    week.set_io_wait("pve1", between("15", "16", iowait=0.2), gap)
    column = ["0%", "0%", "20% (data for only 18 h)", "0%", "0%"]
    assert week.read_column() == (column if has_column else [])


def test_the_first_line_has_the_io_wait_of_a_row_that_began_before_the_period(ask):
    week = Week(ask, 8)
    week.timeframe = "year"
    thursday = at("17") - 77 * DAY  # 2026-10-01
    week.set_io_wait("pve1", UsageEpisode(thursday, thursday + 7 * DAY, {"iowait": 0.08}))
    assert week.read_column(since="2026-10-03", until="2026-10-20") == ["8%", "0%", "0%"]


def test_a_list_of_machines_points_to_the_overview(ask):
    gap = "- how full the storages were in this period: call list_infrastructure with the same"
    assert gap in ask(tool="list_machines", since="1h").text
    assert gap not in ask(tool="list_machines").text + ask(since="1h").text


def test_the_requests_displace_nothing_on_a_slow_link_beside_a_hung_node(ask, monkeypatch):
    week = Week(ask, 9)
    for number in range(4):
        week.add_storage(f"share{number}", nodes=NODES)

    def call():
        cluster = ChangingCluster(healthy_recording(*week.overrides, *hang_node("pve3")))
        cluster.start(monkeypatch)
        limit_request_queues(monkeypatch, cluster.clock)
        return new_client().get_overview(since="2026-12-14"), cluster.clock.now

    monkeypatch.setattr("tests.support.replay.ROUND_TRIP_SECONDS", 0.3)
    overview, seconds = call()
    monkeypatch.setattr("src.reports.infrastructure.report.fetch_figures_over_time", lambda *_: [])
    without, seconds_without = call()
    assert sum(note.count(" on pve1 50%") for note in overview.notes) == 4
    assert (overview.attention, overview.done) == (without.attention, without.done)
    added_gaps = set(overview.not_seen) - set(without.not_seen)
    assert set(without.not_seen) <= set(overview.not_seen)
    assert all(gap.startswith("past usage of storage") for gap in added_gaps)
    assert 'past usage of storage "local" on pve3: the node does not respond' in added_gaps
    assert seconds - seconds_without == pytest.approx(3 * 0.3)  # pve1 has six, two at a time
