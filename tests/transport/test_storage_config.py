"""Test that the restricted content types of Proxmox VE 9.3 count as images or rootdir."""

import pytest

from tests.support.changing_cluster import new_client
from tests.support.dead_mount import CALLS, DeadMountHost
from tests.support.overrides import set_storage
from tests.support.periods import list_section, replay_state

with_each_type = pytest.mark.parametrize("content", ["vm-vol", "vm-state", "ct-vol"])


def list_problems(patch, state, *overrides):
    answer = replay_state(patch, f"default-host/{state}", 4, *overrides, tool="list_storage")
    return list_section(answer, "Problems")


@with_each_type
def test_a_full_storage_is_reported_as_with_the_general_types(monkeypatch, content):
    problems = list_problems(
        monkeypatch, "thin-data-full", set_storage("local-lvm", content=content)
    )
    assert problems == list_problems(monkeypatch, "thin-data-full")
    assert problems[0].startswith('CRITICAL: Storage "local-lvm"')


def test_a_full_storage_for_isos_holds_no_guest_disks(monkeypatch):
    only_isos = set_storage("local-lvm", content="iso")
    problem = list_problems(monkeypatch, "thin-data-full", only_isos)[0]
    assert "It allows no guest disks." in problem


@with_each_type
def test_the_running_machines_on_an_inactive_storage_are_reported(monkeypatch, content):
    inactive = set_storage("local-lvm", content=content, active=0)
    problem = list_problems(monkeypatch, "healthy", inactive)[0]
    assert problem.startswith("CRITICAL: ")
    assert problem.endswith('running with disks on inactive storage "local-lvm".')


def test_the_content_field_keeps_the_words_of_proxmox(monkeypatch):
    DeadMountHost(set_storage("local-lvm", content="vm-vol,ct-vol")).start(monkeypatch)
    contents = {s.storage: s.content for s in new_client().get_all_storage().storages}
    assert contents["local-lvm"] == ("ct-vol", "vm-vol")


@with_each_type
def test_a_dead_mount_costs_new_servers_no_worker(monkeypatch, content):
    host = DeadMountHost(set_storage("usb", content=content))
    host.start(monkeypatch)
    host.fail("/storage($|[?]content=images,rootdir)")
    host.clock.sleep(60)
    for call in CALLS:
        call(new_client())
    assert host.hung == []
