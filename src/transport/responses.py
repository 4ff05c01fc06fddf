"""Read an HTTP response within a size limit, remove the secret from it, and tell who sent it.

The Server header cannot show the sender, because a reverse proxy replaces it in all responses.
"""

import re
from contextlib import suppress
from http import HTTPStatus
from typing import override

import requests
from requests import Response
from requests.exceptions import InvalidJSONError

MAX_RESPONSE_MIB = 64  # decoded; /cluster/resources has about 2 MiB with 4,000 machines
READ_SIZE = 1 << 16
REDACTED = "***"
MIN_SECRET_CHARS = 8  # Proxmox's secrets have 36; replacing a much shorter one would garble data
PROXMOX_RESULT = re.compile(rb'\s*\{.*?"data"\s*:', re.DOTALL)  # other keys can come first
CHUNKED = "chunked transfer encoding not supported"  # pveproxy refuses such a request unread
UNPARSED_REQUEST = 506  # pveproxy's status for a malformed header or an unknown HTTP version


class ResponseTooLargeError(requests.RequestException):
    """A response has more than MAX_RESPONSE_MIB."""


class UnknownSenderError(requests.HTTPError):
    """An HTTP error for a POST that can be from pveproxy, but just as well from a proxy."""


class Body(bytes):
    """A response's body, whose repr omits the content, which can hold passwords.

    proxmoxer formats that repr for a debug log line, even if that is off.
    """

    @override
    def __repr__(self) -> str:
        return f"<{len(self)} bytes>"


def read_body(response: Response) -> None:
    """Read the body into `response.content`, which returns the connection to the pool."""
    chunks = []
    size = 0
    for chunk in response.iter_content(READ_SIZE):
        size += len(chunk)
        if size > MAX_RESPONSE_MIB << 20:
            response.close()
            raise ResponseTooLargeError
        chunks.append(chunk)
    response._content = Body(b"".join(chunks))  # requests has no setter


def redact(response: Response, secret: str) -> None:
    """Replace the secret in each part that an answer can quote. A hook script may log it."""
    if len(secret) < MIN_SECRET_CHARS:
        return
    if secret.encode() in response.content:
        response._content = Body(response.content.replace(secret.encode(), REDACTED.encode()))
    response.reason = (response.reason or "").replace(secret, REDACTED)
    if server := response.headers.get("Server"):
        response.headers["Server"] = server.replace(secret, REDACTED)


def check_sender(response: Response, method: str | None) -> None:
    """Raise an exception of requests unless the response can be taken as Proxmox's."""
    if response.status_code < 400:
        if not PROXMOX_RESULT.match(response.content):
            # For another service's JSON, proxmoxer raises errors that look like our bugs.
            raise InvalidJSONError(response=response)
    elif not _may_be_from_proxmox(response):
        raise requests.HTTPError(response=response)
    elif method == "POST" and not _is_certainly_from_proxmox(response):
        raise UnknownSenderError(response=response)


def parse_error_message(response: Response) -> str:
    """Return Proxmox's whole message. The reason phrase has only its first line, or a proxy's."""
    message = response.reason
    if not response.text.startswith("{"):
        message = response.text.strip() or message
    with suppress(ValueError, KeyError, TypeError):
        message = str(response.json()["message"]).strip()
    return message


def _may_be_from_proxmox(response: Response) -> bool:
    status = response.status_code
    body = response.text.strip()
    if status in (401, 403):
        # pveproxy sends no challenge, and no body but its JSON or its reason, which is specific.
        is_bare = body in ("", response.reason) and response.reason != "Forbidden"
        return (is_bare or '"data"' in body) and "WWW-Authenticate" not in response.headers
    if body.startswith(("<", "[", '"')):
        return False
    if status == 501:  # callers take this to mean that Proxmox lacks an endpoint
        is_plain_message = body == response.reason and _has_own_reason(response)
        return is_plain_message or _is_certainly_from_proxmox(response)
    return status in (400, 500, UNPARSED_REQUEST) or status >= 595


def _is_certainly_from_proxmox(response: Response) -> bool:
    """Whether an error that can be from pveproxy has a form that no proxy's own error has."""
    status = response.status_code
    body = response.text.strip()
    if status == UNPARSED_REQUEST or status >= 595:
        return True
    if PROXMOX_RESULT.match(response.content) or body == CHUNKED:
        return True
    return _has_own_reason(response) and (not body or body.startswith("{") or status == 401)


def _has_own_reason(response: Response) -> bool:
    """pveproxy puts its message in the reason phrase, where a proxy has the standard one."""
    phrase = HTTPStatus(response.status_code).phrase
    return response.reason not in ("", phrase, phrase.capitalize())
