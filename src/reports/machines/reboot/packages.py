"""Warn of an unfinished upgrade on a node that would be rebooted."""

from dataclasses import replace

from ....cluster.nodes.packages import PACKAGES, list_incomplete_packages
from ....diagnostics.explanations.packages import (
    describe_incomplete_packages,
    explain_unresolved_apt_run,
)
from ....diagnostics.rules.base import Finding, Severity
from ....models import ProxmoxError
from ....transport.errors import is_unanswered
from ....transport.reader import OPTIONAL_NODE_STATUS
from ..selection import Details, Selection

PACKAGES_GAP_LABEL = "incomplete packages"
FRESH_PACKAGES = replace(PACKAGES, max_age=0)  # the upgrade may be a minute old


def fetch_apt_run_details(selection: Selection) -> Details:
    """Describe an unsuccessful last run of APT. Only that can point to an incomplete kernel."""
    node = str(selection.filters.node)
    return Details(reboot_risks=explain_unresolved_apt_run(selection.reader, node))


def fetch_incomplete_package_details(selection: Selection) -> Details:
    """Warn of incomplete packages. Call this after the call's other requests have ended.

    The request blocks a worker of pveproxy for up to several seconds, and with it all requests on
    that worker's other connections. It has its own timeout, beyond the call's deadline.
    """
    reader = selection.reader
    node = str(selection.filters.node)
    details = Details()
    error = reader.fetch_error(OPTIONAL_NODE_STATUS, node)
    if error and is_unanswered(error):
        reader.gaps.add(PACKAGES_GAP_LABEL, error, node)
        return details
    rows = reader.with_timeout(FRESH_PACKAGES.timeout).fetch(FRESH_PACKAGES, node)
    if isinstance(rows, ProxmoxError):
        reader.gaps.add(PACKAGES_GAP_LABEL, rows, node)
    elif names := list_incomplete_packages(rows):
        text = describe_incomplete_packages(node, names)
        details.findings.append(Finding(Severity.WARNING, text))
    return details
