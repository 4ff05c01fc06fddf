"""Measure the speed and size of the server.

The tools are called over stdio. The fake cluster runs in its own process and adds 20 ms to each
request. Times are medians, in milliseconds. When two checkouts are compared, their runs alternate,
so that other load on the computer affects both equally. The last column is then this checkout's
figure divided by the other checkout's.
"""

import re
import statistics
import sys
import time
from argparse import ArgumentParser
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import psutil

from tests.support.process import ROOT, Server
from tests.tools.large_cluster import serve_in_subprocess
from tests.tools.soak import run_soak

LATENCY = 0.02
ROUNDS = 30
# The baseline for the start time: the SDK alone, configured as in this server.
EMPTY_SERVER_SCRIPT = "from mcp.server import MCPServer; MCPServer(log_level=None).run()"
CALL_CASES: tuple[tuple[int, int, str, dict[str, str]], ...] = (  # nodes, machines, tool, arguments
    (16, 400, "list_machines", {}),
    (16, 400, "list_machines", {"name": "app-0016"}),
    (16, 400, "list_machines", {"node": "pve01"}),
    (16, 400, "list_infrastructure", {}),
    (16, 400, "list_storage", {}),
    (16, 10, "list_machines", {}),
)
# These take seconds. Only the 24 h period includes a peak.
SLOW_CALL_ROUNDS = 9
SLOW_CALL_CASES: tuple[tuple[int, int, str, dict[str, str]], ...] = (
    (16, 400, "list_infrastructure", {}),
    (16, 400, "list_infrastructure", {"since": "12h"}),
    (16, 400, "list_infrastructure", {"since": "24h"}),
    (16, 100, "list_machines", {"since": "24h"}),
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


def start_and_list_tools(checkout: Path, environ: dict[str, str], *python_args: str) -> None:
    with start_server(checkout, environ, *python_args) as server:
        server.request("tools/list")


def start_and_list_machines(checkout: Path, environ: dict[str, str]) -> None:
    with start_server(checkout, environ) as server:
        call_tool(server, "list_machines")


def call_tool(server: Server, tool: str, **arguments: str) -> None:
    result = server.call_tool(tool, **arguments)
    assert not result.get("isError"), result


def measure_median_times(runs: Sequence[Callable[[], None]], rounds: int = ROUNDS) -> list[float]:
    """Call the functions alternately, and return the median duration of each in milliseconds.

    An extra first round warms up the caches and is not counted.
    """
    times_by_run: list[list[float]] = [[] for _ in runs]
    for _ in range(rounds + 1):
        for run, times in zip(runs, times_by_run, strict=True):
            started = time.perf_counter()
            run()
            times.append(1000 * (time.perf_counter() - started))
    return [statistics.median(times[1:]) for times in times_by_run]


def count_files_and_lines(checkout: Path) -> tuple[int, int]:
    """Return the number of Python files and lines in src."""
    files = list((checkout / "src").rglob("*.py"))
    return len(files), sum(len(file.read_text().splitlines()) for file in files)


def print_row(label: str, figures: Sequence[float]) -> None:
    ratio = f"{figures[0] / figures[1]:8.2f}" if len(figures) > 1 else ""
    print(f"{label:56}" + "".join(f"{figure:8,.0f}" for figure in figures) + ratio, flush=True)


def measure_startup_times(checkouts: list[Path]) -> None:
    with serve_in_subprocess(1, 0, LATENCY) as environ:
        runs = [partial(start_and_list_tools, checkout, environ) for checkout in checkouts]
        print_row("start to the tools/list response", measure_median_times(runs))
        runs = [runs[0], partial(start_and_list_tools, ROOT, environ, "-c", EMPTY_SERVER_SCRIPT)]
        print_row("the same, against an empty SDK server", measure_median_times(runs))
        runs = [partial(start_and_list_machines, checkout, environ) for checkout in checkouts]
        print_row("start to the first list_machines", measure_median_times(runs))


def measure_call_times(checkouts: list[Path]) -> None:
    for nodes, machines, tool, arguments in CALL_CASES:
        with serve_in_subprocess(nodes, machines, LATENCY) as environ, ExitStack() as stack:
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, tool, **arguments) for server in servers]
            call = " ".join([tool, *arguments])
            print_row(f"{call}, {nodes} nodes, {machines} machines", measure_median_times(runs))


def measure_slow_calls(checkouts: list[Path]) -> None:
    """Print the duration and peak server memory of tool calls on a cluster with RRD data."""
    for nodes, machines, tool, arguments in SLOW_CALL_CASES:
        with serve_in_subprocess(nodes, machines, LATENCY, True) as environ, ExitStack() as stack:
            servers = [stack.enter_context(start_server(path, environ)) for path in checkouts]
            runs = [partial(call_tool, server, tool, **arguments) for server in servers]
            times = measure_median_times(runs, SLOW_CALL_ROUNDS)
            call = " ".join([tool, *(f"{name}={value}" for name, value in arguments.items())])
            print_row(f"{call}, {nodes} nodes, {machines} machines", times)
            peaks = [read_peak_memory(server.process.pid) / 1024**2 for server in servers]
            print_row("  peak memory (MiB)", peaks)


def read_peak_memory(pid: int) -> int:
    """Return a process's peak resident memory in bytes.

    Only Linux reports the peak. On other systems, return the current resident memory.
    """
    status = Path(f"/proc/{pid}/status")
    if status.exists() and (match := re.search(r"VmHWM:\s+(\d+) kB", status.read_text())):
        return int(match[1]) * 1024
    return int(psutil.Process(pid).memory_info().rss)


def main() -> None:
    parser = ArgumentParser("python -m tests.benchmark", description=__doc__)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("other", nargs="?", type=Path, help="another checkout to compare with")
    mode.add_argument("--soak", action="store_true", help="check for resource leaks instead")
    options = parser.parse_args()
    if options.soak:
        sys.exit(0 if run_soak() else 1)

    checkouts = [ROOT, options.other.resolve()] if options.other else [ROOT]
    files, lines = zip(*map(count_files_and_lines, checkouts), strict=True)
    print_row("files in src", files)
    print_row("lines in src", lines)
    measure_startup_times(checkouts)
    measure_call_times(checkouts)
    measure_slow_calls(checkouts)
