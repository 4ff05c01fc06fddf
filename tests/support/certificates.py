"""Create test certificates, and serve a fake cluster with them."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from fakepve.pytest_plugin import _serve

from tests.support.cluster import Cluster, stop_serving_in_thread

PEM = serialization.Encoding.PEM
PROXMOX_CA_SUBJECT = "CN=Proxmox Virtual Environment,O=PVE Cluster Manager CA"
LOOPBACK_SAN = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])


class Certificate:
    """A test certificate with its private key, for either 127.0.0.1 or a CA.

    Without an issuer, the certificate is self-signed. It is valid for 30 days, starting
    `valid_from_days` days from now. Like Proxmox's certificates, it has no keyUsage extension.
    A renewed certificate can keep the `key` of the old one.
    """

    def __init__(
        self,
        subject: str = "CN=pve1",
        issuer: Certificate | None = None,
        *,
        is_ca: bool = False,
        valid_from_days: int = -1,
        key: ec.EllipticCurvePrivateKey | None = None,
    ) -> None:
        signer = issuer or self
        self.name = x509.Name.from_rfc4514_string(subject)
        self.key = key or ec.generate_private_key(ec.SECP256R1())
        begin = datetime.now(UTC) + timedelta(days=valid_from_days)
        builder = x509.CertificateBuilder(
            signer.name, self.name, self.key.public_key(), x509.random_serial_number()
        )
        builder = builder.not_valid_before(begin).not_valid_after(begin + timedelta(days=30))
        constraints = x509.BasicConstraints(ca=is_ca, path_length=None)
        builder = builder.add_extension(constraints, critical=True)
        if not is_ca:
            builder = builder.add_extension(LOOPBACK_SAN, critical=False)
        self.pem = builder.sign(signer.key, hashes.SHA256()).public_bytes(PEM).decode()

    @property
    def private_key(self) -> str:
        unencrypted = serialization.NoEncryption()
        return self.key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, unencrypted).decode()


@contextmanager
def serve_with_certificate(certificate: Certificate, *chain: Certificate) -> Iterator[Cluster]:
    """Serve a new fake cluster on its own port, with this certificate and chain."""
    with TemporaryDirectory() as folder:
        path = Path(folder, "node.pem")
        path.write_text(
            "".join(member.pem for member in (certificate, *chain)) + certificate.private_key
        )
        with serve_with_certificate_files(str(path), str(path)) as cluster:
            yield cluster


@contextmanager
def serve_with_certificate_files(certificate: str, key: str) -> Iterator[Cluster]:
    server = _serve({"user": "root@pam", "password": "", "time_scale": 0}, (certificate, key))
    yield Cluster(server.pve)
    stop_serving_in_thread(server.pve)
    server.stop()
