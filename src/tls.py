"""TLS verification against the CA in PROXMOX_VERIFY_SSL, or against the public CAs."""

import os
import re
import ssl
import time
from base64 import b64decode
from pathlib import Path

from .models import ProxmoxError
from .text.files import (
    SAVE_AS_UTF8,
    FileTooLargeError,
    MixedEncodingError,
    decode_text,
    read_small_file,
)
from .text.sanitize import sanitize

CA_BUNDLE_VARIABLES = ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")  # how companies add their own CAs
FALSE_WORDS = ("false", "no", "off", "0")
BOOLEAN_WORDS = ("true", "yes", "on", "1", *FALSE_WORDS)
PROXMOX_CA_FILE = "/etc/pve/pve-root-ca.pem"
EXPORT_CA_STEPS = (
    f"run echo PROXMOX_VERIFY_SSL=$(base64 -w0 {PROXMOX_CA_FILE}) on a node and copy its output "
    "into your settings"
)
RENEW_CA_STEPS = (
    f"move {PROXMOX_CA_FILE} out of the way on one node, then run pvecm updatecerts --force and "
    "systemctl reload-or-restart pveproxy on each node"
)
# Matches even a damaged certificate: the start of a PEM file, of that file in base64 or of its
# body, or else more base64 than a file name has.
INLINE_CERTIFICATE = r"^(-----|LS0t|MII[A-Za-z0-9+/]{20})|[A-Za-z0-9+]{100}"
PEM_BLOCK = r"(?s)-----BEGIN CERTIFICATE-----(.+?)-----END CERTIFICATE-----"
# In .env, the path "C:\Users\bob\new.pem" gets a backspace and a newline.
RESTORE_BACKSLASHES_TABLE = str.maketrans(
    {"\a": r"\a", "\b": r"\b", "\f": r"\f", "\n": r"\n", "\r": r"\r", "\t": r"\t", "\v": r"\v"}
)
UUID = r"[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-[\da-fA-F]{12}"


def is_file_path(value: str) -> bool:
    """Return True if a value of PROXMOX_VERIFY_SSL is a path, not a boolean or a certificate."""
    return not re.search(INLINE_CERTIFICATE, value) and value.lower() not in ("", *BOOLEAN_WORDS)


def load_ca(value: str) -> str:
    """Return the PEM certificates that a PROXMOX_VERIFY_SSL value contains or points to.

    Return an empty string if the value is a boolean word. Raises ValueError with a message for
    the user if the value is invalid.
    """
    if value.lower() in BOOLEAN_WORDS:
        return ""
    if is_file_path(value):
        return _load_ca_file(os.path.expanduser(value.translate(RESTORE_BACKSLASHES_TABLE)))
    try:
        return _parse_certificates(value)
    except MixedEncodingError as error:
        raise ValueError(
            f"The file encoded in PROXMOX_VERIFY_SSL {error}. {SAVE_AS_UTF8}"
        ) from None
    except OSError, ValueError:  # email programs wrap the long line
        raise ValueError(
            "PROXMOX_VERIFY_SSL contains an incomplete or damaged certificate. Copy the whole "
            "certificate again, and keep it on one line."
        ) from None


def _load_ca_file(path: str) -> str:
    """Read a PEM or DER file, and return its certificates as PEM. Raises ValueError on failure."""
    try:
        content = read_small_file(Path(path))
        if content.startswith(b"\x30\x82"):  # DER, which Windows exports
            return _parse_certificates(ssl.DER_cert_to_PEM_cert(content))
        return _parse_certificates(decode_text(content))
    except (OSError, ValueError) as error:
        problem = "but must be true, false or the path of a readable certificate file"
        if os.path.isdir(path):
            problem = "which is a directory instead of a certificate file"
        elif isinstance(error, FileTooLargeError):
            problem = f"which {error}"
        elif isinstance(error, MixedEncodingError):
            problem = f"which {error}. If it is a text file, save it as UTF-8"
        safe_path = sanitize(re.sub(UUID, "***", path), 80)  # it may be the misplaced secret
        raise ValueError(
            f"PROXMOX_VERIFY_SSL is {safe_path}, {problem}. To use Proxmox's own CA, "
            f"{EXPORT_CA_STEPS}."
        ) from None


def _parse_certificates(text: str) -> str:
    """Rebuild valid PEM from a pasted certificate.

    The text may lack its line breaks or its BEGIN and END lines, or be a base64-encoded PEM file.
    Raises ValueError or OSError if OpenSSL cannot load the result.
    """
    bodies = re.findall(PEM_BLOCK, text) or [text]
    # With `docker --env-file` or single quotes, line breaks arrive as a literal \n.
    decoded = [b64decode(re.sub(r"\\[nr]|\s", "", body), validate=True) for body in bodies]
    if decoded[0].startswith(b"-----"):
        return _parse_certificates(decode_text(decoded[0]))
    certificates = "".join(map(ssl.DER_cert_to_PEM_cert, decoded))
    ssl.create_default_context(cadata=certificates)
    return certificates


def has_expired_ca(certificates: str) -> bool:
    """Return True if these PEM certificates include a CA, and no CA that is still valid."""
    authorities = ssl.create_default_context(cadata=certificates).get_ca_certs()
    expiries = [ssl.cert_time_to_seconds(str(ca["notAfter"])) for ca in authorities]
    return bool(expiries) and max(expiries) < time.time()


def create_tls_context(
    ca: str, verify: bool, public_bundle: str, socket_class: type[ssl.SSLSocket]
) -> ssl.SSLContext:
    """Create an SSL context that trusts the certificates in `ca`, or by default the public CAs."""
    bundles = [os.environ.get(name, "") for name in CA_BUNDLE_VARIABLES]
    default_bundle = next(filter(os.path.exists, bundles), public_bundle)
    try:
        if ca:
            context = ssl.create_default_context(cadata=ca)
        elif os.path.isdir(default_bundle):
            context = ssl.create_default_context(capath=default_bundle)
        else:
            context = ssl.create_default_context(cafile=default_bundle)
    except OSError:
        raise ProxmoxError(
            f"The CA bundle {default_bundle} is unreadable or has no certificates",
            f"Correct or unset the environment variable {' or '.join(CA_BUNDLE_VARIABLES)}.",
        ) from None
    context.sslsocket_class = socket_class
    # Strict mode, which is Python's default, rejects the CAs that Proxmox created before 2026.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
