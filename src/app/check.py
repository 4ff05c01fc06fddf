"""The --check option: test the settings, and explain how to fix what fails."""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from ..client import ProxmoxClient
from ..diagnostics.explanations.quorum import FORCED_QUORUM_WARNING
from ..diagnostics.rules.nodes.expiry import explain_token_expiry
from ..models import ProxmoxError
from ..settings import Settings
from ..text.formatting import join_truncated
from ..transport.endpoints import PERMISSIONS, Permissions
from ..transport.errors import SettingsMismatchError
from ..transport.failover import choose_url
from ..transport.permissions import (
    AUDIT_PRIVILEGES,
    POWER_PRIVILEGE,
    find_missing_privileges,
    format_audit_grant_commands,
    format_grant_commands,
    format_privileges,
    has_privilege,
)
from ..transport.quorum import fetch_membership

# Separate hosts have their own CAs and tokens, and a node without quorum can lack a new token.
SEPARATE_HOSTS_HINT = (
    "Another URL works with these settings. Before you change the CA or the token's secret, check "
    "that all URLs in PROXMOX_URL are nodes of one cluster, and have quorum."
)


def run_check() -> bool:
    """Print a report on the setup, and return True if it contains no errors."""
    if not sys.stdout.isatty():  # on Windows, `| more` expects the console's code page
        encoding = os.device_encoding(2) or "utf-8"
        sys.stdout.reconfigure(encoding=encoding, errors="backslashreplace")  # type: ignore[union-attr]
    passed = True
    try:
        for line in _check_setup(Settings.read()):
            if isinstance(line, ProxmoxError):
                passed = False
                line = f"ERROR: {line}"
            _print(line)
    except ProxmoxError as error:
        _print(f"ERROR: {error}")
        passed = False
    _print("All checks passed." if passed else "Some checks failed. See the ERROR lines above.")
    return passed


def _print(line: str) -> None:
    with suppress(BrokenPipeError):  # after `| head` exits, the exit status must still be right
        print(line, flush=True)


def _check_setup(settings: Settings) -> Iterator[str | ProxmoxError]:
    """Test each URL, the three list tools and the API token. Yield the lines of the report."""
    yield f"{settings.about} The token is {settings.token_id}."
    if not settings.verify_ssl:
        yield "The certificate is NOT verified: someone on the network path could steal the token."
    reachable = 0
    has_mismatch = False
    for url in settings.urls:
        # `about` is already in the first line, so errors need not repeat it.
        single_url_client = ProxmoxClient(replace(settings, urls=(url,), about=""))
        try:
            yield f"Connected to {url}: Proxmox VE {single_url_client.get_version()}."
            if fetch_membership(single_url_client.api).is_quorate is False:
                yield ProxmoxError(
                    f"{url} has no quorum",
                    f"Run pvecm status on the node for details. {FORCED_QUORUM_WARNING}",
                )
            reachable += 1
        except ProxmoxError as error:
            has_mismatch |= isinstance(error, SettingsMismatchError)
            yield error
    if reachable:
        if has_mismatch:
            yield SEPARATE_HOSTS_HINT
        client = ProxmoxClient(settings)
        overview = client.get_overview()
        yield f"{overview.summary}."
        for node in overview.nodes:
            if node.status != "online":
                state = "is offline" if node.status == "offline" else "does not report its status"
                yield f"Node {node.node} {state}."
        for fetch_list in (client.get_all_machines, client.get_all_storage):
            yield f"{fetch_list().summary}."
        api = choose_url(client.api)
        yield from explain_token_expiry(api)
        yield from _check_privileges(settings, api.get(PERMISSIONS.path))


def _check_privileges(settings: Settings, permissions: Permissions) -> Iterator[str | ProxmoxError]:
    """Yield lines that describe the token's privileges and show how to grant missing ones."""
    if missing := find_missing_privileges(permissions, AUDIT_PRIVILEGES):
        cause = f"The token lacks {format_privileges(missing)}"
        yield ProxmoxError(cause, "To fix this, run as root on a node:")
        yield from (f"  {line}" for line in format_audit_grant_commands(permissions, settings))
    power_paths = [
        path
        for path in sorted(permissions)
        if path.startswith("/vms") and has_privilege(permissions, path, POWER_PRIVILEGE)
    ]
    if power_paths:
        yield f"The token can start and stop machines under {join_truncated(power_paths)}."
    else:
        yield "The token cannot start or stop machines. To allow that, run as root on a node:"
        yield from (
            f"  {line}" for line in format_grant_commands({"/vms": POWER_PRIVILEGE}, settings)
        )
