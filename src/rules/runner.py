"""Run rules concurrently, so that one that fails or waits does not affect the others."""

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
    """Run each rule in its own thread. Return the findings by severity, then in rule order."""
    rules = list(rules)
    context.reader.prefetch(*collect_endpoints(rules), nodes=context.online)
    workers = [context.reader.api.submit(_run_rule, rule, context) for rule in rules]
    findings = [finding for worker in workers for finding in worker.result()]
    return sorted(findings, key=lambda finding: finding.severity)


def _run_rule(rule: Rule, context: RuleContext) -> list[Finding]:
    """Return a rule's findings. If it fails midway, the earlier ones are kept."""
    findings: list[Finding] = []
    with record_errors_as_unchecked(context.reader, rule.subject):
        findings.extend(rule.check(context))
    return [finding._replace(topic=rule.topic) for finding in findings]


@contextmanager
def record_errors_as_unchecked(reader: ClusterReader, subject: str) -> Iterator[None]:
    """Turn an exception into a gap, so that one odd response does not cost the whole list."""
    try:
        yield
    except ProxmoxError as error:
        reader.gaps.add(subject, error)
    except Exception:
        log.exception("Unexpected error. Please report it:")
        reader.gaps.add(subject, "unexpected response from Proxmox, see the server log")
