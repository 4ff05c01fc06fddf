"""Run rules concurrently, so that one that fails or waits does not affect the others."""

import logging
from collections.abc import Callable, Iterable
from typing import ParamSpec, TypeVar

from ..models import ProxmoxError
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .base import Finding, Rule
from .context import RuleContext

P = ParamSpec("P")
T = TypeVar("T")
log = logging.getLogger("mcp-proxmox")


def endpoints_of(rules: Iterable[Rule]) -> list[Endpoint]:
    return [endpoint for rule in rules for endpoint in rule.endpoints]


def run_rules(rules: Iterable[Rule], context: RuleContext) -> list[Finding]:
    """Return what all these rules find, the worst first."""
    rules = list(rules)
    context.reader.prefetch(*endpoints_of(rules), nodes=context.online)
    submit = context.reader.api.submit  # one may have to wait
    asked = [
        submit(run_guarded, context.reader, rule.subject, rule.check, context) for rule in rules
    ]
    found = [each for findings in asked for each in findings.result()]
    return sorted(found, key=lambda finding: finding.severity)


def run_guarded(
    reader: ClusterReader,
    subject: str,
    find: Callable[P, Iterable[T]],
    *args: P.args,
    **options: P.kwargs,
) -> list[T]:
    """Return what a function finds. If it fails midway, what it has found by then still counts."""
    found: list[T] = []
    try:
        found.extend(find(*args, **options))
    except ProxmoxError as error:
        reader.gaps.add(subject, error)
    except Exception:
        log.exception("This should not happen. Please report it:")
        reader.gaps.add(subject, "an unexpected answer from Proxmox; the server's log has it")
    return found
