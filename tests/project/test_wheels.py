"""Test the check for missing wheels, without asking a package index."""

import pytest

from tests.tools import wheels


def test_the_check_passes_if_allowing_only_wheels_changes_no_version(monkeypatch, capfd):
    monkeypatch.setattr(wheels, "resolve", lambda *_: {"anyio==4", "cryptography==51"})
    wheels.main()
    assert capfd.readouterr().out.endswith("Every package has a wheel.\n")


def test_the_check_names_the_platform_and_the_version_without_a_wheel(monkeypatch):
    def resolve(platform, python, *options):
        is_held_back = options and (platform, python) == ("x86_64-apple-darwin", "3.15")
        return {"anyio==4", "cryptography==48" if is_held_back else "cryptography==51"}

    monkeypatch.setattr(wheels, "resolve", resolve)
    with pytest.raises(SystemExit) as raised:
        wheels.main()
    assert raised.value.code == (
        "x86_64-apple-darwin, Python 3.15: gets cryptography==51, but with only wheels it would "
        f"get cryptography==48.\n{wheels.NEXT_STEP}"
    )
