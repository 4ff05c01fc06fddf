"""Play scenes, and write for a reviewer what the model reads in each: the files of tests/answers.

lists.txt has the lists of a healthy cluster in full, and each other scene what differs from them.
"""

import json
from functools import cache

import pytest

from src import calls
from tests.support.baseline import Reader
from tests.support.golden import compare
from tests.support.mcp_client import Answer, Patch, call_tool
from tests.support.replay import Replay
from tests.support.scenarios import Scene, at_rest

HEALTHY = [
    at_rest("", "list_infrastructure"),
    at_rest("", "list_machines"),
    at_rest("", "list_machines", node="pve1", status="stopped"),
    at_rest("", "list_machines", node="pve1", status="running"),
    at_rest("", "list_machines", node="pve2"),
    at_rest("", "list_machines", node="pve3"),
    at_rest("", "list_storage"),
]
FACTS = ("status", "changed", "finished")  # of a power action


def play(scene: Scene, patch: Patch) -> tuple[Answer, Replay]:
    replay = Replay(scene.recorded, scene.at)
    replay.start(patch)
    calls.client_with.cache_clear()
    answer = call_tool(scene.tool, **scene.arguments)
    assert not replay.unknown, (
        f"tests/support/healthy.py and the scene lack {sorted(replay.unknown)}"
    )
    return answer, replay


def news(scene: Scene, patch: Patch) -> list[str]:
    """Return what a list says that it does not say of the healthy cluster."""
    return _reader().read(play(scene, patch)[0])


def review(name: str, scenes: list[Scene], patch: Patch, about: str = "") -> None:
    """Compare what the model reads in these scenes with tests/answers/NAME.txt.

    If `about` is given, only lines that contain it count.
    """
    texts = []
    for scene in scenes:
        answer, replay = play(scene, patch)
        new = [line for line in _reader().read(answer) if about in line]
        texts.append("\n".join([*describe(scene, answer, replay), *new, ""]))
    compare(name, "\n".join(texts))


def describe(scene: Scene, answer: Answer, replay: Replay) -> list[str]:
    """Return the scene's title, the call, what it sent, how long it took, and what came of it."""
    arguments = ", ".join(f"{k}={json.dumps(v)}" for k, v in scene.arguments.items())
    lines = [f"# {scene.title}"] if scene.title else []
    lines.append(f"> {scene.tool}({arguments})")
    for path, body in replay.posts:
        lines.append(" ".join(["POST", path, *(f"{k}={v}" for k, v in body.items())]))
    data = answer.data or {}
    facts = [f"{key} {json.dumps(data[key])}" for key in FACTS if key in data]
    if seconds := round(replay.clock.now):
        facts.insert(0, f"{seconds} s")
    if scene.arguments and "machines" in data:
        facts.append(" ".join(["found", *(str(row["vm_id"]) for row in data["machines"])]))
    return [*lines, ", ".join(facts)] if facts else lines


@cache
def _reader() -> Reader:
    with pytest.MonkeyPatch.context() as patch:
        return Reader(*(play(scene, patch)[0] for scene in HEALTHY))
