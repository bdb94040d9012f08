"""What is read from a certificate, and what a hostile one may not do."""

from __future__ import annotations

import contextlib
from base64 import b64decode
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import NameOID
from requests.utils import DEFAULT_CA_BUNDLE_PATH

from watchtower.probes.net.certificates import ders_in, read, verification_failure

DSA = b64decode(
    "MIIC1TCCAoKgAwIBAgIUeFtk11SZjy3zjMh7Rmrl08Ef8KcwCwYJYIZIAWUDBAMCMA4xDDAKBgNVBAMMA29sZDAgFw0yNjEyMTgx"
    "NzQzMTNaGA8yMTI2MTEyNDE3NDMxM1owDjEMMAoGA1UEAwwDb2xkMIIBvzCCATMGByqGSM44BAEwggEmAoGBAMWVJO9mH4Zt+3nD"
    "T9yYLasTDBGOmaAikbmTqEpiamm2whvsTt7LKAbDEXth6BAOnJpTTIG+fJa3GxPQxW350ufYqEESKOKYPwJn87+xLDwf1fwyjLkx"
    "LwfV301ZDbGd55acXd58R49bHObyfBmwdfTgD5WURxq7OKclQ+uy5mKLAh0ArAFVHucn5jM5CKCYDJXLYSgpJN8LWsIj+3iQ7wKB"
    "gBjaHKwc92NVfrEZ3j5piAF3Jb7lrk7dyahhMEOP9v4lSgpFZt5GPUXLr/8z4vaNGbYCU3EC89SeR2WJ5kwYOFoqp/jc4MyC63AW"
    "e/BFsCApQowR+Xl7rysHeTrP9CYzO6WZgVdPNtssSG3rcXhM1BO/NV1UkdqbE+uHxUTpH6DZA4GFAAKBgQCkN3PHzjs3xLAMYK3i"
    "XL1/4hHU1SgoxlylwLyhu2lin3lark0s8rOwhXf2tvzljATEWW8g/T725O2VfgfnEwM3/KHWv0gQe9pl0HRbArJYxvsqrIgT4cWn"
    "RPTwzrAghQ/L5Rhkw7XIJJBPrWjLSCgtqhwxGpCyUucUX3aZUfI8i6NTMFEwHQYDVR0OBBYEFNcxvR3ZzUjo0KcoQlwIJasBqJ8t"
    "MB8GA1UdIwQYMBaAFNcxvR3ZzUjo0KcoQlwIJasBqJ8tMA8GA1UdEwEB/wQFMAMBAf8wCwYJYIZIAWUDBAMCA0AAMD0CHHanjfo4"
    "Wt9SuW4/RuvE0OyTSaMZ4SZtShAb/vkCHQCZByVQbvP0grRqjn+wMTGVOmoprFRY2+YwGB1k"
)
"""A certificate for CN=old with a DSA key, which cryptography no longer makes without a warning."""


class Refused(Exception):  # noqa: N818 - stands for ssl.SSLCertVerificationError, which cannot be built
    """An error with OpenSSL's number."""

    def __init__(self, code: int) -> None:
        super().__init__("words of OpenSSL")
        self.verify_code = code


def made(key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey) -> bytes:
    """A DER certificate for CN=shop."""
    now = datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "shop")])
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    built = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .sign(key, algorithm)
    )
    return built.public_bytes(serialization.Encoding.DER)


@pytest.mark.parametrize(
    ("key", "shown", "signature"),
    [
        (rsa.generate_private_key(65537, 2048), "RSA 2048 bits", "sha256"),
        (ec.generate_private_key(ec.SECP256R1()), "EC secp256r1", "sha256"),
        (ed25519.Ed25519PrivateKey.generate(), "Ed25519", "without a separate hash"),
    ],
)
def test_key_and_signature_are_reported(
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey,
    shown: str,
    signature: str,
) -> None:
    certificate = read(made(key))
    assert (certificate.key, certificate.signature) == (shown, signature)
    assert (certificate.subject, certificate.names) == ("CN=shop", ("shop",))


def test_a_deprecated_key_is_named_without_being_read() -> None:
    """A DSA key, which cryptography deprecates, must not break the probe."""
    assert (certificate := read(DSA)).key == "DSA"
    assert (certificate.subject, certificate.signature) == ("CN=old", "sha256")


def test_damage_at_any_byte_raises_nothing_but_value_error() -> None:
    der = made(ec.generate_private_key(ec.SECP256R1()))
    for at, byte in enumerate(der):
        with pytest.raises(ValueError, match="malformed"):
            read(der[:at])
        for other in (0, 0x80, 0xFF, byte ^ 1):
            with contextlib.suppress(ValueError):
                read(der[:at] + bytes([other]) + der[at + 1 :])


def test_the_public_roots_are_read_without_a_warning() -> None:
    """Some have the serial number 0."""
    roots = list(map(read, ders_in(Path(DEFAULT_CA_BUNDLE_PATH).read_bytes())))
    assert len(roots) > 50
    assert [one for one in roots if not one.name or "unknown" in one.key + one.signature] == []


@pytest.mark.parametrize(
    ("code", "text"),
    [
        (9, "certificate is not valid yet"),
        (10, "certificate has expired"),
        (18, "certificate is self-signed"),
        (20, "certificate has an unknown issuer"),
        (62, "certificate is not for shop"),
        (66, "the key of a certificate is too weak"),
        (68, "the signature of a certificate is too weak"),
        (26, "certificate is not accepted: words of OpenSSL"),
    ],
)
def test_every_reason_has_a_message_without_the_certificate(code: int, text: str) -> None:
    """When nothing could be seen of the certificate, OpenSSL's number still has a meaning."""
    assert verification_failure(Refused(code), "shop", None, 0.0) == text


def test_a_weak_authority_and_a_weak_signature_are_named() -> None:
    """The chain is reported with its keys or its signatures, because OpenSSL does not say which."""
    above = read(made(ec.generate_private_key(ec.SECP256R1())))
    seen = type(above)(
        names=("shop",),
        issuer="CN=x",
        begins_wall=0,
        expires_wall=9e9,
        subject="CN=a",
        signature="sha1",
        above=(above,),
    )
    assert (
        verification_failure(Refused(67), "shop", seen, 1.0) == "a CA key is too weak: CN=shop EC secp256r1"
    )
    signed = "a signature in the chain is too weak: CN=a sha1, CN=shop sha256"
    assert verification_failure(Refused(68), "shop", seen, 1.0) == signed
