"""X.509 certificates: TLS contexts, parsing, chain expiry, and explanations of verification failures.

OpenSSL verifies; cryptography only parses. Contexts should be shared, because creating one loads all system
roots and takes tens of milliseconds.
"""

from __future__ import annotations

import base64
import hashlib
import os
import re
import ssl
import time
import warnings
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, Literal, TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID, PublicKeyAlgorithmOID
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import clean, listed, span, utc
from watchtower.core.records.certificates import WARN_AHEAD_S, Validity
from watchtower.core.targets import Trusting
from watchtower.probes.probe import CURRENT

T = TypeVar("T")

_DAY_S: Final = 86_400
# X509_V_ERR_* of OpenSSL's x509_vfy.h.
UNSPECIFIED: Final = 1
WRONG_NAME: Final = 62
_NOT_YET_VALID: Final = 9
_EXPIRED: Final = 10
BY_DATE: Final = (_NOT_YET_VALID, _EXPIRED)
_SELF_SIGNED: Final = 18
_UNKNOWN_ISSUER: Final = (2, 19, 20, 21, 27)
_WRONG_NAMES: Final = (WRONG_NAME, 64)
_WEAK_LEAF_KEY: Final = 66
_WEAK: Final = {66: "key", 67: "key", 68: "signature"}
CHAIN_MAX: Final = 8
_DER: Final = 2
"""_ssl.ENCODING_DER."""
_SUBJECT_MAX: Final = 60
_NAMES_MAX: Final = 3
_FINGERPRINT_DIGITS: Final = 12
CIPHERS: Final = "DEFAULT:@SECLEVEL=2"
LEGACY_CIPHERS: Final = "ALL:@SECLEVEL=0"
"""libcurl gets the same cipher lists, so that all kinds of probes accept the same servers."""
_LEGACY_SERVER_CONNECT: Final = 0x4
"""SSL_OP_LEGACY_SERVER_CONNECT, which has a name from Python 3.12 on."""
_CACHE_SIZE: Final = 2_048
_CACHED_BYTES_MAX: Final = 8_192
_UNKNOWN: Final = "of an unknown kind"
_OTHER_KEYS: Final = {
    PublicKeyAlgorithmOID.DSA: "DSA",
    PublicKeyAlgorithmOID.ED25519: "Ed25519",
    PublicKeyAlgorithmOID.ED448: "Ed448",
}
_UNREADABLE: Final = (
    ValueError,
    TypeError,
    KeyError,
    UnsupportedAlgorithm,
    x509.DuplicateExtension,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)
"""What cryptography raises for a field that breaks RFC 5280, as those of many devices do."""

_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Alpine, Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora, Red Hat
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # BSD, macOS
)

PEMS_KEPT_S: Final = 600.0
"""How long PEM files are cached. libcurl uses the same time for HTTP."""
_FILES_MAX: Final = 2_000
_PEM: Final = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----")


class Certificate(Struct, frozen=True, kw_only=True):
    """A parsed certificate. Times are Unix seconds; texts are cleaned, and empty if they cannot be read.

    `names` are the subject alternative names, or the common name if there are none (`no_san`). `key` and
    `signature` read like `RSA 2048 bits` and `sha256`. `above` is the rest of the chain as sent. `name` and
    `signer` are subject and issuer normalized for comparison. `weakest` is a required certificate of the
    chain that expires before this one. `validities` are its own, and those of required certificates that
    may get a warning before it expires.
    """

    names: tuple[str, ...]
    no_san: bool = False
    issuer: str
    begins_wall: float
    expires_wall: float
    subject: str = ""
    key: str = ""
    signature: str = ""
    above: tuple[Certificate, ...] = ()
    name: str = ""
    signer: str = ""
    key_id: bytes = b""
    signer_key_id: bytes = b""
    weakest: Certificate | None = None
    validities: tuple[Validity, ...] = ()

    @property
    def ends_wall(self) -> float:
        """The earliest expiry among the certificates that clients need."""
        return (self.weakest or self).expires_wall

    @property
    def label(self) -> str:
        """A short label: the subject, or the names if there is none."""
        return self.subject or clean(listed(self.names, _NAMES_MAX), _SUBJECT_MAX) or "an unnamed certificate"

    def facts(self, now_wall: float) -> dict[str, float | str]:
        """The `cert.*` fields of conditions."""
        note = {} if self.weakest is None else {"cert.expires.note": self.weakest.label}
        issuer = {"cert.issuer": self.issuer} if self.issuer else {}
        return {"cert.expires": self.ends_wall - now_wall, **issuer, **note}

    def kept(self) -> dict[str, float | str]:
        """The facts worth keeping in a Result."""
        first = {} if self.weakest is None else {"cert.expires_first": self.weakest.label}
        return {"cert.expires_at": self.ends_wall, "cert.issuer": self.issuer, **first}

    def wrong_date(self, now_wall: float) -> int:
        """OpenSSL's error code if any certificate of the chain is expired or not yet valid, else 0."""
        chain = (self, *self.above)
        if any(one.expires_wall <= now_wall for one in chain):
            return _EXPIRED
        return _NOT_YET_VALID if any(one.begins_wall > now_wall for one in chain) else 0

    def details(self) -> dict[str, float | str]:
        """The facts of `kept` plus the names and the chain, for a rejected certificate."""
        chain = " < ".join(one.subject for one in (self, *self.above))
        return {"cert.names": listed(self.names, _NAMES_MAX), **self.kept(), "cert.chain": clean(chain)}


# ---- TLS contexts


class Pems(Struct, frozen=True, kw_only=True):
    """A service's CA file, client certificate and key. `is_legacy` allows outdated protocols and ciphers."""

    ca: str = ""
    cert: str = ""
    key: str = ""
    is_legacy: bool = False
    names: Literal["alternative", "common", "any"] = "alternative"
    """Which name must match. Database drivers accept a common name too, or with `verify-ca` any name."""


NO_PEMS: Final = Pems()


def pems_of(target: Trusting) -> Pems:
    """The TLS settings of a target."""
    return Pems(ca=target.ca, cert=target.cert, key=target.key, is_legacy=target.legacy_tls)


class Trust(ssl.SSLContext):
    """A client context that records the start of a handshake and its SSLObject in the current probe."""

    has_client_cert = False
    """A client certificate is loaded."""
    ca_file = ""
    """The service's CA file; "" for the system's roots."""

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Record the start of the handshake. This is called as soon as TCP is connected."""
        run = CURRENT.get()
        if run is not None:
            # OpenSSL copies the ALPN list into each object, so one context serves every protocol.
            self.set_alpn_protocols(run.alpn)
        ssl_object = super().wrap_bio(*args, **kwargs)
        if run is not None:
            run.connected()
            run.enter("tls")
            run.ssl_object, run.is_reached = ssl_object, True
        return ssl_object


def trust(*, verify: bool, pems: Pems = NO_PEMS) -> Trust:
    """A context with the system's roots (SSL_CERT_FILE and SSL_CERT_DIR count), or one without checks.

    Raises OSError when one of `pems` cannot be used.
    """
    context = Trust(ssl.PROTOCOL_TLS_CLIENT)
    # With an anonymous cipher the server sends no certificate, and OpenSSL then verifies nothing.
    legacy = f"!aNULL:{LEGACY_CIPHERS}" if verify else LEGACY_CIPHERS
    context.set_ciphers(legacy if pems.is_legacy else CIPHERS)
    if pems.is_legacy:
        context.minimum_version = ssl.TLSVersion.MINIMUM_SUPPORTED
        context.options |= _LEGACY_SERVER_CONNECT
    # Like libcurl, trust a certificate in `ca` even if it is not a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if pems.cert:
        # The empty password keeps OpenSSL from prompting on a terminal.
        context.load_cert_chain(pems.cert, pems.key or None, password="")
        context.has_client_cert = True
    # Current clients of other protocols never fall back to the common name.
    context.hostname_checks_common_name = pems.names == "common"
    context.check_hostname = pems.names != "any"
    if verify and pems.ca:
        context.load_verify_locations(pems.ca)
        context.ca_file = pems.ca
    elif verify:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    else:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


class Roots(Struct, frozen=True, kw_only=True):
    """The system's CA bundle and CA directory; "" where there is none."""

    file: str = ""
    folder: str = ""


def roots() -> Roots:
    """Locate the system's roots for libcurl, honouring SSL_CERT_FILE and SSL_CERT_DIR.

    A bundle is preferred, because libcurl caches a file but not a directory.
    """
    file, folder = os.environ.get("SSL_CERT_FILE", ""), os.environ.get("SSL_CERT_DIR", "")
    if file or folder:
        return Roots(file=file, folder=folder)
    paths = ssl.get_default_verify_paths()
    found = next((path for path in (paths.cafile, *_BUNDLES) if path and Path(path).is_file()), "")
    return Roots(file=found, folder="" if found else paths.capath or "")


# ---- Parsing


def peer_certificate(ssl_object: ssl.SSLObject | None) -> Certificate | None:
    """The server's certificate with its chain; None if it is missing or malformed.

    Works after a failed handshake too. `get_unverified_chain` is public only from Python 3.13 on.
    """
    unverified = getattr(getattr(ssl_object, "_sslobj", None), "get_unverified_chain", None)
    sent = (unverified() if unverified is not None else None) or ()
    return read_chain(
        [one.public_bytes(_DER) for one in sent[: CHAIN_MAX + 1]],
        lambda at: (sent[at].get_info()["notBefore"], sent[at].get_info()["notAfter"]),
    )


def read_chain(sent: Sequence[bytes], dates: Callable[[int], tuple[str, str]]) -> Certificate | None:
    """The first DER certificate with the others above it; None if there is none, or one has no dates.

    `dates` gives the start and end of the one at an index as OpenSSL prints them. OpenSSL accepts
    certificates that cryptography refuses, and those expire too.
    """

    def one(at: int) -> Certificate:
        try:
            return read(sent[at])
        except ValueError:
            begins_wall, expires_wall = map(ssl.cert_time_to_seconds, dates(at))
            dated = Certificate(names=(), issuer="", begins_wall=begins_wall, expires_wall=expires_wall)
            return _with_validity(dated, sent[at], "")

    try:
        chain = [one(at) for at in range(len(sent))]
    except ValueError:
        return None
    return replace(chain[0], above=tuple(chain[1:])) if chain else None


def read(der: bytes) -> Certificate:
    """Parse a DER certificate. Raises ValueError if not even its dates can be read."""
    return _parse_cached(der) if len(der) <= _CACHED_BYTES_MAX else _parse(der)


def _parse(der: bytes) -> Certificate:
    # cryptography warns of a serial number that is not positive, and of a name of the wrong length.
    with warnings.catch_warnings(action="ignore"):
        try:
            return _certificate(x509.load_der_x509_certificate(der), der)
        except _UNREADABLE as error:
            raise ValueError("the certificate is malformed") from error


def _certificate(parsed: x509.Certificate, der: bytes) -> Certificate:
    named = _field(lambda: parsed.subject, x509.Name([]))
    subject, issuer = named.rfc4514_string(), _field(lambda: parsed.issuer, x509.Name([])).rfc4514_string()
    common = [str(one.value) for one in named.get_attributes_for_oid(NameOID.COMMON_NAME)]
    readable = _field(lambda: parsed.extensions, None)
    extensions: dict[type, Any] = {type(one.value): one.value for one in readable or ()}
    alternatives = extensions.get(x509.SubjectAlternativeName)
    hosts = [str(one.value) for one in alternatives or () if isinstance(one, x509.DNSName | x509.IPAddress)]
    certificate = Certificate(
        names=tuple(clean(name, 80) for name in (common if alternatives is None else hosts)),
        no_san=alternatives is None and readable is not None,
        issuer=clean(issuer),
        begins_wall=parsed.not_valid_before_utc.timestamp(),
        expires_wall=parsed.not_valid_after_utc.timestamp(),
        subject=clean(subject, _SUBJECT_MAX),
        key=_field(lambda: _key(parsed), _UNKNOWN),
        signature=_field(
            lambda: getattr(parsed.signature_hash_algorithm, "name", "without a separate hash"), _UNKNOWN
        ),
        name=subject.casefold(),
        signer=issuer.casefold(),
        key_id=getattr(extensions.get(x509.SubjectKeyIdentifier), "digest", b""),
        signer_key_id=getattr(extensions.get(x509.AuthorityKeyIdentifier), "key_identifier", None) or b"",
    )
    # It is named by its common name, unless clients would ignore that.
    names = hosts or common
    name = next((one for one in common if one in names), names[0] if names else subject)
    return _with_validity(certificate, der, name)


def _field(get: Callable[[], T], unreadable: T) -> T:
    """Cryptography parses a field only when it is asked for, and one that is malformed spoils no other."""
    try:
        return get()
    except _UNREADABLE:
        return unreadable


def _key(parsed: x509.Certificate) -> str:
    if name := _OTHER_KEYS.get(parsed.public_key_algorithm_oid):
        return name
    key = parsed.public_key()
    if isinstance(key, rsa.RSAPublicKey):
        return f"RSA {key.key_size} bits"
    return f"EC {key.curve.name}" if isinstance(key, ec.EllipticCurvePublicKey) else _UNKNOWN


def _with_validity(certificate: Certificate, der: bytes, name: str) -> Certificate:
    validity = Validity(
        fingerprint=hashlib.sha256(der).hexdigest()[:_FINGERPRINT_DIGITS],
        name=clean(name, _SUBJECT_MAX) or "unnamed",
        issuer=clean(certificate.issuer, _SUBJECT_MAX),
        begins_wall=certificate.begins_wall,
        expires_wall=certificate.expires_wall,
    )
    return replace(certificate, validities=(validity,))


# A server sends the same certificate for nearly every probe.
_parse_cached: Final = lru_cache(_CACHE_SIZE)(_parse)


def ders_in(pem: bytes) -> Iterable[bytes]:
    """The certificates in a PEM text, as DER. Damaged ones are left out."""
    for encoded in _PEM.findall(pem):
        with suppress(ValueError):
            yield base64.b64decode(encoded)


# ---- Chain expiry


Authorities = dict[str, tuple[Certificate, ...]]
"""CA certificates by subject."""


def with_weakest(leaf: Certificate, ca_file: str, roots: Roots) -> Certificate:
    """Return `leaf` with its `weakest` and its `validities`, which depend on its chain."""
    chain = _trust_path(leaf, authorities(ca_file, roots))
    first = min(chain, key=lambda one: one.expires_wall)
    above = (one.validities[0] for one in chain[1:])
    soon = tuple(one for one in above if _needs_attention(one, leaf))
    if not soon:
        return leaf
    return replace(leaf, weakest=None if first is leaf else first, validities=(leaf.validities[0], *soon))


def _needs_attention(authority: Validity, leaf: Certificate) -> bool:
    """Whether a CA certificate may get a warning while this leaf is in use.

    A short-lived one is renewed automatically, but stays in the chain until the leaf is renewed too.
    """
    is_long_lived = authority.warn_ahead_s == WARN_AHEAD_S
    return (authority.warns_wall if is_long_lived else authority.expires_wall) <= leaf.expires_wall


def authorities(ca_file: str, roots: Roots) -> Authorities:
    """The certificates in `ca_file`, or else the system's roots; {} if they cannot be read."""
    path = ca_file or roots.file or roots.folder
    try:
        return _load_authorities(path, *_stamp(path, time.monotonic() // PEMS_KEPT_S)) if path else {}
    except OSError:
        return {}


@lru_cache(64)
def _stamp(path: str, _period: float) -> tuple[int, int]:
    """The modification time and size of a file, cached so that probes do not wait for the disk."""
    found = Path(path).stat()
    return found.st_mtime_ns, found.st_size


@lru_cache(64)
def _load_authorities(path: str, *_stamped: int) -> Authorities:
    found: dict[str, tuple[Certificate, ...]] = {}
    for one in _read_pems(Path(path)):
        found[one.name] = (*found.get(one.name, ()), one)
    return found


def _read_pems(path: Path) -> Iterable[Certificate]:
    for file in sorted(path.iterdir())[:_FILES_MAX] if path.is_dir() else (path,):
        try:
            content = file.read_bytes()
        except OSError:
            continue
        for der in ders_in(content):
            with suppress(ValueError):
                yield _parse(der)


def _trust_path(leaf: Certificate, known: Authorities) -> tuple[Certificate, ...]:
    """The path from the leaf to a trusted CA that stays valid longest, or else the longest partial path.

    As in OpenSSL, a trusted CA ends the path, so an unneeded cross-signed root in the chain is ignored.
    """
    chains: list[tuple[Certificate, ...]] = [(leaf,)]
    furthest, tried = chains[0], {_identity(leaf)}
    while chains:
        chain = max(chains, key=lambda one: min(step.expires_wall for step in one))
        chains.remove(chain)
        last = chain[-1]
        if _identity(last) in map(_identity, known.get(last.name, ())):
            return chain
        furthest = max(furthest, chain, key=len)
        trusted = [one for one in known.get(last.signer, ()) if _has_signed(one, last)]
        if trusted:
            chains.append((*chain, max(trusted, key=lambda one: one.expires_wall)))
            continue
        for one in leaf.above:
            if _identity(one) not in tried and _has_signed(one, last):
                tried.add(_identity(one))
                chains.append((*chain, one))
    return furthest


def _identity(one: Certificate) -> tuple[str, str, bytes, float]:
    return one.name, one.signer, one.key_id, one.expires_wall


def _has_signed(above: Certificate, below: Certificate) -> bool:
    """Compare names, and key identifiers if both have one."""
    is_key = not below.signer_key_id or not above.key_id or below.signer_key_id == above.key_id
    return bool(above.name) and above.name == below.signer and is_key


# ---- Verification failures


def verification_failure(error: BaseException, name: str, seen: Certificate | None, now_wall: float) -> str:
    """Explain why the certificate for `name` was rejected.

    `error` is an ssl.SSLCertVerificationError or aiohttp's equivalent; `seen` is the certificate, if known.
    """
    code = getattr(error, "verify_code", 0)
    if code == _EXPIRED:
        return _expired(seen, now_wall)
    if code == _NOT_YET_VALID:
        return _not_yet(seen, now_wall)
    if code in _WRONG_NAMES:
        return _wrong_name(name, seen)
    if code == _SELF_SIGNED or code in _UNKNOWN_ISSUER:
        return _unknown_issuer(seen, is_self_signed=code == _SELF_SIGNED)
    if code in _WEAK:
        return _weak(code, seen)
    return f"certificate is not accepted: {getattr(error, 'verify_message', '') or error}"


def _wrong_name(name: str, seen: Certificate | None) -> str:
    if seen is None or not seen.names:
        return f"certificate is not for {name}"
    if seen.no_san:
        return f"certificate is not for {name}: it has only a common name, {listed(seen.names, _NAMES_MAX)}"
    return f"certificate is not for {name} but for {listed(seen.names, _NAMES_MAX)}"


def _expired(seen: Certificate | None, now_wall: float) -> str:
    if seen is None:
        return "certificate has expired"
    if seen.expires_wall <= now_wall:
        age = duration_text(now_wall - seen.expires_wall)
        return f"certificate expired {age} ago, on {_date(seen.expires_wall)}"
    old = next((issuer for issuer in seen.above if issuer.expires_wall <= now_wall), None)
    if old is None:
        return f"a CA certificate in the chain for {listed(seen.names, _NAMES_MAX)} has expired"
    return f"CA certificate {old.subject} expired on {_date(old.expires_wall)}"


def _not_yet(seen: Certificate | None, now_wall: float) -> str:
    if seen is None:
        return "certificate is not valid yet"
    if seen.begins_wall > now_wall:
        return f"certificate is not valid yet, only from {_date(seen.begins_wall)}"
    young = next((issuer for issuer in seen.above if issuer.begins_wall > now_wall), None)
    if young is None:
        return f"a CA certificate in the chain for {listed(seen.names, _NAMES_MAX)} is not valid yet"
    return f"CA certificate {young.subject} is valid only from {_date(young.begins_wall)}"


def _unknown_issuer(seen: Certificate | None, *, is_self_signed: bool) -> str:
    if is_self_signed:
        names = listed(seen.names, _NAMES_MAX) if seen and seen.names else ""
        return "certificate is self-signed" + (f" (for {names})" if names else "")
    if seen is None or not seen.issuer:
        return "certificate has an unknown issuer"
    if not seen.above:
        issuer = clean(seen.issuer, _SUBJECT_MAX)
        return f"certificate has an unknown issuer: {issuer} (not trusted here, no intermediate was sent)"
    top = seen.above[-1]
    if top.subject == clean(top.issuer, _SUBJECT_MAX):
        return f"certificate chains to {top.subject}, which is not trusted here"
    issuer = clean(top.issuer, _SUBJECT_MAX)
    return f"certificate chains to {top.subject}, whose issuer {issuer} is unknown"


def _weak(code: int, seen: Certificate | None) -> str:
    what = _WEAK[code]
    if seen is None:
        return f"the {what} of a certificate is too weak"
    if code == _WEAK_LEAF_KEY:
        return f"certificate's key is too weak: {seen.key}"
    if what == "signature":
        signed = ", ".join(f"{cert.subject} {cert.signature}" for cert in (seen, *seen.above))
        return f"a signature in the chain is too weak: {signed}"
    keys = ", ".join(f"{issuer.subject} {issuer.key}" for issuer in seen.above)
    return f"a CA key is too weak: {keys}"


def duration_text(seconds: float) -> str:
    """Format a duration, as in `30 days`, `5 hours` or `10 min`."""
    return f"{seconds / _DAY_S:.0f} days" if seconds > 2 * _DAY_S else span(seconds)


def _date(wall: float) -> str:
    return utc(wall, "%Y-%m-%d %H:%M")
