"""Summarize a run over many seeds: false statements and omissions, each with its own total."""

import pytest

from tests.truth.checks.case import Kind


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = terminalreporter.getreports("failed")
    lines_by_kind = {
        kind: [[line for name, line in r.user_properties if name == kind.value] for r in reports]
        for kind in Kind
    }
    if not any(any(seeds) for seeds in lines_by_kind.values()):
        return
    for kind, seeds in lines_by_kind.items():
        lines = [*seed for seed in seeds]
        terminalreporter.section(f"{kind.value}: {len(lines)} in {sum(map(bool, seeds))} seeds")
        for line in lines:
            terminalreporter.line(line)
