"""Test the observations of list_infrastructure: facts that are mentioned but are not problems."""

from tests.support.faults import PVE1_STATUS
from tests.support.mcp_client import call_tool
from tests.support.overrides import set_machine, set_response, set_row
from tests.support.replay import Replay
from tests.support.scenarios import NOW, infrastructure_scenario
from tests.support.tasks import DAY, add_shutdown_task
from tests.support.transcripts import run_scenario


def add_stopped_vm(vm_id, age, onboot=1):
    """Add a VM on pve1 that ops@pve shut down `age` seconds ago."""
    fields = {"vmid": vm_id, "name": "app", "type": "qemu", "node": "pve1", "status": "stopped"}
    return (
        set_row("/cluster/resources", "id", f"qemu/{vm_id}", **fields),
        add_shutdown_task(vm_id, "qemu", "pve1", NOW - age),
        set_response(f"/nodes/pve1/qemu/{vm_id}/config", {"onboot": onboot}),
    )


def call_list_infrastructure(monkeypatch, *overrides):
    return run_scenario(infrastructure_scenario("", *overrides), monkeypatch)[0].data


def test_only_a_recent_shutdown_of_an_onboot_machine_is_mentioned(monkeypatch):
    machines = (
        *add_stopped_vm(500, DAY),
        *add_stopped_vm(501, DAY, onboot=0),
        *add_stopped_vm(502, 8 * DAY),
    )
    data = call_list_infrastructure(monkeypatch, *machines)
    (line,) = (line for line in data["observations"] if "start at boot" in line)
    assert "VM 500 (app)" in line
    assert "by ops@pve" in line
    assert "VM 501" not in line
    assert "VM 502" not in line
    assert not data["attention"]


def test_the_onboot_option_is_fetched_for_at_most_30_stopped_machines(monkeypatch):
    """The other machines are reported as not checked. A second call fetches no configuration."""
    paths, send = [], Replay.send

    def record_config_requests(self, request, *, timeout):
        if request.url.endswith("/config"):
            paths.append(request.url)
        return send(self, request, timeout=timeout)

    monkeypatch.setattr(Replay, "send", record_config_requests)
    machines = [*add_stopped_vm(vm_id, DAY) for vm_id in range(500, 540)]
    data = call_list_infrastructure(monkeypatch, *machines)
    call_tool("list_infrastructure")
    assert len(paths) == 30
    assert any("only the last 30" in line for line in data["not_seen"])


def test_only_high_pressure_stall_values_are_mentioned(monkeypatch):
    data = call_list_infrastructure(
        monkeypatch,
        set_row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=45.2, pressurecpusome=9),
        set_row("/nodes/pve1/lxc", "vmid", 200, pressureiosome="80.00"),
    )
    assert [line for line in data["observations"] if "waited" in line] == [
        (
            "CT 200 (ct), VM 100 (web) on pve1 waited for disk 45% to 80% of the time in the last "
            "10 s. Use list_machines for details."
        )
    ]
    assert not data["attention"]


def test_a_pressure_stall_is_no_longer_mentioned_after_it_ends(monkeypatch):
    waiting = set_row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=45.2)
    first, replay = run_scenario(infrastructure_scenario("", waiting), monkeypatch)
    assert "waited for disk" in first.text
    for machine in replay.before["/nodes/pve1/qemu"]["data"]:
        machine["pressureiosome"] = 0
    assert "waited for disk" not in call_tool("list_infrastructure").text


def test_pressure_stalls_are_listed_as_not_checked_on_proxmox_ve_8(monkeypatch):
    data = call_list_infrastructure(
        monkeypatch, set_response(PVE1_STATUS, {"pveversion": "pve-manager/8.4.1/0"})
    )
    gap = "wait times of machines on pve1: not available before Proxmox VE 9"
    assert any(gap in line for line in data["not_seen"])


def test_one_remark_names_the_machines_that_use_nearly_all_their_cpus(ask):
    answer = ask(
        set_machine("qemu/100", cpu=0.9),
        set_machine("qemu/300", cpu=0.99),
        set_machine("lxc/200", cpu=0.89),
        set_machine("qemu/108", cpu=1),  # stopped
    )
    (remark,) = (line for line in answer.data["observations"] if "CPUs" in line)
    assert remark.endswith("now: VM 300 (db) on pve2 at 99%, VM 100 (web) on pve1 at 90%.")
    assert not answer.data["attention"]
