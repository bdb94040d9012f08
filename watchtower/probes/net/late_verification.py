"""Verifies a server's certificate after a handshake that did not verify it.

OpenSSL aborts a handshake at a certificate that it rejects, and MySQL blocks an address for aborted
handshakes. The ssl module can verify only within a handshake. So a verifying client in memory receives the
server's chain, as the first two messages of TLS 1.2. The real handshake has proved that the server has the
key.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import Any, Final

_VERSION: Final = b"\x03\x03"
_HANDSHAKE: Final = b"\x16"
_SERVER_HELLO: Final = b"\x02"
_CERTIFICATE: Final = b"\x0b"
_CIPHERS: Final = (b"\xc0\x2f", b"\xc0\x2b")
"""ECDHE with AES-128-GCM, for an RSA key and for an elliptic one."""
_RENEGOTIATION_INFO: Final = b"\xff\x01\x00\x01\x00"
_RECORD_BYTES_MAX: Final = 16_384
_DER: Final = 2
"""_ssl.ENCODING_DER."""


def verify_late(secured: ssl.SSLObject, context: ssl.SSLContext) -> None:
    """Raise what the handshake of `secured` would have raised with `context`, or else give it that context.

    Invariant: it returns only if OpenSSL has verified the certificate of `secured`.
    """
    chain = _ders(_inner(secured).get_unverified_chain())
    for cipher in _CIPHERS:
        incoming = ssl.MemoryBIO()
        # The method of a subclass would record this handshake as the probe's.
        client = ssl.SSLContext.wrap_bio(
            context, incoming, ssl.MemoryBIO(), server_hostname=secured.server_hostname
        )
        incoming.write(_server_messages(cipher, chain))
        try:
            client.do_handshake()
        except ssl.SSLWantReadError:  # it waits for the key exchange
            if chain and _ders(_inner(client).get_verified_chain())[:1] == chain[:1]:
                secured.context = context
                return
        except ssl.SSLError as error:
            if error.reason != "WRONG_CERTIFICATE_TYPE":
                raise
    raise ssl.SSLError(ssl.SSL_ERROR_SSL, "the certificate cannot be verified")


def _inner(ssl_object: Any) -> Any:
    """The chains are public only from Python 3.13 on."""
    return ssl_object._sslobj  # noqa: SLF001 - see above


def _ders(chain: Sequence[Any] | None) -> list[bytes]:
    return [certificate.public_bytes(_DER) for certificate in chain or ()]


def _server_messages(cipher: bytes, chain: Sequence[bytes]) -> bytes:
    """The records of ServerHello and Certificate (RFC 5246, 7.4)."""
    random, no_session, no_compression = bytes(32), b"\0", b"\0"
    hello = _VERSION + random + no_session + cipher + no_compression + _sized(2, _RENEGOTIATION_INFO)
    certificates = _sized(3, b"".join(_sized(3, der) for der in chain))
    messages = _SERVER_HELLO + _sized(3, hello) + _CERTIFICATE + _sized(3, certificates)
    return b"".join(
        _HANDSHAKE + _VERSION + _sized(2, messages[at : at + _RECORD_BYTES_MAX])
        for at in range(0, len(messages), _RECORD_BYTES_MAX)
    )


def _sized(length_bytes: int, data: bytes) -> bytes:
    return len(data).to_bytes(length_bytes) + data
