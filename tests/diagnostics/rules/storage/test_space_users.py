"""Test that the overview says who has a storage's space from 85%. Sizes are in GiB."""

import re

import pytest

from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.overrides import (
    NODES,
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_storage,
)
from tests.support.replay import record_requests
from tests.support.running_vms import run_only_vms, silence_agents
from tests.support.scenarios import healthy_recording
from tests.support.shared_pools import allocate, replay_pools, share_space
from tests.support.storage_series import GIB, STEPS, replay_host, set_history
from tests.support.tasks import DAY

CONFIG = "/nodes/pve/qemu/100/config?current=1"
TEMPLATE_CONFIG = "/nodes/pve/qemu/900/config"
USERS = "Disks of unknown size"  # the first of the sentences
FAILURE = None, 500, "got timeout"


def fill(used, daily_growth=0):
    return set_history("local-lvm", lambda age: (1000, used - daily_growth * age / DAY))


def configure(storage):
    disks = {"scsi0": f"{storage}:vm-100-disk-0,size=900G", "unused0": f"{storage}:vm-100-disk-1"}
    return set_response(CONFIG, disks | {"parent": "before"})


def add_vms(ids, **fields):
    fields |= {"type": "qemu", "node": "pve", "status": "stopped"}
    return [set_resource(f"qemu/{vm_id}", vmid=vm_id, name="vm", **fields) for vm_id in ids]


def list_lines(answer, storage="local-lvm"):
    lines = answer.data["attention"] + answer.data["observations"]
    return [line for line in lines if f'"{storage}"' in line]


@pytest.fixture
def overview(monkeypatch):
    template = add_vms([900], template=1)
    return lambda *state: replay_host(monkeypatch, configure("local-lvm"), *template, *state)


@pytest.mark.parametrize(
    ("state", "beginning"),
    [(fill(850), "Storage"), (fill(870, 10), "NOTICE"), (fill(899, 20), "WARNING")],
    ids=["an observation", "a distant date", "a near date"],
)
def test_the_line_ends_with_the_sentences_of_the_warning_at_90_percent(overview, state, beginning):
    (warning,) = list_lines(overview(*fill(900)))
    sentences = warning[warning.index(USERS) : warning.index(" If vgs")]
    assert all(words in sentences for words in ("Largest disks", "snapshots", "Discard is off"))
    assert warning.count("Largest disks") == 1
    (line,) = list_lines(overview(*state))
    assert line.startswith(beginning)
    assert line.endswith(f". {sentences}")


QUIET_STATES = {
    "under 85%": fill(840, 10),
    "thick LVM": [*fill(870, 10), set_storage("local-lvm", type="lvm")],
    "no guest disks": [set_storage("local-lvm", type="dir", content="iso")],
    "over 30 guests": add_vms(range(500, 530)),
    "over 30 templates": add_vms(range(500, 530), template=1),
    "an earlier timeout": [delay_response("/nodes/pve/services", 60)],
    "an unreachable node": [
        set_row("/nodes", "node", "pve2", status="online"),
        set_response("/nodes/pve2/status", None, 595, "No route to host"),
    ],
    "a guest's configuration fails": [set_response(CONFIG, *FAILURE)],
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_the_line_stays_as_it_is_without_complete_evidence(overview, state):
    (line,) = list_lines(overview(*fill(870), *QUIET_STATES[state]))
    assert "% full" in line
    assert not any(words in line for words in (USERS, "Largest disks", "Discard", "allows no"))


@pytest.mark.parametrize(
    "fault", [set_response(TEMPLATE_CONFIG, *FAILURE), delay_response(TEMPLATE_CONFIG, 60)]
)
def test_a_remaining_configuration_that_fails_adds_neither_names_nor_a_gap(overview, fault):
    answer = overview(*fill(870), fault)
    assert "Largest disks" not in answer.text
    assert answer.data["not_seen"] == overview(*fill(870)).data["not_seen"]


def test_the_remaining_configurations_are_read_after_the_checks_inside_guests(
    overview, monkeypatch
):
    urls = record_requests(monkeypatch)
    overview(*fill(870))
    last_visit = max(n for n, url in enumerate(urls) if url.endswith("/status/current"))
    assert any(url.endswith(TEMPLATE_CONFIG) for url in urls[last_visit:])


def replay_rpool(monkeypatch, *state, backups=10, disks=870):
    usages = {"local": lambda _: backups, "local-zfs": lambda _: disks}
    space = allocate("rpool", 86), *share_space(lambda _: 130, usages, STEPS[0])
    metrics = set_response("/nodes/pve/rrddata?timeframe=hour", [])  # the recorded request failed
    answer = replay_pools(monkeypatch, *space, metrics, configure("local-zfs"), *state)
    (line,) = (line for line in list_lines(answer, "rpool") if "is 86% full" in line)
    return line


@pytest.mark.parametrize(
    ("backups", "disks", "count"), [(10, 870, 1), (2000, 870, 1), (10, 2000, 1), (870, 600, 0)]
)
def test_a_pools_finding_names_the_users_of_its_filling_storage_once(
    monkeypatch, backups, disks, count
):
    line = replay_rpool(monkeypatch, backups=backups, disks=disks)
    assert line.count("Largest disks by configured size, added up per machine: VM 100") == count


@pytest.mark.parametrize("backups", [10, 2000])
@pytest.mark.parametrize("content", ["backup", "iso", "images,backup"])
def test_a_finding_on_several_storages_says_which_one_has_the_disks(monkeypatch, backups, content):
    line = replay_rpool(monkeypatch, set_storage("local", content=content), backups=backups)
    assert re.search(rf'\. On storages? ("local", )?"local-zfs": {USERS}', line)


def test_a_failed_pool_gets_no_names(monkeypatch):
    failure = set_row("/nodes/pve/disks/zfs", "name", "rpool", health="SUSPENDED")
    assert "Largest disks" not in replay_rpool(monkeypatch, failure)


def test_a_guest_with_an_unknown_status_keeps_its_place_among_the_largest(overview):
    config = set_response("/nodes/pve/qemu/100/config", {"scsi0": "local-lvm:disk,size=900G"})
    unknown = set_resource("qemu/100", status="unknown")
    (line,) = list_lines(
        overview(*fill(920), config, unknown, set_response("/nodes/pve/qemu", *FAILURE))
    )
    assert "added up per machine: VM 100 (web) 900.0 GiB" in line


def test_no_remaining_configuration_is_requested_from_a_node_that_has_timed_out(
    overview, monkeypatch
):
    urls = record_requests(monkeypatch)
    hang = set_response("/nodes/pve/qemu/100/status/current", {})
    answer = overview(*fill(870), hang, delay_response("/nodes/pve/qemu/100/status/current", 60))
    assert "Largest disks" not in answer.text
    assert not any(url.endswith(TEMPLATE_CONFIG) for url in urls)


SHARED = {"shared": 1, "type": "nfs"}
FAILED_CONFIG = set_response("/nodes/pve2/qemu/300/config?current=1", *FAILURE)
RESTRICTED = set_row("/storage", "storage", "local", type="nfs", nodes="pve1,pve2")


@pytest.mark.parametrize(
    ("fields", "state", "gap"),
    [
        pytest.param(SHARED, [], "", id="all read"),
        pytest.param(SHARED, [PVE3_OFFLINE], "Guests on pve3", id="offline"),
        pytest.param(SHARED, [FAILED_CONFIG], "Some guests on pve2", id="a failed request"),
        pytest.param(SHARED, [PVE3_OFFLINE, RESTRICTED], "", id="not for the offline node"),
        pytest.param({}, [PVE3_OFFLINE], "", id="local"),
    ],
)
def test_the_largest_disks_say_which_possible_users_are_missing(ask, fields, state, gap):
    usage = {"total": 100 * GIB, "used": 92 * GIB, "avail": 8 * GIB}
    nodes = NODES if fields else NODES[:1]
    answer = ask(*(set_storage("local", node, **fields, **usage) for node in nodes), *state)
    (line,) = (line for line in list_lines(answer, "local") if "Largest disks" in line)
    assert re.findall(r"\. ([\w ]+) are not included\.", line) == ([gap] if gap else [])


def test_a_node_whose_containers_are_named_is_not_called_left_out(ask):
    fields = {"total": 100 * GIB, "used": 92 * GIB, "avail": 8 * GIB}
    vms = [
        set_resource(row["id"], status="unknown")
        for row in healthy_recording()["before"]["/cluster/resources"]["data"]
        if row["type"] == "qemu" and row["node"] == "pve1"
    ]
    no_report = set_row("/nodes", "node", "pve1", status="unknown")
    no_list = set_response("/nodes/pve1/qemu", *FAILURE)
    answer = ask(set_storage("local", "pve1", **fields), no_report, no_list, *vms)
    (line,) = (line for line in list_lines(answer, "local") if "Largest disks" in line)
    assert "CT 200" in line
    assert "Some guests on pve1 are not included." in line


def test_another_nodes_failed_configuration_leaves_the_line_as_it_is(ask):
    usage = set_storage("local", "pve1", total=100 * GIB, used=87 * GIB, avail=13 * GIB)
    assert "Largest disks" in ask(usage).text
    assert "Largest disks" not in ask(usage, FAILED_CONFIG).text


def test_no_remaining_configuration_is_requested_at_the_calls_deadline(ask, monkeypatch):
    usage = set_storage("local", "pve1", total=100 * GIB, used=87 * GIB, avail=13 * GIB)
    slow_status = delay_response("/nodes/pve1/qemu/102/status/current", 3.5)
    template = set_machine("qemu/103", status="stopped", template=1)
    urls = record_requests(monkeypatch)
    answer = ask(run_only_vms(4), template, usage, silence_agents(100, 101), slow_status)
    assert "is 87% full" in answer.text
    assert not any(url.endswith("/103/config") for url in urls)


def test_no_restart_is_advised_if_another_storage_of_the_pool_has_run_out(monkeypatch):
    free = 16 << 20
    line = replay_rpool(
        monkeypatch,
        set_storage("local", total=100 * GIB, used=100 * GIB - free, avail=free),
        set_storage("local-zfs", total=8 * free, used=7 * free, avail=free),
    )
    assert "Largest disks" in line
    assert "Discard" not in line


def empty_configs(recorded):
    for row in recorded["before"]["/cluster/resources"]["data"]:
        if "vmid" in row:
            for query in ("", "?current=1"):
                set_response(f"/nodes/pve/{row['id']}/config{query}", {})(recorded)


def test_a_storage_without_guests_gets_no_heading_for_them(monkeypatch):
    assert replay_rpool(monkeypatch, empty_configs).endswith("to see what uses the space.")
