"""Convert connection failures and HTTP errors to a ProxmoxError that says how to fix them."""

import re
import socket
import ssl
from collections.abc import Sequence
from enum import Enum, auto
from traceback import walk_tb
from typing import Any

import requests
from proxmoxer import ResourceException  # type: ignore[import-untyped]
from urllib3.exceptions import NewConnectionError, ReadTimeoutError

from ..models import ProxmoxError
from ..settings import Settings
from ..text.sanitize import quote, quote_proxmox, sanitize
from ..tls import EXPORT_CA_STEPS, RENEW_CA_STEPS, has_expired_ca
from .connection import walk_exception_chain
from .permissions import POWER_PRIVILEGE, build_missing_privilege_error
from .responses import MAX_RESPONSE_MIB, REDACTED, UNPARSED_REQUEST

# requests raises this for a socks5:// proxy, because its optional SOCKS package is not installed.
SOCKS_ERROR = requests.exceptions.InvalidSchema
PROXY_ERRORS = (SOCKS_ERROR, requests.exceptions.ProxyError, requests.exceptions.InvalidURL)
CONNECT_ERRORS = (NewConnectionError, requests.ConnectTimeout)
TIMEOUT_ERRORS = (requests.Timeout, ReadTimeoutError)  # the second while the body is read
# SSLError and ProxyError prove nothing: urllib3 also raises them while it reads the response.
ERRORS_BEFORE_SENDING = (SOCKS_ERROR, requests.exceptions.InvalidURL, *CONNECT_ERRORS)
PORT_ADVICE = "PROXMOX_URL uses port 8006 unless it names another: for a proxy on 443, add :443."
CLOSED_REASON = "the host closed the connection or does not use HTTPS"
CLOSED_ADVICE = (
    "Try again, or check the port (usually 8006) and ALLOW_FROM in /etc/default/pveproxy."
)
# Exception types, reason and advice. The first matching row applies.
CONNECTION_FAILURES: tuple[tuple[Any, str, str], ...] = (
    (
        SOCKS_ERROR,
        "SOCKS proxies are not supported",
        (
            "Add the Proxmox host to NO_PROXY, or remove the SOCKS proxy from ALL_PROXY, "
            "HTTPS_PROXY or the system settings."
        ),
    ),
    (
        PROXY_ERRORS,
        "the proxy is unreachable or misconfigured",
        (
            "Add the Proxmox host to NO_PROXY, or correct the proxy (http://host:port) in "
            "HTTPS_PROXY, ALL_PROXY or the system settings."
        ),
    ),
    (
        socket.gaierror,
        "the host name does not resolve",
        "Correct the name in PROXMOX_URL, or use the node's IP address.",
    ),
    (
        ConnectionRefusedError,
        "the connection was refused",
        (
            f"Check that pveproxy is running. {PORT_ADVICE} Inside a container, 127.0.0.1 is the "
            "container itself."
        ),
    ),
    (
        CONNECT_ERRORS,
        "the host is unreachable",
        (
            "Check the node, the network, any firewall, and PROXMOX_URL, which can list several "
            f"nodes. {PORT_ADVICE} On macOS, allow the MCP client under Privacy & Security > Local "
            "Network."
        ),
    ),
    (
        TIMEOUT_ERRORS,
        "the request timed out",
        # Without pve-cluster or its TLS key, pveproxy keeps its port open, but does not respond.
        (
            "Proxmox may be overloaded, or a node may be down. Try again in a minute. If the error "
            "persists, check that the node is on and reachable, and run systemctl status pveproxy "
            "pve-cluster on it."
        ),
    ),
    (Exception, CLOSED_REASON, CLOSED_ADVICE),
)

HOSTNAME_MISMATCH = (
    "it was issued for a different host name",
    # pvecm updatecerts would not help: it adds only the address that the node's name resolves to.
    (
        "In PROXMOX_URL, use a name or address listed under the node's System > Certificates. If "
        "none of them reaches the node, as with a VPN, put the node's listed name in the URL, and "
        "add --add-host=NAME:ADDRESS after docker run, also in the MCP client's configuration. "
        "ADDRESS is the IP address that reaches the node."
    ),
)
EXPIRED_CODE = 10  # of any certificate in the chain, including the CA that we trust
# Reason and advice by OpenSSL's verify_code, which is more stable than its messages.
CERTIFICATE_FAILURES = {
    9: ("it is not valid yet", "Correct the clock on this computer or on the node."),
    EXPIRED_CODE: (
        "it has expired",
        (
            "On the node, run pvecm updatecerts --force and systemctl reload-or-restart pveproxy "
            "(with ACME: pvenode acme cert renew), or upload a new certificate. If Proxmox's own "
            f"CA has expired, {RENEW_CA_STEPS}. Then {EXPORT_CA_STEPS}."
        ),
    ),
    62: HOSTNAME_MISMATCH,
    64: HOSTNAME_MISMATCH,
}
UNKNOWN_CA_CODES = (18, 19, 20, 21)  # a self-signed certificate or an unknown issuer
TRUST_CA_ADVICE = (
    f"To trust Proxmox's own CA, {EXPORT_CA_STEPS}. If the node has a custom certificate, use "
    "/etc/pve/local/pveproxy-ssl.pem in the command instead."
)
# Proxmox renews its CA since pve-manager 9.2.25, so only our copy may have expired.
EXPIRED_CA_ADVICE = (
    f"Proxmox may have renewed its CA. {TRUST_CA_ADVICE} If the error persists, upload a new "
    f"custom certificate or, for Proxmox's own CA, {RENEW_CA_STEPS}. Then copy the CA again."
)

# The ssl module raises this ValueError, because urllib3 1.26 does not pass on an IP address.
NO_SERVER_NAME_ERROR = "check_hostname requires server_hostname"

PROXY_ADVICE = "Check the proxy, or point PROXMOX_URL directly at Proxmox (usually port 8006)."
CHUNKED_ADVICE = (
    "Make the proxy buffer requests and send a Content-Length, or point PROXMOX_URL directly at "
    "Proxmox."
)
PROXY_ADVICE_BY_STATUS = {
    401: (
        "PROXMOX_URL must point at Proxmox VE (usually port 8006), not at Proxmox Backup Server "
        "(port 8007). A proxy must pass on /api2/json and the Authorization header without a login."
    ),
    429: "Try again in a minute, or raise the proxy's rate limit for /api2/json.",
}
# pveproxy answers 596 both for a timeout and for a broken connection, and only the reason phrase
# tells them apart. A proxy may replace it (Caddy: "status code 596"), so any other is a timeout.
BROKEN_CONNECTION_REASONS = ("Broken pipe", "Connection reset by peer", "Unexpected end-of-file")


class NotProxmoxError(ProxmoxError):
    """The response came from a proxy, a login page or another service."""


class SettingsMismatchError(ProxmoxError):
    """The CA or the token in the settings does not fit the host at a URL."""


class TokenRejectedByNodeError(ProxmoxError):
    """A node answered 401 to a request that the node at the URL had accepted and forwarded."""


class CallCancelledError(ProxmoxError):
    """A request was not sent, because the call that wanted it has been cancelled."""


class ConnectionLostError(ProxmoxError):
    """The connection broke before the response arrived, and before any timeout."""


class Obstacle(Enum):
    """Why a request that can hang has no response."""

    STALLED_PVESTATD = auto()
    BLOCKED_LVM = auto()  # pvestatd carries on, but all LVM storages are inactive
    PENDING_LIST = auto()  # a storage list has taken longer than the call waits
    LOST_LIST = auto()  # an earlier storage list
    DISK_QUERIES = auto()  # pending or lost
    DROPPED_CONNECTION = auto()
    PRECAUTION = auto()  # two requests were lost, but pvestatd has reported since
    QUERY_LOST_TWICE = auto()  # and nothing shows that its command works again


class OutOfTimeError(ProxmoxError):
    """A request was not sent, because its call was past its deadline."""


class WithheldError(ProxmoxError):
    """A request was not sent, because it could hang.

    Attributes:
        blocking_paths: The paths of the pending or lost requests in its way.
        may_be_connection: A failed connection would explain those requests too.
        seconds_left: About how much longer an Obstacle.PRECAUTION lasts.
    """

    def __init__(
        self,
        node: str,
        obstacle: Obstacle,
        blocking_paths: Sequence[str] = (),
        may_be_connection: bool = False,
        seconds_left: float = 0.0,
    ) -> None:
        self.obstacle = obstacle
        self.blocking_paths = blocking_paths
        self.may_be_connection = may_be_connection
        self.seconds_left = seconds_left
        super().__init__(
            f"The request was not sent, as a precaution: a response or report from {node} is "
            "missing, and requests that hang on a storage or disk can block logins to Proxmox",
            f"Try again in a few minutes. If the error persists, run journalctl -k on {node}, and "
            "check the storages' servers and disks.",
            lost=True,
        )


class MayBeQuiescedError(ProxmoxError):
    """A VM's guest agent was not asked, because Proxmox may be quiescing the guest."""


class LockUnknownError(ProxmoxError):
    """A VM's guest agent was not asked, because the VM's current lock could not be read."""


def build_timeout_error() -> ProxmoxError:
    return ProxmoxError("Proxmox did not respond in time", "Try again in a minute.", lost=True)


def build_old_urllib3_error(url: str) -> ProxmoxError:
    return ProxmoxError(
        f"Cannot connect to {url}: urllib3 1.26 cannot verify the certificate of an IP address",
        'Install urllib3 2 or later in this Python environment: pip install "urllib3>=2".',
    )


def is_timeout(error: object) -> bool:
    """Whether a request got no response in time, or was withheld. A proxy reports HTTP 504."""
    if isinstance(error, NotProxmoxError):
        return error.status == 504
    return isinstance(error, ProxmoxError) and error.lost


def is_unsupported(error: ProxmoxError) -> bool:
    """Whether Proxmox itself has answered that it lacks an endpoint."""
    return error.status == 501 and not isinstance(error, NotProxmoxError)


def is_unanswered(error: object) -> bool:
    """Whether a request got no response from its node: it was lost, not sent or not forwarded."""
    if isinstance(error, OutOfTimeError | NotProxmoxError):
        return True
    return isinstance(error, ProxmoxError) and (error.lost or is_unforwarded(error))


def is_unforwarded(error: ProxmoxError) -> bool:
    """Whether pveproxy could not pass a request on (HTTP 595 and above). That is no timeout."""
    return error.status >= 595 and not error.lost


def is_dropped(error: object) -> bool:
    """Whether a connection broke, to us or behind a proxy. That is no sign of a hang."""
    if not isinstance(error, ProxmoxError):
        return False
    if error.status == 596:
        return error.detail in BROKEN_CONNECTION_REASONS
    return isinstance(error, ConnectionLostError) or error.status in (502, 503)


def error_from_exception(error: Exception, url: str, node: str, settings: Settings) -> ProxmoxError:
    """Build the ProxmoxError for a request that got no response.

    The error's `lost` attribute is set if Proxmox may have received the request.
    """
    causes = list(walk_exception_chain(error))
    lost = not any(_happened_before_sending(cause) for cause in causes)
    target = f"node {node} through {url}" if node and lost else url
    for cause in causes:
        if isinstance(cause, ssl.SSLCertVerificationError):
            reason, advice = _describe_certificate_error(cause, settings)
            is_other_ca = cause.verify_code not in CERTIFICATE_FAILURES
            error_type = SettingsMismatchError if is_other_ca else ProxmoxError
            return error_type(
                f"The certificate of {url} is not trusted: {reason}",
                f"{advice} {settings.about}".strip(),
            )
    if lost and not any(isinstance(cause, TIMEOUT_ERRORS) for cause in causes):
        return ConnectionLostError(
            f"Cannot reach {target}: {CLOSED_REASON}", CLOSED_ADVICE, lost=True
        )
    matches = (
        row for row in CONNECTION_FAILURES if any(isinstance(cause, row[0]) for cause in causes)
    )
    _, reason, advice = next(matches)
    return ProxmoxError(f"Cannot reach {target}: {reason}", advice, lost=lost)


def _happened_before_sending(error: BaseException) -> bool:
    # urllib3 reports a failure of the TLS handshake or of a tunnel's set-up like one after the
    # request. Only the traceback shows that it came from HTTPSConnection.connect.
    functions = {frame.f_code.co_name for frame, _ in walk_tb(error.__traceback__)}
    return isinstance(error, ERRORS_BEFORE_SENDING) or "connect" in functions


def _describe_certificate_error(
    error: ssl.SSLCertVerificationError, settings: Settings
) -> tuple[str, str]:
    """Return the reason why certificate verification failed, and advice."""
    if error.verify_code == EXPIRED_CODE and settings.ca and has_expired_ca(settings.ca):
        return "the CA in PROXMOX_VERIFY_SSL has expired", EXPIRED_CA_ADVICE
    if error.verify_code in CERTIFICATE_FAILURES:
        return CERTIFICATE_FAILURES[error.verify_code]
    if settings.ca:
        advice = f"{TRUST_CA_ADVICE} If a public CA signed it, set PROXMOX_VERIFY_SSL=true."
        return "it was not signed by the CA in PROXMOX_VERIFY_SSL", advice
    if error.verify_code in UNKNOWN_CA_CODES:
        return "it was signed by an unknown CA", TRUST_CA_ADVICE
    return error.verify_message, TRUST_CA_ADVICE


def build_not_proxmox_error(
    url: str,
    status: int = 0,
    origin: str = "It may come from a login page, a proxy or another service",
) -> ProxmoxError:
    """Build the error for a response that does not come from the Proxmox VE API."""
    return NotProxmoxError(
        f"The response from {url} is not from the Proxmox VE API. {origin}",
        PROXY_ADVICE_BY_STATUS.get(status, PROXY_ADVICE),
        status,
        lost=not 400 <= status < 500,  # otherwise a GET is taken as not passed on
    )


def error_from_foreign_response(response: requests.Response, url: str) -> ProxmoxError:
    """Build the error for an HTTP error from another server: who answered, and with what."""
    sender = "A proxy or another service"
    if response.text.startswith("authentication failed"):
        sender = "A server that responds like Proxmox Backup Server"
    answer = f"{response.status_code} {response.reason}"
    if server := response.headers.get("Server"):
        answer += f", Server: {server}"
    answer = quote(sanitize(answer))
    return build_not_proxmox_error(url, response.status_code, f"{sender} answered {answer}")


def build_too_large_error(url: str) -> ProxmoxError:
    return ProxmoxError(
        f"A response from {url} exceeded the limit of {MAX_RESPONSE_MIB} MiB",
        "Check that PROXMOX_URL points at Proxmox VE, and look for a task with a very long log.",
    )


def error_from_unknown_sender(response: requests.Response, url: str) -> ProxmoxError:
    """Build the error for a POST's HTTP error that does not show whether Proxmox has sent it."""
    answer = f"{response.status_code} {response.text.strip() or response.reason}"
    answer = quote(sanitize(answer))
    cause = f"{url} answered {answer}, which may come from a proxy"
    return ProxmoxError(cause, PROXY_ADVICE, response.status_code, lost=True)


def error_from_response(
    error: ResourceException, url: str, node: str, settings: Settings
) -> ProxmoxError:
    """Build the error for an HTTP error from Proxmox itself."""
    status = int(error.status_code)
    detail = str(error.content or "")
    if isinstance(error.errors, dict):
        for parameter, reason in error.errors.items():
            if isinstance(reason, str):  # for an empty body, proxmoxer puts bytes here
                detail += f" {parameter}: {reason}"
    # With a mock in place of proxmoxer, the error has not passed `redact`.
    detail = sanitize(detail.replace(settings.token_secret, REDACTED), 300)
    result = _build_error_for_status(status, detail, url, node, settings)
    result.status = status
    result.detail = detail
    return result


def _build_error_for_status(
    status: int, detail: str, url: str, node: str, settings: Settings
) -> ProxmoxError:
    quotation = quote_proxmox(detail) if detail else "Proxmox gave no reason"
    if status == 401 and node:
        return TokenRejectedByNodeError(
            f"Node {node} rejected the API token {settings.token_id}, although {url} accepts it. "
            f"{quotation}",
            f"Run pvecm status on {node} to check that it is in sync with the cluster.",
        )
    if status == 401:
        if detail == "Unauthorized":  # pveproxy always gives a reason of its own
            quotation = 'A proxy sent or passed on the response "401 Unauthorized"'
        cause = f"{url} rejected the API token {settings.token_id}. {quotation}"
        if "access expired" in detail:  # either the token or its user has expired
            advice = "Under Datacenter > Permissions, extend the expiry of the token or its user."
            return ProxmoxError(cause, advice)
        advice = (
            f"Under Datacenter > Permissions, check that the user {settings.user} and the token "
            "exist, are enabled and have not expired. If so, PROXMOX_TOKEN_SECRET is wrong: copy "
            "it again, or create a new token. Any proxy or login page in front of Proxmox must "
            "pass on /api2/json and the Authorization header."
        )
        return SettingsMismatchError(cause, advice)
    if status == 403:
        if missing := re.search(rf"\((/\S*), ([\w.]+\.Audit|{POWER_PRIVILEGE})", detail):
            return build_missing_privilege_error(missing[1], missing[2], settings)
        # Proxmox names no privilege if any of several would do. Sys.Audit on / is one of them.
        if detail == "Permission check failed":
            return build_missing_privilege_error("/", "Sys.Audit", settings)
        advice = "Check the token's privileges, and whether a proxy or firewall blocks the request."
        return ProxmoxError(f"{url} denied the request. {quotation}", advice)
    if status == 501 and "chunked" in detail:
        cause = f"A proxy in front of Proxmox sent the request in chunks. {quotation}"
        return ProxmoxError(cause, CHUNKED_ADVICE)
    if status in (400, 501, UNPARSED_REQUEST):  # 501: this version lacks the endpoint
        return ProxmoxError(quotation)
    if status == 500:
        advice = "Try again in a minute. If the error persists, check the node's system log."
        if "no quorum" in detail:
            advice = "Starting a machine requires quorum. Bring the offline nodes back online."
        return ProxmoxError(quotation, advice)
    # The remaining statuses, 595 and above, mean that pveproxy could not forward the request.
    if "certificate" in detail:
        return ProxmoxError(
            f"The other nodes do not trust the certificate of {node}. {quotation}",
            f"Run pvecm updatecerts on {node}, then systemctl reload-or-restart pveproxy on all "
            "nodes.",
        )
    target = f"node {node}" if node else f"pvedaemon at {url}"
    return ProxmoxError(
        f"Proxmox could not reach {target}. {quotation}",
        # A plain restart would abort running backups and migrations.
        f"If {node or 'the node'} is online, run systemctl reload-or-restart pveproxy pvedaemon "
        "on it.",
        lost=status > 595,  # 595: no connection was made
    )
