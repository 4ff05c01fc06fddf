"""What expires soon: certificates, Proxmox's own CA, and the API token of this server."""

import shlex
from collections.abc import Iterator

from ..settings import Settings
from ..text.formatting import join_truncated
from ..text.times import DAY
from ..tls import NEW_CA
from ..transport.api import Api
from ..transport.cache import Ttl
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_number, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

CERTIFICATES = Endpoint(
    "nodes/{node}/certificates/info", "certificates", cache_ttl=Ttl.CERTIFICATES
)
USERS = Endpoint("access/users?full=1", "when the token expires", cache_ttl=Ttl.TOKEN_EXPIRY)
CA, OWN, CUSTOM = "pve-root-ca.pem", "pve-ssl.pem", "pveproxy-ssl.pem"
BY_HAND = 30 * DAY  # for certificates that somebody has to renew
SOON = 14 * DAY  # for the user and the token, which may live for only 30 days
# Proxmox renews certificates 14 days before they expire, or with a third of their life left.
BY_ITSELF, LEFT = 12 * DAY, 0.3


def _find_certificates(context: RuleContext) -> Iterator[Finding]:
    """Yield the certificates that clients get and that were not renewed, and the CA."""
    now, together = context.reader.now, dict[tuple[str, str], list[str]]()
    for node in context.online:
        rows = {
            str(row.get("filename")): row for row in context.reader.fetch_list(CERTIFICATES, node)
        }
        for name in (CA, CUSTOM if CUSTOM in rows else OWN):
            begin, end = (
                parse_number(rows.get(name, {}).get(key)) for key in ("notbefore", "notafter")
            )
            soon = BY_HAND if name == CA else min(BY_ITSELF, LEFT * ((end or 0) - (begin or 0)))
            if end and end < now + soon:
                context.reader.invalidate(CERTIFICATES, node)
                when = (
                    f"{'expired' if end < now else 'expires'} at {context.reader.times.format(end)}"
                )
                together.setdefault((name, when), []).append(node)
    for (name, when), nodes in together.items():
        if name == CA:
            text = f"Proxmox's own CA {when}, and with it all certificates that it has signed"
            text += f". For a new one, {NEW_CA}, and give clients a copy."
        else:
            text = f"The certificate of {join_truncated(nodes)} {when}. Proxmox renews its own and those"
            text += (
                " of ACME: find out why it did not. Upload another one in System > Certificates."
            )
        yield Finding(Severity.WARNING, text)


def _find_token(context: RuleContext) -> Iterator[Finding]:
    """Yield the token and its user if they expire soon."""
    settings, name = context.reader.settings, shlex.quote(context.reader.settings.user)
    user, token = _read_token(context.reader, settings)
    for row, what, command in (
        (user, f"user {settings.user}", f"modify {name}"),
        (token, f"API token {settings.token_id}", f"token modify {name} {settings.token_name}"),
    ):
        end = parse_number(row.get("expire"))  # 0 for never
        if end and end < context.reader.now + SOON:
            context.reader.invalidate(USERS)
            cure = f"pveum user {command} --expire $(date -d '30 days' +%s)"
            text = f"The {what} expires at {context.reader.times.format(end)}. To extend that, run on a node"
            yield Finding(Severity.NOTICE, f"{text}: {cure}")


def explain_token_expiry(api: Api) -> Iterator[str]:
    """Yield when the token expires, if it does."""
    reader = ClusterReader(api)
    _, token = _read_token(reader, api.settings)
    if end := parse_number(token.get("expire")):
        yield f"The token expires at {reader.times.format(end)}."


def _read_token(reader: ClusterReader, settings: Settings) -> tuple[Row, Row]:
    """Return what Proxmox tells of the token's user and of the token, nothing if it hides them."""
    users = reader.fetch_list(USERS)
    user: Row = next((row for row in users if row.get("userid") == settings.user), {})
    tokens = parse_rows(user.get("tokens"))
    return user, next((row for row in tokens if row.get("tokenid") == settings.token_name), {})


RULES = (
    Rule(Topic.EXPIRY, "certificates", _find_certificates, (CERTIFICATES,)),
    Rule(Topic.EXPIRY, "when the token expires", _find_token, (USERS,)),
)
