"""Run health check rules concurrently, so that a slow or failing rule does not affect others."""

import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from ..models import ProxmoxError
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .base import Finding, Rule
from .context import RuleContext

log = logging.getLogger("mcp-proxmox")


def collect_endpoints(rules: Iterable[Rule]) -> list[Endpoint[Any]]:
    return [endpoint for rule in rules for endpoint in rule.endpoints]


def run_rules(rules: Iterable[Rule], context: RuleContext) -> list[Finding]:
    """Run each rule in its own thread, and return all findings sorted by severity.

    Findings of equal severity keep the order of `rules`.
    """
    rules = list(rules)
    context.reader.prefetch(*collect_endpoints(rules), nodes=context.online)
    workers = [context.reader.api.submit(_run_rule, rule, context) for rule in rules]
    findings = [finding for worker in workers for finding in worker.result()]
    return sorted(findings, key=lambda finding: finding.severity)


def _run_rule(rule: Rule, context: RuleContext) -> list[Finding]:
    """Run one rule and return its findings. An exception does not discard earlier findings."""
    findings: list[Finding] = []
    with record_errors_as_unchecked(context.reader, rule.subject):
        findings.extend(rule.check(context))
    return [finding._replace(category=rule.category) for finding in findings]


@contextmanager
def record_errors_as_unchecked(reader: ClusterReader, subject: str) -> Iterator[None]:
    """Catch any exception in the `with` block, so that the tool can still return its report.

    After an exception, the report shows `subject` in its "Not checked" section.
    """
    try:
        yield
    except ProxmoxError as error:
        reader.gaps.add(subject, error)
    except Exception:
        log.exception("Unexpected error. Please report it:")
        reader.gaps.add(subject, "unexpected response from Proxmox, see the server log")
