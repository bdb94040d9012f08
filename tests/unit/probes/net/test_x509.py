"""The reader of certificates agrees with `cryptography`, and raises only ValueError for damaged ones."""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from support.servers.targets import begun

from watchtower.probes.net.certificates import ders_in
from watchtower.probes.net.x509 import Fields, fields_of

KEY = ec.generate_private_key(ec.SECP256R1())
SHOP = x509.Name.from_rfc4514_string("CN=shop")
ATTRIBUTES = st.builds(
    x509.NameAttribute,
    st.sampled_from(
        [NameOID.COMMON_NAME, NameOID.USER_ID, NameOID.TITLE, x509.ObjectIdentifier("2.999.300")]
    ),
    st.text('a #\\"+,;<>=\0\né東', min_size=1, max_size=4),
    st.sampled_from([_ASN1Type.UTF8String, _ASN1Type.BMPString, _ASN1Type.UniversalString]),
)
GROUPS = st.lists(ATTRIBUTES, min_size=1, max_size=2, unique=True).map(x509.RelativeDistinguishedName)


def made(subject: x509.Name = SHOP, key: Any = KEY, hash_: Any = hashes.SHA256, **signing: Any) -> bytes:
    """A certificate with both forms of time and several kinds of alternative names."""
    addresses = (x509.IPAddress(ip_address(one)) for one in ("192.0.2.1", "2001:db8::1"))
    names = [x509.DNSName("*.shop.test"), x509.DirectoryName(SHOP), *addresses]
    built = begun(subject, SHOP, key, datetime(1950, 1, 2, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC))
    built = built.add_extension(x509.SubjectAlternativeName(names), critical=True)
    return built.sign(key, hash_(), **signing).public_bytes(serialization.Encoding.DER)


def expected(der: bytes) -> Fields:
    """What `cryptography` reads."""
    parsed: Any = x509.load_der_x509_certificate(der)
    extensions = {type(one.value): one.value for one in parsed.extensions}
    names, key = extensions.get(x509.SubjectAlternativeName), parsed.public_key()
    hosts = [str(one.value) for one in names or () if isinstance(one, x509.DNSName | x509.IPAddress)]
    return Fields(
        subject=parsed.subject.rfc4514_string(),
        issuer=parsed.issuer.rfc4514_string(),
        common_names=[one.value for one in parsed.subject.get_attributes_for_oid(NameOID.COMMON_NAME)],
        alternative_names=None if names is None else hosts,
        begins_wall=parsed.not_valid_before_utc.timestamp(),
        expires_wall=parsed.not_valid_after_utc.timestamp(),
        key=f"RSA {key.key_size} bits" if isinstance(key, rsa.RSAPublicKey) else f"EC {key.curve.name}",
        signature=parsed.signature_hash_algorithm.name,
        key_id=getattr(extensions.get(x509.SubjectKeyIdentifier), "digest", b""),
        signer_key_id=getattr(extensions.get(x509.AuthorityKeyIdentifier), "key_identifier", None) or b"",
    )


@pytest.mark.filterwarnings("ignore:Parsed a serial number")
def test_the_public_roots() -> None:
    roots = list(ders_in(Path(DEFAULT_CA_BUNDLE_PATH).read_bytes()))
    assert len(roots) > 50
    assert list(map(fields_of, roots)) == list(map(expected, roots))


@given(st.lists(GROUPS, max_size=3).map(x509.Name))
def test_any_name(subject: x509.Name) -> None:
    der = made(subject)
    assert fields_of(der) == expected(der)


def test_keys_and_signatures() -> None:
    key = rsa.generate_private_key(65537, 2048)
    curves = (ec.SECP192R1, ec.SECP224R1, ec.SECP256K1, ec.SECP384R1, ec.SECP521R1)
    ders = [made(key=ec.generate_private_key(curve())) for curve in curves]
    for hash_ in (hashes.SHA224, hashes.SHA256, hashes.SHA384, hashes.SHA512):
        pss = padding.PSS(padding.MGF1(hash_()), 20)
        ders += [made(SHOP, KEY, hash_), made(SHOP, key, hash_), made(SHOP, key, hash_, rsa_padding=pss)]
    for sha3 in (hashes.SHA3_224, hashes.SHA3_256, hashes.SHA3_384, hashes.SHA3_512):
        ders += [made(SHOP, KEY, sha3), made(SHOP, key, sha3)]
    assert list(map(fields_of, ders)) == list(map(expected, ders))


def test_damage_at_any_byte() -> None:
    der = made()
    for at, byte in enumerate(der):
        with pytest.raises(ValueError, match=r"truncated|unpack"):
            fields_of(der[:at])
        for other in (0, 0x80, 0xFF, byte ^ 1):
            with contextlib.suppress(ValueError):
                fields_of(der[:at] + bytes([other]) + der[at + 1 :])
