"""Warn of an unfinished upgrade on a node that would be rebooted."""

from dataclasses import replace

from ...cluster.nodes.apt_history import APT_GAP_LABEL
from ...cluster.nodes.packages import PACKAGES, list_incomplete_packages
from ...diagnostics.explanations.packages import (
    describe_incomplete_packages,
    explain_unresolved_apt_run,
)
from ...diagnostics.rules.base import Finding, Severity, record_errors_as_unchecked
from ..selection import Details, Selection

# The upgrade may be a minute old.
FRESH_PACKAGES = replace(PACKAGES, gap_label="incomplete packages", max_age=0)


def fetch_reboot_package_details(selection: Selection) -> Details:
    """Proxmox omits an incomplete kernel from the packages, so APT's last run is checked too."""
    reader = selection.reader
    node = str(selection.filters.node)
    reader.prefetch(FRESH_PACKAGES, nodes=[node])
    details = Details()
    with record_errors_as_unchecked(reader, APT_GAP_LABEL):
        details.reboot_risks += explain_unresolved_apt_run(reader, node)
    if names := list_incomplete_packages(reader.fetch_list(FRESH_PACKAGES, node)):
        text = describe_incomplete_packages(node, names)
        details.findings.append(Finding(Severity.WARNING, text))
    return details
