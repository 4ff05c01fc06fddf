"""Test that the code in the developer guide's walk-through works as it is."""

import re
import sys
from types import ModuleType

from src.diagnostics.rules.registry import ALL_RULES
from tests.support.overrides import NODES, set_response
from tests.support.process import ROOT

GUIDE = (ROOT / "src/README.md").read_text(encoding="utf-8")


def load_module(monkeypatch, name):
    """Run the first block of Python that follows the module's path."""
    code = re.search(rf"(?s)`{name.replace('.', '/')}\.py`.*?```python\n(.*?)```", GUIDE)[1]
    module = ModuleType(name)
    module.__package__ = name.rpartition(".")[0]
    monkeypatch.setitem(sys.modules, name, module)
    exec(code, vars(module))
    return module


def test_the_new_rule_passes_its_test(ask, monkeypatch):
    load_module(monkeypatch, "src.cluster.nodes.subscriptions")
    rule = load_module(monkeypatch, "src.diagnostics.rules.nodes.subscriptions")
    monkeypatch.setattr("src.reports.infrastructure.report.ALL_RULES", (*ALL_RULES, *rule.RULES))
    healthy = [set_response(f"/nodes/{node}/subscription", {"status": "active"}) for node in NODES]
    tests = load_module(monkeypatch, "tests.diagnostics.rules.nodes.test_subscriptions")
    tests.test_only_an_expired_subscription_gets_a_notice(lambda *state: ask(*healthy, *state))
