"""Convert connection failures and HTTP errors to a ProxmoxError that says how to fix them."""

import re
import socket
import ssl
from collections.abc import Iterator
from typing import Any

import requests
from proxmoxer import ResourceException  # type: ignore[import-untyped]
from urllib3.exceptions import NewConnectionError

from ..models import ProxmoxError
from ..settings import Settings
from ..text.sanitize import quote_proxmox, sanitize
from ..tls import EXPORT_CA_STEPS, NEW_CA
from .permissions import POWER_PRIVILEGE, missing_privilege_error

PROXY_ERRORS = (requests.exceptions.ProxyError, requests.exceptions.InvalidURL)
CONNECT_ERRORS = (NewConnectionError, requests.ConnectTimeout)
ERRORS_BEFORE_SENDING = (*PROXY_ERRORS, *CONNECT_ERRORS, requests.exceptions.SSLError)
# Exception types, reason and advice. The first matching row applies.
CONNECTION_FAILURES: tuple[tuple[Any, str, str], ...] = (
    (
        PROXY_ERRORS,
        "the proxy cannot be used",
        (
            "Add the host in PROXMOX_URL to NO_PROXY, or correct the proxy (http://host:port) in "
            "HTTPS_PROXY, ALL_PROXY or this computer's settings."
        ),
    ),
    (
        socket.gaierror,
        "its name does not resolve",
        "Correct the name in PROXMOX_URL, or use the node's IP address.",
    ),
    (
        ConnectionRefusedError,
        "it refuses the connection",
        "Check the port (usually 8006) and pveproxy. In a container, 127.0.0.1 is the container.",
    ),
    (
        CONNECT_ERRORS,
        "it cannot be reached",
        (
            "Check the node, the network and PROXMOX_URL, which may name several nodes. On macOS, "
            "allow the client in Privacy & Security > Local Network."
        ),
    ),
    (
        requests.Timeout,
        "it does not answer in time",
        "Proxmox may be overloaded, or a node down: look again in a minute.",
    ),
    (
        Exception,
        "it closed the connection, or does not speak HTTPS",
        "Try again, or check the port (usually 8006) and ALLOW_FROM in /etc/default/pveproxy.",
    ),
)

HOSTNAME_MISMATCH = (
    "it is for another name",
    "In PROXMOX_URL, use a name or address that the node's System > Certificates shows.",
)
# Reason and advice by OpenSSL's verify_code, which is more stable than its messages.
CERTIFICATE_FAILURES = {
    9: ("it is not valid yet", "Correct the clock of this computer or of the node."),
    10: (
        "it has expired",
        (
            "On the node, run pvecm updatecerts --force and systemctl reload-or-restart pveproxy "
            "(with ACME: pvenode acme cert renew), or upload a new one. If Proxmox's own CA has "
            f"expired, {NEW_CA}; then {EXPORT_CA_STEPS}."
        ),
    ),
    62: HOSTNAME_MISMATCH,
    64: HOSTNAME_MISMATCH,
}
UNKNOWN_CA_CODES = (18, 19, 20, 21)  # a self-signed certificate or an unknown issuer
TRUST_CA_ADVICE = (
    f"For Proxmox's own certificate, {EXPORT_CA_STEPS}. If you uploaded another one to the node, "
    "write /etc/pve/local/pveproxy-ssl.pem in this command"
)


def error_from_exception(error: Exception, url: str, node: str, settings: Settings) -> ProxmoxError:
    """Build the error for a request that got no response. It is `lost` if it may have arrived."""
    causes = list(_exception_chain(error))
    lost = not any(isinstance(cause, ERRORS_BEFORE_SENDING) for cause in causes)
    target = f"node {node} through {url}" if node and lost else url
    for cause in causes:
        if isinstance(cause, ssl.SSLCertVerificationError):
            reason, advice = _describe_certificate_error(cause, settings)
            return ProxmoxError(
                f"Cannot talk to {url}: its certificate is not trusted: {reason}",
                f"{advice} {settings.about}".strip(),
            )
    matches = (
        row for row in CONNECTION_FAILURES if any(isinstance(cause, row[0]) for cause in causes)
    )
    _, reason, advice = next(matches)
    return ProxmoxError(f"Cannot talk to {target}: {reason}", advice, lost=lost)


def _describe_certificate_error(
    error: ssl.SSLCertVerificationError, settings: Settings
) -> tuple[str, str]:
    """Return the reason why certificate verification failed, and advice."""
    if error.verify_code in CERTIFICATE_FAILURES:
        return CERTIFICATE_FAILURES[error.verify_code]
    if settings.ca:
        public_ca_advice = "if a public CA signed it, set PROXMOX_VERIFY_SSL=true."
        return (
            "the CA in PROXMOX_VERIFY_SSL did not sign it",
            f"{TRUST_CA_ADVICE} or, {public_ca_advice}",
        )
    if error.verify_code in UNKNOWN_CA_CODES:
        return "this computer does not know the CA that signed it", f"{TRUST_CA_ADVICE}."
    return error.verify_message, f"{TRUST_CA_ADVICE}."


def _exception_chain(error: Any) -> Iterator[BaseException]:
    """Yield an exception and all the exceptions that requests and urllib3 wrapped in it."""
    while isinstance(error, BaseException):
        yield error
        error = error.__cause__ or next(iter(error.args), None)


def not_proxmox_error(url: str, status: int = 0) -> ProxmoxError:
    """Build the error for a response that does not come from the Proxmox VE API."""
    return ProxmoxError(
        f"{url} answers, but not as a Proxmox VE API: it may be a login page, a proxy or another "
        "service",
        "Check that, or point PROXMOX_URL at Proxmox itself, usually port 8006.",
        status,
        lost=True,
    )


def error_from_response(
    error: ResourceException, url: str, node: str, settings: Settings
) -> ProxmoxError:
    """Build the error for an HTTP status of 400 or above, with the secret redacted."""
    status = int(error.status_code)
    detail = str(error.content or "")
    if isinstance(error.errors, dict):
        for parameter, reason in error.errors.items():
            if isinstance(reason, str):  # for an empty body, proxmoxer puts bytes here
                detail += f" {parameter}: {reason}"
    detail = sanitize(detail.replace(settings.token_secret, "***"), 300)
    result = _error_for_status(status, detail, url, node, settings)
    result.detail = detail
    return result


def _error_for_status(
    status: int, detail: str, url: str, node: str, settings: Settings
) -> ProxmoxError:
    quotation = quote_proxmox(detail) if detail else "Proxmox gives no reason"
    if status == 401:
        rejected = f"{url} rejects the API token {settings.token_id}. {quotation}"
        if "access expired" in detail:  # either the token or its user has expired
            advice = "In Datacenter > Permissions, give it a later expiry date."
            return ProxmoxError(rejected, advice, status)
        return ProxmoxError(
            rejected,
            f"In Datacenter > Permissions, see whether the user {settings.user}, with this realm, "
            "or its token is missing, disabled or expired; if neither is, PROXMOX_TOKEN_SECRET is "
            "wrong: copy it again, or create a new token. If there is a proxy or a login page in "
            "front of Proxmox, it must let /api2/json and the header Authorization pass.",
            status,
        )
    if status == 403:
        if missing := re.search(rf"\((/\S*), ([\w.]+\.Audit|{POWER_PRIVILEGE})", detail):
            return missing_privilege_error(missing[1], missing[2], settings)
        # Proxmox names no privilege if any of several would do. Sys.Audit on / is one of them.
        if detail == "Permission check failed":
            return missing_privilege_error("/", "Sys.Audit", settings)
        advice = "Check the token's privileges, and that no proxy or firewall answers instead."
        return ProxmoxError(f"{url} does not allow this. {quotation}", advice, status)
    if status in (400, 501):  # 501: this version lacks the endpoint
        return ProxmoxError(quotation, status=status)
    if status == 500:
        advice = "Try again in a minute; if that does not help, look at the node's system log."
        if "no quorum" in detail:
            advice = "A start needs a majority of the nodes: bring back those that are offline."
        return ProxmoxError(quotation, advice, status)
    if status >= 595 and "certificate" in detail:
        return ProxmoxError(
            f"Other nodes refuse to talk to node {node}. {quotation}",
            f"Run pvecm updatecerts on {node}, and systemctl reload-or-restart pveproxy on all "
            "nodes.",
            status,
        )
    if status >= 595:  # 595: no connection was made
        target = f"node {node}" if node else f"pvedaemon at {url}"
        return ProxmoxError(
            f"Proxmox could not reach {target}. {quotation}",
            # A plain restart would abort running backups and migrations.
            f"If {node or 'it'} is online, run systemctl reload-or-restart pveproxy pvedaemon "
            "there.",
            status,
            lost=status > 595,
        )
    return not_proxmox_error(url, status)
