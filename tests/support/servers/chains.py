"""Certificate chains and weak certificates for test servers.

The root is the test's Authority. The test chooses which certificates are sent, how long the intermediate is
valid, and how weak the keys are.
"""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID
from support.servers.targets import Authority, begun

PEM = serialization.Encoding.PEM


def below_intermediate(
    authority: Authority,
    folder: Path,
    *,
    is_sent: bool = True,
    begins_days: float = -10,
    ends_days: float = 10,
    leaf_ends_days: float = 5,
) -> ssl.SSLContext:
    """A server's context for localhost, below `CN=Middle`, which is sent along or not."""
    now = datetime.now(UTC)
    middle_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    middle_name = _name("Middle")
    begins, ends = now + timedelta(days=begins_days), now + timedelta(days=ends_days)
    middle = (
        begun(middle_name, authority._name, middle_key, begins, ends)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .sign(authority._key, hashes.SHA256())
    )
    leaf = _leaf(middle_name, key, now, leaf_ends_days).sign(middle_key, hashes.SHA256())
    sent = [leaf, middle] if is_sent else [leaf]
    return _context(folder / "below.pem", sent, key)


def cross_signed(authority: Authority, folder: Path, *, ends_days: float) -> ssl.SSLContext:
    """A server's context for localhost that also sends `authority` as an old root has signed it."""
    now = datetime.now(UTC)
    (folder / "old").mkdir()
    old = Authority(folder / "old", "Old Root")
    begins, ends = now - timedelta(days=400), now + timedelta(days=ends_days)
    sent_along = (
        begun(authority._name, old._name, authority._key, begins, ends)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(old._key, hashes.SHA256())
    )
    key = ec.generate_private_key(ec.SECP256R1())
    leaf = _leaf(authority._name, key, now).sign(authority._key, hashes.SHA256())
    return _context(folder / "crossed.pem", [leaf, sent_along], key)


def weak_key(authority: Authority, folder: Path) -> ssl.SSLContext:
    """A server's context for localhost with an RSA key of 1024 bits."""
    key = rsa.generate_private_key(public_exponent=65537, key_size=1024)  # noqa: S505 - weak on purpose
    leaf = _leaf(authority._name, key, datetime.now(UTC)).sign(authority._key, hashes.SHA256())
    return _context(folder / "weak.pem", [leaf], key)


def _name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _leaf(
    issuer: x509.Name, key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey, now: datetime, days: float = 5
) -> x509.CertificateBuilder:
    names = x509.SubjectAlternativeName([x509.DNSName("localhost")])
    return (
        x509.CertificateBuilder()
        .subject_name(_name("localhost"))
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(names, critical=False)
    )


def _context(
    file: Path, sent: list[x509.Certificate], key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
) -> ssl.SSLContext:
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(b"".join(one.public_bytes(PEM) for one in sent) + private)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(file)
    return context
