"""Test `python -m tests.demo`, which is the first command in the README."""

import re
import sys
import time
from datetime import datetime
from functools import partial
from io import StringIO
from itertools import pairwise
from subprocess import check_output
from unittest.mock import AsyncMock, Mock
from xml.etree import ElementTree

import anyio
import anyio.to_thread
import pytest
import requests
from dotenv import dotenv_values
from requests import ReadTimeout

from src import server
from src.client import ProxmoxClient
from src.settings import Settings
from src.text.times import DAY, HOUR, MINUTE
from tests.support.cluster import TOKEN, serve_cluster
from tests.support.mcp_client import Patch
from tests.support.process import ROOT
from tests.support.secret import SECRET
from tests.tools import demo, install
from tests.tools.demo_cluster import DemoCluster
from tests.tools.demo_usage import NODE_OWN_MEMORY
from tests.tools.picture import DEMO_COMMAND, EXCERPTS, PICTURE, draw_picture, select_examples


def extract_text_without_durations(picture):
    """Return a picture's text without line breaks and durations, which depend on the CPU."""
    words = " ".join(ElementTree.fromstring(picture).itertext()).split()
    return re.sub(r"took \d+ s", "...", " ".join(words))


def test_the_demo_output_matches_the_readme_picture(patience: None) -> None:
    output = check_output([*DEMO_COMMAND, "--all"], cwd=ROOT, text=True)
    tools = {tool.name for tool in server.mcp._tool_manager.list_tools()}
    assert set(re.findall(r"(?m)^> (\w+)\(", output)) == tools
    assert "VM 106 (build) on pve2 is running: the start took" in output
    assert "Running: disk move of VM 104 (erp) by anna@pve." in output
    assert (
        'peaked at these levels or higher: "nas" on pve1 100% (peak first recorded Sat 14:30), '
        in output
    )
    assert output.count("Figures that varied") == 1
    assert "matches (name 10.0.0.12): 1 running" in output
    assert "VM 101 (db) waited mainly for disk" in output
    overview = output.split("\n# ")[1]
    assert "WARNING: The root disk of VM 100 (web) on pve1 is 94% full." in overview
    assert re.search(r"VM 103 \(mail\) on pve1 has become busier: .* 41% .* 11% before", overview)
    assert "Usage over time\n- VM 103 (mail): averages while it ran\n  day | CPU" in output
    disk_rates = re.findall(r"(?m)^  \w{3} 2026-12-\d\d \|.* GiB \| ([\d.]+) MiB/s", output)
    assert len(disk_rates) > 3
    assert disk_rates == sorted(disk_rates, key=float)
    assert "SMART PASSED, 9% worn, temperature 34 C" in output
    assert "Guests' memory: 44.0 GiB configured for 2 running VMs (16 vCPUs)" in output
    assert "configured with 874.0 GiB, which is 114% of its 770.0 GiB" in output
    assert "38% of 6.0 TiB used, 3.7 TiB free, usage is " in output
    assert re.search(r'Together, the latest good backups of .* "nas" wrote [\d.]+ GiB', output)
    assert 'Notes: "CI runner Start it for a release.' in output
    explained_errors = re.findall(r"(?m)^\(This error is intended: .+\nERROR: ", output)
    assert len(explained_errors) == output.count("ERROR: ") == 3
    expected = extract_text_without_durations(draw_picture(select_examples(output)))
    actual = extract_text_without_durations(PICTURE.read_text(encoding="utf-8"))
    assert actual == expected, "Redraw the picture with python -m tests.tools.picture."


def test_by_default_the_demo_shows_five_examples_and_mentions_the_rest(
    monkeypatch: Patch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(demo, "run_calls", run_calls := AsyncMock())
    demo.main(serve=False)
    _, examples = run_calls.call_args.args
    assert len(examples) == 5
    assert not any(example.intended_error for example in examples)
    assert all(any(e.question.startswith(start) for e in examples) for start in EXCERPTS)
    assert "--all" in capfd.readouterr().out


def test_an_error_that_is_not_intended_fails_the_demo(monkeypatch, capfd, patience):
    """The second call is meant to fail, but for another reason."""
    intended = next(example for example in demo.MORE_EXAMPLES if example.intended_error)
    wrong_id = intended._replace(arguments={"vm_id": 999, "node": "pve1"})
    monkeypatch.setattr(demo, "DEFAULT_EXAMPLES", [wrong_id._replace(intended_error=""), wrong_id])
    with pytest.raises(SystemExit, match="2 of 2 calls had an unintended error"):
        demo.main(serve=False)
    assert "This error is intended" not in capfd.readouterr().out


def test_the_demo_names_the_cause_if_the_server_cannot_start(monkeypatch, tmp_path):
    (tmp_path / "dotenv.py").write_text("raise ImportError('this release is broken')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with pytest.raises(SystemExit, match=r"(?s)the server exited.*ImportError: this release is"):
        demo.main(serve=False)


def test_a_rule_that_raises_fails_the_demo(monkeypatch, capfd, patience):
    build_entry = demo.build_client_config_entry
    script = (
        f"import sys; sys.path.insert(0, {str(ROOT)!r}); "
        "from src.diagnostics.rules.guests import machines; del machines.group_by; "
        "from src.server import main; main()"
    )
    monkeypatch.setattr(
        demo, "build_client_config_entry", lambda env: build_entry(env) | {"args": ["-c", script]}
    )
    monkeypatch.setattr(demo, "DEFAULT_EXAMPLES", [demo.Example("Which?", "list_machines", {})])
    with pytest.raises(SystemExit, match=r"(?s)1 of 1 calls had .*NameError: name 'group_by'"):
        demo.main(serve=False)
    assert "ERROR: " not in capfd.readouterr().out


@pytest.mark.parametrize("clock", ["02:59", "03:00", "03:30", "03:59", "04:00", "05:00"])
def test_the_slow_night_has_its_peak_in_the_hours_around_it(clock, monkeypatch, patience):
    now = datetime.fromisoformat(f"2027-01-05T{clock}:30+01:00").timestamp()
    monkeypatch.setattr(time, "time", lambda: now)
    overviews = []

    async def ask_a_minute_later(parameters, examples):
        monkeypatch.setattr(time, "time", lambda: now + MINUTE)
        (example,) = (e for e in examples if e.question.startswith("Everything was slow"))
        client = ProxmoxClient(Settings.parse(parameters.env))
        ask = partial(client.get_overview, **example.arguments)
        overviews.append(str(await anyio.to_thread.run_sync(ask)))

    monkeypatch.setattr(demo, "run_calls", ask_a_minute_later)
    demo.main(serve=False)
    (overview,) = overviews
    assert "CPU 84% and IO wait 31%" in overview
    assert "disk move of VM 104 (erp) by anna@pve" in overview


def test_a_demo_node_uses_the_memory_of_its_machines_now_and_in_the_rrd_data() -> None:
    def fetch_responses(environ):
        def get(path):
            headers = {"Authorization": f"PVEAPIToken={TOKEN}={SECRET}"}
            url = f"{environ['PROXMOX_URL']}/api2/json/{path}"
            response = requests.get(url, headers=headers, verify=environ["PROXMOX_VERIFY_SSL"])
            return response.json()["data"]

        resources = {row.get("id"): row for row in get("cluster/resources")}
        paths = ("nodes/pve2", "nodes/pve2/qemu/101")
        rrd_rows = [get(f"{path}/rrddata?timeframe=hour")[-1] for path in paths]
        return resources, get("nodes/pve2/qemu"), *rrd_rows

    async def query_cluster():
        async with serve_cluster(DemoCluster()) as environ:
            return await anyio.to_thread.run_sync(fetch_responses, environ)

    resources, vms, node_rrd, vm_rrd = anyio.run(query_cluster)
    node, db = resources["node/pve2"], resources["qemu/101"]
    assert db["mem"] < db["memhost"] == vm_rrd["memhost"] < db["maxmem"]
    assert node["mem"] == node_rrd["memused"] == sum(vm["memhost"] for vm in vms) + NODE_OWN_MEMORY
    assert node["mem"] < node["maxmem"]
    assert max(vm["uptime"] for vm in vms) < node["uptime"]
    assert all(resources[f"storage/pve2/{name}"]["disk"] for name in ("local", "local-lvm", "nas"))


def test_the_demo_cluster_records_a_reboot_and_a_stop_as_proxmox_does() -> None:
    cluster = DemoCluster()
    pve, vm = cluster.pve, cluster.pve.guest(100)

    async def reboot_and_stop():
        for action in (pve._do_reboot, pve._do_shutdown):
            await action(vm, TOKEN, {})
            while any(task["status"] == "running" for task in pve.tasklog):
                await anyio.sleep(0.001)

    anyio.run(reboot_and_stop)
    assert [(task["type"], task["user"], task["exitstatus"]) for task in pve.tasklog[-3:]] == [
        ("qmreboot", TOKEN, "OK"),
        ("qmstart", "root@pam", "OK"),
        ("qmshutdown", TOKEN, "OK"),
    ]
    metrics_at = cluster.history.build_guest_metrics(100)
    assert "cpu" in metrics_at(cluster.now - MINUTE)
    assert "cpu" not in metrics_at(time.time() + MINUTE)
    assert vm.stats["memhost"] == 0


@pytest.mark.parametrize("start", ["2026-12-22T01:10", "2026-12-22T04:30", "2027-03-28T09:30"])
def test_the_past_of_the_demo_cluster_is_consistent(start: str, monkeypatch: Patch) -> None:
    """The times are during the usual backup, just after the disk move, and after a DST change."""
    now = datetime.fromisoformat(f"{start}+01:00").timestamp()
    monkeypatch.setattr(time, "time", lambda: now)
    cluster = DemoCluster()

    def list_tasks(kind, node):
        return [t for t in cluster.pve.tasklog if (t["type"], t["node"]) == (kind, node)]

    assert max(task["endtime"] for task in cluster.pve.tasklog) <= now
    backups = [task["starttime"] for task in list_tasks("vzdump", "pve1")]
    assert not cluster.history.build_node_metrics("pve1")(backups[0] - DAY)
    times = [*backups, cluster.rows["/cluster/backup"][0]["next-run"]]
    assert all(later - earlier <= DAY + HOUR for earlier, later in pairwise(times))
    assert times[-1] > now

    (snapshot_task,) = list_tasks("qmsnapshot", "pve1")
    (snapshot,) = cluster.pve.guest(int(snapshot_task["id"])).snapshots.values()
    assert snapshot["snaptime"] == snapshot_task["starttime"]

    logs = (
        cluster.rows[f"/nodes/pve2/tasks/{t['upid']}/log"] for t in list_tasks("qmmove", "pve2")
    )
    volumes = [log[0]["t"].partition("(")[2] for log in logs]
    volumes.append(cluster.pve.guest(104).config["scsi0"])
    assert all(old.split(":")[0] != new.split(":")[0] for old, new in pairwise(volumes))


def test_the_settings_printed_by_serve_mode_include_the_ca_certificate(
    capfd: pytest.CaptureFixture[str], patience: None
) -> None:
    async def query_demo() -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(demo.run, True)
            printed = ""
            while "For a client" not in printed:
                await anyio.sleep(0.01)
                printed += capfd.readouterr().out
            settings = Settings.parse(dotenv_values(stream=StringIO(printed)))
            assert settings.ca.startswith("-----BEGIN CERTIFICATE-----")
            assert await anyio.to_thread.run_sync(ProxmoxClient(settings).get_nodes)
            group.cancel_scope.cancel()

    anyio.run(query_demo)


def read_python_examples():
    page = (ROOT / "src/SETUP.md").read_text(encoding="utf-8")
    return re.findall(r"(?s)```python\n(.*?)```", page)


@pytest.mark.parametrize(("status", "exit_status"), [("online", 0), ("offline", 1)])
def test_the_nightly_script_fails_on_a_critical_problem(
    proxmox, capfd, monkeypatch, status, exit_status
):
    monkeypatch.setitem(
        sys.modules, "mcp_proxmox.client", sys.modules["src.client"]
    )  # as installed
    proxmox.add_node("pve1")
    proxmox.add_node("pve2", status)
    _, script, _ = read_python_examples()
    with pytest.raises(SystemExit) as exit_info:
        exec(script, {})
    assert exit_info.value.code == exit_status
    assert ("CRITICAL" in capfd.readouterr().out) is bool(exit_status)


def test_the_example_with_own_settings_reports_a_lost_response(proxmox, capfd, monkeypatch):
    for name in ("client", "models", "settings"):
        monkeypatch.setitem(sys.modules, f"mcp_proxmox.{name}", sys.modules[f"src.{name}"])
    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses["nodes/pve1/qemu/100/status/start"] = ReadTimeout()
    *_, example = read_python_examples()
    exec(example, {"secret": SECRET})
    assert capfd.readouterr().out.startswith("Outcome unknown")


def test_the_python_example_runs_on_the_demo_cluster(monkeypatch, capfd, patience):
    example, *_ = read_python_examples()

    async def run_example():
        async with serve_cluster(DemoCluster()) as environ:
            for name, value in environ.items():
                monkeypatch.setenv(name, value)
            await anyio.to_thread.run_sync(exec, example, {})

    anyio.run(run_example)
    assert len(set(re.findall(r"client\.(\w+)\(", example))) == 6
    assert "on pve1 is already running. Nothing was sent." in capfd.readouterr().out


def test_on_windows_the_demo_restarts_as_a_child_process_after_installing(
    monkeypatch: Patch,
) -> None:
    """On Windows, execv splits arguments at spaces, and the shell does not wait for the child."""
    subprocess = Mock(call=Mock(return_value=0))
    monkeypatch.setattr(install, "IS_WINDOWS", True)
    monkeypatch.setattr(install, "find_spec", lambda _: None)
    monkeypatch.setattr(install, "signal", Mock())
    monkeypatch.setattr(install, "subprocess", subprocess)
    with pytest.raises(SystemExit):
        install.install_and_restart_in_venv()
    subprocess.call.assert_called_with((install.PYTHON, *sys.orig_argv[1:]))
