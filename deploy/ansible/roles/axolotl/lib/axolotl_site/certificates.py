"""The site's CA, and the certificates of its services. `cryptography` comes with ansible-core."""

import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Any

from cryptography import x509  # type: ignore[import-not-found]
from cryptography.hazmat.primitives import (  # type: ignore[import-not-found]
    hashes,
    serialization,
)
from cryptography.hazmat.primitives.asymmetric import (  # type: ignore[import-not-found]
    ec,
)

CA_DAYS = 30 * 365
# A machine's clock may be behind the operator's.
BACKDATED = timedelta(minutes=5)
PEM = serialization.Encoding.PEM


def parse(text: str) -> list[Any]:
    blocks = re.findall(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----", text)
    return [x509.load_pem_x509_certificate(block.encode()) for block in blocks]


def public_keys(text: str) -> list[Any]:
    return [certificate.public_key().public_numbers() for certificate in parse(text)]


def alternative_names(hosts: Sequence[str]) -> Any:
    is_address = re.compile(r"^[0-9.]+$|:").search
    names = (x509.IPAddress(ip_address(host)) if is_address(host) else x509.DNSName(host) for host in dict.fromkeys(hosts))
    return x509.SubjectAlternativeName(names)


def create(name: str, days: int, extensions: Sequence[Any], issuer: tuple[Any, Any] | None) -> tuple[str, str]:
    """Returns a new certificate and its key. Without an issuer, it signs itself."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer_name, signer = issuer or (subject, key)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer_name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints | x509.KeyUsage))
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return builder.sign(signer, hashes.SHA256()).public_bytes(PEM).decode(), private.decode()


@dataclass(frozen=True)
class Ca:
    """Trusted certificates, and the key of one of them unless that is lost."""

    pem: str
    key: str

    @classmethod
    def generate(cls) -> "Ca":
        unused = "digital_signature content_commitment key_encipherment data_encipherment key_agreement crl_sign encipher_only decipher_only"
        usage = x509.KeyUsage(key_cert_sign=True, **dict.fromkeys(unused.split(), False))
        # During a rotation, the name tells two CAs apart.
        return cls(*create(f"Axolotl site {secrets.token_hex(4)}", CA_DAYS, [x509.BasicConstraints(True, 0), usage], None))

    @property
    def issuer(self) -> tuple[Any, Any] | None:
        """The name and key that sign; `None` if the key is missing, damaged or another CA's."""
        try:
            key = serialization.load_pem_private_key(self.key.encode(), None)
        except (TypeError, ValueError):
            return None
        numbers = key.public_key().public_numbers()
        return next(((one.subject, key) for one in parse(self.pem) if one.public_key().public_numbers() == numbers), None)

    def is_due(self, pem: str, hosts: Sequence[str], renew_days: int) -> bool:
        """Whether a certificate is missing, expires soon, or has other names or another issuer."""
        for found in parse(pem):
            # The first attribute came with release 42, which deprecates the second.
            end = getattr(found, "not_valid_after_utc", None) or found.not_valid_after.replace(tzinfo=UTC)
            return bool(
                end < datetime.now(UTC) + timedelta(days=renew_days)
                or found.issuer not in [one.subject for one in parse(self.pem)]
                or found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value != alternative_names(hosts)
            )
        return True

    def issue(self, service: str, hosts: Sequence[str], days: int, opens_etcd: bool) -> str:
        """Returns certificate and key as one file, so that one rename replaces both under a running service."""
        usages = [x509.OID_SERVER_AUTH, *[x509.OID_CLIENT_AUTH] * opens_etcd]
        extensions = [x509.BasicConstraints(False, None), x509.ExtendedKeyUsage(usages), alternative_names(hosts)]
        # By this subject, etcd and the program tell the services of one machine apart.
        return "".join(create(f"Axolotl {service}", days, extensions, self.issuer))
