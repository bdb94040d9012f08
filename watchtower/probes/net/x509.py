"""Reads the fields of an X.509 certificate (RFC 5280, 4.1) that results show, or that SCRAM needs.

Nothing here decides whether a certificate is trusted; OpenSSL does. `cryptography` reads the same fields, and
the tests compare with it, but it would add a fifth to the memory of a probe worker.
"""

from __future__ import annotations

import re
from datetime import datetime
from ipaddress import ip_address
from typing import Final, NamedTuple

_UNKNOWN: Final = "of an unknown kind"
_OID_BYTES_MAX: Final = 64
_NAME_BYTES_MAX: Final = 16_384

# Tags of DER.
_BIT_STRING: Final = 0x03
_UTC_TIME: Final = 0x17
_WIDE_STRINGS: Final = {0x1C: "utf-32-be", 0x1E: "utf-16-be"}
_KEY_IDENTIFIER: Final = 0x80
_DNS_NAME: Final = 0x82
_IP_ADDRESS: Final = 0x87
_VERSION: Final = 0xA0
_PSS_HASH: Final = 0xA0
_EXTENSIONS: Final = 0xA3

# Object identifiers.
_SUBJECT_KEY_ID: Final = "2.5.29.14"
_ALTERNATIVE_NAMES: Final = "2.5.29.17"
_AUTHORITY_KEY_ID: Final = "2.5.29.35"
_RSA: Final = "1.2.840.113549.1.1.1"
_RSA_PSS: Final = "1.2.840.113549.1.1.10"
_DSA_SHA224: Final = "2.16.840.1.101.3.4.3.1"
_DSA_SHA256: Final = "2.16.840.1.101.3.4.3.2"
_EC: Final = "1.2.840.10045.2.1"
_ATTRIBUTES: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
_KEYS: Final = {
    "1.2.840.10040.4.1": "DSA",
    "1.2.840.10045.3.1.1": "EC secp192r1",
    "1.2.840.10045.3.1.7": "EC secp256r1",
    "1.3.132.0.10": "EC secp256k1",
    "1.3.132.0.33": "EC secp224r1",
    "1.3.132.0.34": "EC secp384r1",
    "1.3.132.0.35": "EC secp521r1",
    "1.3.36.3.3.2.8.1.1.7": "EC brainpoolP256r1",
    "1.3.36.3.3.2.8.1.1.11": "EC brainpoolP384r1",
    "1.3.36.3.3.2.8.1.1.13": "EC brainpoolP512r1",
    "1.3.101.112": "Ed25519",
    "1.3.101.113": "Ed448",
}
_HASHES: Final = {
    "md5": ("1.2.840.113549.1.1.4",),
    "sha1": ("1.2.840.113549.1.1.5", "1.2.840.10045.4.1", "1.2.840.10040.4.3", "1.3.14.3.2.29"),
    "sha224": ("1.2.840.113549.1.1.14", "1.2.840.10045.4.3.1", "2.16.840.1.101.3.4.2.4", _DSA_SHA224),
    "sha256": ("1.2.840.113549.1.1.11", "1.2.840.10045.4.3.2", "2.16.840.1.101.3.4.2.1", _DSA_SHA256),
    "sha384": ("1.2.840.113549.1.1.12", "1.2.840.10045.4.3.3", "2.16.840.1.101.3.4.2.2"),
    "sha512": ("1.2.840.113549.1.1.13", "1.2.840.10045.4.3.4", "2.16.840.1.101.3.4.2.3"),
    "sha3-224": ("2.16.840.1.101.3.4.3.13", "2.16.840.1.101.3.4.3.9"),
    "sha3-256": ("2.16.840.1.101.3.4.3.14", "2.16.840.1.101.3.4.3.10"),
    "sha3-384": ("2.16.840.1.101.3.4.3.15", "2.16.840.1.101.3.4.3.11"),
    "sha3-512": ("2.16.840.1.101.3.4.3.16", "2.16.840.1.101.3.4.3.12"),
    "without a separate hash": ("1.3.101.112", "1.3.101.113"),
}
"""The signature algorithms that use each hash, and the identifier by which RSA-PSS names it."""

_ESCAPED: Final = re.compile(r'[\\"+,;<>]|\A[# ]| \Z')


class Fields(NamedTuple):
    """What a certificate says. The texts are untrusted; subject and issuer are written as in RFC 4514."""

    subject: str
    issuer: str
    common_names: list[str]
    alternative_names: list[str] | None
    begins_wall: float
    expires_wall: float
    key: str
    signature: str
    key_id: bytes
    signer_key_id: bytes


def fields_of(der: bytes) -> Fields:
    """Read a certificate. Raises ValueError if it is malformed."""
    signed, algorithm, _signature = _contents(_only(der))
    parts = [part for part in _elements(signed) if part[0] != _VERSION]
    _serial, _algorithm, issuer, validity, subject, key = (content for _, content in parts[:6])
    if max(len(subject), len(issuer)) > _NAME_BYTES_MAX:
        raise ValueError("a name is too long")
    begins, expires = _elements(validity)
    extensions = _extensions(dict(parts[6:]).get(_EXTENSIONS))
    alternatives = extensions.get(_ALTERNATIVE_NAMES)
    attributes = (_attribute(one) for group in _contents(subject) for one in _contents(group))
    return Fields(
        subject=_name(subject),
        issuer=_name(issuer),
        common_names=[_text(tag, value) for label, tag, value in attributes if label == "CN"],
        alternative_names=None if alternatives is None else _hosts(alternatives),
        begins_wall=_time(*begins),
        expires_wall=_time(*expires),
        key=_key(key),
        signature=_hash(algorithm),
        key_id=extensions.get(_SUBJECT_KEY_ID, b""),
        signer_key_id=dict(_elements(extensions.get(_AUTHORITY_KEY_ID, b""))).get(_KEY_IDENTIFIER, b""),
    )


def _extensions(field: bytes | None) -> dict[str, bytes]:
    """The content of the extensions that are needed. Others need not even hold DER."""
    found: dict[str, bytes] = {}
    for extension in _contents(_only(field)) if field else ():
        identifier, *_is_critical, value = _contents(extension)
        if (oid := _oid(identifier)) in found:
            raise ValueError(f"Duplicate {oid} extension found")
        found[oid] = value
    needed = found.keys() & {_SUBJECT_KEY_ID, _ALTERNATIVE_NAMES, _AUTHORITY_KEY_ID}
    return {oid: _only(found[oid]) for oid in needed}


def _hosts(names: bytes) -> list[str]:
    return [
        _text(tag, name) if tag == _DNS_NAME else str(ip_address(name))
        for tag, name in _elements(names)
        if tag == _DNS_NAME or (tag == _IP_ADDRESS and len(name) in (4, 16))
    ]


def _name(name: bytes) -> str:
    return ",".join("+".join(map(_attribute_text, _contents(group))) for group in reversed(_contents(name)))


def _attribute(attribute: bytes) -> tuple[str, int, bytes]:
    """The label, and the tag and content of the value."""
    (_, identifier), (tag, value) = _elements(attribute)
    oid = _oid(identifier)
    return _ATTRIBUTES.get(oid, oid), tag, value


def _attribute_text(attribute: bytes) -> str:
    label, tag, value = _attribute(attribute)
    if tag == _BIT_STRING:
        return f"{label}=#{value.hex()}"
    escaped = _ESCAPED.sub(r"\\\g<0>", _text(tag, value)).replace("\0", r"\00")
    return f"{label}={escaped}"


def _key(info: bytes) -> str:
    algorithm, bits = _contents(info)
    identifier, *parameters = _contents(algorithm)
    oid = _oid(identifier)
    if oid in (_RSA, _RSA_PSS):
        modulus, _exponent = _contents(_only(bits[1:]))  # the first byte counts the unused bits
        return f"RSA {int.from_bytes(modulus).bit_length()} bits"
    return _KEYS.get(_oid(parameters[0]) if oid == _EC and parameters else oid, _UNKNOWN)


def _hash(algorithm: bytes) -> str:
    identifier, *parameters = _contents(algorithm)
    if _oid(identifier) == _RSA_PSS and parameters:
        named = dict(_elements(parameters[0])).get(_PSS_HASH)
        if named is None:
            return "sha1"
        identifier, *_ = _contents(_only(named))
    oid = _oid(identifier)
    return next((name for name, oids in _HASHES.items() if oid in oids), _UNKNOWN)


# ---- DER. Too many or too few elements raise ValueError where they are unpacked.


def _elements(data: bytes) -> list[tuple[int, bytes]]:
    """The tag and the content of each element in `data`."""
    elements, at = [], 0
    while at < len(data):
        tag, length = data[at : at + 2]
        start = at + 2
        if length & 0x80:  # the other bits count the bytes of the length
            start += length & 0x7F
            length = int.from_bytes(data[at + 2 : start])
        at = start + length
        if at > len(data):
            raise ValueError("an element is truncated")
        elements.append((tag, data[start:at]))
    return elements


def _contents(data: bytes) -> list[bytes]:
    return [content for _, content in _elements(data)]


def _only(data: bytes) -> bytes:
    (content,) = _contents(data)
    return content


def _oid(content: bytes) -> str:
    """The dotted form. Numbers have seven bits a byte, and the first one holds two arcs."""
    numbers, number = [], 0
    for byte in content[:_OID_BYTES_MAX]:
        number = number << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(number)
            number = 0
    both, *rest = numbers or [0]
    first = min(both // 40, 2)
    return ".".join(map(str, (first, both - 40 * first, *rest)))


def _text(tag: int, content: bytes) -> str:
    try:
        return content.decode(_WIDE_STRINGS.get(tag, "utf-8"))
    except UnicodeDecodeError:  # an old TeletexString
        return content.decode("latin-1")


def _time(tag: int, content: bytes) -> float:
    text = content.decode()
    if tag == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    if not re.fullmatch("[0-9]{14}Z", text):
        raise ValueError("a time is malformed")
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
