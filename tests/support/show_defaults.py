"""A pytest plugin that lists the responses of each replay test that were not in its recording.

Usage: python -m pytest -p tests.support.show_defaults TEST
"""

from collections.abc import Iterator

import pytest

from tests.support.replay import Replay, Source
lazy from tests.support.transcripts import get_healthy_answers  # pytest must rewrite it first

PROPERTY = "responses"


def collect_replays(patch: pytest.MonkeyPatch) -> list[Replay]:
    """Return a list that receives each replay that is started from now on."""
    replays, start = [], Replay.start

    def collect_and_start(replay: Replay, replay_patch: pytest.MonkeyPatch) -> None:
        replays.append(replay)
        start(replay, replay_patch)

    patch.setattr(Replay, "start", collect_and_start)
    return replays


def format_sources(replays: list[Replay]) -> str:
    """Count the requested paths by the source of their response, and list the unrecorded ones."""
    requests = {*replay.source_by_path.items() for replay in replays}
    lines = []
    for source in Source:
        paths = sorted(path for path, path_source in requests if path_source is source)
        lines.append(f"{len(paths)} {source.value}")
        if source is not Source.RECORDING:
            lines += [f"  {path}" for path in paths]
    return "\n".join(lines)


@pytest.fixture(autouse=True)
def _report_sources(request: pytest.FixtureRequest) -> Iterator[None]:
    get_healthy_answers()  # now, so that its requests do not count for the test
    with pytest.MonkeyPatch.context() as patch:
        replays = collect_replays(patch)
        yield
    if replays:
        request.node.user_properties.append((PROPERTY, format_sources(replays)))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports(""):  # the setups and teardowns
        if text := dict(report.user_properties).get(PROPERTY):
            terminalreporter.section(report.nodeid)
            terminalreporter.line(text)
