"""Measure the speed and size of the server.

The tools are called over stdio. The fake cluster runs in its own process and adds 20 ms to each
request. Times are medians, in milliseconds. When two checkouts are compared, their runs alternate,
so that other load on the computer affects both equally. The last column is then the median of this
checkout's figure divided by the other checkout's in the same round.

The headline figures are those of a call after a pause. An assistant thinks between its calls, and
Proxmox closes the idle connections meanwhile.
"""

import re
import statistics
import sys
import time
from argparse import ArgumentParser
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path

import psutil

from src.reports.machines.filters import MAX_MACHINES_WITH_DEFAULT_DETAILS
from tests.support.process import ROOT, Server
from tests.tools.large_cluster import (
    BACKUP_STATES,
    HA_STATES,
    KEEP_ALIVE_TIMEOUT,
    serve_in_subprocess,
)
from tests.tools.soak import run_soak

LATENCY = 0.02
ROUNDS = 30
LOOKUP = {"name": "app-0010"}
HEADLINE_CLUSTERS = ((1, 14), (16, 400))  # nodes and machines
HEADLINE_CALLS = {
    "list_machines": ("list_machines", {}),
    "lookup": ("list_machines", LOOKUP),
    "list_infrastructure": ("list_infrastructure", {}),
    "list_storage": ("list_storage", {}),
}
REPEATED_ROUNDS = 20
PAUSED_ROUNDS = 10  # even, because every second overview finds the task lists in the cache
# The baseline for the start time: the SDK alone, configured as in this server.
EMPTY_SERVER_SCRIPT = "from mcp.server import MCPServer; MCPServer(log_level=None).run()"
COMMAND_SCRIPT = "from src.command import main; main()"  # what the installed command runs
START_ROUNDS = 20
FIRST_CALL_PAUSE = 1  # seconds
CALL_CASES: tuple[tuple[int, int, str, dict[str, str]], ...] = (  # nodes, machines, tool, arguments
    (16, 400, "list_machines", {"name": "app-0016"}),
    (16, 400, "list_machines", {"name": "app-0003"}),  # stopped, so other guests are searched
    (16, 400, "list_machines", {"node": "pve01"}),
    (16, 10, "list_machines", {}),
)
# These take seconds. Only the 24 h period includes a peak.
SLOW_CALL_ROUNDS = 9
GROWTH_ROUNDS = 3
PERIOD_CLUSTERS = ((1, 25, 4), (1, 25, 40), (16, 400, 40), (16, 400, 400))  # the last: storages
CHANGING_CLUSTERS = ((1, 40, 1), (1, 400, 10), (16, 400, 1), (16, 4_000, 10))  # the last: job pairs
UPGRADED_CLUSTERS = ((1, 25, 50), (16, 400, 50), (16, 400, 500))  # the last: APT's runs per node
UPGRADE_CALLS = {
    "overview": ("list_infrastructure", {}),
    "period": ("list_infrastructure", {"since": "14d"}),
    "node": ("list_machines", {"node": "pve01"}),
}
RETENTION_CALLS = {
    "overview": ("list_infrastructure", {}),
    "lookup": ("list_machines", {"name": "app-0016"}),
}
AGENT_LATENCIES = (LATENCY, 0.3)
AGENT_VM_COUNTS = (3, 10, 30, 100)
SILENT_AGENT_COUNTS = (0, 1, 6)
AGENT_ROUNDS = 3
LOOKUP_GUESTS = 30
LOOKUP_NAMES = {"VM": "app-0010", "container": "app-0011"}
VISITED_CLUSTERS = ((1, 14), (1, 30), (3, 30), (16, 400))  # nodes and machines
DEFAULT_STORAGES_PER_NODE = 2
SLOW_CALL_CASES: tuple[tuple[int, int, str, dict[str, str]], ...] = (
    (16, 400, "list_infrastructure", {}),
    (16, 400, "list_infrastructure", {"since": "12h"}),
    (16, 400, "list_infrastructure", {"since": "24h"}),
    (16, 100, "list_machines", {"since": "24h"}),
    (16, 400, "list_machines", {"name": "app-0016", "since": "24h"}),  # with the usage table
    (16, 100, "list_machines", {"details": "true"}),
    (4, 100, "list_machines", {"details": "true"}),
)


def start_server(checkout: Path, environ: dict[str, str], *python_args: str) -> Server:
    """Start the server from a git checkout. Use the checkout's virtual environment, if any.

    `python_args` replace `-m src.server` on the command line.
    """
    venv_python = checkout / ".venv/bin/python"
    python = str(venv_python) if venv_python.exists() else sys.executable
    # An empty value lets Python cache its bytecode, without which every start is slow.
    environ = environ | {"PYTHONDONTWRITEBYTECODE": ""}
    return Server([python, *(python_args or ("-m", "src.server"))], environ, cwd=checkout)


def measure_start(checkout: Path, environ: dict[str, str], *python_args: str) -> dict[str, float]:
    """Return the cost of a server's start, until it has answered tools/list."""
    started = time.perf_counter()
    with start_server(checkout, environ, *python_args) as server:
        server.request("tools/list")
        return {
            "time": 1000 * (time.perf_counter() - started),
            "CPU time": 1000 * sum(psutil.Process(server.process.pid).cpu_times()[:2]),
            "memory (MiB)": read_peak_memory(server.process.pid) / 1024**2,
        }


def measure_first_list(checkout: Path, environ: dict[str, str]) -> dict[str, float]:
    """Return the cost of the first call, which follows tools/list after a pause."""
    with start_server(checkout, environ) as server:
        server.request("tools/list")
        time.sleep(FIRST_CALL_PAUSE)
        return measure_call(server, "list_machines")


def start_and_list_machines(checkout: Path, environ: dict[str, str]) -> None:
    with start_server(checkout, environ) as server:
        call_tool(server, "list_machines")


def call_tool(server: Server, tool: str, **arguments: str) -> None:
    result = server.call_tool(tool, **arguments)
    assert not result.get("isError"), result


def measure_time(run: Callable[[], None]) -> float:
    """Call the function, and return its duration in milliseconds."""
    started = time.perf_counter()
    run()
    return 1000 * (time.perf_counter() - started)


def measure_times(runs: Sequence[Callable[[], None]], rounds: int = ROUNDS) -> list[list[float]]:
    """Call the functions alternately, and return their durations in each round.

    An extra first round warms up the caches and is not counted.
    """
    return [[measure_time(run) for run in runs] for _ in range(rounds + 1)][1:]


def measure_call(server: Server, tool: str, **arguments: str) -> dict[str, float]:
    """Return a call's duration, the server's CPU time, and the connections that it leaves open."""
    process = psutil.Process(server.process.pid)
    cpu_before = sum(process.cpu_times()[:2])
    return {
        "time": measure_time(partial(call_tool, server, tool, **arguments)),
        "CPU time": 1000 * (sum(process.cpu_times()[:2]) - cpu_before),
        "connections": len(process.net_connections("tcp")),
    }


def count_files_and_lines(checkout: Path) -> tuple[int, int]:
    """Return the number of Python files and lines in src."""
    files = list((checkout / "src").rglob("*.py"))
    return len(files), sum(len(file.read_text().splitlines()) for file in files)


def print_row(label: str, rounds: Sequence[Sequence[float]]) -> None:
    """Print each checkout's median. `rounds` has one figure per checkout for each round."""
    medians = [statistics.median(figures) for figures in zip(*rounds, strict=True)]
    row = f"{label:56}" + "".join(f"{median:8,.0f}" for median in medians)
    if len(medians) > 1:
        ratios = [ours / theirs for ours, theirs in rounds if theirs]
        row += f"{statistics.median(ratios):8.2f}" if ratios else ""
    print(row, flush=True)


def print_figures(
    label: str, runs: Sequence[Callable[[], dict[str, float]]], count: int = START_ROUNDS
) -> None:
    """Call the functions alternately, and print a row for each figure that they return."""
    rounds = [[run() for run in runs] for _ in range(count + 1)][1:]
    for name in rounds[0][0]:
        print_row(f"{label}: {name}", [[figures[name] for figures in row] for row in rounds])


def measure_headline_times(checkouts: list[Path]) -> None:
    """Print the cost of the main calls, both after a pause and repeated at once."""
    for nodes, machines in HEADLINE_CLUSTERS:
        with serve_in_subprocess(nodes, machines, LATENCY) as environ:
            measure_headline_calls(checkouts, environ, f"{machines} machines")


def measure_headline_calls(checkouts: list[Path], environ: dict[str, str], cluster: str) -> None:
    """Each call has its own servers, so that one server is measured while the others pause."""

    def pause_and_run(run: Callable[[], dict[str, float]]) -> dict[str, float]:
        time.sleep((KEEP_ALIVE_TIMEOUT + 0.2) / len(HEADLINE_CALLS) / len(checkouts))
        return run()

    with ExitStack() as stack:
        runs_by_call = {}
        for call, (tool, arguments) in HEADLINE_CALLS.items():
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, tool, **arguments) for server in servers]
            print_row(f"{call}, {cluster}, repeated", measure_times(runs, REPEATED_ROUNDS))
            runs_by_call[call] = [partial(measure_call, s, tool, **arguments) for s in servers]
        rounds = [
            {call: list(map(pause_and_run, runs)) for call, runs in runs_by_call.items()}
            for _ in range(PAUSED_ROUNDS + 1)
        ][1:]  # the first round follows no full pause
    for call in HEADLINE_CALLS:
        for name in rounds[0][call][0]:
            figures = [[run[name] for run in runs[call]] for runs in rounds]
            print_row(f"{call}, {cluster}, paused: {name}", figures)


def measure_startup_times(checkouts: list[Path]) -> None:
    """Print the cost of the start beside an empty SDK server's, and of the first call."""
    with serve_in_subprocess(1, 25, LATENCY) as environ:
        starts = [partial(measure_start, checkout, environ) for checkout in checkouts]
        command_start = partial(measure_start, ROOT, environ, "-c", COMMAND_SCRIPT)
        empty_start = partial(measure_start, ROOT, environ, "-c", EMPTY_SERVER_SCRIPT)
        if len(checkouts) > 1:
            print_figures("start", starts)
        print_figures("start / empty SDK server", [starts[0], empty_start])
        print_figures("installed command / empty SDK server", [command_start, empty_start])
        calls = [partial(measure_first_list, checkout, environ) for checkout in checkouts]
        print_figures("first list_machines", calls)
        runs = [partial(start_and_list_machines, checkout, environ) for checkout in checkouts]
        print_row("start and list_machines without a pause", measure_times(runs, START_ROUNDS))


def measure_call_times(checkouts: list[Path]) -> None:
    for nodes, machines, tool, arguments in CALL_CASES:
        with serve_in_subprocess(nodes, machines, LATENCY) as environ, ExitStack() as stack:
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, tool, **arguments) for server in servers]
            call = " ".join([tool, *(f"{name}={value}" for name, value in arguments.items())])
            print_row(f"{call}, {nodes} nodes, {machines} machines", measure_times(runs))


def measure_first_call(checkout: Path, environ: dict[str, str], tool: str) -> float:
    with start_server(checkout, environ) as server:
        server.request("tools/list")
        return measure_time(partial(call_tool, server, tool))


def measure_storage_times(checkouts: list[Path]) -> None:
    """Time list_storage with an empty cache, and repeated at once."""
    for nodes, machines in ((1, 25), (16, 400)):
        with serve_in_subprocess(nodes, machines, LATENCY) as environ, ExitStack() as stack:
            label = f"list_storage, {nodes} nodes, {machines} machines"
            times = [
                [measure_first_call(checkout, environ, "list_storage") for checkout in checkouts]
                for _ in range(SLOW_CALL_ROUNDS)
            ]
            print_row(f"first {label}", times)
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, "list_storage") for server in servers]
            print_row(label, measure_times(runs))


def measure_forgotten_machines(checkouts: list[Path]) -> None:
    """Time each server's first overview, because later ones find the configurations cached."""
    for nodes in (16, 4):
        with serve_in_subprocess(nodes, 400, LATENCY, forgotten=100) as environ:
            times = [
                [
                    measure_first_call(checkout, environ, "list_infrastructure")
                    for checkout in checkouts
                ]
                for _ in range(SLOW_CALL_ROUNDS)
            ]
        print_row(f"first overview, {nodes} nodes, 100 of 400 without tasks", times)


def measure_first_cpu_time(checkout: Path, environ: dict[str, str], tool: str) -> float:
    with start_server(checkout, environ) as server:
        server.request("tools/list")
        return measure_call(server, tool)["CPU time"]


def measure_growth(checkouts: list[Path]) -> None:
    """Print the CPU time of a first call at a usual size, and at ten times that size."""
    cases = [
        (f"overview, {size:,} machines, backups: {state}", (16, size), {"backups": state})
        for size in (400, 4_000)
        for state in BACKUP_STATES
    ]
    cases += [
        (f"overview, {size:,} HA machines, {state}", (16, size), {"ha": state})
        for size in (200, 2_000)
        for state in HA_STATES
    ]
    cases += [(f"overview, {n} backup jobs at once", (16, 400), {"jobs": n}) for n in (10, 100)]
    cases += [(f"list_storage, {n} storages", (1, 25), {"storages": n}) for n in (10, 100)]
    for label, size, options in cases:
        tool = "list_storage" if "storages" in options else "list_infrastructure"
        with serve_in_subprocess(*size, LATENCY, **options) as environ:
            times = [
                [measure_first_cpu_time(checkout, environ, tool) for checkout in checkouts]
                for _ in range(GROWTH_ROUNDS + 1)
            ][1:]  # the first round fills the fake cluster's caches
        print_row(f"CPU: {label}", times)


def measure_periods(checkouts: list[Path]) -> None:
    """Print the cost of a period's overview, with a usual and a tenfold number of storages."""
    for (nodes, machines, storages), since in product(PERIOD_CLUSTERS, ("24h", "7d")):
        options = {"with_rrd": True, "storages": storages - DEFAULT_STORAGES_PER_NODE * nodes}
        with (
            serve_in_subprocess(nodes, machines, LATENCY, **options) as environ,
            ExitStack() as stack,
        ):
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(measure_call, s, "list_infrastructure", since=since) for s in servers]
            print_figures(
                f"since={since}, {nodes} nodes, {storages} storages", runs, SLOW_CALL_ROUNDS
            )


def measure_changes(checkouts: list[Path]) -> None:
    """Print the cost of an overview in which all the checks for slow changes have work to do."""
    for nodes, machines, changes in CHANGING_CLUSTERS:
        label = f"{nodes} nodes, {machines:,} machines, {2 * changes} jobs"
        options = {"with_rrd": True, "changes": changes}
        with serve_in_subprocess(nodes, machines, LATENCY, **options) as environ:
            runs = [partial(measure_overviews, checkout, environ) for checkout in checkouts]
            print_figures(label, runs, SLOW_CALL_ROUNDS)


def measure_upgrades(checkouts: list[Path]) -> None:
    """Print the cost of the calls that read APT's history, with a usual and a tenfold length."""
    for nodes, machines, apt_runs in UPGRADED_CLUSTERS:
        label = f"{nodes} nodes, {apt_runs} runs"
        options = {"with_rrd": True, "apt_runs": apt_runs}
        measure_calls(checkouts, label, (nodes, machines), options, UPGRADE_CALLS)


def measure_retentions(checkouts: list[Path]) -> None:
    """Print the cost of comparing a usual and a tenfold number of jobs that share their guests."""
    for machines, jobs in ((40, 2), (400, 20), (400, 200)):
        label = f"{machines} machines, {jobs} jobs"
        measure_calls(checkouts, label, (4, machines), {"overlapping_jobs": jobs}, RETENTION_CALLS)


def measure_agents(checkouts: list[Path]) -> None:
    """Print the time of a first list with details, and how many VMs get their agents' figures."""
    for latency, vms, silent in product(AGENT_LATENCIES, AGENT_VM_COUNTS, SILENT_AGENT_COUNTS):
        with serve_in_subprocess(1, 0, latency, running_vms=vms, silent_agents=silent) as environ:
            runs = [partial(measure_first_details, path, environ, vms) for path in checkouts]
            label = f"{1000 * latency:.0f} ms, {vms} VMs, {min(silent, vms)} silent"
            print_figures(label, runs, AGENT_ROUNDS)


def measure_first_details(checkout: Path, environ: dict[str, str], vms: int) -> dict[str, float]:
    """Ask for details only if they need it, because the argument also extends the deadline."""
    with start_server(checkout, environ) as server:
        server.request("tools/list")
        time.sleep(FIRST_CALL_PAUSE)
        started = time.perf_counter()
        result = server.call_tool("list_machines", details=vms > MAX_MACHINES_WITH_DEFAULT_DETAILS)
        milliseconds = 1000 * (time.perf_counter() - started)
    text = result["content"][0]["text"]
    addresses, disks = text.count("10.0.0.12"), text.count("9.0 of 32.0 GiB")
    return {"time": milliseconds, "addresses": addresses, "disks": disks}


def measure_lookups(checkouts: list[Path]) -> None:
    """Print the time of a server's first lookup of a running guest, at two latencies."""

    def look_up(checkout: Path, environ: dict[str, str], name: str) -> dict[str, float]:
        with start_server(checkout, environ) as server:
            server.request("tools/list")
            time.sleep(FIRST_CALL_PAUSE)
            return {"time": measure_time(partial(call_tool, server, "list_machines", name=name))}

    for latency, (kind, name) in product(AGENT_LATENCIES, LOOKUP_NAMES.items()):
        with serve_in_subprocess(1, LOOKUP_GUESTS, latency) as environ:
            runs = [partial(look_up, checkout, environ, name) for checkout in checkouts]
            label = f"{kind} among {LOOKUP_GUESTS} guests, {1000 * latency:.0f} ms"
            print_figures(label, runs, SLOW_CALL_ROUNDS)


def measure_guest_checks(checkouts: list[Path]) -> None:
    """Print the time of a server's first two overviews, with and without the checks in guests."""

    def measure_two(checkout: Path, environ: dict[str, str]) -> dict[str, float]:
        with start_server(checkout, environ) as server:
            server.request("tools/list")
            time.sleep(FIRST_CALL_PAUSE)
            run = partial(call_tool, server, "list_infrastructure")
            return {"first overview": measure_time(run), "second overview": measure_time(run)}

    for nodes, machines in VISITED_CLUSTERS:
        with serve_in_subprocess(nodes, machines, LATENCY) as environ:
            runs = [partial(measure_two, checkout, environ) for checkout in checkouts]
            print_figures(f"{nodes} nodes, {machines} machines", runs, SLOW_CALL_ROUNDS)


def measure_calls(
    checkouts: list[Path], label: str, size: tuple[int, int], options: dict, calls: dict
) -> None:
    """Print the cost of each repeated call. `size` has the numbers of nodes and machines."""
    with serve_in_subprocess(*size, LATENCY, **options) as environ, ExitStack() as stack:
        servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
        for name, (tool, arguments) in calls.items():
            runs = [partial(measure_call, server, tool, **arguments) for server in servers]
            print_figures(f"{name}, {label}", runs, SLOW_CALL_ROUNDS)


def measure_overviews(checkout: Path, environ: dict[str, str]) -> dict[str, float]:
    """Return the CPU time of a new server's first overview, and the average of the next ones."""
    with start_server(checkout, environ) as server:
        server.request("tools/list")
        time.sleep(FIRST_CALL_PAUSE)
        first, *later = (measure_call(server, "list_infrastructure") for _ in range(4))
    repeated = statistics.fmean(call["CPU time"] for call in later)
    return {"first CPU": first["CPU time"], "later CPU": repeated}


def measure_slow_calls(checkouts: list[Path]) -> None:
    """Print the duration and peak server memory of tool calls on a cluster with RRD data."""
    for nodes, machines, tool, arguments in SLOW_CALL_CASES:
        with (
            serve_in_subprocess(nodes, machines, LATENCY, with_rrd=True) as environ,
            ExitStack() as stack,
        ):
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, tool, **arguments) for server in servers]
            times = measure_times(runs, SLOW_CALL_ROUNDS)
            call = " ".join([tool, *(f"{name}={value}" for name, value in arguments.items())])
            print_row(f"{call}, {nodes} nodes, {machines} machines", times)
            peaks = [read_peak_memory(server.process.pid) / 1024**2 for server in servers]
            print_row("  peak memory (MiB)", [peaks])


def read_peak_memory(pid: int) -> int:
    """Return a process's peak resident memory in bytes.

    Only Linux reports the peak. On other systems, return the current resident memory.
    """
    status = Path(f"/proc/{pid}/status")
    if status.exists() and (match := re.search(r"VmHWM:\s+(\d+) kB", status.read_text())):
        return int(match[1]) * 1024
    return int(psutil.Process(pid).memory_info().rss)


# Each option measures only its own part.
MEASUREMENT_BY_OPTION = {
    "headline": measure_headline_times,
    "start": measure_startup_times,
    "periods": measure_periods,
    "changes": measure_changes,
    "retentions": measure_retentions,
    "upgrades": measure_upgrades,
    "agents": measure_agents,
    "guests": measure_guest_checks,
    "lookups": measure_lookups,
    "growth": measure_growth,
}


def main() -> None:
    parser = ArgumentParser("python -m tests.tools.benchmark", description=__doc__)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("other", nargs="?", type=Path, help="another checkout to compare with")
    soak = "Make 2,000 calls with pauses and a hung node; fail if files, threads or memory grow."
    mode.add_argument("--soak", action="store_true", help=soak)
    for name, measure in MEASUREMENT_BY_OPTION.items():
        parser.add_argument(f"--{name}", action="store_true", help=measure.__doc__.splitlines()[0])
    options = parser.parse_args()
    if options.soak:
        sys.exit(0 if run_soak() else 1)

    checkouts = [ROOT, options.other.resolve()] if options.other else [ROOT]
    chosen = [measure for name, measure in MEASUREMENT_BY_OPTION.items() if vars(options)[name]]
    for measure in chosen or MEASUREMENT_BY_OPTION.values():
        measure(checkouts)
    if chosen:
        return
    files, lines = zip(*map(count_files_and_lines, checkouts), strict=True)
    print_row("files in src", [files])
    print_row("lines in src", [lines])
    measure_call_times(checkouts)
    measure_storage_times(checkouts)
    measure_forgotten_machines(checkouts)
    measure_slow_calls(checkouts)


if __name__ == "__main__":
    main()
