"""Run rules concurrently, so that one that fails or waits does not affect the others."""

import logging
from collections.abc import Callable, Iterable
from typing import ParamSpec, TypeVar

from ..models import ProxmoxError
from ..transport.endpoint import Source
from ..transport.reader import View
from .base import Finding, Rule
from .context import Facts

P = ParamSpec("P")
T = TypeVar("T")
log = logging.getLogger("mcp-proxmox")


def sources_of(rules: Iterable[Rule]) -> list[Source]:
    return [source for rule in rules for source in rule.sources]


def apply(rules: Iterable[Rule], facts: Facts) -> list[Finding]:
    """Return what all these rules find, the worst first."""
    rules = list(rules)
    facts.view.ask(*sources_of(rules), nodes=facts.online)
    submit = facts.view.api.submit  # one may have to wait
    asked = [submit(collect, facts.view, rule.subject, rule.find, facts) for rule in rules]
    found = [each for findings in asked for each in findings.result()]
    return sorted(found, key=lambda finding: finding.rank)


def collect(
    view: View, subject: str, find: Callable[P, Iterable[T]], *args: P.args, **options: P.kwargs
) -> list[T]:
    """Return what a function finds. If it fails midway, what it has found by then still counts."""
    found: list[T] = []
    try:
        found.extend(find(*args, **options))
    except ProxmoxError as error:
        view.miss(subject, error)
    except Exception:
        log.exception("This should not happen. Please report it:")
        view.miss(subject, "an unexpected answer from Proxmox; the server's log has it")
    return found
