"""Test what a lookup says about file cache, KVM, bind mounts, removed storages and hidden tasks."""

import pytest

from tests.support.events import add_task_at, forget_tasks_before
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import list_section
from tests.support.scenarios import NOW

SIZE = 4000 << 20
FILE_CACHE = "can include its file cache"
EMULATED = "KVM hardware virtualization is off"
REMOVED_STORAGE = set_vm_disks("qemu/100", "gone")


def look_up(ask, *overrides, name="100"):
    return ask(*overrides, tool="list_machines", name=name)


def revoke(privilege):
    def override(recorded):
        for privileges in ensure_response(recorded, "/access/permissions")["data"].values():
            privileges.pop(privilege, None)

    return override


def use_memory(percent, ostype="l26", on_node=105, vm="qemu/100"):
    figures = {"mem": SIZE * percent // 100, "memhost": SIZE * on_node // 100}
    return (
        set_machine(vm, maxmem=SIZE, **figures),
        set_response(f"/nodes/pve1/{vm}/config?current=1", {"ostype": ostype}),
    )


@pytest.mark.parametrize(("percent", "count"), [(79, 0), (80, 1), (100, 1)])
def test_a_linux_vms_high_memory_usage_can_be_file_cache(ask, percent, count):
    answer = look_up(ask, *use_memory(percent))
    assert (
        answer.text.count(FILE_CACHE) == " ".join(answer.data["notes"]).count(FILE_CACHE) == count
    )


def test_a_windows_vm_gets_no_note_on_file_cache(ask):
    assert FILE_CACHE not in look_up(ask, *use_memory(92, "win11")).text


@pytest.mark.parametrize(("percent", "on_node"), [(92, 92), (102, 0)])
def test_the_memory_of_a_process_gets_no_note_on_file_cache(ask, percent, on_node):
    text = look_up(ask, *use_memory(percent, on_node=on_node)).text
    assert "its process uses" in text
    assert FILE_CACHE not in text


@pytest.mark.parametrize(("name", "count"), [("100 112 200", 1), ("100 112 200 300", 0)])
def test_only_a_list_of_up_to_three_has_the_note_on_file_cache(ask, name, count):
    answer = look_up(ask, *use_memory(92), *use_memory(92, vm="qemu/112"), name=name)
    assert answer.text.count(FILE_CACHE) == count


def explain_disk_wait(ask, mounts, other_storage="shared-lvm"):
    """Let CT 200 wait for its disks, while VM 100 on its node and VM 300 on another are busy."""
    rows = [
        {"id": guest, "metric": "disk_read", "timestamp": NOW + time, "value": rate * time << 20}
        for guest, rate in {"lxc/200": 2, "qemu/100": 136, "qemu/300": 500}.items()
        for time in (0, 10)
    ]
    answer = look_up(
        ask,
        set_response("/cluster/metrics/export?history=1&node-list=pve1", {"data": rows}),
        set_row("/nodes/pve1/lxc", "vmid", 200, pressureiosome=40),
        set_response("/nodes/pve1/lxc/200/config?current=1", {"rootfs": "local:root"} | mounts),
        set_vm_disks("qemu/100", other_storage),
        name="200",
    )
    return list_section(answer, "Load")[0]


def test_a_disk_wait_may_be_for_a_bind_mount(ask):
    assert explain_disk_wait(ask, {"mp0": "/mnt/media,mp=/media"}).endswith(
        "with 2.0 MiB/s. The wait may also be for a bind mount. Other busy machines on pve1: "
        "VM 100 (web) with 136.0 MiB/s."
    )


def test_a_busy_machine_on_the_same_storage_is_named_once(ask):
    text = explain_disk_wait(ask, {"mp0": "/mnt/media,mp=/media"}, other_storage="local")
    assert text.count("VM 100") == 1
    assert text.endswith("bind mount.")


def test_a_mount_of_serial_devices_explains_no_disk_wait(ask):
    entry = "/dev/serial/by-id dev/serial/by-id none bind,optional,create=dir"
    assert explain_disk_wait(ask, {"lxc": [["lxc.mount.entry", entry]]}).endswith("2.0 MiB/s.")


def test_a_storage_that_the_node_does_not_list_is_marked(ask):
    answer = look_up(ask, REMOVED_STORAGE)
    assert answer.data["machines"][0]["disks_on"] == "gone (removed, or hidden from the token)"
    assert "Disks on: gone (removed, or hidden from the token)" in answer.text


@pytest.mark.parametrize(
    "override",
    [
        set_response("/nodes/pve1/storage", None, 500, "got timeout"),
        revoke("Datastore.Audit"),
        set_row("/nodes/pve1/storage", "storage", "gone", type="dir", enabled=0, active=0),
    ],
    ids=["failed list", "no privilege", "disabled"],
)
def test_a_storage_is_not_called_removed_without_proof(ask, override):
    text = look_up(ask, REMOVED_STORAGE, override).text
    assert "Disks on: gone" in text
    assert "removed" not in text


def test_hidden_tasks_are_not_called_forgotten(ask):
    own_task = add_task_at(60, "qmstart", 100, user="mcp@pve!mcp-token")  # always visible
    state = forget_tasks_before(0), own_task
    assert "Nodes keep only recent tasks" in look_up(ask, *state, name="102").text
    text = look_up(ask, *state, revoke("Sys.Audit"), name="102").text
    assert "Nodes keep only recent tasks" not in text
    assert "the token needs Sys.Audit on /" in text


def set_kvm(value, vm_id=100):
    return set_response(f"/nodes/pve1/qemu/{vm_id}/config?current=1", {"kvm": value})


@pytest.mark.parametrize("value", [0, "0"])
def test_a_running_vm_without_kvm_has_an_emulated_cpu_and_no_problem(ask, value):
    answer = look_up(ask, set_kvm(value))
    line = (
        f"{EMULATED} for VM 100 (web), so its CPU is emulated, which is much slower. With KVM "
        "on, a VM cannot start on a node without hardware virtualization."
    )
    assert line in list_section(answer, "Load")
    assert line in answer.data["notes"]
    assert not list_section(answer, "Problems")


def test_the_vms_without_kvm_share_one_line(ask):
    text = look_up(ask, set_kvm(0), set_kvm(0, 112), name="100 103 112 200").text
    assert f"{EMULATED} for VM 100 (web), VM 112 (agentok), so their CPUs are emulated" in text


@pytest.mark.parametrize(("current", "pending"), [(0, 1), (1, 0), (None, 0)])
def test_a_pending_change_of_kvm_does_not_count(ask, current, pending):
    with_pending_changes = set_response("/nodes/pve1/qemu/100/config", {"kvm": pending})
    text = look_up(ask, set_kvm(current), with_pending_changes).text
    assert (EMULATED in text) is (current == 0)


def test_a_stopped_vm_without_kvm_gets_no_note(ask):
    answer = look_up(ask, set_response("/nodes/pve1/qemu/101/config", {"kvm": 0}), name="101")
    assert answer.data["machines"][0]["status"] == "stopped"
    assert EMULATED not in answer.text


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "details": True}])
def test_the_overview_and_a_long_list_do_not_mention_kvm(ask, call):
    assert EMULATED not in ask(set_kvm(0), **call).text
