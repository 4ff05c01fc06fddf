"""Print the true history of a seed, and each call with its answer and its faults."""

import argparse
import json

import pytest

from tests.truth.calls import choose_calls, find_faults, format_fault, make_call
from tests.truth.cluster.generator import generate_history
from tests.truth.cluster.history import History, format_time
from tests.truth.proxmox.api import Api


def print_history(history: History, shows_tasks: bool) -> None:
    print(f"Proxmox VE {history.version} on {', '.join(history.nodes)}, {history.job}")
    print(f"Now: {format_time(history.now)}. All times are local.")
    lines = [str(fact) for fact in history.facts]
    lines += [
        f"{format_time(silence.start)} +{silence.seconds} s {node.name} sends nothing"
        for node in history.nodes.values()
        for silence in node.silences
    ]
    if shows_tasks:
        lines += [
            f"{format_time(task.span.start)}     task {task.type} {task.id} on {task.node} "
            f"by {task.actor}: {task.status or 'running'}"
            for task in history.tasks
            if task.type != "vncshell"
        ]
    print(*sorted(lines), sep="\n")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.truth", description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("--tasks", action="store_true", help="add the tasks to the history")
    parser.add_argument("--json", action="store_true", help="add the structured content")
    options = parser.parse_args()
    history = generate_history(options.seed)
    api = Api(history)
    print_history(history, options.tasks)
    for call in choose_calls(history, options.seed):
        with pytest.MonkeyPatch.context() as patch:
            case = make_call(api, call, patch)
        print(f"\n=== {call}", *(f"Lost: {path}" for path in case.lost), case.answer.text, sep="\n")
        if options.json:
            print(json.dumps(case.answer.data, indent=1))
        for fault in find_faults(case):
            print(format_fault(options.seed, call, fault))


if __name__ == "__main__":
    main()
