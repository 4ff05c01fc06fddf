"""Test the overview's sums of the guests' memory."""

import pytest

from tests.support.events import add_task_at
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import list_section

GIB = 1 << 30
AUDITOR = dict.fromkeys(("Sys.Audit", "VM.Audit", "Datastore.Audit"), 1)
# pve3 has these guests. HA manages VM 400, CT 402, and the stopped CT 403.
PVE3 = (
    set_machine("qemu/400", maxmem=16 * GIB, mem=GIB, cpus=4, maxcpu=4),
    set_machine("qemu/401", maxmem=8 * GIB),
    set_machine("lxc/402", maxmem=3 * GIB, mem=GIB),
    set_machine("lxc/403", maxmem=64 * GIB),
)


@pytest.fixture
def sum_up(ask):
    """Return the line under pve3, or "", and its structured figures."""

    def sum_up(*overrides):
        answer = ask(*PVE3, *overrides)
        last_line = list_section(answer, "Nodes")[-1].strip()
        line = "" if last_line.startswith("pve3: ") else last_line
        return line, answer.data["nodes"][-1]["guest_memory"]

    return sum_up


def test_a_node_has_the_sums_in_both_forms(sum_up):
    line, figures = sum_up()
    assert line == (
        "Guests' memory: 16.0 GiB configured for 1 running VM (4 vCPUs), and 8.0 GiB for 1 stopped "
        "VM. 1 running container uses 1.0 GiB, and its limit is 3.0 GiB. HA manages 2 of these "
        "running guests, with 17.0 GiB (VMs as configured, containers as used)."
    )
    assert figures == {
        "running_vms": 1,
        "running_vms_configured": 16 * GIB,
        "running_vms_vcpus": 4,
        "stopped_vms": 1,
        "stopped_vms_configured": 8 * GIB,
        "running_containers": 1,
        "running_containers_used": GIB,
        "running_containers_limits": 3 * GIB,
        "ha_guests": 2,
        "ha_guests_memory": 17 * GIB,
    }


def test_several_containers_are_added_up(sum_up):
    line, _ = sum_up(set_machine("lxc/403", status="running", uptime=900, mem=2 * GIB))
    assert "2 running containers use 3.0 GiB, and their limits total 67.0 GiB." in line


def test_empty_parts_are_left_out(sum_up):
    stopped = (set_machine(name, status="stopped", uptime=0) for name in ("qemu/400", "lxc/402"))
    assert sum_up(*stopped)[0] == "Guests' memory: 24.0 GiB configured for 2 stopped VMs."


def test_a_paused_or_ballooned_vm_counts_in_full(sum_up):
    changes = set_resource("qemu/400", status="paused"), set_machine("qemu/400", balloon=2 * GIB)
    assert sum_up(*changes) == sum_up()


def test_a_vm_that_runs_only_for_its_backup_is_stopped(sum_up):
    backup = (
        set_machine("qemu/401", status="running", lock="backup", uptime=200),
        set_resource("qemu/401", status="prelaunch"),
        add_task_at(-200, "vzdump", 401, node="pve3", status=None),
    )
    assert sum_up(*backup) == sum_up()


def test_a_template_does_not_count(sum_up):
    assert "stopped" not in sum_up(set_machine("qemu/401", template=1))[0]


def test_the_figure_for_ha_omits_the_guests_that_it_ignores(sum_up):
    line, _ = sum_up(set_resource("qemu/400", hastate="ignored"))
    assert "HA manages 1 of these running guests, with 1.0 GiB" in line


def test_ha_manages_nothing_while_it_is_disarmed_to_ignore_all_guests(sum_up):
    disarmed = set_row("/cluster/ha/status/current", "id", "fencing", resource_mode="ignore")
    line, figures = sum_up(disarmed)
    assert line.endswith("its limit is 3.0 GiB.")
    assert figures["ha_guests"] == 0


WITHOUT_SUM = {
    "no guests": [
        set_machine(name, node="pve2") for name in ("qemu/400", "qemu/401", "lxc/402", "lxc/403")
    ],
    "offline": [PVE3_OFFLINE],
    "unreachable": [set_response("/nodes/pve3/status", None, 595, "No route to host")],
    "a grant on a pool": [set_response("/access/permissions", {"/pool/lab": AUDITOR})],
    "another role on one guest": [
        set_response("/access/permissions", {"/vms": AUDITOR, "/vms/404": {"VM.PowerMgmt": 1}})
    ],
    "unknown permissions": [set_response("/access/permissions", None, 500, "got timeout")],
    "no list of all guests": [set_response("/cluster/resources", None, 500, "got timeout")],
    "a VM without a size": [set_machine("qemu/401", maxmem=None)],
    "a container without usage": [set_machine("lxc/402", mem=None)],
    "a VM that is being restored": [set_machine("qemu/401", lock="create")],
    "a guest without a status": [set_machine("lxc/403", status="unknown")],
}


@pytest.mark.parametrize("case", WITHOUT_SUM)
def test_a_sum_that_may_be_incomplete_is_left_out(sum_up, case):
    assert sum_up(*WITHOUT_SUM[case]) == ("", None)


def test_a_guest_of_unknown_size_costs_only_its_own_node_the_sum(sum_up):
    assert sum_up(set_machine("qemu/300", maxmem=None)) == sum_up()
