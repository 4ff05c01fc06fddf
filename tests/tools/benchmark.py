"""Measure speed and size: `python -m tests.benchmark [FOLDER_OF_ANOTHER_CHECKOUT]`.

The tools are called over stdio. The fake cluster has its own process, and adds 20 ms to each
request. Times are medians, in milliseconds. Two checkouts take turns, so that a busy machine
slows both; the ratio says how long this one takes if the other one takes 1.
"""

import statistics
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.support.process import ROOT, Server
from tests.tools.large_cluster import in_a_process

DELAY = 0.02
ROUNDS = 30
# What the SDK itself takes, as our server uses it.
EMPTY = "from mcp.server import MCPServer; MCPServer(log_level=None).run()"
CASES: tuple[tuple[int, int, str, dict[str, str]], ...] = (  # nodes, machines, tool, arguments
    (16, 400, "list_machines", {}),
    (16, 400, "list_machines", {"name": "app-0016"}),
    (16, 400, "list_machines", {"node": "pve01"}),
    (16, 400, "list_infrastructure", {}),
    (16, 400, "list_storage", {}),
    (16, 10, "list_machines", {}),
)


def serve(folder: Path, environ: dict[str, str], *options: str) -> Server:
    """Start the server of a checkout, with that checkout's own Python if it has one.

    `options` are for Python if it is to run something else.
    """
    own = folder / ".venv/bin/python"
    python = str(own) if own.exists() else sys.executable
    # An empty value lets Python keep its bytecode, without which every start is slow.
    environ = environ | {"PYTHONDONTWRITEBYTECODE": ""}
    return Server([python, *(options or ("-m", "src.server"))], environ, cwd=folder)


def start(folder: Path, environ: dict[str, str], *options: str) -> None:
    with serve(folder, environ, *options) as server:
        server.request("tools/list")


def start_and_call(folder: Path, environ: dict[str, str]) -> None:
    with serve(folder, environ) as server:
        call(server, "list_machines")


def call(server: Server, tool: str, **arguments: str) -> None:
    result = server.result(tool, **arguments)
    assert not result.get("isError"), result


def time_in_turns(runs: Sequence[Callable[[], None]]) -> list[float]:
    """Return the median of each. The first round, which fills caches, does not count."""
    times: list[list[float]] = [[] for _ in runs]
    for _ in range(ROUNDS + 1):
        for run, taken in zip(runs, times, strict=True):
            began = time.perf_counter()
            run()
            taken.append(1000 * (time.perf_counter() - began))
    return [statistics.median(taken[1:]) for taken in times]


def count_lines(folder: Path) -> tuple[int, int]:
    """Return how many files and lines of Python the folder src has."""
    files = list((folder / "src").rglob("*.py"))
    return len(files), sum(len(file.read_text().splitlines()) for file in files)


def show(what: str, figures: Sequence[float]) -> None:
    ratio = f"{figures[0] / figures[1]:8.2f}" if len(figures) > 1 else ""
    print(f"{what:46}" + "".join(f"{figure:8,.0f}" for figure in figures) + ratio, flush=True)


def main() -> None:
    folders = [ROOT, *(Path(name).resolve() for name in sys.argv[1:2])]
    files, lines = zip(*map(count_lines, folders), strict=True)
    show("files in src", files)
    show("lines in src", lines)
    with in_a_process(1, 0, DELAY) as environ:
        times = time_in_turns([partial(start, folder, environ) for folder in folders])
        show("start to the tools/list answer", times)
        starts = [partial(start, ROOT, environ), partial(start, ROOT, environ, "-c", EMPTY)]
        show("the same, and an empty server of the SDK", time_in_turns(starts))
        times = time_in_turns([partial(start_and_call, folder, environ) for folder in folders])
        show("start to the first list_machines", times)
    for nodes, machines, tool, arguments in CASES:
        with in_a_process(nodes, machines, DELAY) as environ, ExitStack() as stack:
            servers = [stack.enter_context(serve(folder, environ)) for folder in folders]
            times = time_in_turns([partial(call, server, tool, **arguments) for server in servers])
            which = " ".join(["", *arguments])
            show(f"{tool}{which}, {nodes} nodes, {machines} machines", times)
