"""Report node certificates, the Proxmox CA and the API token if they expire soon."""

import shlex
from collections import defaultdict
from collections.abc import Iterator
from typing import TypedDict

from ....text.formatting import join_present, join_truncated
from ....text.times import DAY, TimeFormatter
from ....tls import RENEW_CA_STEPS
from ....transport.api import Api
from ....transport.cache import Ttl
from ....transport.endpoint import Endpoint
from ....transport.reader import ClusterReader
from ....transport.values import Number, parse_number, parse_rows
from ..base import Finding, Rule, RuleContext, Severity, Topic

PROXMOX_CA_FILE = "pve-root-ca.pem"
DEFAULT_CERTIFICATE_FILE = "pve-ssl.pem"
CUSTOM_CERTIFICATE_FILE = "pveproxy-ssl.pem"  # if it exists, clients get it instead of the default
CA_WARNING_PERIOD = 30 * DAY  # an administrator has to renew the CA
TOKEN_NOTICE_PERIOD = 14 * DAY  # a token or its user may be valid for only 30 days
# Proxmox renews a certificate 14 days before it expires, or when a third of its lifetime is left.
RENEWAL_OVERDUE_PERIOD = 12 * DAY
RENEWAL_OVERDUE_RATIO = 0.3
# Since Proxmox VE 9.3, a policy can limit a token's lifetime, or forbid extending it.
POLICY_ADVICE = (
    "If a token policy refuses that, use fewer days, or put a new token with the same permissions "
    "into your settings."
)


class CertificateRow(TypedDict, total=False):
    filename: str
    notbefore: Number
    notafter: Number


class TokenRow(TypedDict, total=False):
    tokenid: str
    expire: Number  # 0 means never


class UserRow(TypedDict, total=False):
    userid: str
    expire: Number  # 0 means never
    tokens: list[TokenRow]


CERTIFICATES: Endpoint[list[CertificateRow]] = Endpoint(
    "nodes/{node}/certificates/info", "certificates", cache_ttl=Ttl.CERTIFICATES
)
USERS: Endpoint[list[UserRow]] = Endpoint(
    "access/users?full=1", "token expiry", cache_ttl=Ttl.TOKEN_EXPIRY
)


def check_certificates(context: RuleContext) -> Iterator[Finding]:
    """Report a CA that expires soon and overdue renewals, or else the first expiry."""
    reader = context.reader
    times = reader.fetch_time_formatter()
    expiries = []
    nodes_by_expiry: dict[tuple[str, str], list[str]] = defaultdict(list)
    for node in context.online:
        rows = {row.get("filename"): row for row in reader.fetch_list(CERTIFICATES, node)}
        has_custom = CUSTOM_CERTIFICATE_FILE in rows
        for filename in (
            PROXMOX_CA_FILE,
            CUSTOM_CERTIFICATE_FILE if has_custom else DEFAULT_CERTIFICATE_FILE,
        ):
            certificate = rows.get(filename, {})
            expiries.append(parse_number(certificate.get("notafter")) or 0)
            if expiry := _parse_imminent_expiry(certificate, reader.now):
                reader.invalidate(CERTIFICATES, node)
                nodes_by_expiry[filename, _describe_expiry(expiry, times)].append(node)
    if not nodes_by_expiry and (first := min(expiries, default=0)):  # 0 if one is unknown
        yield Finding(Severity.OK, f"The first TLS certificate {_describe_expiry(first, times)}.")
    for (filename, expires), nodes in nodes_by_expiry.items():
        if filename == PROXMOX_CA_FILE:
            text = (
                f"The Proxmox CA {expires}, and with it every certificate that it signed. "
                f"To create a new CA, {RENEW_CA_STEPS}. Then give clients a copy."
            )
        else:
            text = (
                f"The TLS certificate of {join_truncated(nodes)} {expires}. Upload a new one in "
                "System > Certificates or, for a Proxmox or ACME certificate, find out why "
                "automatic renewal failed."
            )
        yield Finding(Severity.WARNING, text)


def _parse_imminent_expiry(certificate: CertificateRow, now: float) -> float | None:
    """Return a certificate's expiry time if it has expired or expires soon, otherwise None."""
    start = parse_number(certificate.get("notbefore")) or 0
    end = parse_number(certificate.get("notafter")) or 0
    period = min(RENEWAL_OVERDUE_PERIOD, RENEWAL_OVERDUE_RATIO * (end - start))
    if certificate.get("filename") == PROXMOX_CA_FILE:
        period = CA_WARNING_PERIOD
    return end if 0 < end < now + period else None


def _describe_expiry(expiry: float, times: TimeFormatter) -> str:
    if expiry < times.now:
        return f"expired {times.format_when(expiry)}"
    return f"expires {times.format_moment(expiry)}"


def check_token_expiry(context: RuleContext) -> Iterator[Finding]:
    """Report an API token that expires soon, or whose Proxmox user expires soon."""
    reader = context.reader
    settings = context.reader.settings
    user, token = _fetch_user_and_token(reader)
    user_id = shlex.quote(settings.user)
    for row, subject, command in (
        (user, f"user {settings.user}", f"modify {user_id}"),
        (token, f"API token {settings.token_id}", f"token modify {user_id} {settings.token_name}"),
    ):
        expiry = parse_number(row.get("expire"))
        if expiry and expiry < reader.now + TOKEN_NOTICE_PERIOD:
            reader.invalidate(USERS)
            status = _describe_expiry(expiry, reader.fetch_time_formatter())
            text = (
                f"The {subject} {status}. To extend it, run pveum user {command} "
                "--expire $(date -d '30 days' +%s) on a node."
            )
            advice = POLICY_ADVICE if row is token else ""
            yield Finding(Severity.NOTICE, join_present(text, advice, separator=" "))


def explain_token_expiry(api: Api) -> Iterator[str]:
    """Yield a sentence with the API token's expiry date, or nothing if no date is set."""
    reader = ClusterReader(api)
    _, token = _fetch_user_and_token(reader)
    if expiry := parse_number(token.get("expire")):
        yield f"The token {_describe_expiry(expiry, reader.fetch_time_formatter())}."


def _fetch_user_and_token(reader: ClusterReader) -> tuple[UserRow, TokenRow]:
    """Return the access/users entries for the configured user and API token.

    An entry that Proxmox does not list is returned as an empty dict.
    """
    for user in reader.fetch_list(USERS):
        if user.get("userid") == reader.settings.user:
            tokens = {token.get("tokenid"): token for token in parse_rows(user.get("tokens"))}
            return user, tokens.get(reader.settings.token_name, {})
    return {}, {}


RULES = (
    Rule("certificates", Topic.CLUSTER, check_certificates, (CERTIFICATES,)),
    Rule("token expiry", Topic.CLUSTER, check_token_expiry, (USERS,)),
)
