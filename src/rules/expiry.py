"""What expires soon: certificates, Proxmox's own CA, and the API token of this server."""

import shlex
from collections.abc import Iterator

from ..settings import Settings
from ..text.formatting import some_of
from ..text.times import DAY, write_time
from ..tls import NEW_CA
from ..transport.api import Api
from ..transport.cache import Ttl
from ..transport.endpoint import Source
from ..transport.reader import View
from ..transport.values import Row, number, rows_of
from .base import Finding, Rank, Rule
from .context import Facts

CERTIFICATES = Source("nodes/{node}/certificates/info", "certificates", keep=Ttl.CERTIFICATES)
USERS = Source("access/users?full=1", "when the token expires", keep=Ttl.TOKEN_EXPIRY)
CA, OWN, CUSTOM = "pve-root-ca.pem", "pve-ssl.pem", "pveproxy-ssl.pem"
BY_HAND = 30 * DAY  # for certificates that somebody has to renew
SOON = 14 * DAY  # for the user and the token, which may live for only 30 days
# Proxmox renews certificates 14 days before they expire, or with a third of their life left.
BY_ITSELF, LEFT = 12 * DAY, 0.3


def _find_certificates(facts: Facts) -> Iterator[Finding]:
    """Yield the certificates that clients get and that were not renewed, and the CA."""
    now, together = facts.view.now, dict[tuple[str, str], list[str]]()
    for node in facts.online:
        rows = {str(row.get("filename")): row for row in facts.view.rows(CERTIFICATES, node)}
        for name in (CA, CUSTOM if CUSTOM in rows else OWN):
            begin, end = (number(rows.get(name, {}).get(key)) for key in ("notbefore", "notafter"))
            soon = BY_HAND if name == CA else min(BY_ITSELF, LEFT * ((end or 0) - (begin or 0)))
            if end and end < now + soon:
                facts.view.forget(CERTIFICATES, node)
                when = f"{'expired' if end < now else 'expires'} at {write_time(end)}"
                together.setdefault((name, when), []).append(node)
    for (name, when), nodes in together.items():
        if name == CA:
            text = f"Proxmox's own CA {when}, and with it all certificates that it has signed"
            text += f". For a new one, {NEW_CA}, and give clients a copy."
        else:
            text = f"The certificate of {some_of(nodes)} {when}. Proxmox renews its own and those"
            text += (
                " of ACME: find out why it did not. Upload another one in System > Certificates."
            )
        yield Finding(Rank.WARNING, text)


def _find_token(facts: Facts) -> Iterator[Finding]:
    """Yield the token and its user if they expire soon."""
    settings, name = facts.view.settings, shlex.quote(facts.view.settings.user)
    user, token = _read_token(facts.view, settings)
    for row, what, command in (
        (user, f"user {settings.user}", f"modify {name}"),
        (token, f"API token {settings.token_id}", f"token modify {name} {settings.token_name}"),
    ):
        end = number(row.get("expire"))  # 0 for never
        if end and end < facts.view.now + SOON:
            facts.view.forget(USERS)
            cure = f"pveum user {command} --expire $(date -d '30 days' +%s)"
            text = f"The {what} expires at {write_time(end)}. To extend that, run on a node"
            yield Finding(Rank.NOTICE, f"{text}: {cure}")


def token_end(api: Api) -> Iterator[str]:
    """Yield when the token expires, if it does."""
    _, token = _read_token(View(api), api.settings)
    if end := number(token.get("expire")):
        yield f"The token expires at {write_time(end)}."


def _read_token(view: View, settings: Settings) -> tuple[Row, Row]:
    """Return what Proxmox tells of the token's user and of the token, nothing if it hides them."""
    users = view.rows(USERS)
    user: Row = next((row for row in users if row.get("userid") == settings.user), {})
    tokens = rows_of(user.get("tokens"))
    return user, next((row for row in tokens if row.get("tokenid") == settings.token_name), {})


RULES = (
    Rule("certificates", _find_certificates, (CERTIFICATES,)),
    Rule("when the token expires", _find_token, (USERS,)),
)
